//! The role of the help desk: resets, passes and waits, and never with those who may do more.

use castor_api::refusals::Refusals;

use super::day_pass::lend;
use super::{CASUSER, PROFESSOR, cluster, give_app, record, signed_in, started};
use crate::util::cluster::Node;
use crate::util::operators::Who;
use crate::util::sites::{browser, follow, hidden, open_as};
use crate::util::{Browser, Options};

#[tokio::test]
async fn it_sees_only_what_it_needs() {
    let cluster = cluster(&[
        ("console.help_desk", "professor"),
        ("console.admins", "casuser"),
    ])
    .await;
    let node = &cluster.nodes[0];
    give_app(node, "jane", "Phone").await;
    let (mut helper, routers) = (browser(), [&node.router]);
    let page = open_as(&mut helper, &routers, "/cas/console", PROFESSOR).await;
    assert!(
        page.body.contains("Second factors") && page.body.contains("/cas/console/throttled"),
        "{page:?}"
    );
    for hidden in [
        "/cas/console/sessions",
        "/cas/console/settings",
        "view only",
    ] {
        assert!(!page.body.contains(hidden), "{hidden}");
    }
    for place in ["applications", "sessions", "events", "settings"] {
        let page = helper
            .get(&node.router, &format!("/cas/console/{place}"))
            .await;
        assert!(
            page.status == 403 && page.body.contains("not for the help desk"),
            "{place}"
        );
    }
    let page = helper
        .get(&node.router, "/cas/console/factors?user=jane")
        .await;
    assert!(!page.body.contains("/factors/token"), "{}", page.body);
    let place = "/cas/console/factors/pass";
    let token = hidden(&page, place, "token").to_owned();
    let fields = [("token", &*token), ("user", "jane")];
    let done = helper.post(&node.router, place, &fields).await;
    assert!(done.body.contains("class=\"secret\""), "{}", done.body);
    assert_eq!(record(node, "jane").apps.len(), 1, "nothing is removed");
}

/// Tries to sign in with a wrong password.
async fn fail(node: &Node, name: &str) {
    let login = "/cas/login?service=https://portal.example.edu/home";
    let mut browser = Browser::new();
    let execution = browser.get(&node.router, login).await.execution();
    let fields = [
        ("username", name),
        ("password", "wrong"),
        ("execution", &execution),
        ("_eventId", "submit"),
    ];
    browser.post(&node.router, login, &fields).await;
}

#[tokio::test]
async fn it_finds_why_somebody_was_refused_but_nobody_who_may_do_more() {
    for admins in ["casuser", "memberOf=staff"] {
        let help_desk = ("console.help_desk", "professor");
        let cluster = cluster(&[help_desk, ("console.admins", admins)]).await;
        let node = &cluster.nodes[0];
        for name in [CASUSER.0, "CasUser", PROFESSOR.0, "porfessor"] {
            fail(node, name).await;
        }
        cluster.audit(0);
        let operators = &node.operators;
        let ask = async |who, query: &str| {
            let path = format!("/admin/v1/refusals?{query}");
            operators.ask_at(who, "GET", &path, "").await
        };
        for wide in ["", "user=&reference=%20", "application=portal"] {
            let (code, text) = ask(Who::HelpDesk, wide).await;
            assert!(code == 400 && text.contains("--reference"), "{text}");
        }
        for (name, seen) in [("professor", 1), ("porfessor", 1), ("CASUSER", 0)] {
            let (code, text) = ask(Who::HelpDesk, &format!("user={name}")).await;
            let found: Refusals = serde_json::from_str(&text).unwrap();
            assert_eq!((code, found.refusals.len()), (200, seen), "{text}");
            assert!(found.refusals.iter().all(|one| one.address.is_none()));
            let (_, text) = ask(Who::Socket, &format!("user={name}")).await;
            let found: Refusals = serde_json::from_str(&text).unwrap();
            assert!(found.refusals.iter().any(|one| one.address.is_some()));
        }
        let (mut helper, routers) = (browser(), [&node.router]);
        let page = open_as(&mut helper, &routers, "/cas/console/refusals", PROFESSOR).await;
        assert!(
            page.body.contains("Type a user name") && !page.body.contains("porfessor"),
            "{}",
            page.body
        );
        for (name, seen) in [("professor", true), ("casuser", false)] {
            let path = format!("/cas/console/refusals?user={name}");
            let page = helper.get(&node.router, &path).await;
            let says = page.body.contains("The password was wrong");
            assert_eq!(says, seen, "{}", page.body);
        }
    }
}

#[tokio::test]
async fn it_cannot_take_over_an_administrator() {
    for (admins, language, says) in [
        ("casuser", "en", "an administrator has to do this"),
        ("memberOf=staff", "de", "Das muss ein Administrator tun"),
    ] {
        let cluster = cluster(&[
            ("console.help_desk", "professor"),
            ("console.admins", admins),
        ])
        .await;
        let node = &cluster.nodes[0];
        give_app(node, "casuser", "Phone").await;
        let mut helper = browser().with("accept-language", language);
        let routers = [&node.router];
        let path = "/cas/console/factors?user=CasUser&reset=true";
        let page = open_as(&mut helper, &routers, path, PROFESSOR).await;
        let place = "/cas/console/factors/reset";
        let token = hidden(&page, place, "token").to_owned();
        let fields = [("token", &*token), ("user", "CASUSER")];
        let answer = helper.post(&node.router, place, &fields).await;
        let answer = follow(&mut helper, &routers, answer).await;
        assert!(
            answer.body.contains(says) && answer.body.contains("done finding"),
            "{}",
            answer.body
        );
        assert_eq!(record(node, "casuser").apps.len(), 1, "{admins}");
    }
}

#[tokio::test]
async fn its_socket_serves_the_same_and_nothing_else() {
    let cluster = cluster(&[("console.admins", CASUSER.0)]).await;
    let node = &cluster.nodes[0];
    for person in ["casuser", "jane"] {
        give_app(node, person, "Phone").await;
    }
    let operators = &node.operators;
    for path in [
        "/admin/v1/sessions",
        "/admin/v1/config",
        "/admin/v1/factors/tokens",
        "/cas/actuator/ssoSessions",
    ] {
        let (code, _) = operators.ask_at(Who::HelpDesk, "GET", path, "").await;
        assert_eq!(code, 404, "{path}");
    }
    for path in [
        "/admin/v1/status",
        "/admin/v1/factors?user=jane",
        "/admin/v1/throttles",
        "/admin/v1/refusals?user=jane",
    ] {
        let (code, text) = operators.ask_at(Who::HelpDesk, "GET", path, "").await;
        assert_eq!(code, 200, "{path}: {text}");
    }
    assert_eq!(lend(node, Who::HelpDesk, "user=jane").await.0, 200);
    let (code, answer) = lend(node, Who::HelpDesk, "user=CASUSER").await;
    assert!(
        code == 400 && answer["error"].as_str().unwrap().contains("administrator"),
        "{answer}"
    );
    let reset = "/admin/v1/factors/reset";
    let (code, _) = operators
        .ask_at(Who::HelpDesk, "POST", reset, "user=casuser")
        .await;
    assert_eq!((code, record(node, "casuser").apps.len()), (400, 1));
    assert_eq!(lend(node, Who::Socket, "user=casuser").await.0, 200);
    let (code, _) = lend(node, Who::HelpDesk, "user=casuser&end=true").await;
    assert_eq!(code, 400, "the pass of an administrator");
}

#[tokio::test]
async fn while_attributes_may_be_missing_anybody_may_be_an_administrator() {
    // It takes connections and says nothing.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let source = format!(
        "name = \"hr\"\nurl = \"postgresql://castor@{}/hr\"\ntls = false\noptional = true\n\
         answer_time = \"100ms\"\nquery = \"SELECT 1 WHERE 'x' = {{user}}\"",
        silent.local_addr().unwrap()
    );
    let cluster = started(Options {
        set: vec![("console.admins", "unit=it")],
        sources: vec![toml::from_str(&source).unwrap()],
        documents: true,
        ..Options::default()
    })
    .await;
    let node = &cluster.nodes[0];
    signed_in(node, PROFESSOR, None).await;
    give_app(node, PROFESSOR.0, "Phone").await;
    let (code, answer) = lend(node, Who::HelpDesk, "user=professor").await;
    assert!(
        code == 400
            && answer["error"]
                .as_str()
                .unwrap()
                .contains("cannot find out"),
        "{answer}"
    );
}
