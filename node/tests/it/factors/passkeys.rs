//! Passkeys: who gets in with one, and who does not.

use std::sync::Arc;

use castor_proto::ticket::Principal;
use castor_services::contexts::CONTEXTS;
use castor_sso::factors::Record;
use castor_user::{FactorProof, LoginMethod, User, UserName};
use serde_json::{Value, json};

use super::keys::key::{Key, USER_PRESENT, USER_VERIFIED};
use super::keys::{confirm, new_key, options};
use super::owners::Directory;
use super::resets::reset;
use super::{
    ACCOUNT, CASUSER, PROFESSOR, PUBLIC_URL, answer_login, record, send, signed_in, started,
    with_password,
};
use crate::util::cluster::{Node, until};
use crate::util::operators::Who;
use crate::util::scene::between;
use crate::util::sites::{browser, follow, hidden};
use crate::util::{Answer, Browser, Cluster, Options};

const LOGIN: &str = "/cas/login";
const BANK: &str = "/cas/login?service=https%3A%2F%2Fbank.example.edu%2F";
const VAULT: &str = "/cas/login?service=https%3A%2F%2Fvault.example.edu%2F";
const SERVICES: [&str; 2] = [
    r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 9, "name": "Bank",
    "serviceId": "^https://bank\\.example\\.edu/.*", "multifactorPolicy": {
    "@class": "org.apereo.cas.services.DefaultRegisteredServiceMultifactorPolicy",
    "multifactorAuthenticationProviders": ["java.util.HashSet", ["mfa-webauthn"]]}}"#,
    r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 10, "name": "Vault",
    "serviceId": "^https://vault\\.example\\.edu/.*", "passwordlessPolicy": {
    "@class": "org.apereo.cas.services.DefaultRegisteredServicePasswordlessPolicy", "enabled": false}}"#,
];
const UNKNOWN: &str = "This passkey does not work here";

async fn cluster_for(allowed: &'static str) -> (Cluster, Arc<Directory>) {
    let directory = Arc::new(Directory::default());
    let options = Options {
        set: vec![
            PUBLIC_URL,
            ("factors.key_host", "example.edu"),
            ("authn.throttle.user_failures", "50"),
        ],
        services: SERVICES.to_vec(),
        documents: true,
        people: vec![Arc::clone(&directory) as _],
        ..Options::default()
    };
    let cluster = started(options).await;
    cluster.nodes[0]
        .share(&[("passkeys.allowed", allowed)])
        .await;
    (cluster, directory)
}

pub(super) async fn cluster() -> (Cluster, Arc<Directory>) {
    cluster_for(r#"["*"]"#).await
}

/// Registers a key with a PIN on the account page, as a passkey or as a second factor.
pub(crate) async fn register(
    node: &Node,
    person: (&str, &str),
    number: u8,
    passkey: &str,
) -> (Key, Browser) {
    let (mut jane, page) = signed_in(node, person, None).await;
    let asked = send(&mut jane, node, (&page, "/key"), &[("passkey", passkey)]).await;
    let mut key = new_key(number);
    key.flags = USER_PRESENT | USER_VERIFIED;
    let told = confirm(&mut jane, node, &asked, &key.create(&options(&asked))).await;
    assert!(told.body.contains("Blue is registered"), "{}", told.body);
    let handle = record(node, person.0).handle;
    let byte = |at| u8::from_str_radix(&handle[at..at + 2], 16).unwrap();
    key.user_handle = Some((0..handle.len()).step_by(2).map(byte).collect());
    (key, jane)
}

pub(crate) async fn make(node: &Node, person: (&str, &str), number: u8) -> Key {
    register(node, person, number, "true").await.0
}

/// What the script of a login page reads.
fn question(page: &Answer) -> &str {
    let question = between(&page.body, "application/json\">", "</script>");
    question.unwrap_or_else(|| panic!("no passkey is asked for: {page:?}"))
}

/// What that script sends.
fn signed(page: &Answer, key: &Key) -> String {
    let date = between(&page.body, "data-date=\"", "\"").unwrap();
    format!("{date}.{}", key.get(question(page)))
}

async fn post(jane: &mut Browser, node: &Node, at: (&str, &Answer), signed: &str) -> Answer {
    let fields = [("passkey", signed), ("_eventId", "submit")];
    answer_login(jane, node, at, &fields).await
}

pub(crate) async fn sign_in(jane: &mut Browser, node: &Node, login: &str, key: &Key) -> Answer {
    let page = jane.get(&node.router, login).await;
    post(jane, node, (login, &page), &signed(&page, key)).await
}

/// Asserts that a key gets no session, and that the page leads on.
async fn is_refused(node: &Node, key: &Key, says: &str) {
    let answer = sign_in(&mut browser(), node, LOGIN, key).await;
    assert!(answer.tgc().is_none(), "{answer:?}");
    let leads_on = answer.body.contains("id=\"password\"");
    assert!(leads_on && answer.body.contains(says), "{}", answer.body);
}

/// What the bank learns about whoever has this key.
async fn at_bank(node: &Node, key: &Key) -> Value {
    let answer = sign_in(&mut browser(), node, BANK, key).await;
    let ticket = answer.ticket().unwrap_or_else(|| panic!("{answer:?}"));
    let path = BANK.replace("login", "p3/serviceValidate");
    let path = format!("{path}&ticket={ticket}&format=JSON&renew=true");
    let body = browser().get(&node.router, &path).await.body;
    serde_json::from_str::<Value>(&body).unwrap()["serviceResponse"]["authenticationSuccess"].take()
}

#[tokio::test]
async fn a_passkey_is_password_and_second_factor_in_one() {
    let (cluster, _) = cluster().await;
    let node = &cluster.nodes[0];
    let key = make(node, CASUSER, 1).await;
    let learnt = at_bank(node, &key).await;
    assert_eq!(learnt["user"], "casuser", "{learnt}");
    let text = learnt.to_string();
    assert!(
        text.contains("mfa-webauthn") && !text.contains("castorPasskey"),
        "{text}"
    );
    let is_noted = || record(node, "casuser").keys[0].used.is_some();
    until("the use is noted", is_noted).await;
    // The password alone is still not enough.
    let (asked, _) = with_password(&mut browser(), node, BANK, CASUSER).await;
    assert!(asked.body.contains("data-webauthn=\"get\""), "{asked:?}");
}

#[tokio::test]
async fn the_login_page_grows_by_a_kilobyte_and_only_where_passkeys_are_on() {
    let (cluster, _) = cluster_for("[]").await;
    let node = &cluster.nodes[0];
    let off = browser().get(&node.router, LOGIN).await.body;
    assert!(
        !off.contains("passkey") && !off.contains("webauthn"),
        "{off}"
    );
    node.share(&[("passkeys.allowed", r#"["*"]"#)]).await;
    let on = browser().get(&node.router, LOGIN).await.body;
    assert!(on.contains("autocomplete=\"username webauthn\""), "{on}");
    assert!(on.len() - off.len() <= 1024, "{}", on.len() - off.len());
    let script = on
        .split('"')
        .find(|part| part.contains("/passkey"))
        .unwrap();
    let script = browser().get(&node.router, script).await;
    assert!(script.status == 200 && script.body.len() <= 2048);
}

#[tokio::test]
async fn answers_of_false_pages_weak_keys_and_other_people_are_refused() {
    let (cluster, _) = cluster().await;
    let node = &cluster.nodes[0];
    let mut key = make(node, CASUSER, 1).await;
    let other = make(node, PROFESSOR, 2).await;
    let own = key.user_handle.clone();
    for handle in [other.user_handle, None, Some(vec![]), Some(vec![7; 65])] {
        key.user_handle = handle;
        is_refused(node, &key, UNKNOWN).await;
    }
    key.user_handle = own;
    for data in [
        json!({"origin": "https://sso.example.edu.example.org"}),
        json!({"crossOrigin": true}),
        json!({"type": "webauthn.create"}),
        json!({"challenge": "AAAA"}),
    ] {
        key.client_data = data;
        is_refused(node, &key, UNKNOWN).await;
    }
    key.client_data = json!({});
    key.rp_id = "example.org".to_owned();
    is_refused(node, &key, UNKNOWN).await;
    key.rp_id = "example.edu".to_owned();
    key.flags = USER_PRESENT;
    is_refused(node, &key, UNKNOWN).await;
    key.flags |= USER_VERIFIED;
    let mut jane = browser();
    let page = jane.get(&node.router, LOGIN).await;
    for text in [".", "1.{}", "18446744073709551615.[]", "é"] {
        let answer = post(&mut jane, node, (LOGIN, &page), text).await;
        assert!(
            answer.tgc().is_none() && answer.body.contains(UNKNOWN),
            "{text}"
        );
    }
    assert_eq!(at_bank(node, &key).await["user"], "casuser");
}

#[tokio::test]
async fn an_answer_counts_once_for_its_own_page_and_from_this_site() {
    let (cluster, _) = cluster().await;
    let node = &cluster.nodes[0];
    let key = make(node, CASUSER, 1).await;
    let mut jane = browser();
    let page = jane.get(&node.router, LOGIN).await;
    let text = signed(&page, &key);
    let mut victim = Browser::new().with("sec-fetch-site", "cross-site");
    assert!(
        post(&mut victim, node, (LOGIN, &page), &text)
            .await
            .tgc()
            .is_none()
    );
    let other = jane.get(&node.router, BANK).await;
    assert!(
        post(&mut jane, node, (BANK, &other), &text)
            .await
            .tgc()
            .is_none()
    );
    assert!(
        post(&mut jane, node, (LOGIN, &page), &text)
            .await
            .tgc()
            .is_some()
    );
    // Another date would make another claim.
    let (date, rest) = text.split_once('.').unwrap();
    let date: u64 = date.parse().unwrap();
    for date in [date, date + 1, date - 3_600_000, date + 3_600_000] {
        let again = post(
            &mut browser(),
            node,
            (LOGIN, &page),
            &format!("{date}.{rest}"),
        )
        .await;
        assert!(again.tgc().is_none(), "{again:?}");
    }
}

#[tokio::test]
async fn a_key_follows_its_owner_and_not_the_name() {
    let (cluster, directory) = cluster().await;
    let node = &cluster.nodes[0];
    directory.set(&[("doe", "1")]);
    let key = make(node, ("doe", "any"), 1).await;
    for (entries, says) in [
        (&[("doe", "2")][..], UNKNOWN),
        (&[("doe", "other:1")], UNKNOWN),
        (&[("doe", "")], UNKNOWN),
        (&[("doe", "disabled")], "role=\"alert\""),
        (&[], UNKNOWN),
    ] {
        directory.set(entries);
        is_refused(node, &key, says).await;
    }
    directory.set(&[("doe", "2"), ("smith", "1")]);
    directory.silence(true);
    is_refused(node, &key, "could not check your passkey just now").await;
    directory.silence(false);
    // The second time, the record has moved.
    for _ in 0..2 {
        assert_eq!(at_bank(node, &key).await["user"], "smith");
    }
    assert!(record(node, "doe").keys.is_empty());
}

#[tokio::test]
async fn a_reset_of_the_new_name_ends_the_passkey_under_the_old_one() {
    let (cluster, directory) = cluster().await;
    let node = &cluster.nodes[0];
    directory.set(&[("doe", "1")]);
    let key = make(node, ("doe", "any"), 1).await;
    directory.set(&[("smith", "1")]);
    reset(node, Who::Socket, "smith").await;
    is_refused(node, &key, UNKNOWN).await;
}

#[test]
fn applications_learn_what_is_true_of_a_passkey() {
    let mut person = User::decode(Principal {
        id: "doe".to_owned(),
        attributes: vec![],
    });
    person.login.method = LoginMethod::Passkey { is_expired: false };
    // A further factor, or a browser that is remembered for one, takes nothing away.
    for (factor, proof) in [
        ("mfa-webauthn", FactorProof::Presented),
        ("mfa-gauth", FactorProof::TrustedBrowser),
    ] {
        person.login.set_factor(factor, proof);
        let untrue = CONTEXTS.iter().filter(|one| !one.is_true_of(&person));
        let untrue = untrue.filter_map(|one| one.class.rsplit(':').next());
        assert_eq!(Vec::from_iter(untrue), ["TimeSyncToken", "Password"]);
    }
}

#[tokio::test]
#[ignore = "it stores a thousand records; `make clients` runs it"]
async fn none_of_a_thousand_who_are_disabled_or_renamed_over_gets_in() {
    let (cluster, directory) = cluster().await;
    let node = &cluster.nodes[0];
    let mut key = make(node, CASUSER, 1).await;
    let (factors, model) = (node.sso.factors.as_ref().unwrap(), record(node, "casuser"));
    for number in 0..1000_u128 {
        let name: &str = format!("person{number}").leak();
        let fill = |record: &mut Record| {
            record.owner = format!("campus:{name}");
            record.handle = format!("{number:032x}");
            record.keys.clone_from(&model.keys);
            true
        };
        factors
            .change(&UserName::from_stored(name), name, fill)
            .await
            .unwrap();
        key.user_handle = Some(number.to_be_bytes().to_vec());
        directory.set(&[(name, name)]);
        assert_eq!(at_bank(node, &key).await["user"], name);
        directory.set(&[(name, if number % 2 == 0 { "disabled" } else { "heir" })]);
        is_refused(node, &key, "role=\"alert\"").await;
    }
}

#[tokio::test]
async fn a_handle_that_two_records_have_opens_neither() {
    let (cluster, _) = cluster().await;
    let node = &cluster.nodes[0];
    let key = make(node, CASUSER, 1).await;
    let (factors, model) = (node.sso.factors.as_ref().unwrap(), record(node, "casuser"));
    let copy = |record: &mut Record| {
        record.handle.clone_from(&model.handle);
        record.keys.clone_from(&model.keys);
        true
    };
    factors
        .change(&UserName::from_stored("professor"), "ada", copy)
        .await
        .unwrap();
    is_refused(node, &key, UNKNOWN).await;
}

#[tokio::test]
async fn removal_reset_and_the_setting_end_a_passkey() {
    let (cluster, _) = cluster().await;
    let node = &cluster.nodes[0];
    let (key, mut jane) = register(node, CASUSER, 1, "true").await;
    let other = make(node, PROFESSOR, 2).await;
    node.share(&[("passkeys.allowed", r#"["memberOf=staff"]"#)])
        .await;
    is_refused(node, &other, "This time we need your password").await;
    assert_eq!(at_bank(node, &key).await["user"], "casuser");
    node.share(&[("passkeys.allowed", r#"["*"]"#)]).await;
    reset(node, Who::Socket, "professor").await;
    is_refused(node, &other, UNKNOWN).await;

    jane.get(&node.router, "/cas/logout").await;
    sign_in(&mut jane, node, LOGIN, &key).await;
    let first = jane.get(&node.router, ACCOUNT).await;
    let page = follow(&mut jane, &[&node.router], first).await;
    // The bank needs one key.
    let asked = send(&mut jane, node, (&page, "/key"), &[]).await;
    let page = confirm(
        &mut jane,
        node,
        &asked,
        &new_key(3).create(&options(&asked)),
    )
    .await;
    let id = record(node, "casuser").keys[0].credential.id.clone();
    let page = send(&mut jane, node, (&page, "/remove"), &[("factor", &id)]).await;
    assert!(page.body.contains("Blue is removed"), "{}", page.body);
    assert!(
        page.body.contains("allAcceptedCredentialIds"),
        "{}",
        page.body
    );
    is_refused(node, &key, UNKNOWN).await;
}

#[tokio::test]
async fn a_second_factor_works_alone_only_after_its_owner_has_said_so() {
    let (cluster, _) = cluster().await;
    let node = &cluster.nodes[0];
    let (key, _) = register(node, CASUSER, 1, "false").await;
    is_refused(node, &key, "only together with your password").await;
    let mut jane = browser();
    let (asked, login) = with_password(&mut jane, node, ACCOUNT, CASUSER).await;
    let (attempt, answer) = (
        hidden(&asked, "<form", "attempt"),
        key.get(&options(&asked)),
    );
    let fields = [
        ("attempt", attempt),
        ("answer", &answer),
        ("_eventId", "factor"),
    ];
    let answer = answer_login(&mut jane, node, (&login, &asked), &fields).await;
    let page = follow(&mut jane, &[&node.router], answer).await;
    let id = record(node, "casuser").keys[0].credential.id.clone();
    let alone = |value| [("factor", &*id), ("alone", value)];
    let page = send(&mut jane, node, (&page, "/alone"), &alone("true")).await;
    assert!(
        page.body.contains("now works without your password"),
        "{}",
        page.body
    );

    // A session that began with a passkey takes the leave back, and cannot give it.
    let mut jane = browser();
    assert!(sign_in(&mut jane, node, LOGIN, &key).await.tgc().is_some());
    let first = jane.get(&node.router, ACCOUNT).await;
    let page = follow(&mut jane, &[&node.router], first).await;
    let page = send(&mut jane, node, (&page, "/alone"), &alone("false")).await;
    let page = send(&mut jane, node, (&page, "/alone"), &alone("true")).await;
    assert!(page.body.contains("id=\"password\"") && !page.body.contains("data-date"));
    is_refused(node, &key, "only together with your password").await;
}

#[tokio::test]
async fn an_application_can_want_the_password_or_a_new_sign_in() {
    let (cluster, _) = cluster().await;
    let node = &cluster.nodes[0];
    let key = make(node, CASUSER, 1).await;
    let other = make(node, PROFESSOR, 2).await;
    let mut jane = browser();
    let plain = jane.get(&node.router, LOGIN).await;
    let moved = post(&mut jane, node, (VAULT, &plain), &signed(&plain, &key)).await;
    assert!(moved.ticket().is_none(), "{moved:?}");
    assert!(sign_in(&mut jane, node, LOGIN, &key).await.tgc().is_some());
    let page = jane.get(&node.router, VAULT).await;
    assert!(page.body.contains("id=\"password\"") && !page.body.contains("data-date"));
    let silent = jane
        .get(&node.router, &format!("{VAULT}&gateway=true"))
        .await;
    assert!(silent.status.is_redirection() && silent.ticket().is_none());
    let stricter = "/cas/login?service=https%3A%2F%2Fportal.example.edu%2F&authn_method=mfa-gauth";
    let answer = jane.get(&node.router, stricter).await;
    assert!(answer.ticket().is_none(), "a key is no app: {answer:?}");

    let renew = format!("{BANK}&renew=true");
    let page = jane.get(&node.router, &renew).await;
    for (name, is_named) in [("casuser", true), ("professor", false)] {
        let id = &record(node, name).keys[0].credential.id;
        assert_eq!(question(&page).contains(id), is_named, "{name}");
    }
    let unnamed = Key {
        user_handle: None,
        ..other
    };
    assert!(
        sign_in(&mut jane, node, &renew, &unnamed)
            .await
            .ticket()
            .is_none()
    );
    let own = Key {
        user_handle: None,
        ..key
    };
    assert!(
        sign_in(&mut jane, node, &renew, &own)
            .await
            .ticket()
            .is_some()
    );
}

#[tokio::test]
async fn a_passkey_is_offered_once_after_a_sign_in_and_never_on_shared_computers() {
    let (cluster, _) = cluster().await;
    let node = &cluster.nodes[0];
    let portal = "/cas/login?service=https%3A%2F%2Fportal.example.edu%2F";
    let reader = || browser().with("accept", "text/html,*/*");
    let mut jane = reader();
    let (offer, _) = with_password(&mut jane, node, portal, CASUSER).await;
    assert!(offer.tgc().is_some() && offer.body.contains("Sign in faster next time"));
    let fields = [("_eventId", hidden(&offer, "<form", "_eventId"))];
    let on = answer_login(&mut jane, node, (portal, &offer), &fields).await;
    assert!(on.ticket().is_some(), "{on:?}");
    jane.get(&node.router, "/cas/logout").await;
    for mut one in [jane, browser()] {
        let (answer, _) = with_password(&mut one, node, portal, CASUSER).await;
        assert!(answer.ticket().is_some(), "{answer:?}");
    }
    node.share(&[("passkeys.shared_networks", r#"["127.0.0.0/8"]"#)])
        .await;
    let mut jane = reader();
    let (answer, _) = with_password(&mut jane, node, portal, CASUSER).await;
    assert!(answer.ticket().is_some(), "{answer:?}");
    let (mut jane, page) = signed_in(node, CASUSER, None).await;
    let page = send(&mut jane, node, (&page, "/key"), &[("passkey", "true")]).await;
    assert!(
        page.body.contains("Passkeys cannot be made here"),
        "{}",
        page.body
    );
}

#[tokio::test]
async fn a_passkey_without_user_verification_is_refused_with_that_reason() {
    let (cluster, _) = cluster().await;
    let node = &cluster.nodes[0];
    let (mut jane, page) = signed_in(node, CASUSER, None).await;
    let asked = send(&mut jane, node, (&page, "/key"), &[("passkey", "true")]).await;
    let mut key = new_key(1);
    key.flags = USER_PRESENT;
    let told = confirm(&mut jane, node, &asked, &key.create(&options(&asked))).await;
    assert!(told.body.contains("did not ask for a PIN"), "{}", told.body);
    assert!(cluster.audit_text(0).contains("key_not_registered"));
}

#[tokio::test]
async fn keys_with_long_ids_fit_or_the_page_says_that_one_must_go() {
    let (cluster, _) = cluster().await;
    let node = &cluster.nodes[0];
    let (mut jane, page) = signed_in(node, CASUSER, None).await;
    for number in 1..=20 {
        let asked = send(&mut jane, node, (&page, "/key"), &[]).await;
        let mut key = new_key(number);
        key.id = vec![number; 1_023];
        let told = confirm(&mut jane, node, &asked, &key.create(&options(&asked))).await;
        if record(node, CASUSER.0).keys.len() < usize::from(number) {
            assert!(
                number > 5 && told.body.contains("Remove one first"),
                "{number}: {}",
                told.body
            );
            break;
        }
    }
}
