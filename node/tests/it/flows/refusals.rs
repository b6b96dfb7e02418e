//! The support desk finds out why something was refused.

use castor_api::refusals::Refusal;
use castor_ops::audit;
use castor_proto::ticket::TicketKind;

use crate::util::operators::Who;
use crate::util::{Browser, Cluster, Options};

const PORTAL: &str = "https://portal.example.edu/home";

/// The refusals of a node that fit a search.
async fn why(cluster: &Cluster, node: usize, query: &str) -> Vec<Refusal> {
    // Only what is written can be found.
    cluster.audit(node);
    let operators = &cluster.nodes[node].operators;
    let path = format!("/admin/v1/refusals?{query}");
    let (code, text) = operators.ask_at(Who::Socket, "GET", &path, "").await;
    assert_eq!(code, 200, "{text}");
    let mut answer: serde_json::Value = serde_json::from_str(&text).unwrap();
    serde_json::from_value(answer["refusals"].take()).unwrap()
}

/// The reference on an error page.
fn reference_on(page: &str) -> &str {
    let (_, rest) = page.split_once("<code dir=\"ltr\">").unwrap();
    rest.split('<').next().unwrap()
}

#[tokio::test]
async fn a_refused_ticket_is_found_by_person_with_its_age_also_on_another_node() {
    let cluster = Cluster::three().await;
    let [issuer, first, second] = cluster.nodes.as_slice() else {
        panic!("three nodes")
    };
    let mut browser = Browser::new();
    let login = format!("/cas/login?service={PORTAL}");
    let used = browser.sign_in(&issuer.router, &login).await.ticket();
    let other = browser.get(&issuer.router, &login).await.ticket();
    let (used, other) = (used.unwrap(), other.unwrap());
    let mut application = Browser::new();
    let path = format!("/cas/serviceValidate?service={PORTAL}&ticket={used}");
    let valid = application.get(&first.router, &path).await;
    assert!(valid.body.contains("casuser"), "{valid:?}");
    application.get(&second.router, &path).await;
    let elsewhere = "https://portal.example.edu/other";
    let path = format!("/cas/serviceValidate?service={elsewhere}&ticket={other}");
    application.get(&second.router, &path).await;
    application
        .get(
            &second.router,
            "/cas/serviceValidate?service=x&ticket=ST-1-a",
        )
        .await;

    assert_eq!(why(&cluster, 1, "").await, []);
    let found = why(&cluster, 2, "user=CASUSER&since=600").await;
    let told: Vec<_> = found
        .iter()
        .map(|refusal| {
            assert_eq!(refusal.person.as_deref(), Some("casuser"));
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
        ("other_application", (Some(elsewhere), Some(PORTAL))),
        ("used_ticket", (Some(PORTAL), None)),
    ];
    assert_eq!(told, expected);
    assert!(!format!("{found:?}").contains(&other), "ids are secret");
    let reasons = |found: Vec<Refusal>| -> Vec<String> {
        found.into_iter().map(|refusal| refusal.reason).collect()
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
        assert_eq!(reasons(why(&cluster, 2, query).await), expected, "{query}");
    }
    let mut events = cluster.audit(2).into_iter();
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
async fn a_ticket_that_every_node_has_forgotten_is_still_found_by_its_owner() {
    let options = Options {
        set: vec![("tickets.st.life", "1s")],
        ..Options::default()
    };
    let cluster = Cluster::start(1, options).await;
    let node = &cluster.nodes[0];
    let login = format!("/cas/login?service={PORTAL}");
    let ticket = Browser::new().sign_in(&node.router, &login).await.ticket();
    let store = node.handle.store();
    let is_forgotten = || store.gauges().tickets(TicketKind::St) == 0;
    cluster.until("the ticket is forgotten", is_forgotten).await;
    let path = format!(
        "/cas/serviceValidate?service={PORTAL}&ticket={}",
        ticket.unwrap()
    );
    Browser::new().get(&node.router, &path).await;
    for (query, person) in [("", None), ("user=casuser", Some("casuser"))] {
        let found = why(&cluster, 0, query).await;
        let [refusal] = found.as_slice() else {
            panic!("{query}: {found:?}")
        };
        assert_eq!(refusal.reason, "forgotten_ticket");
        assert_eq!(refusal.person.as_deref(), person);
        assert_eq!(
            refusal.age_ms.is_some_and(|age| age > 1_000),
            person.is_some()
        );
    }
}

#[tokio::test]
async fn the_reference_on_the_page_leads_to_the_reason_in_every_language() {
    let cluster = Cluster::one().await;
    let router = &cluster.nodes[0].router;
    for (language, application, reason) in [
        ("en", "https://unknown.example.org/", "not_registered"),
        ("de", "https://closed.example.edu/", "closed"),
        ("en", "https://faculty.example.edu/", "access_refused"),
    ] {
        let mut browser = Browser::new().with("accept-language", language);
        let login = format!("/cas/login?service={application}");
        let mut page = browser.get(router, &login).await;
        if page.status == 200 {
            page = browser.sign_in(router, &login).await;
        }
        let reference = reference_on(&page.body);
        let digits = reference.replace('-', "");
        assert_eq!((reference.len(), digits.len()), (9, 8), "{reference}");
        assert!(digits.bytes().all(|byte| byte.is_ascii_digit()));
        for written in [reference, &digits, &reference.replace('-', "%20")] {
            let found = why(&cluster, 0, &format!("reference={written}")).await;
            let [refusal] = found.as_slice() else {
                panic!("{written}: {found:?}")
            };
            assert_eq!(refusal.reason, reason);
            assert_eq!(refusal.application.as_deref(), Some(application));
            let id = refusal.request_id.as_deref().unwrap();
            assert_eq!(audit::reference(id), reference);
        }
    }
    assert_eq!(why(&cluster, 0, "reference=").await.len(), 0);
}

#[tokio::test]
async fn a_refused_sign_in_is_found_by_the_name_as_typed() {
    let cluster = Cluster::one().await;
    let router = &cluster.nodes[0].router;
    let login = format!("/cas/login?service={PORTAL}");
    let mut browser = Browser::new();
    let form = browser.get(router, &login).await.execution();
    let fields = [
        ("username", "casuser"),
        ("password", "wrong"),
        ("execution", form.as_str()),
        ("_eventId", "submit"),
    ];
    browser.post(router, &login, &fields).await;
    let found = why(&cluster, 0, "user=casuser").await;
    let [refusal] = found.as_slice() else {
        panic!("{found:?}")
    };
    assert_eq!(refusal.reason, "wrong_password");
    assert_eq!(refusal.action, "AUTHENTICATION_FAILED");
    assert_eq!(refusal.application.as_deref(), Some(PORTAL));
    assert!(refusal.says.contains("password"), "{refusal:?}");
}

#[tokio::test]
async fn the_reference_of_a_mere_error_page_is_known_and_fills_no_list() {
    let cluster = Cluster::one().await;
    let router = &cluster.nodes[0].router;
    let long = "x".repeat(100_000);
    let page = Browser::new()
        .post(router, "/cas/login", &[("username", &long)])
        .await;
    let found = why(
        &cluster,
        0,
        &format!("reference={}", reference_on(&page.body)),
    )
    .await;
    assert_eq!(
        found.iter().map(|one| &*one.reason).collect::<Vec<_>>(),
        ["error_page"]
    );
    assert!(why(&cluster, 0, "").await.is_empty());
    assert!(
        !Browser::new()
            .get(router, "/cas/nowhere")
            .await
            .body
            .contains("<code dir")
    );
}
