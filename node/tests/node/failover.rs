//! Kills one of three real nodes, and checks sessions and tickets at the others.

use std::cell::RefCell;

use castor_proto::ticket::TicketId;

use super::support::{ClusterDir, NodeBuilder, NodeProcess, build_login_request, castor, exchange};

const SERVICE: &str = "https%3A%2F%2Fapp.example.org%2F";
const DEFINITION: &str = r#"{
    "@class": "org.apereo.cas.services.CasRegisteredService",
    "id": 1,
    "name": "app",
    "serviceId": "^https://app\\.example\\.org/.*"
}"#;

fn configure(dir: &ClusterDir, name: &str) -> NodeBuilder {
    dir.node(name)
        .set("http.trusted_proxies=127.0.0.1")
        .set("http.request_id_header=Castor-Request-Id")
        .set("tickets.st.life=5m")
}

fn join(dir: &ClusterDir, name: &str, seed: &NodeProcess) -> NodeProcess {
    let seeds = format!("cluster.seeds={}", seed.cluster);
    let node = configure(dir, name).set(&seeds).start();
    node.wait_ready();
    node
}

/// Retries a request after a 503, as the reverse proxy does. A node returns 503 if its peers are
/// slow.
fn send(node: &NodeProcess, request: &str) -> String {
    let response = RefCell::new(String::new());
    node.wait_until("a response other than 503", || {
        response.replace(exchange(&node.http, request));
        !response.borrow().starts_with("HTTP/1.1 503")
    });
    response.into_inner()
}

/// Logs in, and returns the value of a `Cookie` header.
fn log_in(node: &NodeProcess) -> String {
    let response = send(node, &build_login_request(node));
    let cookies = response
        .lines()
        .filter_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
    cookies.collect::<Vec<_>>().join("; ")
}

fn request_ticket(node: &NodeProcess, cookies: &str) -> String {
    let request = format!(
        "GET /cas/login?service={SERVICE} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nCookie: {cookies}\r\n\r\n"
    );
    let response = send(node, &request);
    let ticket = response
        .lines()
        .find_map(|line| line.strip_prefix("location: ")?.split_once("ticket="));
    let (_, ticket) = ticket.unwrap_or_else(|| panic!("no ticket in {response}"));
    ticket.to_owned()
}

/// If its peers are late, the issuer stores a ticket alone (rule 3 in
/// `docs/internals/replication.md`). Such a ticket cannot survive the issuer.
fn request_replicated_ticket(node: &NodeProcess, cookies: &str) -> String {
    let ticket = RefCell::new(String::new());
    node.wait_until("a ticket with a view of three nodes", || {
        ticket.replace(request_ticket(node, cookies));
        TicketId::parse(&ticket.borrow()).unwrap().tags().len() == 3
    });
    ticket.into_inner()
}

/// The request id is the same for the retries at one node, and differs between nodes.
fn validate(node: &NodeProcess, ticket: &str) -> String {
    let id = blake3::hash(node.http.as_bytes()).to_hex();
    let request = format!(
        "GET /cas/validate?service={SERVICE}&ticket={ticket} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\
         Castor-Request-Id: {id:.32}\r\n\r\n"
    );
    let response = send(node, &request);
    let (_, body) = response.split_once("\r\n\r\n").unwrap();
    body.trim_end().to_owned()
}

#[test]
fn session_and_pending_ticket_survive_node_kill() {
    let dir = ClusterDir::new();
    dir.write("services/app-1.json", DEFINITION);
    let mut first = configure(&dir, "cas1").start();
    first.wait_ready();
    let (second, third) = (join(&dir, "cas2", &first), join(&dir, "cas3", &first));
    for node in [&first, &second, &third] {
        node.wait_until("the cluster of three is healthy", || {
            let status = castor(&["status", "--socket", node.socket()]);
            let names = ["cas1", "cas2", "cas3"];
            status.code == 0 && names.iter().all(|name| status.stdout.contains(name))
        });
    }
    let cookies = log_in(&first);
    let pending = request_replicated_ticket(&first, &cookies);

    first.signal("KILL");
    assert_eq!(first.exit_code(), -1, "killed by a signal");
    assert_eq!(validate(&second, &pending), "yes\ncasuser");
    assert_eq!(validate(&third, &pending), "no", "a ticket is valid once");
    let ticket = request_ticket(&third, &cookies);
    assert_eq!(validate(&second, &ticket), "yes\ncasuser");

    // The link to a killed node stays open for a few seconds after the failure is detected.
    second.wait_until("the failure is detected", || {
        castor(&["status", "--socket", second.socket()]).code == 3
    });
    let set = ["settings", "set", "tickets.st.life", "4m"];
    let changed = castor(&[&set[..], &["--socket", second.socket()]].concat());
    assert!(
        changed.stderr.contains("cas1: gets the change"),
        "{changed:?}"
    );

    let restarted = join(&dir, "cas1", &second);
    let ticket = request_ticket(&restarted, &cookies);
    assert_eq!(validate(&third, &ticket), "yes\ncasuser");
}
