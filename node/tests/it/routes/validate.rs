//! Tests `/validate`, `/serviceValidate` and `/p3/serviceValidate`.

use axum::body::Body;
use axum::http::Method;
use castor_config::Config;
use serde_json::json;

use crate::util::{Browser, TestCluster};

const SERVICE: &str = "https://portal.example.edu/home";

/// A user who requests tickets for the portal.
struct LoggedInUser<'a> {
    cluster: &'a TestCluster,
    browser: Browser,
}

impl<'a> LoggedInUser<'a> {
    async fn log_in(cluster: &'a TestCluster) -> Self {
        let mut browser = Browser::new();
        browser.log_in(&cluster.nodes[0].router, "/cas/login").await;
        Self { cluster, browser }
    }

    async fn ticket(&mut self) -> String {
        let path = format!("/cas/login?service={SERVICE}");
        let response = self.browser.get(&self.cluster.nodes[0].router, &path).await;
        response.ticket().unwrap()
    }

    async fn validate(&self, endpoint: &str, query: &str) -> crate::util::TestResponse {
        let path = format!("/cas{endpoint}?{query}");
        Browser::new()
            .get(&self.cluster.nodes[0].router, &path)
            .await
    }
}

#[tokio::test]
async fn ticket_is_accepted_once_and_releases_allowed_attributes() {
    let cluster = TestCluster::single_node().await;
    let mut user = LoggedInUser::log_in(&cluster).await;
    for endpoint in ["/serviceValidate", "/p3/serviceValidate"] {
        let query = format!("service={SERVICE}&ticket={}", user.ticket().await);
        let response = user.validate(endpoint, &query).await;
        assert_eq!(response.status, 200);
        assert_eq!(
            response.header("content-type"),
            "application/xml;charset=UTF-8"
        );
        let lines: Vec<&str> = response.body.lines().map(str::trim).collect();
        for line in [
            "<cas:authenticationSuccess>",
            "<cas:user>casuser</cas:user>",
            "<cas:isFromNewLogin>false</cas:isFromNewLogin>",
            "<cas:mail>casuser@example.edu</cas:mail>",
            "<cas:memberOf>R&amp;D</cas:memberOf>",
        ] {
            assert!(lines.contains(&line), "{line}\n{}", response.body);
        }
        assert!(!response.body.contains("ssn"), "ssn must not be released");
        let replay = user.validate(endpoint, &query).await;
        assert_eq!(replay.status, 200);
        assert!(
            replay.body.contains("code=\"INVALID_TICKET\""),
            "{}",
            replay.body
        );
    }
    let actions = cluster.audit_actions(0);
    let count = |name: &str| actions.iter().filter(|a| *a == name).count();
    assert_eq!(count("SERVICE_TICKET_CREATED"), 2);
    assert_eq!(count("SERVICE_TICKET_VALIDATED"), 2);
    assert_eq!(count("SERVICE_TICKET_VALIDATE_FAILED"), 2);
}

#[tokio::test]
async fn cas1_response_has_two_lines() {
    let cluster = TestCluster::single_node().await;
    let mut user = LoggedInUser::log_in(&cluster).await;
    let query = format!("service={SERVICE}&ticket={}", user.ticket().await);
    let response = user.validate("/validate", &query).await;
    assert_eq!(
        (response.status.as_u16(), response.body.as_str()),
        (200, "yes\ncasuser\n")
    );
    assert!(response.header("content-type").starts_with("text/plain"));
    assert_eq!(user.validate("/validate", &query).await.body, "no\n\n");
    assert_eq!(user.validate("/validate", "").await.body, "no\n\n");
}

#[tokio::test]
async fn json_format_is_supported() {
    let cluster = TestCluster::single_node().await;
    let mut user = LoggedInUser::log_in(&cluster).await;
    let query = format!(
        "service={SERVICE}&format=json&ticket={}",
        user.ticket().await
    );
    let response = user.validate("/p3/serviceValidate", &query).await;
    assert_eq!(response.header("content-type"), "application/json");
    let parsed: serde_json::Value = serde_json::from_str(&response.body).unwrap();
    let success = &parsed["serviceResponse"]["authenticationSuccess"];
    assert_eq!(success["user"], "casuser");
    assert_eq!(success["attributes"]["mail"][0], "casuser@example.edu");
    assert_eq!(
        success["attributes"]["memberOf"],
        serde_json::json!(["staff", "R&D"])
    );
    let date = success["attributes"]["authenticationDate"][0]
        .as_str()
        .unwrap();
    assert!(date.ends_with('Z') && date.len() == 24, "{date}");
    let replay = user.validate("/p3/serviceValidate", &query).await;
    let parsed: serde_json::Value = serde_json::from_str(&replay.body).unwrap();
    assert_eq!(
        parsed["serviceResponse"]["authenticationFailure"]["code"],
        "INVALID_TICKET"
    );
}

#[tokio::test]
async fn json_lists_setting_applies_at_runtime() {
    let cluster = TestCluster::single_node().await;
    let mut user = LoggedInUser::log_in(&cluster).await;
    let mail = json!("casuser@example.edu");
    let groups = json!(["staff", "R&D"]);
    for (lists, expected) in [
        (true, json!([mail])),
        (false, mail),
        (true, json!(["casuser@example.edu"])),
    ] {
        let mut config = Config::clone(&cluster.nodes[0].sso.config.load());
        config.validation.json_lists = lists;
        cluster.nodes[0].sso.config.store(config);
        let query = format!(
            "service={SERVICE}&format=JSON&ticket={}",
            user.ticket().await
        );
        let response = user.validate("/serviceValidate", &query).await;
        let parsed: serde_json::Value = serde_json::from_str(&response.body).unwrap();
        let attributes = &parsed["serviceResponse"]["authenticationSuccess"]["attributes"];
        assert_eq!(attributes["mail"], expected);
        assert_eq!(attributes["memberOf"], groups);
        assert_eq!(attributes["isFromNewLogin"].is_array(), lists);
    }
}

#[tokio::test]
async fn failed_validation_consumes_ticket() {
    let cluster = TestCluster::single_node().await;
    let mut user = LoggedInUser::log_in(&cluster).await;
    for (query, code) in [
        (
            "service=https://portal.example.edu/other",
            "INVALID_SERVICE",
        ),
        (
            "service=https://portal.example.edu/home%2F",
            "INVALID_SERVICE",
        ),
        (
            "service=https://portal.example.edu/home&renew=true",
            "INVALID_TICKET",
        ),
    ] {
        let ticket = user.ticket().await;
        let response = user
            .validate("/serviceValidate", &format!("{query}&ticket={ticket}"))
            .await;
        assert_eq!(response.status, 200);
        assert!(
            response.body.contains(&format!("code=\"{code}\"")),
            "{query}\n{}",
            response.body
        );
        let valid_query = format!("service={SERVICE}&ticket={ticket}");
        let retry = user.validate("/serviceValidate", &valid_query).await;
        assert!(
            retry.body.contains("INVALID_TICKET"),
            "{query}: {}",
            retry.body
        );
    }
}

#[tokio::test]
async fn equivalent_service_urls_match() {
    let cluster = TestCluster::single_node().await;
    let mut user = LoggedInUser::log_in(&cluster).await;
    for service in [
        "HTTPS://PORTAL.example.edu/HOME",
        "https%3a%2f%2fportal.example.edu%2fhome%23part",
        "https://portal.example.edu/home;jsessionid=ABC",
    ] {
        let ticket = user.ticket().await;
        let query = format!("service={service}&ticket={ticket}");
        let response = user.validate("/serviceValidate", &query).await;
        assert!(
            response.body.contains("<cas:authenticationSuccess>"),
            "{service}: {}",
            response.body
        );
    }
}

#[tokio::test]
async fn renew_accepts_ticket_from_new_login() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let path = format!("/cas/login?service={SERVICE}");
    let ticket = Browser::new().log_in(router, &path).await.ticket().unwrap();
    let path = format!("/cas/serviceValidate?service={SERVICE}&renew=true&ticket={ticket}");
    let response = Browser::new().get(router, &path).await;
    assert!(
        response
            .body
            .contains("<cas:isFromNewLogin>true</cas:isFromNewLogin>"),
        "{response:?}"
    );
}

#[tokio::test]
async fn invalid_request_returns_200_with_error_code() {
    let cluster = TestCluster::single_node().await;
    let user = LoggedInUser::log_in(&cluster).await;
    for (query, code) in [
        ("", "INVALID_REQUEST"),
        ("service=https://portal.example.edu/home", "INVALID_REQUEST"),
        ("ticket=ST-1-x", "INVALID_REQUEST"),
        ("service=&ticket=", "INVALID_REQUEST"),
        ("service=a&service=b&ticket=ST-1", "INVALID_REQUEST"),
        ("service=%ff&ticket=ST-1", "INVALID_REQUEST"),
        ("service=a&ticket=ST-1-made-up", "INVALID_TICKET"),
        (
            "service=a&ticket=ST-7-abcdefghijklmnopqrstuvwxyzabcdef-abcd",
            "INVALID_TICKET",
        ),
        (
            "service=a&ticket=TGT-7-abcdefghijklmnopqrstuvwxyzabcdef-abcd",
            "INVALID_TICKET",
        ),
        ("service=a&ticket=%3Cscript%3E", "INVALID_TICKET"),
    ] {
        let response = user.validate("/serviceValidate", query).await;
        assert_eq!(response.status, 200, "{query}");
        assert!(
            response.body.contains(&format!("code=\"{code}\">")),
            "{query}: {}",
            response.body
        );
        assert!(!response.body.contains("\"></cas") && !response.body.contains("<script"));
    }
}

#[tokio::test]
async fn validation_accepts_only_get() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let mut user = LoggedInUser::log_in(&cluster).await;
    let path = format!(
        "/cas/serviceValidate?service={SERVICE}&ticket={}",
        user.ticket().await
    );
    for method in [Method::HEAD, Method::POST, Method::PUT] {
        let response = Browser::new()
            .send(router, method, &path, Body::empty())
            .await;
        assert_eq!(response.status, 405);
    }
    let response = Browser::new().get(router, &path).await;
    assert!(
        response.body.contains("<cas:authenticationSuccess>"),
        "the ticket was not consumed"
    );
}

#[tokio::test]
async fn deleted_service_fails_validation() {
    let cluster = TestCluster::single_node().await;
    let mut user = LoggedInUser::log_in(&cluster).await;
    let ticket = user.ticket().await;
    cluster.nodes[0].sso.services.replace(Default::default());
    let query = format!("service={SERVICE}&ticket={ticket}");
    let response = user.validate("/serviceValidate", &query).await;
    assert!(
        response.body.contains("UNAUTHORIZED_SERVICE"),
        "{}",
        response.body
    );
}

#[tokio::test]
async fn malformed_requests_are_audited_without_their_input() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    for path in [
        "/cas/serviceValidate",
        "/cas/validate?ticket=ST-1-zzz",
        "/cas/p3/proxyValidate?service=a&service=zzz&ticket=ST-1-zzz",
        "/cas/serviceValidate?service=%ff&ticket=zzz",
    ] {
        assert_eq!(browser.get(router, path).await.status, 200, "{path}");
    }
    browser.get(router, "/cas/login?service=zzz%ff").await;
    browser.get(router, "/cas/login?service=zzz").await;
    let actions = cluster.audit_actions(0);
    let count = |name: &str| actions.iter().filter(|action| *action == name).count();
    assert_eq!(count("SERVICE_TICKET_VALIDATE_FAILED"), 4, "{actions:?}");
    assert_eq!(count("SERVICE_ACCESS_ENFORCEMENT_TRIGGERED"), 2);
    let text = serde_json::to_string(&cluster.audit_events(0)).unwrap();
    assert!(!text.contains("zzz"), "{text}");
}

#[tokio::test]
async fn malformed_request_error_uses_requested_format() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    for (query, expects_json) in [
        ("service=x&format=JSON&ticket=%ff", true),
        ("service=%ff&ticket=x&format=json", true),
        ("%ff=x&f%6Frmat=JSON", true),
        ("service=x&ticket=%ff", false),
        ("service=x&ticket=%ff&format=XML", false),
        ("service=x&ticket=%ff&format=JSON&format=JSON", false),
        ("service=x&format=JSON%ff", false),
    ] {
        for endpoint in ["serviceValidate", "p3/proxyValidate", "proxy"] {
            let path = format!("/cas/{endpoint}?{query}");
            let response = Browser::new().get(router, &path).await;
            assert!(
                response.body.contains("INVALID_REQUEST"),
                "{path}: {response:?}"
            );
            let content_type = response.header("content-type");
            assert_eq!(
                content_type == "application/json",
                expects_json,
                "{path}: {content_type}"
            );
            let parsed = serde_json::from_str::<serde_json::Value>(&response.body);
            assert_eq!(parsed.is_ok(), expects_json, "{path}");
        }
    }
}

#[tokio::test]
async fn each_refusal_is_audited_with_its_reason() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    browser.log_in(router, "/cas/login").await;
    let home = "https://portal.example.edu/home";
    let login = format!("/cas/login?service={home}");
    let ticket = browser.get(router, &login).await.ticket().unwrap();
    let validation = format!("/cas/serviceValidate?service={home}/&ticket={ticket}");
    for _ in 0..2 {
        browser.get(router, &validation).await;
    }
    let long = format!("https://portal.example.edu/{}", "x".repeat(9_000));
    for service in [
        &*long,
        "https://portal.example.edu/a/../b",
        "https://me@portal.example.edu/",
        "https://portal.example.edu/%FC",
        "x&service=y",
    ] {
        let path = format!("/cas/login?service={service}");
        assert_eq!(browser.get(router, &path).await.status, 400, "{service}");
    }
    let events = cluster.audit_events(0);
    let refused = events.iter().filter(|event| {
        let action = event["action"].as_str().unwrap();
        action.ends_with("FAILED") || action.ends_with("TRIGGERED")
    });
    let details: Vec<_> = refused
        .map(|event| event["what"].as_str().unwrap())
        .collect();
    let reasons = [
        "password",
        &format!("for {home}/: issued for {home}"),
        "used before",
        "longer than",
        "`.` or `..`",
        "has a user name",
        "service is not UTF-8",
        "service is given more than once",
    ];
    assert_eq!(details.len(), reasons.len(), "{details:?}");
    for (detail, reason) in details.iter().zip(reasons) {
        assert!(detail.contains(reason), "{reason}: {detail}");
    }
}
