//! Kills one of three real nodes, and checks sessions and tickets at the others.

use super::support::{House, Node, build_login_request, castor, exchange, get};

const SERVICE: &str = "https%3A%2F%2Fapp.example.org%2F";
const DEFINITION: &str = r#"{
    "@class": "org.apereo.cas.services.CasRegisteredService",
    "id": 1,
    "name": "app",
    "serviceId": "^https://app\\.example\\.org/.*"
}"#;

fn join(house: &House, name: &str, seed: &Node) -> Node {
    let seeds = format!("cluster.seeds={}", seed.cluster);
    let node = house.node(name).set(&seeds).start();
    node.until_ready();
    node
}

/// Logs in, and returns the value of a `Cookie` header.
fn log_in(node: &Node) -> String {
    let response = exchange(&node.http, &build_login_request(node));
    let cookies = response
        .lines()
        .filter_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
    cookies.collect::<Vec<_>>().join("; ")
}

fn request_ticket(node: &Node, cookies: &str) -> String {
    let request = format!(
        "GET /cas/login?service={SERVICE} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nCookie: {cookies}\r\n\r\n"
    );
    let response = exchange(&node.http, &request);
    let ticket = response
        .lines()
        .find_map(|line| line.strip_prefix("location: ")?.split_once("ticket="));
    let (_, ticket) = ticket.unwrap_or_else(|| panic!("no ticket in {response}"));
    ticket.to_owned()
}

fn validate(node: &Node, ticket: &str) -> String {
    let path = format!("/cas/validate?service={SERVICE}&ticket={ticket}");
    get(&node.http, &path).1.trim_end().to_owned()
}

#[test]
fn a_session_and_a_pending_ticket_survive_the_kill_of_their_node() {
    let house = House::new();
    house.write("services/app-1.json", DEFINITION);
    let mut first = house.node("cas1").start();
    first.until_ready();
    let (second, third) = (join(&house, "cas2", &first), join(&house, "cas3", &first));
    for node in [&first, &second, &third] {
        node.until("a member of a healthy cluster of three", || {
            let status = castor(&["status", "--socket", node.socket()]);
            let names = ["cas1", "cas2", "cas3"];
            status.code == 0 && names.iter().all(|name| status.out.contains(name))
        });
    }
    let cookies = log_in(&first);
    let pending = request_ticket(&first, &cookies);

    first.signal("KILL");
    assert_eq!(first.exit_code(), -1, "killed by a signal");
    assert_eq!(validate(&second, &pending), "yes\ncasuser");
    assert_eq!(validate(&third, &pending), "no", "a ticket is valid once");
    let ticket = request_ticket(&third, &cookies);
    assert_eq!(validate(&second, &ticket), "yes\ncasuser");

    let restarted = join(&house, "cas1", &second);
    let ticket = request_ticket(&restarted, &cookies);
    assert_eq!(validate(&third, &ticket), "yes\ncasuser");
}
