//! A node that cannot reach its peers logs nobody out, and is the reverse proxy's last resort.

use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};

use crate::support::demo::Demo;
use crate::support::person::{Person, login_url, validate_url};
use crate::support::relay::Relays;
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/partitions";
const LIMIT: Duration = Duration::from_secs(30);

fn start_behind_relays(options: &[&str]) -> (Demo, Relays) {
    let mut demo = Demo::start_with(options);
    let nodes: Vec<_> = (0..3).map(|node| demo.cluster_address(node)).collect();
    let relays = Relays::start(&nodes);
    demo.move_behind(&relays.addresses);
    (0..3).for_each(|node| wait_for(&demo, node, "complete"));
    (demo, relays)
}

fn wait_for(demo: &Demo, node: usize, connectivity: &str) {
    wait::until(connectivity, LIMIT, || {
        (demo.status(node)["connectivity"] == connectivity).then_some(())
    });
}

fn wait_for_primary_port(demo: &Demo, node: usize, is_open: bool) {
    let config = demo.config(node);
    let address = config["http"]["primary_listen"].as_str().expect("a port");
    wait::until("the primary port opens or closes", LIMIT, || {
        (TcpStream::connect(address).is_ok() == is_open).then_some(())
    });
}

/// Visits a service through nginx, often enough to begin at every node.
fn assert_sso_works(demo: &Demo, user: &mut Person) {
    let front = &demo.cluster.front;
    for _ in 0..6 {
        let ticket = user.next_ticket(front, APP);
        let verdict = user.get(&validate_url(front, APP, &ticket)).verdict();
        assert_eq!(verdict.as_ref(), Ok(&demo.cluster.username));
    }
}

/// Asks a node that cannot know the session.
fn assert_cookie_stays(demo: &Demo, node: usize, user: &mut Person) {
    let (url, before) = (
        login_url(&demo.cluster.nodes[node].url, APP),
        user.cookies["TGC"].clone(),
    );
    let handed_back = user.get_with(&url, &[("Castor-Hand-Back", "503")]);
    assert_eq!(handed_back.expect("an answer").status, 503);
    assert!(user.get(&url).asks_for_password());
    assert_eq!(user.cookies.get("TGC"), Some(&before));
}

fn run_json(demo: &Demo, node: usize, command: &[&str]) -> (Option<i32>, Value) {
    let output = demo.admin(node, &[command, &["--json"]].concat());
    let printed = serde_json::from_slice(&output.stdout);
    let printed = printed.unwrap_or_else(|_| panic!("{output:?}"));
    (output.status.code(), printed)
}

#[test]
fn both_sides_of_a_partition_keep_their_users_and_name_the_missing_nodes() {
    let (demo, relays) = start_behind_relays(&[]);
    let nodes = &demo.cluster.nodes;
    let mut leaver = demo.person();
    leaver.sign_in(&demo.cluster, &nodes[0].url, APP);
    relays.isolate(Some(demo.cluster_address(2)));
    wait_for(&demo, 2, "isolated");
    wait_for_primary_port(&demo, 2, false);
    assert!(demo.is_ready(2), "an older proxy configuration needs it");
    wait::until("the others see it dead", LIMIT, || {
        let dead = |node| demo.metric_of(node, "castor_cluster_members", "dead");
        (dead(0) == 1.0 && dead(1) == 1.0 && dead(2) == 2.0).then_some(())
    });

    let (mut here, mut there) = (demo.person(), demo.person());
    here.sign_in(&demo.cluster, &nodes[0].url, APP);
    there.sign_in(&demo.cluster, &nodes[2].url, APP);
    assert_cookie_stays(&demo, 2, &mut here);
    assert_cookie_stays(&demo, 0, &mut there);
    assert_sso_works(&demo, &mut here);
    assert_sso_works(&demo, &mut there);

    let page = leaver.get(&format!("{}/logout", nodes[0].url));
    assert!(page.body.contains("could not be told"), "{}", page.body);
    assert_eq!(demo.metric(0, "castor_logout_partial_total"), 1.0);
    for _ in 0..2 {
        let mut user = demo.person();
        user.sign_in(&demo.cluster, &nodes[2].url, APP);
        let page = user.get(&format!("{}/logout", demo.cluster.front)).body;
        assert!(!page.contains("no session to end"), "{page}");
    }
    assert_eq!(demo.metric(2, "castor_logout_partial_total"), 2.0);
    let code = wait::until("gossip about whom node 2 reaches", LIMIT, || {
        let (code, status) = run_json(&demo, 0, &["status"]);
        (status["reaches"][&nodes[1].name] == json!([nodes[0].name])).then_some(code)
    });
    assert_eq!(code, Some(3));
    let doctor = run_json(&demo, 2, &["doctor"]).1.to_string();
    assert!(doctor.contains("node-isolated"), "{doctor}");

    relays.isolate(None);
    wait_for_primary_port(&demo, 2, true);
    (0..3).for_each(|node| wait_for(&demo, node, "complete"));
    here.next_ticket(&nodes[2].url, APP);
    there.next_ticket(&nodes[0].url, APP);
}

#[test]
fn a_node_that_restarts_behind_a_firewall_serves_only_as_the_last_one() {
    let (mut demo, relays) = start_behind_relays(&[]);
    let mut user = demo.person();
    user.sign_in(&demo.cluster, &demo.cluster.front, APP);
    relays.isolate(Some(demo.cluster_address(2)));
    demo.kill(2);
    demo.restart(2);
    demo.wait_ready(2);
    wait_for_primary_port(&demo, 2, false);
    assert_cookie_stays(&demo, 2, &mut user);
    assert_sso_works(&demo, &mut user);
    let doctor = run_json(&demo, 2, &["doctor"]).1.to_string();
    let seed = relays.addresses[0].to_string();
    assert!(doctor.contains("seed-unreachable"), "{doctor}");
    assert!(doctor.contains(&seed), "{doctor}");

    demo.kill(0);
    demo.kill(1);
    user.sign_in(&demo.cluster, &demo.cluster.front, APP);
    assert_sso_works(&demo, &mut user);
}

#[test]
fn an_isolated_node_that_has_forgotten_its_peers_still_keeps_cookies() {
    let (demo, relays) = start_behind_relays(&["--set", "cluster.forget_after=1m"]);
    relays.isolate(Some(demo.cluster_address(2)));
    wait_for(&demo, 2, "isolated");
    wait::until("the peers are forgotten", 4 * LIMIT, || {
        (demo.status(2)["members"] == json!([])).then_some(())
    });
    let mut user = demo.person();
    user.sign_in(&demo.cluster, &demo.cluster.nodes[0].url, APP);
    assert_cookie_stays(&demo, 2, &mut user);
    wait_for_primary_port(&demo, 2, false);
}

#[test]
fn with_cluster_expect_a_lone_node_waits_for_a_majority_or_an_operator() {
    let mut demo = Demo::start_with(&["--set", "cluster.expect=3"]);
    let wait_until_blocked = |demo: &Demo| {
        wait::until("the node says why it waits", LIMIT, || {
            let status = demo.ops(0, "/status")?;
            status.body.contains("no_majority").then_some(())
        });
        assert!(!demo.is_ready(0));
    };
    (0..3).for_each(|node| demo.kill(node));
    demo.restart(0);
    wait_until_blocked(&demo);
    demo.restart(1);
    wait::until("the node waits for the third", LIMIT, || {
        demo.ops(0, "/status")?
            .body
            .contains("unreached_nodes")
            .then_some(())
    });
    demo.restart(2);
    (0..3).for_each(|node| demo.wait_ready(node));

    (0..3).for_each(|node| demo.kill(node));
    demo.restart(0);
    wait_until_blocked(&demo);
    let started = run_json(&demo, 0, &["start-alone"]);
    assert_eq!(started, (Some(0), json!({ "state": "ready" })));
    let mut user = demo.person();
    user.sign_in(&demo.cluster, &demo.cluster.front, APP);
    assert_sso_works(&demo, &mut user);
}
