//! Other providers as operators see them, and the account page of somebody who comes from one. The provider is a proxy.

use serde_json::{Value, json};

use super::{ADMIN, browser, follow, open_as};
use crate::factors::give_app;
use crate::util::operators::Who;
use crate::util::{Answer, Browser, Cluster, Options};

const PUBLIC_URL: &str = "https://sso.example.edu/cas";
const SECRET: &str = "0123456789abcdef0123456789abcdef";

/// An application that takes only a provider which nobody has configured.
const SHUT: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 9, "name": "Lab",
    "serviceId": "^https://lab\\.example\\.edu/.*", "evaluationOrder": 9,
    "accessStrategy": {"@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
      "delegatedAuthenticationPolicy": {
        "@class": "org.apereo.cas.services.DefaultRegisteredServiceDelegatedAuthenticationPolicy",
        "allowedProviders": ["java.util.ArrayList", ["entra"]], "exclusive": true}}}"#;

/// One node whose provider `guests` names people without an account, and the file of its secret.
async fn cluster() -> (Cluster, tempfile::NamedTempFile) {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, SECRET).unwrap();
    let table = format!(
        r#"[{{ name = "guests", title = "Guest card", header.proxies = ["127.0.0.1"], header.secret_file = "{}", user = "Remote-User", prefix = "guest:", account = "none", attributes = {{ Remote-Mail = "mail" }} }}]"#,
        secret.path().display()
    );
    let options = Options {
        set: vec![
            ("console.admins", "casuser"),
            ("http.public_url", PUBLIC_URL),
            ("authn.upstream", table.leak()),
        ],
        services: vec![SHUT],
        documents: true,
        ..Options::default()
    };
    (Cluster::start(1, options).await, secret)
}

/// Goes to the provider and back, as the proxy names this person. `more` is added to the first link.
async fn come_as(cluster: &Cluster, name: &str, more: &str) -> (Browser, Answer) {
    let router = &cluster.nodes[0].router;
    let mut person = browser()
        .with("Castor-Proxy-Secret", SECRET)
        .with("Remote-User", name)
        .with("Remote-Mail", "ada@example.org");
    let link = format!("/cas/clientredirect?client_name=guests{more}");
    let sent = person.get(router, &link).await;
    let back = sent.header("location").replace(PUBLIC_URL, "/cas");
    let answer = person.get(router, &back).await;
    (person, answer)
}

async fn ask(cluster: &Cluster, method: &str, path: &str, body: &str) -> Value {
    let operators = &cluster.nodes[0].operators;
    let (code, text) = operators.ask_at(Who::Socket, method, path, body).await;
    assert_eq!(code, 200, "{path}: {text}");
    serde_json::from_str(&text).unwrap()
}

#[tokio::test]
async fn the_console_shows_a_provider_and_what_does_not_fit_it() {
    let (cluster, _secret) = cluster().await;
    let router = &cluster.nodes[0].router;
    let mut admin = browser();
    let page = open_as(&mut admin, &[router], "/cas/console", ADMIN).await;
    assert!(
        page.body.contains("none since the nodes started"),
        "{}",
        page.body
    );
    come_as(&cluster, "ada", "").await;
    come_as(&cluster, "", "").await;
    let page = admin.get(router, "/cas/console").await.body;
    assert!(!page.contains("none since the nodes started"), "{page}");
    for part in [
        "0 values of Remote-User",
        "Users cannot log in to 9 (Lab): passwords are not allowed, and no IdP is called entra.",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
    let path = "/cas/console/applications?url=https://lab.example.edu/&person=casuser";
    let page = admin.get(router, path).await.body;
    assert!(page.contains("It does not accept passwords"), "{page}");
}

#[tokio::test]
async fn without_providers_the_overview_has_nothing_about_them() {
    let cluster = super::cluster(1, &[]).await;
    let page = open_as(
        &mut browser(),
        &[&cluster.nodes[0].router],
        "/cas/console",
        ADMIN,
    )
    .await;
    assert!(
        page.body.contains("Keys and certificates") && !page.body.contains("provider"),
        "{}",
        page.body
    );
}

#[tokio::test]
async fn a_trial_is_handed_out_once_and_not_to_the_help_desk() {
    let (cluster, _secret) = cluster().await;
    let (path, id) = ("/admin/v1/upstreams/trial", r#"{"id": "t1"}"#);
    assert_eq!(
        ask(&cluster, "POST", path, id).await,
        json!({ "trial": null })
    );
    let (_, answer) = come_as(&cluster, "ada", "&trial=t1").await;
    assert_eq!(answer.tgc(), None);
    for who in [Who::HelpDesk, Who::Local] {
        let (code, text) = cluster.nodes[0]
            .operators
            .ask_at(who, "POST", path, id)
            .await;
        assert!(code >= 400 && !text.contains("ada@"), "{who:?}: {text}");
    }
    let trial = ask(&cluster, "POST", path, id).await;
    assert_eq!(trial["trial"]["user"], "guest:ada");
    assert_eq!(
        trial["trial"]["attributes"],
        json!([["mail", ["ada@example.org"]]])
    );
    assert_eq!(
        ask(&cluster, "POST", path, id).await,
        json!({ "trial": null })
    );
}

#[tokio::test]
async fn a_session_has_its_provider_and_no_marks() {
    let (cluster, _secret) = cluster().await;
    let router = &cluster.nodes[0].router;
    come_as(&cluster, "ada", "").await;
    let list = ask(&cluster, "GET", "/admin/v1/sessions", "").await;
    assert_eq!(list["sessions"][0]["provider"], "guests");
    let path = format!(
        "/admin/v1/sessions/{}",
        list["sessions"][0]["handle"].as_str().unwrap()
    );
    for path in [&path, "/cas/actuator/ssoSessions"] {
        let text = ask(&cluster, "GET", path, "").await.to_string();
        assert!(
            text.contains("\"guests\"") && text.contains("\"mail\""),
            "{text}"
        );
        assert!(!text.contains("castor"), "{text}");
    }
    let page = open_as(&mut browser(), &[router], "/cas/console/sessions", ADMIN).await;
    assert_eq!(
        page.body.matches("via <bdi>guests</bdi>").count(),
        1,
        "{}",
        page.body
    );
}

#[tokio::test]
async fn somebody_without_an_account_has_a_page_and_is_not_taken_for_gone() {
    let (cluster, _secret) = cluster().await;
    let router = &cluster.nodes[0].router;
    let (mut ada, _) = come_as(&cluster, "ada", "").await;
    let first = ada.get(router, "/cas/account").await;
    let page = follow(&mut ada, &[router], first).await;
    assert!(
        page.body.contains("You have signed in with Guest card."),
        "{}",
        page.body
    );
    for person in ["guest:ada", "nobody"] {
        give_app(&cluster.nodes[0], person, "Phone").await;
    }
    let owners = ask(&cluster, "GET", "/admin/v1/factors/owners", "").await;
    let gone = json!([{ "user": "nobody", "owner": "gone_without_id", "source": "" }]);
    assert_eq!(owners["people"], gone);
    let names = r#"{"people": ["guest:ada", "nobody"]}"#;
    let unknown = ask(&cluster, "POST", "/admin/v1/accounts/unknown", names).await;
    assert_eq!(unknown["unknown"], json!(["nobody"]));
}
