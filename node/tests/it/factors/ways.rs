//! Every way to a ticket for an application that demands a second factor, and what a session with one is worth.

use castor_sso::factors::Record;
use castor_user::UserName;
use castor_util::clock::Clock;

use super::changes::old_session;
use super::{
    ACCOUNT, CASUSER, PROFESSOR, Phone, answer_login, give_app, record, signed_in, started,
    with_code, with_password,
};
use crate::util::scene::between;
use crate::util::sites::{browser, follow};
use crate::util::{Answer, Browser, Callback, Node, Options, Scene};

const BANK: &str = "https://bank.example.edu/";
const PORTAL: &str = "https://portal.example.edu/home";
const LOGIN: &str = "/cas/login?service=https://portal.example.edu/home";
const LOGIN_BANK: &str = "/cas/login?service=https://bank.example.edu/";

/// Demands a code from everybody.
const BANK_DEFINITION: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 30, "name": "Bank",
    "serviceId": "^https://bank\\.example\\.edu/.*", "multifactorPolicy": {
    "@class": "org.apereo.cas.services.DefaultRegisteredServiceMultifactorPolicy",
    "multifactorAuthenticationProviders": ["java.util.HashSet", ["mfa-gauth"]]}}"#;
/// Takes nothing but security keys.
const VAULT_DEFINITION: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 31, "name": "Vault",
    "serviceId": "^https://vault\\.example\\.edu/.*", "multifactorPolicy": {
    "@class": "org.apereo.cas.services.DefaultRegisteredServiceMultifactorPolicy",
    "multifactorAuthenticationProviders": ["java.util.HashSet", ["mfa-webauthn"]]}}"#;
/// Calls other applications.
const MAIL_DEFINITION: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 32, "name": "Mail",
    "serviceId": "^https://mail\\.example\\.edu/.*", "proxyPolicy": {
    "@class": "org.apereo.cas.services.RegexMatchingRegisteredServiceProxyPolicy",
    "pattern": "^https://localhost(:\\d+)?/pgt.*$"}}"#;

/// A node with these applications, and the session of somebody who has an app and did not need it.
async fn scene(set: &[(&'static str, &'static str)]) -> (Scene, Phone) {
    let mut set = set.to_vec();
    set.push(("http.rest", "true"));
    let cluster = started(Options {
        set,
        services: vec![BANK_DEFINITION, VAULT_DEFINITION, MAIL_DEFINITION],
        documents: true,
        ..Options::default()
    })
    .await;
    let callback = Callback::start("200 OK").await;
    callback.is_trusted_by(&cluster);
    let phone = give_app(&cluster.nodes[0], CASUSER.0, "Phone").await;
    let mut browser = browser();
    browser
        .sign_in(&cluster.nodes[0].router, "/cas/login")
        .await;
    let scene = Scene {
        cluster,
        browser,
        callback,
    };
    (scene, phone)
}

async fn rest(node: &Node, path: &str, fields: &[(&str, &str)], from: &str) -> Answer {
    let client = Browser::new().with("accept", "text/plain");
    let mut client = client.with("x-forwarded-for", from);
    client.post(&node.router, path, fields).await
}

async fn validate(node: &Node, service: &str, ticket: &str, more: &str) -> String {
    let path = format!("/cas/p3/serviceValidate?service={service}&ticket={ticket}{more}");
    Browser::new().get(&node.router, &path).await.body
}

const ASKS: &str = "Code from your app";

#[tokio::test]
async fn no_way_leads_past_the_second_factor() {
    let (mut scene, mut phone) = scene(&[]).await;
    let (pgt, _) = scene.pgt("https://mail.example.edu/").await;
    let node = &scene.cluster.nodes[0];
    for (way, path, status, says) in [
        ("an older session", LOGIN_BANK.to_owned(), 200, ASKS),
        (
            "SAML 1.1",
            "/cas/login?TARGET=https://bank.example.edu/".to_owned(),
            200,
            ASKS,
        ),
        ("gateway", format!("{LOGIN_BANK}&gateway=true"), 302, ""),
        (
            "renew",
            format!("{LOGIN_BANK}&renew=true"),
            200,
            "id=\"password\"",
        ),
        (
            "an application that asks for it",
            format!("{LOGIN}&authn_method=mfa-gauth"),
            200,
            ASKS,
        ),
        (
            "a proxy ticket",
            format!("/cas/proxy?pgt={pgt}&targetService={BANK}"),
            200,
            "UNAUTHORIZED_SERVICE",
        ),
    ] {
        let answer = scene.browser.get(&node.router, &path).await;
        assert_eq!(answer.status, status, "{way}: {answer:?}");
        assert!(answer.body.contains(says), "{way}: {}", answer.body);
        assert_eq!(answer.ticket(), None, "{way}");
    }

    let mut fresh = browser();
    let path = format!("{LOGIN_BANK}&renew=true");
    let (asked, login) = with_password(&mut fresh, node, &path, CASUSER).await;
    assert!(asked.body.contains(ASKS) && asked.tgc().is_none());
    let answer = with_code(&mut fresh, node, (&asked, &login), &phone.code()).await;
    let renewed = answer.ticket().unwrap();
    let body = validate(node, BANK, &renewed, "&renew=true").await;
    assert!(body.contains("<cas:authnContextClass>mfa-gauth<"), "{body}");

    // A demand that is made after the ticket counts for it.
    let ticket = scene.browser.get(&node.router, LOGIN).await.ticket();
    let ticket = ticket.unwrap();
    node.share(&[("factors.demanded_of", "[\"*\"]")]).await;
    let body = validate(node, PORTAL, &ticket, "").await;
    assert!(body.contains("UNAUTHORIZED_SERVICE"), "{body}");
}

#[tokio::test]
async fn a_factor_counts_for_a_while_and_the_session_goes_on() {
    let (scene, mut phone) = scene(&[]).await;
    let node = &scene.cluster.nodes[0];
    let mut jane = browser();
    let (asked, login) = with_password(&mut jane, node, LOGIN_BANK, CASUSER).await;
    let answer = with_code(&mut jane, node, (&asked, &login), &phone.code()).await;
    assert!(answer.ticket().is_some(), "{answer:?}");
    let claim = "<cas:authnContextClass>mfa-gauth<";
    let told = async |jane: &mut Browser| {
        let ticket = jane.get(&node.router, LOGIN).await.ticket();
        validate(node, PORTAL, &ticket.unwrap(), "").await
    };
    assert!(told(&mut jane).await.contains(claim));
    node.share(&[("factors.counts_for", "\"1s\"")]).await;
    let mut body = told(&mut jane).await;
    while body.contains(claim) {
        body = told(&mut jane).await;
    }
    assert!(body.contains("<cas:user>casuser<"), "{body}");
    let asked = jane.get(&node.router, LOGIN_BANK).await;
    assert!(asked.body.contains(ASKS), "{asked:?}");
    assert!(told(&mut jane).await.contains("<cas:user>casuser<"));
}

#[tokio::test]
async fn a_program_behind_an_application_needs_no_new_factor_until_the_session_ends() {
    let (mut scene, mut phone) = scene(&[]).await;
    let mut jane = browser();
    let node = &scene.cluster.nodes[0];
    let (asked, login) = with_password(&mut jane, node, LOGIN_BANK, CASUSER).await;
    with_code(&mut jane, node, (&asked, &login), &phone.code()).await;
    scene.browser = jane;
    let (early, _) = scene.pgt("https://mail.example.edu/").await;
    let node = &scene.cluster.nodes[0];
    node.share(&[("factors.counts_for", "\"1s\"")]).await;
    while scene.browser.get(&node.router, LOGIN_BANK).await.status == 302 {}
    // The application may ask for its ticket only after the factor has ceased to count in the browser.
    let (late, _) = scene.pgt("https://mail.example.edu/").await;
    for pgt in [early, late] {
        let path = format!("/proxy?pgt={pgt}&targetService={BANK}");
        let answer = scene.ask(&path).await;
        let ticket = between(&answer.body, "<cas:proxyTicket>", "<");
        let ticket = ticket.unwrap_or_else(|| panic!("{answer:?}"));
        let path = format!("/p3/proxyValidate?service={BANK}&ticket={ticket}");
        let body = scene.ask(&path).await.body;
        assert!(body.contains("<cas:user>casuser<"), "{body}");
        assert!(!body.contains("authnContextClass"), "{body}");
    }
}

#[tokio::test]
async fn programs_send_the_code_with_the_password() {
    let (scene, mut phone) = scene(&[("factors.exempt_networks", "10.0.0.0/8")]).await;
    let node = &scene.cluster.nodes[0];
    let (home, campus) = ("192.0.2.1", "10.1.2.3");
    let name = [("username", "casuser"), ("password", "Mellon")];
    let good = phone.code();
    for (code, status, bank) in [("", 201, 403), (&*good, 201, 200), (&*good, 401, 0)] {
        let fields = [&name[..], &[("gauthotp", code)]].concat();
        let created = rest(node, "/cas/v1/tickets", &fields, home).await;
        assert_eq!(created.status, status, "{code}: {created:?}");
        if bank > 0 {
            let path = format!("/cas/v1/tickets/{}", created.body);
            let granted = rest(node, &path, &[("service", BANK)], home).await;
            assert_eq!(granted.status, bank, "{code}: {granted:?}");
            let is_told = granted.body.contains("'gauthotp'");
            assert_eq!(is_told, bank == 403, "{code}: {granted:?}");
        }
    }
    // On campus the general rule does not count, but only there.
    node.share(&[("factors.demanded_of", "[\"*\"]")]).await;
    let created = rest(node, "/cas/v1/tickets", &name, campus).await;
    let path = format!("/cas/v1/tickets/{}", created.body);
    for (from, service, status) in [
        (campus, PORTAL, 200),
        (campus, BANK, 403),
        (home, PORTAL, 403),
    ] {
        let granted = rest(node, &path, &[("service", service)], from).await;
        assert_eq!(granted.status, status, "{from} {service}: {granted:?}");
        if status == 200 {
            let body = validate(node, PORTAL, &granted.body, "").await;
            assert!(body.contains("<cas:user>casuser<"), "{body}");
        }
    }
}

#[tokio::test]
async fn a_protocol_that_is_let_off_opens_no_other() {
    let (mut scene, _phone) = scene(&[]).await;
    let node = &scene.cluster.nodes[0];
    let name = [("username", "casuser"), ("password", "Mellon")];
    for (exempt, program, browser_is_asked) in [
        ("[\"rest\"]", 200, true),
        ("[\"cas\"]", 403, false),
        ("[\"saml\", \"ecp\"]", 403, true),
    ] {
        let rules = [
            ("factors.demanded_of", "[\"*\"]"),
            ("factors.exempt_protocols", exempt),
        ];
        node.share(&rules).await;
        let created = rest(node, "/cas/v1/tickets", &name, "192.0.2.1").await;
        let path = format!("/cas/v1/tickets/{}", created.body);
        for (service, status) in [(PORTAL, program), (BANK, 403)] {
            let granted = rest(node, &path, &[("service", service)], "192.0.2.1").await;
            assert_eq!(granted.status, status, "{exempt} {service}: {granted:?}");
            if status == 200 {
                let body = validate(node, PORTAL, &granted.body, "").await;
                assert!(body.contains("<cas:user>casuser<"), "{body}");
            }
        }
        let answer = scene.browser.get(&node.router, LOGIN).await;
        let is_asked = answer.body.contains(ASKS);
        assert_eq!(is_asked, browser_is_asked, "{exempt}: {answer:?}");
        if let Some(ticket) = answer.ticket() {
            let body = validate(node, PORTAL, &ticket, "").await;
            assert!(body.contains("<cas:user>casuser<"), "{body}");
        }
        let (own, _) = with_password(&mut browser(), node, ACCOUNT, CASUSER).await;
        assert!(own.body.contains(ASKS), "{exempt}: {own:?}");
    }
}

#[tokio::test]
async fn a_second_factor_does_not_stand_for_the_password() {
    let (scene, mut phone) = scene(&[]).await;
    let node = &scene.cluster.nodes[0];
    let mut first = browser();
    let (asked, login) = with_password(&mut first, node, LOGIN_BANK, CASUSER).await;
    let attempt = between(&asked.body, "name=\"attempt\" value=\"", "\"").unwrap();
    let code = phone.code();
    let fields = [
        ("attempt", attempt),
        ("code", &*code),
        ("rememberBrowser", "true"),
        ("_eventId", "factor"),
    ];
    let answer = answer_login(&mut first, node, (&login, &asked), &fields).await;
    assert!(answer.ticket().is_some(), "{answer:?}");
    let known = first.cookies["__Host-CASBROWSER"].clone();
    for is_known in [false, true] {
        let mut old = old_session(node, 30, &[]).await;
        if is_known {
            let known = ("__Host-CASBROWSER".to_owned(), known.clone());
            old.cookies.extend([known]);
        }
        let mut answer = old.get(&node.router, LOGIN_BANK).await;
        if !is_known {
            assert!(answer.body.contains(ASKS), "{answer:?}");
            let page = (&answer, LOGIN_BANK);
            answer = with_code(&mut old, node, page, &phone.code()).await;
        }
        let ticket = answer.ticket().unwrap();
        let body = validate(node, BANK, &ticket, "&renew=true").await;
        assert!(body.contains("INVALID_TICKET"), "{is_known}: {body}");
        // The next ticket says when the password was typed.
        let answer = old.get(&node.router, LOGIN_BANK).await;
        let body = validate(node, BANK, &answer.ticket().unwrap(), "").await;
        let typed = between(&body, "<cas:authenticationDate>", "<").unwrap();
        let typed: jiff::Timestamp = typed.parse().unwrap();
        let age = Clock::system().timestamp().as_second() - typed.as_second();
        assert!((29 * 60..40 * 60).contains(&age), "{is_known}: {age}");
    }
    // A shorter time also ends what was remembered before.
    node.share(&[("factors.remember", "\"0s\"")]).await;
    let mut old = old_session(node, 30, &[]).await;
    let known = ("__Host-CASBROWSER".to_owned(), known);
    old.cookies.extend([known]);
    let answer = old.get(&node.router, LOGIN_BANK).await;
    assert!(answer.body.contains(ASKS), "{answer:?}");
}

#[tokio::test]
async fn who_is_let_off_on_campus_is_asked_at_home() {
    let (scene, _phone) = scene(&[
        ("factors.exempt_networks", "10.0.0.0/8"),
        ("factors.demanded_of", "*"),
    ])
    .await;
    let node = &scene.cluster.nodes[0];
    let mut laptop = browser().with("x-forwarded-for", "10.1.2.3");
    let (answer, _) = with_password(&mut laptop, node, LOGIN, CASUSER).await;
    let body = validate(node, PORTAL, &answer.ticket().unwrap(), "").await;
    assert!(body.contains("<cas:user>casuser<"), "{body}");
    laptop.headers.retain(|(name, _)| name != "x-forwarded-for");
    let answer = laptop.get(&node.router, LOGIN).await;
    assert!(answer.body.contains(ASKS), "{answer:?}");
}

#[tokio::test]
async fn while_the_attribute_of_a_trigger_is_unknown_everybody_needs_a_factor() {
    // It takes connections and says nothing.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let source = format!(
        "name = \"hr\"\nurl = \"postgresql://castor@{}/hr\"\ntls = false\noptional = true\n\
         answer_time = \"100ms\"\nquery = \"SELECT 1 WHERE 'x' = {{user}}\"",
        silent.local_addr().unwrap()
    );
    let cluster = started(Options {
        set: vec![("factors.demanded_of", "unit=it"), ("http.rest", "true")],
        sources: vec![toml::from_str(&source).unwrap()],
        documents: true,
        ..Options::default()
    })
    .await;
    let node = &cluster.nodes[0];
    give_app(node, CASUSER.0, "Phone").await;
    let (asked, _) = with_password(&mut browser(), node, LOGIN, CASUSER).await;
    assert!(asked.body.contains(ASKS), "{asked:?}");
    let (answer, _) = with_password(&mut browser(), node, LOGIN, PROFESSOR).await;
    assert!(
        answer.body.contains("Set up your second factor"),
        "{answer:?}"
    );
    for (name, password) in [CASUSER, PROFESSOR] {
        let fields = [("username", name), ("password", password)];
        let created = rest(node, "/cas/v1/tickets", &fields, "192.0.2.1").await;
        let session = created.header("location").rsplit('/').next().unwrap();
        let refused = rest(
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
async fn a_page_that_is_opened_again_goes_on_with_the_same_secret() {
    let (scene, _phone) = scene(&[("factors.demanded_of", "*")]).await;
    let node = &scene.cluster.nodes[0];
    let secret = |page: &Answer| {
        let secret = between(&page.body, "<code class=\"secret\">", "<");
        secret.unwrap_or_else(|| panic!("{page:?}")).to_owned()
    };
    let mut professor = browser();
    let (first, login) = with_password(&mut professor, node, LOGIN, PROFESSOR).await;
    let (second, _) = with_password(&mut professor, node, LOGIN, PROFESSOR).await;
    assert_eq!(secret(&first), secret(&second));
    assert!(!first.body.contains("value=\"proceed\""), "it is demanded");
    let (other, _) = with_password(&mut browser(), node, LOGIN, PROFESSOR).await;
    assert_ne!(secret(&first), secret(&other), "another browser");
    let (other, _) = with_password(&mut browser(), node, LOGIN, CASUSER).await;
    assert!(other.body.contains(ASKS));

    let wrong = with_code(&mut professor, node, (&first, &login), "000000").await;
    assert_eq!(
        (wrong.status.as_u16(), secret(&wrong)),
        (401, secret(&first))
    );
    let mut phone = Phone::new(&secret(&first));
    let answer = with_code(&mut professor, node, (&wrong, &login), &phone.code()).await;
    assert!(answer.ticket().is_some(), "{answer:?}");
    // The same form once more, as after F5, goes on with the session.
    let answer = with_code(&mut professor, node, (&wrong, &login), "000000").await;
    assert!(answer.ticket().is_some(), "{answer:?}");
    assert_eq!(record(node, PROFESSOR.0).apps.len(), 1);
}

#[tokio::test]
async fn until_the_demand_begins_people_are_told_and_can_set_up_a_factor() {
    let soon = Clock::system().timestamp() + jiff::SignedDuration::from_hours(49);
    let from = format!("\"{soon}\"");
    let (scene, _phone) = scene(&[]).await;
    let node = &scene.cluster.nodes[0];
    let rule = ("factors.demanded_of", "[\"*\"]");
    node.share(&[rule, ("factors.demanded_from", &from)]).await;
    let mut professor = browser();
    let (told, login) = with_password(&mut professor, node, LOGIN, PROFESSOR).await;
    assert!(told.body.contains("In 2 days"), "{told:?}");
    let later = [("_eventId", "proceed")];
    // Whoever has only read a notice since the password has just signed in, once.
    for is_new in [true, false] {
        let answer = answer_login(&mut professor, node, (&login, &told), &later).await;
        let body = validate(node, PORTAL, &answer.ticket().unwrap(), "&renew=true").await;
        assert_eq!(body.contains("<cas:user>professor<"), is_new, "{body}");
    }

    let at_once = [("_eventId", "setup")];
    let page = answer_login(&mut professor, node, (&login, &told), &at_once).await;
    assert!(
        page.body.contains("value=\"proceed\""),
        "a way back: {page:?}"
    );
    let answer = answer_login(&mut professor, node, (&login, &page), &later).await;
    assert!(answer.ticket().is_some(), "{answer:?}");
    let secret = between(&page.body, "<code class=\"secret\">", "<").unwrap();
    let code = Phone::new(secret).code();
    let answer = with_code(&mut professor, node, (&page, &login), &code).await;
    assert!(answer.ticket().is_some(), "{answer:?}");
    let (answer, _) = with_password(&mut browser(), node, LOGIN, PROFESSOR).await;
    assert!(answer.ticket().is_some(), "has one: {answer:?}");

    node.share(&[rule, ("factors.demanded_from", "\"2026-01-01 00:00Z\"")])
        .await;
    let (asked, _) = with_password(&mut browser(), node, LOGIN, PROFESSOR).await;
    assert!(asked.body.contains(ASKS), "{asked:?}");
}

#[tokio::test]
async fn who_cannot_go_on_learns_why_and_where() {
    let (scene, _phone) = scene(&[
        ("factors.setup_networks", "10.0.0.0/8"),
        ("http.public_url", "https://sso.example.edu/cas"),
        ("web.help.factor", "https://help.example.edu/proof"),
    ])
    .await;
    let node = &scene.cluster.nodes[0];
    let (page, _) = with_password(&mut browser(), node, LOGIN_BANK, PROFESSOR).await;
    assert_eq!(page.status, 403);
    for says in ["on campus", "help desk", "https://help.example.edu/proof"] {
        assert!(page.body.contains(says), "{says}: {}", page.body);
    }
    // An application that wants a key takes no code, and uses up none.
    let vault = "/cas/login?service=https://vault.example.edu/";
    let (page, _) = with_password(&mut browser(), node, vault, CASUSER).await;
    assert_eq!(page.status, 403);
    assert!(page.body.contains("href=\"/cas/account\"") && !page.body.contains("name=\"code\""));
}

#[tokio::test]
async fn a_used_recovery_code_leads_to_another_phone() {
    let (scene, _phone) = scene(&[]).await;
    let node = &scene.cluster.nodes[0];
    let factors = node.sso.factors.as_ref().unwrap();
    let code = castor_factors::recovery::Code::new(&[7; 10]);
    let key = factors.recovery_key(&UserName::from_stored(CASUSER.0));
    let add = |record: &mut Record| {
        record.recovery.push(code.hash(&key));
        true
    };
    assert!(
        factors
            .change(&UserName::from_stored("casuser"), "casuser", add)
            .await
            .unwrap()
    );
    let mut jane = browser();
    let (asked, login) = with_password(&mut jane, node, LOGIN_BANK, CASUSER).await;
    let told = with_code(&mut jane, node, (&asked, &login), &code.text()).await;
    assert!(told.body.contains("Recovery codes left: 0"), "{told:?}");
    let page = jane.get(&node.router, ACCOUNT).await;
    let page = follow(&mut jane, &[&node.router], page).await;
    assert!(page.body.contains("Authenticator apps"), "{page:?}");
    let later = [("_eventId", "proceed")];
    let answer = answer_login(&mut jane, node, (&login, &told), &later).await;
    assert!(answer.ticket().is_some(), "{answer:?}");
}

#[tokio::test]
async fn the_first_app_opens_no_other_session() {
    let cluster = super::cluster(&[]).await;
    let node = &cluster.nodes[0];
    let (mut thief, stolen) = signed_in(node, CASUSER, None).await;
    let (mut jane, page) = signed_in(node, CASUSER, None).await;
    let setup = super::send(&mut jane, node, (&page, "/app"), &[]).await;
    let sealed = between(&setup.body, "name=\"sealed\" value=\"", "\"").unwrap();
    let secret = between(&setup.body, "<code class=\"secret\">", "<").unwrap();
    let code = Phone::new(secret).code();
    let fields = [("sealed", sealed), ("name", "Phone"), ("code", &*code)];
    super::send(&mut jane, node, (&setup, "/app-confirm"), &fields).await;
    assert_eq!(record(node, "casuser").apps.len(), 1);
    for (browser, page, is_open) in [(&mut thief, &stolen, false), (&mut jane, &page, true)] {
        let answer = super::send(browser, node, (page, "/app"), &[]).await;
        let shows = answer.body.contains("<code class=\"secret\">");
        assert_eq!(shows, is_open, "{answer:?}");
    }
}
