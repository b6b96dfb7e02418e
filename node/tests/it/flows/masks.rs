//! Tests the masking of unknown user names, which may be passwords, and the normalization of names
//! in operator searches.

use serde_json::Value;

use crate::util::operators::AdminCaller;
use crate::util::{Browser, TestCluster};

/// A password that was entered as the user name.
const MISPLACED_PASSWORD: &str = "Correct-Horse-7";

async fn fail_login(cluster: &TestCluster, name: &str) {
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    let execution = browser.get(router, "/cas/login").await.execution();
    let fields = [
        ("username", name),
        ("password", "wrong"),
        ("execution", execution.as_str()),
        ("_eventId", "submit"),
    ];
    browser.post(router, "/cas/login", &fields).await;
}

async fn admin_request(cluster: &TestCluster, method: &str, path: &str, body: &str) -> Value {
    // Wait until the audit events are written.
    cluster.audit_events(0);
    let operators = &cluster.nodes[0].operators;
    let (code, text) = operators
        .request(AdminCaller::Socket, method, path, body)
        .await;
    assert_eq!(code, 200, "{path}: {text}");
    serde_json::from_str(&text).unwrap()
}

#[tokio::test]
async fn unknown_user_name_is_masked_but_searchable() {
    let cluster = TestCluster::single_node().await;
    fail_login(&cluster, MISPLACED_PASSWORD).await;
    fail_login(&cluster, "casuser").await;
    let all = admin_request(&cluster, "GET", "/admin/v1/refusals", "").await;
    let users = [0, 1].map(|index| all["refusals"][index]["person"].as_str().unwrap());
    assert_eq!(users[0], "casuser");
    let mask = users[1];
    assert!(mask.starts_with("masked:") && mask.len() == 27, "{mask}");

    let path = "/admin/v1/refusals?user=correct-horse-7";
    let result = admin_request(&cluster, "GET", path, "").await;
    let refusal = &result["refusals"][0];
    assert_eq!(refusal["mask"], mask);
    assert_eq!(
        refusal["person"], "correct-horse-7",
        "the result shows the name from the search"
    );
    let path = format!("/cas/actuator/auditevents?principal={MISPLACED_PASSWORD}");
    let result = admin_request(&cluster, "GET", &path, "").await;
    assert_eq!(result["events"][0]["principal"], mask);
    for path in [
        format!("/admin/v1/sessions?user={MISPLACED_PASSWORD}"),
        format!("/admin/v1/throttles?user={MISPLACED_PASSWORD}&all=true"),
        format!("/cas/actuator/ssoSessions?username={MISPLACED_PASSWORD}"),
    ] {
        admin_request(&cluster, "GET", &path, "").await;
    }
    for event in cluster.audit_events(0) {
        let line = event.to_string().to_lowercase();
        assert!(!line.contains("horse"), "{line}");
    }
}

#[tokio::test]
async fn admin_api_normalizes_user_names_like_login() {
    let cluster = TestCluster::single_node().await;
    let mut browser = Browser::new();
    browser.log_in(&cluster.nodes[0].router, "/cas/login").await;
    let end = |user: &'static str| {
        let form = format!("user={user}");
        let cluster = &cluster;
        async move { admin_request(cluster, "POST", "/admin/v1/sessions/end", &form).await }
    };
    let listed = admin_request(&cluster, "GET", "/admin/v1/sessions?user=CasUser", "").await;
    assert_eq!(listed["sessions"][0]["user"], "casuser");
    let ended = end("CASUSER").await;
    assert_eq!(
        (&ended["ended"], &ended["known"]),
        (&1.into(), &Value::Null)
    );
    let repeated = end("casuser").await;
    assert_eq!(
        (&repeated["ended"], &repeated["known"]),
        (&0.into(), &true.into())
    );
    let unknown = end("nobody").await;
    assert_eq!(
        (&unknown["ended"], &unknown["known"]),
        (&0.into(), &false.into())
    );
}
