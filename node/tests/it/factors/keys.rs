//! Tests the management of security keys on the account page.

#[expect(dead_code, reason = "shared with another crate's WebAuthn tests")]
#[path = "../../../factors/tests/webauthn/key.rs"]
pub(crate) mod key;

use std::iter;

use key::{Signer, SoftAuthenticator};

use super::{
    ACCOUNT, CASUSER, PUBLIC_URL, enroll_totp, mfa_record, open_account_page, submit_account_form,
    submit_login_form, submit_password,
};
use crate::util::cas_fixture::between;
use crate::util::cluster::TestNode;
use crate::util::sites::{browser, follow, hidden_field};
use crate::util::{Browser, ClusterOptions, TestCluster, TestResponse};

async fn start_cluster(services: Vec<&'static str>) -> TestCluster {
    let options = ClusterOptions {
        settings: vec![PUBLIC_URL, ("factors.key_host", "example.edu")],
        services,
        ..ClusterOptions::default()
    };
    TestCluster::start(1, options).await
}

/// Returns an unregistered key whose credential id is derived from `number`.
pub(super) fn new_key(number: u8) -> SoftAuthenticator {
    let mut key = SoftAuthenticator::new(Signer::es256());
    key.id = vec![number; 32];
    key
}

/// Extracts the WebAuthn options from a page.
pub(crate) fn webauthn_options(page: &TestResponse) -> String {
    let options = between(&page.body, "data-options=\"", "\"");
    let options = options.unwrap_or_else(|| panic!("no WebAuthn options: {page:?}"));
    options.replace("&quot;", "\"")
}

/// Submits a key's registration response to the form in `prompt`.
pub(super) async fn confirm_registration(
    browser: &mut Browser,
    node: &TestNode,
    prompt: &TestResponse,
    response: &str,
) -> TestResponse {
    let sealed = hidden_field(prompt, "<form", "sealed").to_owned();
    let fields = [("sealed", &*sealed), ("answer", response), ("name", "Blue")];
    submit_account_form(browser, node, (prompt, "/key-confirm"), &fields).await
}

#[tokio::test]
async fn key_is_registered_once_and_authenticates() {
    let cluster = start_cluster(vec![]).await;
    let node = &cluster.nodes[0];
    let (mut jane, page) = open_account_page(node, CASUSER, None).await;
    assert!(page.body.contains("No key yet."), "{}", page.body);
    let prompt = submit_account_form(&mut jane, node, (&page, "/key"), &[]).await;
    let key = new_key(1);
    let response = key.create(&webauthn_options(&prompt));
    // A double click registers one key.
    for _ in 0..2 {
        let page = confirm_registration(&mut jane, node, &prompt, &response).await;
        assert!(page.body.contains("Blue is registered"), "{}", page.body);
        assert_eq!(super::recovery_codes(&page).len(), 10);
    }
    assert_eq!(mfa_record(node, "casuser").keys.len(), 1);
    let page = jane.get(&node.router, ACCOUNT).await;
    let codes = submit_account_form(&mut jane, node, (&page, "/codes"), &[]).await;
    assert!(codes.body.contains("We show these codes only now"));
    let second_prompt = submit_account_form(&mut jane, node, (&page, "/key"), &[]).await;
    let id = mfa_record(node, "casuser").keys[0].credential.id.clone();
    assert!(
        webauthn_options(&second_prompt).contains(&id),
        "the registered key must be listed in excludeCredentials"
    );

    let mut other_browser = browser();
    let (prompt, login) = submit_password(&mut other_browser, node, ACCOUNT, CASUSER).await;
    let response = key.get(&webauthn_options(&prompt));
    let attempt = hidden_field(&prompt, "<form", "attempt").to_owned();
    let fields = [
        ("attempt", &*attempt),
        ("answer", &*response),
        ("_eventId", "factor"),
    ];
    let response = submit_login_form(&mut other_browser, node, (&login, &prompt), &fields).await;
    let page = follow(&mut other_browser, &[&node.router], response).await;
    let fields = [("factor", &*id), ("name", "Red <1>")];
    let page = submit_account_form(&mut other_browser, node, (&page, "/rename"), &fields).await;
    assert!(page.body.contains("It is now called Red &lt;1&gt;."));
    let page =
        submit_account_form(&mut other_browser, node, (&page, "/remove"), &fields[..1]).await;
    assert!(page.body.contains("Red &lt;1&gt; is removed"));
    let remaining = mfa_record(node, "casuser");
    assert!(remaining.keys.is_empty() && remaining.recovery.is_empty());
    let events = cluster.audit_events(0).into_iter();
    let events = events.map(|event| event["what"].as_str().unwrap_or_default().to_owned());
    let key_events = events.filter(|detail| detail.starts_with("a security key: "));
    let key_events: Vec<_> = key_events.collect();
    assert_eq!(key_events.last().unwrap(), "a security key: Red <1>");
}

#[tokio::test]
async fn mismatched_registration_response_is_rejected() {
    let cluster = start_cluster(vec![]).await;
    let node = &cluster.nodes[0];
    let (mut jane, page) = open_account_page(node, CASUSER, None).await;
    let mut pages = Vec::new();
    for _ in 0..3 {
        pages.push(submit_account_form(&mut jane, node, (&page, "/key"), &[]).await);
    }
    let mismatch_message = "its answer does not belong to this page";
    let mut foreign = new_key(1);
    foreign.rp_id = "other.example".to_owned();
    let wrong_rp = foreign.create(&webauthn_options(&pages[0]));
    let wrong_challenge = new_key(1).create(&webauthn_options(&pages[1]));
    for response in ["", "{}", &wrong_rp, &wrong_challenge] {
        let page = confirm_registration(&mut jane, node, &pages[0], response).await;
        assert!(
            page.body.contains(mismatch_message),
            "{response}: {}",
            page.body
        );
    }
    // Submit the challenge of one session from another.
    let stale_message = "you have signed in again or added another key";
    let (mut other_session, other_page) = open_account_page(node, CASUSER, None).await;
    let other_page =
        submit_account_form(&mut other_session, node, (&other_page, "/key"), &[]).await;
    let sealed = hidden_field(&pages[0], "<form", "sealed").to_owned();
    let response = new_key(1).create(&webauthn_options(&pages[0]));
    let fields = [("sealed", &*sealed), ("answer", &response)];
    let result = submit_account_form(
        &mut other_session,
        node,
        (&other_page, "/key-confirm"),
        &fields,
    )
    .await;
    assert!(result.body.contains(stale_message), "{}", result.body);
    assert!(mfa_record(node, "casuser").keys.is_empty());
    // Both pages were opened before the first key was registered.
    for (page, message) in iter::zip(&pages[1..], ["Blue is registered", stale_message]) {
        let number = if message == stale_message { 3 } else { 2 };
        let response = new_key(number).create(&webauthn_options(page));
        let result = confirm_registration(&mut jane, node, page, &response).await;
        assert!(result.body.contains(message), "{}", result.body);
    }
    assert_eq!(mfa_record(node, "casuser").keys[0].credential.id.len(), 43);
    assert_eq!(mfa_record(node, "casuser").keys.len(), 1);
}

#[tokio::test]
async fn key_replaces_totp_only_if_services_accept_it() {
    let bank = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 9, "name": "Bank",
        "serviceId": "^https://bank\\.example\\.edu/.*", "multifactorPolicy": {
        "@class": "org.apereo.cas.services.DefaultRegisteredServiceMultifactorPolicy",
        "multifactorAuthenticationProviders": ["java.util.HashSet", ["mfa-gauth"]]}}"#;
    for (services, is_totp_removable) in [(vec![], true), (vec![bank], false)] {
        let cluster = start_cluster(services).await;
        let node = &cluster.nodes[0];
        let mut phone = enroll_totp(node, "casuser", "Phone").await;
        let (mut jane, page) = open_account_page(node, CASUSER, Some(&mut phone)).await;
        for number in 0..20 {
            let prompt = submit_account_form(&mut jane, node, (&page, "/key"), &[]).await;
            let response = new_key(number).create(&webauthn_options(&prompt));
            confirm_registration(&mut jane, node, &prompt, &response).await;
        }
        let page = submit_account_form(&mut jane, node, (&page, "/key"), &[]).await;
        assert!(page.body.contains("cannot add any more of these"));
        assert_eq!(
            page.body.contains("It does not accept a"),
            !is_totp_removable
        );
        let stored = mfa_record(node, "casuser");
        assert_eq!(stored.keys.len(), 20);
        for (id, is_removed) in [
            (&stored.totp[0].id, is_totp_removable),
            (&stored.keys[0].credential.id, true),
        ] {
            let fields = [("factor", &**id)];
            let page = submit_account_form(&mut jane, node, (&page, "/remove"), &fields).await;
            assert_eq!(
                page.body.contains("is removed"),
                is_removed,
                "{}",
                page.body
            );
        }
    }
}
