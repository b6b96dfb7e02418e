//! Tests changes of cluster settings at runtime.

use crate::util::{Browser, ClusterOptions, TestCluster};

const PORTAL: &str = "/cas/login?service=https://portal.example.edu/";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_node_applies_cluster_settings() {
    let options = ClusterOptions {
        settings: vec![("web.offer_warn", "false")],
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;
    let node = &cluster.nodes[0];
    let login = Browser::new().get(&node.router, "/cas/login").await;
    assert!(!login.body.contains("rememberMe") && !login.body.contains("announcement"));
    let mut old = Browser::new();
    let response = old.log_in(&node.router, PORTAL).await;
    assert!(response.header("set-cookie").contains("SameSite=None"));

    let settings = [
        ("tickets.remember_me.enabled", "true"),
        ("web.cookie.same_site", "\"lax\""),
        ("web.notice.text.de", "\"Heute zu\""),
        ("web.offer_warn", "true"),
        ("tickets.tgt.max_life", "\"3h\""),
    ];
    node.apply_settings(&settings).await;
    let login = Browser::new().get(&node.router, "/cas/login").await;
    assert!(login.body.contains("rememberMe") && login.body.contains("Heute zu"));
    assert!(
        !login.body.contains("name=\"warn\""),
        "the node's own setting takes precedence"
    );
    let mut new = Browser::new();
    let response = new.log_in(&node.router, PORTAL).await;
    assert!(response.header("set-cookie").contains("SameSite=Lax"));
    let mut lifetimes = Vec::new();
    let kind = castor_proto::ticket::TicketKind::Tgt;
    node.handle.store().visit(kind, &mut |entry| {
        let body = entry.body.as_ref().unwrap();
        let body = castor_proto::ticket::TicketBody::decode(body).unwrap();
        lifetimes.push(body.hard_expiry.millis_since(body.created) / 3_600_000);
        true
    });
    lifetimes.sort_unstable();
    assert_eq!(lifetimes, [3, 8], "a session keeps its original lifetime");
    assert!(old.get(&node.router, PORTAL).await.ticket().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_session_limit_includes_existing_sessions() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    let mut first = Browser::new();
    assert!(first.log_in(&node.router, PORTAL).await.ticket().is_some());
    node.apply_settings(&[("tickets.max_sessions_per_user", "1")])
        .await;
    let started_at = node.handle.now();
    let clock_advanced = || node.handle.now() > started_at + 1;
    cluster
        .wait_until("some milliseconds have passed", clock_advanced)
        .await;
    let mut second = Browser::new();
    assert!(second.log_in(&node.router, PORTAL).await.ticket().is_some());
    let ended = first.get(&node.router, PORTAL).await;
    assert!(ended.ticket().is_none(), "{ended:?}");
    assert!(second.get(&node.router, PORTAL).await.ticket().is_some());
}
