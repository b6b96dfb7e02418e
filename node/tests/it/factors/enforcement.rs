//! Tests that MFA is enforced on every route to a ticket, and how long and where a completed MFA
//! applies.

use castor_sso::factors::MfaRecord;
use castor_user::UserName;
use castor_util::clock::Clock;

use super::changes::browser_with_aged_session;
use super::{
    ACCOUNT, CASUSER, PROFESSOR, TotpDevice, enroll_totp, mfa_record, open_account_page,
    submit_code, submit_login_form, submit_password,
};
use crate::util::cas_fixture::between;
use crate::util::sites::{browser, follow};
use crate::util::{
    Browser, CasFixture, ClusterOptions, PgtCallback, TestCluster, TestNode, TestResponse,
};

const BANK: &str = "https://bank.example.edu/";
const PORTAL: &str = "https://portal.example.edu/home";
const LOGIN: &str = "/cas/login?service=https://portal.example.edu/home";
const LOGIN_BANK: &str = "/cas/login?service=https://bank.example.edu/";

/// Requires TOTP for all users.
const BANK_DEFINITION: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 30, "name": "Bank",
    "serviceId": "^https://bank\\.example\\.edu/.*", "multifactorPolicy": {
    "@class": "org.apereo.cas.services.DefaultRegisteredServiceMultifactorPolicy",
    "multifactorAuthenticationProviders": ["java.util.HashSet", ["mfa-gauth"]]}}"#;
/// Accepts only security keys.
const VAULT_DEFINITION: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 31, "name": "Vault",
    "serviceId": "^https://vault\\.example\\.edu/.*", "multifactorPolicy": {
    "@class": "org.apereo.cas.services.DefaultRegisteredServiceMultifactorPolicy",
    "multifactorAuthenticationProviders": ["java.util.HashSet", ["mfa-webauthn"]]}}"#;
/// May proxy to other services.
const MAIL_DEFINITION: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 32, "name": "Mail",
    "serviceId": "^https://mail\\.example\\.edu/.*", "proxyPolicy": {
    "@class": "org.apereo.cas.services.RegexMatchingRegisteredServiceProxyPolicy",
    "pattern": "^https://localhost(:\\d+)?/pgt.*$"}}"#;

/// Starts a node with these services. Its user has enrolled TOTP, but is logged in with the
/// password only.
async fn start_fixture(overrides: &[(&'static str, &'static str)]) -> (CasFixture, TotpDevice) {
    let mut settings = overrides.to_vec();
    settings.push(("http.rest", "true"));
    let cluster = TestCluster::start(
        1,
        ClusterOptions {
            settings,
            services: vec![BANK_DEFINITION, VAULT_DEFINITION, MAIL_DEFINITION],
            ..ClusterOptions::default()
        },
    )
    .await;
    let callback = PgtCallback::start("200 OK").await;
    callback.install_ca(&cluster);
    let phone = enroll_totp(&cluster.nodes[0], CASUSER.0, "Phone").await;
    let mut browser = browser();
    browser.log_in(&cluster.nodes[0].router, "/cas/login").await;
    let fixture = CasFixture {
        cluster,
        browser,
        callback,
    };
    (fixture, phone)
}

async fn rest_post(
    node: &TestNode,
    path: &str,
    fields: &[(&str, &str)],
    client_ip: &str,
) -> TestResponse {
    let client = Browser::new().with_header("accept", "text/plain");
    let mut client = client.with_header("x-forwarded-for", client_ip);
    client.post(&node.router, path, fields).await
}

async fn validate(node: &TestNode, service: &str, ticket: &str, extra_query: &str) -> String {
    let path = format!("/cas/p3/serviceValidate?service={service}&ticket={ticket}{extra_query}");
    Browser::new().get(&node.router, &path).await.body
}

const TOTP_PROMPT: &str = "Code from your app";

#[tokio::test]
async fn no_route_bypasses_mfa() {
    let (mut fixture, mut phone) = start_fixture(&[]).await;
    let (pgt, _) = fixture.pgt("https://mail.example.edu/").await;
    let node = &fixture.cluster.nodes[0];
    for (case, path, status, message) in [
        (
            "existing session without MFA",
            LOGIN_BANK.to_owned(),
            200,
            TOTP_PROMPT,
        ),
        (
            "SAML 1.1",
            "/cas/login?TARGET=https://bank.example.edu/".to_owned(),
            200,
            TOTP_PROMPT,
        ),
        ("gateway", format!("{LOGIN_BANK}&gateway=true"), 302, ""),
        (
            "renew",
            format!("{LOGIN_BANK}&renew=true"),
            200,
            "id=\"password\"",
        ),
        (
            "authn_method parameter",
            format!("{LOGIN}&authn_method=mfa-gauth"),
            200,
            TOTP_PROMPT,
        ),
        (
            "a proxy ticket",
            format!("/cas/proxy?pgt={pgt}&targetService={BANK}"),
            200,
            "UNAUTHORIZED_SERVICE",
        ),
    ] {
        let response = fixture.browser.get(&node.router, &path).await;
        assert_eq!(response.status, status, "{case}: {response:?}");
        assert!(response.body.contains(message), "{case}: {}", response.body);
        assert_eq!(response.ticket(), None, "{case}");
    }

    let mut fresh = browser();
    let path = format!("{LOGIN_BANK}&renew=true");
    let (prompt, login) = submit_password(&mut fresh, node, &path, CASUSER).await;
    assert!(prompt.body.contains(TOTP_PROMPT) && prompt.tgc().is_none());
    let response = submit_code(&mut fresh, node, (&prompt, &login), &phone.next_code()).await;
    let renewed = response.ticket().unwrap();
    let body = validate(node, BANK, &renewed, "&renew=true").await;
    assert!(body.contains("<cas:authnContextClass>mfa-gauth<"), "{body}");

    // A requirement that is added after the ticket was issued applies at validation.
    let ticket = fixture.browser.get(&node.router, LOGIN).await.ticket();
    let ticket = ticket.unwrap();
    node.apply_settings(&[("factors.demanded_of", "[\"*\"]")])
        .await;
    let body = validate(node, PORTAL, &ticket, "").await;
    assert!(body.contains("UNAUTHORIZED_SERVICE"), "{body}");
}

#[tokio::test]
async fn authn_method_prompts_without_a_service() {
    const PATH: &str = "/cas/login?authn_method=mfa-gauth";
    let (mut fixture, mut phone) = start_fixture(&[]).await;
    let node = &fixture.cluster.nodes[0];

    let repeated = format!("{PATH}&authn_method=mfa-gauth");
    let behind_proxy = browser().with_header("authn_method", "mfa-gauth");
    for (mut browser, path) in [
        (browser(), PATH),
        (browser(), &repeated),
        (behind_proxy, "/cas/login"),
    ] {
        let (prompt, _) = submit_password(&mut browser, node, path, CASUSER).await;
        assert!(
            prompt.body.contains(TOTP_PROMPT) && prompt.tgc().is_none(),
            "{path}: {prompt:?}"
        );
    }

    let with_session = &mut fixture.browser;
    let prompt = with_session.get(&node.router, PATH).await;
    assert!(prompt.body.contains(TOTP_PROMPT), "{prompt:?}");
    submit_code(with_session, node, (&prompt, PATH), &phone.next_code()).await;
    let again = with_session.get(&node.router, PATH).await;
    assert!(again.status == 200 && !again.body.contains(TOTP_PROMPT));
    let response = with_session.get(&node.router, LOGIN_BANK).await;
    assert!(response.ticket().is_some(), "{response:?}");
}

#[tokio::test]
async fn mfa_expires_while_session_continues() {
    let (fixture, mut phone) = start_fixture(&[]).await;
    let node = &fixture.cluster.nodes[0];
    let mut jane = browser();
    let (prompt, login) = submit_password(&mut jane, node, LOGIN_BANK, CASUSER).await;
    let response = submit_code(&mut jane, node, (&prompt, &login), &phone.next_code()).await;
    assert!(response.ticket().is_some(), "{response:?}");
    let claim = "<cas:authnContextClass>mfa-gauth<";
    let validate_new_ticket = async |jane: &mut Browser| {
        let ticket = jane.get(&node.router, LOGIN).await.ticket();
        validate(node, PORTAL, &ticket.unwrap(), "").await
    };
    assert!(validate_new_ticket(&mut jane).await.contains(claim));
    node.apply_settings(&[("factors.counts_for", "\"1s\"")])
        .await;
    let mut body = validate_new_ticket(&mut jane).await;
    while body.contains(claim) {
        body = validate_new_ticket(&mut jane).await;
    }
    assert!(body.contains("<cas:user>casuser<"), "{body}");
    let prompt = jane.get(&node.router, LOGIN_BANK).await;
    assert!(prompt.body.contains(TOTP_PROMPT), "{prompt:?}");
    assert!(
        validate_new_ticket(&mut jane)
            .await
            .contains("<cas:user>casuser<")
    );
}

#[tokio::test]
async fn proxy_tickets_are_issued_after_mfa_expires() {
    let (mut fixture, mut phone) = start_fixture(&[]).await;
    let mut jane = browser();
    let node = &fixture.cluster.nodes[0];
    let (prompt, login) = submit_password(&mut jane, node, LOGIN_BANK, CASUSER).await;
    submit_code(&mut jane, node, (&prompt, &login), &phone.next_code()).await;
    fixture.browser = jane;
    let (early, _) = fixture.pgt("https://mail.example.edu/").await;
    let node = &fixture.cluster.nodes[0];
    node.apply_settings(&[("factors.counts_for", "\"1s\"")])
        .await;
    // The reload has reset the trust store.
    fixture.callback.install_ca(&fixture.cluster);
    while fixture.browser.get(&node.router, LOGIN_BANK).await.status == 302 {}
    // The service may request its PGT after MFA has expired for the browser.
    let (late, _) = fixture.pgt("https://mail.example.edu/").await;
    for pgt in [early, late] {
        let path = format!("/proxy?pgt={pgt}&targetService={BANK}");
        let response = fixture.get(&path).await;
        let ticket = between(&response.body, "<cas:proxyTicket>", "<");
        let ticket = ticket.unwrap_or_else(|| panic!("{response:?}"));
        let path = format!("/p3/proxyValidate?service={BANK}&ticket={ticket}");
        let body = fixture.get(&path).await.body;
        assert!(body.contains("<cas:user>casuser<"), "{body}");
        assert!(!body.contains("authnContextClass"), "{body}");
    }
}

#[tokio::test]
async fn rest_client_sends_code_with_password() {
    let (fixture, mut phone) = start_fixture(&[("factors.exempt_networks", "10.0.0.0/8")]).await;
    let node = &fixture.cluster.nodes[0];
    let (home, campus) = ("192.0.2.1", "10.1.2.3");
    let credentials = [("username", "casuser"), ("password", "Mellon")];
    let valid_code = phone.next_code();
    for (code, status, bank_status) in [
        ("", 201, 403),
        (&*valid_code, 201, 200),
        (&*valid_code, 401, 0),
    ] {
        let fields = [&credentials[..], &[("gauthotp", code)]].concat();
        let created = rest_post(node, "/cas/v1/tickets", &fields, home).await;
        assert_eq!(created.status, status, "{code}: {created:?}");
        if bank_status > 0 {
            let path = format!("/cas/v1/tickets/{}", created.body);
            let grant = rest_post(node, &path, &[("service", BANK)], home).await;
            assert_eq!(grant.status, bank_status, "{code}: {grant:?}");
            let has_hint = grant.body.contains("'gauthotp'");
            assert_eq!(has_hint, bank_status == 403, "{code}: {grant:?}");
        }
    }
    // The exempt network lifts the global requirement, but not a service's own requirement.
    node.apply_settings(&[("factors.demanded_of", "[\"*\"]")])
        .await;
    let created = rest_post(node, "/cas/v1/tickets", &credentials, campus).await;
    let path = format!("/cas/v1/tickets/{}", created.body);
    for (client_ip, service, status) in [
        (campus, PORTAL, 200),
        (campus, BANK, 403),
        (home, PORTAL, 403),
    ] {
        let grant = rest_post(node, &path, &[("service", service)], client_ip).await;
        assert_eq!(grant.status, status, "{client_ip} {service}: {grant:?}");
        if status == 200 {
            let body = validate(node, PORTAL, &grant.body, "").await;
            assert!(body.contains("<cas:user>casuser<"), "{body}");
        }
    }
}

#[tokio::test]
async fn protocol_exemption_does_not_affect_other_protocols() {
    let (mut fixture, _phone) = start_fixture(&[]).await;
    let node = &fixture.cluster.nodes[0];
    let credentials = [("username", "casuser"), ("password", "Mellon")];
    for (exempt, rest_status, expects_prompt) in [
        ("[\"rest\"]", 200, true),
        ("[\"cas\"]", 403, false),
        ("[\"saml\", \"ecp\"]", 403, true),
    ] {
        let rules = [
            ("factors.demanded_of", "[\"*\"]"),
            ("factors.exempt_protocols", exempt),
        ];
        node.apply_settings(&rules).await;
        let created = rest_post(node, "/cas/v1/tickets", &credentials, "192.0.2.1").await;
        let path = format!("/cas/v1/tickets/{}", created.body);
        for (service, status) in [(PORTAL, rest_status), (BANK, 403)] {
            let grant = rest_post(node, &path, &[("service", service)], "192.0.2.1").await;
            assert_eq!(grant.status, status, "{exempt} {service}: {grant:?}");
            if status == 200 {
                let body = validate(node, PORTAL, &grant.body, "").await;
                assert!(body.contains("<cas:user>casuser<"), "{body}");
            }
        }
        let response = fixture.browser.get(&node.router, LOGIN).await;
        let has_prompt = response.body.contains(TOTP_PROMPT);
        assert_eq!(has_prompt, expects_prompt, "{exempt}: {response:?}");
        if let Some(ticket) = response.ticket() {
            let body = validate(node, PORTAL, &ticket, "").await;
            assert!(body.contains("<cas:user>casuser<"), "{body}");
        }
        let (account_page, _) = submit_password(&mut browser(), node, ACCOUNT, CASUSER).await;
        assert!(
            account_page.body.contains(TOTP_PROMPT),
            "{exempt}: {account_page:?}"
        );
    }
}

#[tokio::test]
async fn step_up_does_not_count_as_fresh_login() {
    let (fixture, mut phone) = start_fixture(&[]).await;
    let node = &fixture.cluster.nodes[0];
    let mut first = browser();
    let (prompt, login) = submit_password(&mut first, node, LOGIN_BANK, CASUSER).await;
    let attempt = between(&prompt.body, "name=\"attempt\" value=\"", "\"").unwrap();
    let code = phone.next_code();
    let fields = [
        ("attempt", attempt),
        ("code", &*code),
        ("rememberBrowser", "true"),
        ("_eventId", "factor"),
    ];
    let response = submit_login_form(&mut first, node, (&login, &prompt), &fields).await;
    assert!(response.ticket().is_some(), "{response:?}");
    let trust_cookie = first.cookies["__Host-CASBROWSER"].clone();
    for is_trusted in [false, true] {
        let mut old = browser_with_aged_session(node, 30, &[]).await;
        if is_trusted {
            let trust_cookie = ("__Host-CASBROWSER".to_owned(), trust_cookie.clone());
            old.cookies.extend([trust_cookie]);
        }
        let mut response = old.get(&node.router, LOGIN_BANK).await;
        if !is_trusted {
            assert!(response.body.contains(TOTP_PROMPT), "{response:?}");
            let page = (&response, LOGIN_BANK);
            response = submit_code(&mut old, node, page, &phone.next_code()).await;
        }
        let ticket = response.ticket().unwrap();
        let body = validate(node, BANK, &ticket, "&renew=true").await;
        assert!(body.contains("INVALID_TICKET"), "{is_trusted}: {body}");
        // The next ticket reports the time of the password login.
        let response = old.get(&node.router, LOGIN_BANK).await;
        let body = validate(node, BANK, &response.ticket().unwrap(), "").await;
        let authenticated_at = between(&body, "<cas:authenticationDate>", "<").unwrap();
        let authenticated_at: jiff::Timestamp = authenticated_at.parse().unwrap();
        let age = Clock::system().timestamp().as_second() - authenticated_at.as_second();
        assert!((29 * 60..40 * 60).contains(&age), "{is_trusted}: {age}");
    }
    // Shortening the trust period also affects browsers that are already trusted.
    node.apply_settings(&[("factors.remember", "\"0s\"")]).await;
    let mut old = browser_with_aged_session(node, 30, &[]).await;
    let trust_cookie = ("__Host-CASBROWSER".to_owned(), trust_cookie);
    old.cookies.extend([trust_cookie]);
    let response = old.get(&node.router, LOGIN_BANK).await;
    assert!(response.body.contains(TOTP_PROMPT), "{response:?}");
}

#[tokio::test]
async fn network_exemption_ends_outside_the_network() {
    let (fixture, _phone) = start_fixture(&[
        ("factors.exempt_networks", "10.0.0.0/8"),
        ("factors.demanded_of", "*"),
    ])
    .await;
    let node = &fixture.cluster.nodes[0];
    let mut laptop = browser().with_header("x-forwarded-for", "10.1.2.3");
    let (response, _) = submit_password(&mut laptop, node, LOGIN, CASUSER).await;
    let body = validate(node, PORTAL, &response.ticket().unwrap(), "").await;
    assert!(body.contains("<cas:user>casuser<"), "{body}");
    laptop.headers.retain(|(name, _)| name != "x-forwarded-for");
    let response = laptop.get(&node.router, LOGIN).await;
    assert!(response.body.contains(TOTP_PROMPT), "{response:?}");
}

#[tokio::test]
async fn unknown_trigger_attribute_requires_mfa() {
    // This listener accepts connections but never responds.
    let unresponsive = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let source = format!(
        "name = \"hr\"\nurl = \"postgresql://castor@{}/hr\"\ntls = false\noptional = true\n\
         answer_time = \"100ms\"\nquery = \"SELECT 1 WHERE 'x' = {{user}}\"",
        unresponsive.local_addr().unwrap()
    );
    let cluster = TestCluster::start(
        1,
        ClusterOptions {
            settings: vec![("factors.demanded_of", "unit=it"), ("http.rest", "true")],
            attribute_sources: vec![source],
            ..ClusterOptions::default()
        },
    )
    .await;
    let node = &cluster.nodes[0];
    enroll_totp(node, CASUSER.0, "Phone").await;
    let (prompt, _) = submit_password(&mut browser(), node, LOGIN, CASUSER).await;
    assert!(prompt.body.contains(TOTP_PROMPT), "{prompt:?}");
    let (response, _) = submit_password(&mut browser(), node, LOGIN, PROFESSOR).await;
    assert!(
        response.body.contains("Set up your second factor"),
        "{response:?}"
    );
    for (name, password) in [CASUSER, PROFESSOR] {
        let fields = [("username", name), ("password", password)];
        let created = rest_post(node, "/cas/v1/tickets", &fields, "192.0.2.1").await;
        let session = created.header("location").rsplit('/').next().unwrap();
        let refused = rest_post(
            node,
            &format!("/cas/v1/tickets/{session}"),
            &[("service", PORTAL)],
            "192.0.2.1",
        )
        .await;
        assert!(
            refused.status == 403 && refused.body.contains("'gauthotp'"),
            "{refused:?}"
        );
    }
}

#[tokio::test]
async fn reopened_enrollment_page_keeps_its_secret() {
    let (fixture, _phone) = start_fixture(&[("factors.demanded_of", "*")]).await;
    let node = &fixture.cluster.nodes[0];
    let secret = |page: &TestResponse| {
        let secret = between(&page.body, "<code class=\"secret\">", "<");
        secret.unwrap_or_else(|| panic!("{page:?}")).to_owned()
    };
    let mut professor = browser();
    let (first, login) = submit_password(&mut professor, node, LOGIN, PROFESSOR).await;
    let (second, _) = submit_password(&mut professor, node, LOGIN, PROFESSOR).await;
    assert_eq!(secret(&first), secret(&second));
    assert!(
        !first.body.contains("value=\"proceed\""),
        "enrollment cannot be skipped"
    );
    let (other, _) = submit_password(&mut browser(), node, LOGIN, PROFESSOR).await;
    assert_ne!(
        secret(&first),
        secret(&other),
        "another browser gets a different secret"
    );
    let (other, _) = submit_password(&mut browser(), node, LOGIN, CASUSER).await;
    assert!(other.body.contains(TOTP_PROMPT));

    let wrong = submit_code(&mut professor, node, (&first, &login), "000000").await;
    assert_eq!(
        (wrong.status.as_u16(), secret(&wrong)),
        (401, secret(&first))
    );
    let mut phone = TotpDevice::new(&secret(&first));
    let response = submit_code(&mut professor, node, (&wrong, &login), &phone.next_code()).await;
    let response = super::save_codes(&mut professor, node, &response, &login).await;
    assert!(response.ticket().is_some(), "{response:?}");
    // Resubmitting the form, as a reload does, continues with the existing session.
    let response = submit_code(&mut professor, node, (&wrong, &login), "000000").await;
    assert!(response.ticket().is_some(), "{response:?}");
    assert_eq!(mfa_record(node, PROFESSOR.0).totp.len(), 1);
}

#[tokio::test]
async fn grace_period_shows_notice_and_offers_enrollment() {
    let soon = Clock::system().timestamp() + jiff::SignedDuration::from_hours(49);
    let from = format!("\"{soon}\"");
    let (fixture, _phone) = start_fixture(&[]).await;
    let node = &fixture.cluster.nodes[0];
    let rule = ("factors.demanded_of", "[\"*\"]");
    node.apply_settings(&[rule, ("factors.demanded_from", &from)])
        .await;
    let mut professor = browser();
    let (notice, login) = submit_password(&mut professor, node, LOGIN, PROFESSOR).await;
    assert!(notice.body.contains("In 2 days"), "{notice:?}");
    let proceed = [("_eventId", "proceed")];
    // Only the first ticket after the notice satisfies `renew`.
    for is_new in [true, false] {
        let response = submit_login_form(&mut professor, node, (&login, &notice), &proceed).await;
        let body = validate(node, PORTAL, &response.ticket().unwrap(), "&renew=true").await;
        assert_eq!(body.contains("<cas:user>professor<"), is_new, "{body}");
    }

    let enroll = [("_eventId", "setup")];
    let page = submit_login_form(&mut professor, node, (&login, &notice), &enroll).await;
    assert!(
        page.body.contains("value=\"proceed\""),
        "enrollment can be postponed: {page:?}"
    );
    let response = submit_login_form(&mut professor, node, (&login, &page), &proceed).await;
    assert!(response.ticket().is_some(), "{response:?}");
    let secret = between(&page.body, "<code class=\"secret\">", "<").unwrap();
    let code = TotpDevice::new(secret).next_code();
    let response = submit_code(&mut professor, node, (&page, &login), &code).await;
    let response = super::save_codes(&mut professor, node, &response, &login).await;
    assert!(response.ticket().is_some(), "{response:?}");
    let (response, _) = submit_password(&mut browser(), node, LOGIN, PROFESSOR).await;
    assert!(
        response.ticket().is_some(),
        "an enrolled user sees no notice: {response:?}"
    );

    node.apply_settings(&[rule, ("factors.demanded_from", "\"2026-01-01 00:00Z\"")])
        .await;
    let (prompt, _) = submit_password(&mut browser(), node, LOGIN, PROFESSOR).await;
    assert!(prompt.body.contains(TOTP_PROMPT), "{prompt:?}");
}

#[tokio::test]
async fn blocked_enrollment_shows_reason_and_help_link() {
    let (fixture, _phone) = start_fixture(&[
        ("factors.setup_networks", "10.0.0.0/8"),
        ("http.public_url", "https://sso.example.edu/cas"),
        ("web.help.factor", "https://help.example.edu/proof"),
    ])
    .await;
    let node = &fixture.cluster.nodes[0];
    let (page, _) = submit_password(&mut browser(), node, LOGIN_BANK, PROFESSOR).await;
    assert_eq!(page.status, 403);
    for message in ["on campus", "help desk", "https://help.example.edu/proof"] {
        assert!(page.body.contains(message), "{message}: {}", page.body);
    }
    // A service that requires a security key does not prompt for a code.
    let vault = "/cas/login?service=https://vault.example.edu/";
    let (page, _) = submit_password(&mut browser(), node, vault, CASUSER).await;
    assert_eq!(page.status, 403);
    assert!(page.body.contains("href=\"/cas/account\"") && !page.body.contains("name=\"code\""));
}

#[tokio::test]
async fn recovery_code_login_gives_access_to_account_page() {
    let (fixture, _phone) = start_fixture(&[]).await;
    let node = &fixture.cluster.nodes[0];
    let factors = &node.sso.factors;
    let code = castor_factors::recovery::RecoveryCode::new(&[7; 10]);
    let key = factors.recovery_key(&UserName::from_stored(CASUSER.0));
    let add = |record: &mut MfaRecord| {
        record.recovery.push(code.hash(&key));
        true
    };
    assert!(
        factors
            .update(&UserName::from_stored("casuser"), "casuser", add)
            .await
            .unwrap()
    );
    let mut jane = browser();
    let (prompt, login) = submit_password(&mut jane, node, LOGIN_BANK, CASUSER).await;
    let notice = submit_code(&mut jane, node, (&prompt, &login), &code.text()).await;
    assert!(notice.body.contains("Recovery codes left: 0"), "{notice:?}");
    let page = jane.get(&node.router, ACCOUNT).await;
    let page = follow(&mut jane, &[&node.router], page).await;
    assert!(page.body.contains("Authenticator apps"), "{page:?}");
    let proceed = [("_eventId", "proceed")];
    let response = submit_login_form(&mut jane, node, (&login, &notice), &proceed).await;
    assert!(response.ticket().is_some(), "{response:?}");
}

#[tokio::test]
async fn first_enrollment_does_not_upgrade_other_sessions() {
    let cluster = super::start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let (mut attacker, stolen) = open_account_page(node, CASUSER, None).await;
    let (mut jane, page) = open_account_page(node, CASUSER, None).await;
    let setup = super::submit_account_form(&mut jane, node, (&page, "/app"), &[]).await;
    let sealed = between(&setup.body, "name=\"sealed\" value=\"", "\"").unwrap();
    let secret = between(&setup.body, "<code class=\"secret\">", "<").unwrap();
    let code = TotpDevice::new(secret).next_code();
    let fields = [("sealed", sealed), ("name", "Phone"), ("code", &*code)];
    super::submit_account_form(&mut jane, node, (&setup, "/app-confirm"), &fields).await;
    assert_eq!(mfa_record(node, "casuser").totp.len(), 1);
    for (browser, page, may_enroll) in [(&mut attacker, &stolen, false), (&mut jane, &page, true)] {
        let response = super::submit_account_form(browser, node, (page, "/app"), &[]).await;
        let shows_secret = response.body.contains("<code class=\"secret\">");
        assert_eq!(shows_secret, may_enroll, "{response:?}");
    }
}
