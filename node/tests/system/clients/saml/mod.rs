//! Tests third-party SAML 2 SPs: mod_auth_mellon, Shibboleth, node-saml, pysaml2 and python3-saml.
//!
//! They are started once for all checks. Shibboleth uses the endpoint URLs of a Shibboleth IdP, at
//! the root of the host.

mod federation;
mod migration;
mod service_providers;
mod shibboleth;

use std::time::Duration;

use crate::support::demo::DemoCluster;
use crate::support::visitor::Visitor;
use crate::support::wait;
use crate::support::webdriver::{BrowserOptions, Chromium};
use service_providers::{TestSp, TestSps, run};

const TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for a page before requesting it again.
const RELOAD_AFTER: Duration = Duration::from_secs(2);
const MAIL: &str = "casuser@example.org";

/// Returns the URLs of the demo's two CAS services.
fn cas_services(demo: &DemoCluster, visitor: &mut Visitor) -> [String; 2] {
    let first = demo.cluster.app.clone();
    let page = visitor.visit(&first);
    let (_, link) = page
        .body
        .split_once("<a class=\"button\" href=\"")
        .expect("a link");
    let second = link.split('"').next().expect("a closing quote");
    [first, second.replace("&#x2f;", "/")]
}

/// Opens a protected page of each SP and asserts that it received the user's mail address.
fn visit_all(sps: &[&TestSp], visitor: &mut Visitor) {
    for sp in sps {
        let page = visitor.visit(&sp.home_url());
        let actual = (page.status.as_u16(), page.header("x-seen-mail"));
        assert_eq!(actual, (200, MAIL), "{}: {}", sp.name, page.body);
    }
}

/// Waits until every SP has ended its session.
fn wait_for_logout(sps: &[&TestSp], visitor: &mut Visitor) {
    for sp in sps {
        let description = format!("{} ends its session", sp.name);
        wait::until(&description, TIMEOUT, || {
            let page = visitor.get(&sp.home_url());
            page.header("x-seen-mail").is_empty().then_some(())
        });
    }
}

#[test]
fn saml_and_cas_services_share_login_and_logout() {
    let mut demo = DemoCluster::start();
    run(
        &demo,
        &["settings", "set", "http.public_url", &demo.cluster.front],
    );
    run(&demo, &["saml", "keys", "init", "--bits", "2048"]);
    let sps = TestSps::start(&demo);
    migration::import_name_ids(&demo, &sps.python3_saml);

    let mut visitor = Visitor::new(&demo);
    let guest = visitor.visit(&sps.python3_saml.url("/guests"));
    assert!(guest.body.contains("NoPassive"), "{}", guest.body);
    assert_eq!(
        visitor.password_prompts, 0,
        "a passive request shows no page"
    );
    visit_all(&sps.all(), &mut visitor);
    let cas = cas_services(&demo, &mut visitor);
    for home in &cas {
        assert_eq!(visitor.visit(home).status, 200);
    }
    assert_eq!(visitor.password_prompts, 1, "single sign-on");
    let forced = visitor.visit(&sps.python3_saml.url("/again"));
    assert_eq!(forced.header("x-seen-mail"), MAIL, "{}", forced.body);
    assert_eq!(forced.header("x-seen-name"), migration::STORED_NAME);
    assert_eq!(
        visitor.password_prompts, 2,
        "ForceAuthn asks for the password"
    );

    let page = visitor.visit(&format!("{}/logout", demo.cluster.front));
    assert!(page.body.contains("You are signed out"), "{}", page.body);
    wait_for_logout(&sps.all(), &mut visitor);
    for home in &cas {
        visitor.wait_for_logout(home);
    }
    let all = sps.all();
    for (count, (sp, other)) in (3..).zip(all.iter().zip(all.iter().cycle().skip(1))) {
        let both = [*sp, *other];
        visit_all(&both, &mut visitor);
        assert_eq!(visitor.password_prompts, count, "the session had ended");
        let page = visitor.visit(&sp.logout_url());
        assert_eq!(page.status, 200, "{}: {}", sp.name, page.body);
        wait_for_logout(&both, &mut visitor);
    }
    shibboleth::check_simple_sign(&demo, &sps.shibboleth);
    shibboleth::check_requested_mfa(&demo, &sps.shibboleth);
    shibboleth::check_ecp(&demo, &sps.shibboleth);
    migration::import_signing_key(&demo);
    check_login_and_logout_in_chromium(&demo, &sps);
    check_login_across_three_nodes(&mut demo, &sps);
}

/// Unlike the test client, a real browser enforces content security policies and cookie
/// restrictions.
fn check_login_and_logout_in_chromium(demo: &DemoCluster, sps: &TestSps) {
    let browser = Chromium::open(&BrowserOptions {
        width: 1000,
        height: 800,
        scripts: true,
    });
    let wait_for_text = |text: &str| {
        let has_text = || browser.source().contains(text).then_some(());
        if wait::poll(TIMEOUT, has_text).is_none() {
            let (url, page) = (browser.url(), browser.source());
            panic!("no {text}: {url} {:#?} {page}", browser.console_messages());
        }
    };
    browser.navigate(&sps.node_saml.home_url());
    wait_for_text("type=\"password\"");
    browser.type_into("input[name=username]", &demo.cluster.username);
    browser.type_into("input[name=password]", &demo.cluster.password);
    browser.click("button[type=submit]");
    wait_for_text("welcome");
    for sp in sps.all() {
        browser.navigate(&sp.home_url());
        wait_for_text("welcome");
    }
    browser.navigate(&format!("{}/logout", demo.cluster.front));
    wait_for_text("You are signed out");
    let messages = browser.console_messages();
    let is_csp_violation = |message: &String| message.contains("Content Security Policy");
    assert!(!messages.iter().any(is_csp_violation), "{messages:#?}");
    for sp in sps.all() {
        // Chromium may serve a page from its cache for a few seconds, so keep reloading.
        let shows_login = || {
            browser.navigate(&sp.home_url());
            let has_text = || browser.source().contains("type=\"password\"").then_some(());
            wait::poll(RELOAD_AFTER, has_text)
        };
        let login_page = wait::poll(TIMEOUT, shows_login);
        assert!(
            login_page.is_some(),
            "{} still has the user's session",
            sp.name
        );
    }
}

/// The first node receives the request and is killed, the second shows the login page, and the
/// third checks the password.
fn check_login_across_three_nodes(demo: &mut DemoCluster, sps: &TestSps) {
    let mut visitor = Visitor::new(demo);
    let nodes: Vec<_> = demo.cluster.nodes.iter().map(|n| n.url.clone()).collect();
    let home = sps.pysaml2.home_url();
    let sso_url = visitor.get(&home).header("location").to_owned();
    let mut user = demo.client();
    let response = user.get(&sso_url.replace(&demo.cluster.front, &nodes[0]));
    let login = response.header("location").to_owned();
    let login = login.strip_prefix("/cas").expect("the login page");
    demo.kill(0);
    let page = user.get(&format!("{}{login}", nodes[1]));
    assert!(page.is_login_form(), "{}", page.body);
    let mut fields = page.hidden_fields();
    fields.push(("username".to_owned(), demo.cluster.username.clone()));
    fields.push(("password".to_owned(), demo.cluster.password.clone()));
    let response = user.post(&format!("{}{login}", nodes[2]), &fields);
    let page = visitor.follow(&home, response);
    assert_eq!(page.header("x-seen-mail"), MAIL, "{}", page.body);
    let page = user.get(&format!("{}/login", demo.cluster.front));
    assert!(
        !page.is_login_form(),
        "the session is valid on the remaining nodes"
    );
}
