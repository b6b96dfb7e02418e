//! Tests `/logout`.

use axum::body::Body;
use axum::http::Method;

use crate::util::{Browser, ClusterOptions, TestCluster};

#[tokio::test]
async fn logout_ends_session_and_outstanding_tickets() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    browser.log_in(router, "/cas/login").await;
    let old_cookies = browser.cookies.clone();
    let login = "/cas/login?service=https://portal.example.edu/";
    let ticket = browser.get(router, login).await.ticket().unwrap();
    let response = browser
        .get(router, "/cas/logout?url=https://evil.example/")
        .await;
    assert_eq!(response.status, 200);
    assert!(response.body.contains("You are signed out"));
    assert!(response.tgc().unwrap().contains("Max-Age=0"));

    let mut attacker = Browser::new();
    attacker.cookies = old_cookies;
    let page = attacker.get(router, login).await;
    assert!(
        page.body.contains("name=\"password\""),
        "the old cookie is invalid"
    );
    let validation =
        format!("/cas/serviceValidate?service=https://portal.example.edu/&ticket={ticket}");
    let refused = browser.get(router, &validation).await;
    assert!(refused.body.contains("INVALID_TICKET"), "{}", refused.body);
    let actions = cluster.audit_actions(0);
    let ended = actions
        .iter()
        .filter(|a| *a == "TICKET_GRANTING_TICKET_DESTROYED");
    assert_eq!(ended.count(), 1);
}

#[tokio::test]
async fn logout_without_session_only_shows_page() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    let response = browser.get(router, "/cas/logout").await;
    assert!(response.status == 200 && response.body.contains("You were not signed in"));
    assert!(response.tgc().is_none());
    assert!(cluster.audit_actions(0).is_empty());
}

#[tokio::test]
async fn redirect_requires_setting_and_registered_service() {
    let service = "/cas/logout?service=https://portal.example.edu/bye%3Fx";
    let plain = TestCluster::single_node().await;
    let response = Browser::new().get(&plain.nodes[0].router, service).await;
    assert_eq!(response.status, 200);

    let options = ClusterOptions {
        settings: vec![("logout.follow_service_redirects", "true")],
        ..ClusterOptions::default()
    };
    let following = TestCluster::start(1, options).await;
    let router = &following.nodes[0].router;
    let response = Browser::new().get(router, service).await;
    assert_eq!(response.status, 302);
    assert_eq!(
        response.header("location"),
        "https://portal.example.edu/bye?x"
    );
    for other in [
        "https://evil.example/",
        "https://closed.example.edu/",
        "https://portal.example.edu;jsession@evil.example/",
        "https://evil.example%5c@portal.example.edu/",
        "x%0d%0ay",
        "%ff",
    ] {
        let path = format!("/cas/logout?service={other}");
        assert_eq!(
            Browser::new().get(router, &path).await.status,
            200,
            "{other}"
        );
    }
}

#[tokio::test]
async fn pinned_cookie_logs_out_from_any_address() {
    let login = "/cas/login?service=https://portal.example.edu/";
    for confirm in ["false", "true"] {
        let options = ClusterOptions {
            settings: vec![
                ("web.cookie.pin_to_address", "true"),
                ("logout.confirm", confirm),
            ],
            ..ClusterOptions::default()
        };
        let cluster = TestCluster::start(1, options).await;
        let router = &cluster.nodes[0].router;
        let browser_at = |address| Browser::new().with_header("x-forwarded-for", address);
        let mut home = browser_at("203.0.113.9");
        home.log_in(router, "/cas/login").await;
        let mut roaming = browser_at("203.0.113.8");
        roaming.cookies = home.cookies.clone();
        let form = roaming.get(router, login).await;
        assert!(form.body.contains("name=\"password\""), "{form:?}");
        let mut response = roaming.get(router, "/cas/logout").await;
        if confirm == "true" {
            assert!(
                !response.body.contains("You are signed out"),
                "confirmation is required"
            );
            response = roaming.post(router, "/cas/logout", &[]).await;
        }
        assert!(response.body.contains("You are signed out"), "{response:?}");
        assert!(roaming.cookies.is_empty());
        let page = home.get(router, login).await;
        assert!(
            page.body.contains("name=\"password\""),
            "the session has ended"
        );
    }
}

#[tokio::test]
async fn head_prefetch_and_image_requests_do_not_log_out() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let login = "/cas/login?service=https://portal.example.edu/";
    let mut browser = Browser::new();
    browser.log_in(router, "/cas/login").await;
    for (method, name, value) in [
        (Method::HEAD, "accept", "*/*"),
        (Method::GET, "sec-purpose", "prefetch;prerender"),
        (Method::GET, "purpose", "prefetch"),
        (Method::GET, "sec-fetch-dest", "image"),
    ] {
        let mut prefetcher = Browser::new().with_header(name, value);
        prefetcher.cookies = browser.cookies.clone();
        let response = prefetcher
            .send(router, method, "/cas/logout", Body::empty())
            .await;
        assert!(response.tgc().is_none(), "{name}: {response:?}");
        let sso = browser.get(router, login).await;
        assert!(sso.ticket().is_some(), "{name}: {sso:?}");
    }
    let ended = browser.get(router, "/cas/logout").await;
    assert!(ended.body.contains("You are signed out"), "{ended:?}");
}

#[tokio::test]
async fn non_ascii_foreign_cookie_does_not_prevent_logout() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    browser.log_in(router, "/cas/login").await;
    browser.cookies.insert("a".into(), "München".into());
    let login = "/cas/login?service=https://portal.example.edu/";
    assert!(browser.get(router, login).await.ticket().is_some());
    let ended = browser.get(router, "/cas/logout").await;
    assert!(ended.body.contains("You are signed out"), "{ended:?}");
}

#[tokio::test]
async fn legacy_browser_can_confirm_behind_host_rewriting_proxy() {
    let options = ClusterOptions {
        settings: vec![("logout.confirm", "true")],
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new()
        .with_header(
            "user-agent",
            "Mozilla/5.0 (Macintosh) Version/15.6 Safari/605.1.15",
        )
        .with_header("origin", "https://login.example.edu");
    browser.log_in(router, "/cas/login").await;
    browser.get(router, "/cas/logout?x=1").await;
    // A cross-site form cannot know the page's `execution` value.
    let page = browser
        .post(router, "/cas/logout?x=1&execution=0", &[])
        .await;
    assert!(!page.body.contains("You are signed out"), "{page:?}");
    let (_, action) = page.body.split_once("action=\"").unwrap();
    let action = action.split('"').next().unwrap().replace("&amp;", "&");
    assert!(action.starts_with("/cas/logout?x=1&execution="), "{action}");
    let ended = browser.post(router, &action, &[]).await;
    assert!(ended.body.contains("You are signed out"), "{ended:?}");
}
