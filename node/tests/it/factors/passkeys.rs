//! Tests the registration of passkeys and login with them.

use std::sync::Arc;

use castor_proto::ticket::Principal;
use castor_services::authn_context::AUTHN_CONTEXTS;
use castor_sso::factors::MfaRecord;
use castor_user::{FactorProof, LoginMethod, User, UserName};
use serde_json::{Value, json};

use super::keys::key::{SoftAuthenticator, USER_PRESENT, USER_VERIFIED};
use super::keys::{confirm_registration, new_key, webauthn_options};
use super::ownership::MockDirectory;
use super::resets::reset_mfa;
use super::{
    ACCOUNT, CASUSER, PROFESSOR, PUBLIC_URL, mfa_record, open_account_page, submit_account_form,
    submit_login_form, submit_password,
};
use crate::util::cas_fixture::between;
use crate::util::cluster::{TestNode, wait_until};
use crate::util::operators::AdminCaller;
use crate::util::sites::{browser, follow, hidden_field};
use crate::util::{Browser, ClusterOptions, TestCluster, TestResponse};

const LOGIN: &str = "/cas/login";
const BANK_LOGIN: &str = "/cas/login?service=https%3A%2F%2Fbank.example.edu%2F";
const VAULT_LOGIN: &str = "/cas/login?service=https%3A%2F%2Fvault.example.edu%2F";
const SERVICES: [&str; 2] = [
    r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 9, "name": "Bank",
    "serviceId": "^https://bank\\.example\\.edu/.*", "multifactorPolicy": {
    "@class": "org.apereo.cas.services.DefaultRegisteredServiceMultifactorPolicy",
    "multifactorAuthenticationProviders": ["java.util.HashSet", ["mfa-webauthn"]]}}"#,
    r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 10, "name": "Vault",
    "serviceId": "^https://vault\\.example\\.edu/.*", "passwordlessPolicy": {
    "@class": "org.apereo.cas.services.DefaultRegisteredServicePasswordlessPolicy", "enabled": false}}"#,
];
const UNKNOWN_PASSKEY: &str = "This passkey does not work here";

pub(super) async fn start_cluster_allowing(
    allowed: &'static str,
    settings: &[(&'static str, &'static str)],
) -> (TestCluster, Arc<MockDirectory>) {
    let directory = Arc::new(MockDirectory::default());
    let mut options = ClusterOptions {
        settings: vec![
            PUBLIC_URL,
            ("factors.key_host", "example.edu"),
            ("authn.throttle.user_failures", "50"),
        ],
        services: SERVICES.to_vec(),
        authenticators: vec![Arc::clone(&directory) as _],
        ..ClusterOptions::default()
    };
    options.settings.extend(settings);

    let cluster = TestCluster::start(1, options).await;
    cluster.nodes[0]
        .apply_settings(&[("passkeys.allowed", allowed)])
        .await;
    (cluster, directory)
}

async fn start_cluster() -> (TestCluster, Arc<MockDirectory>) {
    start_cluster_allowing(r#"["*"]"#, &[]).await
}

/// Registers a key with a PIN on the account page, as a passkey or as a second factor.
pub(crate) async fn register_key(
    node: &TestNode,
    user: (&str, &str),
    number: u8,
    passkey: &str,
) -> (SoftAuthenticator, Browser) {
    let (mut jane, page) = open_account_page(node, user, None).await;
    let prompt =
        submit_account_form(&mut jane, node, (&page, "/key"), &[("passkey", passkey)]).await;
    let mut key = new_key(number);
    key.flags = USER_PRESENT | USER_VERIFIED;
    let result = confirm_registration(
        &mut jane,
        node,
        &prompt,
        &key.create(&webauthn_options(&prompt)),
    )
    .await;
    assert!(
        result.body.contains("Blue is registered"),
        "{}",
        result.body
    );
    let handle = mfa_record(node, user.0).handle;
    let byte = |offset| u8::from_str_radix(&handle[offset..offset + 2], 16).unwrap();
    key.user_handle = Some((0..handle.len()).step_by(2).map(byte).collect());
    (key, jane)
}

pub(crate) async fn register_passkey(
    node: &TestNode,
    user: (&str, &str),
    number: u8,
) -> SoftAuthenticator {
    register_key(node, user, number, "true").await.0
}

/// Extracts the WebAuthn request options that the login page's script reads.
fn request_options(page: &TestResponse) -> &str {
    let options = between(&page.body, "application/json\">", "</script>");
    options.unwrap_or_else(|| panic!("the page offers no passkey login: {page:?}"))
}

/// Returns the form value that the login page's script would submit.
fn sign_challenge(page: &TestResponse, key: &SoftAuthenticator) -> String {
    let timestamp = between(&page.body, "data-date=\"", "\"").unwrap();
    format!("{timestamp}.{}", key.get(request_options(page)))
}

async fn submit_assertion(
    browser: &mut Browser,
    node: &TestNode,
    form: (&str, &TestResponse),
    assertion: &str,
) -> TestResponse {
    let fields = [("passkey", assertion), ("_eventId", "submit")];
    submit_login_form(browser, node, form, &fields).await
}

pub(crate) async fn log_in_with_passkey(
    browser: &mut Browser,
    node: &TestNode,
    login: &str,
    key: &SoftAuthenticator,
) -> TestResponse {
    let page = browser.get(&node.router, login).await;
    submit_assertion(browser, node, (login, &page), &sign_challenge(&page, key)).await
}

/// Asserts that `key` gets no session, and that the page shows `message` and the password form.
async fn assert_rejected(node: &TestNode, key: &SoftAuthenticator, message: &str) {
    let response = log_in_with_passkey(&mut browser(), node, LOGIN, key).await;
    assert!(response.tgc().is_none(), "{response:?}");
    let offers_password = response.body.contains("id=\"password\"");
    assert!(
        offers_password && response.body.contains(message),
        "{}",
        response.body
    );
}

/// Logs in to the bank service with `key` and returns the validation result.
async fn validate_bank_login(node: &TestNode, key: &SoftAuthenticator) -> Value {
    let response = log_in_with_passkey(&mut browser(), node, BANK_LOGIN, key).await;
    let ticket = response.ticket().unwrap_or_else(|| panic!("{response:?}"));
    let path = BANK_LOGIN.replace("login", "p3/serviceValidate");
    let path = format!("{path}&ticket={ticket}&format=JSON&renew=true");
    let body = browser().get(&node.router, &path).await.body;
    serde_json::from_str::<Value>(&body).unwrap()["serviceResponse"]["authenticationSuccess"].take()
}

#[tokio::test]
async fn passkey_satisfies_password_and_mfa() {
    let (cluster, _) = start_cluster().await;
    let node = &cluster.nodes[0];
    let key = register_passkey(node, CASUSER, 1).await;
    let validation = validate_bank_login(node, &key).await;
    assert_eq!(validation["user"], "casuser", "{validation}");
    let text = validation.to_string();
    assert!(
        text.contains("mfa-webauthn") && !text.contains("castorPasskey"),
        "{text}"
    );
    let is_recorded = || mfa_record(node, "casuser").keys[0].last_used.is_some();
    wait_until("the last use is recorded", is_recorded).await;
    // The password alone is still not enough.
    let (prompt, _) = submit_password(&mut browser(), node, BANK_LOGIN, CASUSER).await;
    assert!(prompt.body.contains("data-webauthn=\"get\""), "{prompt:?}");
}

#[tokio::test]
async fn passkeys_add_at_most_one_kilobyte_to_login_page() {
    let (cluster, _) = start_cluster_allowing("[]", &[]).await;
    let node = &cluster.nodes[0];
    let disabled = browser().get(&node.router, LOGIN).await.body;
    assert!(
        !disabled.contains("passkey") && !disabled.contains("webauthn"),
        "{disabled}"
    );
    node.apply_settings(&[("passkeys.allowed", r#"["*"]"#)])
        .await;
    let enabled = browser().get(&node.router, LOGIN).await.body;
    assert!(
        enabled.contains("autocomplete=\"username webauthn\""),
        "{enabled}"
    );
    assert!(
        enabled.len() - disabled.len() <= 1024,
        "{}",
        enabled.len() - disabled.len()
    );
    let script = enabled
        .split('"')
        .find(|part| part.contains("/passkey"))
        .unwrap();
    let script = browser().get(&node.router, script).await;
    assert!(script.status == 200 && script.body.len() <= 2048);
}

#[tokio::test]
async fn invalid_assertions_are_rejected() {
    let (cluster, _) = start_cluster().await;
    let node = &cluster.nodes[0];
    let mut key = register_passkey(node, CASUSER, 1).await;
    let other = register_passkey(node, PROFESSOR, 2).await;
    let own_handle = key.user_handle.clone();
    for handle in [other.user_handle, None, Some(vec![]), Some(vec![7; 65])] {
        key.user_handle = handle;
        assert_rejected(node, &key, UNKNOWN_PASSKEY).await;
    }
    key.user_handle = own_handle;
    for data in [
        json!({"origin": "https://sso.example.edu.example.org"}),
        json!({"crossOrigin": true}),
        json!({"type": "webauthn.create"}),
        json!({"challenge": "AAAA"}),
    ] {
        key.client_data = data;
        assert_rejected(node, &key, UNKNOWN_PASSKEY).await;
    }
    key.client_data = json!({});
    key.rp_id = "example.org".to_owned();
    assert_rejected(node, &key, UNKNOWN_PASSKEY).await;
    key.rp_id = "example.edu".to_owned();
    key.flags = USER_PRESENT;
    assert_rejected(node, &key, UNKNOWN_PASSKEY).await;
    key.flags |= USER_VERIFIED;
    let mut jane = browser();
    let page = jane.get(&node.router, LOGIN).await;
    for text in [".", "1.{}", "18446744073709551615.[]", "é"] {
        let response = submit_assertion(&mut jane, node, (LOGIN, &page), text).await;
        assert!(
            response.tgc().is_none() && response.body.contains(UNKNOWN_PASSKEY),
            "{text}"
        );
    }
    assert_eq!(validate_bank_login(node, &key).await["user"], "casuser");
}

#[tokio::test]
async fn assertion_is_single_use_and_bound_to_page_and_origin() {
    let (cluster, _) = start_cluster().await;
    let node = &cluster.nodes[0];
    let key = register_passkey(node, CASUSER, 1).await;
    let mut jane = browser();
    let page = jane.get(&node.router, LOGIN).await;
    let text = sign_challenge(&page, &key);
    let mut victim = Browser::new().with_header("sec-fetch-site", "cross-site");
    assert!(
        submit_assertion(&mut victim, node, (LOGIN, &page), &text)
            .await
            .tgc()
            .is_none()
    );
    let other = jane.get(&node.router, BANK_LOGIN).await;
    assert!(
        submit_assertion(&mut jane, node, (BANK_LOGIN, &other), &text)
            .await
            .tgc()
            .is_none()
    );
    assert!(
        submit_assertion(&mut jane, node, (LOGIN, &page), &text)
            .await
            .tgc()
            .is_some()
    );
    // The timestamp is part of the single-use claim, so altering it must not allow a replay.
    let (timestamp, rest) = text.split_once('.').unwrap();
    let timestamp: u64 = timestamp.parse().unwrap();
    for timestamp in [
        timestamp,
        timestamp + 1,
        timestamp - 3_600_000,
        timestamp + 3_600_000,
    ] {
        let replay = submit_assertion(
            &mut browser(),
            node,
            (LOGIN, &page),
            &format!("{timestamp}.{rest}"),
        )
        .await;
        assert!(replay.tgc().is_none(), "{replay:?}");
    }
}

#[tokio::test]
async fn passkey_is_bound_to_account_id() {
    let (cluster, directory) = start_cluster().await;
    let node = &cluster.nodes[0];
    directory.set(&[("doe", "1")]);
    let key = register_passkey(node, ("doe", "any"), 1).await;
    for (entries, message) in [
        (&[("doe", "2")][..], UNKNOWN_PASSKEY),
        (&[("doe", "other:1")], UNKNOWN_PASSKEY),
        (&[("doe", "")], UNKNOWN_PASSKEY),
        (&[("doe", "disabled")], "role=\"alert\""),
        (&[], UNKNOWN_PASSKEY),
    ] {
        directory.set(entries);
        assert_rejected(node, &key, message).await;
    }
    directory.set(&[("doe", "2"), ("smith", "1")]);
    directory.set_unavailable(true);
    assert_rejected(node, &key, "could not check your passkey just now").await;
    directory.set_unavailable(false);
    // The second time, the record has moved.
    for _ in 0..2 {
        assert_eq!(validate_bank_login(node, &key).await["user"], "smith");
    }
    assert!(mfa_record(node, "doe").keys.is_empty());
}

#[tokio::test]
async fn reset_after_rename_revokes_passkey() {
    let (cluster, directory) = start_cluster().await;
    let node = &cluster.nodes[0];
    directory.set(&[("doe", "1")]);
    let key = register_passkey(node, ("doe", "any"), 1).await;
    directory.set(&[("smith", "1")]);
    reset_mfa(node, AdminCaller::Socket, "smith").await;
    assert_rejected(node, &key, UNKNOWN_PASSKEY).await;
}

#[test]
fn passkey_satisfies_expected_authn_contexts() {
    let mut user = User::decode(Principal {
        id: "doe".to_owned(),
        attributes: vec![],
    });
    user.login.method = LoginMethod::Passkey { is_expired: false };
    // An additional factor or a trusted browser does not change which contexts are satisfied.
    for (factor, proof) in [
        ("mfa-webauthn", FactorProof::Presented),
        ("mfa-gauth", FactorProof::TrustedBrowser),
    ] {
        user.login.set_factor(factor, proof);
        let unsatisfied = AUTHN_CONTEXTS
            .iter()
            .filter(|context| !context.is_satisfied_by(&user));
        let unsatisfied = unsatisfied.filter_map(|context| context.class.rsplit(':').next());
        assert_eq!(Vec::from_iter(unsatisfied), ["TimeSyncToken", "Password"]);
    }
}

#[tokio::test]
#[ignore = "stores a thousand records; run by `make clients`"]
async fn thousand_disabled_or_reassigned_accounts_are_rejected() {
    let (cluster, directory) = start_cluster().await;
    let node = &cluster.nodes[0];
    let mut key = register_passkey(node, CASUSER, 1).await;
    let (factors, template) = (&node.sso.factors, mfa_record(node, "casuser"));
    for number in 0..1000_u128 {
        let name: &str = format!("person{number}").leak();
        let populate = |record: &mut MfaRecord| {
            record.owner = format!("campus:{name}");
            record.handle = format!("{number:032x}");
            record.keys.clone_from(&template.keys);
            true
        };
        factors
            .update(&UserName::from_stored(name), name, populate)
            .await
            .unwrap();
        key.user_handle = Some(number.to_be_bytes().to_vec());
        directory.set(&[(name, name)]);
        assert_eq!(validate_bank_login(node, &key).await["user"], name);
        directory.set(&[(name, if number % 2 == 0 { "disabled" } else { "heir" })]);
        assert_rejected(node, &key, "role=\"alert\"").await;
    }
}

#[tokio::test]
async fn duplicate_user_handle_is_rejected() {
    let (cluster, _) = start_cluster().await;
    let node = &cluster.nodes[0];
    let key = register_passkey(node, CASUSER, 1).await;
    let (factors, template) = (&node.sso.factors, mfa_record(node, "casuser"));
    let copy = |record: &mut MfaRecord| {
        record.handle.clone_from(&template.handle);
        record.keys.clone_from(&template.keys);
        true
    };
    factors
        .update(&UserName::from_stored("professor"), "ada", copy)
        .await
        .unwrap();
    assert_rejected(node, &key, UNKNOWN_PASSKEY).await;
}

#[tokio::test]
async fn removal_reset_and_setting_revoke_passkey() {
    let (cluster, _) = start_cluster().await;
    let node = &cluster.nodes[0];
    let (key, mut jane) = register_key(node, CASUSER, 1, "true").await;
    let other = register_passkey(node, PROFESSOR, 2).await;
    node.apply_settings(&[("passkeys.allowed", r#"["memberOf=staff"]"#)])
        .await;
    assert_rejected(node, &other, "This time we need your password").await;
    assert_eq!(validate_bank_login(node, &key).await["user"], "casuser");
    node.apply_settings(&[("passkeys.allowed", r#"["*"]"#)])
        .await;
    reset_mfa(node, AdminCaller::Socket, "professor").await;
    assert_rejected(node, &other, UNKNOWN_PASSKEY).await;

    jane.get(&node.router, "/cas/logout").await;
    log_in_with_passkey(&mut jane, node, LOGIN, &key).await;
    let redirect = jane.get(&node.router, ACCOUNT).await;
    let page = follow(&mut jane, &[&node.router], redirect).await;
    // The bank service requires a key, so add another before removing the first.
    let prompt = submit_account_form(&mut jane, node, (&page, "/key"), &[]).await;
    let page = confirm_registration(
        &mut jane,
        node,
        &prompt,
        &new_key(3).create(&webauthn_options(&prompt)),
    )
    .await;
    let id = mfa_record(node, "casuser").keys[0].credential.id.clone();
    let page = submit_account_form(&mut jane, node, (&page, "/remove"), &[("factor", &id)]).await;
    assert!(page.body.contains("Blue is removed"), "{}", page.body);
    assert!(
        page.body.contains("allAcceptedCredentialIds"),
        "{}",
        page.body
    );
    assert_rejected(node, &key, UNKNOWN_PASSKEY).await;
}

#[tokio::test]
async fn security_key_becomes_passkey_only_by_opt_in() {
    let (cluster, _) = start_cluster().await;
    let node = &cluster.nodes[0];
    let (key, _) = register_key(node, CASUSER, 1, "false").await;
    assert_rejected(node, &key, "only together with your password").await;
    let mut jane = browser();
    let (prompt, login) = submit_password(&mut jane, node, ACCOUNT, CASUSER).await;
    let (attempt, response) = (
        hidden_field(&prompt, "<form", "attempt"),
        key.get(&webauthn_options(&prompt)),
    );
    let fields = [
        ("attempt", attempt),
        ("answer", &response),
        ("_eventId", "factor"),
    ];
    let response = submit_login_form(&mut jane, node, (&login, &prompt), &fields).await;
    let page = follow(&mut jane, &[&node.router], response).await;
    let id = mfa_record(node, "casuser").keys[0].credential.id.clone();
    let passwordless = |value| [("factor", &*id), ("alone", value)];
    let page = submit_account_form(&mut jane, node, (&page, "/alone"), &passwordless("true")).await;
    assert!(
        page.body.contains("now works without your password"),
        "{}",
        page.body
    );

    // A session that began with a passkey can turn passwordless use off, but not on.
    let mut jane = browser();
    assert!(
        log_in_with_passkey(&mut jane, node, LOGIN, &key)
            .await
            .tgc()
            .is_some()
    );
    let redirect = jane.get(&node.router, ACCOUNT).await;
    let page = follow(&mut jane, &[&node.router], redirect).await;
    let page =
        submit_account_form(&mut jane, node, (&page, "/alone"), &passwordless("false")).await;
    let page = submit_account_form(&mut jane, node, (&page, "/alone"), &passwordless("true")).await;
    assert!(page.body.contains("id=\"password\"") && !page.body.contains("data-date"));
    assert_rejected(node, &key, "only together with your password").await;
}

#[tokio::test]
async fn service_can_require_password_or_renew() {
    let (cluster, _) = start_cluster().await;
    let node = &cluster.nodes[0];
    let key = register_passkey(node, CASUSER, 1).await;
    let other = register_passkey(node, PROFESSOR, 2).await;
    let mut jane = browser();
    let plain = jane.get(&node.router, LOGIN).await;
    let retargeted = submit_assertion(
        &mut jane,
        node,
        (VAULT_LOGIN, &plain),
        &sign_challenge(&plain, &key),
    )
    .await;
    assert!(retargeted.ticket().is_none(), "{retargeted:?}");
    assert!(
        log_in_with_passkey(&mut jane, node, LOGIN, &key)
            .await
            .tgc()
            .is_some()
    );
    let page = jane.get(&node.router, VAULT_LOGIN).await;
    assert!(page.body.contains("id=\"password\"") && !page.body.contains("data-date"));
    let gateway = jane
        .get(&node.router, &format!("{VAULT_LOGIN}&gateway=true"))
        .await;
    assert!(gateway.status.is_redirection() && gateway.ticket().is_none());
    let stricter = "/cas/login?service=https%3A%2F%2Fportal.example.edu%2F&authn_method=mfa-gauth";
    let response = jane.get(&node.router, stricter).await;
    assert!(
        response.ticket().is_none(),
        "a passkey does not satisfy a TOTP requirement: {response:?}"
    );

    let renew = format!("{BANK_LOGIN}&renew=true");
    let page = jane.get(&node.router, &renew).await;
    for (name, is_listed) in [("casuser", true), ("professor", false)] {
        let id = &mfa_record(node, name).keys[0].credential.id;
        assert_eq!(request_options(&page).contains(id), is_listed, "{name}");
    }
    let foreign_key = SoftAuthenticator {
        user_handle: None,
        ..other
    };
    assert!(
        log_in_with_passkey(&mut jane, node, &renew, &foreign_key)
            .await
            .ticket()
            .is_none()
    );
    let own_key = SoftAuthenticator {
        user_handle: None,
        ..key
    };
    assert!(
        log_in_with_passkey(&mut jane, node, &renew, &own_key)
            .await
            .ticket()
            .is_some()
    );
}

#[tokio::test]
async fn passkey_is_offered_once_and_not_on_shared_networks() {
    let (cluster, _) = start_cluster().await;
    let node = &cluster.nodes[0];
    let portal = "/cas/login?service=https%3A%2F%2Fportal.example.edu%2F";
    let html_browser = || browser().with_header("accept", "text/html,*/*");
    let mut jane = html_browser();
    let (offer, _) = submit_password(&mut jane, node, portal, CASUSER).await;
    assert!(offer.tgc().is_some() && offer.body.contains("Sign in faster next time"));
    let fields = [("_eventId", hidden_field(&offer, "<form", "_eventId"))];
    let continued = submit_login_form(&mut jane, node, (portal, &offer), &fields).await;
    assert!(continued.ticket().is_some(), "{continued:?}");
    jane.get(&node.router, "/cas/logout").await;
    for mut client in [jane, browser()] {
        let (response, _) = submit_password(&mut client, node, portal, CASUSER).await;
        assert!(response.ticket().is_some(), "{response:?}");
    }
    node.apply_settings(&[("passkeys.shared_networks", r#"["127.0.0.0/8"]"#)])
        .await;
    let mut jane = html_browser();
    let (response, _) = submit_password(&mut jane, node, portal, CASUSER).await;
    assert!(response.ticket().is_some(), "{response:?}");
    let (mut jane, page) = open_account_page(node, CASUSER, None).await;
    let page = submit_account_form(&mut jane, node, (&page, "/key"), &[("passkey", "true")]).await;
    assert!(
        page.body.contains("Passkeys cannot be created here"),
        "{}",
        page.body
    );
}

#[tokio::test]
async fn registration_without_user_verification_is_rejected() {
    let (cluster, _) = start_cluster().await;
    let node = &cluster.nodes[0];
    let (mut jane, page) = open_account_page(node, CASUSER, None).await;
    let prompt =
        submit_account_form(&mut jane, node, (&page, "/key"), &[("passkey", "true")]).await;
    let mut key = new_key(1);
    key.flags = USER_PRESENT;
    let result = confirm_registration(
        &mut jane,
        node,
        &prompt,
        &key.create(&webauthn_options(&prompt)),
    )
    .await;
    assert!(
        result.body.contains("did not ask for a PIN"),
        "{}",
        result.body
    );
    assert!(cluster.audit_text(0).contains("key_not_registered"));
}

#[tokio::test]
async fn long_credential_ids_fit_or_report_full_record() {
    let (cluster, _) = start_cluster().await;
    let node = &cluster.nodes[0];
    let (mut jane, page) = open_account_page(node, CASUSER, None).await;
    for number in 1..=20 {
        let prompt = submit_account_form(&mut jane, node, (&page, "/key"), &[]).await;
        let mut key = new_key(number);
        key.id = vec![number; 1_023];
        let result = confirm_registration(
            &mut jane,
            node,
            &prompt,
            &key.create(&webauthn_options(&prompt)),
        )
        .await;
        if mfa_record(node, CASUSER.0).keys.len() < usize::from(number) {
            assert!(
                number > 5 && result.body.contains("Remove one first"),
                "{number}: {}",
                result.body
            );
            break;
        }
    }
}
