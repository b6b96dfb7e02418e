//! Table-driven tests of the CAS Protocol 3.0 specification.
//!
//! Each test is named after its section. Each row has a request and the expected response, in the
//! short form of [`summarize`]. Tests with several nodes are in `flows`, complete responses in
//! `answers`, and section 2.3.3 (single logout) in `flows/single_logout.rs`.

mod login;
mod logout;
mod proxying;
mod saml;
mod tickets;
mod validation;

use crate::util::cas_fixture::{between, encode};
use crate::util::{Browser, CasFixture, TestCluster, TestResponse};

const SERVICE: &str = "https://portal.example.edu/home";
const BACK_END: &str = "https://mail.example.edu/imap";

/// The portal, which may use proxy tickets, and the back-end service that it calls.
const PROXY: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 40,
    "name": "Proxying portal", "serviceId": "^https://portal\\.example\\.edu/.*", "evaluationOrder": 0,
    "proxyPolicy": {
      "@class": "org.apereo.cas.services.RegexMatchingRegisteredServiceProxyPolicy",
      "pattern": "^https://localhost(:\\d+)?/pgt.*$"}}"#;
const MAIL: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 41,
    "name": "Mail", "serviceId": "^https://mail\\.example\\.edu/.*", "evaluationOrder": 6,
    "proxyPolicy": {
      "@class": "org.apereo.cas.services.RegexMatchingRegisteredServiceProxyPolicy",
      "pattern": "^https://localhost(:\\d+)?/pgt.*$"}}"#;

/// Summarizes a response as its status and its redirect or content. Ticket ids are reduced to their
/// prefix.
fn summarize(response: &TestResponse) -> String {
    let status = response.status.as_u16();
    let location = response.header("location");
    if !location.is_empty() {
        return format!("{status} to {}", strip_ticket_ids(location));
    }
    let body = &response.body;
    if let Some(code) = between(body, " code=\"", "\"") {
        return format!("{status} {code}");
    }
    for (name, label) in [("user", "user"), ("proxyTicket", "ticket")] {
        let element = between(body, &format!("<cas:{name}>"), "<");
        if let Some(value) = element {
            return format!("{status} {label} {}", strip_ticket_ids(value));
        }
    }
    if response.header("content-type").starts_with("text/plain") {
        return format!("{status} {}", body.replace('\n', "|"));
    }
    let kind = if body.contains("name=\"password\"") {
        "form"
    } else if body.contains("name=\"ticket\"") {
        "form with the ticket"
    } else {
        "page"
    };
    format!("{status} {kind}")
}

/// Replaces each ticket id with its prefix.
fn strip_ticket_ids(text: &str) -> String {
    let id = regex::Regex::new(r"\b(ST|PT)-[0-9]+-[A-Za-z0-9-]{20,}").unwrap();
    id.replace_all(text, "$1").into_owned()
}

/// Requests a path under `/cas` and compares the summary. `case` labels a failure.
async fn assert_summary(
    cluster: &TestCluster,
    browser: &mut Browser,
    case: &str,
    path: &str,
    expected: &str,
) {
    let router = &cluster.nodes[0].router;
    let response = browser.get(router, &format!("/cas{path}")).await;
    assert_eq!(
        summarize(&response),
        expected,
        "{case}: {path}\n{}",
        response.body
    );
}

/// Starts one node with [`PROXY`], [`MAIL`] and a logged-in user.
async fn start_fixture() -> CasFixture {
    CasFixture::with_services(&[PROXY, MAIL]).await
}
