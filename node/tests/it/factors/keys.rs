//! Security keys on everybody's own page.

#[expect(dead_code, reason = "the tests of the crate for keys need more of it")]
#[path = "../../../factors/tests/webauthn/key.rs"]
pub(crate) mod key;

use std::iter;

use key::{Key, Signer};

use super::{
    ACCOUNT, CASUSER, PUBLIC_URL, answer_login, give_app, record, send, signed_in, started,
    with_password,
};
use crate::util::cluster::Node;
use crate::util::scene::between;
use crate::util::sites::{browser, follow, hidden};
use crate::util::{Answer, Browser, Cluster, Options};

async fn cluster(services: Vec<&'static str>) -> Cluster {
    let options = Options {
        set: vec![PUBLIC_URL, ("factors.key_host", "example.edu")],
        services,
        documents: true,
        ..Options::default()
    };
    started(options).await
}

/// A key that has registered nothing yet; each number stands for another one.
pub(super) fn new_key(number: u8) -> Key {
    let mut key = Key::new(Signer::es256());
    key.id = vec![number; 32];
    key
}

/// What a page tells the browser to ask the key.
pub(crate) fn options(page: &Answer) -> String {
    let options = between(&page.body, "data-options=\"", "\"");
    let options = options.unwrap_or_else(|| panic!("no options: {page:?}"));
    options.replace("&quot;", "\"")
}

/// Sends the answer of a key to the page that asked for one.
pub(super) async fn confirm(
    jane: &mut Browser,
    node: &Node,
    asked: &Answer,
    answer: &str,
) -> Answer {
    let sealed = hidden(asked, "<form", "sealed").to_owned();
    let fields = [("sealed", &*sealed), ("answer", answer), ("name", "Blue")];
    send(jane, node, (asked, "/key-confirm"), &fields).await
}

#[tokio::test]
async fn a_key_is_added_once_and_then_opens_the_account() {
    let cluster = cluster(vec![]).await;
    let node = &cluster.nodes[0];
    let (mut jane, page) = signed_in(node, CASUSER, None).await;
    assert!(page.body.contains("No key yet."), "{}", page.body);
    let asked = send(&mut jane, node, (&page, "/key"), &[]).await;
    let key = new_key(1);
    let answer = key.create(&options(&asked));
    // A double click registers one key.
    for _ in 0..2 {
        let page = confirm(&mut jane, node, &asked, &answer).await;
        assert!(page.body.contains("Blue is registered"), "{}", page.body);
        assert!(page.body.contains("You have no recovery codes"));
    }
    assert_eq!(record(node, "casuser").keys.len(), 1);
    let page = jane.get(&node.router, ACCOUNT).await;
    let codes = send(&mut jane, node, (&page, "/codes"), &[]).await;
    assert!(codes.body.contains("We show these codes only now"));
    let again = send(&mut jane, node, (&page, "/key"), &[]).await;
    let id = record(node, "casuser").keys[0].credential.id.clone();
    assert!(options(&again).contains(&id), "the browser refuses it");

    let mut elsewhere = browser();
    let (asked, login) = with_password(&mut elsewhere, node, ACCOUNT, CASUSER).await;
    let answer = key.get(&options(&asked));
    let attempt = hidden(&asked, "<form", "attempt").to_owned();
    let fields = [
        ("attempt", &*attempt),
        ("answer", &*answer),
        ("_eventId", "factor"),
    ];
    let answer = answer_login(&mut elsewhere, node, (&login, &asked), &fields).await;
    let page = follow(&mut elsewhere, &[&node.router], answer).await;
    let fields = [("factor", &*id), ("name", "Red <1>")];
    let page = send(&mut elsewhere, node, (&page, "/rename"), &fields).await;
    assert!(page.body.contains("It is now called Red &lt;1&gt;."));
    let page = send(&mut elsewhere, node, (&page, "/remove"), &fields[..1]).await;
    assert!(page.body.contains("Red &lt;1&gt; is removed"));
    let left = record(node, "casuser");
    assert!(left.keys.is_empty() && left.recovery.is_empty());
    let events = cluster.audit(0).into_iter();
    let events = events.map(|event| event["what"].as_str().unwrap_or_default().to_owned());
    let told = events.filter(|what| what.starts_with("a security key: "));
    let told: Vec<_> = told.collect();
    assert_eq!(told.last().unwrap(), "a security key: Red <1>");
}

#[tokio::test]
async fn an_answer_that_does_not_belong_to_the_page_registers_nothing() {
    let cluster = cluster(vec![]).await;
    let node = &cluster.nodes[0];
    let (mut jane, page) = signed_in(node, CASUSER, None).await;
    let mut pages = Vec::new();
    for _ in 0..3 {
        pages.push(send(&mut jane, node, (&page, "/key"), &[]).await);
    }
    let refused = "its answer does not belong to this page";
    let mut foreign = new_key(1);
    foreign.rp_id = "other.example".to_owned();
    let of_other_site = foreign.create(&options(&pages[0]));
    let of_old_page = new_key(1).create(&options(&pages[1]));
    for answer in ["", "{}", &of_other_site, &of_old_page] {
        let page = confirm(&mut jane, node, &pages[0], answer).await;
        assert!(page.body.contains(refused), "{answer}: {}", page.body);
    }
    // The page of another session.
    let late = "you have signed in again or added another key";
    let (mut twin, theirs) = signed_in(node, CASUSER, None).await;
    let theirs = send(&mut twin, node, (&theirs, "/key"), &[]).await;
    let sealed = hidden(&pages[0], "<form", "sealed").to_owned();
    let answer = new_key(1).create(&options(&pages[0]));
    let fields = [("sealed", &*sealed), ("answer", &answer)];
    let told = send(&mut twin, node, (&theirs, "/key-confirm"), &fields).await;
    assert!(told.body.contains(late), "{}", told.body);
    assert!(record(node, "casuser").keys.is_empty());
    // Two windows that were both open before the first key.
    for (page, says) in iter::zip(&pages[1..], ["Blue is registered", late]) {
        let number = if says == late { 3 } else { 2 };
        let answer = new_key(number).create(&options(page));
        let told = confirm(&mut jane, node, page, &answer).await;
        assert!(told.body.contains(says), "{}", told.body);
    }
    assert_eq!(record(node, "casuser").keys[0].credential.id.len(), 43);
    assert_eq!(record(node, "casuser").keys.len(), 1);
}

#[tokio::test]
async fn a_key_replaces_an_app_only_where_it_is_accepted() {
    let bank = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 9, "name": "Bank",
        "serviceId": "^https://bank\\.example\\.edu/.*", "multifactorPolicy": {
        "@class": "org.apereo.cas.services.DefaultRegisteredServiceMultifactorPolicy",
        "multifactorAuthenticationProviders": ["java.util.HashSet", ["mfa-gauth"]]}}"#;
    for (services, goes) in [(vec![], true), (vec![bank], false)] {
        let cluster = cluster(services).await;
        let node = &cluster.nodes[0];
        let mut phone = give_app(node, "casuser", "Phone").await;
        let (mut jane, page) = signed_in(node, CASUSER, Some(&mut phone)).await;
        for number in 0..20 {
            let asked = send(&mut jane, node, (&page, "/key"), &[]).await;
            let answer = new_key(number).create(&options(&asked));
            confirm(&mut jane, node, &asked, &answer).await;
        }
        let page = send(&mut jane, node, (&page, "/key"), &[]).await;
        assert!(page.body.contains("cannot add any more of these"));
        assert_eq!(page.body.contains("It does not accept a"), !goes);
        let known = record(node, "casuser");
        assert_eq!(known.keys.len(), 20);
        for (id, is_gone) in [
            (&known.apps[0].id, goes),
            (&known.keys[0].credential.id, true),
        ] {
            let fields = [("factor", &**id)];
            let page = send(&mut jane, node, (&page, "/remove"), &fields).await;
            assert_eq!(page.body.contains("is removed"), is_gone, "{}", page.body);
        }
    }
}
