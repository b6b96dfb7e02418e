//! Tests the consent page, and the storage and revocation of consents.

use castor_sso::consents::ServiceConsent;
use castor_user::{AccountId, UserName};
use serde_json::json;

use super::fixture::{
    CASUSER, OidcFixture, Params, TestClient, assert_oauth_error, authorize_url, expect_success,
    json_str, redirect_params,
};
use crate::util::sites::{browser, follow, hidden_field, open_as};
use crate::util::{Browser, ClusterOptions, TestResponse};

/// A client that requires consent.
const DIARY: TestClient = TestClient {
    client_id: "diary",
    redirect_uri: "https://diary.example.edu/cb",
    secret: "Diary4715Secret",
};
/// A client that requires consent and has SSO disabled.
const VAULT: TestClient = TestClient {
    client_id: "vault",
    redirect_uri: "https://vault.example.edu/cb",
    secret: "Vault4716Secret",
};
const LOGIN: &str = "/cas/login";
const ACCOUNT: &str = "/cas/account";

/// Starts a node that stores consents.
async fn start_fixture() -> OidcFixture {
    let definition = json!({
        "@class": "org.apereo.cas.services.OidcRegisteredService",
        "id": 96, "name": "My <diary>", "clientId": DIARY.client_id, "clientSecret": DIARY.secret,
        "serviceId": "^https://diary\\.example\\.edu/cb$", "generateRefreshToken": true,
        "description": "Keeps secrets", "privacyUrl": "https://diary.example.edu/privacy",
        "scopes": ["openid", "profile", "email", "offline_access"],
    });
    let mut vault = definition.clone();
    for (name, value) in [
        ("id", json!(97)),
        ("clientId", json!(VAULT.client_id)),
        ("serviceId", json!("^https://vault\\.example\\.edu/cb$")),
        (
            "accessStrategy",
            json!({
                "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
                "ssoEnabled": false,
            }),
        ),
    ] {
        vault[name] = value;
    }
    let options = ClusterOptions {
        services: vec![definition.to_string().leak(), vault.to_string().leak()],
        ..ClusterOptions::default()
    };
    OidcFixture::start_with(1, options).await
}

impl OidcFixture {
    async fn authorize_diary(&self, browser: &mut Browser, extra: &[(&str, &str)]) -> TestResponse {
        self.authorize(browser, &authorize_url(DIARY, extra)).await
    }

    /// Submits the form whose `_eventId` is `event`.
    async fn submit_consent(
        &self,
        browser: &mut Browser,
        page: &TestResponse,
        event: &str,
    ) -> TestResponse {
        let (path, fields) = expect_consent_form(page, event);
        let fields: Vec<_> = fields
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .collect();
        self.post(0, browser, &path, &fields).await
    }
}

/// Asserts that `page` is the consent page. Returns the action and fields of the form for `event`.
fn expect_consent_form(page: &TestResponse, event: &str) -> (String, Params) {
    let is_consent_page = page.body.contains("Do you allow this?");
    assert!(is_consent_page, "{page:?}");
    assert!(page.denies_framing(), "{page:?}");
    let event_field = format!("name=\"_eventId\" value=\"{event}\"");
    let offset = page.body.find(&event_field).unwrap();
    let start = page.body[..offset].rfind("<form").unwrap();
    let form = page.body[start..].split("</form>").next().unwrap();
    let (_, action) = form.split_once("action=\"").unwrap();
    let action = action.split('"').next().unwrap();
    let action = action.replace("&amp;", "&");
    let action = match action.strip_prefix("login") {
        Some(query) => format!("{LOGIN}{query}"),
        None => action,
    };
    let fields = form.split("<input type=\"hidden\" name=\"").skip(1);
    let pair = |field: &str| {
        let (name, rest) = field.split_once("\" value=\"").unwrap();
        (name.to_owned(), rest.split('"').next().unwrap().to_owned())
    };
    (action, fields.map(pair).collect())
}

#[tokio::test]
async fn consent_page_lists_released_claims_and_is_shown_once() {
    let fixture = start_fixture().await;
    let mut jane = Browser::new();
    let first = jane
        .get(fixture.router(0), &authorize_url(DIARY, &[]))
        .await;
    let response = jane
        .log_in(fixture.router(0), first.header("location"))
        .await;
    let page = follow(&mut jane, &[fixture.router(0)], response).await;
    for part in [
        "My &lt;diary&gt;",
        ">https://diary.example.edu<",
        "Keeps secrets",
        "https://diary.example.edu/privacy",
        "Email address",
        "casuser@example.edu",
        "User name",
    ] {
        assert!(page.body.contains(part), "{part}: {}", page.body);
    }
    assert!(!page.body.contains("ssn") && !page.body.contains("staff"));

    let declined = fixture.submit_consent(&mut jane, &page, "refuse").await;
    let params = redirect_params(&declined, DIARY);
    assert_eq!(
        (&*params["error"], &*params["state"]),
        ("access_denied", "a b&c")
    );

    let page = fixture.authorize_diary(&mut jane, &[]).await;
    let accepted = fixture.submit_consent(&mut jane, &page, "proceed").await;
    let code = &redirect_params(&accepted, DIARY)["code"];
    let tokens = expect_success(&fixture.redeem(0, DIARY, code, &[]).await);
    let claims = fixture.verify_id_token(0, &tokens).await;
    assert_eq!(claims["email"], "casuser@example.edu");

    // The consent also applies in another browser and to fewer scopes.
    let mut other_browser = Browser::new();
    other_browser.log_in(fixture.router(0), LOGIN).await;
    for extra in [&[][..], &[("scope", "openid")], &[("prompt", "none")]] {
        let response = fixture.authorize_diary(&mut other_browser, extra).await;
        assert!(
            redirect_params(&response, DIARY).contains_key("code"),
            "{extra:?}"
        );
    }
    for (extra, is_offline) in [
        (("scope", "openid email profile"), false),
        (("scope", "openid email offline_access"), true),
        (("prompt", "consent"), false),
    ] {
        let page = fixture.authorize_diary(&mut other_browser, &[extra]).await;
        expect_consent_form(&page, "proceed");
        let mentions_offline = page.body.contains("also when you have signed out");
        assert_eq!(mentions_offline, is_offline, "{extra:?}");
    }
    let actions = fixture.cluster.audit_actions(0);
    for action in ["CONSENT_DECLINED", "CONSENT_GIVEN"] {
        let times = actions
            .iter()
            .filter(|recorded| *recorded == action)
            .count();
        assert_eq!(times, 1, "{action}");
    }
}

#[tokio::test]
async fn individually_requested_claim_needs_consent() {
    let fixture = start_fixture().await;
    let mut jane = Browser::new();
    jane.log_in(fixture.router(0), LOGIN).await;
    let page = fixture
        .authorize_diary(&mut jane, &[("scope", "openid")])
        .await;
    redirect_params(
        &fixture.submit_consent(&mut jane, &page, "proceed").await,
        DIARY,
    );
    let claims = ("claims", r#"{"userinfo": {"email": null}}"#);
    let page = fixture
        .authorize_diary(&mut jane, &[("scope", "openid"), claims])
        .await;
    assert!(page.body.contains("casuser@example.edu"), "{page:?}");
}

#[tokio::test]
async fn browser_without_cookies_gets_explanation() {
    let fixture = start_fixture().await;
    let (router, message) = (fixture.router(0), "allow cookies for this site");
    let mut jane = Browser::new();
    let first = jane.get(router, &authorize_url(DIARY, &[])).await;
    let login = first.header("location");
    assert!(!jane.get(router, login).await.body.contains(message));
    let response = jane.log_in(router, login).await;
    let mut cookieless = Browser::new();
    let login_page = cookieless.get(router, response.header("location")).await;
    assert!(login_page.body.contains(message), "{}", login_page.body);
    assert!(login_page.body.contains("name=\"password\""));
    let consent_page = follow(&mut jane, &[router], response).await;
    let login_page = fixture
        .submit_consent(&mut cookieless, &consent_page, "proceed")
        .await;
    assert!(login_page.body.contains(message), "{}", login_page.body);
}

#[tokio::test]
async fn prompt_none_without_consent_returns_consent_required() {
    let fixture = start_fixture().await;
    let mut jane = Browser::new();
    jane.log_in(fixture.router(0), LOGIN).await;
    let response = fixture
        .authorize_diary(&mut jane, &[("prompt", "none")])
        .await;
    assert_eq!(
        redirect_params(&response, DIARY)["error"],
        "consent_required"
    );
}

#[tokio::test]
async fn consent_is_bound_to_origin_and_displayed_claims() {
    let fixture = start_fixture().await;
    let mut jane = Browser::new();
    jane.log_in(fixture.router(0), LOGIN).await;
    let narrow = fixture
        .authorize_diary(&mut jane, &[("scope", "openid")])
        .await;
    let wide = fixture.authorize_diary(&mut jane, &[]).await;
    let (path, mut fields) = expect_consent_form(&wide, "proceed");
    let (_, narrow_fields) = expect_consent_form(&narrow, "proceed");
    let send = async |browser: &mut Browser, fields: &Params| {
        let fields: Vec<_> = fields
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .collect();
        fixture.post(0, browser, &path, &fields).await
    };
    let mut cross_site = Browser::new().with_header("sec-fetch-site", "cross-site");
    cross_site.cookies.clone_from(&jane.cookies);
    let page = send(&mut cross_site, &fields).await;
    assert_eq!(page.status, 403);
    expect_consent_form(&page, "proceed");

    let original = fields.insert("shown".to_owned(), narrow_fields["shown"].clone());
    expect_consent_form(&send(&mut jane, &fields).await, "proceed");
    fields.remove("shown");
    expect_consent_form(&send(&mut jane, &fields).await, "proceed");
    fields.insert("shown".to_owned(), original.unwrap());
    let response = send(&mut jane, &fields).await;
    assert!(redirect_params(&response, DIARY).contains_key("code"));
}

#[tokio::test]
async fn forced_login_with_consent_prompts_for_password_once() {
    let fixture = start_fixture().await;
    for (client, extra) in [
        (DIARY, ("prompt", "login consent")),
        (DIARY, ("max_age", "0")),
        (VAULT, ("prompt", "")),
    ] {
        let mut jane = Browser::new();
        if client.client_id == DIARY.client_id {
            jane.log_in(fixture.router(0), LOGIN).await;
            fixture.wait_for_next_second().await;
        }
        let first = jane
            .get(fixture.router(0), &authorize_url(client, &[extra]))
            .await;
        let login = first.header("location").to_owned();
        let response = jane.log_in(fixture.router(0), &login).await;
        let page = follow(&mut jane, &[fixture.router(0)], response).await;
        let response = fixture.submit_consent(&mut jane, &page, "proceed").await;
        assert!(
            redirect_params(&response, client).contains_key("code"),
            "{extra:?}"
        );
        let consents = &fixture.cluster.nodes[0].sso.consents;
        consents
            .delete_all(&UserName::from_stored("casuser"))
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn consent_page_replaces_warn_page() {
    let fixture = start_fixture().await;
    let mut jane = Browser::new();
    jane.log_in(fixture.router(0), LOGIN).await;
    let warn_cookie = ("CASPRIVACY".to_owned(), "true".to_owned());
    jane.cookies.extend([warn_cookie]);
    let page = fixture.authorize_diary(&mut jane, &[]).await;
    let response = fixture.submit_consent(&mut jane, &page, "proceed").await;
    assert!(redirect_params(&response, DIARY).contains_key("code"));
    let page = fixture.authorize_diary(&mut jane, &[]).await;
    assert!(page.body.contains("Continue to this application?"));
}

#[tokio::test]
async fn consent_can_be_disabled_globally() {
    let fixture = start_fixture().await;
    let node = &fixture.cluster.nodes[0];
    node.apply_settings(&[("oidc.ask_consent", "false")]).await;
    let mut jane = Browser::new();
    let params = fixture.log_in(&mut jane, DIARY, &[]).await;
    assert!(params.contains_key("code"));
}

#[tokio::test]
async fn consent_is_listed_and_revocable_on_account_page() {
    let fixture = start_fixture().await;
    let mut jane = browser();
    open_as(&mut jane, &[fixture.router(0)], ACCOUNT, CASUSER).await;
    let page = fixture.authorize_diary(&mut jane, &[]).await;
    let response = fixture.submit_consent(&mut jane, &page, "proceed").await;
    let code = &redirect_params(&response, DIARY)["code"];
    let tokens = expect_success(&fixture.redeem(0, DIARY, code, &[]).await);
    let token = json_str(&tokens, "access_token");
    expect_success(&fixture.userinfo(0, token).await);

    let page = jane.get(fixture.router(0), ACCOUNT).await;
    for part in ["My &lt;diary&gt;", "Email address, User name", "Revoke"] {
        assert!(page.body.contains(part), "{part}: {}", page.body);
    }
    let action = format!("{ACCOUNT}/take-back");
    let csrf_token = hidden_field(&page, &action, "token").to_owned();
    let fields = [("token", &*csrf_token), ("application", DIARY.client_id)];
    let response = fixture.post(0, &mut jane, &action, &fields).await;
    let page = follow(&mut jane, &[fixture.router(0)], response).await;
    assert!(page.body.contains("has to ask you again"), "{}", page.body);
    assert!(!page.body.contains("Revoke"));
    assert_oauth_error(&fixture.userinfo(0, token).await, 401, "invalid_token");
    expect_consent_form(&fixture.authorize_diary(&mut jane, &[]).await, "proceed");
}

#[tokio::test]
async fn reassigned_name_does_not_inherit_consents() {
    let fixture = start_fixture().await;
    let consents = &fixture.cluster.nodes[0].sso.consents;
    let [first, next] = ["1", "2"].map(|id| AccountId::new("campus", id));
    let consent = |client_id: &str| ServiceConsent {
        service: client_id.to_owned(),
        ..ServiceConsent::default()
    };
    consents
        .grant(&UserName::from_stored("jdoe"), &first, consent("wiki"))
        .await
        .unwrap();
    assert_eq!(
        consents.list_for_user(&UserName::from_stored("JDoe"), &first),
        [consent("wiki")]
    );
    assert_eq!(
        consents.list_for_user(&UserName::from_stored("jdoe"), &next),
        []
    );
    consents
        .grant(&UserName::from_stored("jdoe"), &next, consent("notes"))
        .await
        .unwrap();
    assert_eq!(
        consents.list_for_user(&UserName::from_stored("jdoe"), &next),
        [consent("notes")]
    );
    assert_eq!(
        consents.list_for_user(&UserName::from_stored("jdoe"), &first),
        []
    );
}

#[tokio::test]
async fn login_hint_and_ui_locales_are_applied() {
    let fixture = start_fixture().await;
    let hints = [("login_hint", "jane\"><b>"), ("ui_locales", "xx de-AT en")];
    let page = fixture.authorize_diary(&mut Browser::new(), &hints).await;
    assert!(page.body.contains("<html lang=\"de\""), "{}", page.body);
    let name = "value=\"jane&quot;&gt;&lt;b&gt;\"";
    assert!(page.body.contains(name), "{}", page.body);
    let hints = [("login_hint", &*"a".repeat(300))];
    let page = fixture.authorize_diary(&mut Browser::new(), &hints).await;
    assert!(!page.body.contains("aaaa"));
}
