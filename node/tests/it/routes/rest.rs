//! Tests the REST protocol: `/v1/tickets` and `/v1/users`.

use axum::body::Body;
use axum::http::Method;

use crate::util::logout_receiver::{LogoutReceiver, element_text};
use crate::util::{Browser, ClusterOptions, TestCluster, TestResponse};

const SERVICE: &str = "https://portal.example.edu/home";
const CREDENTIALS: [(&str, &str); 2] = [("username", "casuser"), ("password", "Mellon")];

async fn start_cluster() -> TestCluster {
    let options = ClusterOptions {
        settings: vec![("http.rest", "true")],
        ..ClusterOptions::default()
    };
    TestCluster::start(3, options).await
}

async fn post(
    cluster: &TestCluster,
    node: usize,
    path: &str,
    fields: &[(&str, &str)],
) -> TestResponse {
    let mut client = Browser::new().with_header("Accept", "text/plain");
    let path = format!("/cas{path}");
    client
        .post(&cluster.nodes[node].router, &path, fields)
        .await
}

async fn send(cluster: &TestCluster, node: usize, method: Method, path: &str) -> TestResponse {
    let path = format!("/cas{path}");
    Browser::new()
        .send(&cluster.nodes[node].router, method, &path, Body::empty())
        .await
}

#[tokio::test]
async fn client_logs_in_gets_tickets_and_logs_out_on_any_node() {
    let cluster = start_cluster().await;
    let created = post(&cluster, 0, "/v1/tickets", &CREDENTIALS).await;
    assert_eq!(created.status, 201);
    let tgt = created.body.clone();
    assert!(tgt.starts_with("TGT-"), "{created:?}");
    let location = format!("http://sso.example.edu/cas/v1/tickets/{tgt}");
    assert_eq!(created.header("location"), location);
    let path = format!("/v1/tickets/{tgt}");
    let lookup = send(&cluster, 2, Method::GET, &path).await;
    assert_eq!((lookup.status.as_u16(), lookup.body), (200, tgt.clone()));
    let granted = post(&cluster, 1, &path, &[("service", SERVICE)]).await;
    assert_eq!(granted.status, 200, "{granted:?}");
    assert!(granted.body.starts_with("ST-") && !granted.body.contains(char::is_whitespace));
    let query = format!("/serviceValidate?service={SERVICE}&ticket={}", granted.body);
    let validated = send(&cluster, 2, Method::GET, &query).await;
    assert!(validated.body.contains("<cas:user>casuser</cas:user>"));
    assert!(validated.body.contains("<cas:isFromNewLogin>false<"));

    let fields = [
        CREDENTIALS[0],
        CREDENTIALS[1],
        ("service", SERVICE),
        ("renew", "true"),
    ];
    let renewed = post(&cluster, 1, &path, &fields).await;
    let query = format!(
        "/serviceValidate?service={SERVICE}&ticket={}&renew=true",
        renewed.body
    );
    let validated = send(&cluster, 0, Method::GET, &query).await;
    assert!(validated.body.contains("<cas:isFromNewLogin>true<"));

    let unwanted = post(&cluster, 1, &path, &[("service", SERVICE)]).await.body;
    let deleted = send(
        &cluster,
        0,
        Method::DELETE,
        &format!("/v1/tickets/{unwanted}"),
    )
    .await;
    assert_eq!(deleted.status, 200);
    let query = format!("/serviceValidate?service={SERVICE}&ticket={unwanted}");
    let validated = send(&cluster, 2, Method::GET, &query).await;
    assert!(validated.body.contains("INVALID_TICKET"), "{validated:?}");

    let ended = send(&cluster, 1, Method::DELETE, &path).await;
    assert_eq!((ended.status.as_u16(), ended.body), (200, tgt));
    for node in 0..3 {
        assert_eq!(send(&cluster, node, Method::GET, &path).await.status, 404);
        let refused = post(&cluster, node, &path, &[("service", SERVICE)]).await;
        assert_eq!(refused.status, 404);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_session_triggers_back_channel_logout() {
    let loopback = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 20,
        "name": "Loopback", "serviceId": "^http://127\\.0\\.0\\.1:\\d+/back.*"}"#;
    let front = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 21,
        "name": "Front", "serviceId": "^http://127\\.0\\.0\\.1:\\d+/front.*",
        "logoutType": "FRONT_CHANNEL"}"#;
    let options = ClusterOptions {
        settings: vec![("http.rest", "true")],
        services: vec![loopback, front],
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;
    let app = LogoutReceiver::start().await;
    let tgt = post(&cluster, 0, "/v1/tickets", &CREDENTIALS).await.body;
    let path = format!("/v1/tickets/{tgt}");
    let mut tickets = Vec::new();
    for location in ["/back", "/front"] {
        let service = app.url(location);
        let granted = post(&cluster, 0, &path, &[("service", &service)]).await;
        assert_eq!(granted.status, 200, "{granted:?}");
        tickets.push(granted.body);
    }
    let ended = send(&cluster, 0, Method::DELETE, &path).await;
    assert_eq!(ended.status, 200);
    let is_audited = || {
        cluster
            .audit_actions(0)
            .contains(&"LOGOUT_SUCCESS".to_owned())
    };
    cluster
        .wait_until("the logout is audited", is_audited)
        .await;
    let requests = app.requests();
    assert_eq!(requests.len(), 1);
    assert_eq!(element_text(&requests[0], "samlp:SessionIndex"), tickets[0]);
    let events = cluster.audit_events(0);
    let detail = events.last().unwrap()["what"].as_str().unwrap();
    assert!(
        detail.ends_with(": 1 told, 1 not told without a browser"),
        "{detail}"
    );
}

#[tokio::test]
async fn browser_gets_html_form() {
    let cluster = start_cluster().await;
    let response = Browser::new()
        .post(&cluster.nodes[0].router, "/cas/v1/tickets", &CREDENTIALS)
        .await;
    assert_eq!(response.status, 201);
    assert_eq!(response.header("content-type"), "text/html;charset=UTF-8");
    let action = response.body.split("action=\"").nth(1).unwrap();
    let action = action.split('"').next().unwrap();
    assert_eq!(action, response.header("location"));
}

#[tokio::test]
async fn users_endpoint_authenticates_without_session() {
    let cluster = start_cluster().await;
    let response = post(&cluster, 0, "/v1/users", &CREDENTIALS).await;
    assert_eq!(response.status, 200);
    let json: serde_json::Value = serde_json::from_str(&response.body).unwrap();
    let principal = &json["authentication"]["principal"];
    assert_eq!(principal["id"], "casuser");
    assert_eq!(
        principal["attributes"]["memberOf"],
        serde_json::json!(["staff", "R&D"])
    );
    let created = "TICKET_GRANTING_TICKET_CREATED".to_owned();
    assert!(!cluster.audit_actions(0).contains(&created));
}

#[tokio::test]
async fn errors_map_to_status_codes() {
    let cluster = start_cluster().await;
    let tgt = post(&cluster, 0, "/v1/tickets", &CREDENTIALS).await.body;
    let path = format!("/v1/tickets/{tgt}");
    let wrong = [("username", "casuser"), ("password", "wrong")];
    let other = [
        ("username", "professor"),
        ("password", "Chair"),
        ("service", SERVICE),
    ];
    let renew = [("service", SERVICE), ("renew", "true")];
    let token = [CREDENTIALS[0], CREDENTIALS[1], ("token", "true")];
    for (path, fields, status) in [
        ("/v1/tickets", &wrong[..], 401),
        ("/v1/users", &wrong[..], 401),
        ("/v1/tickets", &CREDENTIALS[..1], 400),
        ("/v1/tickets", &token[..], 400),
        (path.as_str(), &[][..], 400),
        (path.as_str(), &[("service", "nonsense")][..], 400),
        (
            path.as_str(),
            &[("service", "https://nowhere.example/")][..],
            403,
        ),
        (
            path.as_str(),
            &[("service", "https://closed.example.edu/")][..],
            403,
        ),
        (
            path.as_str(),
            &[("service", "https://faculty.example.edu/")][..],
            403,
        ),
        (
            path.as_str(),
            &[("service", "https://payroll.example.edu/x")][..],
            400,
        ),
        (path.as_str(), &renew[..], 400),
        (path.as_str(), &other[..], 403),
        (
            "/v1/tickets/TGT-1-nonsense",
            &[("service", SERVICE)][..],
            404,
        ),
        ("/v1/tickets/x%2Fy", &[("service", SERVICE)][..], 404),
    ] {
        let response = post(&cluster, 0, path, fields).await;
        assert_eq!(
            response.status, status,
            "{path} {fields:?}: {}",
            response.body
        );
        assert!(
            !response.body.contains(&tgt),
            "{path}: the response must not echo the TGT"
        );
    }
    let refused = post(&cluster, 0, "/v1/tickets", &wrong).await;
    let json: serde_json::Value = serde_json::from_str(&refused.body).unwrap();
    assert!(
        json["authentication_exceptions"][0]
            .as_str()
            .unwrap()
            .starts_with("FailedLogin")
    );
    let mut client = Browser::new().with_header("Content-Type", "application/json");
    let router = &cluster.nodes[0].router;
    let path = "/cas/v1/tickets";
    let response = client.send(router, Method::PUT, path, Body::empty()).await;
    assert_eq!(response.status, 405);
}

#[tokio::test]
async fn rest_is_disabled_by_default() {
    let cluster = TestCluster::single_node().await;
    for path in ["/v1/tickets", "/v1/users", "/v1/tickets/TGT-1-x"] {
        assert_eq!(
            post(&cluster, 0, path, &CREDENTIALS).await.status,
            404,
            "{path}"
        );
    }
    assert!(cluster.audit_actions(0).is_empty());
}

#[tokio::test]
async fn deleting_unknown_session_creates_no_tombstone() {
    let cluster = start_cluster().await;
    let created = post(&cluster, 0, "/v1/tickets", &CREDENTIALS).await.body;
    let ticket_count = |node: usize| cluster.nodes[node].handle.store().len();
    let before: Vec<usize> = (0..3).map(ticket_count).collect();
    for number in 0..200 {
        let unknown = format!("/v1/tickets/TGT-{number}-{}", "x".repeat(40));
        let response = send(&cluster, number % 3, Method::DELETE, &unknown).await;
        assert!(
            response.status == 200 || response.status == 404,
            "{response:?}"
        );
    }
    let after: Vec<usize> = (0..3).map(ticket_count).collect();
    assert_eq!(before, after);
    // A valid session still ends on all nodes.
    let path = format!("/v1/tickets/{created}");
    assert_eq!(send(&cluster, 1, Method::DELETE, &path).await.status, 200);
    assert_eq!(send(&cluster, 2, Method::GET, &path).await.status, 404);
}
