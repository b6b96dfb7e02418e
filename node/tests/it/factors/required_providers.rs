//! Tests that `factors.required_for` accepts only the factors in `factors.required_providers`.

use super::keys::{new_key, webauthn_options};
use super::resets::reset_mfa;
use super::{
    ACCOUNT, CASUSER, PROFESSOR, PUBLIC_URL, enroll_totp, mfa_record, save_codes, start_cluster,
    submit_account_form, submit_code, submit_login_form, submit_password,
};
use crate::util::duo::MockDuo;
use crate::util::operators::AdminCaller;
use crate::util::sites::{browser, follow, hidden_field};
use crate::util::{Browser, TestNode, TestResponse};

const LOGIN: &str = "/cas/login?service=https://portal.example.edu/home";
const LOGIN_ACCOUNT: &str = "/cas/login?service=castor://account";
const LOGIN_CONSOLE: &str = "/cas/login?service=castor://console";

const FOR_ALL: (&str, &str) = ("factors.demanded_of", "[\"*\"]");
const KEYS_ONLY: (&str, &str) = ("factors.required_providers", "[\"mfa-webauthn\"]");
const KEY_HOST: (&str, &str) = ("factors.key_host", "example.edu");
const CONSOLE_ADMIN: (&str, &str) = ("console.admins", "[\"casuser\"]");

const TOTP_PROMPT: &str = "Code from your app";
const TOTP_SECRET: &str = "class=\"secret\"";
const NOT_ACCEPTED: &str = "is not accepted for your account";

/// Answers the enrollment page with a new security key, and continues past the recovery codes.
async fn enroll_key(
    browser: &mut Browser,
    node: &TestNode,
    page: &TestResponse,
    login: &str,
    key_number: u8,
) -> TestResponse {
    let answer = new_key(key_number).create(&webauthn_options(page));
    let fields = [
        ("attempt", hidden_field(page, "<form", "attempt")),
        ("answer", &answer),
        ("_eventId", "factor"),
    ];
    let codes = submit_login_form(browser, node, (login, page), &fields).await;
    save_codes(browser, node, &codes, login).await
}

#[tokio::test]
async fn totp_opens_nothing_once_the_rule_names_security_keys() {
    let cluster = start_cluster(&[PUBLIC_URL, CONSOLE_ADMIN, ("http.rest", "true")]).await;
    let node = &cluster.nodes[0];
    node.apply_settings(&[FOR_ALL]).await;
    let mut phone = enroll_totp(node, CASUSER.0, "Phone").await;

    let mut with_session = browser();
    let (prompt, login) = submit_password(&mut with_session, node, LOGIN, CASUSER).await;
    let code = phone.next_code();
    let fields = [
        ("attempt", hidden_field(&prompt, "<form", "attempt")),
        ("code", &code),
        ("rememberBrowser", "true"),
        ("_eventId", "factor"),
    ];
    let granted = submit_login_form(&mut with_session, node, (&login, &prompt), &fields).await;
    let mut trusted = browser();
    trusted.cookies = with_session.cookies.clone();
    trusted.cookies.remove("TGC");
    assert!(trusted.cookies.contains_key("__Host-CASBROWSER"));

    node.apply_settings(&[FOR_ALL, KEYS_ONLY]).await;

    let narrowed = format!("{LOGIN}&authn_method=mfa-gauth");
    for path in [LOGIN, &narrowed, LOGIN_ACCOUNT, LOGIN_CONSOLE] {
        let step_up = with_session.get(&node.router, path).await;
        let (new_login, _) = submit_password(&mut trusted, node, path, CASUSER).await;
        for page in [step_up, new_login] {
            assert!(
                page.status == 403 && page.body.contains(NOT_ACCEPTED),
                "{path}: {page:?}"
            );
        }
    }
    for site in [ACCOUNT, "/cas/console"] {
        let response = with_session.get(&node.router, site).await;
        assert!(response.header("location").contains("/cas/login"), "{site}");
    }

    let ticket = granted.ticket().unwrap();
    let query = format!("service=https://portal.example.edu/home&ticket={ticket}");
    let validate = format!("/cas/serviceValidate?{query}");
    let validation = Browser::new().get(&node.router, &validate).await;
    assert!(validation.body.contains("authenticationFailure"));

    let mut client = Browser::new().with_header("accept", "text/plain");
    let code = phone.next_code();
    let fields = [
        ("username", CASUSER.0),
        ("password", CASUSER.1),
        ("gauthotp", &code),
    ];
    let created = client.post(&node.router, "/cas/v1/tickets", &fields).await;
    let session = created.header("location").rsplit('/').next().unwrap();
    let service = [("service", "https://portal.example.edu/home")];
    let path = format!("/cas/v1/tickets/{session}");
    let refused = client.post(&node.router, &path, &service).await;
    assert!(
        refused.status == 403 && refused.body.contains("security key"),
        "{refused:?}"
    );
}

#[tokio::test]
async fn enrollment_accepts_only_the_named_factor() {
    let cluster = start_cluster(&[PUBLIC_URL, KEY_HOST, FOR_ALL, KEYS_ONLY]).await;
    let node = &cluster.nodes[0];
    enroll_totp(node, CASUSER.0, "Phone").await;
    let reset = reset_mfa(node, AdminCaller::Socket, CASUSER.0).await;

    for (key_number, user, bypass_code) in
        [(1, PROFESSOR, None), (2, CASUSER, reset["pass"].as_str())]
    {
        let mut browser = browser();
        let (mut page, login) = submit_password(&mut browser, node, LOGIN, user).await;
        if let Some(code) = bypass_code {
            assert!(page.body.contains("Bypass code from the help desk"));
            page = submit_code(&mut browser, node, (&page, &login), code).await;
        }
        assert!(!page.body.contains(TOTP_SECRET), "{page:?}");

        let response = enroll_key(&mut browser, node, &page, &login, key_number).await;

        assert!(response.ticket().is_some(), "{response:?}");
    }
}

#[tokio::test]
async fn grace_period_reminds_users_of_another_factor() {
    let from = ("factors.demanded_from", "2099-01-01 00:00Z");
    let cluster = start_cluster(&[PUBLIC_URL, FOR_ALL, KEYS_ONLY, from]).await;
    let node = &cluster.nodes[0];
    enroll_totp(node, CASUSER.0, "Phone").await;

    for (user, next_step) in [(CASUSER, "Go to your account"), (PROFESSOR, "data-options")] {
        let mut browser = browser();
        let (notice, login) = submit_password(&mut browser, node, LOGIN, user).await;
        assert!(notice.body.contains("Set it up now"), "{notice:?}");

        let setup = [("_eventId", "setup")];
        let page = submit_login_form(&mut browser, node, (&login, &notice), &setup).await;

        assert!(page.body.contains(next_step), "{page:?}");
        assert!(!page.body.contains(TOTP_SECRET), "{page:?}");
    }
}

#[tokio::test]
async fn duo_leads_only_to_the_enrollment_of_the_named_factor() {
    let duo = MockDuo::start().await;
    let settings = [
        duo.settings(),
        vec![PUBLIC_URL, KEY_HOST, FOR_ALL, KEYS_ONLY],
    ]
    .concat();
    let cluster = start_cluster(&settings).await;
    duo.install_ca(&cluster);
    let node = &cluster.nodes[0];

    let mut jane = browser();
    let (to_duo, _) = submit_password(&mut jane, node, ACCOUNT, CASUSER).await;
    let response = jane.get(&node.router, &duo.allow(&to_duo)).await;
    let account = follow(&mut jane, &[&node.router], response).await;

    assert_eq!(jane.get(&node.router, LOGIN).await.status, 403);
    assert!(account.body.contains("Castor requires a security key"));
    let refused = submit_account_form(&mut jane, node, (&account, "/app"), &[]).await;
    assert!(!refused.body.contains(TOTP_SECRET), "{refused:?}");

    let prompt = submit_account_form(&mut jane, node, (&account, "/key"), &[]).await;
    let answer = new_key(1).create(&webauthn_options(&prompt));
    let page = super::keys::confirm_registration(&mut jane, node, &prompt, &answer).await;
    assert_eq!(super::recovery_codes(&page).len(), 10, "{page:?}");
    assert_eq!(mfa_record(node, CASUSER.0).keys.len(), 1);
}

#[tokio::test]
async fn local_factor_replaces_named_duo_only_on_the_account_page() {
    let duo = MockDuo::start().await;
    let duo_only = ("factors.required_providers", "mfa-duo");
    let rule = vec![PUBLIC_URL, CONSOLE_ADMIN, FOR_ALL, duo_only];
    let cluster = start_cluster(&[duo.settings(), rule].concat()).await;
    duo.install_ca(&cluster);
    let node = &cluster.nodes[0];
    enroll_totp(node, CASUSER.0, "Phone").await;

    for path in [LOGIN, LOGIN_CONSOLE, "/cas/login"] {
        let (page, _) = submit_password(&mut browser(), node, path, CASUSER).await;
        assert_eq!(duo.expect_request(&page)["duo_uname"], "casuser", "{path}");
    }

    let (page, _) = submit_password(&mut browser(), node, LOGIN_ACCOUNT, CASUSER).await;
    assert!(page.body.contains(TOTP_PROMPT), "{page:?}");
}
