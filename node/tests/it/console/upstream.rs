//! Tests how the console and the account page show external IdPs and their users. The IdP here is
//! an authenticating proxy.

use serde_json::{Value, json};

use super::{ADMIN, browser, follow, open_as};
use crate::factors::enroll_totp;
use crate::util::operators::AdminCaller;
use crate::util::{Browser, ClusterOptions, TestCluster, TestResponse};

const PUBLIC_URL: &str = "https://sso.example.edu/cas";
const SECRET: &str = "0123456789abcdef0123456789abcdef";

/// A service that accepts only an IdP that is not configured.
const UNKNOWN_IDP_SERVICE: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 9, "name": "Lab",
    "serviceId": "^https://lab\\.example\\.edu/.*", "evaluationOrder": 9,
    "accessStrategy": {"@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
      "delegatedAuthenticationPolicy": {
        "@class": "org.apereo.cas.services.DefaultRegisteredServiceDelegatedAuthenticationPolicy",
        "allowedProviders": ["java.util.ArrayList", ["entra"]], "exclusive": true}}}"#;

/// Starts a node with the IdP `guests`, whose users have no local account. Also returns the IdP's
/// secret file.
async fn start_cluster() -> (TestCluster, tempfile::NamedTempFile) {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, SECRET).unwrap();
    let table = format!(
        r#"[{{ name = "guests", title = "Guest card", header.proxies = ["127.0.0.1"], header.secret_file = "{}", user = "Remote-User", prefix = "guest:", account = "none", attributes = {{ Remote-Mail = "mail" }} }}]"#,
        secret.path().display()
    );
    let options = ClusterOptions {
        settings: vec![
            ("console.admins", "casuser"),
            ("http.public_url", PUBLIC_URL),
            ("authn.upstream", table.leak()),
        ],
        services: vec![UNKNOWN_IDP_SERVICE],
        ..ClusterOptions::default()
    };
    (TestCluster::start(1, options).await, secret)
}

/// Logs in with the proxy asserting `name`. `extra_query` is appended to the first URL.
async fn log_in_via_proxy(
    cluster: &TestCluster,
    name: &str,
    extra_query: &str,
) -> (Browser, TestResponse) {
    let router = &cluster.nodes[0].router;
    let mut user = browser()
        .with_header("Castor-Proxy-Secret", SECRET)
        .with_header("Remote-User", name)
        .with_header("Remote-Mail", "ada@example.org");
    let link = format!("/cas/clientredirect?client_name=guests{extra_query}");
    let redirect = user.get(router, &link).await;
    let callback = redirect.header("location").replace(PUBLIC_URL, "/cas");
    let response = user.get(router, &callback).await;
    (user, response)
}

async fn admin_request(cluster: &TestCluster, method: &str, path: &str, body: &str) -> Value {
    let operators = &cluster.nodes[0].operators;
    let (status, text) = operators
        .request(AdminCaller::Socket, method, path, body)
        .await;
    assert_eq!(status, 200, "{path}: {text}");
    serde_json::from_str(&text).unwrap()
}

#[tokio::test]
async fn console_shows_idp_status_and_misconfiguration() {
    let (cluster, _secret) = start_cluster().await;
    let router = &cluster.nodes[0].router;
    let mut admin = browser();
    let page = open_as(&mut admin, &[router], "/cas/console", ADMIN).await;
    assert!(
        page.body.contains("none since the nodes started"),
        "{}",
        page.body
    );
    log_in_via_proxy(&cluster, "ada", "").await;
    log_in_via_proxy(&cluster, "", "").await;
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
async fn overview_omits_idps_if_none_are_configured() {
    let cluster = super::start_cluster(1, &[]).await;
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
async fn test_login_result_is_returned_once_and_not_to_help_desk() {
    let (cluster, _secret) = start_cluster().await;
    let (path, id) = ("/admin/v1/upstreams/trial", r#"{"id": "t1"}"#);
    assert_eq!(
        admin_request(&cluster, "POST", path, id).await,
        json!({ "trial": null })
    );
    let (_, response) = log_in_via_proxy(&cluster, "ada", "&trial=t1").await;
    assert_eq!(response.tgc(), None);
    for caller in [AdminCaller::HelpDesk, AdminCaller::NoToken] {
        let (status, text) = cluster.nodes[0]
            .operators
            .request(caller, "POST", path, id)
            .await;
        assert!(
            status >= 400 && !text.contains("ada@"),
            "{caller:?}: {text}"
        );
    }
    let trial = admin_request(&cluster, "POST", path, id).await;
    assert_eq!(trial["trial"]["user"], "guest:ada");
    assert_eq!(
        trial["trial"]["attributes"],
        json!([["mail", ["ada@example.org"]]])
    );
    assert_eq!(
        admin_request(&cluster, "POST", path, id).await,
        json!({ "trial": null })
    );
}

#[tokio::test]
async fn session_shows_idp_and_hides_internal_attributes() {
    let (cluster, _secret) = start_cluster().await;
    let router = &cluster.nodes[0].router;
    log_in_via_proxy(&cluster, "ada", "").await;
    let list = admin_request(&cluster, "GET", "/admin/v1/sessions", "").await;
    assert_eq!(list["sessions"][0]["provider"], "guests");
    let path = format!(
        "/admin/v1/sessions/{}",
        list["sessions"][0]["handle"].as_str().unwrap()
    );
    for path in [&path, "/cas/actuator/ssoSessions"] {
        let text = admin_request(&cluster, "GET", path, "").await.to_string();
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
async fn external_user_has_account_page_and_is_not_deprovisioned() {
    let (cluster, _secret) = start_cluster().await;
    let router = &cluster.nodes[0].router;
    let (mut ada, _) = log_in_via_proxy(&cluster, "ada", "").await;
    let redirect = ada.get(router, "/cas/account").await;
    let page = follow(&mut ada, &[router], redirect).await;
    assert!(
        page.body.contains("You have signed in with Guest card."),
        "{}",
        page.body
    );
    for user in ["guest:ada", "nobody"] {
        enroll_totp(&cluster.nodes[0], user, "Phone").await;
    }
    let owners = admin_request(&cluster, "GET", "/admin/v1/factors/owners", "").await;
    let expected = json!([{ "user": "nobody", "owner": "gone_without_id", "source": "" }]);
    assert_eq!(owners["people"], expected);
    let names = r#"{"people": ["guest:ada", "nobody"]}"#;
    let unknown = admin_request(&cluster, "POST", "/admin/v1/accounts/unknown", names).await;
    assert_eq!(unknown["unknown"], json!(["nobody"]));
}
