//! What a provider has proved counts by its table. Otherwise Castor asks for its own factor.

use castor_util::clock::Clock;
use serde_json::json;

use super::stage::*;
use crate::factors::{give_app, with_code};
use crate::util::{Browser, Options, sites};

async fn stage(rules: &str) -> Stage {
    let policy =
        json!({ "multifactorPolicy": { "multifactorAuthenticationProviders": ["mfa-gauth"] } });
    let options = Options {
        services: vec![definition(41, "vault", policy)],
        documents: true,
        ..Options::default()
    };
    let table = r#"factors = { gold = "mfa-gauth" }, attributes = { shown = "authnContextClass" }"#;
    Stage::start(1, &[oidc("a", &format!("{rules}, {table}"))], options).await
}

#[tokio::test]
async fn a_demand_is_passed_on_and_only_the_answer_counts() {
    let stage = stage(ACCOUNTS).await;
    let (node, vault) = (&stage.cluster.nodes[0], login_for("vault"));
    let mut phone = give_app(node, "casuser", "phone").await;
    let away = stage.leave(&mut Browser::new(), "a", &vault).await;
    assert_eq!(parameter(&away, "acr_values").as_deref(), Some("gold"));

    let claims = |acr| json!({ "upn": "casuser@example.edu", "acr": acr, "shown": "mfa-gauth" });
    let back = stage
        .sign_in(&mut Browser::new(), ("a", &vault), claims("gold"))
        .await;
    assert!(
        stage
            .validated(&back)
            .await
            .contains("authnContextClass>mfa-gauth<")
    );

    let mut browser = Browser::new();
    let page = stage
        .sign_in(&mut browser, ("a", &vault), claims("1"))
        .await;
    assert_refused(&page, "Code from your app");
    assert!(
        page.body.contains(&format!("action=\"{vault}\"")),
        "{page:?}"
    );
    let back = with_code(&mut browser, node, (&page, &vault), &phone.code()).await;
    let learnt = stage.validated(&back).await;
    assert!(
        learnt.contains("<cas:user>casuser<") && learnt.contains("clientName>a<"),
        "{learnt}"
    );
}

#[tokio::test]
async fn a_session_steps_up_at_its_provider() {
    let stage = stage(STRANGERS).await;
    let mut browser = Browser::new();
    stage.sign_in(&mut browser, ("a", LOGIN), json!({})).await;
    let away = browser.get(stage.node(0), &login_for("vault")).await;
    assert_eq!(parameter(&away, "acr_values").as_deref(), Some("gold"));
    let back = browser
        .get(
            stage.node(0),
            &stage.confirm("a", &away, &json!({ "acr": "gold" })),
        )
        .await;
    assert_eq!(stage.user(&back).await, "a:4711");
}

#[tokio::test]
async fn where_the_provider_cannot_a_first_factor_is_set_up_after_a_fresh_sign_in() {
    let stage = stage(STRANGERS).await;
    let mut browser = Browser::new();
    let away = stage.leave(&mut browser, "a", &login_for("vault")).await;
    let state = parameter(&away, "state").unwrap();
    let unmet = format!("/cas/login/a?state={state}&error=unmet_authentication_requirements");
    let plain = browser.get(stage.node(0), &unmet).await;
    assert_eq!(parameter(&plain, "acr_values"), None);

    let now = Clock::system().wall_ms() / 1000;
    let old = stage.confirm("a", &plain, &json!({ "auth_time": now - 3600 }));
    let forced = browser.get(stage.node(0), &old).await;
    assert_eq!(parameter(&forced, "prompt").as_deref(), Some("login"));
    let fresh = stage.confirm("a", &forced, &json!({ "auth_time": now }));
    assert_refused(&browser.get(stage.node(0), &fresh).await, "otpauth://");
}

#[tokio::test]
async fn a_claim_that_cannot_be_asked_for_counts_too() {
    let stage = stage(&format!(r#"{STRANGERS}, factors_in = "amr""#)).await;
    let vault = login_for("vault");
    let away = stage.leave(&mut Browser::new(), "a", &vault).await;
    assert_eq!(parameter(&away, "acr_values"), None);
    let back = stage
        .sign_in(
            &mut Browser::new(),
            ("a", &vault),
            json!({ "amr": ["pwd", "gold"] }),
        )
        .await;
    assert_eq!(stage.user(&back).await, "a:4711");
    let page = stage
        .sign_in(&mut Browser::new(), ("a", &vault), json!({ "acr": "gold" }))
        .await;
    assert_eq!(
        parameter(&page, "prompt").as_deref(),
        Some("login"),
        "no factor, and no time"
    );
}

#[tokio::test]
async fn a_factor_of_yesterday_is_asked_for_anew() {
    let stage = stage(STRANGERS).await;
    let yesterday = Clock::system().wall_ms() / 1000 - 86_400;
    let claims = json!({ "acr": "gold", "auth_time": yesterday });
    let again = stage
        .sign_in(&mut Browser::new(), ("a", &login_for("vault")), claims)
        .await;
    let asked = ["prompt", "acr_values"].map(|name| parameter(&again, name).unwrap());
    assert_eq!(asked, ["login", "gold"]);
}

#[tokio::test]
async fn a_sign_in_without_a_time_changes_no_factors_unless_it_counts_as_fresh() {
    for counts in [false, true] {
        let stage = stage(&format!("{STRANGERS}, counts_as_fresh = {counts}")).await;
        let mut browser = sites::browser();
        stage.sign_in(&mut browser, ("a", LOGIN), json!({})).await;
        let first = browser.get(stage.node(0), "/cas/account").await;
        let page = sites::follow(&mut browser, &[stage.node(0)], first).await;
        let token = [("token", sites::hidden(&page, "/account/app\"", "token"))];
        let answer = browser
            .post(stage.node(0), "/cas/account/app", &token)
            .await;
        assert_eq!(answer.body.contains("otpauth://"), counts, "{answer:?}");
    }
}
