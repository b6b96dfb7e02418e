//! Hardware tokens: from the list of the maker to a sign-in, and back.

use std::collections::BTreeSet;

use castor_factors::token::Token;
use castor_sso::factors::{Record, Shown};
use castor_util::clock;
use serde_json::{Value, json};

use super::{CASUSER, PROFESSOR, cluster, give_app, record, signed_in, with_code, with_password};
use crate::util::cluster::Node;
use crate::util::operators::Who;
use crate::util::sites::{browser, follow, hidden, open_as};

const SECRET: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";

fn described(digits: u8, seconds: u32, algorithm: &str) -> Value {
    json!({ "secret": SECRET, "algorithm": algorithm, "digits": digits, "step_seconds": seconds })
}

async fn ask(node: &Node, path: &str, form: &str) -> (u16, Value) {
    let method = if form.is_empty() { "GET" } else { "POST" };
    let path = format!("/admin/v1/factors/tokens{path}");
    let operators = &node.operators;
    let (code, text) = operators.ask_at(Who::Socket, method, &path, form).await;
    (code, serde_json::from_str(&text).unwrap())
}

async fn import(node: &Node, tokens: Value) -> Value {
    let body = json!({ "tokens": tokens, "trial": false }).to_string();
    let (code, answer) = ask(node, "/import", &body).await;
    assert_eq!(code, 200, "{answer}");
    answer
}

/// Gives a new token to somebody.
pub(super) async fn give(node: &Node, serial: &str, person: &str) {
    let token = described(6, 30, "SHA-1");
    import(node, json!([{ "serial": serial, "token": token }])).await;
    let form = format!("serial={serial}&user={person}");
    assert_eq!(ask(node, "/give", &form).await.0, 200);
}

/// The code that a token shows after so many seconds.
fn shown(node: &Node, described: &Value, later: i64) -> String {
    let token: Token = serde_json::from_value(described.clone()).unwrap();
    let now = node.tickets.date_now().saturating_add_signed(later * 1000);
    token.shown_at(clock::timestamp(now)).to_string()
}

async fn check(node: &Node, person: &str, code: &str, attempt: &str) -> Shown {
    let factors = node.sso.factors.as_ref().unwrap();
    factors
        .check(&record(node, person), code, attempt)
        .await
        .shown
}

#[tokio::test]
async fn a_token_follows_its_owner_to_another_name() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let token = described(6, 30, "SHA-1");
    import(node, json!([{ "serial": "T0001", "token": token }])).await;
    assert_eq!(ask(node, "/give", "serial=T0001&user=casuser").await.0, 200);
    let relocate = async |form: &str| {
        let operators = &node.operators;
        let path = "/admin/v1/factors/move";
        operators.ask_at(Who::Socket, "POST", path, form).await
    };
    let (code, says) = relocate("from=nobody&to=professor").await;
    assert!(code == 409 && says.contains("nobody: no user"), "{says}");
    let (code, says) = relocate("from=casuser&to=professor").await;
    assert!(code == 409 && says.contains("--force"), "{says}");
    let (code, says) = relocate("from=casuser&to=professor&force=true").await;
    assert_eq!(code, 200, "{says}");
    let (_, listed) = ask(node, "", "").await;
    assert_eq!(listed["tokens"][0]["user"], "professor");
    let code = shown(node, &token, 0);
    assert_eq!(check(node, "professor", &code, "one").await, Shown::Right);
}

#[tokio::test]
async fn a_token_is_given_by_its_number_beside_what_the_person_has() {
    let cluster = cluster(&[("console.admins", "professor")]).await;
    let node = &cluster.nodes[0];
    let mut phone = give_app(node, "casuser", "Phone").await;
    let token = described(8, 60, "SHA-256");
    let list =
        json!([{ "serial": "T0001", "token": token }, { "serial": "T0002", "token": token }]);
    assert_eq!(import(node, list.clone()).await["taken"], 2);
    assert_eq!(import(node, list).await["known"], json!(["T0001", "T0002"]));

    let (mut admin, routers) = (browser(), [&node.router]);
    let path = "/cas/console/factors?user=casuser";
    let page = open_as(&mut admin, &routers, path, PROFESSOR).await;
    let place = "/cas/console/factors/token";
    let sealed = hidden(&page, place, "token").to_owned();
    let fields = [
        ("token", &*sealed),
        ("user", "casuser"),
        ("serial", " t0001 "),
    ];
    let done = admin.post(&node.router, place, &fields).await;
    let done = follow(&mut admin, &routers, done).await;
    assert!(done.body.contains("casuser has the token"), "{}", done.body);
    assert!(done.body.contains("hardware token added"), "{}", done.body);

    let code = shown(node, &token, 0);
    let mut jane = browser();
    let (asked, login) = with_password(&mut jane, node, "/cas/account", CASUSER).await;
    let typed = format!("\u{200e}{} {}", &code[..4], &code[4..]);
    let page = with_code(&mut jane, node, (&asked, &login), &typed).await;
    let page = follow(&mut jane, &routers, page).await;
    assert!(
        page.body.contains("Token T0001") && page.body.contains("Phone"),
        "{page:?}"
    );
    assert_eq!(check(node, "casuser", &code, "again").await, Shown::Wrong);
    // The phone goes on.
    signed_in(node, CASUSER, Some(&mut phone)).await;

    let (code, answer) = ask(node, "/give", "serial=T0001&user=professor").await;
    assert!(
        code == 409 && answer["error"] == "casuser has this token",
        "{answer}"
    );
    let (_, listed) = ask(node, "", "").await;
    assert_eq!(listed["tokens"][0]["user"], "casuser");
    assert_eq!(listed["tokens"][1]["user"], Value::Null);
    assert!(!listed.to_string().contains(SECRET));
    let (code, answer) = ask(node, "/remove", "serial=T0001").await;
    let says = answer["error"].as_str().unwrap();
    assert!(
        code == 409 && says.contains("castor factors tokens take T0001"),
        "{answer}"
    );
    for path in ["/take", "/remove"] {
        assert_eq!(ask(node, path, "serial=T0001").await.0, 200, "{path}");
    }
    assert_eq!(ask(node, "/give", "serial=T0001&user=casuser").await.0, 404);
    let names = record(node, "casuser")
        .apps
        .iter()
        .map(|app| app.name.clone())
        .collect::<Vec<_>>();
    assert_eq!(names, ["Phone"]);
    let events = cluster.audit(0);
    let given = events
        .iter()
        .find(|event| event["action"] == "MFA_TOKEN_GIVEN")
        .unwrap();
    assert!(
        given["who"] == "professor" && given["what"] == "t0001: casuser",
        "{given}"
    );
}

#[tokio::test]
async fn a_code_counts_once_for_whoever_has_the_token() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let token = described(6, 60, "SHA-1");
    import(node, json!([{ "serial": "T0001", "token": token }])).await;
    ask(node, "/give", "serial=T0001&user=casuser").await;
    let (asked, _) = with_password(&mut browser(), node, "/cas/account", CASUSER).await;
    assert!(asked.body.contains("Code from your token"), "{asked:?}");
    let code = shown(node, &token, 0);
    assert_eq!(check(node, "casuser", &code, "first").await, Shown::Right);
    // A proxy sends the request again.
    assert_eq!(check(node, "casuser", &code, "first").await, Shown::Right);
    assert_eq!(check(node, "casuser", &code, "second").await, Shown::Wrong);
    // A reset brings it back to the list, and the next person cannot use what the last one has typed.
    super::resets::reset(node, Who::Socket, "casuser").await;
    let (code_of, answer) = ask(node, "/give", "serial=T0001&user=professor").await;
    assert_eq!(code_of, 200, "{answer}");
    assert_eq!(check(node, "professor", &code, "third").await, Shown::Wrong);
    let next = shown(node, &token, 60);
    assert_eq!(
        check(node, "professor", &next, "fourth").await,
        Shown::Right
    );
    // Whoever had nothing else needs a pass for the next factor.
    let (_, taken) = ask(node, "/take", "serial=T0001").await;
    assert_eq!(taken["needs_pass"], true, "{taken}");
    let left = record(node, "professor");
    assert!(left.factors().is_empty() && left.is_guarded());
    let operators = &node.operators;
    let path = "/admin/v1/factors?user=professor";
    let (_, shown) = operators.ask_at(Who::Socket, "GET", path, "").await;
    assert!(
        shown.contains("\"needs_pass\":true") && !shown.contains("1970"),
        "{shown}"
    );
    let (asked, _) = with_password(&mut browser(), node, "/cas/account", PROFESSOR).await;
    assert!(
        asked.body.contains("Ask the help desk for a bypass code"),
        "{asked:?}"
    );
}

#[tokio::test]
async fn without_the_quorum_a_code_uses_up_itself_and_earlier_ones() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    give(node, "T0001", "casuser").await;
    node.share(&[("factors.accept_without_quorum", "true")])
        .await;
    node.lose_quorum().await;
    let token = described(6, 30, "SHA-1");
    let (earlier, later) = (shown(node, &token, 0), shown(node, &token, 30));
    assert_eq!(check(node, "casuser", &later, "one").await, Shown::Right);
    assert_eq!(check(node, "casuser", &later, "two").await, Shown::Wrong);
    assert_eq!(check(node, "casuser", &earlier, "3").await, Shown::Wrong);
}

#[tokio::test]
async fn a_token_with_a_wrong_clock_is_found_by_two_codes() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let token = described(6, 30, "SHA-1");
    import(node, json!([{ "serial": "T0001", "token": token }])).await;
    ask(node, "/give", "serial=T0001&user=casuser").await;
    let codes = [600, 630].map(|later| shown(node, &token, later));
    assert_eq!(check(node, "casuser", &codes[0], "a").await, Shown::Wrong);
    assert_eq!(check(node, "casuser", &codes[1], "b").await, Shown::Right);
    let (_, listed) = ask(node, "", "").await;
    assert!(
        listed["tokens"][0]["ahead_seconds"].as_i64().unwrap() >= 600,
        "{listed}"
    );
}

#[tokio::test]
async fn the_last_release_keeps_a_token_and_lets_nobody_in_with_it() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let token = described(6, 30, "SHA-1");
    import(
        node,
        json!([{ "serial": "GEZDGNBVGY3TQOJQGEZD", "token": token }]),
    )
    .await;
    ask(node, "/give", "serial=GEZDGNBVGY3TQOJQGEZD&user=casuser").await;
    let text = serde_json::to_value(record(node, "casuser")).unwrap();
    // These are all members that it knows of an app, and it takes Base32 alone for a secret.
    let app = text["apps"][0].as_object().unwrap();
    let members: BTreeSet<_> = app.keys().map(String::as_str).collect();
    assert_eq!(members, BTreeSet::from(["id", "name", "secret", "since"]));
    let secret = app["secret"].as_str().unwrap();
    assert!(
        castor_factors::totp::Secret::read(secret).is_err(),
        "{secret}"
    );
    let known: Record = serde_json::from_value(text).unwrap();
    assert!(known.is_guarded());
    // The token itself is a record of nobody there.
    let factors = node.sso.factors.as_ref().unwrap();
    let (people, closed) = factors.all().unwrap();
    assert_eq!((people.len(), closed), (1, 0));
}
