//! What operators get for an application.

use super::applications::{APPLICATIONS, Application};
use super::*;
use crate::definition::Report;
use castor_api::oidc::OidcAddresses;
use castor_user::AccountId;

fn made(name: &str, uris: &[&str], is_public: bool) -> RegisteredService {
    let uris: Vec<String> = uris.iter().map(|uri| (*uri).to_owned()).collect();
    let mut document = begin(7);
    document["name"] = json!(name);
    document["serviceId"] = json!(pattern_of(&uris));
    identify(&mut document, is_public, &Rng::seeded(1));
    document["attributeReleasePolicy"] = release(&["groups".to_owned()]);
    assert_eq!(uris_of(&pattern_of(&uris)), Some(uris));
    let mut report = Report::default();
    let service = RegisteredService::read(&document.to_string(), &mut report);
    assert_eq!((&*report.errors, &*report.warnings), (&[][..], &[][..]));
    service.unwrap()
}

#[test]
fn a_new_definition_is_for_exactly_its_addresses() {
    let uris = [
        "https://wiki.example.org/cb?a=b+c",
        "https://w2.example.org/cb",
    ];
    let service = made("Das Wiki (neu)", &uris, false);
    for uri in uris {
        assert!(service.takes_redirect_uri(uri), "{uri}");
        assert!(!service.takes_redirect_uri(&format!("{uri}/x")), "{uri}");
    }
    assert!(!service.takes_redirect_uri("https://wikixexample.org/cb?a=b+c"));
    let client = client(&service).unwrap();
    assert_eq!(client.redirect_uris, uris);
    assert!(
        client.client_id.starts_with("das-wiki-neu-"),
        "{}",
        client.client_id
    );
    let secret = client.client_secret.unwrap();
    assert_eq!(secret.len(), SECRET);
    assert!(
        secret.bytes().all(|b| b.is_ascii_alphanumeric()),
        "{secret}"
    );
    assert_eq!(client.token_endpoint_auth_method, "client_secret_basic");
}

#[test]
fn a_new_application_learns_what_it_asks_for_and_what_it_was_given() {
    use castor_oidc::claims::Names;
    let attributes = [
        ("mail", "c@x.edu"),
        ("memberOf", "staff"),
        ("telephoneNumber", "1"),
    ];
    let mut person = crate::testing::stored_user(
        "casuser",
        attributes
            .map(|(name, value)| (name.to_owned(), vec![value.to_owned()]))
            .to_vec(),
    );
    let service = made("Wiki", &["https://wiki.example.org/cb"], false);
    person.login.account_id = AccountId::NotSupported;
    let scopes = ["openid", "email", "phone"].map(str::to_owned);
    let told = service.tell(&person, &scopes, &Names::default()).unwrap();
    let expected = json!({ "email": "c@x.edu", "email_verified": false, "groups": ["staff"] });
    assert_eq!(
        (told.subject.as_str(), json!(told.claims)),
        ("casuser", expected)
    );
}

#[test]
fn programs_on_phones_and_in_browsers_have_no_secret() {
    for (uri, is_public) in [
        ("org.example.app:/cb", false),
        ("https://spa.example.org/", true),
        ("http://127.0.0.1/cb", true),
    ] {
        let service = made("App", &[uri], is_public);
        assert!(service.takes_redirect_uri(uri), "{uri}");
        let client = client(&service).unwrap();
        assert_eq!(client.token_endpoint_auth_method, "none", "{uri}");
        assert_eq!(client.client_secret, None, "{uri}");
    }
}

#[test]
fn bad_addresses_are_refused_with_a_remedy() {
    for (uri, says) in [
        ("http://wiki.example.org/cb", "use https"),
        ("HTTP://wiki.example.org/cb", "use https"),
        ("http://[2001:db8::1]/cb", "use https"),
        ("https://wiki.example.org/*", "list each URI in full"),
        ("https://*.example.org/cb", "list each URI in full"),
        ("https://wiki.example.org/cb#x", "leave out the #"),
        ("https:///cb", "copy it from the application"),
        ("wiki.example.org", "copy it from the application"),
        ("javascript:alert(1)", "copy it from the application"),
        ("https://wiki.example.org/a/../b", "without . and .."),
        ("https://wiki.example.org/ä", "percent-encode"),
    ] {
        let error = check(uri).unwrap_err().to_string();
        assert!(error.contains(says), "{uri}: {error}");
    }
    for uri in [
        "https://wiki.example.org/cb",
        "http://localhost:3000/cb",
        "http://[::1]/cb",
        "http://10.1.2.3/cb",
        "http://wiki/cb",
        "org.example.app:/cb",
    ] {
        assert_eq!(check(uri), Ok(()), "{uri}");
    }
}

#[test]
fn each_application_gets_every_value_in_its_own_words() {
    let base = "https://sso.example.org/cas/oidc";
    let provider = OidcAddresses {
        issuer: base.to_owned(),
        authorization_endpoint: format!("{base}/oidcAuthorize"),
        token_endpoint: format!("{base}/oidcAccessToken"),
        userinfo_endpoint: format!("{base}/oidcProfile"),
        ..OidcAddresses::default()
    };
    for one in &APPLICATIONS {
        assert!(std::ptr::eq(Application::find(one.name).unwrap(), one));
        let uris = one.redirect_uris(&format!("{}/", one.example));
        uris.iter().for_each(|uri| assert_eq!(check(uri), Ok(())));
        assert_eq!(
            one.redirect_uris(&uris[0]),
            uris[..1],
            "as the application shows it"
        );
        let uris: Vec<&str> = uris.iter().map(String::as_str).collect();
        let mut client = client(&made(one.title, &uris, false)).unwrap();
        let text = one.settings(&client, &provider).unwrap();
        let secret = client.client_secret.take().unwrap();
        for value in [base, &*client.client_id, &*secret] {
            assert!(text.contains(value), "{value}: {text}");
        }
        assert!(
            !text.contains("{issuer}") && !text.contains("_endpoint}"),
            "{text}"
        );
        let without = one.settings(&client, &provider).unwrap();
        assert_eq!(without, text.replace(&secret, "CLIENT-SECRET"));
        // It would end the text of the application.
        client.client_id = "a\", x: \"b".to_owned();
        assert_eq!(one.settings(&client, &provider), None);
    }
}
