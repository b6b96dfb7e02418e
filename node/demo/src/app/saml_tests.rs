//! Tests the sample SP against a mock IdP whose messages the test builds.

use std::time::Duration;

use bytes::Bytes;
use castor_saml::binding::{self, REDIRECT, SamlMessageKind};
use castor_saml::keys::SamlCredential;
use castor_saml::message::{
    Assertion, AuthnRequest, AuthnResponse, LogoutRequest, LogoutResponse, MessageHeader, NameId,
    ResponseProtection, SamlStatus,
};
use castor_saml::metadata::{LocalIdpMetadata, SamlEndpoint};
use castor_saml::signature::Sha1Policy;
use castor_saml::xml::{Element, XmlLimits, parse};
use http::{HeaderMap, HeaderValue, Method, header};
use jiff::SignedDuration;

use super::super::http_client::{BufferedResponse, RequestTarget};
use super::tests::{Fixture, location, start_fixture};
use super::{encode, url};

const IDP_ENTITY_ID: &str = "https://sso.example.org/idp";
const SSO_URL: &str = "https://sso.example.org/sso";
const SLO_URL: &str = "https://sso.example.org/slo";

pub(super) fn idp_metadata(provider: &SamlCredential) -> String {
    let endpoint = |location: &str| SamlEndpoint {
        binding: REDIRECT.to_owned(),
        location: location.to_owned(),
        response_location: None,
    };
    let provider = LocalIdpMetadata {
        entity_id: IDP_ENTITY_ID.to_owned(),
        signing: vec![provider.certificate().clone()],
        logout_services: vec![endpoint(SLO_URL)],
        sso_services: vec![endpoint(SSO_URL)],
        ..LocalIdpMetadata::default()
    };
    provider.write()
}

impl Fixture {
    /// Decodes the SP's redirect to `endpoint`, and verifies its signature.
    fn decode_redirect(&self, headers: &HeaderMap, endpoint: &str) -> Element {
        let location = location(headers);
        let (target, query) = location.split_once('?').unwrap();
        assert_eq!(target, endpoint);
        let received = binding::redirect::decode(query).unwrap();
        let certificates = [self.setup.credential.certificate().clone()];
        let signature = received.signature.unwrap();
        signature.verify(&certificates, Sha1Policy::Deny).unwrap();
        parse(&received.message, &XmlLimits::MESSAGE).unwrap()
    }

    fn header(&self, path: &str) -> MessageHeader {
        MessageHeader {
            id: "_m".to_owned(),
            issue_instant: self.setup.clock.timestamp(),
            destination: Some(format!("{}{path}", url(self.saml_port))),
            issuer: IDP_ENTITY_ID.to_owned(),
        }
    }

    /// Posts a response to `request`, as a browser does.
    async fn post_response(&self, request: &str) -> BufferedResponse {
        let now = self.setup.clock.timestamp();
        let response = AuthnResponse {
            header: self.header("acs"),
            in_response_to: Some(request.to_owned()),
            status: SamlStatus::SUCCESS,
            assertion: Some(Assertion {
                id: "_a".to_owned(),
                in_response_to: Some(request.to_owned()),
                name_id: name_id(),
                not_before: now - SignedDuration::from_secs(60),
                not_on_or_after: now + SignedDuration::from_secs(60),
                audiences: vec!["urn:example:castor-demo:laboratory".to_owned()],
                authn_instant: now,
                authn_context: "urn:example:password".to_owned(),
                session_index: Some("_s".to_owned()),
                session_not_on_or_after: None,
                attributes: Vec::new(),
            }),
        };
        let protection = ResponseProtection {
            sign_response: Some(&self.idp_credential),
            ..ResponseProtection::default()
        };
        let text = response.write(protection).unwrap().into_text();
        let fields = binding::post::form_fields(SamlMessageKind::Response, &text, None);
        self.post_to_acs(&encode(&fields[0].1)).await
    }

    async fn post_to_acs(&self, response: &str) -> BufferedResponse {
        let content_type = HeaderValue::from_static("application/x-www-form-urlencoded");
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, content_type)]);
        let target = RequestTarget::Url(format!("{}acs", url(self.saml_port)));
        let body = Bytes::from(format!("SAMLResponse={response}"));
        let timeout = Duration::from_secs(10);
        let reply = self
            .setup
            .client
            .call(Method::POST, &target, headers, body, timeout);
        reply.await.unwrap()
    }

    /// Logs in, and returns the request id and the session cookie.
    async fn saml_login(&self) -> (String, String) {
        let (_, headers, _) = self.get(self.saml_port, "/", "").await;
        let request = AuthnRequest::parse(&self.decode_redirect(&headers, SSO_URL)).unwrap();
        let reply = self.post_response(&request.header.id).await;
        assert_eq!(location(&reply.headers), url(self.saml_port));
        let cookie = reply.headers[header::SET_COOKIE].to_str().unwrap();
        let cookie = cookie.split(';').next().unwrap().to_owned();
        (request.header.id, cookie)
    }
}

fn name_id() -> NameId {
    NameId {
        value: "casuser".to_owned(),
        ..NameId::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn response_is_accepted_once() {
    let fixture = start_fixture().await;
    let (request, cookie) = fixture.saml_login().await;
    let (status, _, page) = fixture.get(fixture.saml_port, "/", &cookie).await;
    assert_eq!(status, 200);
    assert!(page.contains("Hello, casuser"), "{page}");
    for request in [&*request, "_made_up"] {
        let reply = fixture.post_response(request).await;
        assert_eq!(reply.status, 403, "{request}");
        assert!(reply.headers.get(header::SET_COOKIE).is_none());
    }
    for malformed in ["", "%00", "PHg%2B"] {
        assert_eq!(
            fixture.post_to_acs(malformed).await.status,
            403,
            "{malformed}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn either_side_can_end_the_session() {
    let fixture = start_fixture().await;
    let (_, cookie) = fixture.saml_login().await;
    let request = LogoutRequest {
        header: fixture.header("slo"),
        not_on_or_after: None,
        name_id: name_id(),
        session_indexes: vec!["_s".to_owned()],
        signed: false,
    };
    let text = request.write().into_text();
    for (credential, expected) in [
        (None, 403),
        (Some(&*fixture.setup.credential), 403),
        (Some(&*fixture.idp_credential), 302),
    ] {
        let (status, ..) = fixture.get(fixture.saml_port, "/", &cookie).await;
        assert_eq!(
            status, 200,
            "an unverified logout request must not end the session"
        );
        let path =
            binding::redirect::build_url("/slo", SamlMessageKind::Request, &text, None, credential);
        let (status, headers, _) = fixture.get(fixture.saml_port, &path.unwrap(), "").await;
        assert_eq!(status, expected);
        if expected == 302 {
            let reply = LogoutResponse::parse(&fixture.decode_redirect(&headers, SLO_URL)).unwrap();
            assert_eq!(reply.in_response_to.as_deref(), Some("_m"));
        }
    }
    assert_eq!(fixture.get(fixture.saml_port, "/", &cookie).await.0, 302);

    let (_, cookie) = fixture.saml_login().await;
    let (_, headers, _) = fixture.get(fixture.saml_port, "/signout", &cookie).await;
    let request = LogoutRequest::parse(&fixture.decode_redirect(&headers, SLO_URL)).unwrap();
    assert_eq!(
        (request.name_id, request.session_indexes),
        (name_id(), vec!["_s".to_owned()])
    );
    assert_eq!(fixture.get(fixture.saml_port, "/", &cookie).await.0, 302);
}
