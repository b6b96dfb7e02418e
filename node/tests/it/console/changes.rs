//! What people may change, and how it is protected.

use axum::http::StatusCode;
use castor_config::types::SameSite;
use castor_proto::fields::Fields;
use castor_proto::ticket::{Payload, Principal, Tgt};
use castor_replication::engine::NewReusable;
use castor_web::cookies::CookieJar;

use super::{ADMIN, VIEWER, browser, cluster, follow, hidden, open_as};
use crate::util::{Answer, Browser, Cluster};

const END: &str = "/cas/console/sessions/end";

async fn signed_in(cluster: &Cluster, person: (&str, &str)) -> (Browser, Answer) {
    let routers = [&cluster.nodes[0].router];
    let mut browser = browser();
    let page = open_as(&mut browser, &routers, "/cas/console/sessions", person).await;
    assert_eq!(page.status, 200, "{page:?}");
    (browser, page)
}

/// Somebody else who is signed in, as a browser.
async fn professor(cluster: &Cluster) -> Browser {
    let router = &cluster.nodes[0].router;
    let mut other = Browser::new();
    let form = other.get(router, "/cas/login").await;
    let execution = form.execution();
    let fields = [
        ("username", VIEWER.0),
        ("password", VIEWER.1),
        ("execution", &execution),
        ("_eventId", "submit"),
    ];
    other.post(router, "/cas/login", &fields).await;
    other
}

async fn is_signed_in(cluster: &Cluster, browser: &mut Browser) -> bool {
    let page = browser.get(&cluster.nodes[0].router, "/cas/login").await;
    !page.body.contains("id=\"password\"")
}

#[tokio::test]
async fn all_sessions_of_a_person_end_by_one_click_and_the_record_has_the_name() {
    let cluster = cluster(1, &[]).await;
    let router = &cluster.nodes[0].router;
    let mut others = [professor(&cluster).await, professor(&cluster).await];
    let (mut admin, _) = signed_in(&cluster, ADMIN).await;
    let page = admin
        .get(router, "/cas/console/sessions?user=professor")
        .await;
    assert!(
        page.body.contains("2 sessions of professor"),
        "{}",
        page.body
    );
    let token = hidden(&page, END, "token");
    let fields = [
        ("token", token),
        ("user", "professor"),
        ("back", "user=professor"),
    ];
    let answer = admin.post(router, END, &fields).await;
    assert_eq!(answer.status, StatusCode::SEE_OTHER, "{answer:?}");
    let page = follow(&mut admin, &[router], answer).await;
    assert!(page.body.contains("2 sessions ended."), "{}", page.body);
    assert!(page.body.contains("No session"));
    for other in &mut others {
        assert!(!is_signed_in(&cluster, other).await);
    }
    // The same form again changes nothing.
    let answer = admin.post(router, END, &fields).await;
    let page = follow(&mut admin, &[router], answer).await;
    assert!(
        page.body.contains("There was nothing to end"),
        "{}",
        page.body
    );
    let record = cluster.audit(0);
    let ended = record.iter().filter(|event| {
        event["action"] == "TICKET_GRANTING_TICKET_DESTROYED" && event["who"] == "casuser"
    });
    assert_eq!(ended.count(), 2);
}

#[tokio::test]
async fn forms_of_others_and_of_viewers_change_nothing() {
    let cluster = cluster(1, &[]).await;
    let router = &cluster.nodes[0].router;
    let mut other = professor(&cluster).await;
    let (admin, page) = signed_in(&cluster, ADMIN).await;
    let (token, cookies) = (hidden(&page, END, "token"), &admin.cookies);
    let from = |headers: &[(&str, &str)]| {
        let mut browser = Browser::new();
        for (name, value) in headers {
            browser = browser.with(name, value);
        }
        browser.cookies.clone_from(cookies);
        browser
    };
    let same = ("sec-fetch-site", "same-origin");
    let throttled = "/cas/console/throttled/free";
    for (headers, path, token) in [
        (vec![("sec-fetch-site", "cross-site")], END, token),
        (vec![("sec-fetch-site", "same-site")], END, token),
        (vec![("origin", "https://evil.example")], END, token),
        (vec![], END, token),
        (vec![same], END, ""),
        (vec![same], END, "0123"),
        (vec![same], throttled, token),
    ] {
        let fields = [("token", token), ("user", "professor")];
        let answer = from(&headers).post(router, path, &fields).await;
        assert_eq!(answer.status, 403, "{headers:?} {path} {token}");
        assert!(
            answer.body.contains("Nothing has been changed"),
            "{headers:?}"
        );
    }
    let (mut viewer, page) = signed_in(&cluster, VIEWER).await;
    assert!(!page.body.contains(END), "a viewer has no button");
    // A viewer who makes up the form has no token, and with the one of somebody else it is not theirs.
    let fields = [("token", token), ("user", "professor")];
    assert_eq!(viewer.post(router, END, &fields).await.status, 403);
    assert!(is_signed_in(&cluster, &mut other).await);
    let fields = [("token", token), ("user", "professor")];
    let honest = [("origin", "https://sso.example.edu")];
    assert_eq!(from(&honest).post(router, END, &fields).await.status, 303);
    assert!(!is_signed_in(&cluster, &mut other).await);
}

#[tokio::test]
async fn somebody_who_may_no_longer_change_is_told_so() {
    let cluster = cluster(1, &[]).await;
    let node = &cluster.nodes[0];
    let (mut admin, page) = signed_in(&cluster, ADMIN).await;
    let mut config = castor_config::Config::clone(&node.sso.config.load());
    config.console.viewers = std::mem::take(&mut config.console.admins);
    node.sso.config.store(config);
    let fields = [("token", hidden(&page, END, "token")), ("user", "casuser")];
    let answer = admin.post(&node.router, END, &fields).await;
    assert!(
        answer.status == 403 && answer.body.contains("console.admins"),
        "{answer:?}"
    );
    assert_eq!(admin.get(&node.router, "/cas/console").await.status, 200);
}

#[tokio::test]
async fn a_password_that_was_typed_long_ago_is_asked_for_again() {
    let cluster = cluster(1, &[]).await;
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
    let session = node.handle.create(NewReusable {
        id: None,
        life_ms: 3_600_000,
        idle_ms: 0,
        ancestors: Vec::new(),
        payload: Payload::Tgt(tgt),
        key_id: None,
        fields: Fields::default(),
    });
    let id = session.await.unwrap().body.id.clone();
    let (ring, none) = (node.handle.keyring(), Fields::default());
    let jar = CookieJar::new("/cas", SameSite::None);
    let cookie = jar.set(&id, &ring, [3; 24], None, None, &none).unwrap();
    let pair = cookie.to_str().unwrap().split(';').next().unwrap();
    let (name, value) = pair.split_once('=').unwrap();
    let mut admin = browser();
    admin.cookies.insert(name.to_owned(), value.to_owned());
    let routers = [&node.router];
    let page = admin.get(&node.router, "/cas/console/sessions").await;
    let page = follow(&mut admin, &routers, page).await;
    assert_eq!(page.status, 200, "looking needs no password: {page:?}");
    let fields = [("token", hidden(&page, END, "token")), ("user", "casuser")];
    let answer = admin.post(&node.router, END, &fields).await;
    assert!(
        answer.header("location").ends_with("&renew=true"),
        "{answer:?}"
    );
    assert!(!node.handle.store().is_destroyed(&id.key()));
}

#[tokio::test]
async fn a_form_that_waits_is_shown_to_nobody_else() {
    let cluster = cluster(1, &[]).await;
    let routers = [&cluster.nodes[0].router];
    let (mut browser, page) = signed_in(&cluster, ADMIN).await;
    browser.get(routers[0], "/cas/logout").await;
    let token = hidden(&page, END, "token");
    let fields = [("token", token), ("user", "typed by the first")];
    let first = browser.post(routers[0], END, &fields).await;
    let login = first.header("location").to_owned();
    let page = open_as(&mut browser, &routers, &login, VIEWER).await;
    assert!(page.body.contains("no longer pending"), "{}", page.body);
    assert!(!page.body.contains("typed by the first"));
}

#[tokio::test]
async fn a_form_waits_while_its_sender_types_the_password_again() {
    let cluster = cluster(3, &[]).await;
    let routers: Vec<_> = cluster.nodes.iter().map(|node| &node.router).collect();
    let mut other = professor(&cluster).await;
    let (mut admin, page) = signed_in(&cluster, ADMIN).await;
    // The session ended meanwhile, which is the same as a password that was typed long ago, but needs no waiting.
    let token = hidden(&page, END, "token").to_owned();
    admin.get(routers[0], "/cas/logout").await;
    let what = "End <b>all</b> sessions & more";
    let fields = [("token", &*token), ("user", "professor"), ("what", what)];
    let first = admin.post(routers[1], END, &fields).await;
    let login = first.header("location").to_owned();
    assert!(login.starts_with("/cas/login?service=castor"), "{first:?}");
    let form = follow(&mut admin, &routers, first).await;
    let execution = form.execution();
    let credentials = [
        ("username", ADMIN.0),
        ("password", ADMIN.1),
        ("execution", &execution),
        ("_eventId", "submit"),
    ];
    let answer = admin.post(routers[2], &login, &credentials).await;
    let page = follow(&mut admin, &routers, answer).await;
    assert!(
        page.body
            .contains("End &lt;b&gt;all&lt;/b&gt; sessions &amp; more"),
        "{}",
        page.body
    );
    assert!(
        is_signed_in(&cluster, &mut other).await,
        "nothing has happened yet"
    );
    let (token, user) = (hidden(&page, END, "token"), hidden(&page, END, "user"));
    let fields = [("token", token), ("user", user)];
    let answer = admin.post(routers[1], END, &fields).await;
    let page = follow(&mut admin, &routers, answer).await;
    assert!(
        page.body.contains("The session has ended."),
        "{}",
        page.body
    );
    assert!(!is_signed_in(&cluster, &mut other).await);
}

#[tokio::test]
async fn only_applications_that_are_told_are_counted() {
    for (tells, told) in [("true", 1), ("false", 0)] {
        let cluster = cluster(1, &[("logout.tell_applications", tells)]).await;
        let router = &cluster.nodes[0].router;
        let mut other = professor(&cluster).await;
        let service = "/cas/login?service=https%3A%2F%2Ffaculty.example.edu%2F";
        assert!(other.get(router, service).await.ticket().is_some());
        let (mut admin, page) = signed_in(&cluster, ADMIN).await;
        let token = hidden(&page, END, "token").to_owned();
        let fields = [("token", &*token), ("user", "professor")];
        let answer = admin.post(router, END, &fields).await;
        let page = follow(&mut admin, &[router], answer).await;
        let says = format!("notified by single logout: {told}.");
        assert!(page.body.contains(&says), "{tells}: {}", page.body);
    }
}
