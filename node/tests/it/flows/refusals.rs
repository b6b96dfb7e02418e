//! Tests the search by which operators find out why a request was refused.

use castor_api::refusals::RefusalRecord;
use castor_proto::ticket::TicketKind;

use crate::util::operators::AdminCaller;
use crate::util::{Browser, ClusterOptions, TestCluster};

const PORTAL: &str = "https://portal.example.edu/home";

async fn search_refusals(cluster: &TestCluster, node: usize, query: &str) -> Vec<RefusalRecord> {
    // Wait until the audit events are written.
    cluster.audit_events(node);
    let operators = &cluster.nodes[node].operators;
    let path = format!("/admin/v1/refusals?{query}");
    let (code, text) = operators
        .request(AdminCaller::Socket, "GET", &path, "")
        .await;
    assert_eq!(code, 200, "{text}");
    let mut response: serde_json::Value = serde_json::from_str(&text).unwrap();
    serde_json::from_value(response["refusals"].take()).unwrap()
}

/// Returns the reference number shown on an error page.
fn extract_reference(page: &str) -> &str {
    let (_, rest) = page.split_once("<code dir=\"ltr\">").unwrap();
    rest.split('<').next().unwrap()
}

#[tokio::test]
async fn refused_ticket_is_found_by_user_on_validating_node() {
    let cluster = TestCluster::three_nodes().await;
    let [issuer, first, second] = cluster.nodes.as_slice() else {
        panic!("three nodes")
    };
    let mut browser = Browser::new();
    let login = format!("/cas/login?service={PORTAL}");
    let used = browser.log_in(&issuer.router, &login).await.ticket();
    let other = browser.get(&issuer.router, &login).await.ticket();
    let (used, other) = (used.unwrap(), other.unwrap());
    let mut service = Browser::new();
    let path = format!("/cas/serviceValidate?service={PORTAL}&ticket={used}");
    let valid = service.get(&first.router, &path).await;
    assert!(valid.body.contains("casuser"), "{valid:?}");
    service.get(&second.router, &path).await;
    let wrong_service = "https://portal.example.edu/other";
    let path = format!("/cas/serviceValidate?service={wrong_service}&ticket={other}");
    service.get(&second.router, &path).await;
    service
        .get(
            &second.router,
            "/cas/serviceValidate?service=x&ticket=ST-1-a",
        )
        .await;

    cluster.audit_events(2);
    let from_peer = search_refusals(&cluster, 1, "").await;
    let nodes: Vec<&str> = from_peer.iter().map(|refusal| &*refusal.node).collect();
    assert_eq!(nodes, ["n3"; 3]);

    let refusals = search_refusals(&cluster, 2, "user=CASUSER&since=600").await;
    let actual: Vec<_> = refusals
        .iter()
        .map(|refusal| {
            assert_eq!(refusal.user.as_deref(), Some("casuser"));
            assert!(refusal.age_ms.unwrap() < 60_000, "{refusal:?}");
            assert!(refusal.ticket.as_ref().unwrap().contains("*****"));
            let urls = (
                refusal.application.as_deref(),
                refusal.issued_for.as_deref(),
            );
            (refusal.reason.as_str(), urls)
        })
        .collect();
    let expected = [
        ("other_application", (Some(wrong_service), Some(PORTAL))),
        ("used_ticket", (Some(PORTAL), None)),
    ];
    assert_eq!(actual, expected);
    assert!(
        !format!("{refusals:?}").contains(&other),
        "ticket ids must be masked"
    );
    let reasons = |refusals: Vec<RefusalRecord>| -> Vec<String> {
        refusals.into_iter().map(|refusal| refusal.reason).collect()
    };
    for (query, expected) in [
        (
            "application=EXAMPLE.edu/home",
            &["other_application", "used_ticket"][..],
        ),
        ("limit=1", &["unknown_ticket"]),
        ("user=jane", &[]),
        ("until=600", &[]),
    ] {
        assert_eq!(
            reasons(search_refusals(&cluster, 2, query).await),
            expected,
            "{query}"
        );
    }
    let mut events = cluster.audit_events(2).into_iter();
    let event = events.find(|event| event["reason"] == "other_application");
    let event = event.unwrap();
    assert_eq!(event["action"], "SERVICE_TICKET_VALIDATE_FAILED");
    assert_eq!(
        (&event["who"], &event["issuedForUrl"]),
        (&"casuser".into(), &PORTAL.into())
    );
    assert!(event["ticketAgeMs"].is_u64(), "{event}");
}

#[tokio::test]
async fn evicted_ticket_is_still_found_by_user() {
    let options = ClusterOptions {
        settings: vec![("tickets.st.life", "1s")],
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;
    let node = &cluster.nodes[0];
    let login = format!("/cas/login?service={PORTAL}");
    let ticket = Browser::new().log_in(&node.router, &login).await.ticket();
    let store = node.handle.store();
    let is_evicted = || store.gauges().tickets(TicketKind::St) == 0;
    cluster
        .wait_until("the ticket is evicted", is_evicted)
        .await;
    let path = format!(
        "/cas/serviceValidate?service={PORTAL}&ticket={}",
        ticket.unwrap()
    );
    Browser::new().get(&node.router, &path).await;
    for (query, user) in [("", None), ("user=casuser", Some("casuser"))] {
        let refusals = search_refusals(&cluster, 0, query).await;
        let [refusal] = refusals.as_slice() else {
            panic!("{query}: {refusals:?}")
        };
        assert_eq!(refusal.reason, "forgotten_ticket");
        assert_eq!(refusal.user.as_deref(), user);
        assert_eq!(
            refusal.age_ms.is_some_and(|age| age > 1_000),
            user.is_some()
        );
    }
}

#[tokio::test]
async fn error_page_reference_finds_refusal_in_every_language() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    for (language, service, reason) in [
        ("en", "https://unknown.example.org/", "not_registered"),
        ("de", "https://closed.example.edu/", "closed"),
        ("en", "https://faculty.example.edu/", "access_refused"),
    ] {
        let mut browser = Browser::new().with_header("accept-language", language);
        let login = format!("/cas/login?service={service}");
        let mut page = browser.get(router, &login).await;
        if page.status == 200 {
            page = browser.log_in(router, &login).await;
        }
        let reference = extract_reference(&page.body);
        let digits = reference.replace('-', "");
        assert_eq!((reference.len(), digits.len()), (9, 8), "{reference}");
        assert!(digits.bytes().all(|byte| byte.is_ascii_digit()));
        for spelling in [reference, &digits, &reference.replace('-', "%20")] {
            let refusals = search_refusals(&cluster, 0, &format!("reference={spelling}")).await;
            let [refusal] = refusals.as_slice() else {
                panic!("{spelling}: {refusals:?}")
            };
            assert_eq!(refusal.reason, reason);
            assert_eq!(refusal.application.as_deref(), Some(service));
            let id = refusal.request_id.as_deref().unwrap();
            assert_eq!(castor_audit::reference(id), reference);
        }
    }
    assert_eq!(search_refusals(&cluster, 0, "reference=").await.len(), 0);
}

#[tokio::test]
async fn failed_login_is_found_by_entered_name() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let login = format!("/cas/login?service={PORTAL}");
    let mut browser = Browser::new();
    let execution = browser.get(router, &login).await.execution();
    let fields = [
        ("username", "casuser"),
        ("password", "wrong"),
        ("execution", execution.as_str()),
        ("_eventId", "submit"),
    ];
    browser.post(router, &login, &fields).await;
    let refusals = search_refusals(&cluster, 0, "user=casuser").await;
    let [refusal] = refusals.as_slice() else {
        panic!("{refusals:?}")
    };
    assert_eq!(refusal.reason, "wrong_password");
    assert_eq!(refusal.action, "AUTHENTICATION_FAILED");
    assert_eq!(refusal.application.as_deref(), Some(PORTAL));
    assert!(refusal.explanation.contains("password"), "{refusal:?}");
}

#[tokio::test]
async fn generic_error_is_found_only_by_reference() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let long = "x".repeat(100_000);
    let page = Browser::new()
        .post(router, "/cas/login", &[("username", &long)])
        .await;
    let refusals = search_refusals(
        &cluster,
        0,
        &format!("reference={}", extract_reference(&page.body)),
    )
    .await;
    assert_eq!(
        refusals
            .iter()
            .map(|refusal| &*refusal.reason)
            .collect::<Vec<_>>(),
        ["error_page"]
    );
    assert!(search_refusals(&cluster, 0, "").await.is_empty());
    assert!(
        !Browser::new()
            .get(router, "/cas/nowhere")
            .await
            .body
            .contains("<code dir")
    );
}
