//! What people are asked before an application learns anything about them, and what becomes of their answers.

use castor_sso::consents::Allowed;
use castor_user::{AccountId, UserName};
use serde_json::json;

use super::application::{App, CASUSER, Fields, Stage, carried, granted, refused, request, text};
use crate::util::sites::{browser, follow, hidden, open_as};
use crate::util::{Answer, Browser, Options};

/// Its definition does not say that nobody is asked.
const DIARY: App = App {
    client_id: "diary",
    redirect_uri: "https://diary.example.edu/cb",
    secret: "Diary4715Secret",
};
/// The same, and it wants the password each time.
const VAULT: App = App {
    client_id: "vault",
    redirect_uri: "https://vault.example.edu/cb",
    secret: "Vault4716Secret",
};
const LOGIN: &str = "/cas/login";
const ACCOUNT: &str = "/cas/account";

/// A node that remembers answers.
async fn stage() -> Stage {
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
    let options = Options {
        services: vec![definition.to_string().leak(), vault.to_string().leak()],
        documents: true,
        ..Options::default()
    };
    Stage::with(1, options).await
}

impl Stage {
    /// What somebody sees who has a session.
    async fn visit(&self, browser: &mut Browser, more: &[(&str, &str)]) -> Answer {
        self.ask(browser, &request(DIARY, more)).await
    }

    /// Sends the form of the page with this event.
    async fn reply(&self, browser: &mut Browser, page: &Answer, event: &str) -> Answer {
        let (path, fields) = form(page, event);
        let fields: Vec<_> = fields.iter().map(|(a, b)| (&**a, &**b)).collect();
        self.post(0, browser, &path, &fields).await
    }
}

/// Where a form goes, and its fields.
fn form(page: &Answer, event: &str) -> (String, Fields) {
    let is_asked = page.body.contains("Do you allow this?");
    assert!(is_asked, "{page:?}");
    assert!(page.refuses_frames(), "{page:?}");
    let end = format!("name=\"_eventId\" value=\"{event}\"");
    let at = page.body.find(&end).unwrap();
    let start = page.body[..at].rfind("<form").unwrap();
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
async fn a_person_sees_what_really_goes_there_and_is_asked_once() {
    let stage = stage().await;
    let mut jane = Browser::new();
    let first = jane.get(stage.router(0), &request(DIARY, &[])).await;
    let answer = jane
        .sign_in(stage.router(0), first.header("location"))
        .await;
    let page = follow(&mut jane, &[stage.router(0)], answer).await;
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

    let no = stage.reply(&mut jane, &page, "refuse").await;
    let back = carried(&no, DIARY);
    assert_eq!(
        (&*back["error"], &*back["state"]),
        ("access_denied", "a b&c")
    );

    let page = stage.visit(&mut jane, &[]).await;
    let yes = stage.reply(&mut jane, &page, "proceed").await;
    let code = &carried(&yes, DIARY)["code"];
    let tokens = granted(&stage.redeem(0, DIARY, code, &[]).await);
    let claims = stage.verified(0, &tokens).await;
    assert_eq!(claims["email"], "casuser@example.edu");

    // In another browser, and with a scope less.
    let mut elsewhere = Browser::new();
    elsewhere.sign_in(stage.router(0), LOGIN).await;
    for more in [&[][..], &[("scope", "openid")], &[("prompt", "none")]] {
        let answer = stage.visit(&mut elsewhere, more).await;
        assert!(carried(&answer, DIARY).contains_key("code"), "{more:?}");
    }
    for (more, lasts) in [
        (("scope", "openid email profile"), false),
        (("scope", "openid email offline_access"), true),
        (("prompt", "consent"), false),
    ] {
        let page = stage.visit(&mut elsewhere, &[more]).await;
        form(&page, "proceed");
        let says = page.body.contains("also when you have signed out");
        assert_eq!(says, lasts, "{more:?}");
    }
    let actions = stage.cluster.actions(0);
    for action in ["CONSENT_DECLINED", "CONSENT_GIVEN"] {
        let times = actions.iter().filter(|one| *one == action).count();
        assert_eq!(times, 1, "{action}");
    }
}

#[tokio::test]
async fn a_single_claim_is_shown_like_those_of_a_scope() {
    let stage = stage().await;
    let mut jane = Browser::new();
    jane.sign_in(stage.router(0), LOGIN).await;
    let page = stage.visit(&mut jane, &[("scope", "openid")]).await;
    carried(&stage.reply(&mut jane, &page, "proceed").await, DIARY);
    let claims = ("claims", r#"{"userinfo": {"email": null}}"#);
    let page = stage.visit(&mut jane, &[("scope", "openid"), claims]).await;
    assert!(page.body.contains("casuser@example.edu"), "{page:?}");
}

#[tokio::test]
async fn a_browser_without_cookies_is_told_why_it_sees_the_login_page_again() {
    let stage = stage().await;
    let (router, says) = (stage.router(0), "allow cookies for this site");
    let mut jane = Browser::new();
    let first = jane.get(router, &request(DIARY, &[])).await;
    let login = first.header("location");
    assert!(!jane.get(router, login).await.body.contains(says));
    let answer = jane.sign_in(router, login).await;
    let mut forgetful = Browser::new();
    let again = forgetful.get(router, answer.header("location")).await;
    assert!(again.body.contains(says), "{}", again.body);
    assert!(again.body.contains("name=\"password\""));
    let question = follow(&mut jane, &[router], answer).await;
    let again = stage.reply(&mut forgetful, &question, "proceed").await;
    assert!(again.body.contains(says), "{}", again.body);
}

#[tokio::test]
async fn without_an_answer_a_passive_request_brings_an_error() {
    let stage = stage().await;
    let mut jane = Browser::new();
    jane.sign_in(stage.router(0), LOGIN).await;
    let answer = stage.visit(&mut jane, &[("prompt", "none")]).await;
    assert_eq!(carried(&answer, DIARY)["error"], "consent_required");
}

#[tokio::test]
async fn only_the_page_itself_can_give_consent_and_only_for_what_it_showed() {
    let stage = stage().await;
    let mut jane = Browser::new();
    jane.sign_in(stage.router(0), LOGIN).await;
    let less = stage.visit(&mut jane, &[("scope", "openid")]).await;
    let more = stage.visit(&mut jane, &[]).await;
    let (path, mut fields) = form(&more, "proceed");
    let (_, seen) = form(&less, "proceed");
    let send = async |browser: &mut Browser, fields: &Fields| {
        let fields: Vec<_> = fields.iter().map(|(a, b)| (&**a, &**b)).collect();
        stage.post(0, browser, &path, &fields).await
    };
    let mut elsewhere = Browser::new().with("sec-fetch-site", "cross-site");
    elsewhere.cookies.clone_from(&jane.cookies);
    let page = send(&mut elsewhere, &fields).await;
    assert_eq!(page.status, 403);
    form(&page, "proceed");

    let shown = fields.insert("shown".to_owned(), seen["shown"].clone());
    form(&send(&mut jane, &fields).await, "proceed");
    fields.remove("shown");
    form(&send(&mut jane, &fields).await, "proceed");
    fields.insert("shown".to_owned(), shown.unwrap());
    let answer = send(&mut jane, &fields).await;
    assert!(carried(&answer, DIARY).contains_key("code"));
}

#[tokio::test]
async fn who_types_the_password_for_an_application_types_it_once() {
    let stage = stage().await;
    for (app, more) in [
        (DIARY, ("prompt", "login consent")),
        (DIARY, ("max_age", "0")),
        (VAULT, ("prompt", "")),
    ] {
        let mut jane = Browser::new();
        if app.client_id == DIARY.client_id {
            jane.sign_in(stage.router(0), LOGIN).await;
            stage.next_second().await;
        }
        let first = jane.get(stage.router(0), &request(app, &[more])).await;
        let login = first.header("location").to_owned();
        let answer = jane.sign_in(stage.router(0), &login).await;
        let page = follow(&mut jane, &[stage.router(0)], answer).await;
        let answer = stage.reply(&mut jane, &page, "proceed").await;
        assert!(carried(&answer, app).contains_key("code"), "{more:?}");
        let forget = stage.cluster.nodes[0].sso.consents.as_ref().unwrap();
        forget
            .forget(&UserName::from_stored("casuser"))
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn who_wants_to_be_asked_anyway_sees_one_page() {
    let stage = stage().await;
    let mut jane = Browser::new();
    jane.sign_in(stage.router(0), LOGIN).await;
    let wish = ("CASPRIVACY".to_owned(), "true".to_owned());
    jane.cookies.extend([wish]);
    let page = stage.visit(&mut jane, &[]).await;
    let answer = stage.reply(&mut jane, &page, "proceed").await;
    assert!(carried(&answer, DIARY).contains_key("code"));
    let page = stage.visit(&mut jane, &[]).await;
    assert!(page.body.contains("Continue to this application?"));
}

#[tokio::test]
async fn an_institution_can_ask_nobody() {
    let stage = stage().await;
    let node = &stage.cluster.nodes[0];
    node.share(&[("oidc.ask_consent", "false")]).await;
    let mut jane = Browser::new();
    let back = stage.sign_in(&mut jane, DIARY, &[]).await;
    assert!(back.contains_key("code"));
}

#[tokio::test]
async fn what_was_allowed_is_on_the_page_of_the_account_and_can_be_taken_back() {
    let stage = stage().await;
    let mut jane = browser();
    open_as(&mut jane, &[stage.router(0)], ACCOUNT, CASUSER).await;
    let page = stage.visit(&mut jane, &[]).await;
    let answer = stage.reply(&mut jane, &page, "proceed").await;
    let code = &carried(&answer, DIARY)["code"];
    let tokens = granted(&stage.redeem(0, DIARY, code, &[]).await);
    let token = text(&tokens, "access_token");
    granted(&stage.userinfo(0, token).await);

    let page = jane.get(stage.router(0), ACCOUNT).await;
    for part in ["My &lt;diary&gt;", "Email address, User name", "Take back"] {
        assert!(page.body.contains(part), "{part}: {}", page.body);
    }
    let place = format!("{ACCOUNT}/take-back");
    let token_of_form = hidden(&page, &place, "token").to_owned();
    let fields = [("token", &*token_of_form), ("application", DIARY.client_id)];
    let answer = stage.post(0, &mut jane, &place, &fields).await;
    let page = follow(&mut jane, &[stage.router(0)], answer).await;
    assert!(page.body.contains("has to ask you again"), "{}", page.body);
    assert!(!page.body.contains("Take back"));
    refused(&stage.userinfo(0, token).await, 401, "invalid_token");
    form(&stage.visit(&mut jane, &[]).await, "proceed");
}

#[tokio::test]
async fn who_gets_the_name_of_somebody_else_does_not_get_their_answers() {
    let stage = stage().await;
    let consents = stage.cluster.nodes[0].sso.consents.as_ref().unwrap();
    let [first, next] = ["1", "2"].map(|id| AccountId::new("campus", id));
    let allowed = |application: &str| Allowed {
        application: application.to_owned(),
        ..Allowed::default()
    };
    consents
        .allow(&UserName::from_stored("jdoe"), &first, allowed("wiki"))
        .await
        .unwrap();
    assert_eq!(
        consents.of(&UserName::from_stored("JDoe"), &first),
        [allowed("wiki")]
    );
    assert_eq!(consents.of(&UserName::from_stored("jdoe"), &next), []);
    consents
        .allow(&UserName::from_stored("jdoe"), &next, allowed("notes"))
        .await
        .unwrap();
    assert_eq!(
        consents.of(&UserName::from_stored("jdoe"), &next),
        [allowed("notes")]
    );
    assert_eq!(consents.of(&UserName::from_stored("jdoe"), &first), []);
}

#[tokio::test]
async fn an_application_can_fill_in_the_name_and_choose_the_language() {
    let stage = stage().await;
    let wishes = [("login_hint", "jane\"><b>"), ("ui_locales", "xx de-AT en")];
    let page = stage.visit(&mut Browser::new(), &wishes).await;
    assert!(page.body.contains("<html lang=\"de\""), "{}", page.body);
    let name = "value=\"jane&quot;&gt;&lt;b&gt;\"";
    assert!(page.body.contains(name), "{}", page.body);
    let wishes = [("login_hint", &*"a".repeat(300))];
    let page = stage.visit(&mut Browser::new(), &wishes).await;
    assert!(!page.body.contains("aaaa"));
}
