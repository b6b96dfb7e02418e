//! The applications of the demo: by CAS, SAML and OpenID Connect with one session, and the page that needs a second factor.

use std::time::Duration;

use castor_factors::totp::{STEP_SECONDS, Secret};
use serde_json::{Value, json};

use crate::support::demo::{Cluster, Demo};
use crate::support::letters::Letters;
use crate::support::person::{Person, login_url};
use crate::support::wait;
use crate::support::webdriver::{Browser, ENTER, Look};

/// A security key of `casuser`, as Apereo CAS exports it, and its private key.
const OLD_KEY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/factors/testdata/apereo.json");
const PRIVATE_KEY: &str =
    "MEECAQAwEwYHKoZIzj0CAQYIKoZIzj0DAQcEJzAlAgEBBCBKxjPQmGZQJRUE000Ten4gXnGZLPTXV7yuZ2U0WFRiuQ";

/// Time for a request to sign out that has to be repeated.
const LIMIT: Duration = Duration::from_secs(60);
const LOOK: Look = Look {
    width: 1000,
    height: 900,
    scripts: true,
};

fn shows(browser: &Browser, text: &str) {
    wait::until(text, LIMIT, || {
        browser.source().contains(text).then_some(())
    });
}

/// Whether opening the application ends at the login page.
fn until_asked(browser: &Browser, application: &str) {
    wait::until("the application has ended its session", LIMIT, || {
        browser.go(application);
        let is_asked = || browser.source().contains("name=\"password\"").then_some(());
        wait::poll(Duration::from_secs(1), is_asked)
    });
}

#[test]
fn one_sign_in_opens_all_applications_and_one_sign_out_ends_all() {
    let mut demo = Demo::start();
    let cluster = &demo.cluster;
    let browser = Browser::open(&LOOK);
    let applications = [&cluster.app, &cluster.saml_app, &cluster.oidc_app];
    // The sign-out begins at each of them.
    for (first, last) in [(0, 1), (1, 2), (2, 0)] {
        browser.go(applications[first]);
        shows(&browser, "name=\"password\"");
        browser.type_into("input[name=username]", &cluster.username);
        browser.type_into("input[name=password]", &cluster.password);
        browser.click("button[type=submit]");
        shows(&browser, "Hello, Casey User");
        browser.go(applications[last]);
        shows(&browser, "Hello, Casey User");
        shows(&browser, "casuser@example.org");
        if last == 2 {
            browser.click("a[href=refresh]");
            shows(&browser, "Tokens refreshed");
        }
        browser.click("a[href=signout]");
        shows(&browser, "You are signed out");
        for application in applications {
            until_asked(&browser, application);
        }
    }
    let complaints = browser.complaints();
    let policy = complaints
        .iter()
        .find(|c| c.contains("Content Security Policy"));
    assert!(policy.is_none(), "{complaints:#?}");
    connect_another(&demo);
    an_old_key_is_enough_though_a_node_dies(&mut demo, &browser);
    sign_in_with_code(&demo);
}

/// Connects an application as operators do, and signs in there.
fn connect_another(demo: &Demo) {
    let run = |command: &[&str], code: i32| {
        let output = demo.admin(0, command);
        assert_eq!(output.status.code(), Some(code), "{command:?}: {output:?}");
        let told = if code == 0 {
            output.stdout
        } else {
            output.stderr
        };
        String::from_utf8(told).expect("text")
    };
    let refused = run(&["oidc", "add", "http://git.example.org/cb"], 2);
    assert!(refused.contains("use https"), "{refused}");
    let address = ["oidc", "add", "--for", "gitlab", "https://git.example.org"];
    let added = run(&[&address[..], &["--json"]].concat(), 0);
    let added: Value = serde_json::from_str(&added).expect("JSON");
    let text = |name: &str| added[name].as_str().expect(name).to_owned();
    let issuer = format!("{}/oidc", demo.cluster.front);
    assert_eq!(text("issuer"), issuer);
    let (client, secret) = (text("client_id"), text("client_secret"));
    for value in [&issuer, &client, &secret] {
        assert!(
            text("settings").contains(value.as_str()),
            "{value}: {added}"
        );
    }
    let shown = run(&["oidc", "show", &client], 0);
    assert!(
        shown.contains(&secret) && shown.contains(&text("token_endpoint")),
        "{shown}"
    );
    let unknown = run(&["oidc", "show", "nobody"], 1);
    assert!(unknown.contains(&client), "{unknown}");
    let back = added["redirect_uris"][0].as_str().expect("an address");
    let query = format!("client_id={client}&redirect_uri={back}&response_type=code&scope=openid");
    wait::until("all nodes know it", LIMIT, || {
        let ask = |node: &crate::support::demo::Node| {
            let url = format!("{}/oidc/oidcAuthorize?{query}", node.url);
            demo.person()
                .get(&url)
                .header("location")
                .contains("/login")
        };
        demo.cluster.nodes.iter().all(ask).then_some(())
    });
}

/// Signs in with a security key that another server has registered. The node that took the password dies before the key is
/// touched.
fn an_old_key_is_enough_though_a_node_dies(demo: &mut Demo, browser: &Browser) {
    let import = ["factors", "import", OLD_KEY, "--key-host", "localhost"];
    let imported = demo.admin(0, &import);
    assert!(imported.status.success(), "{imported:?}");
    let known = std::fs::read_to_string(OLD_KEY).expect("the export");
    let known: Value = serde_json::from_str(&known).expect("JSON");
    browser.plug_in_passkey(&json!({
        "credentialId": known["credential"]["credentialId"],
        "userHandle": known["userIdentity"]["id"],
        "signCount": known["credential"]["signatureCount"],
        "privateKey": PRIVATE_KEY,
        "rpId": "localhost",
        "isResidentCredential": true,
    }));
    let accepted = |demo: &Demo| {
        let of = |index| demo.metric_of(index, "castor_authn_attempts_total", "\"accepted\"");
        [0, 1, 2].map(of)
    };
    let before = accepted(demo);
    let cluster = &demo.cluster;
    browser.go(&format!("{}/account", cluster.front));
    browser.type_into("input[name=username]", &cluster.username);
    browser.type_into(
        "input[name=password]",
        &format!("{}{ENTER}", cluster.password),
    );
    shows(browser, "data-webauthn=\"get\"");
    let mut nodes = std::iter::zip(before, accepted(demo));
    let asked = nodes.position(|(before, after)| after > before);
    demo.kill(asked.expect("a node took the password"));
    browser.click("form[data-webauthn] button");
    shows(browser, "Blue key");
}

/// Signs in with password and code for the page that needs both.
fn sign_in_with_code(demo: &Demo) -> Person {
    let cluster = &demo.cluster;
    let factors = cluster.factors.as_ref().expect("the user has a factor");
    let mut person = demo.person();
    let secret = format!("{}secret", cluster.app);
    let asked = person.get(&secret);
    assert_eq!(
        asked.header("location"),
        login_url_of(&cluster.front, &secret)
    );
    let (name, password) = (&factors.username, &factors.password);
    let page = person.sign_in_as(&cluster.front, &secret, name, password);
    assert!(page.body.contains("name=\"code\""), "{}", page.body);
    let step = (wait::wall_ms() / 1000.0) as u64 / STEP_SECONDS;
    // The present code may have been used to set up the app.
    let code = Secret::read(&factors.totp_secret)
        .expect("a secret")
        .code(step + 1);
    // The form for recovery codes has the same ones.
    let mut fields = page.hidden_fields();
    fields.truncate(fields.len() / 2);
    fields.push(("code".to_owned(), code.to_string()));
    let answer = person.post(&login_url(&cluster.front, &secret), &fields);
    let opened = person.get(answer.header("location"));
    assert_eq!(opened.header("location"), secret, "{}", opened.body);
    let page = person.get(&secret);
    assert!(page.body.contains("Fay Factor"), "{}", page.body);
    person
}

/// As the application writes it.
fn login_url_of(front: &str, service: &str) -> String {
    let service = service.replace(':', "%3A").replace('/', "%2F");
    format!("{front}/login?service={service}")
}

#[test]
fn a_second_factor_opens_its_page_and_a_second_start_keeps_everything() {
    let demo = Demo::start();
    sign_in_with_code(&demo);
    let letters = Letters::of(&demo, 0);
    let reset = demo.admin(0, &["factors", "reset", "casuser", "--force"]);
    assert!(reset.status.success(), "{reset:?}");
    let letter = letters.wait_for("The help desk has issued a bypass code for your account");
    assert!(letter.contains("To: casuser@example.org"), "{letter}");

    let mut person = demo.person();
    let at_root = demo.cluster.saml_metadata.replace("/cas/idp/", "/idp/");
    let metadata = |person: &mut Person, url: &str| {
        let answer = person.get(url);
        assert_eq!(answer.status, 200, "{url}: {}", answer.body);
        answer.body
    };
    let before = metadata(&mut person, &demo.cluster.saml_metadata);
    assert_eq!(metadata(&mut person, &at_root), before);
    let first = demo.cluster.clone();

    let demo = demo.again();
    let second = &demo.cluster;
    let secret = |cluster: &Cluster| cluster.factors.as_ref().map(|f| f.totp_secret.clone());
    assert_eq!(secret(second), secret(&first));
    assert_eq!(second.saml_app, first.saml_app);
    assert_eq!(metadata(&mut person, &second.saml_metadata), before);
}
