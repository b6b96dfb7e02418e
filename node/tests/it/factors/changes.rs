//! Who may change the factors of an account, and when.

use castor_config::types::SameSite;
use castor_proto::fields::Fields;
use castor_proto::ticket::{Payload, Principal, Tgt};
use castor_replication::engine::NewReusable;
use castor_web::cookies::CookieJar;

use super::{
    ACCOUNT, CASUSER, PROFESSOR, PUBLIC_URL, cluster, give_app, record, send, signed_in, started,
};
use crate::util::cluster::Node;
use crate::util::sites::{browser, follow, hidden, open_as};
use crate::util::{Browser, Options};

/// A browser with a session of `casuser` that began some minutes ago, with these notes about the second factor.
pub(super) async fn old_session(node: &Node, minutes: u64, marks: &[(&str, &str)]) -> Browser {
    let marks = marks.iter();
    let marks = marks.map(|(name, value)| ((*name).to_owned(), vec![(*value).to_owned()]));
    let tgt = Tgt {
        principal: Principal {
            id: CASUSER.0.to_owned(),
            attributes: marks.collect(),
        },
        authenticated_at: node.handle.now() - minutes * 60_000,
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
    let mut browser = browser();
    browser.cookies.insert(name.to_owned(), value.to_owned());
    browser
}

#[tokio::test]
async fn an_old_factor_must_be_shown_again_and_so_must_an_old_password() {
    let cluster = cluster(&[PUBLIC_URL]).await;
    let node = &cluster.nodes[0];
    let context = ("authnContextClass", "mfa-gauth");
    for (has_app, minutes, marks, is_enough) in [
        (false, 6, vec![], false),
        (false, 4, vec![], true),
        (true, 6, vec![context], false),
        (true, 4, vec![context], true),
    ] {
        if has_app && record(node, "casuser").apps.is_empty() {
            give_app(node, "casuser", "Phone").await;
        }
        let mut jane = old_session(node, minutes, &marks).await;
        let page = jane.get(&node.router, ACCOUNT).await;
        let page = follow(&mut jane, &[&node.router], page).await;
        assert!(page.body.contains("Authenticator apps"), "{}", page.body);
        for place in ["/cas/account/app", "/cas/account/key"] {
            let token = hidden(&page, &format!("action=\"{place}\""), "token");
            let answer = jane.post(&node.router, place, &[("token", token)]).await;
            let told = (
                answer.status.as_u16(),
                answer.header("location").ends_with("&renew=true"),
            );
            let expected = if is_enough { (200, false) } else { (302, true) };
            assert_eq!(told, expected, "{has_app} {minutes}: {answer:?}");
        }
    }
}

#[tokio::test]
async fn a_remembered_browser_does_not_count_as_a_factor_here() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    give_app(node, "casuser", "Phone").await;
    let marks = [
        ("authnContextClass", "mfa-gauth"),
        ("isFromTrustedMultifactorAuthentication", "true"),
    ];
    for marks in [
        &marks[..],
        &[("bypassMultifactorAuthentication", "true")],
        &[],
    ] {
        let mut jane = old_session(node, 1, marks).await;
        let page = jane.get(&node.router, ACCOUNT).await;
        let page = follow(&mut jane, &[&node.router], page).await;
        assert!(
            page.body.contains("Code from your app"),
            "{marks:?}: {}",
            page.body
        );
    }
}

#[tokio::test]
async fn forged_forms_and_apps_of_others_change_nothing() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let mut phones = [
        give_app(node, "casuser", "Mine").await,
        give_app(node, "professor", "Theirs").await,
    ];
    let (mut jane, page) = signed_in(node, CASUSER, Some(&mut phones[0])).await;
    let (_, other) = signed_in(node, PROFESSOR, Some(&mut phones[1])).await;
    let remove = "/cas/account/remove";
    let mine = record(node, "casuser").apps[0].id.clone();
    let token = |page| hidden(page, "action=\"/cas/account/remove\"", "token").to_owned();
    let rename = hidden(&page, "action=\"/cas/account/rename\"", "token").to_owned();
    for (site, token) in [
        ("cross-site", token(&page)),
        ("same-site", token(&page)),
        ("same-origin", String::new()),
        ("same-origin", rename),
        ("same-origin", token(&other)),
    ] {
        let mut forger = Browser::new().with("sec-fetch-site", site);
        forger.cookies.clone_from(&jane.cookies);
        let fields = [("token", &*token), ("factor", &*mine)];
        let answer = forger.post(&node.router, remove, &fields).await;
        assert_eq!(answer.status, 403, "{site} {answer:?}");
        assert!(answer.body.contains("Nothing has been changed"));
    }
    let theirs = record(node, "professor").apps[0].id.clone();
    for place in ["/remove", "/rename"] {
        let fields = [("factor", &*theirs), ("name", "Stolen")];
        let page = send(&mut jane, node, (&page, place), &fields).await;
        assert!(
            page.body.contains("That app or key is no longer here"),
            "{}",
            page.body
        );
    }
    assert_eq!(record(node, "professor").apps[0].name, "Theirs");
    assert_eq!(record(node, "casuser").apps.len(), 1);
}

#[tokio::test]
async fn the_last_app_stays_while_one_is_demanded_even_if_two_are_removed_at_once() {
    let cluster = cluster(&[("factors.demanded_of", "casuser")]).await;
    let node = &cluster.nodes[0];
    let mut phone = give_app(node, "casuser", "One").await;
    give_app(node, "casuser", "Two").await;
    let (mut jane, page) = signed_in(node, CASUSER, Some(&mut phone)).await;
    let mut twin = browser();
    twin.cookies.clone_from(&jane.cookies);
    let apps = record(node, "casuser").apps;
    let (one, two) = ([("factor", &*apps[0].id)], [("factor", &*apps[1].id)]);
    let (first, second) = tokio::join!(
        send(&mut jane, node, (&page, "/remove"), &one),
        send(&mut twin, node, (&page, "/remove"), &two),
    );
    let says = |text| [&first, &second].map(|page| page.body.contains(text));
    let refused = says("was not removed, because you need it");
    assert!(refused[0] != refused[1], "{first:?} {second:?}");
    assert_eq!(record(node, "casuser").apps.len(), 1);
    let page = jane.get(&node.router, ACCOUNT).await;
    assert!(page.body.contains("You need this one") && !page.body.contains("remove\""));
}

#[tokio::test]
async fn an_application_that_wants_a_factor_keeps_the_last_one() {
    let bank = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 9, "name": "Bank",
        "serviceId": "^https://bank\\.example\\.edu/.*", "multifactorPolicy": {
        "@class": "org.apereo.cas.services.DefaultRegisteredServiceMultifactorPolicy",
        "multifactorAuthenticationProviders": ["java.util.HashSet", ["mfa-gauth"]],
        "principalAttributeNameTrigger": "memberOf", "principalAttributeValueToMatch": "faculty"}}"#;
    let options = Options {
        services: vec![bank],
        documents: true,
        ..Options::default()
    };
    let cluster = started(options).await;
    let node = &cluster.nodes[0];
    for (person, is_free) in [(CASUSER, true), (PROFESSOR, false)] {
        let mut phone = give_app(node, person.0, "Phone").await;
        let (mut browser, page) = signed_in(node, person, Some(&mut phone)).await;
        assert_eq!(
            page.body.contains("Bank requires a code from an app"),
            !is_free
        );
        // Whoever makes up the form gets the same answer as one whose page is old.
        let setup = send(&mut browser, node, (&page, "/codes"), &[]).await;
        assert!(setup.body.contains("We show these codes only now"));
        if is_free {
            let id = record(node, person.0).apps[0].id.clone();
            send(&mut browser, node, (&page, "/remove"), &[("factor", &*id)]).await;
        } else {
            assert!(!page.body.contains("remove\""));
        }
        let left = record(node, person.0);
        assert_eq!(
            (left.apps.is_empty(), left.recovery.is_empty()),
            (is_free, is_free)
        );
    }
}

#[tokio::test]
async fn an_old_session_does_not_set_up_a_first_factor() {
    let cluster = cluster(&[("factors.demanded_of", "*")]).await;
    let node = &cluster.nodes[0];
    let portal = "/cas/login?service=https://portal.example.edu/";
    for (minutes, asks_for) in [(4, "class=\"secret\""), (6, "id=\"password\"")] {
        let mut jane = old_session(node, minutes, &[]).await;
        let page = jane.get(&node.router, portal).await;
        assert!(page.body.contains(asks_for), "{minutes}: {}", page.body);
    }
}

#[tokio::test]
async fn a_first_app_or_key_needs_the_right_network() {
    let cluster = cluster(&[PUBLIC_URL, ("factors.setup_networks", "192.0.2.0/24")]).await;
    let node = &cluster.nodes[0];
    let (mut jane, mut page) = signed_in(node, CASUSER, None).await;
    for place in ["/app", "/key"] {
        page = send(&mut jane, node, (&page, place), &[]).await;
        let told = "You cannot set up your first app or key from here";
        assert!(page.body.contains(told), "{}", page.body);
        assert!(!page.body.contains("class=\"secret\"") && !page.body.contains("data-options"));
    }
    jane = jane.with("x-forwarded-for", "192.0.2.7");
    let page = send(&mut jane, node, (&page, "/app"), &[]).await;
    assert!(page.body.contains("class=\"secret\""), "{}", page.body);
}

/// The session is older than the factor.
#[tokio::test]
async fn the_console_asks_for_a_factor_as_soon_as_there_is_one() {
    let cluster = cluster(&[("console.admins", "casuser")]).await;
    let node = &cluster.nodes[0];
    let mut jane = browser();
    let page = open_as(&mut jane, &[&node.router], "/cas/console", CASUSER).await;
    assert!(page.body.contains("<bdi>casuser</bdi>"), "{}", page.body);
    give_app(node, "casuser", "Phone").await;
    let page = jane.get(&node.router, "/cas/console").await;
    let page = follow(&mut jane, &[&node.router], page).await;
    assert!(page.body.contains("Code from your app"), "{}", page.body);
}
