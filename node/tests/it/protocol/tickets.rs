//! Tests section 3 of the CAS protocol specification: the format of tickets, and where they are
//! accepted.

use super::{BACK_END, SERVICE, start_fixture, summarize};
use crate::util::{Browser, TestCluster};

#[tokio::test]
async fn section_3_7_characters_and_lengths() {
    let mut fixture = start_fixture().await;
    let (pgt, iou) = fixture.pgt(SERVICE).await;
    let tickets = [
        ("ST-", fixture.ticket(SERVICE).await),
        ("PT-", fixture.proxy_ticket(SERVICE, BACK_END).await),
        ("PGT-", pgt.clone()),
        ("PGTIOU-", iou.clone()),
    ];
    for (prefix, ticket) in &tickets {
        assert!(ticket.starts_with(prefix), "{ticket}");
        let is_url_safe = ticket
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b == b'-');
        assert!(
            is_url_safe,
            "only letters, digits and hyphens are allowed: {ticket}"
        );
        assert!((40..=64).contains(&ticket.len()), "{ticket}");
    }
    let random_part = |ticket: &str| ticket.split('-').nth(2).unwrap().to_owned();
    assert!(random_part(&pgt).len() >= 27 && random_part(&iou).len() >= 27);
    assert_ne!(
        random_part(&pgt),
        random_part(&iou),
        "3.4: the PGT must not be derivable from the PGTIOU"
    );
}

#[tokio::test]
async fn section_3_1_1_and_3_2_1_only_one_validation_attempt() {
    let mut fixture = start_fixture().await;
    for (case, first_attempt) in [
        ("a successful validation", "service=S"),
        ("another service", "service=https://nowhere.example/"),
        ("renew, not met", "service=S&renew=true"),
        (
            "a callback that fails",
            "service=S&pgtUrl=https://localhost:1/pgt",
        ),
    ] {
        for (ticket, service) in [
            (fixture.ticket(SERVICE).await, SERVICE),
            (fixture.proxy_ticket(SERVICE, BACK_END).await, BACK_END),
        ] {
            let first_attempt = first_attempt.replace("service=S", &format!("service={service}"));
            fixture
                .get(&format!("/proxyValidate?{first_attempt}&ticket={ticket}"))
                .await;
            let valid_request = format!("/proxyValidate?service={service}&ticket={ticket}");
            let summary = summarize(&fixture.get(&valid_request).await);
            assert_eq!(summary, "200 INVALID_TICKET", "{case}: {service}");
        }
    }
}

#[tokio::test]
async fn section_3_6_ticket_granting_cookie() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    let response = browser.log_in(router, "/cas/login").await;
    let cookie = response.tgc().unwrap();
    for part in ["; Path=/cas", "; Secure", "; HttpOnly", "; SameSite=None"] {
        assert!(cookie.contains(part), "{part}: {cookie}");
    }
    assert!(
        !cookie.contains("Max-Age") && !cookie.contains("Expires"),
        "{cookie}"
    );
    assert!(
        !cookie.contains("TGT-"),
        "the cookie must not expose the TGT"
    );
    let logout = browser.get(router, "/cas/logout").await;
    assert!(logout.tgc().unwrap().starts_with("TGC=; Max-Age=0;"));
}
