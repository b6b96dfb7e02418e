//! Tests client authentication.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_cluster::tickets::{AcceptorSet, SingleUseOutcome};
use castor_oidc::jwk::Jwk;
use castor_oidc::jws::{JwtKind, sign};
use serde_json::json;

use super::fixture::{
    ISSUER, NOTES, OidcFixture, PHONE, SIGNER, TOKEN_ENDPOINT, assert_oauth_error, client_keys,
    code_grant_params, expect_success, forge_tokens,
};
use crate::util::Browser;

const ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
/// Removes the client secret from the request body.
const NO_SECRET: [(&str, &str); 1] = [("client_secret", "")];

fn with_basic_auth(secret: &str) -> Browser {
    let credentials = STANDARD.encode(format!("{}:{secret}", NOTES.client_id));
    Browser::new().with_header("authorization", &format!("Basic {credentials}"))
}

#[tokio::test]
async fn secret_is_accepted_in_header_or_body() {
    let fixture = OidcFixture::start(1).await;
    let code = fixture.obtain_code(NOTES, &[]).await;
    let no_credentials = [("client_secret", ""), ("client_id", "")];
    let fields = code_grant_params(NOTES, &code, &no_credentials);
    let mut client = with_basic_auth(NOTES.secret);
    expect_success(&fixture.post(0, &mut client, TOKEN_ENDPOINT, &fields).await);
    let code = fixture.obtain_code(NOTES, &[]).await;
    expect_success(&fixture.redeem(0, NOTES, &code, &[]).await);
}

#[tokio::test]
async fn wrong_secret_does_not_consume_code() {
    let fixture = OidcFixture::start(1).await;
    let code = fixture.obtain_code(NOTES, &[]).await;
    for wrong in ["", "notes4711secret"] {
        let fields = code_grant_params(NOTES, &code, &NO_SECRET);
        let response = fixture
            .post(0, &mut with_basic_auth(wrong), TOKEN_ENDPOINT, &fields)
            .await;
        assert_oauth_error(&response, 401, "invalid_client");
        assert!(response.header("www-authenticate").starts_with("Basic "));
        let params = [("client_secret", wrong)];
        let response = fixture.redeem(0, NOTES, &code, &params).await;
        assert_oauth_error(&response, 401, "invalid_client");
    }
    let params = [("client_id", "nobody")];
    let response = fixture.redeem(0, NOTES, &code, &params).await;
    assert_oauth_error(&response, 401, "invalid_client");
    let params = [("client_secret", "any")];
    let response = fixture.redeem(0, PHONE, &code, &params).await;
    assert_oauth_error(&response, 401, "invalid_client");
    expect_success(&fixture.redeem(0, NOTES, &code, &[]).await);
}

/// Signs a `private_key_jwt` assertion.
fn client_assertion(fixture: &OidcFixture, jti: &str, audience: &str) -> String {
    let now = fixture.cluster.nodes[0].tickets.wall_now().as_secs();
    let id = SIGNER.client_id;
    let claims = json!({
        "iss": id, "sub": id, "aud": audience, "jti": jti, "iat": now, "exp": now + 60,
    });
    let key = &client_keys()[0];
    let claims = claims.as_object().unwrap();
    sign(JwtKind::ClientAssertion, claims, &key.kid, &key.key).unwrap()
}

/// Waits until the nodes can decide single-use claims, for which they must know each other's
/// clocks.
async fn wait_for_quorum(fixture: &OidcFixture) {
    let tickets = &fixture.cluster.nodes[0].tickets;
    let now = tickets.wall_now();
    let validity = (now, now + 60_000);
    let quorum = async {
        while tickets
            .use_value_once(b"first", validity, "any", &AcceptorSet::Voters)
            .await
            == SingleUseOutcome::Undecided
        {
            tokio::task::yield_now().await;
        }
    };
    let quorum = tokio::time::timeout(Duration::from_secs(30), quorum).await;
    quorum.expect("the nodes reach a quorum");
}

#[tokio::test]
async fn client_assertion_is_accepted_once() {
    let fixture = OidcFixture::start(2).await;
    wait_for_quorum(&fixture).await;
    let first = fixture.obtain_code(SIGNER, &[]).await;
    let second = fixture.obtain_code(SIGNER, &[]).await;
    let redeem = async |node: usize, code: &str, assertion: &str| {
        let params = [
            ("client_assertion", assertion),
            ("client_assertion_type", ASSERTION_TYPE),
        ];
        fixture.redeem(node, SIGNER, code, &params).await
    };
    let wrong_audience = client_assertion(&fixture, "0", "https://sso.example.org/cas/oidc");
    let response = redeem(0, &first, &wrong_audience).await;
    assert_oauth_error(&response, 401, "invalid_client");
    let valid = client_assertion(&fixture, "1", ISSUER);
    let key = client_keys().remove(0);
    let key = Jwk {
        issuer: None,
        kid: Some(key.kid),
        key: key.key.public_key().clone(),
    };
    for forged in forge_tokens(&valid, JwtKind::ClientAssertion, &key) {
        assert_oauth_error(&redeem(0, &first, &forged).await, 401, "invalid_client");
    }
    expect_success(&redeem(0, &first, &valid).await);
    for node in 0..2 {
        let response = redeem(node, &second, &valid).await;
        assert_oauth_error(&response, 401, "invalid_client");
    }
    let endpoint = format!("https://sso.example.edu{TOKEN_ENDPOINT}");
    let next = client_assertion(&fixture, "2", &endpoint);
    expect_success(&redeem(1, &second, &next).await);

    for round in 3..13 {
        let left = fixture.obtain_code(SIGNER, &[]).await;
        let right = fixture.obtain_code(SIGNER, &[]).await;
        let shared = client_assertion(&fixture, &round.to_string(), ISSUER);
        let (left, right) = tokio::join!(redeem(0, &left, &shared), redeem(1, &right, &shared));
        assert!(left.status != 200 || right.status != 200, "round {round}");
    }
}
