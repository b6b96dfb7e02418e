//! Applications that sign people out, and are told of it.

use castor_oidc::jws::{Kind, verify};
use castor_web::form::encode;
use serde_json::json;

use super::application::{
    CASUSER, FRAMED, FRAMED_LOGOUT, ISSUER, JANE, NOTES, Stage, WIKI, carried, forgeries, granted,
    request, text,
};
use crate::util::application::Application;
use crate::util::sites::browser;
use crate::util::{Answer, Browser, Options};

const LOGOUT: &str = "/cas/oidc/oidcLogout";
const HINT: &str = "id_token_hint";
const RETURN: &str = "post_logout_redirect_uri";
const OWN: (&str, &str) = (RETURN, NOTES.redirect_uri);
const STATE: (&str, &str) = ("state", "x");

impl Stage {
    /// A browser with a session, and the `id_token` that [`NOTES`] has got there.
    async fn at_notes(&self) -> (Browser, String) {
        let mut browser = browser();
        let tokens = self.tokens_of((&mut browser, CASUSER), NOTES, &[]).await;
        (browser, text(&tokens, "id_token").to_owned())
    }

    async fn log_out(&self, browser: &mut Browser, wish: &[(&str, &str)]) -> Answer {
        let pairs = wish.iter().map(|(a, b)| format!("{a}={}", encode(b)));
        let path = format!("{LOGOUT}?{}", pairs.collect::<Vec<_>>().join("&"));
        browser.get(self.router(0), &path).await
    }

    /// Asserts that the page asks and that nothing has happened yet, and says yes.
    async fn confirm(&self, browser: &mut Browser, page: &Answer) -> Answer {
        assert!(page.body.contains("<h1>Sign out?</h1>"), "{page:?}");
        assert!(page.refuses_frames());
        assert!(self.has_session(browser).await);
        let (_, action) = page.body.split_once("method=\"post\" action=\"").unwrap();
        let action = action.split('"').next().unwrap();
        let action = action.replace("&amp;", "&").replace("&#x2f;", "/");
        let answer = self.post(0, browser, &action, &[]).await;
        assert!(!self.has_session(browser).await);
        answer
    }

    async fn has_session(&self, browser: &mut Browser) -> bool {
        let passive = request(NOTES, &[("prompt", "none")]);
        carried(&self.ask(browser, &passive).await, NOTES).contains_key("code")
    }
}

#[track_caller]
fn stays_here(answer: &Answer) {
    assert!(answer.body.contains("You are signed out"), "{answer:?}");
    assert!(!answer.body.contains("id=\"continue\""), "{answer:?}");
}

#[tokio::test]
async fn an_application_signs_somebody_out_and_gets_the_browser_back() {
    let stage = Stage::start(1).await;
    for (more, query) in [(STATE, "?state=x"), (("client_id", "notes"), "")] {
        let mut browser = Browser::new();
        let tokens = stage.tokens_of((&mut browser, CASUSER), NOTES, &[]).await;
        let wish = [(HINT, text(&tokens, "id_token")), OWN, more];
        // The second time there is no session.
        for _ in 0..2 {
            let answer = stage.log_out(&mut browser, &wish).await;
            assert_eq!(answer.header("location"), format!("{}{query}", OWN.1));
            stage.are_dead(&tokens).await;
            assert!(!stage.has_session(&mut browser).await);
        }
    }
    let (mut browser, hint) = stage.at_notes().await;
    stays_here(&stage.log_out(&mut browser, &[(HINT, &hint), STATE]).await);
    assert!(!stage.has_session(&mut browser).await);
}

#[tokio::test]
async fn a_hint_from_before_the_last_password_is_good() {
    let stage = Stage::start(1).await;
    let (mut browser, hint) = stage.at_notes().await;
    let again = [("prompt", "login")];
    stage.sign_in(&mut browser, NOTES, &again).await;
    let answer = stage.log_out(&mut browser, &[(HINT, &hint), OWN]).await;
    assert_eq!(answer.header("location"), OWN.1);
}

#[tokio::test]
async fn a_form_from_another_site_signs_out_although_it_comes_without_cookies() {
    let stage = Stage::start(1).await;
    let (mut browser, hint) = stage.at_notes().await;
    let wish = [(HINT, &*hint), OWN, STATE];
    let answer = stage.post(0, &mut Browser::new(), LOGOUT, &wish).await;
    let again = answer.header("location");
    assert!(again.starts_with(LOGOUT), "{answer:?}");
    let answer = browser.get(stage.router(0), again).await;
    assert_eq!(answer.header("location"), format!("{}?state=x", OWN.1));
    assert!(!stage.has_session(&mut browser).await);
}

#[tokio::test]
async fn without_a_hint_people_are_asked() {
    let stage = Stage::start(1).await;
    for wish in [&[][..], &[STATE], &[OWN, STATE]] {
        let (mut browser, _) = stage.at_notes().await;
        let page = stage.log_out(&mut browser, wish).await;
        stays_here(&stage.confirm(&mut browser, &page).await);
    }
    let (mut browser, _) = stage.at_notes().await;
    let german = stage.log_out(&mut browser, &[("ui_locales", "de")]).await;
    assert!(german.body.contains("<h1>Abmelden?</h1>"), "{german:?}");
}

#[tokio::test]
async fn who_was_asked_returns_to_an_application_that_names_itself() {
    let stage = Stage::start(1).await;
    let others = stage.tokens_of((&mut browser(), JANE), NOTES, &[]).await;
    for name in [("client_id", "notes"), (HINT, text(&others, "id_token"))] {
        let (mut browser, _) = stage.at_notes().await;
        let page = stage.log_out(&mut browser, &[name, OWN, STATE]).await;
        let policy = page.header("content-security-policy");
        assert!(!policy.contains("form-action"), "{page:?}");
        let answer = stage.confirm(&mut browser, &page).await;
        assert_eq!(answer.header("location"), format!("{}?state=x", OWN.1));
    }
}

#[tokio::test]
async fn after_a_mistake_people_are_asked_and_go_nowhere() {
    let stage = Stage::start(1).await;
    let (_, hint) = stage.at_notes().await;
    let longer = format!("{}?foo=bar", OWN.1);
    let foreign = [
        "https://evil.example/",
        "https://notes.example.edu.evil.example/cb",
        WIKI.redirect_uri,
        &longer,
    ];
    let forged = forgeries(&hint, Kind::IdToken, &stage.keys(0).await[0]);
    let forged = forged.iter().map(|forged| (&**forged, OWN.1, "notes"));
    let foreign = foreign.into_iter().map(|uri| (&*hint, uri, "notes"));
    for (hint, uri, client) in forged.chain(foreign).chain([(&*hint, OWN.1, "wiki")]) {
        let wish = [(HINT, hint), (RETURN, uri), ("client_id", client)];
        let (mut browser, _) = stage.at_notes().await;
        let page = stage.log_out(&mut browser, &wish).await;
        assert!(!page.body.contains("evil"), "{page:?}");
        stays_here(&stage.confirm(&mut browser, &page).await);
        let without_session = stage.log_out(&mut browser, &wish).await;
        assert_eq!(without_session.status, 200, "{without_session:?}");
    }
}

#[tokio::test]
async fn the_application_that_asked_gets_a_logout_token_too() {
    let listener = Application::start().await;
    let definition = json!({
        "@class": "org.apereo.cas.services.OidcRegisteredService",
        "id": 90, "name": "Notes", "clientId": NOTES.client_id, "clientSecret": NOTES.secret,
        "serviceId": NOTES.redirect_uri, "logoutUrl": listener.url("/out"), "bypassApprovalPrompt": true,
    });
    let options = Options {
        services: vec![definition.to_string().leak()],
        ..Options::default()
    };
    let stage = Stage::with(1, options).await;
    let keys = stage.keys(0).await;
    let (mut browser, hint) = stage.at_notes().await;
    stage.log_out(&mut browser, &[(HINT, &hint), OWN]).await;
    let tokens = || listener.posted("logout_token");
    stage.cluster.until("a token", || tokens().len() == 1).await;
    let token = &tokens()[0];
    let told = verify(token, Kind::LogoutToken, &keys).unwrap();
    let (told, before) = (told.all(), verify(&hint, Kind::IdToken, &keys).unwrap());
    for same in ["iss", "aud", "sid", "sub"] {
        assert_eq!(told.get(same), Some(&before.all()[same]), "{same}");
    }
    let event = "http://schemas.openid.net/event/backchannel-logout";
    assert_eq!(told["events"], json!({ event: {} }));
    assert!(told["iat"].as_u64().unwrap() < told["exp"].as_u64().unwrap());
    assert!(told["jti"].is_string() && !told.contains_key("nonce"));

    // It is no hint. After the question, the application is told as well.
    let (mut browser, _) = stage.at_notes().await;
    let page = stage.log_out(&mut browser, &[(HINT, token), OWN]).await;
    stays_here(&stage.confirm(&mut browser, &page).await);
    let (mut browser, _) = stage.at_notes().await;
    let wish = [("client_id", "notes"), OWN];
    let page = stage.log_out(&mut browser, &wish).await;
    stage.confirm(&mut browser, &page).await;
    stage.cluster.until("tokens", || tokens().len() >= 3).await;
}

#[tokio::test]
async fn the_browser_tells_an_application_that_wants_it_so() {
    let stage = Stage::start(1).await;
    let mut browser = Browser::new();
    let back = stage.sign_in(&mut browser, FRAMED, &[]).await;
    let tokens = granted(&stage.redeem(0, FRAMED, &back["code"], &[]).await);
    let session = stage.verified(0, &tokens).await["sid"].clone();
    let wish = [
        (HINT, text(&tokens, "id_token")),
        (RETURN, FRAMED.redirect_uri),
    ];
    let page = stage.log_out(&mut browser, &wish).await;
    let onward = format!("id=\"continue\" href=\"{}\"", FRAMED.redirect_uri);
    let plain = page.body.replace("&#x2f;", "/");
    assert!(plain.contains(&onward), "{plain}");
    assert!(!stage.has_session(&mut browser).await);
    let policy = page.header("content-security-policy");
    assert!(
        policy.contains("; frame-src https://framed.example.edu;"),
        "{policy}"
    );
    let (_, frame) = page
        .body
        .split_once("<iframe class=\"tell\" src=\"")
        .unwrap();
    let (url, _) = frame.split_once('"').unwrap();
    let url = url.replace("&amp;", "&").replace("&#x2f;", "/");
    let session = session.as_str().unwrap();
    assert_eq!(
        url,
        format!("{FRAMED_LOGOUT}&iss={}&sid={session}", encode(ISSUER))
    );
}
