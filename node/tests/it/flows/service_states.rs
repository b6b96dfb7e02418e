//! Tests nodes that are draining, partitioned, not ready or full.

use axum::body::Body;
use axum::http::Method;

use crate::util::{Browser, ClusterOptions, TestCluster};

const SERVICE: &str = "https://portal.example.edu/home";

#[tokio::test]
async fn draining_node_finishes_pending_logins_and_refuses_new_ones() {
    let cluster = TestCluster::three_nodes().await;
    let node = &cluster.nodes[0];
    let login = format!("/cas/login?service={SERVICE}");
    let mut browser = Browser::new();
    let execution = browser.get(&node.router, &login).await.execution();
    let mut other = Browser::new();
    other.log_in(&node.router, "/cas/login").await;
    let ticket = other.get(&node.router, &login).await.ticket().unwrap();

    node.handle.drain().await.unwrap();
    let page = Browser::new().get(&node.router, &login).await;
    assert_eq!(page.status, 503);
    assert!(page.body.contains("Not ready yet"), "{}", page.body);
    let fields = [
        ("username", "casuser"),
        ("password", "Mellon"),
        ("execution", execution.as_str()),
    ];
    let response = browser.post(&node.router, "/cas/login", &fields).await;
    assert_eq!(
        response.status, 302,
        "a login that began before the drain completes: {response:?}"
    );
    let path = format!("/cas/serviceValidate?service={SERVICE}&ticket={ticket}");
    let valid = Browser::new().get(&node.router, &path).await;
    assert!(
        valid.body.contains("<cas:authenticationSuccess>"),
        "{}",
        valid.body
    );
    let logout = other.get(&node.router, "/cas/logout").await;
    assert!(logout.body.contains("You are signed out"));

    node.handle.resume().await.unwrap();
    assert_eq!(Browser::new().get(&node.router, &login).await.status, 200);
}

#[tokio::test]
async fn validation_without_quorum_returns_503_with_cas_error() {
    let cluster = TestCluster::three_nodes().await;
    let [a, b, c] = cluster.nodes.as_slice() else {
        panic!("three nodes")
    };
    let mut browser = Browser::new();
    browser.log_in(&a.router, "/cas/login").await;
    let login = format!("/cas/login?service={SERVICE}");
    let ticket = browser.get(&a.router, &login).await.ticket().unwrap();
    for (node, other) in [(a, b), (a, c), (b, c)] {
        cluster.net.cut(&node.member, &other.member);
    }
    let path = format!("/cas/serviceValidate?service={SERVICE}&ticket={ticket}");
    let response = Browser::new().get(&b.router, &path).await;
    assert_eq!(response.status, 503);
    assert!(
        response.body.contains("code=\"INTERNAL_ERROR\">"),
        "{}",
        response.body
    );
    let plain = path.replace("serviceValidate", "validate");
    let response = Browser::new().get(&b.router, &plain).await;
    assert_eq!(
        (response.status.as_u16(), response.body.as_str()),
        (503, "no\n\n")
    );
    for (node, other) in [(a, b), (a, c), (b, c)] {
        cluster.net.heal(&node.member, &other.member);
    }
}

#[tokio::test]
async fn unready_node_returns_503_except_for_assets() {
    let options = ClusterOptions {
        unreachable_seeds: 1,
        // The node waits for its unreachable seed for longer than the test runs.
        tune: Some(|engine| engine.bootstrap_wait = 3_600_000_000),
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start_first_node(options).await;
    let router = &cluster.nodes[0].router;
    for path in [
        "/cas",
        "/cas/",
        "/cas/login",
        "/cas/logout",
        "/cas/validate",
        "/cas/serviceValidate",
        "/cas/p3/serviceValidate",
        "/cas/proxyValidate",
        "/cas/nothing",
        "/",
    ] {
        for method in [Method::GET, Method::HEAD, Method::POST, Method::PUT] {
            let mut browser = Browser::new();
            let label = format!("{method} {path}");
            let response = browser.send(router, method, path, Body::empty()).await;
            assert_eq!(response.status, 503, "{label}");
        }
    }

    let mut proxy = Browser::new().with_header("castor-not-ready", "421");
    for (method, status) in [(Method::POST, 421), (Method::GET, 503)] {
        let response = proxy.send(router, method, "/cas/login", Body::empty());
        assert_eq!(response.await.status, status);
    }

    let validation = Browser::new().get(router, "/cas/serviceValidate").await;
    assert!(validation.body.contains("code=\"INTERNAL_ERROR\">"));
    let plain = Browser::new().get(router, "/cas/validate").await;
    assert_eq!(plain.body, "no\n\n");
    let page = Browser::new().get(router, "/cas/nothing").await;
    let stylesheet = page.body.split('"').find(|s| s.contains("/assets/"));
    let stylesheet = Browser::new().get(router, stylesheet.unwrap()).await;
    assert_eq!(
        stylesheet.status, 200,
        "the error page's stylesheet is served"
    );
}

/// A reverse proxy would treat 503 as a node failure and retry at the next node, which is also
/// full.
#[tokio::test]
async fn full_registry_returns_507() {
    let options = ClusterOptions {
        tune: Some(|engine| engine.max_entries = 0),
        ..ClusterOptions::default()
    };
    let no_sessions_cluster = TestCluster::start(1, options).await;
    let response = Browser::new()
        .log_in(&no_sessions_cluster.nodes[0].router, "/cas/login")
        .await;
    assert_eq!(response.status, 507, "{response:?}");
    assert!(
        response.body.contains("There is no room"),
        "{}",
        response.body
    );
    assert_eq!(response.header("retry-after"), "2");

    let options = ClusterOptions {
        tune: Some(|engine| engine.max_single_use = 0),
        ..ClusterOptions::default()
    };
    let no_tickets_cluster = TestCluster::start(1, options).await;
    let router = &no_tickets_cluster.nodes[0].router;
    let mut browser = Browser::new();
    let login = format!("/cas/login?service={SERVICE}");
    assert_eq!(browser.log_in(router, &login).await.status, 507);
    assert_eq!(browser.get(router, &login).await.status, 507);
    assert_eq!(browser.get(router, "/cas/login").await.status, 200);
}
