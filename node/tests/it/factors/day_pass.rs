//! The pass for a day: it stands for a phone that is at home, and for nothing else.

use castor_cluster::tickets::SessionStart;
use castor_proto::ticket::Principal;
use castor_sso::factors::day_pass::DAY_MS;
use castor_user::User;
use serde_json::Value;

use super::{
    ACCOUNT, CASUSER, cluster, give_app, record, send, signed_in, with_code, with_password,
};
use crate::util::cluster::Node;
use crate::util::operators::Who;
use crate::util::sites::{browser, follow};

pub(super) async fn lend(node: &Node, who: Who, form: &str) -> (u16, Value) {
    let operators = &node.operators;
    let (code, text) = operators
        .ask_at(who, "POST", "/admin/v1/factors/pass", form)
        .await;
    (code, serde_json::from_str(&text).unwrap())
}

#[tokio::test]
async fn it_works_all_day_and_changes_nothing() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let mut phone = give_app(node, "casuser", "Phone").await;
    let (code, answer) = lend(node, Who::Socket, "user=CASUSER").await;
    assert!(code == 200 && answer["given"] == true, "{answer}");
    let pass = answer["pass"].as_str().unwrap();
    let before = node.tickets.date_now();
    for number in 0..3 {
        let mut jane = browser();
        let (asked, login) = with_password(&mut jane, node, ACCOUNT, CASUSER).await;
        assert!(
            asked.body.contains("Bypass code for today"),
            "{number}: {}",
            asked.body
        );
        let typed = format!("\u{2066}{}\u{2069}", pass.to_lowercase());
        let page = with_code(&mut jane, node, (&asked, &login), &typed).await;
        let page = follow(&mut jane, &[&node.router], page).await;
        assert!(page.body.contains("Phone"), "{number}: {page:?}");
        let refused = send(&mut jane, node, (&page, "/app"), &[]).await;
        assert!(
            refused.status == 403 && refused.body.contains("bypass code for today"),
            "{refused:?}"
        );
    }
    let tgts = node.tickets.date_now();
    assert!(tgts - before < DAY_MS);
    // The phone works beside it.
    signed_in(node, CASUSER, Some(&mut phone)).await;
    let operators = &node.operators;
    let path = "/admin/v1/factors?user=casuser";
    let (_, shown) = operators.ask_at(Who::Socket, "GET", path, "").await;
    assert!(
        shown.contains("\"uses\":3") && shown.contains("\"Phone\""),
        "{shown}"
    );
    let events = cluster.audit(0);
    let count = |action: &str, what: &str| {
        let found = events.iter().filter(|event| event["action"] == action);
        found
            .filter(|event| event["what"].as_str().unwrap().contains(what))
            .count()
    };
    assert_eq!(count("MFA_DAY_PASS", "casuser"), 1);
    assert_eq!(count("MFA_SUCCESS", "by a pass for a day"), 3);
    // A reset ends it with the factors.
    super::resets::reset(node, Who::Socket, "casuser").await;
    let factors = node.sso.factors.as_ref().unwrap();
    assert!(factors.day_pass(&record(node, "casuser")).is_none());
}

#[tokio::test]
async fn it_ends_when_the_help_desk_says_so_and_needs_a_factor() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let (code, answer) = lend(node, Who::Socket, "user=casuser").await;
    assert!(
        code == 404
            && answer["error"]
                .as_str()
                .unwrap()
                .contains("no second factor")
    );
    let mut phone = give_app(node, "casuser", "Phone").await;
    let (_, answer) = lend(node, Who::Socket, "user=casuser").await;
    let pass = answer["pass"].as_str().unwrap();
    let (mut with_phone, _) = signed_in(node, CASUSER, Some(&mut phone)).await;
    let mut with_pass = browser();
    let (asked, login) = with_password(&mut with_pass, node, ACCOUNT, CASUSER).await;
    let page = with_code(&mut with_pass, node, (&asked, &login), pass).await;
    assert!(page.tgc().is_some(), "{page:?}");
    let (_, ended) = lend(node, Who::Socket, "user=casuser&end=true").await;
    assert!(
        ended["ended"] == true && ended["sessions_ended"] == 1,
        "{ended}"
    );
    for (browser, goes_on) in [(&mut with_phone, true), (&mut with_pass, false)] {
        let page = browser.get(&node.router, "/cas/login").await;
        assert_eq!(!page.body.contains("id=\"password\""), goes_on);
    }
    // A sign-in that was under way.
    let late = SessionStart {
        earlier: None,
        principal: User::decode(Principal {
            id: CASUSER.0.to_owned(),
            attributes: vec![("castorDayPass".to_owned(), vec!["1".to_owned()])],
        }),
        handler: "test",
        remember_me: false,
        client_address: "-".to_owned(),
        max_life: None,
        max_idle: None,
    };
    let late = node.tickets.start_session(late).await.unwrap();
    let is_gone = || {
        let held = node.handle.find(&late.id);
        held.is_none_or(|held| held.destroyed.is_some())
    };
    cluster.until("the late session has ended", is_gone).await;
    let mut jane = browser();
    let (asked, login) = with_password(&mut jane, node, ACCOUNT, CASUSER).await;
    let again = with_code(&mut jane, node, (&asked, &login), pass).await;
    assert_eq!(again.status, 401);
}

#[tokio::test]
async fn two_operators_are_needed_for_it_as_for_a_reset() {
    let cluster = cluster(&[("factors.reset_needs_two", "true")]).await;
    let node = &cluster.nodes[0];
    give_app(node, "casuser", "Phone").await;
    for _ in 0..2 {
        let (_, answer) = lend(node, Who::Socket, "user=casuser").await;
        assert!(
            answer["given"] == false && answer["pass"].is_null(),
            "{answer}"
        );
    }
    let (_, answer) = lend(node, Who::Token, "user=casuser").await;
    assert_eq!(answer["given"], true, "{answer}");
}
