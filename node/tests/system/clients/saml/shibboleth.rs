//! What only the Shibboleth SP does: signatures beside a request, second factors by name, and programs without a browser.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_factors::totp::{STEP_SECONDS, Secret};

use super::MAIL;
use super::applications::Application;
use crate::support::answer::unescaped;
use crate::support::demo::Demo;
use crate::support::person::encode;
use crate::support::visitor::CookieClient;
use crate::support::wait;

const MULTI_FACTOR: &str = "https://refeds.org/profile/mfa";
const PAOS: &str = "application/vnd.paos+xml";

/// The text between two others.
fn between<'a>(text: &'a str, before: &str, after: &str) -> &'a str {
    let found = text.split_once(before);
    let found = found.and_then(|(_, rest)| rest.split_once(after));
    found.unwrap_or_else(|| panic!("no {before}: {text}")).0
}

pub(super) fn takes_a_signature_beside_the_request(demo: &Demo, application: &Application) {
    let mut visitor = CookieClient::new(demo);
    let target = encode(&application.home());
    let url = application.url(&format!("/Shibboleth.sso/SimpleSign?target={target}"));
    let form = visitor.get(&url);
    let (to, fields) = form.carried().expect("a form with a request");
    assert!(to.ends_with("/SAML2/POST-SimpleSign/SSO"), "{to}");
    let is_signed = fields.iter().any(|(name, _)| name == "Signature");
    assert!(is_signed, "{}", form.body);
    let page = visitor.go_on(&url, form);
    assert_eq!(page.header("x-seen-mail"), MAIL, "{}", page.body);
}

pub(super) fn gets_the_second_factor_that_it_asks_for(demo: &Demo, application: &Application) {
    let person = demo.cluster.factors.as_ref().expect("a user with a factor");
    let mut visitor = CookieClient::named(demo, &person.username, &person.password);
    let (class, target) = (encode(MULTI_FACTOR), encode(&application.home()));
    let query = format!("authnContextClassRef={class}&target={target}");
    let asked = visitor.visit(&application.url(&format!("/Shibboleth.sso/Login?{query}")));
    assert!(asked.body.contains("name=\"code\""), "{}", asked.body);
    let action = unescaped(between(&asked.body, "action=\"", "\""));
    let url = format!("{}/{action}", demo.cluster.front);
    let step = (wait::wall_ms() / 1000.0) as u64 / STEP_SECONDS;
    let secret = Secret::read(&person.totp_secret).expect("a secret");
    // The form for recovery codes has the same fields.
    let mut fields = asked.hidden_fields();
    fields.truncate(fields.len() / 2);
    // The present code may have been used to set up the app.
    fields.push(("code".to_owned(), secret.code(step + 1).to_string()));
    let answer = visitor.post(&url, &fields);
    let page = visitor.go_on(&url, answer);
    assert_eq!(page.header("x-seen-context"), MULTI_FACTOR, "{}", page.body);
}

/// The program carries the messages between the application and Castor, and changes only what stands around them.
pub(super) fn lets_a_program_in(demo: &Demo, application: &Application) {
    let mut program = demo.person();
    let home = application.home();
    let profile = "urn:oasis:names:tc:SAML:2.0:profiles:SSO:ecp";
    let versions = format!("ver=\"urn:liberty:paos:2003-08\";\"{profile}\"");
    let headers = [
        ("accept", "text/html; application/vnd.paos+xml"),
        ("paos", &versions),
    ];
    let asked = program.get_with(&home, &headers).expect("an answer");
    let header = between(&asked.body, "<S:Header>", "</S:Header>");
    let consumer = unescaped(between(header, "responseConsumerURL=\"", "\""));
    let state = between(header, "<ecp:RelayState", "</ecp:RelayState>");
    let (_, state) = state.split_once('>').expect("a relay state");

    let cluster = &demo.cluster;
    let basic = format!("{}:{}", cluster.username, cluster.password);
    let basic = format!("Basic {}", STANDARD.encode(basic));
    let headers = [("content-type", "text/xml"), ("authorization", &basic)];
    let url = format!("{}/idp/profile/SAML2/SOAP/ECP", cluster.front);
    let answer = program.post_text(&url, &headers, &asked.body.replace(header, ""));
    assert_eq!(answer.status, 200, "{}", answer.body);
    let header = between(&answer.body, "<soap:Header>", "</soap:Header>");
    let named = between(header, "AssertionConsumerServiceURL=\"", "\"");
    assert_eq!(unescaped(named), consumer);

    let next = "http://schemas.xmlsoap.org/soap/actor/next";
    let state = format!(
        "<ecp:RelayState xmlns:ecp=\"{profile}\" soap:actor=\"{next}\" soap:mustUnderstand=\"1\">{state}</ecp:RelayState>"
    );
    let envelope = answer.body.replace(header, &state);
    let taken = program.post_text(&consumer, &[("content-type", PAOS)], &envelope);
    assert_eq!(taken.status, 302, "{}", taken.body);
    let page = program.get(&home);
    assert_eq!(page.header("x-seen-mail"), MAIL, "{}", page.body);
}
