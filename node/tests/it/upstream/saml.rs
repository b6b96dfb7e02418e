//! A provider of SAML 2, and a federation of them.

use std::time::Duration;

use castor_saml::binding::{self, Kind, REDIRECT};
use castor_saml::encryption::{Cipher, Recipient};
use castor_saml::keys::Credential;
use castor_saml::message::{
    Assertion, Attribute, AuthnRequest, Code, Detail, Header, LogoutRequest, LogoutResponse,
    NameId, Protection, Response, Status, Value,
};
use castor_saml::signature::Sha1;
use castor_saml::xml::{Element, Limits, read};
use castor_util::clock::Clock;
use castor_web::form::encode;
use jiff::SignedDuration;

use super::stage::*;
use crate::util::{Answer, Browser, Options};

const CONSUMER: &str = "/cas/login?client_name=saml";
const LOGOUT: &str = "/cas/login?client_name=saml&logoutendpoint=true";
const EPPN: &str = "urn:oid:1.3.6.1.4.1.5923.1.1.1.6";
const AFFILIATION: &str = "urn:oid:1.3.6.1.4.1.5923.1.1.1.9";
const ONE: &str = r#"saml.provider = "https://a.edu/idp", domains = ["a.edu", "b.edu"]"#;
const FEDERATION: &str = r#"saml.discovery_url = "https://ds.example.org/ds""#;

macro_rules! key {
    ($name:literal) => {
        Credential::read(
            include_str!(concat!("../../../saml/testdata/", $name, ".key")),
            include_str!(concat!("../../../saml/testdata/", $name, ".crt")),
        )
        .unwrap()
    };
}

fn key_of(domain: &str) -> Credential {
    match domain {
        "a.edu" => key!("ec"),
        _ => key!("idp"),
    }
}

fn entity(domain: &str) -> String {
    let certificate = key_of(domain).certificate().base64();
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

/// Two universities.
pub(super) fn metadata() -> String {
    let both = entity("a.edu") + &entity("b.edu");
    format!(
        r#"<EntitiesDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata">{both}</EntitiesDescriptor>"#
    )
}

fn table(keys: &str) -> [String; 1] {
    let file = if keys.contains("metadata_url") {
        ""
    } else {
        r#"saml.metadata_file = "{folder}/metadata.xml", "#
    };
    [format!(
        r#"name = "saml", {file}saml.key_files = ["{{folder}}/sp.pem"], {keys}, user = "eduPersonPrincipalName", account = "none", attributes.eduPersonScopedAffiliation = "affiliation""#
    )]
}

/// The message to which an answer leads, which Castor must have signed.
fn sent(answer: &Answer) -> Element {
    let (_, query) = answer
        .header("location")
        .split_once('?')
        .unwrap_or_else(|| panic!("{answer:?}"));
    let received = binding::redirect::decode(query).unwrap();
    let own = [key!("sp").certificate().clone()];
    received
        .signature
        .unwrap()
        .verify(&own, Sha1::Refused)
        .unwrap();
    read(&received.message, &Limits::MESSAGE).unwrap()
}

fn header(domain: &str, path: &str) -> Header {
    Header {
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

/// The response of a university to the request in `away`, with a signed and encrypted assertion.
pub(crate) fn response(domain: &str, away: Option<&Answer>, eppn: &str) -> String {
    response_with_groups(domain, away, eppn, &[])
}

fn response_with_groups(
    domain: &str,
    away: Option<&Answer>,
    eppn: &str,
    groups: &[&str],
) -> String {
    let request = away.map(|away| AuthnRequest::read(&sent(away)).unwrap().header.id);
    let attribute = |name: &str, values: &[&str]| Attribute {
        name: name.to_owned(),
        name_format: None,
        friendly_name: None,
        values: values
            .iter()
            .map(|it| Value::Text((*it).to_owned()))
            .collect(),
    };
    let now = Clock::system().timestamp();
    let response = Response {
        header: header(domain, CONSUMER),
        in_response_to: request.clone(),
        status: Status::SUCCESS,
        assertion: Some(Assertion {
            id: "_assertion".to_owned(),
            in_response_to: request,
            name_id: subject(),
            not_before: now,
            not_on_or_after: now + SignedDuration::from_mins(5),
            audiences: vec![format!("{BASE}/sp/saml/metadata")],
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
    let castor = Recipient::from(key!("sp").certificate().clone());
    let protection = Protection {
        sign_assertion: Some(&key_of(domain)),
        sign_response: None,
        encrypt_assertion: Some((&castor, Cipher::ALL[0])),
    };
    let text = response.write(protection).unwrap().into_text();
    binding::post::fields(Kind::Response, &text, None)
        .remove(0)
        .1
}

/// Posts a response as a browser does that comes from another site: first without cookies, and without `RelayState`.
pub(crate) async fn post(
    stage: &Stage,
    node: usize,
    browser: &mut Browser,
    response: &str,
) -> Answer {
    let fields = [("SAMLResponse", response)];
    let page = Browser::new()
        .post(stage.node(node), CONSUMER, &fields)
        .await;
    let action = crate::util::scene::between(&page.body, "action=\"", "\"").unwrap();
    browser
        .post(stage.node(node), &action.replace("&amp;", "&"), &fields)
        .await
}

fn authn_failed(away: &Answer, message: Option<&str>) -> String {
    let response = Response {
        header: header("a.edu", CONSUMER),
        in_response_to: Some(AuthnRequest::read(&sent(away)).unwrap().header.id),
        status: Status {
            message: message.map(str::to_owned),
            ..Status::failure(Code::Responder, Detail::AuthnFailed)
        },
        assertion: None,
    };
    let protection = Protection {
        sign_assertion: None,
        sign_response: Some(&key_of("a.edu")),
        encrypt_assertion: None,
    };
    let text = response.write(protection).unwrap().into_text();
    binding::post::fields(Kind::Response, &text, None)
        .remove(0)
        .1
}

#[tokio::test]
async fn a_login_goes_on_after_the_page_of_the_idp_has_expired() {
    let stage = Stage::with(&table(ONE)).await;
    let mut browser = Browser::new();
    let away = stage.leave(&mut browser, "saml", LOGIN).await;
    let again = post(
        &stage,
        0,
        &mut browser,
        &authn_failed(&away, Some("authentication_expired")),
    )
    .await;
    let back = post(
        &stage,
        0,
        &mut browser,
        &response("a.edu", Some(&again), "ada@a.edu"),
    )
    .await;
    assert_eq!(stage.user(&back).await, "ada@a.edu");
}

#[tokio::test(start_paused = true)]
async fn authn_failed_restarts_a_login_once_if_it_may_be_a_timeout() {
    let stage = Stage::with(&table(ONE)).await;
    for (message, waited_s, restarts, status) in [
        (None, 0, true, 401),
        (Some("Session timed out"), 0, true, 401),
        (Some("Access denied"), 0, false, 401),
        (Some("An error occurred"), 130, true, 401),
        (Some("Cancelled"), 130, false, 200),
    ] {
        let mut browser = Browser::new();
        let mut away = stage.leave(&mut browser, "saml", LOGIN).await;
        tokio::time::sleep(Duration::from_secs(waited_s)).await;
        if restarts {
            away = post(&stage, 0, &mut browser, &authn_failed(&away, message)).await;
        }
        let page = post(&stage, 0, &mut browser, &authn_failed(&away, message)).await;
        assert_eq!(page.status, status, "{message:?}");
    }
}

#[tokio::test]
async fn a_response_with_a_thousand_groups_is_accepted() {
    let stage = Stage::with(&table(ONE)).await;
    let mut browser = Browser::new();
    let away = stage.leave(&mut browser, "saml", LOGIN).await;
    let groups: Vec<String> = (0..1_000)
        .map(|n| format!("CN={n:0>150},OU=Groups,DC=a,DC=edu"))
        .collect();
    let groups: Vec<&str> = groups.iter().map(String::as_str).collect();
    let response = response_with_groups("a.edu", Some(&away), "ada@a.edu", &groups);
    assert_eq!(
        stage
            .user(&post(&stage, 0, &mut browser, &response).await)
            .await,
        "ada@a.edu"
    );
}

#[tokio::test(start_paused = true)]
async fn a_response_counts_once_in_the_cluster_even_with_its_cookie() {
    let stage = Stage::start(3, &table(ONE), Options::default()).await;
    let mut browser = Browser::new();
    let away = stage.leave(&mut browser, "saml", LOGIN).await;
    let (response, cookies) = (
        response("a.edu", Some(&away), "ada@a.edu"),
        browser.cookies.clone(),
    );
    let learnt = stage
        .validated(&post(&stage, 0, &mut browser, &response).await)
        .await;
    assert!(
        learnt.contains("<cas:user>ada@a.edu<") && learnt.contains("staff@a.edu"),
        "{learnt}"
    );
    assert!(
        !learnt.contains("b.edu") && learnt.contains("isFromNewLogin>false"),
        "{learnt}"
    );

    stage.cluster.net.leave(&stage.cluster.nodes[0].member);
    // After 0, 4, 6 and 60 seconds. For the first five, the cookie makes it a double click.
    for (seconds, has_cookie) in [(0, false), (4, false), (2, true), (54, true)] {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let mut thief = Browser::new();
        thief
            .cookies
            .extend(cookies.clone().into_iter().filter(|_| has_cookie));
        let answer = post(&stage, 1, &mut thief, &response).await;
        assert!(answer.tgc().is_none(), "{seconds}: {answer:?}");
    }
    assert_eq!(
        stage.cluster.nodes[1]
            .handle
            .store()
            .sessions_of("ada@a.edu")
            .len(),
        1
    );
}

#[tokio::test]
async fn a_response_that_nobody_asked_for_begins_a_sign_in() {
    let stage = Stage::with(&table(ONE)).await;
    let mut browser = Browser::new();
    let away = post(
        &stage,
        0,
        &mut browser,
        &response("a.edu", None, "eve@a.edu"),
    )
    .await;
    assert!(away.tgc().is_none() && away.header("location").starts_with("https://a.edu/sso?"));
    let page = post(
        &stage,
        0,
        &mut browser,
        &response("a.edu", Some(&away), "ada@a.edu"),
    )
    .await;
    assert!(
        page.tgc().is_some() && page.body.contains("ada@a.edu"),
        "{page:?}"
    );
}

async fn choose(stage: &Stage, browser: &mut Browser, entity: &str) -> Answer {
    let away = stage.leave(browser, "saml", LOGIN).await;
    assert_eq!(
        parameter(&away, "entityID"),
        Some(format!("{BASE}/sp/saml/metadata"))
    );
    let back = parameter(&away, "return")
        .unwrap()
        .replace("https://sso.example.edu", "");
    browser
        .get(
            stage.node(0),
            &format!("{back}&entityID={}", encode(entity)),
        )
        .await
}

#[tokio::test]
async fn a_member_of_a_federation_speaks_only_for_its_own_people() {
    let stage = Stage::with(&table(FEDERATION)).await;
    let mut browser = Browser::new();
    assert_refused(
        &choose(&stage, &mut browser, "https://evil.example.org/").await,
        "cannot be used here",
    );
    assert_refused(&choose(&stage, &mut browser, "").await, "cancelled");
    for (domain, eppn, says) in [
        ("a.edu", "rector@b.edu", "help@a.edu"),
        ("a.edu", "rector@b.edu@a.edu", "eduPersonPrincipalName"),
        ("a.edu", "rector", "Something is missing"),
        ("b.edu", "rector@b.edu", "could not accept"),
    ] {
        let away = choose(&stage, &mut browser, "https://a.edu/idp").await;
        assert_refused(
            &post(
                &stage,
                0,
                &mut browser,
                &response(domain, Some(&away), eppn),
            )
            .await,
            says,
        );
    }
    let away = choose(&stage, &mut browser, "https://b.edu/idp").await;
    let back = post(
        &stage,
        0,
        &mut browser,
        &response("b.edu", Some(&away), "rector@b.edu"),
    )
    .await;
    assert_eq!(stage.user(&back).await, "rector@b.edu");

    let own = browser.get(stage.node(0), "/cas/sp/metadata").await.body;
    for part in [
        &format!("Location=\"{BASE}/login/saml\""),
        "client_name=saml&amp;logoutendpoint=true",
        EPPN,
    ] {
        assert!(own.contains(part), "{part}: {own}");
    }
}

#[tokio::test]
async fn looked_up_metadata_counts_only_with_the_signature_of_the_federation() {
    let keys = format!(
        r#"{FEDERATION}, saml.metadata_url = "{{url}}/entities/{{0}}", saml.signer_file = "{{folder}}/sp.pem""#
    );
    let stage = Stage::with(&table(&keys)).await;
    let path = format!("/entities/{}", encode("https://a.edu/idp"));
    stage.will_answer(&path, 200, entity("a.edu"));
    for _ in 0..3 {
        assert_refused(
            &choose(&stage, &mut Browser::new(), "https://a.edu/idp").await,
            "could not accept",
        );
    }
    assert!(stage.why().contains("sign"), "{}", stage.why());
    assert!(stage.asked(&path).len() < 3);
}

#[tokio::test]
async fn metadata_is_fetched_again_for_an_unknown_key() {
    let stage = Stage::with(&table(&format!(
        r#"{ONE}, saml.metadata_url = "{{url}}/metadata""#
    )))
    .await;
    let [old, new] = ["b.edu", "a.edu"].map(|domain| key_of(domain).certificate().base64());
    stage.will_answer("/metadata", 200, entity("a.edu").replace(&new, &old));
    let mut browser = Browser::new();
    let away = stage.leave(&mut browser, "saml", LOGIN).await;
    stage.will_answer("/metadata", 200, entity("a.edu"));
    let back = post(
        &stage,
        0,
        &mut browser,
        &response("a.edu", Some(&away), "ada@a.edu"),
    )
    .await;
    assert_eq!(stage.user(&back).await, "ada@a.edu");
    assert_eq!(
        browser
            .get(stage.node(0), "/cas/sp/idp/metadata")
            .await
            .body,
        entity("a.edu")
    );
}

#[tokio::test]
async fn signing_out_goes_both_ways_with_signed_messages() {
    let stage = Stage::with(&table(&format!(r#"{FEDERATION}, sign_out = "always""#))).await;
    let signed_in = async || {
        let mut browser = Browser::new();
        let away = choose(&stage, &mut browser, "https://a.edu/idp").await;
        post(
            &stage,
            0,
            &mut browser,
            &response("a.edu", Some(&away), "ada@a.edu"),
        )
        .await;
        browser
    };
    let there = signed_in().await.get(stage.node(0), "/cas/logout").await;
    let ours = LogoutRequest::read(&sent(&there)).unwrap();
    assert_eq!(
        (ours.name_id.value, ours.session_indexes),
        (subject().value, vec!["_session".to_owned()])
    );

    let mut browser = signed_in().await;
    for (domain, signer, stays) in [
        ("a.edu", None, true),
        ("a.edu", Some("b.edu"), true),
        ("b.edu", Some("b.edu"), true),
        ("a.edu", Some("a.edu"), false),
    ] {
        let request = LogoutRequest {
            header: header(domain, LOGOUT),
            not_on_or_after: None,
            name_id: subject(),
            session_indexes: vec!["_session".to_owned()],
            signed: false,
        };
        let key = signer.map(key_of);
        let url = binding::redirect::url(
            LOGOUT,
            Kind::Request,
            request.write().text(),
            Some("r"),
            key.as_ref(),
        );
        let answer = browser.get(stage.node(0), &url.unwrap()).await;
        assert_eq!(
            stage.is_signed_in(&mut browser, 0).await,
            stays,
            "{domain}, {signer:?}"
        );
        if !stays {
            assert_eq!(
                LogoutResponse::read(&sent(&answer)).unwrap().status,
                Status::SUCCESS
            );
            assert_eq!(parameter(&answer, "RelayState").as_deref(), Some("r"));
        }
    }
}
