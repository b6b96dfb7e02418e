//! Second factors belong to a person, and not to a name.

use std::sync::{Arc, Mutex};

use castor_authn::{
    AccountDetails, Authenticator, BoxFuture, Credential, Rejection, Trace, Verdict,
};

use castor_sso::consents::Allowed;
use castor_user::{AccountId, UserName};
use serde_json::{Value, json};

use super::keys::{confirm, new_key, options};
use super::resets::reset;
use super::{
    ACCOUNT, PUBLIC_URL, Phone, answer_login, give_app, record, send, signed_in, started,
    with_code, with_password,
};
use crate::util::cluster::{Cluster, Node, until};
use crate::util::operators::Who;
use crate::util::scene::between;
use crate::util::sites::{browser, follow, hidden};
use crate::util::slapd::{PASSWORD, Slapd};
use crate::util::{Answer, Options};

const APP: &str = "/cas/login?service=https%3A%2F%2Fportal.example.edu%2F";

/// A directory in which people can get other names. Everybody has the same password.
#[derive(Default)]
pub(super) struct Directory {
    /// Pairs of a name and an id, which may begin with another source; an empty id is not told, and `disabled` is none.
    entries: Mutex<Vec<(&'static str, &'static str)>>,
    is_silent: Mutex<bool>,
}

impl Directory {
    pub(super) fn set(&self, entries: &[(&'static str, &'static str)]) {
        *self.entries.lock().unwrap() = entries.to_vec();
    }

    pub(super) fn silence(&self, is_silent: bool) {
        *self.is_silent.lock().unwrap() = is_silent;
    }

    fn find(&self, is_meant: impl Fn(&str, &str) -> bool) -> Option<(&'static str, &'static str)> {
        let entries = self.entries.lock().unwrap();
        entries
            .iter()
            .copied()
            .find(|(name, id)| is_meant(name, id))
    }

    fn verdict(&self, name: &str) -> Verdict {
        if *self.is_silent.lock().unwrap() {
            return Verdict::Unavailable(String::new());
        }
        let Some((name, id)) = self.find(|one, _| one == name) else {
            return Verdict::Rejected(Rejection::UnknownUser);
        };
        let person = castor_user::Account {
            name: UserName::from_stored(name),
            attributes: vec![].into(),
        };
        let identity = match id {
            "" => AccountId::Unknown,
            "disabled" => return Verdict::Rejected(Rejection::Disabled),
            id => match id.split_once(':') {
                Some((source, id)) => AccountId::new(source, id),
                None => AccountId::new("campus", id),
            },
        };
        let notice = None;
        Verdict::Accepted(
            person,
            AccountDetails {
                identity,
                notice,
                ..AccountDetails::default()
            },
        )
    }
}

impl Authenticator for Directory {
    fn name(&self) -> &'static str {
        "campus"
    }

    fn authenticate<'a>(&'a self, credential: &'a Credential) -> BoxFuture<'a, Verdict> {
        Box::pin(async { self.verdict(credential.username()) })
    }

    fn admit<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Verdict> {
        Box::pin(async { self.verdict(username) })
    }

    fn trace<'a>(&'a self, name: &'a str, id: &'a str) -> BoxFuture<'a, Option<Trace>> {
        Box::pin(async move {
            let is_there = !*self.is_silent.lock().unwrap();
            is_there.then(|| Trace {
                has_name: self.find(|one, _| one == name).is_some(),
                now_called: self
                    .find(|_, one| format!("campus:{one}") == id)
                    .map(|(name, _)| UserName::from_stored(name)),
            })
        })
    }
}

async fn cluster(entries: &[(&'static str, &'static str)]) -> (Cluster, Arc<Directory>) {
    let directory = Arc::new(Directory::default());
    directory.set(entries);
    let options = Options {
        set: vec![PUBLIC_URL, ("factors.key_host", "example.edu")],
        documents: true,
        people: vec![Arc::clone(&directory) as _],
        ..Options::default()
    };
    (started(options).await, directory)
}

/// Somebody who has an app, and has signed in with it.
async fn with_app(node: &Node, name: &'static str) -> Phone {
    let mut phone = give_app(node, name, "Phone").await;
    signed_in(node, (name, PASSWORD), Some(&mut phone)).await;
    until("the owner is known", || {
        !record(node, name).owner.is_empty()
    })
    .await;
    let factors = node.sso.factors.as_ref().unwrap();
    until("the record is found by the id", || {
        factors.is_bound(&UserName::from_stored(name), &record(node, name).owner)
    })
    .await;
    phone
}

/// What somebody sees at their own page after the password.
async fn at_account(node: &Node, name: &str) -> (Answer, String) {
    with_password(&mut browser(), node, ACCOUNT, (name, PASSWORD)).await
}

async fn ask(node: &Node, (method, path): (&str, &str), body: &str) -> (u16, Value) {
    let path = format!("/admin/v1/factors/{path}");
    let (code, text) = node
        .operators
        .ask_at(Who::Socket, method, &path, body)
        .await;
    (
        code,
        serde_json::from_str(&text).unwrap_or(Value::String(text)),
    )
}

#[tokio::test]
async fn after_a_marriage_people_need_the_factor_that_they_have() {
    let (cluster, directory) = cluster(&[("doe", "1")]).await;
    let node = &cluster.nodes[0];
    let mut phone = with_app(node, "doe").await;
    directory.set(&[("smith", "1")]);
    let (asked, _) = at_account(node, "smith").await;
    assert!(asked.body.contains("Code from your app"), "{}", asked.body);
    signed_in(node, ("smith", PASSWORD), Some(&mut phone)).await;
    let (old, new) = (record(node, "doe"), record(node, "smith"));
    assert_eq!((old.apps.len(), new.apps.len()), (0, 1));

    // Whoever gets the old name gets none of it, and sets up nothing as if there had been nobody.
    directory.set(&[("smith", "1"), ("doe", "2")]);
    let (told, _) = at_account(node, "doe").await;
    assert_eq!(told.status, 403);
    assert!(told.body.contains("help desk"), "{}", told.body);
    let mut newcomer = browser();
    let (answer, _) = with_password(&mut newcomer, node, APP, ("doe", PASSWORD)).await;
    assert!(answer.ticket().is_some(), "{answer:?}");
    let told = newcomer.get(&node.router, ACCOUNT).await;
    let told = follow(&mut newcomer, &[&node.router], told).await;
    assert!(!told.body.contains("Authenticator apps"), "{}", told.body);
}

#[tokio::test]
async fn a_security_key_follows_its_owner_to_another_name() {
    let (cluster, directory) = cluster(&[("doe", "1")]).await;
    let node = &cluster.nodes[0];
    let (mut doe, page) = signed_in(node, ("doe", PASSWORD), None).await;
    let asked = send(&mut doe, node, (&page, "/key"), &[]).await;
    let key = new_key(1);
    let page = confirm(&mut doe, node, &asked, &key.create(&options(&asked))).await;
    assert!(page.body.contains("Blue is registered"), "{}", page.body);
    let factors = node.sso.factors.as_ref().unwrap();
    until("the owner is known", || {
        factors.is_bound(&UserName::from_stored("doe"), "campus:1")
    })
    .await;
    directory.set(&[("smith", "1")]);
    let mut smith = browser();
    let person = ("smith", PASSWORD);
    let (asked, login) = with_password(&mut smith, node, ACCOUNT, person).await;
    let answer = key.get(&options(&asked));
    let attempt = hidden(&asked, "<form", "attempt").to_owned();
    let fields = [
        ("attempt", &*attempt),
        ("answer", &*answer),
        ("_eventId", "factor"),
    ];
    let answer = answer_login(&mut smith, node, (&login, &asked), &fields).await;
    let page = follow(&mut smith, &[&node.router], answer).await;
    assert!(page.body.contains("Blue"), "{}", page.body);
}

#[tokio::test]
async fn somebody_with_two_names_keeps_the_factors_of_both() {
    let (cluster, _) = cluster(&[("doe", "1"), ("jane.doe", "1")]).await;
    let node = &cluster.nodes[0];
    let mut other = give_app(node, "jane.doe", "Phone").await;
    let mut one = with_app(node, "doe").await;
    signed_in(node, ("jane.doe", PASSWORD), Some(&mut other)).await;
    signed_in(node, ("doe", PASSWORD), Some(&mut one)).await;
    signed_in(node, ("jane.doe", PASSWORD), Some(&mut other)).await;
}

#[tokio::test]
async fn people_who_come_from_another_source_go_on() {
    let (cluster, directory) = cluster(&[("ada", "1"), ("bob", "2")]).await;
    let node = &cluster.nodes[0];
    let mut phones = Vec::new();
    for name in ["ada", "bob"] {
        phones.push(with_app(node, name).await);
    }
    directory.set(&[("ada", "staff:1"), ("bob", "staff:2")]);
    for (name, phone) in ["ada", "bob"].into_iter().zip(&mut phones) {
        signed_in(node, (name, PASSWORD), Some(phone)).await;
    }
}

#[tokio::test]
async fn a_pass_of_the_help_desk_makes_a_name_that_of_the_next_person() {
    let (cluster, directory) = cluster(&[("doe", "1")]).await;
    let node = &cluster.nodes[0];
    let mut old = with_app(node, "doe").await;
    directory.set(&[("doe", "2")]);
    let (told, _) = at_account(node, "doe").await;
    assert_eq!(told.status, 403, "{}", told.body);
    let answer = reset(node, Who::Socket, "doe").await;
    let mut newcomer = browser();
    let person = ("doe", PASSWORD);
    let (asked, login) = with_password(&mut newcomer, node, ACCOUNT, person).await;
    let pass = answer["pass"].as_str().unwrap();
    let setup = with_code(&mut newcomer, node, (&asked, &login), pass).await;
    let key = between(&setup.body, "<code class=\"secret\">", "<").unwrap();
    let mut phone = Phone::new(key);
    with_code(&mut newcomer, node, (&setup, &login), &phone.code()).await;
    until("the name is theirs", || {
        record(node, "doe").owner == "campus:2"
    })
    .await;
    signed_in(node, person, Some(&mut phone)).await;
    let mut other = browser();
    let (asked, login) = with_password(&mut other, node, ACCOUNT, person).await;
    let refused = with_code(&mut other, node, (&asked, &login), &old.code()).await;
    assert_eq!(refused.status, 401);

    // The first person comes back with another name: their factors are lost, and the password alone opens nothing.
    directory.set(&[("doe", "2"), ("smith", "1")]);
    let (told, _) = at_account(node, "smith").await;
    assert_eq!(told.status, 403, "{}", told.body);
}

#[tokio::test]
async fn a_directory_that_tells_no_ids_neither_opens_nor_locks_out() {
    let (cluster, directory) = cluster(&[("doe", "1"), ("eve", "3")]).await;
    let node = &cluster.nodes[0];
    // Nobody is known by an id yet, so it is as if there were none.
    directory.set(&[("doe", ""), ("eve", "")]);
    signed_in(node, ("eve", PASSWORD), None).await;
    directory.set(&[("doe", "1"), ("eve", "3")]);
    let mut phone = with_app(node, "doe").await;
    directory.set(&[("doe", ""), ("smith", "")]);
    signed_in(node, ("doe", PASSWORD), Some(&mut phone)).await;
    let (closed, _) = at_account(node, "smith").await;
    assert_eq!(closed.status, 503, "{}", closed.body);
    let (answer, _) = with_password(&mut browser(), node, APP, ("smith", PASSWORD)).await;
    assert!(answer.ticket().is_some(), "{answer:?}");
}

#[tokio::test]
async fn people_with_new_ids_go_on_and_an_operator_says_that_they_are_the_same() {
    let names = ["ada", "bob", "cid", "dan"];
    let (cluster, directory) =
        cluster(&[("ada", "1"), ("bob", "2"), ("cid", "3"), ("dan", "4")]).await;
    let node = &cluster.nodes[0];
    let mut phones = Vec::new();
    for name in names {
        phones.push(with_app(node, name).await);
    }
    directory.set(&[("ada", "21"), ("bob", "22"), ("cid", "23"), ("daniel", "4")]);
    signed_in(node, ("ada", PASSWORD), Some(&mut phones[0])).await;
    assert_eq!(
        record(node, "ada").owner,
        "campus:1",
        "only an operator can say so"
    );
    let (_, all) = ask(node, ("GET", "owners"), "").await;
    let expected = json!([
        { "user": "ada", "owner": "other", "source": "campus" },
        { "user": "bob", "owner": "other", "source": "campus" },
        { "user": "cid", "owner": "other", "source": "campus" },
        { "user": "dan", "owner": { "renamed": "daniel" }, "source": "campus" },
    ]);
    assert_eq!(all["people"], expected);
    let users = json!({ "users": names }).to_string();
    let (_, done) = ask(node, ("POST", "rebind"), &users).await;
    assert_eq!(done["rebound"], json!(["ada", "bob", "cid"]));
    assert_eq!(record(node, "ada").owner, "campus:21");
    signed_in(node, ("bob", PASSWORD), Some(&mut phones[1])).await;
}

#[tokio::test]
async fn only_who_has_left_loses_factors_and_an_operator_can_move_them() {
    let (cluster, directory) = cluster(&[("doe", "1"), ("old", "2"), ("eve", "3")]).await;
    let node = &cluster.nodes[0];
    for name in ["doe", "old", "eve"] {
        with_app(node, name).await;
    }
    give_app(node, "early", "Phone").await;
    directory.set(&[("smith", "1"), ("eve", "3")]);
    let (_, all) = ask(node, ("GET", "owners"), "").await;
    let expected = json!([
        { "user": "doe", "owner": { "renamed": "smith" }, "source": "campus" },
        { "user": "early", "owner": "gone_without_id", "source": "" },
        { "user": "old", "owner": "gone", "source": "campus" },
    ]);
    assert_eq!(all["people"], expected);
    let users = json!({ "users": ["doe", "old", "eve"] }).to_string();
    directory.silence(true);
    let (code, says) = ask(node, ("POST", "clean"), &users).await;
    assert_eq!(code, 503, "{says}");
    assert_eq!(record(node, "old").apps.len(), 1);
    directory.silence(false);
    let (_, done) = ask(node, ("POST", "clean"), &users).await;
    assert_eq!(done["removed"], json!(["old"]));
    let left = ["doe", "old", "eve"].map(|name| record(node, name).apps.len());
    assert_eq!(left, [1, 0, 1]);

    for (form, code) in [
        ("from=doe&to=nobody", 404),
        ("from=doe&to=eve", 409),
        ("from=doe&to=smith", 200),
        ("from=doe&to=smith", 409),
    ] {
        let (answered, says) = ask(node, ("POST", "move"), form).await;
        assert_eq!(answered, code, "{form}: {says}");
    }
    assert_eq!(record(node, "smith").apps.len(), 1);
}

#[tokio::test]
async fn consents_of_people_who_have_left_go_although_they_had_no_factor() {
    let (cluster, directory) = cluster(&[("eve", "3"), ("smith", "1"), ("reused", "9")]).await;
    let node = &cluster.nodes[0];
    let consents = node.sso.consents.as_ref().unwrap();
    let people = [
        ("eve", AccountId::new("campus", "3")),
        ("elsewhere", AccountId::new("staff", "5")),
        ("doe", AccountId::new("campus", "1")),
        ("early", AccountId::NotSupported),
        ("old", AccountId::new("campus", "2")),
        ("reused", AccountId::new("campus", "4")),
    ];
    for (name, identity) in &people {
        let allowed = Allowed::default();
        consents
            .allow(&UserName::from_stored(*name), identity, allowed)
            .await
            .unwrap();
    }
    let (first, next) = consents.some("", 4);
    let (rest, end) = consents.some(&next.unwrap(), 4);
    assert_eq!((first.len(), rest.len(), end), (4, 2, None));
    let names = people.map(|(name, _)| name);
    let ask = async |method, path: &str, body: &str| {
        let path = format!("/admin/v1/consents/{path}");
        let (code, text) = node
            .operators
            .ask_at(Who::Socket, method, &path, body)
            .await;
        (code, serde_json::from_str::<Value>(&text).unwrap())
    };
    let (_, all) = ask("GET", "owners", "").await;
    let gone = all["people"].as_array().unwrap().iter();
    let mut gone: Vec<_> = gone.map(|one| one["user"].as_str().unwrap()).collect();
    gone.sort_unstable();
    assert_eq!(gone, names[2..]);
    let users = json!({ "users": names }).to_string();
    directory.silence(true);
    assert_eq!(ask("POST", "clean", &users).await.0, 503);
    directory.silence(false);
    let (_, done) = ask("POST", "clean", &users).await;
    assert_eq!(done["removed"], json!(names[2..]));
    let left = names.map(|name| consents.under(&UserName::from_stored(name)).is_some());
    assert_eq!(left, [true, true, false, false, false, false]);
}

#[tokio::test]
async fn one_operator_cannot_move_what_only_two_can_reset() {
    let cluster = super::cluster(&[("factors.reset_needs_two", "true")]).await;
    let node = &cluster.nodes[0];
    give_app(node, "casuser", "Phone").await;
    let form = "from=casuser&to=professor&force=true";
    let (code, says) = ask(node, ("POST", "move"), form).await;
    assert_eq!(code, 409, "{says}");
    assert_eq!(record(node, "casuser").apps.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn openldap_tells_who_has_another_name_and_who_is_another_person() {
    let slapd = Slapd::start().await;
    slapd.add("doe");
    let options = Options {
        documents: true,
        people: vec![slapd.people()],
        ..Options::default()
    };
    let cluster = started(options).await;
    let node = &cluster.nodes[0];
    let mut phone = with_app(node, "doe").await;
    slapd.rename("doe", "smith");
    slapd.add("doe");
    let (told, _) = at_account(node, "doe").await;
    assert_eq!(told.status, 403, "{}", told.body);
    let users = json!({ "users": ["doe"] }).to_string();
    let (_, done) = ask(node, ("POST", "clean"), &users).await;
    assert_eq!(
        done["removed"],
        json!([]),
        "the owner is there with another name"
    );
    let (_, all) = ask(node, ("GET", "owners"), "").await;
    assert_eq!(
        all["people"],
        json!([{ "user": "doe", "owner": { "renamed": "smith" }, "source": "ldap" }])
    );
    signed_in(node, ("smith", PASSWORD), Some(&mut phone)).await;
}
