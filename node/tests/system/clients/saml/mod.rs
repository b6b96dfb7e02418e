//! Applications that speak SAML 2, with software of other projects: mod_auth_mellon, Shibboleth, node-saml, pysaml2 and
//! python3-saml.
//!
//! All of them are started once. Shibboleth has the addresses of a Shibboleth identity provider, at the root of the host.

mod applications;
mod federation;
mod moving;
mod shibboleth;

use std::time::Duration;

use crate::support::demo::Demo;
use crate::support::visitor::CookieClient;
use crate::support::wait;
use crate::support::webdriver::{Browser, Look};
use applications::{Application, Applications, run};

const LIMIT: Duration = Duration::from_secs(30);
/// How long a page may take before it is asked for again.
const AGAIN: Duration = Duration::from_secs(2);
const MAIL: &str = "casuser@example.org";

/// The two applications of the demo, which speak CAS.
fn cas_applications(demo: &Demo, visitor: &mut CookieClient) -> [String; 2] {
    let first = demo.cluster.app.clone();
    let page = visitor.visit(&first);
    let (_, link) = page
        .body
        .split_once("<a class=\"button\" href=\"")
        .expect("a link");
    let second = link.split('"').next().expect("its end");
    [first, second.replace("&#x2f;", "/")]
}

/// Opens a page of each application, which must know the person then.
fn visit(applications: &[&Application], visitor: &mut CookieClient) {
    for application in applications {
        let page = visitor.visit(&application.home());
        let seen = (page.status.as_u16(), page.header("x-seen-mail"));
        assert_eq!(seen, (200, MAIL), "{}: {}", application.name, page.body);
    }
}

/// Waits until none of the applications knows the person any more.
fn until_forgotten(applications: &[&Application], visitor: &mut CookieClient) {
    for application in applications {
        let what = format!("{} ends its session", application.name);
        wait::until(&what, LIMIT, || {
            let page = visitor.get(&application.home());
            page.header("x-seen-mail").is_empty().then_some(())
        });
    }
}

#[test]
fn saml_and_cas_applications_share_one_sign_in_and_one_sign_out() {
    let mut demo = Demo::start();
    run(
        &demo,
        &["settings", "set", "http.public_url", &demo.cluster.front],
    );
    run(&demo, &["saml", "keys", "init", "--bits", "2048"]);
    let applications = Applications::start(&demo);
    moving::takes_over_names(&demo, &applications.python3_saml);

    let mut visitor = CookieClient::new(&demo);
    let guest = visitor.visit(&applications.python3_saml.url("/guests"));
    assert!(guest.body.contains("NoPassive"), "{}", guest.body);
    assert_eq!(visitor.typed, 0, "a passive request shows no page");
    visit(&applications.all(), &mut visitor);
    let cas = cas_applications(&demo, &mut visitor);
    for home in &cas {
        assert_eq!(visitor.visit(home).status, 200);
    }
    assert_eq!(visitor.typed, 1, "single sign-on");
    let again = visitor.visit(&applications.python3_saml.url("/again"));
    assert_eq!(again.header("x-seen-mail"), MAIL, "{}", again.body);
    assert_eq!(again.header("x-seen-name"), moving::STORED_NAME);
    assert_eq!(visitor.typed, 2, "ForceAuthn asks for the password");

    let page = visitor.visit(&format!("{}/logout", demo.cluster.front));
    assert!(page.body.contains("You are signed out"), "{}", page.body);
    until_forgotten(&applications.all(), &mut visitor);
    for home in &cas {
        visitor.until_forgotten(home);
    }
    let all = applications.all();
    for (count, (application, other)) in (3..).zip(all.iter().zip(all.iter().cycle().skip(1))) {
        let both = [*application, *other];
        visit(&both, &mut visitor);
        assert_eq!(visitor.typed, count, "the session had ended");
        let page = visitor.visit(&application.logout());
        assert_eq!(page.status, 200, "{}: {}", application.name, page.body);
        until_forgotten(&both, &mut visitor);
    }
    shibboleth::takes_a_signature_beside_the_request(&demo, &applications.shibboleth);
    shibboleth::gets_the_second_factor_that_it_asks_for(&demo, &applications.shibboleth);
    shibboleth::lets_a_program_in(&demo, &applications.shibboleth);
    moving::takes_over_the_key(&demo);
    chromium_signs_in_and_out(&demo, &applications);
    one_sign_in_uses_three_nodes(&mut demo, &applications);
}

/// A browser obeys the security policies of all pages, and keeps cookies back where a program sends them.
fn chromium_signs_in_and_out(demo: &Demo, applications: &Applications) {
    let browser = Browser::open(&Look {
        width: 1000,
        height: 800,
        scripts: true,
    });
    let until_says = |what: &str| {
        let says = || browser.source().contains(what).then_some(());
        if wait::poll(LIMIT, says).is_none() {
            let (url, page) = (browser.url(), browser.source());
            panic!("no {what}: {url} {:#?} {page}", browser.complaints());
        }
    };
    browser.go(&applications.node_saml.home());
    until_says("type=\"password\"");
    browser.type_into("input[name=username]", &demo.cluster.username);
    browser.type_into("input[name=password]", &demo.cluster.password);
    browser.click("button[type=submit]");
    until_says("welcome");
    for application in applications.all() {
        browser.go(&application.home());
        until_says("welcome");
    }
    browser.go(&format!("{}/logout", demo.cluster.front));
    until_says("You are signed out");
    let complaints = browser.complaints();
    let is_policy = |complaint: &String| complaint.contains("Content Security Policy");
    assert!(!complaints.iter().any(is_policy), "{complaints:#?}");
    for application in applications.all() {
        // Chromium may show a page from its cache for some seconds, so it is asked for again.
        let asks = || {
            browser.go(&application.home());
            let says = || browser.source().contains("type=\"password\"").then_some(());
            wait::poll(AGAIN, says)
        };
        let asked = wait::poll(LIMIT, asks);
        assert!(asked.is_some(), "{} still knows them", application.name);
    }
}

/// The first node takes the request and dies, the second shows the login page, the third takes the password.
fn one_sign_in_uses_three_nodes(demo: &mut Demo, applications: &Applications) {
    let mut visitor = CookieClient::new(demo);
    let nodes: Vec<_> = demo.cluster.nodes.iter().map(|n| n.url.clone()).collect();
    let home = applications.pysaml2.home();
    let asked = visitor.get(&home).header("location").to_owned();
    let mut person = demo.person();
    let answer = person.get(&asked.replace(&demo.cluster.front, &nodes[0]));
    let login = answer.header("location").to_owned();
    let login = login.strip_prefix("/cas").expect("the login page");
    demo.kill(0);
    let page = person.get(&format!("{}{login}", nodes[1]));
    assert!(page.asks_for_password(), "{}", page.body);
    let mut fields = page.hidden_fields();
    fields.push(("username".to_owned(), demo.cluster.username.clone()));
    fields.push(("password".to_owned(), demo.cluster.password.clone()));
    let answer = person.post(&format!("{}{login}", nodes[2]), &fields);
    let page = visitor.go_on(&home, answer);
    assert_eq!(page.header("x-seen-mail"), MAIL, "{}", page.body);
    let page = person.get(&format!("{}/login", demo.cluster.front));
    assert!(!page.asks_for_password(), "the session is everywhere");
}
