//! Tests authorization, CSRF protection and reauthentication for changes in the console.

use axum::http::StatusCode;
use castor_config::types::SameSite;
use castor_proto::fields::Fields;
use castor_proto::ticket::{Payload, Principal, Tgt};
use castor_replication::engine::NewReusableTicket;
use castor_web::cookies::CookieJar;

use super::{ADMIN, VIEWER, browser, follow, hidden_field, open_as, start_cluster};
use crate::util::{Browser, TestCluster, TestResponse};

const END_SESSIONS: &str = "/cas/console/sessions/end";

async fn open_sessions_page(cluster: &TestCluster, user: (&str, &str)) -> (Browser, TestResponse) {
    let routers = [&cluster.nodes[0].router];
    let mut browser = browser();
    let page = open_as(&mut browser, &routers, "/cas/console/sessions", user).await;
    assert_eq!(page.status, 200, "{page:?}");
    (browser, page)
}

async fn log_in_professor(cluster: &TestCluster) -> Browser {
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    let form = browser.get(router, "/cas/login").await;
    let execution = form.execution();
    let fields = [
        ("username", VIEWER.0),
        ("password", VIEWER.1),
        ("execution", &execution),
        ("_eventId", "submit"),
    ];
    browser.post(router, "/cas/login", &fields).await;
    browser
}

async fn is_logged_in(cluster: &TestCluster, browser: &mut Browser) -> bool {
    let page = browser.get(&cluster.nodes[0].router, "/cas/login").await;
    !page.body.contains("id=\"password\"")
}

#[tokio::test]
async fn ending_all_sessions_of_a_user_is_audited() {
    let cluster = start_cluster(1, &[]).await;
    let router = &cluster.nodes[0].router;
    let mut others = [
        log_in_professor(&cluster).await,
        log_in_professor(&cluster).await,
    ];
    let (mut admin, _) = open_sessions_page(&cluster, ADMIN).await;
    let page = admin
        .get(router, "/cas/console/sessions?user=professor")
        .await;
    assert!(
        page.body.contains("2 sessions of professor"),
        "{}",
        page.body
    );
    let token = hidden_field(&page, END_SESSIONS, "token");
    let fields = [
        ("token", token),
        ("user", "professor"),
        ("back", "user=professor"),
    ];
    let response = admin.post(router, END_SESSIONS, &fields).await;
    assert_eq!(response.status, StatusCode::SEE_OTHER, "{response:?}");
    let page = follow(&mut admin, &[router], response).await;
    assert!(page.body.contains("2 sessions ended."), "{}", page.body);
    assert!(page.body.contains("No session"));
    for other in &mut others {
        assert!(!is_logged_in(&cluster, other).await);
    }
    // Resubmitting the form has no effect.
    let response = admin.post(router, END_SESSIONS, &fields).await;
    let page = follow(&mut admin, &[router], response).await;
    assert!(
        page.body.contains("There was nothing to end"),
        "{}",
        page.body
    );
    let events = cluster.audit_events(0);
    let ended = events.iter().filter(|event| {
        event["action"] == "TICKET_GRANTING_TICKET_DESTROYED" && event["who"] == "casuser"
    });
    assert_eq!(ended.count(), 2);
}

#[tokio::test]
async fn forged_and_viewer_forms_are_rejected() {
    let cluster = start_cluster(1, &[]).await;
    let router = &cluster.nodes[0].router;
    let mut other = log_in_professor(&cluster).await;
    let (admin, page) = open_sessions_page(&cluster, ADMIN).await;
    let (token, cookies) = (hidden_field(&page, END_SESSIONS, "token"), &admin.cookies);
    let browser_with = |headers: &[(&str, &str)]| {
        let mut browser = Browser::new();
        for (name, value) in headers {
            browser = browser.with_header(name, value);
        }
        browser.cookies.clone_from(cookies);
        browser
    };
    let same_origin = ("sec-fetch-site", "same-origin");
    let throttled = "/cas/console/throttled/free";
    for (headers, path, token) in [
        (vec![("sec-fetch-site", "cross-site")], END_SESSIONS, token),
        (vec![("sec-fetch-site", "same-site")], END_SESSIONS, token),
        (
            vec![("origin", "https://evil.example")],
            END_SESSIONS,
            token,
        ),
        (vec![], END_SESSIONS, token),
        (vec![same_origin], END_SESSIONS, ""),
        (vec![same_origin], END_SESSIONS, "0123"),
        (vec![same_origin], throttled, token),
    ] {
        let fields = [("token", token), ("user", "professor")];
        let response = browser_with(&headers).post(router, path, &fields).await;
        assert_eq!(response.status, 403, "{headers:?} {path} {token}");
        assert!(
            response.body.contains("Nothing has been changed"),
            "{headers:?}"
        );
    }
    let (mut viewer, page) = open_sessions_page(&cluster, VIEWER).await;
    assert!(!page.body.contains(END_SESSIONS), "a viewer has no button");
    // A viewer gets no CSRF token, and cannot use another user's token.
    let fields = [("token", token), ("user", "professor")];
    assert_eq!(viewer.post(router, END_SESSIONS, &fields).await.status, 403);
    assert!(is_logged_in(&cluster, &mut other).await);
    let fields = [("token", token), ("user", "professor")];
    let own_origin = [("origin", "https://sso.example.edu")];
    assert_eq!(
        browser_with(&own_origin)
            .post(router, END_SESSIONS, &fields)
            .await
            .status,
        303
    );
    assert!(!is_logged_in(&cluster, &mut other).await);
}

#[tokio::test]
async fn demoted_admin_cannot_make_changes() {
    let cluster = start_cluster(1, &[]).await;
    let node = &cluster.nodes[0];
    let (mut admin, page) = open_sessions_page(&cluster, ADMIN).await;
    let mut config = castor_config::Config::clone(&node.sso.config.load());
    config.console.viewers = std::mem::take(&mut config.console.admins);
    node.sso.config.store(config);
    let fields = [
        ("token", hidden_field(&page, END_SESSIONS, "token")),
        ("user", "casuser"),
    ];
    let response = admin.post(&node.router, END_SESSIONS, &fields).await;
    assert!(
        response.status == 403 && response.body.contains("console.admins"),
        "{response:?}"
    );
    assert_eq!(admin.get(&node.router, "/cas/console").await.status, 200);
}

#[tokio::test]
async fn change_requires_recent_authentication() {
    let cluster = start_cluster(1, &[]).await;
    let node = &cluster.nodes[0];
    let tgt = Tgt {
        principal: Principal {
            id: ADMIN.0.to_owned(),
            attributes: Vec::new(),
        },
        authenticated_at: node.handle.now() - 16 * 60_000,
        handler: "file".to_owned(),
        remember_me: false,
        client_address: "192.0.2.1".to_owned(),
    };
    let session = node.handle.create(NewReusableTicket {
        id: None,
        lifetime_ms: 3_600_000,
        idle_ms: 0,
        ancestors: Vec::new(),
        payload: Payload::Tgt(tgt),
        key_id: None,
        fields: Fields::default(),
    });
    let id = session.await.unwrap().body.id.clone();
    let (ring, no_fields) = (node.handle.keyring(), Fields::default());
    let jar = CookieJar::new("/cas", SameSite::None);
    let cookie = jar
        .set(&id, &ring, [3; 24], None, None, &no_fields)
        .unwrap();
    let pair = cookie.to_str().unwrap().split(';').next().unwrap();
    let (name, value) = pair.split_once('=').unwrap();
    let mut admin = browser();
    admin.cookies.insert(name.to_owned(), value.to_owned());
    let routers = [&node.router];
    let page = admin.get(&node.router, "/cas/console/sessions").await;
    let page = follow(&mut admin, &routers, page).await;
    assert_eq!(
        page.status, 200,
        "viewing needs no reauthentication: {page:?}"
    );
    let fields = [
        ("token", hidden_field(&page, END_SESSIONS, "token")),
        ("user", "casuser"),
    ];
    let response = admin.post(&node.router, END_SESSIONS, &fields).await;
    assert!(
        response.header("location").ends_with("&renew=true"),
        "{response:?}"
    );
    assert!(!node.handle.store().is_destroyed(&id.key()));
}

#[tokio::test]
async fn pending_form_is_hidden_from_other_users() {
    let cluster = start_cluster(1, &[]).await;
    let routers = [&cluster.nodes[0].router];
    let (mut browser, page) = open_sessions_page(&cluster, ADMIN).await;
    browser.get(routers[0], "/cas/logout").await;
    let token = hidden_field(&page, END_SESSIONS, "token");
    let fields = [("token", token), ("user", "typed by the first")];
    let redirect = browser.post(routers[0], END_SESSIONS, &fields).await;
    let login = redirect.header("location").to_owned();
    let page = open_as(&mut browser, &routers, &login, VIEWER).await;
    assert!(page.body.contains("no longer pending"), "{}", page.body);
    assert!(!page.body.contains("typed by the first"));
}

#[tokio::test]
async fn pending_form_survives_reauthentication() {
    let cluster = start_cluster(3, &[]).await;
    let routers: Vec<_> = cluster.nodes.iter().map(|node| &node.router).collect();
    let mut other = log_in_professor(&cluster).await;
    let (mut admin, page) = open_sessions_page(&cluster, ADMIN).await;
    // An ended session has the same effect as an old authentication, and needs no waiting.
    let token = hidden_field(&page, END_SESSIONS, "token").to_owned();
    admin.get(routers[0], "/cas/logout").await;
    let description = "End <b>all</b> sessions & more";
    let fields = [
        ("token", &*token),
        ("user", "professor"),
        ("what", description),
    ];
    let redirect = admin.post(routers[1], END_SESSIONS, &fields).await;
    let login = redirect.header("location").to_owned();
    assert!(
        login.starts_with("/cas/login?service=castor"),
        "{redirect:?}"
    );
    let form = follow(&mut admin, &routers, redirect).await;
    let execution = form.execution();
    let credentials = [
        ("username", ADMIN.0),
        ("password", ADMIN.1),
        ("execution", &execution),
        ("_eventId", "submit"),
    ];
    let response = admin.post(routers[2], &login, &credentials).await;
    let page = follow(&mut admin, &routers, response).await;
    assert!(
        page.body
            .contains("End &lt;b&gt;all&lt;/b&gt; sessions &amp; more"),
        "{}",
        page.body
    );
    assert!(
        is_logged_in(&cluster, &mut other).await,
        "the change must wait for confirmation"
    );
    let (token, user) = (
        hidden_field(&page, END_SESSIONS, "token"),
        hidden_field(&page, END_SESSIONS, "user"),
    );
    let fields = [("token", token), ("user", user)];
    let response = admin.post(routers[1], END_SESSIONS, &fields).await;
    let page = follow(&mut admin, &routers, response).await;
    assert!(
        page.body.contains("The session has ended."),
        "{}",
        page.body
    );
    assert!(!is_logged_in(&cluster, &mut other).await);
}

#[tokio::test]
async fn only_notified_services_are_counted() {
    for (slo_enabled, notified) in [("true", 1), ("false", 0)] {
        let cluster = start_cluster(1, &[("logout.tell_applications", slo_enabled)]).await;
        let router = &cluster.nodes[0].router;
        let mut other = log_in_professor(&cluster).await;
        let service = "/cas/login?service=https%3A%2F%2Ffaculty.example.edu%2F";
        assert!(other.get(router, service).await.ticket().is_some());
        let (mut admin, page) = open_sessions_page(&cluster, ADMIN).await;
        let token = hidden_field(&page, END_SESSIONS, "token").to_owned();
        let fields = [("token", &*token), ("user", "professor")];
        let response = admin.post(router, END_SESSIONS, &fields).await;
        let page = follow(&mut admin, &[router], response).await;
        let message = format!("notified by single logout: {notified}.");
        assert!(page.body.contains(&message), "{slo_enabled}: {}", page.body);
    }
}
