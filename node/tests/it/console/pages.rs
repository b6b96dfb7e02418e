//! What the pages show.

use castor_proto::fields::Fields;
use castor_proto::ticket::{Payload, Principal, Tgt};
use castor_replication::engine::NewReusable;

use super::{ADMIN, browser, cluster, open_as};
use crate::util::cluster::Node;

async fn start_session(node: &Node, name: &str) {
    let tgt = Tgt {
        principal: Principal {
            id: name.to_owned(),
            attributes: Vec::new(),
        },
        authenticated_at: node.handle.now(),
        handler: "file".to_owned(),
        remember_me: true,
        client_address: "192.0.2.1".to_owned(),
    };
    let new = NewReusable {
        id: None,
        life_ms: 3_600_000,
        idle_ms: 0,
        ancestors: Vec::new(),
        payload: Payload::Tgt(tgt),
        key_id: None,
        fields: Fields::default(),
    };
    node.handle.create(new).await.unwrap();
}

#[tokio::test]
async fn every_page_is_there_in_both_languages_and_names_stay_text() {
    let cluster = cluster(1, &[]).await;
    let node = &cluster.nodes[0];
    let evil = "<script>alert(1)</script>\u{202e}\"'&";
    start_session(node, evil).await;
    let guess = node.sso.throttle.admit(evil, Some([192, 0, 2, 9].into()));
    guess.unwrap().failed().await;
    for (language, words) in [
        (
            "en",
            ["Nothing needs attention", "2 sessions", "1 wrong password"],
        ),
        (
            "de",
            ["Alles in Ordnung", "2 Sitzungen", "1 falsches Passwort"],
        ),
    ] {
        let mut browser = browser().with("accept-language", language);
        let routers = [&node.router];
        open_as(&mut browser, &routers, "/cas/console", ADMIN).await;
        let query = castor_web::form::encode(evil);
        for (path, words) in [
            ("", words[0]),
            ("/sessions", ""),
            ("/refusals", ""),
            (
                &*format!("/refusals?user={query}&application={query}&reference={query}"),
                "&lt;script&gt;",
            ),
            ("/user", ""),
            (&*format!("/user?user={query}"), "&lt;script&gt;"),
            ("/user?user=nobody", ""),
            ("/events", ""),
            ("/capacity", "MiB"),
            ("/settings", ""),
            (&*format!("/settings?search={query}"), "&lt;script&gt;"),
            ("/settings/web.title", ""),
            ("/settings/notice", ""),
            ("/applications", ""),
            ("/applications/new", ""),
            ("/applications/new?copy=3", "Faculty"),
            ("/applications/3", ""),
            (&*format!("/applications?search={query}"), "&lt;script&gt;"),
            (
                &*format!("/applications?url={query}&person={query}"),
                "&lt;script&gt;",
            ),
            (
                "/applications?url=https://faculty.example.edu/&person=x",
                "Faculty",
            ),
            (&*format!("/sessions?user={query}"), "&lt;script&gt;"),
            ("/sessions?service=x&address=y&page=99", ""),
            ("/throttled", ""),
            ("/throttled?all=true", words[2]),
            (
                &*format!("/throttled?user={query}&all=true"),
                "&lt;script&gt;",
            ),
        ] {
            let page = browser
                .get(&node.router, &format!("/cas/console{path}"))
                .await;
            let page = super::follow(&mut browser, &routers, page).await;
            assert_eq!(page.status, 200, "{path}: {}", page.body);
            assert!(page.body.contains(words), "{path}: {}", page.body);
            assert!(page.body.contains(&format!("<html lang=\"{language}\"")));
            assert!(!page.body.contains("<script>"), "{path}");
            assert!(!page.body.contains("TGT-"), "{path}");
        }
        browser.get(&node.router, "/cas/logout").await;
    }
}

#[tokio::test]
async fn a_long_list_has_pages_and_a_total() {
    let cluster = cluster(1, &[]).await;
    let node = &cluster.nodes[0];
    for number in 0..120 {
        start_session(node, &format!("user{number:03}")).await;
    }
    let mut browser = browser();
    let path = "/cas/console/sessions?page=3";
    let page = open_as(&mut browser, &[&node.router], path, ADMIN).await;
    assert!(page.body.contains("121 sessions") && page.body.contains("Page 3 of 3"));
    assert_eq!(page.body.matches("class=\"card row\"").count(), 21);
    let rest = browser
        .get(&node.router, "/cas/console/sessions?page=4")
        .await;
    assert_eq!(rest.header("location"), "/cas/console/sessions?page=3");
}
