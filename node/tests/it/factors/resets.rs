//! The help desk: who has lost a factor gets a way back, and nobody else does.

use castor_sso::factors::Record;
use castor_sso::factors::record::PASS_MS;
use castor_user::UserName;
use serde_json::Value;

use super::{
    ACCOUNT, CASUSER, PROFESSOR, cluster, give_app, record, signed_in, with_code, with_password,
};
use crate::util::cluster::Node;
use crate::util::operators::Who;
use crate::util::scene::between;
use crate::util::sites::{browser, follow, hidden, open_as};

const RESET: &str = "/admin/v1/factors/reset";

pub(super) async fn reset(node: &Node, who: Who, name: &str) -> Value {
    let operators = &node.operators;
    let form = format!("user={name}&force=true");
    let (code, text) = operators.ask_at(who, "POST", RESET, &form).await;
    assert_eq!(code, 200, "{text}");
    serde_json::from_str(&text).unwrap()
}

#[tokio::test]
async fn a_reset_ends_everything_and_the_pass_leads_to_a_new_app() {
    let cluster = cluster(&[
        ("factors.demanded_of", "*"),
        ("factors.setup_networks", "192.0.2.1"),
    ])
    .await;
    let node = &cluster.nodes[0];
    let mut phone = give_app(node, "casuser", "Lost").await;
    let (mut thief, _) = signed_in(node, CASUSER, Some(&mut phone)).await;
    // Whoever writes the name in another way means the same person.
    let answer = reset(node, Who::Socket, "CASUSER").await;
    assert!(answer["reset"] == true && answer["ended"] == 1, "{answer}");
    let page = thief.get(&node.router, "/cas/login").await;
    assert!(
        page.body.contains("id=\"password\""),
        "the session has ended"
    );

    let pass = answer["pass"].as_str().unwrap();
    for wrong in [&*phone.code(), "ABCD-EFGH-JKLM-NPQR", ""] {
        let (asked, login) = with_password(&mut thief, node, "/cas/login", CASUSER).await;
        assert!(
            asked.body.contains("Bypass code from the help desk"),
            "{}",
            asked.body
        );
        let again = with_code(&mut thief, node, (&asked, &login), wrong).await;
        assert!(again.status == 401 && again.body.contains("This bypass code is not right"));
    }
    let mut jane = browser();
    let (asked, login) = with_password(&mut jane, node, "/cas/login", CASUSER).await;
    let setup = with_code(&mut jane, node, (&asked, &login), &pass.to_lowercase()).await;
    let key = between(&setup.body, "<code class=\"secret\">", "<").unwrap();
    let code = super::Phone::new(key).code();
    let page = with_code(&mut jane, node, (&setup, &login), &code).await;
    assert!(
        page.status == 200 && page.body.contains("casuser"),
        "{page:?}"
    );
    let after = record(node, "casuser");
    assert!(after.apps.len() == 1 && after.pass.is_none());
    let (asked, login) = with_password(&mut thief, node, "/cas/login", CASUSER).await;
    let again = with_code(&mut thief, node, (&asked, &login), pass).await;
    assert_eq!(again.status, 401, "the pass is used up");
    let listed = cluster.audit(0);
    let reset = listed.iter().find(|event| event["action"] == "MFA_RESET");
    assert_eq!(reset.unwrap()["what"], "casuser");
}

#[tokio::test]
async fn after_a_reset_no_password_alone_sets_up_a_factor() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    give_app(node, "casuser", "Lost").await;
    reset(node, Who::Socket, "casuser").await;
    // The pass was never used, and is too old.
    let factors = node.sso.factors.as_ref().unwrap();
    let age = |record: &mut Record| {
        let pass = record.pass.as_mut().unwrap();
        pass.until -= PASS_MS + 1;
        true
    };
    factors
        .change(&UserName::from_stored("casuser"), "casuser", age)
        .await
        .unwrap();
    let mut thief = browser();
    let (asked, _) = with_password(&mut thief, node, ACCOUNT, CASUSER).await;
    assert!(
        asked.body.contains("Bypass code from the help desk"),
        "{}",
        asked.body
    );
    assert!(!asked.body.contains("class=\"secret\""));
}

#[tokio::test]
async fn two_operators_are_needed_where_the_configuration_says_so() {
    let cluster = cluster(&[
        ("factors.reset_needs_two", "true"),
        ("console.admins", "professor,casuser"),
    ])
    .await;
    let node = &cluster.nodes[0];
    give_app(node, "jane", "Phone").await;
    for _ in 0..2 {
        let answer = reset(node, Who::Socket, "jane").await;
        assert!(
            answer["reset"] == false && answer["pass"].is_null(),
            "{answer}"
        );
    }
    assert_eq!(
        record(node, "jane").apps.len(),
        1,
        "nothing has happened yet"
    );
    let (mut admin, routers) = (browser(), [&node.router]);
    let path = "/cas/console/factors?user=jane&reset=true";
    let page = open_as(&mut admin, &routers, path, PROFESSOR).await;
    assert!(
        page.body.contains("has asked to remove all factors"),
        "{}",
        page.body
    );
    let field = |name| hidden(&page, "/cas/console/factors/reset", name).to_owned();
    let (token, seen) = (field("token"), field("seen"));
    let fields = [("token", &*token), ("user", "jane"), ("seen", &*seen)];
    let place = "/cas/console/factors/reset";
    let done = admin.post(&node.router, place, &fields).await;
    assert!(done.body.contains("class=\"secret\""), "{}", done.body);
    assert!(done.body.contains("/cas/account</bdi>"), "{}", done.body);
    let after = record(node, "jane");
    assert!(after.apps.is_empty() && after.pass.is_some());
    // Whoever loads the page again takes nothing away.
    let again = admin.post(&node.router, place, &fields).await;
    let again = follow(&mut admin, &routers, again).await;
    assert!(again.body.contains("Nothing has changed now"), "{again:?}");
    assert_eq!(record(node, "jane").pass, after.pass);
    let events = cluster.audit(0);
    let reset = events
        .iter()
        .find(|event| event["action"] == "MFA_RESET")
        .unwrap();
    let what = reset["what"].as_str().unwrap();
    assert!(
        reset["who"] == "professor" && what.starts_with("jane, wanted by "),
        "{reset}"
    );
}

#[tokio::test]
async fn the_console_shows_factors_and_lets_nobody_reset_their_own() {
    let cluster = cluster(&[
        ("console.admins", "casuser"),
        ("console.viewers", "professor"),
    ])
    .await;
    let node = &cluster.nodes[0];
    give_app(node, "jane", "<b>Phone</b>").await;
    let (mut admin, routers) = (browser(), [&node.router]);
    let page = open_as(&mut admin, &routers, "/cas/console/factors", CASUSER).await;
    assert!(
        page.body.contains("1 user has a second factor"),
        "{}",
        page.body
    );
    assert!(page.body.contains("&lt;b&gt;Phone") && !page.body.contains("class=\"secret\""));
    let sure = "/cas/console/factors?user=jane&reset=true";
    assert!(page.body.contains(&sure.replace('&', "&amp;")), "{page:?}");
    let page = admin.get(&node.router, sure).await;
    assert!(page.body.contains("bypass code for jane?") && !page.body.contains("No user has"));
    let token = hidden(&page, "/cas/console/factors/reset", "token").to_owned();
    let fields = [("token", &*token), ("user", "CasUser")];
    let answer = admin
        .post(&node.router, "/cas/console/factors/reset", &fields)
        .await;
    let page = follow(&mut admin, &routers, answer).await;
    assert!(
        page.body.contains("Another administrator has to do this"),
        "{}",
        page.body
    );
    assert!(record(node, "casuser").pass.is_none());
    let own = "/cas/console/factors?user=casuser&reset=true";
    let page = admin.get(&node.router, own).await;
    assert!(page.body.contains("You cannot do this for yourself"));
    // Whoever was reset is in the list, and has no factor.
    reset(node, Who::Socket, "former").await;
    let page = admin.get(&node.router, "/cas/console/factors").await;
    assert!(
        page.body.contains("1 user has a second factor")
            && page.body.contains("1 other user in this list"),
        "{}",
        page.body
    );
    let mut viewer = browser();
    let page = open_as(&mut viewer, &routers, "/cas/console/factors", PROFESSOR).await;
    assert!(page.status == 200 && !page.body.contains("reset=true"));
}

#[tokio::test]
async fn a_mistyped_name_gets_no_pass() {
    let cluster = cluster(&[("console.admins", "casuser")]).await;
    let node = &cluster.nodes[0];
    let operators = &node.operators;
    for (form, says) in [
        ("user=profesor", "no such user"),
        ("user=professor", "has no second factor to remove"),
        ("user=profesor&force=true", "\"pass\""),
    ] {
        let answer = operators.ask_at(Who::Socket, "POST", RESET, form).await;
        assert_eq!(answer.0 == 200, says.contains("pass"), "{form}: {answer:?}");
        assert!(answer.1.contains(says), "{form}: {answer:?}");
    }
    for (name, known) in [("profesor", "false"), ("professor", "true")] {
        let path = format!("/admin/v1/factors?user={name}");
        let (_, text) = operators.ask_at(Who::Socket, "GET", &path, "").await;
        assert!(text.contains(&format!("\"known\":{known}")), "{text}");
    }
    let (mut admin, routers) = (browser(), [&node.router]);
    let path = "/cas/console/factors?user=casusser";
    let page = open_as(&mut admin, &routers, path, CASUSER).await;
    let again = admin.get(&node.router, &format!("{path}&reset=true")).await;
    for page in [&page, &again] {
        assert!(page.body.contains("No user has this name"), "{page:?}");
        assert!(!page.body.contains("/factors/reset"), "{page:?}");
    }
    // The page of somebody who is there has the same form.
    let path = "/cas/console/factors?user=professor&reset=true";
    let page = admin.get(&node.router, path).await;
    let place = "/cas/console/factors/reset";
    let token = hidden(&page, place, "token").to_owned();
    let fields = [("token", &*token), ("user", "casusser")];
    let answer = admin.post(&node.router, place, &fields).await;
    let page = follow(&mut admin, &routers, answer).await;
    assert!(
        page.body.contains("No user has this name") && page.body.contains("done finding"),
        "{page:?}"
    );
    assert!(record(node, "casusser").pass.is_none());
}

#[tokio::test]
async fn the_list_has_no_secret() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let phone = give_app(node, "jane", "Phone").await;
    let operators = &node.operators;
    for path in ["/admin/v1/factors", "/admin/v1/factors?user=JANE"] {
        let (code, text) = operators.ask_at(Who::Socket, "GET", path, "").await;
        assert!(code == 200 && text.contains("\"Phone\""), "{text}");
        assert!(!text.contains(&*phone.secret.base32()));
    }
    let (code, _) = operators
        .ask_at(Who::Local, "GET", "/admin/v1/factors", "")
        .await;
    assert_eq!(code, 401);
}
