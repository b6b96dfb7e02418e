//! Tests the notice that users see before attributes are released to an SP.

use castor_proto::time::WallMs;
use castor_saml::message::AuthnRequest;
use castor_saml::namespace::ASSERTION;
use castor_user::{AccountId, UserName};

use super::fields::request;
use super::fixture::{
    REDIRECT_SSO, SamlFixture, WIKI, encode_redirect, extract_response, sp_key, sp_metadata,
};
use crate::util::sites::{browser, follow, hidden_field, open_as};
use crate::util::{Browser, TestResponse};

const TITLE: &str = "What this application receives";
const NOTICE_ON: (&str, &str) = ("saml.attribute_notice", "true");
const CASUSER: (&str, &str) = ("casuser", "Mellon");
const PERSISTENT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent";
const UI_INFO: &str = r#"<Extensions><UIInfo xmlns="urn:oasis:names:tc:SAML:metadata:ui">
    <DisplayName xml:lang="en">Our &lt;wiki&gt;</DisplayName><DisplayName xml:lang="de">Unser Wiki</DisplayName>
    <Description xml:lang="en">Keeps notes</Description><Description xml:lang="de">Sammelt Notizen</Description>
    <PrivacyStatementURL xml:lang="en">https://wiki.example.edu/privacy</PrivacyStatementURL>
    <Logo width="99" height="99">https://cdn.example.com/logo.png</Logo>
    <Logo width="16" height="16">data:image/png;base64,AAAA</Logo></UIInfo></Extensions><KeyDescriptor>"#;

/// Returns a definition member that releases `mail` and `memberOf`. `extra` is added to the policy.
pub(super) fn release_policy(extra: &str) -> String {
    format!(
        r#", "attributeReleasePolicy": {{"@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy",
        "allowedAttributes": ["mail", "memberOf"]{extra}}}"#
    )
}

async fn start_fixture(fields: &str, settings: &[(&'static str, &'static str)]) -> SamlFixture {
    let metadata = sp_metadata(WIKI, "").replace("<KeyDescriptor>", UI_INFO);
    SamlFixture::with_definition(&metadata, fields, settings.to_vec()).await
}

impl SamlFixture {
    /// Sends a request, logs in if necessary, and returns the next page. Redirects go to the nodes
    /// in turn.
    async fn start_sso(&self, browser: &mut Browser, request: &AuthnRequest) -> TestResponse {
        let routers: Vec<_> = self
            .cluster
            .nodes
            .iter()
            .map(|node| &node.router)
            .rev()
            .collect();
        let path = encode_redirect(REDIRECT_SSO, request.write().text(), None, &sp_key());
        let mut response = self.get(browser, &path).await;
        if response.status.is_redirection() {
            let login = response.header("location").to_owned();
            response = browser.log_in(&self.cluster.nodes[0].router, &login).await;
        }
        follow(browser, &routers, response).await
    }

    async fn confirm_notice(&self, browser: &mut Browser, page: &TestResponse) -> TestResponse {
        let execution = page.execution();
        let digest = hidden_field(page, "<form", "shown");
        let fields = [
            ("execution", &*execution),
            ("_eventId", "proceed"),
            ("shown", digest),
        ];
        self.post(browser, "/cas/login", &fields).await
    }
}

fn is_notice(page: &TestResponse) -> bool {
    let is_notice = page.body.contains(TITLE);
    assert_ne!(is_notice, page.body.contains("SAMLResponse"), "{page:?}");
    is_notice
}

fn has_assertion(response: &TestResponse) -> bool {
    extract_response(response)
        .required_child(ASSERTION, "Assertion")
        .is_ok()
}

#[tokio::test]
async fn notice_is_shown_once_and_again_when_release_grows() {
    let fixture = start_fixture(
        &release_policy(""),
        &[NOTICE_ON, ("saml.oid_names", "true")],
    )
    .await;
    let mut jane = Browser::new();
    let page = fixture.start_sso(&mut jane, &request()).await;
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
    let mut german = Browser::new().with_header("accept-language", "de-AT");
    let german_page = fixture.start_sso(&mut german, &request()).await.body;
    for part in [
        "Unser Wiki",
        "Sammelt Notizen",
        "E-Mail-Adresse",
        "/privacy",
    ] {
        assert!(german_page.contains(part), "{part}: {german_page}");
    }

    assert!(has_assertion(
        &fixture.confirm_notice(&mut jane, &page).await
    ));
    assert!(!is_notice(
        &fixture.start_sso(&mut Browser::new(), &request()).await
    ));
    let consents = &fixture.cluster.nodes[0].sso.consents;
    let stored = consents.list_for_user(&UserName::from_stored("casuser"), &AccountId::Unknown);
    assert!(
        stored[0].attributes.iter().eq(["mail", "memberOf"]),
        "{stored:?}"
    );
    assert!(stored[0].granted_at > WallMs::ZERO && !format!("{stored:?}").contains("casuser@"));

    let persistent = AuthnRequest {
        name_id_format: Some(PERSISTENT.to_owned()),
        ..request()
    };
    let second_notice = fixture.start_sso(&mut jane, &persistent).await;
    assert!(is_notice(&second_notice) && second_notice.body.contains("User name"));
    assert!(has_assertion(
        &fixture.confirm_notice(&mut jane, &second_notice).await
    ));
    assert!(!is_notice(&fixture.start_sso(&mut jane, &request()).await));
    let actions = fixture.cluster.audit_actions(0);
    let count = |action| {
        actions
            .iter()
            .filter(|recorded| *recorded == action)
            .count()
    };
    assert_eq!(
        [count("ATTRIBUTE_NOTICE_CONFIRMED"), count("CONSENT_GIVEN")],
        [2, 0]
    );
}

#[tokio::test]
async fn definition_overrides_setting_and_empty_release_has_no_notice() {
    let with_consent_policy =
        |policy: &str| release_policy(&format!(r#", "consentPolicy": {{{policy}}}"#));
    for (fields, settings, expects_notice) in [
        (release_policy(""), &[][..], false),
        (with_consent_policy(r#""status": "TRUE""#), &[], true),
        (with_consent_policy(r#""enabled": true"#), &[], false),
        (
            with_consent_policy(r#""status": "UNDEFINED""#),
            &[NOTICE_ON],
            true,
        ),
        (
            with_consent_policy(r#""status": "FALSE""#),
            &[NOTICE_ON],
            false,
        ),
        (
            with_consent_policy(r#""enabled": false"#),
            &[NOTICE_ON],
            false,
        ),
        (String::new(), &[NOTICE_ON], false),
    ] {
        let fixture =
            SamlFixture::with_definition(&sp_metadata(WIKI, ""), &fields, settings.to_vec()).await;
        let page = fixture.start_sso(&mut Browser::new(), &request()).await;
        assert_eq!(is_notice(&page), expects_notice, "{fields} {settings:?}");
        // The metadata has no display name, so the definition's name is shown.
        assert!(page.body.contains("<strong>Wiki</strong>"), "{}", page.body);
    }
}

#[tokio::test]
async fn passive_request_skips_notice_without_confirming_it() {
    let fixture = start_fixture(&release_policy(""), &[NOTICE_ON]).await;
    let mut jane = Browser::new();
    jane.log_in(&fixture.cluster.nodes[0].router, "/cas/login")
        .await;
    let passive = AuthnRequest {
        is_passive: true,
        ..request()
    };
    assert!(has_assertion(&fixture.start_sso(&mut jane, &passive).await));
    assert!(is_notice(&fixture.start_sso(&mut jane, &request()).await));
}

#[tokio::test]
async fn force_authn_prompts_once_and_rejects_older_session() {
    let fixture = start_fixture(&release_policy(""), &[NOTICE_ON]).await;
    let (node, mut older_session) = (&fixture.cluster.nodes[0], Browser::new());
    older_session.log_in(&node.router, "/cas/login").await;
    let logged_in_at = node.handle.now();
    fixture
        .cluster
        .wait_until("the clock has advanced", || {
            node.handle.now() > logged_in_at
        })
        .await;
    let forced = AuthnRequest {
        force_authn: true,
        ..request()
    };
    let mut jane = Browser::new();
    let page = fixture.start_sso(&mut jane, &forced).await;
    assert!(is_notice(&page));
    let response = fixture.confirm_notice(&mut older_session, &page).await;
    let response = follow(&mut older_session, &[&node.router], response).await;
    assert!(response.body.contains("name=\"password\""), "{response:?}");
    assert!(has_assertion(
        &fixture.confirm_notice(&mut jane, &page).await
    ));
}

#[tokio::test]
async fn account_page_lists_and_resets_notice() {
    let fixture = start_fixture(&release_policy(""), &[NOTICE_ON]).await;
    let (router, mut jane) = (&fixture.cluster.nodes[0].router, browser());
    open_as(&mut jane, &[router], "/cas/account", CASUSER).await;
    let page = fixture.start_sso(&mut jane, &request()).await;
    fixture.confirm_notice(&mut jane, &page).await;
    let page = jane.get(router, "/cas/account").await;
    for part in ["Our &lt;wiki&gt;", "Email address, Groups", "We showed you"] {
        assert!(page.body.contains(part), "{part}: {}", page.body);
    }
    assert!(!page.body.contains("You have allowed"));
    let action = "/cas/account/take-back";
    let fields = ["token", "application"].map(|name| (name, hidden_field(&page, action, name)));
    let response = fixture.post(&mut jane, action, &fields).await;
    let page = follow(&mut jane, &[router], response).await;
    assert!(
        page.body.contains("we will show you again what"),
        "{}",
        page.body
    );
    assert!(!page.body.contains("We showed you"));
    assert!(is_notice(&fixture.start_sso(&mut jane, &request()).await));
}
