//! Tests SSO sessions on one node.

use castor_user::UserName;

use crate::util::{Browser, ClusterOptions, TestCluster};

#[tokio::test]
async fn same_user_keeps_session_and_another_user_replaces_it() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    // A form that was opened earlier in another tab.
    let execution = browser.get(router, "/cas/login").await.execution();
    browser.log_in(router, "/cas/login").await;
    let fields = [
        ("username", "casuser"),
        ("password", "Mellon"),
        ("execution", execution.as_str()),
    ];
    let second_login = browser.post(router, "/cas/login", &fields).await;
    assert!(second_login.tgc().is_some(), "{second_login:?}");
    let created = |actions: Vec<String>| {
        let expected = "TICKET_GRANTING_TICKET_CREATED";
        actions.into_iter().filter(|a| a == expected).count()
    };
    assert_eq!(
        created(cluster.audit_actions(0)),
        1,
        "only one session is created"
    );
    let old_cookies = browser.cookies.clone();

    let execution = browser
        .get(router, "/cas/login?renew=true")
        .await
        .execution();
    let fields = [
        ("username", "professor"),
        ("password", "Chair"),
        ("execution", execution.as_str()),
        ("_eventId", "submit"),
    ];
    let response = browser.post(router, "/cas/login", &fields).await;
    assert!(response.body.contains("professor"));
    let mut old_browser = Browser::new();
    old_browser.cookies = old_cookies;
    let page = old_browser.get(router, "/cas/login").await;
    assert!(
        page.body.contains("name=\"password\""),
        "the replaced session has ended"
    );
    let actions = cluster.audit_actions(0);
    assert!(actions.contains(&"TICKET_GRANTING_TICKET_DESTROYED".to_owned()));
}

#[tokio::test]
async fn forced_authentication_starts_new_session() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    for path in [
        "/cas/login?renew=true&service=https://portal.example.edu/",
        "/cas/login?service=https://payroll.example.edu/",
    ] {
        let mut browser = Browser::new();
        browser.log_in(router, "/cas/login").await;
        let old_cookies = browser.cookies.clone();
        let handle = &cluster.nodes[0].handle;
        let logged_in_at = handle.now();
        let clock_advanced = || handle.now() > logged_in_at;
        cluster
            .wait_until("a millisecond has passed", clock_advanced)
            .await;
        let started_at = handle.wall_now();
        let response = browser.log_in(router, path).await;
        let ticket = response.ticket().unwrap();
        let service = path.split("service=").nth(1).unwrap();
        let query = format!("format=JSON&service={service}&ticket={ticket}");
        let path = format!("/cas/p3/serviceValidate?{query}");
        let valid = Browser::new().get(router, &path).await;
        let parsed: serde_json::Value = serde_json::from_str(&valid.body).unwrap();
        let attributes = &parsed["serviceResponse"]["authenticationSuccess"]["attributes"];
        let date = attributes["authenticationDate"][0].as_str().unwrap();
        let earliest = format!("{:.3}", castor_util::clock::timestamp(started_at));
        assert!(date >= earliest.as_str(), "{date} is before {earliest}");
        assert_eq!(attributes["isFromNewLogin"][0], true, "{attributes}");
        let mut old_browser = Browser::new();
        old_browser.cookies = old_cookies;
        let page = old_browser.get(router, "/cas/login").await;
        assert!(
            page.body.contains("name=\"password\""),
            "the old session was replaced"
        );
    }
}

#[tokio::test]
async fn audit_log_has_users_addresses_and_masked_tickets() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new().with_header("x-forwarded-for", "203.0.113.9");
    let path = "/cas/login?service=https://portal.example.edu/";
    let ticket = browser.log_in(router, path).await.ticket().unwrap();
    let mut service =
        Browser::from_address("192.0.2.80:4000").with_header("x-forwarded-for", "6.6.6.6");
    let path = format!("/cas/serviceValidate?service=https://portal.example.edu/&ticket={ticket}");
    service.get(router, &path).await;
    let events = cluster.audit_events(0);
    let find = |action: &str| {
        let found = events.iter().find(|event| event["action"] == action);
        found.unwrap_or_else(|| panic!("{action}: {events:?}"))
    };
    let triggered = find("AUTHENTICATION_EVENT_TRIGGERED");
    assert_eq!(triggered["who"], "audit:unknown");
    let success = find("AUTHENTICATION_SUCCESS");
    assert_eq!(success["who"], "casuser");
    assert_eq!(success["clientIpAddress"], "203.0.113.9");
    let validated = find("SERVICE_TICKET_VALIDATED");
    assert_eq!(
        validated["clientIpAddress"], "192.0.2.80",
        "headers from untrusted clients are ignored"
    );
    let text = serde_json::to_string(&events).unwrap();
    assert!(!text.contains(&ticket) && text.contains("*****"), "{text}");
    assert!(!text.contains("Mellon"));
}

#[tokio::test]
async fn requests_and_attempts_are_counted() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    Browser::new().log_in(&node.router, "/cas/login").await;
    let families = node.metrics.gather();
    let count = |name: &str, labels: &[(&str, &str)]| -> f64 {
        let family = families.iter().find(|family| family.name() == name);
        let family = family.unwrap_or_else(|| panic!("{name}"));
        let matching = family.get_metric().iter().filter(|metric| {
            labels.iter().all(|(label, value)| {
                let mut pairs = metric.get_label().iter();
                pairs.any(|pair| pair.name() == *label && pair.value() == *value)
            })
        });
        matching
            .map(|metric| metric.get_counter().get_value())
            .sum()
    };
    let post = [
        ("endpoint", "/cas/login"),
        ("method", "POST"),
        ("code", "200"),
    ];
    assert_eq!(count("castor_http_requests_total", &post), 1.0);
    let accepted = [("handler", "file"), ("outcome", "accepted")];
    assert_eq!(count("castor_authn_attempts_total", &accepted), 1.0);
    let created = [("action", "TICKET_GRANTING_TICKET_CREATED")];
    assert_eq!(count("castor_audit_events_total", &created), 1.0);
}

#[tokio::test]
async fn cookie_lasts_for_the_configured_age() {
    let options = ClusterOptions {
        settings: vec![("web.cookie.max_age", "15m")],
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;

    let router = &cluster.nodes[0].router;
    let response = Browser::new().log_in(router, "/cas/login").await;

    let cookie = response.tgc().unwrap();
    let age = crate::util::cas_fixture::between(cookie, "Max-Age=", ";");
    let age: u64 = age.unwrap_or_else(|| panic!("{cookie}")).parse().unwrap();
    assert!((840..=900).contains(&age), "{age}");
}

#[tokio::test]
async fn attribute_of_the_user_limits_the_session() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("attributes.json");
    let attributes = r#"{"casuser": {"authenticationSessionTimeout": ["PT5M"]}}"#;
    std::fs::write(&file, attributes).unwrap();
    let source = format!("name = \"limits\"\nfile = \"{}\"", file.display());
    let options = ClusterOptions {
        attribute_sources: vec![source],
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;

    let node = &cluster.nodes[0];
    Browser::new().log_in(&node.router, "/cas/login").await;

    let user = UserName::from_stored("casuser");
    let session = node.tickets.user_sessions(&user).next().unwrap();
    assert_eq!(session.hard_expiry.millis_since(session.created), 300_000);
}

#[tokio::test]
async fn service_receives_the_configured_name_of_the_users_file() {
    const SERVICE: &str = "service=https://portal.example.edu/";
    let options = ClusterOptions {
        settings: vec![("authn.file.name", "LOCAL")],
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;
    let router = &cluster.nodes[0].router;

    let login = format!("/cas/login?{SERVICE}");
    let ticket = Browser::new()
        .log_in(router, &login)
        .await
        .ticket()
        .unwrap();
    let validate = format!("/cas/p3/serviceValidate?{SERVICE}&ticket={ticket}");
    let body = Browser::new().get(router, &validate).await.body;

    assert!(body.contains("<cas:authenticationMethod>LOCAL<"), "{body}");
}
