//! Endpoints that show personal data or change state require the admin socket or the token, and
//! audit every request.

use crate::util::operators::AdminCaller;
use crate::util::{Browser, TestCluster};

/// Every endpoint that requires the socket or the token, with a body where it takes one.
const PROTECTED_ENDPOINTS: [(&str, &str, &str); 26] = [
    ("GET", "/ssoSessions", ""),
    ("DELETE", "/ssoSessions?type=ALL", ""),
    ("DELETE", "/ssoSessions?username=casuser", ""),
    ("GET", "/ssoSessions/users/casuser", ""),
    ("DELETE", "/ssoSessions/users/casuser", ""),
    ("DELETE", "/ssoSessions/0123456789abcdef0123", ""),
    ("GET", "/ticketRegistry/query?type=TGT", ""),
    ("DELETE", "/ticketRegistry/clean", ""),
    ("GET", "/registeredServices", ""),
    ("POST", "/registeredServices", "{}"),
    ("GET", "/registeredServices/1", ""),
    ("DELETE", "/registeredServices/1", ""),
    ("POST", "/registeredServices/import", "{}"),
    ("GET", "/auditLog", ""),
    ("GET", "/auditLog/PT1H", ""),
    ("POST", "/auditLog", "{}"),
    ("GET", "/auditevents", ""),
    ("GET", "/throttles", ""),
    ("DELETE", "/throttles", ""),
    (
        "GET",
        "/releaseAttributes?username=casuser&service=https://portal.example.edu/",
        "",
    ),
    (
        "POST",
        "/releaseAttributes",
        "username=casuser&service=https://portal.example.edu/",
    ),
    ("POST", "/releaseAttributes", "{"),
    ("GET", "/loggers", ""),
    ("GET", "/loggers/ROOT", ""),
    ("POST", "/loggers/ROOT", "{\"configuredLevel\":\"DEBUG\"}"),
    ("PUT", "/ssoSessions", ""),
];

#[tokio::test]
async fn unauthorized_requests_are_rejected_without_effect() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    Browser::new().log_in(&node.router, "/cas/login").await;
    let operators = &node.operators;
    let without_token = TestCluster::without_token().await;
    let tokenless = &without_token.nodes[0].operators;
    for (method, path, body) in PROTECTED_ENDPOINTS {
        for (operators, caller, expected) in [
            (operators, AdminCaller::NoToken, 401),
            (operators, AdminCaller::WrongToken, 401),
            (tokenless, AdminCaller::NoToken, 403),
            (operators, AdminCaller::Remote, 403),
        ] {
            let (status, text) = operators.actuator(caller, method, path, body).await;
            // An unsupported method gets the same response for every client.
            let expected = if method == "PUT" && caller != AdminCaller::Remote {
                [405, expected]
            } else {
                [expected; 2]
            };
            assert!(
                expected.contains(&status),
                "{method} {path} {caller:?}: {status} {text}"
            );
            for personal_data in ["casuser", "Portal", "AUTHENTICATION_SUCCESS"] {
                assert!(
                    !text.contains(personal_data),
                    "{method} {path} {caller:?}: {text}"
                );
            }
            if caller == AdminCaller::NoToken && status == 403 {
                assert!(text.contains("ops.token_file"), "{text}");
            }
        }
    }
    let (_, sessions) = operators.actuator_json("GET", "/ssoSessions", "").await;
    assert_eq!(sessions["totalSsoSessions"], 1, "{sessions}");
    let is_operator_action =
        |action: &String| !action.starts_with("TICKET") && !action.starts_with("AUTH");
    let actions: Vec<_> = cluster
        .audit_actions(0)
        .into_iter()
        .filter(is_operator_action)
        .collect();
    assert_eq!(
        actions,
        ["SESSIONS_LISTED"],
        "rejected requests are not audited as listings"
    );
}

#[tokio::test]
async fn reads_and_changes_are_audited() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    Browser::new().log_in(&node.router, "/cas/login").await;
    let operators = &node.operators;
    let portal = "username=casuser&service=https://portal.example.edu/";
    for (caller, method, path, body) in [
        (
            AdminCaller::Token,
            "GET",
            "/ssoSessions?username=casuser",
            "",
        ),
        (
            AdminCaller::Socket,
            "GET",
            "/ticketRegistry/query?type=PGT",
            "",
        ),
        (AdminCaller::Token, "GET", "/auditLog/PT1H", ""),
        (
            AdminCaller::Socket,
            "GET",
            "/auditevents?type=AUTHENTICATION_SUCCESS",
            "",
        ),
        (AdminCaller::Socket, "POST", "/releaseAttributes", portal),
        (AdminCaller::Token, "GET", "/throttles", ""),
        (
            AdminCaller::Token,
            "DELETE",
            "/ssoSessions?username=casuser",
            "",
        ),
    ] {
        let (status, text) = operators.actuator(caller, method, path, body).await;
        assert_eq!(status, 200, "{method} {path}: {text}");
    }
    let events = cluster.audit_events(0);
    let text = |event: &serde_json::Value, key: &str| event[key].as_str().unwrap().to_owned();
    let is_by_operator = |event: &&serde_json::Value| {
        let caller = event["who"].as_str().unwrap();
        caller == "token" || caller.starts_with("uid 0")
    };
    let operator_events: Vec<_> = events
        .iter()
        .filter(is_by_operator)
        .map(|event| {
            (
                text(event, "action"),
                text(event, "who"),
                text(event, "what"),
            )
        })
        .collect();
    let socket_caller = operator_events[1].1.clone();
    assert!(socket_caller.ends_with(", pid 4711"), "{socket_caller}");
    let expected = [
        ("SESSIONS_LISTED", "token", "user=casuser"),
        ("TICKETS_LISTED", &socket_caller, "all PGT"),
        ("AUDIT_LISTED", "token", "interval=PT1H"),
        (
            "AUDIT_LISTED",
            &socket_caller,
            "type=AUTHENTICATION_SUCCESS",
        ),
        (
            "ATTRIBUTES_SHOWN",
            &socket_caller,
            "casuser for https://portal.example.edu/: file: shown",
        ),
        ("THROTTLES_LISTED", "token", "refused"),
    ];
    for (actual, expected) in operator_events.iter().zip(expected) {
        assert_eq!(
            (actual.0.as_str(), actual.1.as_str(), actual.2.as_str()),
            expected
        );
    }
    let last = operator_events.last().unwrap();
    assert_eq!(
        (last.0.as_str(), last.1.as_str()),
        ("TICKET_GRANTING_TICKET_DESTROYED", "token")
    );
    assert!(
        last.2.starts_with("TGT-") && last.2.ends_with(" of casuser"),
        "{last:?}"
    );
}
