//! Tests MFA at an external IdP. It is accepted if the IdP's `factors` table maps it. Otherwise
//! Castor prompts for a local factor.

use castor_util::clock::Clock;
use serde_json::json;

use super::fixture::*;
use crate::factors::{enroll_totp, submit_code};
use crate::util::{Browser, ClusterOptions, sites};

async fn start_fixture(rules: &str) -> UpstreamFixture {
    let policy =
        json!({ "multifactorPolicy": { "multifactorAuthenticationProviders": ["mfa-gauth"] } });
    let options = ClusterOptions {
        services: vec![cas_definition(41, "vault", policy)],
        ..ClusterOptions::default()
    };
    let table = r#"factors = { gold = "mfa-gauth" }, attributes = { shown = "authnContextClass" }"#;
    UpstreamFixture::start(1, &[oidc_idp("a", &format!("{rules}, {table}"))], options).await
}

#[tokio::test]
async fn mfa_requirement_is_forwarded_and_result_verified() {
    let fixture = start_fixture(LOCAL_ACCOUNTS).await;
    let (node, vault) = (&fixture.cluster.nodes[0], login_for("vault"));
    let mut phone = enroll_totp(node, "casuser", "phone").await;
    let redirect = fixture
        .redirect_to_idp(&mut Browser::new(), "a", &vault)
        .await;
    assert_eq!(
        redirect_param(&redirect, "acr_values").as_deref(),
        Some("gold")
    );

    let claims = |acr| json!({ "upn": "casuser@example.edu", "acr": acr, "shown": "mfa-gauth" });
    let response = fixture
        .log_in(&mut Browser::new(), ("a", &vault), claims("gold"))
        .await;
    assert!(
        fixture
            .validate_ticket(&response)
            .await
            .contains("authnContextClass>mfa-gauth<")
    );

    let mut browser = Browser::new();
    let page = fixture
        .log_in(&mut browser, ("a", &vault), claims("1"))
        .await;
    assert_refused(&page, "Code from your app");
    assert!(
        page.body.contains(&format!("action=\"{vault}\"")),
        "{page:?}"
    );
    let response = submit_code(&mut browser, node, (&page, &vault), &phone.next_code()).await;
    let validation = fixture.validate_ticket(&response).await;
    assert!(
        validation.contains("<cas:user>casuser<") && validation.contains("clientName>a<"),
        "{validation}"
    );
}

#[tokio::test]
async fn session_steps_up_at_its_idp() {
    let fixture = start_fixture(EXTERNAL_USERS).await;
    let mut browser = Browser::new();
    fixture.log_in(&mut browser, ("a", LOGIN), json!({})).await;
    let redirect = browser.get(fixture.router(0), &login_for("vault")).await;
    assert_eq!(
        redirect_param(&redirect, "acr_values").as_deref(),
        Some("gold")
    );
    let response = browser
        .get(
            fixture.router(0),
            &fixture.approve_login("a", &redirect, &json!({ "acr": "gold" })),
        )
        .await;
    assert_eq!(fixture.validated_user(&response).await, "a:4711");
}

#[tokio::test]
async fn local_enrollment_after_unmet_acr_needs_fresh_login() {
    let fixture = start_fixture(EXTERNAL_USERS).await;
    let mut browser = Browser::new();
    let redirect = fixture
        .redirect_to_idp(&mut browser, "a", &login_for("vault"))
        .await;
    let state = redirect_param(&redirect, "state").unwrap();
    let unmet = format!("/cas/login/a?state={state}&error=unmet_authentication_requirements");
    let plain = browser.get(fixture.router(0), &unmet).await;
    assert_eq!(redirect_param(&plain, "acr_values"), None);

    let now = Clock::system().wall_ms().as_secs();
    let old = fixture.approve_login("a", &plain, &json!({ "auth_time": now - 3600 }));
    let forced = browser.get(fixture.router(0), &old).await;
    assert_eq!(redirect_param(&forced, "prompt").as_deref(), Some("login"));
    let fresh = fixture.approve_login("a", &forced, &json!({ "auth_time": now }));
    assert_refused(&browser.get(fixture.router(0), &fresh).await, "otpauth://");
}

#[tokio::test]
async fn amr_claim_can_satisfy_mfa() {
    let fixture = start_fixture(&format!(r#"{EXTERNAL_USERS}, factors_in = "amr""#)).await;
    let vault = login_for("vault");
    let redirect = fixture
        .redirect_to_idp(&mut Browser::new(), "a", &vault)
        .await;
    assert_eq!(redirect_param(&redirect, "acr_values"), None);
    let response = fixture
        .log_in(
            &mut Browser::new(),
            ("a", &vault),
            json!({ "amr": ["pwd", "gold"] }),
        )
        .await;
    assert_eq!(fixture.validated_user(&response).await, "a:4711");
    let page = fixture
        .log_in(&mut Browser::new(), ("a", &vault), json!({ "acr": "gold" }))
        .await;
    assert_eq!(
        redirect_param(&page, "prompt").as_deref(),
        Some("login"),
        "without MFA and auth_time, a new login is forced"
    );
}

#[tokio::test]
async fn stale_mfa_forces_reauthentication() {
    let fixture = start_fixture(EXTERNAL_USERS).await;
    let yesterday = Clock::system().wall_ms().as_secs() - 86_400;
    let claims = json!({ "acr": "gold", "auth_time": yesterday });
    let redirect = fixture
        .log_in(&mut Browser::new(), ("a", &login_for("vault")), claims)
        .await;
    let params = ["prompt", "acr_values"].map(|name| redirect_param(&redirect, name).unwrap());
    assert_eq!(params, ["login", "gold"]);
}

#[tokio::test]
async fn login_without_auth_time_cannot_change_factors_by_default() {
    for counts_as_fresh in [false, true] {
        let fixture = start_fixture(&format!(
            "{EXTERNAL_USERS}, counts_as_fresh = {counts_as_fresh}"
        ))
        .await;
        let mut browser = sites::browser();
        fixture.log_in(&mut browser, ("a", LOGIN), json!({})).await;
        let first = browser.get(fixture.router(0), "/cas/account").await;
        let page = sites::follow(&mut browser, &[fixture.router(0)], first).await;
        let token = [(
            "token",
            sites::hidden_field(&page, "/account/app\"", "token"),
        )];
        let response = browser
            .post(fixture.router(0), "/cas/account/app", &token)
            .await;
        assert_eq!(
            response.body.contains("otpauth://"),
            counts_as_fresh,
            "{response:?}"
        );
    }
}
