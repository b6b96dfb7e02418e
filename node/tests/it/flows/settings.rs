//! Settings of the cluster that come while nodes run.

use castor_replication::engine::Tuning;

use crate::util::{Browser, Cluster, Options};

const PORTAL: &str = "/cas/login?service=https://portal.example.edu/";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_node_follows_the_settings_of_the_cluster() {
    let options = Options {
        set: vec![("web.offer_warn", "false")],
        ..Options::default()
    };
    let cluster = Cluster::start(1, options).await;
    let node = &cluster.nodes[0];
    let login = Browser::new().get(&node.router, "/cas/login").await;
    assert!(!login.body.contains("rememberMe") && !login.body.contains("announcement"));
    let mut old = Browser::new();
    let signed_in = old.sign_in(&node.router, PORTAL).await;
    assert!(signed_in.header("set-cookie").contains("SameSite=None"));

    let settings = [
        ("tickets.remember_me.enabled", "true"),
        ("web.cookie.same_site", "\"lax\""),
        ("web.notice.text.de", "\"Heute zu\""),
        ("web.offer_warn", "true"),
        ("tickets.tgt.max_life", "\"3h\""),
    ];
    node.share(&settings).await;
    let login = Browser::new().get(&node.router, "/cas/login").await;
    assert!(login.body.contains("rememberMe") && login.body.contains("Heute zu"));
    assert!(
        !login.body.contains("name=\"warn\""),
        "the node's own setting counts more"
    );
    let mut new = Browser::new();
    let signed_in = new.sign_in(&node.router, PORTAL).await;
    assert!(signed_in.header("set-cookie").contains("SameSite=Lax"));
    let mut lives = Vec::new();
    let kind = castor_proto::ticket::TicketKind::Tgt;
    node.handle.store().visit(kind, &mut |entry| {
        let body = entry.body.as_ref().unwrap();
        let body = castor_proto::ticket::TicketBody::decode(body).unwrap();
        lives.push((body.hard_expiry - body.created) / 3_600_000);
        true
    });
    lives.sort_unstable();
    assert_eq!(lives, [3, 8], "a session keeps the life that it began with");
    assert!(old.get(&node.router, PORTAL).await.ticket().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limit_that_comes_later_counts_the_sessions_that_were_there() {
    let cluster = Cluster::one().await;
    let node = &cluster.nodes[0];
    let mut first = Browser::new();
    assert!(first.sign_in(&node.router, PORTAL).await.ticket().is_some());
    node.share(&[("tickets.max_sessions_per_user", "1")]).await;
    let tuning = Tuning {
        expect: 0,

        entries_max: 1_000,
        tell_expired: false,
        longest_life_ms: 0,
    };
    node.handle.tune(tuning);
    let began = node.handle.now();
    let later = || node.handle.now() > began + 1;
    cluster.until("some milliseconds have passed", later).await;
    let mut second = Browser::new();
    assert!(
        second
            .sign_in(&node.router, PORTAL)
            .await
            .ticket()
            .is_some()
    );
    let ended = first.get(&node.router, PORTAL).await;
    assert!(ended.ticket().is_none(), "{ended:?}");
    assert!(second.get(&node.router, PORTAL).await.ticket().is_some());
}
