//! Tests login at an external SAML 2 IdP, alone or in a federation.

use std::time::Duration;

use castor_saml::binding::{self, REDIRECT, SamlMessageKind};
use castor_saml::encryption::{AssertionCipher, EncryptionRecipient};
use castor_saml::keys::SamlCredential;
use castor_saml::message::{
    Assertion, AuthnRequest, AuthnResponse, LogoutRequest, LogoutResponse, MessageHeader, NameId,
    ResponseProtection, SamlAttribute, SamlAttributeValue, SamlStatus, SamlStatusCode,
    SamlStatusDetail,
};
use castor_saml::signature::Sha1Policy;
use castor_saml::xml::{Element, XmlLimits, parse};
use castor_util::clock::Clock;
use castor_web::form::encode;
use jiff::SignedDuration;

use super::fixture::*;
use crate::util::{Browser, ClusterOptions, TestResponse};

const ACS_PATH: &str = "/cas/login?client_name=saml";
const SLO_PATH: &str = "/cas/login?client_name=saml&logoutendpoint=true";
const EPPN: &str = "urn:oid:1.3.6.1.4.1.5923.1.1.1.6";
const AFFILIATION: &str = "urn:oid:1.3.6.1.4.1.5923.1.1.1.9";
const SINGLE_IDP: &str = r#"saml.provider = "https://a.edu/idp", domains = ["a.edu", "b.edu"]"#;
const FEDERATION: &str = r#"saml.discovery_url = "https://ds.example.org/ds""#;

macro_rules! key {
    ($name:literal) => {
        SamlCredential::from_pem(
            include_str!(concat!("../../../saml/testdata/", $name, ".key")),
            include_str!(concat!("../../../saml/testdata/", $name, ".crt")),
        )
        .unwrap()
    };
}

fn idp_key(domain: &str) -> SamlCredential {
    match domain {
        "a.edu" => key!("ec"),
        _ => key!("idp"),
    }
}

fn entity(domain: &str) -> String {
    let certificate = idp_key(domain).certificate().to_base64();
    format!(
        r#"<EntityDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata" entityID="https://{domain}/idp">
        <IDPSSODescriptor protocolSupportEnumeration="urn:oasis:names:tc:SAML:2.0:protocol">
        <Extensions><Scope xmlns="urn:mace:shibboleth:metadata:1.0">{domain}</Scope></Extensions>
        <KeyDescriptor><KeyInfo xmlns="http://www.w3.org/2000/09/xmldsig#"><X509Data>
        <X509Certificate>{certificate}</X509Certificate></X509Data></KeyInfo></KeyDescriptor>
        <SingleLogoutService Binding="{REDIRECT}" Location="https://{domain}/slo"/>
        <SingleSignOnService Binding="{REDIRECT}" Location="https://{domain}/sso"/></IDPSSODescriptor>
        <ContactPerson contactType="support"><EmailAddress>mailto:help@{domain}</EmailAddress></ContactPerson>
        </EntityDescriptor>"#
    )
}

/// Returns the metadata of the IdPs `a.edu` and `b.edu`.
pub(super) fn metadata() -> String {
    let both = entity("a.edu") + &entity("b.edu");
    format!(
        r#"<EntitiesDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata">{both}</EntitiesDescriptor>"#
    )
}

fn idp_config(settings: &str) -> [String; 1] {
    let file = if settings.contains("metadata_url") {
        ""
    } else {
        r#"saml.metadata_file = "{folder}/metadata.xml", "#
    };
    [format!(
        r#"name = "saml", {file}saml.key_files = ["{{folder}}/sp.pem"], {settings}, user = "eduPersonPrincipalName", account = "none", attributes.eduPersonScopedAffiliation = "affiliation""#
    )]
}

/// Verifies Castor's signature on a redirect and decodes its message.
fn decode_signed_redirect(reply: &TestResponse) -> Element {
    let (_, query) = reply
        .header("location")
        .split_once('?')
        .unwrap_or_else(|| panic!("{reply:?}"));
    let received = binding::redirect::decode(query).unwrap();
    let certificates = [key!("sp").certificate().clone()];
    received
        .signature
        .unwrap()
        .verify(&certificates, Sha1Policy::Deny)
        .unwrap();
    parse(&received.message, &XmlLimits::MESSAGE).unwrap()
}

fn header(domain: &str, path: &str) -> MessageHeader {
    MessageHeader {
        id: "_message".to_owned(),
        issue_instant: Clock::system().timestamp(),
        destination: Some(format!("https://sso.example.edu{path}")),
        issuer: format!("https://{domain}/idp"),
    }
}

fn subject() -> NameId {
    NameId {
        value: "opaque".to_owned(),
        ..NameId::default()
    }
}

/// Builds the IdP's response to the request in `redirect`, with a signed and encrypted assertion.
pub(crate) fn build_response(domain: &str, redirect: Option<&TestResponse>, eppn: &str) -> String {
    build_response_with_groups(domain, redirect, eppn, &[])
}

fn build_response_with_groups(
    domain: &str,
    redirect: Option<&TestResponse>,
    eppn: &str,
    groups: &[&str],
) -> String {
    let request = redirect.map(|redirect| {
        AuthnRequest::parse(&decode_signed_redirect(redirect))
            .unwrap()
            .header
            .id
    });
    let attribute = |name: &str, values: &[&str]| SamlAttribute {
        name: name.to_owned(),
        name_format: None,
        friendly_name: None,
        values: values
            .iter()
            .map(|value| SamlAttributeValue::Text((*value).to_owned()))
            .collect(),
    };
    let now = Clock::system().timestamp();
    let response = AuthnResponse {
        header: header(domain, ACS_PATH),
        in_response_to: request.clone(),
        status: SamlStatus::SUCCESS,
        assertion: Some(Assertion {
            id: "_assertion".to_owned(),
            in_response_to: request,
            name_id: subject(),
            not_before: now,
            not_on_or_after: now + SignedDuration::from_mins(5),
            audiences: vec![format!("{BASE_URL}/sp/saml/metadata")],
            authn_instant: now,
            authn_context: "urn:example:password".to_owned(),
            session_index: Some("_session".to_owned()),
            session_not_on_or_after: None,
            attributes: vec![
                attribute(EPPN, &[eppn]),
                attribute(AFFILIATION, &["staff@a.edu", "staff@b.edu"]),
                attribute("memberOf", groups),
            ],
        }),
    };
    let recipient = EncryptionRecipient::from(key!("sp").certificate().clone());
    let protection = ResponseProtection {
        sign_assertion: Some(&idp_key(domain)),
        sign_response: None,
        encrypt_assertion: Some((&recipient, AssertionCipher::ALL[0])),
    };
    let text = response.write(protection).unwrap().into_text();
    binding::post::form_fields(SamlMessageKind::Response, &text, None)
        .remove(0)
        .1
}

/// Posts a response as a browser does from another site: without `RelayState`, and at first without
/// cookies.
pub(crate) async fn post_response(
    fixture: &UpstreamFixture,
    node: usize,
    browser: &mut Browser,
    response: &str,
) -> TestResponse {
    let fields = [("SAMLResponse", response)];
    let page = Browser::new()
        .post(fixture.router(node), ACS_PATH, &fields)
        .await;
    let action = crate::util::cas_fixture::between(&page.body, "action=\"", "\"").unwrap();
    browser
        .post(fixture.router(node), &action.replace("&amp;", "&"), &fields)
        .await
}

fn authn_failed(redirect: &TestResponse, message: Option<&str>) -> String {
    let response = AuthnResponse {
        header: header("a.edu", ACS_PATH),
        in_response_to: Some(
            AuthnRequest::parse(&decode_signed_redirect(redirect))
                .unwrap()
                .header
                .id,
        ),
        status: SamlStatus {
            message: message.map(str::to_owned),
            ..SamlStatus::failure(SamlStatusCode::Responder, SamlStatusDetail::AuthnFailed)
        },
        assertion: None,
    };
    let protection = ResponseProtection {
        sign_assertion: None,
        sign_response: Some(&idp_key("a.edu")),
        encrypt_assertion: None,
    };
    let text = response.write(protection).unwrap().into_text();
    binding::post::form_fields(SamlMessageKind::Response, &text, None)
        .remove(0)
        .1
}

#[tokio::test]
async fn login_restarts_after_idp_page_expires() {
    let fixture = UpstreamFixture::with_idps(&idp_config(SINGLE_IDP)).await;
    let mut browser = Browser::new();
    let redirect = fixture.redirect_to_idp(&mut browser, "saml", LOGIN).await;
    let restart = post_response(
        &fixture,
        0,
        &mut browser,
        &authn_failed(&redirect, Some("authentication_expired")),
    )
    .await;
    let result = post_response(
        &fixture,
        0,
        &mut browser,
        &build_response("a.edu", Some(&restart), "ada@a.edu"),
    )
    .await;
    assert_eq!(fixture.validated_user(&result).await, "ada@a.edu");
}

#[tokio::test(start_paused = true)]
async fn authn_failed_restarts_login_once_on_possible_timeout() {
    let fixture = UpstreamFixture::with_idps(&idp_config(SINGLE_IDP)).await;
    for (message, waited_secs, restarts, status) in [
        (None, 0, true, 401),
        (Some("Session timed out"), 0, true, 401),
        (Some("Access denied"), 0, false, 401),
        (Some("An error occurred"), 130, true, 401),
        (Some("Cancelled"), 130, false, 200),
    ] {
        let mut browser = Browser::new();
        let mut redirect = fixture.redirect_to_idp(&mut browser, "saml", LOGIN).await;
        tokio::time::sleep(Duration::from_secs(waited_secs)).await;
        if restarts {
            redirect =
                post_response(&fixture, 0, &mut browser, &authn_failed(&redirect, message)).await;
        }
        let page =
            post_response(&fixture, 0, &mut browser, &authn_failed(&redirect, message)).await;
        assert_eq!(page.status, status, "{message:?}");
    }
}

#[tokio::test]
async fn response_with_thousand_groups_is_accepted() {
    let fixture = UpstreamFixture::with_idps(&idp_config(SINGLE_IDP)).await;
    let mut browser = Browser::new();
    let redirect = fixture.redirect_to_idp(&mut browser, "saml", LOGIN).await;
    let groups: Vec<String> = (0..1_000)
        .map(|n| format!("CN={n:0>150},OU=Groups,DC=a,DC=edu"))
        .collect();
    let groups: Vec<&str> = groups.iter().map(String::as_str).collect();
    let response = build_response_with_groups("a.edu", Some(&redirect), "ada@a.edu", &groups);
    assert_eq!(
        fixture
            .validated_user(&post_response(&fixture, 0, &mut browser, &response).await)
            .await,
        "ada@a.edu"
    );
}

#[tokio::test(start_paused = true)]
async fn response_replay_is_rejected_on_all_nodes() {
    let fixture =
        UpstreamFixture::start(3, &idp_config(SINGLE_IDP), ClusterOptions::default()).await;
    let mut browser = Browser::new();
    let redirect = fixture.redirect_to_idp(&mut browser, "saml", LOGIN).await;
    let (response, cookies) = (
        build_response("a.edu", Some(&redirect), "ada@a.edu"),
        browser.cookies.clone(),
    );
    let validation = fixture
        .validate_ticket(&post_response(&fixture, 0, &mut browser, &response).await)
        .await;
    assert!(
        validation.contains("<cas:user>ada@a.edu<") && validation.contains("staff@a.edu"),
        "{validation}"
    );
    assert!(
        !validation.contains("b.edu") && validation.contains("isFromNewLogin>false"),
        "{validation}"
    );

    fixture.cluster.net.leave(&fixture.cluster.nodes[0].member);
    // Replay after 0, 4, 6 and 60 seconds. Within five seconds, a replay with the cookie would be
    // treated as a double click.
    for (seconds, has_cookie) in [(0, false), (4, false), (2, true), (54, true)] {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let mut attacker = Browser::new();
        attacker
            .cookies
            .extend(cookies.clone().into_iter().filter(|_| has_cookie));
        let reply = post_response(&fixture, 1, &mut attacker, &response).await;
        assert!(reply.tgc().is_none(), "{seconds}: {reply:?}");
    }
    assert_eq!(
        fixture.cluster.nodes[1]
            .handle
            .store()
            .sessions_of("ada@a.edu")
            .len(),
        1
    );
}

#[tokio::test]
async fn unsolicited_response_starts_new_login() {
    let fixture = UpstreamFixture::with_idps(&idp_config(SINGLE_IDP)).await;
    let mut browser = Browser::new();
    let redirect = post_response(
        &fixture,
        0,
        &mut browser,
        &build_response("a.edu", None, "eve@a.edu"),
    )
    .await;
    assert!(
        redirect.tgc().is_none()
            && redirect
                .header("location")
                .starts_with("https://a.edu/sso?")
    );
    let page = post_response(
        &fixture,
        0,
        &mut browser,
        &build_response("a.edu", Some(&redirect), "ada@a.edu"),
    )
    .await;
    assert!(
        page.tgc().is_some() && page.body.contains("ada@a.edu"),
        "{page:?}"
    );
}

async fn select_idp(
    fixture: &UpstreamFixture,
    browser: &mut Browser,
    entity: &str,
) -> TestResponse {
    let redirect = fixture.redirect_to_idp(browser, "saml", LOGIN).await;
    assert_eq!(
        redirect_param(&redirect, "entityID"),
        Some(format!("{BASE_URL}/sp/saml/metadata"))
    );
    let return_url = redirect_param(&redirect, "return")
        .unwrap()
        .replace("https://sso.example.edu", "");
    browser
        .get(
            fixture.router(0),
            &format!("{return_url}&entityID={}", encode(entity)),
        )
        .await
}

#[tokio::test]
async fn federation_member_is_limited_to_its_scopes() {
    let fixture = UpstreamFixture::with_idps(&idp_config(FEDERATION)).await;
    let mut browser = Browser::new();
    assert_refused(
        &select_idp(&fixture, &mut browser, "https://evil.example.org/").await,
        "cannot be used here",
    );
    assert_refused(&select_idp(&fixture, &mut browser, "").await, "canceled");
    for (domain, eppn, message) in [
        ("a.edu", "rector@b.edu", "help@a.edu"),
        ("a.edu", "rector@b.edu@a.edu", "eduPersonPrincipalName"),
        ("a.edu", "rector", "Something is missing"),
        ("b.edu", "rector@b.edu", "could not accept"),
    ] {
        let redirect = select_idp(&fixture, &mut browser, "https://a.edu/idp").await;
        assert_refused(
            &post_response(
                &fixture,
                0,
                &mut browser,
                &build_response(domain, Some(&redirect), eppn),
            )
            .await,
            message,
        );
    }
    let redirect = select_idp(&fixture, &mut browser, "https://b.edu/idp").await;
    let result = post_response(
        &fixture,
        0,
        &mut browser,
        &build_response("b.edu", Some(&redirect), "rector@b.edu"),
    )
    .await;
    assert_eq!(fixture.validated_user(&result).await, "rector@b.edu");

    let sp_metadata = browser
        .get(fixture.router(0), "/cas/sp/metadata")
        .await
        .body;
    for part in [
        &format!("Location=\"{BASE_URL}/login/saml\""),
        "client_name=saml&amp;logoutendpoint=true",
        EPPN,
    ] {
        assert!(sp_metadata.contains(part), "{part}: {sp_metadata}");
    }
}

#[tokio::test]
async fn mdq_metadata_requires_federation_signature() {
    let settings = format!(
        r#"{FEDERATION}, saml.metadata_url = "{{url}}/entities/{{0}}", saml.signer_file = "{{folder}}/sp.pem""#
    );
    let fixture = UpstreamFixture::with_idps(&idp_config(&settings)).await;
    let path = format!("/entities/{}", encode("https://a.edu/idp"));
    fixture.set_response(&path, 200, entity("a.edu"));
    for _ in 0..3 {
        assert_refused(
            &select_idp(&fixture, &mut Browser::new(), "https://a.edu/idp").await,
            "could not accept",
        );
    }
    assert!(
        fixture.last_refusal().contains("sign"),
        "{}",
        fixture.last_refusal()
    );
    assert!(fixture.requests_to(&path).len() < 3);
}

#[tokio::test]
async fn unknown_key_triggers_metadata_refresh() {
    let idps = idp_config(&format!(
        r#"{SINGLE_IDP}, saml.metadata_url = "{{url}}/metadata""#
    ));
    let [old, new] = ["b.edu", "a.edu"].map(|domain| idp_key(domain).certificate().to_base64());
    let outdated = |_: &str| entity("a.edu").replace(&new, &old);
    let fixture = UpstreamFixture::with_metadata(&idps, "/metadata", outdated).await;
    let mut browser = Browser::new();
    let redirect = fixture.redirect_to_idp(&mut browser, "saml", LOGIN).await;
    fixture.set_response("/metadata", 200, entity("a.edu"));
    let result = post_response(
        &fixture,
        0,
        &mut browser,
        &build_response("a.edu", Some(&redirect), "ada@a.edu"),
    )
    .await;
    assert_eq!(fixture.validated_user(&result).await, "ada@a.edu");
    assert_eq!(
        browser
            .get(fixture.router(0), "/cas/sp/idp/metadata")
            .await
            .body,
        entity("a.edu")
    );
}

#[tokio::test]
async fn logout_works_in_both_directions_with_signatures() {
    let fixture = UpstreamFixture::with_idps(&idp_config(&format!(
        r#"{FEDERATION}, sign_out = "always""#
    )))
    .await;
    let log_in = async || {
        let mut browser = Browser::new();
        let redirect = select_idp(&fixture, &mut browser, "https://a.edu/idp").await;
        post_response(
            &fixture,
            0,
            &mut browser,
            &build_response("a.edu", Some(&redirect), "ada@a.edu"),
        )
        .await;
        browser
    };
    let logout_redirect = log_in().await.get(fixture.router(0), "/cas/logout").await;
    let sent_request = LogoutRequest::parse(&decode_signed_redirect(&logout_redirect)).unwrap();
    assert_eq!(
        (sent_request.name_id.value, sent_request.session_indexes),
        (subject().value, vec!["_session".to_owned()])
    );

    let mut browser = log_in().await;
    for (domain, signer, stays_active) in [
        ("a.edu", None, true),
        ("a.edu", Some("b.edu"), true),
        ("b.edu", Some("b.edu"), true),
        ("a.edu", Some("a.edu"), false),
    ] {
        let request = LogoutRequest {
            header: header(domain, SLO_PATH),
            not_on_or_after: None,
            name_id: subject(),
            session_indexes: vec!["_session".to_owned()],
            signed: false,
        };
        let key = signer.map(idp_key);
        let url = binding::redirect::build_url(
            SLO_PATH,
            SamlMessageKind::Request,
            request.write().text(),
            Some("r"),
            key.as_ref(),
        );
        let reply = browser.get(fixture.router(0), &url.unwrap()).await;
        assert_eq!(
            fixture.is_logged_in(&mut browser, 0).await,
            stays_active,
            "{domain}, {signer:?}"
        );
        if !stays_active {
            assert_eq!(
                LogoutResponse::parse(&decode_signed_redirect(&reply))
                    .unwrap()
                    .status,
                SamlStatus::SUCCESS
            );
            assert_eq!(redirect_param(&reply, "RelayState").as_deref(), Some("r"));
        }
    }
}
