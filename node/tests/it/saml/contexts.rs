//! Tests requested and asserted authentication contexts.

use castor_saml::message::{AuthnRequest, ContextComparison, MessageHeader, RequestedAuthnContext};
use castor_saml::namespace::{ASSERTION, PROTOCOL};
use castor_saml::xml::Element;

use super::fixture::{
    ACS_URL, REDIRECT_SSO, SamlFixture, WIKI, encode_redirect, extract_response, now, sp_key,
    sp_metadata, url,
};
use crate::factors::{CASUSER, TotpDevice, enroll_totp, submit_code, submit_password};
use crate::util::cas_fixture::between;
use crate::util::duo::{DuoHealth, MockDuo};
use crate::util::sites::browser;
use crate::util::{Browser, TestResponse};

pub(super) const MULTI_FACTOR: &str = "https://refeds.org/profile/mfa";
const SINGLE_FACTOR: &str = "https://refeds.org/profile/sfa";
const TOKEN_CLASS: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:TimeSyncToken";
const PASSWORD_CLASS: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:PasswordProtectedTransport";

/// Builds a request for any one of `classes`.
pub(super) fn request_with_context(classes: &[&str]) -> AuthnRequest {
    AuthnRequest {
        header: MessageHeader {
            id: "_r1".to_owned(),
            issue_instant: now(),
            destination: Some(url(REDIRECT_SSO)),
            issuer: WIKI.to_owned(),
        },
        acs_url: Some(ACS_URL.to_owned()),
        acs_index: None,
        protocol_binding: None,
        force_authn: false,
        is_passive: false,
        name_id_format: None,
        allow_create: false,
        context: Some(RequestedAuthnContext {
            comparison: ContextComparison::Exact,
            classes: classes.iter().map(|class| (*class).to_owned()).collect(),
        }),
        signed: false,
    }
}

fn redirect_path(request: &AuthnRequest) -> String {
    encode_redirect(REDIRECT_SSO, request.write().text(), None, &sp_key())
}

/// Applies `class_or_status` to the SAML response in a page.
fn context_class(response: &TestResponse) -> String {
    class_or_status(&extract_response(response))
}

/// Returns the context class of the assertion, or the second-level status code if there is no
/// assertion.
pub(super) fn class_or_status(response: &Element) -> String {
    let Ok(assertion) = response.required_child(ASSERTION, "Assertion") else {
        let status = response.required_child(PROTOCOL, "Status").unwrap();
        let code = status.required_child(PROTOCOL, "StatusCode").unwrap();
        let detail = code.required_child(PROTOCOL, "StatusCode").unwrap();
        let detail = detail.attribute("Value").unwrap();
        return detail.rsplit(':').next().unwrap().to_owned();
    };
    let statement = assertion
        .required_child(ASSERTION, "AuthnStatement")
        .unwrap();
    let context = statement.required_child(ASSERTION, "AuthnContext").unwrap();
    let class = context.required_child(ASSERTION, "AuthnContextClassRef");
    class.unwrap().text().unwrap().to_owned()
}

impl SamlFixture {
    async fn send_authn_request(
        &self,
        browser: &mut Browser,
        request: &AuthnRequest,
    ) -> TestResponse {
        self.get(browser, &redirect_path(request)).await
    }

    /// Logs in with the password, and with a TOTP code if `phone` is given.
    async fn log_in_for_context(
        &self,
        browser: &mut Browser,
        request: &AuthnRequest,
        phone: Option<&mut TotpDevice>,
    ) -> TestResponse {
        let node = &self.cluster.nodes[0];
        let (response, login) =
            submit_password(browser, node, &redirect_path(request), CASUSER).await;
        match phone {
            Some(phone) => {
                submit_code(browser, node, (&response, &login), &phone.next_code()).await
            }
            None => response,
        }
    }
}

#[tokio::test]
async fn requested_context_triggers_mfa() {
    let fixture = SamlFixture::with_members("\"description\": \"Pages\"").await;
    let node = &fixture.cluster.nodes[0];
    let mut phone = enroll_totp(node, CASUSER.0, "Phone").await;
    let mut browser = browser();
    let plain = request_with_context(&[SINGLE_FACTOR]);
    let response = fixture.log_in_for_context(&mut browser, &plain, None).await;
    assert_eq!(context_class(&response), SINGLE_FACTOR);

    // The session has only the password.
    let mfa_request = request_with_context(&[MULTI_FACTOR]);
    let passive = AuthnRequest {
        is_passive: true,
        ..mfa_request.clone()
    };
    let response = fixture.send_authn_request(&mut browser, &passive).await;
    assert_eq!(context_class(&response), "NoPassive");
    let prompt = fixture.send_authn_request(&mut browser, &mfa_request).await;
    assert!(prompt.body.contains("name=\"code\""), "{prompt:?}");
    // If the SP prefers MFA but accepts a password, an enrolled user is prompted unless the request
    // is passive.
    let either = request_with_context(&[MULTI_FACTOR, PASSWORD_CLASS]);
    let prompt = fixture.send_authn_request(&mut browser, &either).await;
    assert!(prompt.body.contains("name=\"code\""), "{prompt:?}");
    let passive_either = AuthnRequest {
        is_passive: true,
        ..either
    };
    let response = fixture
        .send_authn_request(&mut browser, &passive_either)
        .await;
    assert_eq!(context_class(&response), PASSWORD_CLASS);
    let action = between(&prompt.body, "action=\"", "\"").unwrap();
    let action = action.replace("&#x2f;", "/").replace("&#x3d;", "=");
    let code = phone.next_code();
    let response = submit_code(&mut browser, node, (&prompt, &action), &code).await;
    assert_eq!(context_class(&response), MULTI_FACTOR);

    let mut other = crate::util::sites::browser();
    let response = fixture
        .log_in_for_context(&mut other, &mfa_request, Some(&mut phone))
        .await;
    assert_eq!(context_class(&response), MULTI_FACTOR);
    for (classes, expected) in [
        (&[TOKEN_CLASS][..], TOKEN_CLASS),
        (&[PASSWORD_CLASS, MULTI_FACTOR], PASSWORD_CLASS),
        (&[], MULTI_FACTOR),
        (
            &["urn:oasis:names:tc:SAML:2.0:ac:classes:Smartcard"],
            "NoAuthnContext",
        ),
    ] {
        let response = fixture
            .send_authn_request(&mut other, &request_with_context(classes))
            .await;
        assert_eq!(context_class(&response), expected, "{classes:?}");
    }
    // `ForceAuthn` requires both factors again.
    let fresh = AuthnRequest {
        force_authn: true,
        ..mfa_request
    };
    let (response, _) = submit_password(&mut other, node, &redirect_path(&fresh), CASUSER).await;
    assert!(response.body.contains("name=\"code\""), "{response:?}");
}

#[tokio::test]
async fn trusted_browser_does_not_satisfy_refeds_mfa() {
    let fixture = SamlFixture::with_members("\"description\": \"Pages\"").await;
    let node = &fixture.cluster.nodes[0];
    let mut phone = enroll_totp(node, CASUSER.0, "Phone").await;
    let mut browser = browser();
    let mfa_request = request_with_context(&[MULTI_FACTOR]);
    let (page, login) =
        submit_password(&mut browser, node, &redirect_path(&mfa_request), CASUSER).await;
    let code = phone.next_code();
    let attempt = crate::util::sites::hidden_field(&page, "<form", "attempt").to_owned();
    let execution = page.execution();
    let fields = [
        ("attempt", &*attempt),
        ("code", &code),
        ("rememberBrowser", "true"),
        ("execution", &execution),
        ("_eventId", "factor"),
    ];
    let response = fixture.post(&mut browser, &login, &fields).await;
    assert_eq!(context_class(&response), MULTI_FACTOR);
    browser.cookies.remove("TGC");
    assert!(browser.cookies.contains_key("__Host-CASBROWSER"));
    let (response, _) =
        submit_password(&mut browser, node, &redirect_path(&mfa_request), CASUSER).await;
    assert!(response.body.contains("name=\"code\""), "{response:?}");
}

#[tokio::test]
async fn required_context_is_enforced_and_bypass_fails_it() {
    let requirement = format!("\"requiredAuthenticationContextClass\": \"{MULTI_FACTOR}\"");
    let fixture = SamlFixture::with_members(&requirement).await;
    let node = &fixture.cluster.nodes[0];
    let mut phone = enroll_totp(node, CASUSER.0, "Phone").await;
    let plain = request_with_context(&[]);
    let response = fixture
        .log_in_for_context(&mut browser(), &plain, Some(&mut phone))
        .await;
    assert_eq!(context_class(&response), MULTI_FACTOR);

    let bypass = r#""multifactorPolicy": {"bypassPrincipalAttributeName": "mail", "bypassPrincipalAttributeValue": "@"}"#;
    for (members, classes) in [
        (bypass.to_owned(), &[MULTI_FACTOR][..]),
        (format!("{requirement}, {bypass}"), &[]),
    ] {
        let fixture = SamlFixture::with_members(&members).await;
        let authn_request = request_with_context(classes);
        let response = fixture
            .log_in_for_context(&mut browser(), &authn_request, None)
            .await;
        assert_eq!(context_class(&response), "NoAuthnContext", "{members}");
        let audit = fixture.cluster.audit_events(0);
        let mut lines = audit.iter().map(ToString::to_string);
        let is_recorded = lines.any(|line| line.contains("other_way_of_signing_in"));
        assert!(is_recorded, "{audit:#?}");
    }
}

#[tokio::test]
async fn duo_satisfies_mfa_context_but_fail_open_does_not() {
    let duo = MockDuo::start().await;
    let mut settings = duo.settings();
    settings.extend([
        ("factors.duo.failure_mode", "open"),
        ("factors.demanded_of", "*"),
    ]);
    let fixture = SamlFixture::with_definition(&sp_metadata(WIKI, ""), "", settings).await;
    duo.install_ca(&fixture.cluster);
    let (mut jane, mfa_request) = (browser(), request_with_context(&[MULTI_FACTOR]));
    duo.state().health = DuoHealth::Down;
    let response = fixture
        .log_in_for_context(&mut jane, &request_with_context(&[PASSWORD_CLASS]), None)
        .await;
    assert_eq!(context_class(&response), PASSWORD_CLASS);
    let page = fixture.send_authn_request(&mut jane, &mfa_request).await;
    assert!(page.body.contains("Duo is not responding"), "{page:?}");

    duo.state().health = DuoHealth::Up;
    let callback = duo.allow(&fixture.send_authn_request(&mut jane, &mfa_request).await);
    let response = fixture.get(&mut jane, &callback).await;
    assert_eq!(context_class(&response), MULTI_FACTOR);
}
