//! Tests the preview of the attributes that a service would receive for a user.

use serde_json::json;

use crate::util::{ClusterOptions, TestCluster};

const PORTAL: &str = "https://portal.example.edu/";

fn release_path(username: &str, service: &str) -> String {
    format!("/releaseAttributes?username={username}&service={service}")
}

#[tokio::test]
async fn preview_matches_validation_and_needs_no_password() {
    let cluster = TestCluster::single_node().await;
    let operators = &cluster.nodes[0].operators;
    let (status, response) = operators
        .actuator_json("GET", &release_path("casuser", PORTAL), "")
        .await;
    assert_eq!(status, 200, "{response}");
    assert_eq!(
        (&response["uid"], &response["username"]),
        (&"casuser".into(), &"casuser".into())
    );
    let attributes = json!({ "mail": ["casuser@example.edu"], "memberOf": ["staff", "R&D"] });
    assert_eq!(response["attributes"], attributes);
    assert_eq!(response["access"], "granted");
    assert_eq!(
        response["registeredService"],
        json!({ "id": 1, "name": "Portal" })
    );
    let responses = &response["validationResponses"];
    assert_eq!(responses["CAS1"], "yes\ncasuser\n");
    let xml = responses["CAS3"].as_str().unwrap();
    assert!(
        xml.contains("<cas:memberOf>R&amp;D</cas:memberOf>"),
        "{xml}"
    );
    let json = responses["CAS3_JSON"].as_str().unwrap();
    assert!(
        json.contains("\"mail\":[\"casuser@example.edu\"]"),
        "{json}"
    );
    assert!(!response.to_string().contains("ssn"), "{response}");

    let handle = &cluster.nodes[0].handle;
    let sessions = handle.store().sessions_of("casuser").len();
    let tickets = handle.status().await.unwrap().single_use_tickets;
    assert_eq!((sessions, tickets), (0, 0), "a preview issues no ticket");
}

#[tokio::test]
async fn preview_reports_denied_access() {
    let cluster = TestCluster::single_node().await;
    let operators = &cluster.nodes[0].operators;
    let faculty = "https://faculty.example.edu/x";
    for (user, service, access) in [
        ("casuser", faculty, "refused"),
        ("professor", faculty, "granted"),
        ("casuser", "https://closed.example.edu/x", "closed"),
    ] {
        let (status, response) = operators
            .actuator_json("GET", &release_path(user, service), "")
            .await;
        assert_eq!(
            (status, &response["access"]),
            (200, &access.into()),
            "{user}"
        );
        let xml = response["validationResponses"]["CAS2"].as_str().unwrap();
        let refused = xml.contains("code=\"UNAUTHORIZED_SERVICE\"");
        assert_eq!(refused, access != "granted", "{xml}");
    }
}

#[tokio::test]
async fn invalid_request_returns_error() {
    let cluster = TestCluster::single_node().await;
    let operators = &cluster.nodes[0].operators;
    for (path, expected) in [
        (release_path("", PORTAL), 400),
        (release_path("casuser", ""), 400),
        (release_path("casuser", "portal"), 400),
        (release_path("casuser", "javascript://x/%250a"), 400),
        (release_path("casuser", "https://unknown.example.edu/"), 404),
        (release_path("nobody", PORTAL), 404),
        (release_path("former", PORTAL), 404),
        (
            format!("{}&password=Mellon", release_path("casuser", PORTAL)),
            400,
        ),
        (format!("{}&x=1", release_path("casuser", PORTAL)), 400),
    ] {
        let (status, response) = operators.actuator_json("GET", &path, "").await;
        assert_eq!(status, expected, "{path}: {response}");
        assert!(response["error"].is_string() && !response.to_string().contains("Mellon"));
    }
}

#[tokio::test]
async fn password_check_is_throttled_and_never_echoed() {
    let options = ClusterOptions {
        settings: vec![("authn.throttle.user_failures", "2")],
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;
    let operators = &cluster.nodes[0].operators;
    let json = |password| {
        format!(r#"{{"username":"casuser","password":"{password}","service":"{PORTAL}"}}"#)
    };
    for (body, expected) in [
        (json("Mellon"), 200),
        (
            format!("username=casuser&password=Mellon&service={PORTAL}"),
            200,
        ),
        (json("Wrong-Horse"), 403),
        (json("Wrong-Horse"), 403),
        (json("Mellon"), 423),
    ] {
        let (status, response) = operators
            .actuator_json("POST", "/releaseAttributes", &body)
            .await;
        assert_eq!(status, expected, "{response}");
        let text = response.to_string();
        assert!(
            !text.contains("Mellon") && !text.contains("Wrong-Horse"),
            "{text}"
        );
    }
    let events = cluster.audit_events(0);
    let actual: Vec<_> = events
        .iter()
        .map(|event| event["what"].as_str().unwrap())
        .collect();
    let outcomes = [
        "file: shown",
        "file: shown",
        "wrong_password",
        "wrong_password",
        "throttled",
    ];
    let expected = outcomes.map(|outcome| format!("casuser for {PORTAL}: {outcome}"));
    assert_eq!(actual, expected);
}
