//! Tests the endpoints for audit events and service definitions.

use serde_json::Value;

use crate::util::{Browser, TestCluster};

const PORTAL: &str = "/cas/login?service=https://portal.example.edu/";

async fn cluster_with_session() -> TestCluster {
    let cluster = TestCluster::single_node().await;
    Browser::new()
        .log_in(&cluster.nodes[0].router, PORTAL)
        .await;
    // This waits until all events are written. The endpoints show only written events.
    let actions = cluster.audit_actions(0);
    assert_eq!(actions.last().unwrap(), "SERVICE_TICKET_CREATED");
    cluster
}

fn actions(events: &Value) -> Vec<&str> {
    let events = events.as_array().unwrap().iter();
    events
        .map(|event| event["actionPerformed"].as_str().unwrap())
        .collect()
}

#[tokio::test]
async fn audit_log_lists_newest_first_and_masks_tickets() {
    let cluster = cluster_with_session().await;
    let operators = &cluster.nodes[0].operators;
    for path in ["/auditLog", "/auditLog/PT1H", "/auditLog/p1d"] {
        let (status, events) = operators.actuator_json("GET", path, "").await;
        assert_eq!(status, 200, "{path}");
        let found: Vec<_> = actions(&events)
            .into_iter()
            .filter(|a| *a != "AUDIT_LISTED")
            .collect();
        let expected = [
            "SERVICE_TICKET_CREATED",
            "TICKET_GRANTING_TICKET_CREATED",
            "AUTHENTICATION_SUCCESS",
            "AUTHENTICATION_EVENT_TRIGGERED",
        ];
        assert_eq!(found, expected, "{path}");
    }
    let (_, events) = operators.actuator_json("GET", "/auditLog/PT1H", "").await;
    let created = |event: &&Value| event["actionPerformed"] == "SERVICE_TICKET_CREATED";
    let event = events.as_array().unwrap().iter().find(created).unwrap();
    assert_eq!(event["principal"], "casuser");
    assert_eq!(event["applicationCode"], "CAS");
    assert_eq!(
        event["clientIpAddress"],
        event["clientInfo"]["clientIpAddress"]
    );
    assert_eq!(event["node"], "n1");
    let resource = event["resourceOperatedUpon"].as_str().unwrap();
    assert!(resource.contains("*****") && resource.ends_with("https://portal.example.edu/"));
    for path in [
        "/auditLog/1h",
        "/auditLog/PT0S",
        "/auditLog/P400D",
        "/auditLog/-PT1H",
        "/auditLog/x",
    ] {
        let (status, response) = operators.actuator_json("GET", path, "").await;
        assert_eq!(status, 400, "{path}");
        assert!(
            response["error"].as_str().unwrap().contains("PT1H"),
            "{response}"
        );
    }
}

#[tokio::test]
async fn audit_log_is_filtered_by_patterns() {
    let cluster = cluster_with_session().await;
    let operators = &cluster.nodes[0].operators;
    for (body, count) in [
        (
            r#"{"interval":"PT1H","actionPerformed":"SERVICE_TICKET_CREATED"}"#,
            1,
        ),
        (
            r#"{"actionPerformed":"(SERVICE_TICKET|TICKET_GRANTING_TICKET)_CREATED","principal":"casuser"}"#,
            2,
        ),
        (r#"{"actionPerformed":"SERVICE.*","principal":"nobody"}"#, 0),
        (r#"{"actionPerformed":"SERVICE"}"#, 0),
        (
            r#"{"actionPerformed":"SERVICE.*","clientIpAddress":"127\\.0\\.0\\.1"}"#,
            1,
        ),
        (
            r#"{"actionPerformed":"SERVICE.*","resourceOperatedUpon":".*portal.*"}"#,
            1,
        ),
        (
            r#"{"actionPerformed":"SERVICE.*","principal":"","interval":null}"#,
            1,
        ),
        ("actionPerformed=SERVICE.*&principal=casuser", 1),
    ] {
        let (status, events) = operators.actuator_json("POST", "/auditLog", body).await;
        assert_eq!(status, 200, "{body}: {events}");
        assert_eq!(events.as_array().unwrap().len(), count, "{body}: {events}");
    }
    for body in [
        r#"{"actionPerformed":"("}"#,
        r#"{"interval":"soon"}"#,
        r#"{"action":"x"}"#,
        r#"{"principal":1}"#,
        "{",
        "principal=a&principal=b",
    ] {
        let (status, response) = operators.actuator_json("POST", "/auditLog", body).await;
        assert_eq!(status, 400, "{body}");
        assert!(response["error"].is_string(), "{body}: {response}");
    }
    let expensive = r#"{"resourceOperatedUpon":"(.|.)*(.|.)*(.|..)*\\1\\1\\1\\1\\1/"}"#;
    let (status, response) = operators
        .actuator_json("POST", "/auditLog", expensive)
        .await;
    assert_eq!(status, 400, "{response}");
    assert!(
        response["error"].as_str().unwrap().contains("simpler"),
        "{response}"
    );
    let long = format!("{{\"principal\":\"{}\"}}", "a".repeat(5_000));
    assert_eq!(
        operators.actuator_json("POST", "/auditLog", &long).await.0,
        400
    );
    let huge = format!("{{\"principal\":\"{}\"}}", "a".repeat(80_000));
    assert_eq!(
        operators.actuator_json("POST", "/auditLog", &huge).await.0,
        413
    );
}

#[tokio::test]
async fn audit_events_use_spring_format() {
    let cluster = cluster_with_session().await;
    let operators = &cluster.nodes[0].operators;
    for (query, count) in [
        ("type=AUTHENTICATION_SUCCESS", 1),
        ("type=AUTHENTICATION_SUCCESS&principal=casuser", 1),
        ("type=AUTHENTICATION_SUCCESS&principal=nobody", 0),
        ("type=AUTHENTICATION_SUCCESS&after=2020-01-01T00:00:00Z", 1),
        (
            "type=AUTHENTICATION_SUCCESS&after=2020-01-01T00:00:00.000%2B02:00",
            1,
        ),
        ("type=AUTHENTICATION_SUCCESS&after=2999-01-01T00:00:00Z", 0),
    ] {
        let (status, response) = operators
            .actuator_json("GET", &format!("/auditevents?{query}"), "")
            .await;
        assert_eq!(status, 200, "{query}");
        let events = response["events"].as_array().unwrap();
        assert_eq!(events.len(), count, "{query}");
        for event in events {
            assert_eq!(event["principal"], "casuser");
            assert!(event["timestamp"].as_str().unwrap().ends_with('Z'));
            assert_eq!(event["data"]["resource"], "file: accepted");
        }
    }
    for query in ["after=yesterday", "kind=x", "after=2020-01-01"] {
        let (status, _) = operators
            .actuator_json("GET", &format!("/auditevents?{query}"), "")
            .await;
        assert_eq!(status, 400, "{query}");
    }
}

#[tokio::test]
async fn file_definitions_are_shown_verbatim_and_read_only() {
    let cluster = TestCluster::single_node().await;
    let operators = &cluster.nodes[0].operators;
    let (status, all) = operators
        .actuator_json("GET", "/registeredServices", "")
        .await;
    assert_eq!(status, 200);
    let names: Vec<_> = all
        .as_array()
        .unwrap()
        .iter()
        .map(|s| s["name"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["Portal", "Payroll", "Faculty", "Closed"]);
    let (status, definition) = operators
        .actuator_json("GET", "/registeredServices/1", "")
        .await;
    assert_eq!((status, &definition), (200, &all[0]));
    assert_eq!(
        definition["@class"],
        "org.apereo.cas.services.CasRegisteredService"
    );
    assert_eq!(
        definition["attributeReleasePolicy"]["allowedAttributes"][1][0],
        "mail"
    );
    for (method, path, expected) in [
        ("GET", "/registeredServices/99", 404),
        ("GET", "/registeredServices/portal", 400),
        ("POST", "/registeredServices", 405),
        ("PUT", "/registeredServices", 405),
        ("DELETE", "/registeredServices/1", 405),
        ("POST", "/registeredServices/import", 405),
    ] {
        let (status, response) = operators.actuator_json(method, path, "").await;
        assert_eq!(status, expected, "{method} {path}");
        let message = response["error"].as_str().unwrap();
        assert!(
            status != 405 || message.contains("services.folder"),
            "{message}"
        );
    }
    assert_eq!(cluster.nodes[0].sso.services.snapshot().len(), 4);
}
