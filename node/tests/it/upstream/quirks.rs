//! What real IdPs do beside the standard flow.

use castor_oidc::jws::Kind;
use serde_json::json;

use super::stage::*;
use crate::util::{Answer, Browser, Options};

const A: (&str, &str) = ("a", LOGIN);
const NAMES: &str = r#"attributes = { given_name = "givenName" }"#;

/// Returns from the IdP with an error.
async fn fail(stage: &Stage, browser: &mut Browser, away: &Answer, error: &str) -> Answer {
    let state = parameter(away, "state").unwrap();
    browser
        .get(
            stage.node(0),
            &format!("/cas/login/a?{error}&state={state}"),
        )
        .await
}

#[tokio::test]
async fn a_failed_userinfo_costs_only_its_claims() {
    let rule = json!({ "accessStrategy": { "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy", "rejectedAttributes": { "givenName": ["Eve"] } } });
    let options = Options {
        services: vec![definition(41, "picky", rule)],
        ..Options::default()
    };
    let stage = Stage::start(1, &[oidc("a", &format!("{ACCOUNTS}, {NAMES}"))], options).await;
    // 0 never answers.
    for status in [401, 500, 0] {
        stage.will_answer("/a/userinfo", status, "");
        let mut browser = Browser::new();
        let back = stage
            .sign_in(&mut browser, A, json!({ "upn": "casuser@example.edu" }))
            .await;
        assert_eq!(stage.user(&back).await, "casuser", "{status}");
        assert_eq!(
            browser
                .get(stage.node(0), &login_for("picky"))
                .await
                .ticket(),
            None
        );
    }
    assert!(
        stage
            .cluster
            .audit_text(0)
            .contains("accepted, without givenName: userinfo: the response is 401")
    );
    stage.will_answer("/a/userinfo", 401, "");
    assert_refused(
        &stage.sign_in(&mut Browser::new(), A, json!({})).await,
        "did not work",
    );
}

#[tokio::test]
async fn signed_userinfo_is_read_if_it_is_for_this_client() {
    let stage = Stage::with(&[oidc("a", &format!("{STRANGERS}, {NAMES}"))]).await;
    for (audience, is_read) in [("castor", true), ("other", false)] {
        stage.will_answer(
            "/a/userinfo",
            200,
            stage.token(
                "a",
                Kind::IdToken,
                &json!({ "given_name": "Ada", "aud": audience }),
            ),
        );
        let back = stage.sign_in(&mut Browser::new(), A, json!({})).await;
        assert_eq!(
            stage.validated(&back).await.contains("<cas:givenName>Ada<"),
            is_read
        );
    }
}

#[tokio::test]
async fn client_authentication_and_discovery_url_can_be_set() {
    let keys = r#"client_authentication = "client_secret_basic", discovery_url = "{url}/own?appid=castor", client_id"#;
    let stage = Stage::with(&[oidc("a", STRANGERS).replace("client_id", keys)]).await;
    stage.will_answer("/own", 200, discovery(&stage.url, "a"));
    assert_eq!(
        stage
            .user(&stage.sign_in(&mut Browser::new(), A, json!({})).await)
            .await,
        "a:4711"
    );
    assert_eq!(stage.asked("/own")[0], "appid=castor");
    assert!(!stage.asked("/a/token")[0].contains("client_secret"));
}

#[tokio::test]
async fn domains_are_those_of_hd_if_the_name_has_none() {
    let stage = Stage::with(&[oidc(
        "a",
        &format!(r#"{STRANGERS}, domains = ["example.edu"]"#),
    )])
    .await;
    let back = stage
        .sign_in(&mut Browser::new(), A, json!({ "hd": "example.edu" }))
        .await;
    assert_eq!(stage.user(&back).await, "a:4711");
    for claims in [
        json!({}),
        json!({ "hd": "example.org" }),
        json!({ "hd": "example.edu", "sub": "ada@example.org" }),
    ] {
        assert_refused(
            &stage.sign_in(&mut Browser::new(), A, claims).await,
            "cannot be used here",
        );
    }
}

#[tokio::test]
async fn an_expired_tab_starts_again_once() {
    const EXPIRED: &str = "error=temporarily_unavailable&error_description=authentication_expired";
    let stage = Stage::with(&[oidc("a", STRANGERS)]).await;
    for expires_again in [false, true] {
        let mut browser = Browser::new();
        let away = stage.leave(&mut browser, "a", LOGIN).await;
        let again = fail(&stage, &mut browser, &away, EXPIRED).await;
        if expires_again {
            assert_refused(
                &fail(&stage, &mut browser, &again, EXPIRED).await,
                "could not be finished",
            );
        } else {
            let back = browser
                .get(stage.node(0), &stage.confirm("a", &again, &json!({})))
                .await;
            assert_eq!(stage.user(&back).await, "a:4711");
        }
    }
}

#[tokio::test]
async fn a_cancel_is_not_an_error() {
    let stage = Stage::with(&[oidc("a", STRANGERS)]).await;
    for error in [
        "error=access_denied",
        "error=access_denied&error_subcode=cancel&error_description=x",
        "error=access_denied&error_description=The+user+has+denied+your+application+access.",
        "error=user_cancelled_login",
    ] {
        let mut browser = Browser::new();
        let away = stage.leave(&mut browser, "a", LOGIN).await;
        let page = fail(&stage, &mut browser, &away, error).await;
        assert_refused(&page, "was cancelled");
        assert_eq!(page.status, 200);
    }
}

#[tokio::test]
async fn the_wrong_account_can_be_changed() {
    let stage = Stage::with(&[oidc("a", ACCOUNTS)]).await;
    let mut browser = Browser::new();
    let page = stage
        .sign_in(&mut browser, A, json!({ "upn": "private@example.org" }))
        .await;
    let away = browser
        .get(stage.node(0), &link(&page, "Use another account"))
        .await;
    assert_eq!(parameter(&away, "prompt").as_deref(), Some("login"));
    let back = stage.confirm("a", &away, &json!({ "upn": "casuser@example.edu" }));
    assert_eq!(
        stage.user(&browser.get(stage.node(0), &back).await).await,
        "casuser"
    );
}
