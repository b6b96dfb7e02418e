//! Tests the endpoints that every client of the operations listener may use.

use axum::http::StatusCode;
use castor_replication::driver::Readiness;
use castor_util::clock::monotonic;
use serde_json::Value;

use crate::util::operators::{AdminCaller, AdminRouters};
use crate::util::{Browser, TestCluster};

const PUBLIC_PATHS: [&str; 10] = [
    "",
    "/",
    "/health",
    "/health/liveness",
    "/health/readiness",
    "/health/session",
    "/health/cluster",
    "/info",
    "/prometheus",
    "/statistics",
];

async fn fetch_without_token(operators: &AdminRouters, path: &str) -> (u16, Value) {
    let (code, text) = operators
        .actuator(AdminCaller::NoToken, "GET", path, "")
        .await;
    (code, serde_json::from_str(&text).unwrap_or_default())
}

#[tokio::test]
async fn public_endpoints_omit_personal_data_and_require_allowed_address() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    let mut browser = Browser::new().with_header("X-Forwarded-For", "198.51.100.7");
    let path = "/cas/login?service=https://portal.example.edu/";
    let logged_in = browser.log_in(&node.router, path).await;
    assert_eq!(logged_in.status, StatusCode::FOUND, "{logged_in:?}");
    let operators = &node.operators;
    let without_token = TestCluster::without_token().await;
    // Starting a node blocks the thread, which the first node may take for a pause.
    let is_ready = || node.handle.readiness() == Readiness::Ready;
    cluster.wait_until("the node is ready", is_ready).await;
    let tokenless = &without_token.nodes[0].operators;
    for path in PUBLIC_PATHS {
        for (operators, caller) in [
            (operators, AdminCaller::NoToken),
            (tokenless, AdminCaller::NoToken),
            (operators, AdminCaller::WrongToken),
            (operators, AdminCaller::Socket),
        ] {
            let (code, text) = operators.actuator(caller, "GET", path, "").await;
            assert_eq!(code, 200, "{path} {caller:?}: {text}");
            for personal_data in ["casuser", "198.51.100.7", "portal.example.edu", "staff"] {
                assert!(!text.contains(personal_data), "{path}: {text}");
            }
        }
        let (code, _) = operators
            .actuator(AdminCaller::Remote, "GET", path, "")
            .await;
        assert_eq!(code, 403, "{path}");
        let (code, _) = operators
            .actuator(AdminCaller::NoToken, "POST", path, "")
            .await;
        assert_eq!(code, 405, "{path}");
    }
    assert!(
        !cluster
            .audit_actions(0)
            .iter()
            .any(|action| action.ends_with("_LISTED"))
    );
}

#[tokio::test]
async fn index_links_to_existing_endpoints() {
    let cluster = TestCluster::single_node().await;
    let operators = &cluster.nodes[0].operators;
    let (_, links) = fetch_without_token(operators, "").await;
    let links = links["_links"].as_object().unwrap();
    for (name, link) in links {
        let href = link["href"].as_str().unwrap();
        let path = href
            .strip_prefix("http://127.0.0.1:8444/cas/actuator")
            .unwrap();
        assert_eq!(link["templated"], path.contains('{'), "{name}");
        let expanded = path
            .replace("{interval}", "PT1H")
            .replace("{*path}", "session");
        let expanded = expanded.replace("{id}", "1").replace("{username}", "jane");
        let expanded = expanded
            .replace("{name}", "ROOT")
            .replace("{ticket}", "none");
        let (code, text) = operators
            .actuator(AdminCaller::Token, "GET", &expanded, "")
            .await;
        // A single session supports only DELETE, and some endpoints require parameters.
        let expected = match name.as_str() {
            "ssoSessions-ticket" => 405,
            "ticketRegistry-query" | "releaseAttributes" => 400,
            _ => 200,
        };
        assert_eq!(code, expected, "{name} {expanded}: {text}");
    }
}

#[tokio::test]
async fn health_counts_sessions_and_shows_peers_and_lag() {
    let cluster = TestCluster::three_nodes().await;
    let node = &cluster.nodes[0];
    Browser::new().log_in(&node.router, "/cas/login").await;
    let operators = &node.operators;
    let (code, health) = fetch_without_token(operators, "/health").await;
    assert_eq!((code, &health["status"]), (200, &"UP".into()));
    assert_eq!(
        health["groups"],
        serde_json::json!(["liveness", "readiness"])
    );
    let session = &health["components"]["session"];
    assert_eq!(session["status"], "UP");
    assert_eq!(session["details"]["sessionCount"], 1);
    assert_eq!(session["details"]["maximum"], 2_000_000);
    let cluster = &health["components"]["cluster"]["details"];
    let members = cluster["members"].as_array().unwrap();
    let names: Vec<_> = members
        .iter()
        .map(|m| m["node"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["n2", "n3"]);
    assert!(cluster["replicationLagSeconds"].is_number());
    assert!(
        members
            .iter()
            .all(|member| member["lagSeconds"].is_number())
    );
    let (code, response) = fetch_without_token(operators, "/health/nothing").await;
    assert_eq!(code, 404);
    assert!(response["error"].is_string());
}

#[tokio::test]
async fn draining_node_is_live_but_not_ready() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    node.handle.drain().await.unwrap();
    let draining = || node.handle.readiness() == Readiness::Draining;
    cluster.wait_until("draining", draining).await;
    let operators = &node.operators;
    for (path, code, status) in [
        ("/health", 503, "OUT_OF_SERVICE"),
        ("/health/readiness", 503, "OUT_OF_SERVICE"),
        ("/health/readinessState", 503, "OUT_OF_SERVICE"),
        ("/health/liveness", 200, "UP"),
        ("/health/session", 200, "UP"),
    ] {
        let (actual, health) = fetch_without_token(operators, path).await;
        assert_eq!(
            (actual, &health["status"]),
            (code, &status.into()),
            "{path}"
        );
    }
}

#[tokio::test]
async fn statistics_count_active_and_ended_tickets() {
    let started_at = monotonic();
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    let operators = &node.operators;
    // The marker that ends the sessions of the disabled user is a tombstone too.
    let has_marker = || !node.handle.store().is_empty();
    cluster
        .wait_until("the users file is applied", has_marker)
        .await;

    let mut browser = Browser::new();
    let service = "/cas/login?service=https://portal.example.edu/";
    browser.log_in(&node.router, service).await;
    Browser::new().log_in(&node.router, "/cas/login").await;
    let (code, before) = fetch_without_token(operators, "/statistics").await;
    assert_eq!(code, 200);
    assert_eq!(
        (&before["unexpiredTgts"], &before["unexpiredSts"]),
        (&2.into(), &1.into())
    );
    assert_eq!(
        (&before["expiredTgts"], &before["expiredSts"]),
        (&1.into(), &Value::Null)
    );
    assert!(before["upTime"].as_u64().unwrap() <= started_at.elapsed().as_secs());
    for memory in ["totalMemory", "maxMemory", "freeMemory"] {
        let text = before[memory].as_str().unwrap();
        assert!(
            text.split_once(' ')
                .is_some_and(|(number, _)| number.parse::<u64>().is_ok()),
            "{text}"
        );
    }
    browser.get(&node.router, "/cas/logout").await;
    let (_, after) = fetch_without_token(operators, "/statistics").await;
    assert_eq!(
        (&after["unexpiredTgts"], &after["expiredTgts"]),
        (&1.into(), &2.into())
    );
    let (_, info) = fetch_without_token(operators, "/info").await;
    assert_eq!(info["build"]["version"], env!("CARGO_PKG_VERSION"));
}
