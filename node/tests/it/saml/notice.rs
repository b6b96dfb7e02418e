//! What people are told before an application learns something about them.

use castor_saml::message::AuthnRequest;
use castor_saml::namespace::ASSERTION;
use castor_user::{AccountId, UserName};

use super::application::{REDIRECT_SSO, Stage, WIKI, metadata, own_key, redirected, sent};
use super::fields::request;
use crate::util::sites::{browser, follow, hidden, open_as};
use crate::util::{Answer, Browser};

const TITLE: &str = "What this application receives";
const ON: (&str, &str) = ("saml.attribute_notice", "true");
const CASUSER: (&str, &str) = ("casuser", "Mellon");
const PERSISTENT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent";
const UI: &str = r#"<Extensions><UIInfo xmlns="urn:oasis:names:tc:SAML:metadata:ui">
    <DisplayName xml:lang="en">Our &lt;wiki&gt;</DisplayName><DisplayName xml:lang="de">Unser Wiki</DisplayName>
    <Description xml:lang="en">Keeps notes</Description><Description xml:lang="de">Sammelt Notizen</Description>
    <PrivacyStatementURL xml:lang="en">https://wiki.example.edu/privacy</PrivacyStatementURL>
    <Logo width="99" height="99">https://cdn.example.com/logo.png</Logo>
    <Logo width="16" height="16">data:image/png;base64,AAAA</Logo></UIInfo></Extensions><KeyDescriptor>"#;

/// The members of a definition that releases the mail address and the groups. `more` are those of its policy.
pub(super) fn releases(more: &str) -> String {
    format!(
        r#", "attributeReleasePolicy": {{"@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy",
        "allowedAttributes": ["mail", "memberOf"]{more}}}"#
    )
}

async fn stage(nodes: usize, fields: &str, settings: &[(&'static str, &'static str)]) -> Stage {
    let metadata = metadata(WIKI, "").replace("<KeyDescriptor>", UI);
    Stage::of_nodes(nodes, (&metadata, fields), settings.to_vec(), nodes == 1).await
}

impl Stage {
    /// The first page for a request, after the password if that is wanted. The nodes take turns.
    async fn visit(&self, browser: &mut Browser, request: &AuthnRequest) -> Answer {
        let routers: Vec<_> = self
            .cluster
            .nodes
            .iter()
            .map(|one| &one.router)
            .rev()
            .collect();
        let path = redirected(REDIRECT_SSO, request.write().text(), None, &own_key());
        let mut answer = self.get(browser, &path).await;
        if answer.status.is_redirection() {
            let login = answer.header("location").to_owned();
            answer = browser.sign_in(&self.cluster.nodes[0].router, &login).await;
        }
        follow(browser, &routers, answer).await
    }

    /// Presses the button of a notice.
    async fn go_on(&self, browser: &mut Browser, page: &Answer) -> Answer {
        let execution = page.execution();
        let shown = hidden(page, "<form", "shown");
        let fields = [
            ("execution", &*execution),
            ("_eventId", "proceed"),
            ("shown", shown),
        ];
        self.post(browser, "/cas/login", &fields).await
    }
}

fn is_notice(page: &Answer) -> bool {
    let is_notice = page.body.contains(TITLE);
    assert_ne!(is_notice, page.body.contains("SAMLResponse"), "{page:?}");
    is_notice
}

fn has_assertion(answer: &Answer) -> bool {
    sent(answer).required(ASSERTION, "Assertion").is_ok()
}

#[tokio::test]
async fn a_person_is_told_once_and_again_when_a_name_is_added() {
    let stage = stage(1, &releases(""), &[ON, ("saml.oid_names", "true")]).await;
    let mut jane = Browser::new();
    let page = stage.visit(&mut jane, &request()).await;
    assert!(is_notice(&page));
    for part in [
        "Our &lt;wiki&gt;",
        "Keeps notes",
        "href=\"https://wiki.example.edu/privacy\"",
        ">https://wiki.example.edu<",
        "Email address",
        "casuser@example.edu",
        "Groups",
        "src=\"data:image/png;base64,AAAA\"",
    ] {
        assert!(page.body.contains(part), "{part}: {}", page.body);
    }
    for part in ["cdn.example.com", "urn:oid", "User name"] {
        assert!(!page.body.contains(part), "{part}: {}", page.body);
    }
    assert_eq!(page.body.matches("<button").count(), 1);
    let policy = page.header("content-security-policy");
    assert!(policy.ends_with("img-src 'self' data:"), "{policy}");
    let mut german = Browser::new().with("accept-language", "de-AT");
    let told = stage.visit(&mut german, &request()).await.body;
    for part in [
        "Unser Wiki",
        "Sammelt Notizen",
        "E-Mail-Adresse",
        "/privacy",
    ] {
        assert!(told.contains(part), "{part}: {told}");
    }

    assert!(has_assertion(&stage.go_on(&mut jane, &page).await));
    assert!(!is_notice(
        &stage.visit(&mut Browser::new(), &request()).await
    ));
    let consents = stage.cluster.nodes[0].sso.consents.as_ref().unwrap();
    let kept = consents.of(&UserName::from_stored("casuser"), &AccountId::Unknown);
    assert!(
        kept[0].attributes.iter().eq(["mail", "memberOf"]),
        "{kept:?}"
    );
    assert!(kept[0].at > 0 && !format!("{kept:?}").contains("casuser@"));

    let named = AuthnRequest {
        name_id_format: Some(PERSISTENT.to_owned()),
        ..request()
    };
    let more = stage.visit(&mut jane, &named).await;
    assert!(is_notice(&more) && more.body.contains("User name"));
    assert!(has_assertion(&stage.go_on(&mut jane, &more).await));
    assert!(!is_notice(&stage.visit(&mut jane, &request()).await));
    let actions = stage.cluster.actions(0);
    let times = |action| actions.iter().filter(|one| *one == action).count();
    assert_eq!(
        [times("ATTRIBUTE_NOTICE_CONFIRMED"), times("CONSENT_GIVEN")],
        [2, 0]
    );
}

#[tokio::test]
async fn the_definition_counts_more_than_the_setting_and_nothing_needs_no_page() {
    let with = |policy: &str| releases(&format!(r#", "consentPolicy": {{{policy}}}"#));
    for (fields, settings, is_told) in [
        (releases(""), &[][..], false),
        (with(r#""status": "TRUE""#), &[], true),
        (with(r#""enabled": true"#), &[], false),
        (with(r#""status": "UNDEFINED""#), &[ON], true),
        (with(r#""status": "FALSE""#), &[ON], false),
        (with(r#""enabled": false"#), &[ON], false),
        (String::new(), &[ON], false),
    ] {
        let stage = Stage::of(&metadata(WIKI, ""), &fields, settings.to_vec()).await;
        let page = stage.visit(&mut Browser::new(), &request()).await;
        assert_eq!(is_notice(&page), is_told, "{fields} {settings:?}");
        // The metadata has no name.
        assert!(page.body.contains("<strong>Wiki</strong>"), "{}", page.body);
    }
}

#[tokio::test]
async fn a_passive_request_gets_no_page_and_does_not_count_as_told() {
    let stage = stage(1, &releases(""), &[ON]).await;
    let mut jane = Browser::new();
    jane.sign_in(&stage.cluster.nodes[0].router, "/cas/login")
        .await;
    let passive = AuthnRequest {
        is_passive: true,
        ..request()
    };
    assert!(has_assertion(&stage.visit(&mut jane, &passive).await));
    assert!(is_notice(&stage.visit(&mut jane, &request()).await));
}

#[tokio::test]
async fn any_node_takes_any_step_and_without_a_store_people_go_on_and_are_told_again() {
    let stage = stage(2, &releases(""), &[ON]).await;
    let mut jane = Browser::new();
    for _ in 0..2 {
        let page = stage.visit(&mut jane, &request()).await;
        assert!(is_notice(&page));
        assert!(has_assertion(&stage.go_on(&mut jane, &page).await));
    }
}

#[tokio::test]
async fn a_demand_for_the_password_takes_it_once_and_no_older_session_gets_past_it() {
    let stage = stage(1, &releases(""), &[ON]).await;
    let (node, mut earlier) = (&stage.cluster.nodes[0], Browser::new());
    earlier.sign_in(&node.router, "/cas/login").await;
    let then = node.handle.now();
    stage
        .cluster
        .until("it is later", || node.handle.now() > then)
        .await;
    let forced = AuthnRequest {
        force_authn: true,
        ..request()
    };
    let mut jane = Browser::new();
    let page = stage.visit(&mut jane, &forced).await;
    assert!(is_notice(&page));
    let answer = stage.go_on(&mut earlier, &page).await;
    let answer = follow(&mut earlier, &[&node.router], answer).await;
    assert!(answer.body.contains("name=\"password\""), "{answer:?}");
    assert!(has_assertion(&stage.go_on(&mut jane, &page).await));
}

#[tokio::test]
async fn the_page_of_the_account_lists_a_notice_and_forgets_it() {
    let stage = stage(1, &releases(""), &[ON]).await;
    let (router, mut jane) = (&stage.cluster.nodes[0].router, browser());
    open_as(&mut jane, &[router], "/cas/account", CASUSER).await;
    let page = stage.visit(&mut jane, &request()).await;
    stage.go_on(&mut jane, &page).await;
    let page = jane.get(router, "/cas/account").await;
    for part in ["Our &lt;wiki&gt;", "Email address, Groups", "We showed you"] {
        assert!(page.body.contains(part), "{part}: {}", page.body);
    }
    assert!(!page.body.contains("You have allowed"));
    let place = "/cas/account/take-back";
    let fields = ["token", "application"].map(|name| (name, hidden(&page, place, name)));
    let answer = stage.post(&mut jane, place, &fields).await;
    let page = follow(&mut jane, &[router], answer).await;
    assert!(
        page.body.contains("we will show you again what"),
        "{}",
        page.body
    );
    assert!(!page.body.contains("We showed you"));
    assert!(is_notice(&stage.visit(&mut jane, &request()).await));
}
