//! Tests that users do not notice nodes that fail, stall or return.

use std::time::Duration;

use crate::support::client::{UserAgent, login_url, validate_url};
use crate::support::demo::{DemoCluster, READY_TIMEOUT, signal};
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/failures";

/// Obtains and validates a ticket through the proxy.
fn assert_sso_works(demo: &DemoCluster, user: &mut UserAgent) {
    let front = &demo.cluster.front;
    let ticket = user.next_ticket(front, APP);
    let response = demo.client().get(&validate_url(front, APP, &ticket));
    assert_eq!(
        response.validation_result().as_ref(),
        Ok(&demo.cluster.username)
    );
}

#[test]
fn session_and_ticket_survive_issuer_kill() {
    let mut demo = DemoCluster::start();
    let node = demo.cluster.nodes[0].url.clone();
    let mut user = demo.client();
    user.log_in(&demo.cluster, &node, APP);
    let pending = user.next_ticket(&node, APP);
    demo.kill(0);
    let response = demo
        .client()
        .get(&validate_url(&demo.cluster.front, APP, &pending));
    assert_eq!(
        response.validation_result().as_ref(),
        Ok(&demo.cluster.username),
        "the pending ticket"
    );
    for _ in 0..6 {
        assert_sso_works(&demo, &mut user);
    }
}

#[test]
fn restarted_node_bootstraps_and_serves_all_sessions_alone() {
    let mut demo = DemoCluster::start();
    let front = demo.cluster.front.clone();
    let mut users: Vec<UserAgent> = (0..5).map(|_| demo.client()).collect();
    for user in &mut users {
        user.log_in(&demo.cluster, &front, APP);
    }
    demo.kill(1);
    for user in &mut users {
        assert_sso_works(&demo, user);
    }
    demo.restart(1);
    demo.wait_ready(1);
    let sessions = demo.metric(1, "castor_tickets");
    assert!(sessions >= 5.0, "ready with {sessions} tickets");
    demo.kill(0);
    demo.kill(2);
    // Tickets may be refused until the survivor has noticed the loss.
    let survivor = demo.cluster.nodes[1].url.clone();
    wait::until("the last node issues tickets", READY_TIMEOUT, || {
        let response = users[0].try_get(&login_url(&survivor, APP)).ok()?;
        assert!(!response.is_login_form(), "the session is lost");
        let ticket = (response.status == 302).then(|| response.ticket())?;
        let response = demo.client().get(&validate_url(&survivor, APP, &ticket));
        (response.status == 200).then_some(())
    });
    for user in &mut users {
        assert_sso_works(&demo, user);
    }
    let mut newcomer = demo.client();
    newcomer.log_in(&demo.cluster, &survivor, APP);
}

#[test]
fn removing_dead_node_propagates_to_all_peers() {
    let mut demo = DemoCluster::start();
    let name = demo.cluster.nodes[2].name.clone();
    let remove = |demo: &DemoCluster| demo.admin(0, &["members", "remove", &name]);
    assert_eq!(
        remove(&demo).status.code(),
        Some(1),
        "a running node cannot be removed"
    );
    demo.kill(2);
    wait::until("the dead node is removed", READY_TIMEOUT, || {
        remove(&demo).status.success().then_some(())
    });
    for node in 0..2 {
        wait::until("the others are healthy", READY_TIMEOUT, || {
            let status = demo.admin(node, &["status"]);
            status.status.success().then_some(())
        });
        let members = demo.status(node)["members"].as_array().map(Vec::len);
        assert_eq!(members, Some(1), "one peer remains");
    }
    demo.restart(2);
    demo.wait_ready(2);
    wait::until("the node has rejoined", READY_TIMEOUT, || {
        let members = demo.status(0)["members"].as_array()?.len();
        (members == 2).then_some(())
    });
}

#[test]
fn suspended_node_does_not_make_peers_unready() {
    let demo = DemoCluster::start();
    let suspended_pid = demo.cluster.nodes[2].pid;
    let mut user = demo.client();
    let node = demo.cluster.nodes[0].url.clone();
    signal("STOP", suspended_pid);
    // Wait until the failure is detected, checking the other nodes throughout.
    let noticed = wait::poll(READY_TIMEOUT, || {
        assert!(
            demo.is_ready(0) && demo.is_ready(1),
            "a suspended node made a peer unready"
        );
        let page = demo.ops(0, "/metrics")?.body;
        let dead = page
            .lines()
            .find(|l| l.starts_with("castor_cluster_members{state=\"dead\"}"));
        dead.is_some_and(|line| line.ends_with(" 1")).then_some(())
    });
    user.log_in(&demo.cluster, &node, APP);
    let ready = demo.is_ready(0) && demo.is_ready(1);
    signal("CONT", suspended_pid);
    assert!(ready, "a suspended node made a peer unready");
    assert!(
        noticed.is_some(),
        "the stopped node was never declared dead"
    );
    demo.wait_ready(2);
}

/// Returns the state of `target` in the `/status` of `observer`.
fn member_state(demo: &DemoCluster, target: usize, observer: usize) -> String {
    let name = demo.cluster.nodes[target].name.as_str();
    let status = demo.status(observer);
    let mut members = status["members"].as_array().into_iter().flatten();
    let member = members.find(|member| member["node"] == name);
    let state = member.and_then(|member| member["state"].as_str());
    state.unwrap_or("forgotten").to_owned()
}

/// A connection times out after 5 s, but gossip notices earlier, and the status shows it.
#[test]
fn gossip_detects_kill_before_link_timeout_but_tolerates_pause() {
    let mut demo = DemoCluster::start();
    for victim in 0..3 {
        let others = [(victim + 1) % 3, (victim + 2) % 3];
        wait::until("both peers report the node as ready", READY_TIMEOUT, || {
            let mut states = others
                .into_iter()
                .map(|observer| member_state(&demo, victim, observer));
            states.all(|state| state == "ready").then_some(())
        });
        let paused_pid = demo.cluster.nodes[victim].pid;
        signal("STOP", paused_pid);
        let suspected = wait::poll(Duration::from_secs(1), || {
            let mut states = others
                .into_iter()
                .map(|observer| member_state(&demo, victim, observer));
            states.find(|state| state == "dead")
        });
        signal("CONT", paused_pid);
        assert_eq!(
            suspected, None,
            "a one-second pause must not mark the node as dead"
        );
        demo.wait_ready(victim);
        let killed_at = wait::now();
        demo.kill(victim);
        wait::until(
            "both peers report the node as dead",
            Duration::from_secs(4),
            || {
                let mut states = others
                    .into_iter()
                    .map(|observer| member_state(&demo, victim, observer));
                states.all(|state| state == "dead").then_some(())
            },
        );
        println!("dead after {:?}", killed_at.elapsed());
        demo.restart(victim);
        demo.wait_ready(victim);
    }
}

/// Number of connections to this server with data that it has not read yet.
fn unread_connections(base: &str) -> usize {
    let port = base
        .rsplit(':')
        .next()
        .and_then(|rest| rest.split('/').next());
    let port: u16 = port.and_then(|port| port.parse().ok()).expect("a port");
    let table = std::fs::read_to_string("/proc/net/tcp").expect("read /proc/net/tcp");
    let fields = table
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>());
    let pending = fields.filter(|f| {
        let is_local = f
            .get(1)
            .is_some_and(|local| local.ends_with(&format!(":{port:04X}")));
        let waiting = f
            .get(4)
            .is_some_and(|queues| !queues.ends_with(":00000000"));
        is_local && waiting && f.get(3) == Some(&"01")
    });
    pending.count()
}

/// A resumed node handles its queued requests before it has contacted its peers again. Each
/// response must be 503, or correct for the whole cluster.
#[test]
fn resumed_node_never_serves_from_stale_state() {
    let demo = DemoCluster::start();
    let urls: Vec<String> = demo.cluster.nodes.iter().map(|n| n.url.clone()).collect();
    let suspended_pid = demo.cluster.nodes[2].pid;
    let mut earlier_user = demo.client();
    earlier_user.log_in(&demo.cluster, &urls[2], APP);
    signal("STOP", suspended_pid);
    let mut later_user = demo.client();
    later_user.log_in(&demo.cluster, &urls[0], APP);
    wait::until("the stopped node is declared dead", READY_TIMEOUT, || {
        let page = demo.ops(0, "/metrics")?.body;
        let dead = "castor_cluster_members{state=\"dead\"} 1";
        page.lines().any(|line| line == dead).then_some(())
    });
    let queued: Vec<_> = (0..16)
        .map(|index| {
            let mut user = if index % 2 == 0 {
                &earlier_user
            } else {
                &later_user
            }
            .clone();
            let url = login_url(&urls[2], APP);
            std::thread::spawn(move || user.get(&url))
        })
        .collect();
    wait::until("the requests have arrived", READY_TIMEOUT, || {
        (unread_connections(&urls[2]) >= queued.len()).then_some(())
    });
    signal("CONT", suspended_pid);
    for (index, response) in queued.into_iter().enumerate() {
        let response = response.join().expect("the request was answered");
        if response.status == 503 {
            continue;
        }
        assert!(
            !response.is_login_form(),
            "request {index}: the session was lost"
        );
        let validation = validate_url(&urls[index % 2], APP, &response.ticket());
        let result = demo.client().get(&validation).validation_result();
        assert_eq!(result.as_ref(), Ok(&demo.cluster.username), "{index}");
    }
    demo.wait_ready(2);
    for user in [&mut earlier_user, &mut later_user] {
        let ticket = user.next_ticket(&urls[2], APP);
        let result = demo.client().get(&validate_url(&urls[0], APP, &ticket));
        assert_eq!(
            result.validation_result().as_ref(),
            Ok(&demo.cluster.username)
        );
    }
}
