//! Tests who may change the second factors of an account, and when.

use castor_config::types::SameSite;
use castor_proto::fields::Fields;
use castor_proto::ticket::{Payload, Principal, Tgt};
use castor_replication::engine::NewReusableTicket;
use castor_web::cookies::CookieJar;

use super::{
    ACCOUNT, CASUSER, PROFESSOR, PUBLIC_URL, enroll_totp, mfa_record, open_account_page,
    start_cluster, submit_account_form,
};
use crate::util::cluster::TestNode;
use crate::util::sites::{browser, follow, hidden_field, open_as};
use crate::util::{Browser, ClusterOptions, TestCluster};

/// Returns a browser with a session of `casuser` that is `minutes` old and has these MFA
/// attributes.
pub(super) async fn browser_with_aged_session(
    node: &TestNode,
    minutes: u64,
    attributes: &[(&str, &str)],
) -> Browser {
    let attributes = attributes.iter();
    let attributes =
        attributes.map(|(name, value)| ((*name).to_owned(), vec![(*value).to_owned()]));
    let tgt = Tgt {
        principal: Principal {
            id: CASUSER.0.to_owned(),
            attributes: attributes.collect(),
        },
        authenticated_at: node.handle.now() - minutes * 60_000,
        handler: "file".to_owned(),
        remember_me: false,
        client_address: "192.0.2.1".to_owned(),
    };
    browser_with_session(node, tgt).await
}

pub(super) async fn browser_with_session(node: &TestNode, tgt: Tgt) -> Browser {
    let session = node.handle.create(NewReusableTicket {
        id: None,
        lifetime_ms: 3_600_000,
        idle_ms: 0,
        ancestors: Vec::new(),
        payload: Payload::Tgt(tgt),
        key_id: None,
        fields: Fields::default(),
    });
    let id = session.await.unwrap().body.id.clone();
    let (ring, no_fields) = (node.handle.keyring(), Fields::default());
    let jar = CookieJar::new("/cas", SameSite::None);
    let cookie = jar
        .set(&id, &ring, [3; 24], None, None, &no_fields)
        .unwrap();
    let pair = cookie.to_str().unwrap().split(';').next().unwrap();
    let (name, value) = pair.split_once('=').unwrap();
    let mut browser = browser();
    browser.cookies.insert(name.to_owned(), value.to_owned());
    browser
}

#[tokio::test]
async fn factor_change_requires_recent_authentication() {
    let cluster = start_cluster(&[PUBLIC_URL]).await;
    let node = &cluster.nodes[0];
    let context = ("authnContextClass", "mfa-gauth");
    for (has_totp, minutes, attributes, is_recent) in [
        (false, 6, vec![], false),
        (false, 4, vec![], true),
        (true, 6, vec![context], false),
        (true, 4, vec![context], true),
    ] {
        if has_totp && mfa_record(node, "casuser").totp.is_empty() {
            enroll_totp(node, "casuser", "Phone").await;
        }
        let mut jane = browser_with_aged_session(node, minutes, &attributes).await;
        let page = jane.get(&node.router, ACCOUNT).await;
        let page = follow(&mut jane, &[&node.router], page).await;
        assert!(page.body.contains("Authenticator apps"), "{}", page.body);
        for action in ["/cas/account/app", "/cas/account/key"] {
            let token = hidden_field(&page, &format!("action=\"{action}\""), "token");
            let response = jane.post(&node.router, action, &[("token", token)]).await;
            let actual = (
                response.status.as_u16(),
                response.header("location").ends_with("&renew=true"),
            );
            let expected = if is_recent { (200, false) } else { (302, true) };
            assert_eq!(actual, expected, "{has_totp} {minutes}: {response:?}");
        }
    }
}

#[tokio::test]
async fn trusted_browser_does_not_satisfy_account_page() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    enroll_totp(node, "casuser", "Phone").await;
    let attributes = [
        ("authnContextClass", "mfa-gauth"),
        ("isFromTrustedMultifactorAuthentication", "true"),
    ];
    for attributes in [
        &attributes[..],
        &[("bypassMultifactorAuthentication", "true")],
        &[],
    ] {
        let mut jane = browser_with_aged_session(node, 1, attributes).await;
        let page = jane.get(&node.router, ACCOUNT).await;
        let page = follow(&mut jane, &[&node.router], page).await;
        assert!(
            page.body.contains("Code from your app"),
            "{attributes:?}: {}",
            page.body
        );
    }
}

#[tokio::test]
async fn forged_forms_and_foreign_factor_ids_are_rejected() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let mut phones = [
        enroll_totp(node, "casuser", "Mine").await,
        enroll_totp(node, "professor", "Theirs").await,
    ];
    let (mut jane, page) = open_account_page(node, CASUSER, Some(&mut phones[0])).await;
    let (_, other) = open_account_page(node, PROFESSOR, Some(&mut phones[1])).await;
    let remove = "/cas/account/remove";
    let own_id = mfa_record(node, "casuser").totp[0].id.clone();
    let token = |page| hidden_field(page, "action=\"/cas/account/remove\"", "token").to_owned();
    let rename = hidden_field(&page, "action=\"/cas/account/rename\"", "token").to_owned();
    for (site, token) in [
        ("cross-site", token(&page)),
        ("same-site", token(&page)),
        ("same-origin", String::new()),
        ("same-origin", rename),
        ("same-origin", token(&other)),
    ] {
        let mut forger = Browser::new().with_header("sec-fetch-site", site);
        forger.cookies.clone_from(&jane.cookies);
        let fields = [("token", &*token), ("factor", &*own_id)];
        let response = forger.post(&node.router, remove, &fields).await;
        assert_eq!(response.status, 403, "{site} {response:?}");
        assert!(response.body.contains("Nothing has been changed"));
    }
    let foreign_id = mfa_record(node, "professor").totp[0].id.clone();
    for action in ["/remove", "/rename"] {
        let fields = [("factor", &*foreign_id), ("name", "Stolen")];
        let page = submit_account_form(&mut jane, node, (&page, action), &fields).await;
        assert!(
            page.body.contains("That app or key is no longer here"),
            "{}",
            page.body
        );
    }
    assert_eq!(mfa_record(node, "professor").totp[0].name, "Theirs");
    assert_eq!(mfa_record(node, "casuser").totp.len(), 1);
}

#[tokio::test]
async fn concurrent_removals_keep_last_required_factor() {
    let cluster = start_cluster(&[("factors.demanded_of", "casuser")]).await;
    let node = &cluster.nodes[0];
    let mut phone = enroll_totp(node, "casuser", "One").await;
    enroll_totp(node, "casuser", "Two").await;
    let (mut jane, page) = open_account_page(node, CASUSER, Some(&mut phone)).await;
    let mut second_tab = browser();
    second_tab.cookies.clone_from(&jane.cookies);
    let apps = mfa_record(node, "casuser").totp;
    let (first_form, second_form) = ([("factor", &*apps[0].id)], [("factor", &*apps[1].id)]);
    let (first, second) = tokio::join!(
        submit_account_form(&mut jane, node, (&page, "/remove"), &first_form),
        submit_account_form(&mut second_tab, node, (&page, "/remove"), &second_form),
    );
    let pages_contain = |text| [&first, &second].map(|page| page.body.contains(text));
    let refused = pages_contain("was not removed, because you need it");
    assert!(refused[0] != refused[1], "{first:?} {second:?}");
    assert_eq!(mfa_record(node, "casuser").totp.len(), 1);
    let page = jane.get(&node.router, ACCOUNT).await;
    assert!(page.body.contains("You need this one") && !page.body.contains("remove\""));
}

#[tokio::test]
async fn last_factor_is_kept_if_a_service_requires_it() {
    let bank = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 9, "name": "Bank",
        "serviceId": "^https://bank\\.example\\.edu/.*", "multifactorPolicy": {
        "@class": "org.apereo.cas.services.DefaultRegisteredServiceMultifactorPolicy",
        "multifactorAuthenticationProviders": ["java.util.HashSet", ["mfa-gauth"]],
        "principalAttributeNameTrigger": "memberOf", "principalAttributeValueToMatch": "faculty"}}"#;
    let options = ClusterOptions {
        services: vec![bank],
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;
    let node = &cluster.nodes[0];
    for (user, is_removable) in [(CASUSER, true), (PROFESSOR, false)] {
        let mut phone = enroll_totp(node, user.0, "Phone").await;
        let (mut browser, page) = open_account_page(node, user, Some(&mut phone)).await;
        assert_eq!(
            page.body.contains("Bank requires a code from an app"),
            !is_removable
        );
        let setup = submit_account_form(&mut browser, node, (&page, "/codes"), &[]).await;
        assert!(setup.body.contains("We show these codes only now"));
        if is_removable {
            let id = mfa_record(node, user.0).totp[0].id.clone();
            submit_account_form(&mut browser, node, (&page, "/remove"), &[("factor", &*id)]).await;
        } else {
            assert!(!page.body.contains("remove\""));
        }
        let remaining = mfa_record(node, user.0);
        assert_eq!(
            (remaining.totp.is_empty(), remaining.recovery.is_empty()),
            (is_removable, is_removable)
        );
    }
}

#[tokio::test]
async fn old_session_cannot_enroll_first_factor() {
    let cluster = start_cluster(&[("factors.demanded_of", "*")]).await;
    let node = &cluster.nodes[0];
    let portal = "/cas/login?service=https://portal.example.edu/";
    for (minutes, expected) in [(4, "class=\"secret\""), (6, "id=\"password\"")] {
        let mut jane = browser_with_aged_session(node, minutes, &[]).await;
        let page = jane.get(&node.router, portal).await;
        assert!(page.body.contains(expected), "{minutes}: {}", page.body);
    }
}

#[tokio::test]
async fn first_enrollment_requires_setup_network() {
    let cluster = start_cluster(&[PUBLIC_URL, ("factors.setup_networks", "192.0.2.0/24")]).await;
    let node = &cluster.nodes[0];
    let (mut jane, mut page) = open_account_page(node, CASUSER, None).await;
    for action in ["/app", "/key"] {
        page = submit_account_form(&mut jane, node, (&page, action), &[]).await;
        let message = "You cannot set up your first app or key from here";
        assert!(page.body.contains(message), "{}", page.body);
        assert!(!page.body.contains("class=\"secret\"") && !page.body.contains("data-options"));
    }
    jane = jane.with_header("x-forwarded-for", "192.0.2.7");
    let page = submit_account_form(&mut jane, node, (&page, "/app"), &[]).await;
    assert!(page.body.contains("class=\"secret\""), "{}", page.body);
}

/// This also applies to a session that began before the enrollment.
#[tokio::test]
async fn console_requires_mfa_once_user_is_enrolled() {
    let cluster = start_cluster(&[("console.admins", "casuser")]).await;
    let node = &cluster.nodes[0];
    let mut jane = browser();
    let page = open_as(&mut jane, &[&node.router], "/cas/console", CASUSER).await;
    assert!(page.body.contains("<bdi>casuser</bdi>"), "{}", page.body);
    enroll_totp(node, "casuser", "Phone").await;
    let page = jane.get(&node.router, "/cas/console").await;
    let page = follow(&mut jane, &[&node.router], page).await;
    assert!(page.body.contains("Code from your app"), "{}", page.body);
}
