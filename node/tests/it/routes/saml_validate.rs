//! Tests `/samlValidate` (SAML 1.1).

use axum::body::Body;
use axum::http::Method;

use crate::util::{Browser, TestCluster, TestResponse};

const SERVICE: &str = "https://portal.example.edu/home";

pub(crate) fn envelope(ticket: &str) -> String {
    format!(
        "<SOAP-ENV:Envelope xmlns:SOAP-ENV=\"http://schemas.xmlsoap.org/soap/envelope/\">\
         <SOAP-ENV:Header/><SOAP-ENV:Body><samlp:Request \
         xmlns:samlp=\"urn:oasis:names:tc:SAML:1.0:protocol\" MajorVersion=\"1\" \
         MinorVersion=\"1\" RequestID=\"_r1\"><samlp:AssertionArtifact>{ticket}\
         </samlp:AssertionArtifact></samlp:Request></SOAP-ENV:Body></SOAP-ENV:Envelope>"
    )
}

async fn saml_validate(cluster: &TestCluster, query: &str, body: String) -> TestResponse {
    let path = format!("/cas/samlValidate?{query}");
    Browser::new()
        .send(
            &cluster.nodes[0].router,
            Method::POST,
            &path,
            Body::from(body),
        )
        .await
}

async fn log_in(cluster: &TestCluster) -> Browser {
    let mut browser = Browser::new();
    browser.log_in(&cluster.nodes[0].router, "/cas/login").await;
    browser
}

async fn ticket(cluster: &TestCluster, browser: &mut Browser) -> String {
    let path = format!("/cas/login?service={SERVICE}");
    let response = browser.get(&cluster.nodes[0].router, &path).await;
    response.ticket().unwrap()
}

#[tokio::test]
async fn ticket_is_accepted_once_and_releases_allowed_attributes() {
    let cluster = TestCluster::single_node().await;
    let mut browser = log_in(&cluster).await;
    let ticket = ticket(&cluster, &mut browser).await;
    let query = format!("TARGET={SERVICE}");
    let response = saml_validate(&cluster, &query, envelope(&ticket)).await;
    assert_eq!(response.status, 200);
    assert_eq!(response.header("content-type"), "text/xml;charset=UTF-8");
    for part in [
        "InResponseTo=\"_r1\"",
        "<saml1p:StatusCode Value=\"saml1p:Success\"/>",
        "Issuer=\"localhost\"",
        "<saml1:Audience>https://portal.example.edu/home</saml1:Audience>",
        "AuthenticationMethod=\"urn:oasis:names:tc:SAML:1.0:am:password\"",
        "<saml1:NameIdentifier>casuser</saml1:NameIdentifier>",
        "<saml1:Attribute AttributeName=\"memberOf\" \
         AttributeNamespace=\"http://www.ja-sig.org/products/cas/\">\
         <saml1:AttributeValue>staff</saml1:AttributeValue>\
         <saml1:AttributeValue>R&amp;D</saml1:AttributeValue></saml1:Attribute>",
    ] {
        assert!(response.body.contains(part), "{part}\n{}", response.body);
    }
    assert!(!response.body.contains("ssn"));
    let replay = saml_validate(&cluster, &query, envelope(&ticket)).await;
    assert_eq!(replay.status, 200);
    assert!(
        replay.body.contains("Value=\"saml1p:RequestDenied\""),
        "{}",
        replay.body
    );
    assert!(!replay.body.contains("Assertion>"));
}

#[tokio::test]
async fn service_without_a_policy_receives_only_authentication_attributes() {
    let cluster = TestCluster::single_node().await;
    let mut browser = Browser::new();
    let path = "/cas/login?service=https://payroll.example.edu/x";
    let response = browser.log_in(&cluster.nodes[0].router, path).await;
    let ticket = response.ticket().unwrap();
    let query = "TARGET=https://payroll.example.edu/x&renew=true";
    let response = saml_validate(&cluster, query, envelope(&ticket)).await;
    assert!(
        response.body.contains("saml1p:Success"),
        "{}",
        response.body
    );
    assert!(response.body.contains(">UsernamePasswordCredential<"));
    assert!(!response.body.contains("casuser@example.edu"));
}

#[tokio::test]
async fn errors_are_returned_as_saml_status() {
    let cluster = TestCluster::single_node().await;
    let mut browser = log_in(&cluster).await;
    let target = format!("TARGET={SERVICE}");
    let valid = ticket(&cluster, &mut browser).await;
    let sso = ticket(&cluster, &mut browser).await;
    let other = ticket(&cluster, &mut browser).await;
    let doctype = format!("<!DOCTYPE a [<!ENTITY x \"y\">]>{}", envelope(&valid));
    for (query, body) in [
        (String::new(), envelope(&valid)),
        (format!("{target}&{target}"), envelope(&valid)),
        (target.clone(), String::new()),
        (target.clone(), doctype),
        (target.clone(), envelope("<x/>")),
        (target.clone(), envelope("&lt;script&gt;")),
        (target.clone(), "<a>".repeat(100_000)),
        (
            target.clone(),
            format!("{}{}", envelope(&valid), " ".repeat(2_000_000)),
        ),
        (format!("{target}&renew=true"), envelope(&sso)),
        (
            "TARGET=https://faculty.example.edu/".to_owned(),
            envelope(&other),
        ),
    ] {
        let response = saml_validate(&cluster, &query, body).await;
        assert_eq!(response.status, 200, "{query}");
        let denied = response.body.contains("Value=\"saml1p:RequestDenied\"");
        assert!(denied, "{query}: {}", response.body);
        assert!(!response.body.contains("<script>"));
        let (_, message) = response.body.split_once("<saml1p:StatusMessage>").unwrap();
        assert!(
            !message.starts_with('<'),
            "the status message must not be empty"
        );
    }
    // Every request is audited, even a malformed one.
    let actions = cluster.audit_actions(0);
    let failed = actions
        .iter()
        .filter(|a| *a == "SERVICE_TICKET_VALIDATE_FAILED");
    assert_eq!(failed.count(), 10, "{actions:?}");
    // A malformed request does not consume the ticket.
    let response = saml_validate(&cluster, &target, envelope(&valid)).await;
    assert!(
        response.body.contains("saml1p:Success"),
        "{}",
        response.body
    );
}

#[tokio::test]
async fn login_with_target_returns_artifact() {
    let cluster = TestCluster::single_node().await;
    let mut browser = Browser::new();
    let path = format!("/cas/login?TARGET={SERVICE}");
    let response = browser.log_in(&cluster.nodes[0].router, &path).await;
    let location = response.header("location").to_owned();
    let (base, query) = location.split_once('?').unwrap();
    assert_eq!(base, SERVICE);
    let artifact = query.strip_prefix("SAMLart=").unwrap();
    let (artifact, rest) = artifact.split_once('&').unwrap();
    assert_eq!(rest, "TARGET=https%3A%2F%2Fportal.example.edu%2Fhome");
    let target = format!("TARGET={SERVICE}");
    let response = saml_validate(&cluster, &target, envelope(artifact)).await;
    assert!(
        response.body.contains("saml1p:Success"),
        "{}",
        response.body
    );
}
