//! Applications that say how people must sign in, and hear how they did.

use castor_saml::message::{AuthnRequest, Comparison, Header, RequestedContext};
use castor_saml::namespace::{ASSERTION, PROTOCOL};
use castor_saml::xml::Element;

use super::application::{
    CONSUMER, REDIRECT_SSO, Stage, WIKI, metadata, now, own_key, redirected, sent, url,
};
use crate::factors::{CASUSER, Phone, give_app, with_code, with_password};
use crate::util::duo::{Duo, Health};
use crate::util::scene::between;
use crate::util::sites::browser;
use crate::util::{Answer, Browser};

pub(super) const MULTI_FACTOR: &str = "https://refeds.org/profile/mfa";
const SINGLE_FACTOR: &str = "https://refeds.org/profile/sfa";
const TOKEN: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:TimeSyncToken";
const PASSWORD: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:PasswordProtectedTransport";

/// A request for one of these classes.
pub(super) fn request(classes: &[&str]) -> AuthnRequest {
    AuthnRequest {
        header: Header {
            id: "_r1".to_owned(),
            issue_instant: now(),
            destination: Some(url(REDIRECT_SSO)),
            issuer: WIKI.to_owned(),
        },
        consumer_url: Some(CONSUMER.to_owned()),
        consumer_index: None,
        protocol_binding: None,
        force_authn: false,
        is_passive: false,
        name_id_format: None,
        allow_create: false,
        context: Some(RequestedContext {
            comparison: Comparison::Exact,
            classes: classes.iter().map(|class| (*class).to_owned()).collect(),
        }),
        signed: false,
    }
}

fn path(request: &AuthnRequest) -> String {
    redirected(REDIRECT_SSO, request.write().text(), None, &own_key())
}

/// The class of the assertion in an answer, or why there is none.
fn context_class(answer: &Answer) -> String {
    told_by(&sent(answer))
}

/// The same for a response.
pub(super) fn told_by(response: &Element) -> String {
    let Ok(assertion) = response.required(ASSERTION, "Assertion") else {
        let status = response.required(PROTOCOL, "Status").unwrap();
        let code = status.required(PROTOCOL, "StatusCode").unwrap();
        let detail = code.required(PROTOCOL, "StatusCode").unwrap();
        let detail = detail.attribute("Value").unwrap();
        return detail.rsplit(':').next().unwrap().to_owned();
    };
    let statement = assertion.required(ASSERTION, "AuthnStatement").unwrap();
    let context = statement.required(ASSERTION, "AuthnContext").unwrap();
    let class = context.required(ASSERTION, "AuthnContextClassRef");
    class.unwrap().text().unwrap().to_owned()
}

impl Stage {
    async fn open(&self, browser: &mut Browser, request: &AuthnRequest) -> Answer {
        self.get(browser, &path(request)).await
    }

    /// Opens the wiki with the password, and with a code where one is wanted.
    async fn sign_in(
        &self,
        browser: &mut Browser,
        request: &AuthnRequest,
        phone: Option<&mut Phone>,
    ) -> Answer {
        let node = &self.cluster.nodes[0];
        let (answer, login) = with_password(browser, node, &path(request), CASUSER).await;
        match phone {
            Some(phone) => with_code(browser, node, (&answer, &login), &phone.code()).await,
            None => answer,
        }
    }
}

#[tokio::test]
async fn an_application_gets_the_second_factor_that_it_asks_for() {
    let stage = Stage::start_with_documents("\"description\": \"Pages\"").await;
    let node = &stage.cluster.nodes[0];
    let mut phone = give_app(node, CASUSER.0, "Phone").await;
    let mut browser = browser();
    let plain = request(&[SINGLE_FACTOR]);
    let answer = stage.sign_in(&mut browser, &plain, None).await;
    assert_eq!(context_class(&answer), SINGLE_FACTOR);

    // The session has only the password.
    let factor = request(&[MULTI_FACTOR]);
    let passive = AuthnRequest {
        is_passive: true,
        ..factor.clone()
    };
    let answer = stage.open(&mut browser, &passive).await;
    assert_eq!(context_class(&answer), "NoPassive");
    let asked = stage.open(&mut browser, &factor).await;
    assert!(asked.body.contains("name=\"code\""), "{asked:?}");
    // An application that also takes a password gets the better one from those who have it, unless nobody may be asked.
    let either = request(&[MULTI_FACTOR, PASSWORD]);
    let asked = stage.open(&mut browser, &either).await;
    assert!(asked.body.contains("name=\"code\""), "{asked:?}");
    let passive_either = AuthnRequest {
        is_passive: true,
        ..either
    };
    let answer = stage.open(&mut browser, &passive_either).await;
    assert_eq!(context_class(&answer), PASSWORD);
    let action = between(&asked.body, "action=\"", "\"").unwrap();
    let action = action.replace("&#x2f;", "/").replace("&#x3d;", "=");
    let code = phone.code();
    let answer = with_code(&mut browser, node, (&asked, &action), &code).await;
    assert_eq!(context_class(&answer), MULTI_FACTOR);

    let mut other = crate::util::sites::browser();
    let answer = stage.sign_in(&mut other, &factor, Some(&mut phone)).await;
    assert_eq!(context_class(&answer), MULTI_FACTOR);
    for (classes, expected) in [
        (&[TOKEN][..], TOKEN),
        (&[PASSWORD, MULTI_FACTOR], PASSWORD),
        (&[], MULTI_FACTOR),
        (
            &["urn:oasis:names:tc:SAML:2.0:ac:classes:Smartcard"],
            "NoAuthnContext",
        ),
    ] {
        let answer = stage.open(&mut other, &request(classes)).await;
        assert_eq!(context_class(&answer), expected, "{classes:?}");
    }
    // A fresh sign-in needs both again.
    let fresh = AuthnRequest {
        force_authn: true,
        ..factor
    };
    let (answer, _) = with_password(&mut other, node, &path(&fresh), CASUSER).await;
    assert!(answer.body.contains("name=\"code\""), "{answer:?}");
}

#[tokio::test]
async fn a_remembered_browser_does_not_stand_for_a_second_factor() {
    let stage = Stage::start_with_documents("\"description\": \"Pages\"").await;
    let node = &stage.cluster.nodes[0];
    let mut phone = give_app(node, CASUSER.0, "Phone").await;
    let mut browser = browser();
    let factor = request(&[MULTI_FACTOR]);
    let (page, login) = with_password(&mut browser, node, &path(&factor), CASUSER).await;
    let code = phone.code();
    let attempt = crate::util::sites::hidden(&page, "<form", "attempt").to_owned();
    let execution = page.execution();
    let fields = [
        ("attempt", &*attempt),
        ("code", &code),
        ("rememberBrowser", "true"),
        ("execution", &execution),
        ("_eventId", "factor"),
    ];
    let answer = stage.post(&mut browser, &login, &fields).await;
    assert_eq!(context_class(&answer), MULTI_FACTOR);
    browser.cookies.remove("TGC");
    assert!(browser.cookies.contains_key("__Host-CASBROWSER"));
    let (answer, _) = with_password(&mut browser, node, &path(&factor), CASUSER).await;
    assert!(answer.body.contains("name=\"code\""), "{answer:?}");
}

#[tokio::test]
async fn a_definition_demands_a_second_factor_and_lets_nobody_off_in_silence() {
    let demand = format!("\"requiredAuthenticationContextClass\": \"{MULTI_FACTOR}\"");
    let stage = Stage::start_with_documents(&demand).await;
    let node = &stage.cluster.nodes[0];
    let mut phone = give_app(node, CASUSER.0, "Phone").await;
    let plain = request(&[]);
    let answer = stage
        .sign_in(&mut browser(), &plain, Some(&mut phone))
        .await;
    assert_eq!(context_class(&answer), MULTI_FACTOR);

    let let_off = r#""multifactorPolicy": {"bypassPrincipalAttributeName": "mail", "bypassPrincipalAttributeValue": "@"}"#;
    for (members, classes) in [
        (let_off.to_owned(), &[MULTI_FACTOR][..]),
        (format!("{demand}, {let_off}"), &[]),
    ] {
        let stage = Stage::start_with_documents(&members).await;
        let wanted = request(classes);
        let answer = stage.sign_in(&mut browser(), &wanted, None).await;
        assert_eq!(context_class(&answer), "NoAuthnContext", "{members}");
        let audit = stage.cluster.audit(0);
        let mut lines = audit.iter().map(ToString::to_string);
        let is_recorded = lines.any(|line| line.contains("other_way_of_signing_in"));
        assert!(is_recorded, "{audit:#?}");
    }
}

#[tokio::test]
async fn duo_is_a_second_factor_and_its_failure_mode_is_none() {
    let duo = Duo::start().await;
    let mut settings = duo.settings();
    settings.extend([
        ("factors.duo.failure_mode", "open"),
        ("factors.demanded_of", "*"),
    ]);
    let stage = Stage::begin((&metadata(WIKI, ""), ""), settings, true).await;
    duo.is_trusted_by(&stage.cluster);
    let (mut jane, factor) = (browser(), request(&[MULTI_FACTOR]));
    duo.state().health = Health::Down;
    let answer = stage.sign_in(&mut jane, &request(&[PASSWORD]), None).await;
    assert_eq!(context_class(&answer), PASSWORD);
    let page = stage.open(&mut jane, &factor).await;
    assert!(page.body.contains("Duo does not answer"), "{page:?}");

    duo.state().health = Health::Good;
    let back = duo.allow(&stage.open(&mut jane, &factor).await);
    let answer = stage.get(&mut jane, &back).await;
    assert_eq!(context_class(&answer), MULTI_FACTOR);
}
