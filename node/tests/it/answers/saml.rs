//! Snapshot tests for `/samlValidate`.

use axum::body::Body;
use axum::http::Method;

use super::{
    BARE_SERVICE, SERVICE, assert_snapshot, clear_services, encode, start_fixture,
    start_unready_node,
};
use crate::util::{Browser, TestCluster, TestResponse};

async fn saml_validate(cluster: &TestCluster, query: &str, ticket: &str) -> TestResponse {
    let body = format!(
        "<SOAP-ENV:Envelope xmlns:SOAP-ENV=\"http://schemas.xmlsoap.org/soap/envelope/\">\
         <SOAP-ENV:Body><samlp:Request xmlns:samlp=\"urn:oasis:names:tc:SAML:1.0:protocol\" \
         MajorVersion=\"1\" MinorVersion=\"1\" RequestID=\"_r&quot;1\">\
         <samlp:AssertionArtifact>{ticket}</samlp:AssertionArtifact></samlp:Request>\
         </SOAP-ENV:Body></SOAP-ENV:Envelope>"
    );
    let path = format!("/cas/samlValidate?{query}");
    let router = &cluster.nodes[0].router;
    let body = Body::from(body);
    Browser::new().send(router, Method::POST, &path, body).await
}

fn target_query(service: &str) -> String {
    format!("TARGET={}", encode(service))
}

fn assert_case(case: &str, response: &TestResponse) {
    assert_snapshot(&format!("saml.{case}.xml"), response);
}

#[tokio::test]
async fn success_and_errors_match_snapshots() {
    let mut fixture = start_fixture().await;
    let ticket = fixture.ticket(SERVICE).await;
    let success = saml_validate(&fixture.cluster, &target_query(SERVICE), &ticket).await;
    assert_case("success", &success);
    let ticket = fixture.ticket(BARE_SERVICE).await;
    let bare = saml_validate(&fixture.cluster, &target_query(BARE_SERVICE), &ticket).await;
    assert_case("success-without-attributes", &bare);

    let ticket = fixture.ticket(SERVICE).await;
    assert_case(
        "INVALID_REQUEST",
        &saml_validate(&fixture.cluster, "", &ticket).await,
    );
    let nested = saml_validate(&fixture.cluster, &target_query(SERVICE), "<x/>").await;
    assert_case("INVALID_REQUEST-body", &nested);
    let unknown_ticket =
        saml_validate(&fixture.cluster, &target_query(SERVICE), "ST-1-&lt;b&gt;").await;
    assert_case("INVALID_TICKET", &unknown_ticket);
    let renew = format!("{}&renew=true", target_query(SERVICE));
    assert_case(
        "INVALID_TICKET-renew",
        &saml_validate(&fixture.cluster, &renew, &ticket).await,
    );
    let ticket = fixture.ticket(SERVICE).await;
    let wrong_service = saml_validate(&fixture.cluster, &target_query(BARE_SERVICE), &ticket).await;
    assert_case("INVALID_SERVICE", &wrong_service);

    let ticket = fixture.ticket(SERVICE).await;
    clear_services(&fixture);
    let unregistered = saml_validate(&fixture.cluster, &target_query(SERVICE), &ticket).await;
    assert_case("UNAUTHORIZED_SERVICE", &unregistered);
    let unready = start_unready_node().await;
    // Every request gets 503, so that the reverse proxy retries at another node.
    for (query, ticket) in [
        (target_query(SERVICE).as_str(), ticket.as_str()),
        ("", "<x/>"),
    ] {
        let response = saml_validate(&unready, query, ticket).await;
        assert_eq!(response.status, 503, "{response:?}");
        assert!(
            response.body.contains("saml1p:RequestDenied"),
            "{response:?}"
        );
    }
    assert_case(
        "INTERNAL_ERROR",
        &saml_validate(&unready, &target_query(SERVICE), &ticket).await,
    );
}
