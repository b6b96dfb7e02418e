//! Checks the features that only the Shibboleth SP has: the SimpleSign binding, a requested MFA
//! context, and ECP.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_factors::totp::{STEP_SECONDS, TotpSecret};

use super::MAIL;
use super::service_providers::TestSp;
use crate::support::client::encode;
use crate::support::demo::DemoCluster;
use crate::support::response::unescape_html;
use crate::support::visitor::Visitor;
use crate::support::wait;

const MULTI_FACTOR: &str = "https://refeds.org/profile/mfa";
const PAOS: &str = "application/vnd.paos+xml";

fn between<'a>(text: &'a str, before: &str, after: &str) -> &'a str {
    let found = text.split_once(before);
    let found = found.and_then(|(_, rest)| rest.split_once(after));
    found.unwrap_or_else(|| panic!("no {before}: {text}")).0
}

pub(super) fn check_simple_sign(demo: &DemoCluster, sp: &TestSp) {
    let mut visitor = Visitor::new(demo);
    let target = encode(&sp.home_url());
    let url = sp.url(&format!("/Shibboleth.sso/SimpleSign?target={target}"));
    let form = visitor.get(&url);
    let (action, fields) = form.saml_form().expect("a form with a request");
    assert!(action.ends_with("/SAML2/POST-SimpleSign/SSO"), "{action}");
    let is_signed = fields.iter().any(|(name, _)| name == "Signature");
    assert!(is_signed, "{}", form.body);
    let page = visitor.follow(&url, form);
    assert_eq!(page.header("x-seen-mail"), MAIL, "{}", page.body);
}

pub(super) fn check_requested_mfa(demo: &DemoCluster, sp: &TestSp) {
    let user = demo.cluster.factors.as_ref().expect("a user with a factor");
    let mut visitor = Visitor::with_credentials(demo, &user.username, &user.password);
    let (class, target) = (encode(MULTI_FACTOR), encode(&sp.home_url()));
    let query = format!("authnContextClassRef={class}&target={target}");
    let prompt = visitor.visit(&sp.url(&format!("/Shibboleth.sso/Login?{query}")));
    assert!(prompt.body.contains("name=\"code\""), "{}", prompt.body);
    let action = unescape_html(between(&prompt.body, "action=\"", "\""));
    let url = format!("{}/{action}", demo.cluster.front);
    let step = (wait::wall_ms() / 1000.0) as u64 / STEP_SECONDS;
    let secret = TotpSecret::from_base32(&user.totp_secret).expect("a valid TOTP secret");
    // The recovery code form repeats the same hidden fields.
    let mut fields = prompt.hidden_fields();
    fields.truncate(fields.len() / 2);
    // The current code may already have been used for enrollment.
    fields.push(("code".to_owned(), secret.code(step + 1).to_string()));
    let response = visitor.post(&url, &fields);
    let page = visitor.follow(&url, response);
    assert_eq!(page.header("x-seen-context"), MULTI_FACTOR, "{}", page.body);
}

/// The ECP client relays the messages between the SP and Castor, and changes only their SOAP
/// headers.
pub(super) fn check_ecp(demo: &DemoCluster, sp: &TestSp) {
    let mut client = demo.client();
    let home = sp.home_url();
    let profile = "urn:oasis:names:tc:SAML:2.0:profiles:SSO:ecp";
    let versions = format!("ver=\"urn:liberty:paos:2003-08\";\"{profile}\"");
    let headers = [
        ("accept", "text/html; application/vnd.paos+xml"),
        ("paos", &versions),
    ];
    let request = client
        .get_with_headers(&home, &headers)
        .expect("a response");
    let header = between(&request.body, "<S:Header>", "</S:Header>");
    let consumer_url = unescape_html(between(header, "responseConsumerURL=\"", "\""));
    let state = between(header, "<ecp:RelayState", "</ecp:RelayState>");
    let (_, state) = state.split_once('>').expect("a relay state");

    let cluster = &demo.cluster;
    let basic = format!("{}:{}", cluster.username, cluster.password);
    let basic = format!("Basic {}", STANDARD.encode(basic));
    let headers = [("content-type", "text/xml"), ("authorization", &basic)];
    let url = format!("{}/idp/profile/SAML2/SOAP/ECP", cluster.front);
    let response = client.post_text(&url, &headers, &request.body.replace(header, ""));
    assert_eq!(response.status, 200, "{}", response.body);
    let header = between(&response.body, "<soap:Header>", "</soap:Header>");
    let acs_url = between(header, "AssertionConsumerServiceURL=\"", "\"");
    assert_eq!(unescape_html(acs_url), consumer_url);

    let next_actor = "http://schemas.xmlsoap.org/soap/actor/next";
    let state = format!(
        "<ecp:RelayState xmlns:ecp=\"{profile}\" soap:actor=\"{next_actor}\" soap:mustUnderstand=\"1\">{state}</ecp:RelayState>"
    );
    let envelope = response.body.replace(header, &state);
    let accepted = client.post_text(&consumer_url, &[("content-type", PAOS)], &envelope);
    assert_eq!(accepted.status, 302, "{}", accepted.body);
    let page = client.get(&home);
    assert_eq!(page.header("x-seen-mail"), MAIL, "{}", page.body);
}
