//! Tests the device authorization grant.

use std::sync::Arc;

use axum::http::StatusCode;
use castor_services::RegisteredService;
use serde_json::Value;

use super::fixture::{
    NOTES, OidcFixture, SCREEN, TOKEN_ENDPOINT, TestClient, assert_oauth_error, expect_success,
    json_str,
};
use crate::util::cluster::eventually;
use crate::util::{Browser, TestResponse};

const DEVICE_ENDPOINT: &str = "/cas/oidc/deviceAuthorization";
const VERIFICATION_PAGE: &str = "/cas/oauth2.0/device";
const DEVICE_GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";

impl OidcFixture {
    async fn authorize_device(&self, node: usize, client: TestClient) -> TestResponse {
        let mut fields = vec![
            ("client_id", client.client_id),
            ("client_secret", client.secret),
            ("scope", "openid email offline_access"),
        ];
        fields.retain(|(_, value)| !value.is_empty());
        self.post(node, &mut Browser::new(), DEVICE_ENDPOINT, &fields)
            .await
    }

    async fn poll_token(&self, node: usize, authorization: &Value) -> TestResponse {
        let fields = [
            ("grant_type", DEVICE_GRANT),
            ("device_code", json_str(authorization, "device_code")),
            ("client_id", SCREEN.client_id),
        ];
        self.post(node, &mut Browser::new(), TOKEN_ENDPOINT, &fields)
            .await
    }

    /// Enters the user code and logs in. Returns the confirmation page.
    async fn enter_user_code(
        &self,
        user: &mut Browser,
        nodes: [usize; 2],
        code: &str,
    ) -> TestResponse {
        let input = [("user_code", code)];
        let response = self.post(nodes[0], user, VERIFICATION_PAGE, &input).await;
        let login = response.header("location");
        assert!(login.starts_with("/cas/login?service="), "{response:?}");
        let response = user.log_in(self.router(nodes[1]), login).await;
        assert_eq!(response.status, StatusCode::OK, "{response:?}");
        assert!(response.denies_framing(), "{response:?}");
        response
    }

    async fn submit_decision(
        &self,
        user: &mut Browser,
        node: usize,
        page: &TestResponse,
        event: &str,
    ) -> TestResponse {
        let execution = page.execution();
        let fields = [("execution", &*execution), ("_eventId", event)];
        // After a partition the nodes cannot decide until they have noticed it. The page asks the user to try again.
        let submit = async || {
            let response = self.post(node, user, VERIFICATION_PAGE, &fields).await;
            (response.status != StatusCode::SERVICE_UNAVAILABLE).then_some(response)
        };
        eventually("the nodes reach a decision", submit).await
    }
}

#[tokio::test]
async fn device_flow_works_across_nodes() {
    let fixture = OidcFixture::start(3).await;
    let authorization = expect_success(&fixture.authorize_device(0, SCREEN).await);
    assert_eq!(authorization["expires_in"], 300);
    let page = json_str(&authorization, "verification_uri");
    assert_eq!(page, format!("https://sso.example.edu{VERIFICATION_PAGE}"));
    assert_oauth_error(
        &fixture.poll_token(1, &authorization).await,
        400,
        "authorization_pending",
    );
    assert_oauth_error(
        &fixture.poll_token(1, &authorization).await,
        400,
        "slow_down",
    );

    // The first node dies.
    let [first, second, third] = &fixture.cluster.nodes[..] else {
        panic!();
    };
    fixture.cluster.net.cut(&first.member, &second.member);
    fixture.cluster.net.cut(&first.member, &third.member);
    let code = json_str(&authorization, "user_code");
    let mut user = Browser::new();
    let input = code.replace('-', "").to_lowercase();
    let page = fixture.enter_user_code(&mut user, [1, 2], &input).await;
    for expected in ["Did you start this?", "screen", code, "casuser"] {
        assert!(page.body.contains(expected), "{expected}: {page:?}");
    }
    let response = fixture
        .submit_decision(&mut user, 1, &page, "proceed")
        .await;
    assert_eq!(response.status, StatusCode::OK, "{response:?}");

    let tokens = expect_success(&fixture.poll_token(2, &authorization).await);
    assert_eq!(fixture.verify_id_token(2, &tokens).await["sub"], "casuser");
    assert!(tokens["refresh_token"].is_string());
    let userinfo = expect_success(&fixture.userinfo(1, json_str(&tokens, "access_token")).await);
    assert_eq!(userinfo["sub"], "casuser");

    // A user code cannot be approved a second time.
    let page = fixture
        .enter_user_code(&mut Browser::new(), [2, 1], code)
        .await;
    let mut other = Browser::new();
    let response = fixture
        .submit_decision(&mut other, 2, &page, "proceed")
        .await;
    assert_eq!(response.status, StatusCode::BAD_REQUEST, "{response:?}");
}

#[tokio::test]
async fn device_gets_no_token_without_approval() {
    let fixture = OidcFixture::start(2).await;
    let authorization = expect_success(&fixture.authorize_device(0, SCREEN).await);
    let mut user = Browser::new();
    let code = json_str(&authorization, "user_code");
    let page = fixture.enter_user_code(&mut user, [0, 0], code).await;
    user.headers
        .push(("sec-fetch-site".into(), "cross-site".into()));
    let response = fixture
        .submit_decision(&mut user, 0, &page, "proceed")
        .await;
    assert_eq!(response.status, StatusCode::FORBIDDEN, "{response:?}");
    assert_oauth_error(
        &fixture.poll_token(0, &authorization).await,
        400,
        "authorization_pending",
    );
    user.headers.clear();
    let response = fixture.submit_decision(&mut user, 0, &page, "refuse").await;
    assert_eq!(response.status, StatusCode::OK, "{response:?}");
    let response = fixture
        .submit_decision(&mut user, 0, &page, "proceed")
        .await;
    assert_eq!(response.status, StatusCode::BAD_REQUEST, "{response:?}");
    assert_oauth_error(
        &fixture.poll_token(1, &authorization).await,
        400,
        "access_denied",
    );
}

#[tokio::test]
async fn only_one_concurrent_approval_succeeds() {
    let fixture = OidcFixture::start(3).await;
    let authorization = expect_success(&fixture.authorize_device(0, SCREEN).await);
    let code = json_str(&authorization, "user_code");
    let mut users = [Browser::new(), Browser::new(), Browser::new()];
    let mut pages = Vec::new();
    for user in &mut users {
        pages.push(fixture.enter_user_code(user, [0, 1], code).await);
    }
    let [first, second, third] = &mut users;
    let responses = tokio::join!(
        fixture.submit_decision(first, 0, &pages[0], "proceed"),
        fixture.submit_decision(second, 1, &pages[1], "proceed"),
        fixture.submit_decision(third, 2, &pages[2], "proceed"),
    );
    let responses: [TestResponse; 3] = responses.into();
    let successes = responses
        .iter()
        .filter(|response| response.status == StatusCode::OK);
    assert_eq!(successes.count(), 1, "{responses:?}");
    expect_success(&fixture.poll_token(1, &authorization).await);
    assert_oauth_error(
        &fixture.poll_token(2, &authorization).await,
        400,
        "invalid_grant",
    );
}

#[tokio::test]
async fn user_code_guessing_is_throttled() {
    let fixture = OidcFixture::start(1).await;
    let guess = async |address: &str, code: &str| {
        let mut user = Browser::from_address(address);
        fixture
            .post(0, &mut user, VERIFICATION_PAGE, &[("user_code", code)])
            .await
    };
    let authorization = expect_success(&fixture.authorize_device(0, SCREEN).await);
    for _ in 0..10 {
        let response = guess("192.0.2.7:50000", "BBBB-BBBB").await;
        assert_eq!(response.status, StatusCode::BAD_REQUEST, "{response:?}");
        assert!(response.body.contains("role=\"alert\""), "{response:?}");
    }
    let valid_code = json_str(&authorization, "user_code");
    let response = guess("192.0.2.7:50000", valid_code).await;
    assert_eq!(
        response.status,
        StatusCode::TOO_MANY_REQUESTS,
        "{response:?}"
    );
    let response = guess("192.0.2.8:50000", valid_code).await;
    assert!(response.status.is_redirection(), "{response:?}");
}

#[tokio::test]
async fn apereo_device_parameters_are_accepted() {
    let fixture = OidcFixture::start(1).await;
    let params = [
        ("response_type", "device_code"),
        ("client_id", SCREEN.client_id),
    ];
    let mut device = Browser::new();
    let authorization =
        expect_success(&fixture.post(0, &mut device, TOKEN_ENDPOINT, &params).await);
    let mut user = Browser::new();
    let code = json_str(&authorization, "user_code");
    let page = fixture.enter_user_code(&mut user, [0, 0], code).await;
    fixture
        .submit_decision(&mut user, 0, &page, "proceed")
        .await;
    let mut fields = params.to_vec();
    fields.push(("code", json_str(&authorization, "device_code")));
    expect_success(&fixture.post(0, &mut device, TOKEN_ENDPOINT, &fields).await);
}

#[tokio::test]
async fn device_grant_must_be_enabled_and_code_expires() {
    let fixture = OidcFixture::start(1).await;
    assert_oauth_error(
        &fixture.authorize_device(0, NOTES).await,
        400,
        "unauthorized_client",
    );
    let services = &fixture.cluster.nodes[0].sso.services;
    let registered = services.client(SCREEN.client_id).unwrap();
    let mut short_lived = RegisteredService::clone(&registered);
    Arc::make_mut(short_lived.oidc.as_mut().unwrap())
        .token_lifetimes
        .device = Some(1);
    services.replace(services.snapshot().with_definition(short_lived.into()));
    let authorization = expect_success(&fixture.authorize_device(0, SCREEN).await);
    let tickets = &fixture.cluster.nodes[0].tickets;
    let expires_at = tickets.now() + 1_000;
    let has_expired = || tickets.now() >= expires_at;
    fixture
        .cluster
        .wait_until("the device code has expired", has_expired)
        .await;
    assert_oauth_error(
        &fixture.poll_token(0, &authorization).await,
        400,
        "expired_token",
    );
}

#[tokio::test]
async fn device_requests_are_rate_limited_per_address() {
    let fixture = OidcFixture::start(1).await;
    let fields = [
        ("client_id", SCREEN.client_id),
        ("response_type", "device_code"),
    ];
    let mut flood = Browser::from_address("192.0.2.7:50000");
    let mut accepted = 0;
    let refusal = loop {
        let response = fixture
            .post(
                0,
                &mut flood,
                [DEVICE_ENDPOINT, TOKEN_ENDPOINT][accepted % 2],
                &fields,
            )
            .await;
        if response.status != StatusCode::OK || accepted == 200 {
            break response;
        }
        accepted += 1;
    };
    assert!(accepted >= 100, "{accepted}: {refusal:?}");
    assert_oauth_error(&refusal, 429, "temporarily_unavailable");
    assert_eq!(refusal.header("retry-after"), "1");
    // Any other address shares the flooded counter with a probability of 1 in 4,096, so try two.
    let mut statuses = Vec::new();
    for other in ["192.0.2.8:50000", "192.0.2.9:50000"] {
        let response = fixture
            .post(
                0,
                &mut Browser::from_address(other),
                DEVICE_ENDPOINT,
                &fields,
            )
            .await;
        statuses.push(response.status);
    }
    assert!(statuses.contains(&StatusCode::OK), "{statuses:?}");
}
