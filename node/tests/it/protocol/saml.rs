//! Tests section 4.2 of the CAS protocol specification, `/samlValidate`, with the requests of
//! existing clients.

use axum::body::Body;
use axum::http::Method;

use super::{BACK_END, CasFixture, SERVICE, start_fixture};
use crate::util::{Browser, TestResponse};

const SOAP: &str = "http://schemas.xmlsoap.org/soap/envelope/";
const SAMLP: &str = "urn:oasis:names:tc:SAML:1.0:protocol";

async fn post(fixture: &CasFixture, body: String) -> TestResponse {
    let path = format!("/cas/samlValidate?TARGET={SERVICE}");
    let router = &fixture.cluster.nodes[0].router;
    let body = Body::from(body);
    Browser::new().send(router, Method::POST, &path, body).await
}

#[tokio::test]
async fn section_4_2_equivalent_request_serializations() {
    let mut fixture = start_fixture().await;
    let head = "MajorVersion=\"1\" MinorVersion=\"1\" RequestID=\"r1\"";
    let time = "IssueInstant=\"2026-11-20T17:30:00.123Z\"";
    for (case, request) in [
        (
            "prefixes and an empty header",
            format!(
                "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<SOAP-ENV:Envelope xmlns:SOAP-ENV=\"{SOAP}\"><SOAP-ENV:Header/><SOAP-ENV:Body><samlp:Request xmlns:samlp=\"{SAMLP}\" {head} {time}><samlp:AssertionArtifact>TICKET</samlp:AssertionArtifact></samlp:Request></SOAP-ENV:Body></SOAP-ENV:Envelope>"
            ),
        ),
        (
            "no IssueInstant",
            format!(
                "<SOAP-ENV:Envelope xmlns:SOAP-ENV=\"{SOAP}\"><SOAP-ENV:Header/><SOAP-ENV:Body><samlp:Request xmlns:samlp=\"{SAMLP}\" {head}><samlp:AssertionArtifact>TICKET</samlp:AssertionArtifact></samlp:Request></SOAP-ENV:Body></SOAP-ENV:Envelope>"
            ),
        ),
        (
            "a comment first, namespaces without prefixes, whitespace around the ticket",
            format!(
                "<!-- by a client -->\n<Envelope xmlns=\"{SOAP}\">\n  <Body>\n    <Request xmlns=\"{SAMLP}\" {head} {time}>\n      <AssertionArtifact>\n        TICKET\n      </AssertionArtifact>\n    </Request>\n  </Body>\n</Envelope>"
            ),
        ),
    ] {
        let ticket = fixture.ticket(SERVICE).await;
        let response = post(&fixture, request.replace("TICKET", &ticket)).await;
        assert!(
            response.body.contains("saml1p:Success"),
            "{case}: {}",
            response.body
        );
        assert!(response.body.contains(" InResponseTo=\"r1\""), "{case}");
    }
}

#[tokio::test]
async fn section_4_2_no_proxying() {
    let mut fixture = start_fixture().await;
    let pt = fixture.proxy_ticket(SERVICE, BACK_END).await;
    let body = format!(
        "<e:Envelope xmlns:e=\"{SOAP}\"><e:Body><Request xmlns=\"{SAMLP}\" RequestID=\"r\"><AssertionArtifact>{pt}</AssertionArtifact></Request></e:Body></e:Envelope>"
    );
    let response = post(&fixture, body).await;
    assert!(
        response.body.contains("saml1p:RequestDenied"),
        "{}",
        response.body
    );
}
