//! How an application proves who it is.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_cluster::tickets::{Deciders, UsedOnce};
use castor_oidc::jwk::Jwk;
use castor_oidc::jws::{Kind, sign};
use serde_json::json;

use super::application::{
    ISSUER, NOTES, PHONE, SIGNER, Stage, TOKEN, client_keys, forgeries, granted, redemption,
    refused,
};
use crate::util::Browser;

const ASSERTION: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
/// Removes the usual proof from the body.
const NO_SECRET: [(&str, &str); 1] = [("client_secret", "")];

fn basic(secret: &str) -> Browser {
    let both = STANDARD.encode(format!("{}:{secret}", NOTES.client_id));
    Browser::new().with("authorization", &format!("Basic {both}"))
}

#[tokio::test]
async fn a_secret_counts_in_the_header_and_in_the_body() {
    let stage = Stage::start(1).await;
    let code = stage.code(NOTES, &[]).await;
    let without = [("client_secret", ""), ("client_id", "")];
    let fields = redemption(NOTES, &code, &without);
    let mut program = basic(NOTES.secret);
    granted(&stage.post(0, &mut program, TOKEN, &fields).await);
    let code = stage.code(NOTES, &[]).await;
    granted(&stage.redeem(0, NOTES, &code, &[]).await);
}

#[tokio::test]
async fn a_wrong_secret_does_not_use_up_the_code() {
    let stage = Stage::start(1).await;
    let code = stage.code(NOTES, &[]).await;
    for wrong in ["", "notes4711secret"] {
        let fields = redemption(NOTES, &code, &NO_SECRET);
        let answer = stage.post(0, &mut basic(wrong), TOKEN, &fields).await;
        refused(&answer, 401, "invalid_client");
        assert!(answer.header("www-authenticate").starts_with("Basic "));
        let shown = [("client_secret", wrong)];
        let answer = stage.redeem(0, NOTES, &code, &shown).await;
        refused(&answer, 401, "invalid_client");
    }
    let shown = [("client_id", "nobody")];
    let answer = stage.redeem(0, NOTES, &code, &shown).await;
    refused(&answer, 401, "invalid_client");
    let shown = [("client_secret", "any")];
    let answer = stage.redeem(0, PHONE, &code, &shown).await;
    refused(&answer, 401, "invalid_client");
    granted(&stage.redeem(0, NOTES, &code, &[]).await);
}

/// Signs what a client says about itself.
fn assertion(stage: &Stage, jti: &str, audience: &str) -> String {
    let now = stage.cluster.nodes[0].tickets.date_now() / 1000;
    let id = SIGNER.client_id;
    let claims = json!({
        "iss": id, "sub": id, "aud": audience, "jti": jti, "iat": now, "exp": now + 60,
    });
    let key = &client_keys()[0];
    let claims = claims.as_object().unwrap();
    sign(Kind::ClientAssertion, claims, &key.kid, &key.key).unwrap()
}

/// Waits until the nodes can decide who uses a value. Before that they know too little about each other's clocks.
async fn decide(stage: &Stage) {
    let tickets = &stage.cluster.nodes[0].tickets;
    let begin = tickets.date_now();
    let span = (begin, begin + 60_000);
    let deciding = async {
        while tickets
            .use_value_once(b"first", span, "any", &Deciders::Voters)
            .await
            == UsedOnce::Undecided
        {
            tokio::task::yield_now().await;
        }
    };
    let deciding = tokio::time::timeout(Duration::from_secs(30), deciding).await;
    deciding.expect("they decide after some time");
}

#[tokio::test]
async fn a_signed_assertion_is_good_once() {
    let stage = Stage::start(2).await;
    decide(&stage).await;
    let first = stage.code(SIGNER, &[]).await;
    let second = stage.code(SIGNER, &[]).await;
    let show = async |node: usize, code: &str, assertion: &str| {
        let shown = [
            ("client_assertion", assertion),
            ("client_assertion_type", ASSERTION),
        ];
        stage.redeem(node, SIGNER, code, &shown).await
    };
    let elsewhere = assertion(&stage, "0", "https://sso.example.org/cas/oidc");
    let answer = show(0, &first, &elsewhere).await;
    refused(&answer, 401, "invalid_client");
    let good = assertion(&stage, "1", ISSUER);
    let own = client_keys().remove(0);
    let own = Jwk {
        issuer: None,
        kid: Some(own.kid),
        key: own.key.public().clone(),
    };
    for forged in forgeries(&good, Kind::ClientAssertion, &own) {
        refused(&show(0, &first, &forged).await, 401, "invalid_client");
    }
    granted(&show(0, &first, &good).await);
    for node in 0..2 {
        let answer = show(node, &second, &good).await;
        refused(&answer, 401, "invalid_client");
    }
    let endpoint = format!("https://sso.example.edu{TOKEN}");
    let next = assertion(&stage, "2", &endpoint);
    granted(&show(1, &second, &next).await);

    for round in 3..13 {
        let one = stage.code(SIGNER, &[]).await;
        let other = stage.code(SIGNER, &[]).await;
        let both = assertion(&stage, &round.to_string(), ISSUER);
        let (one, other) = tokio::join!(show(0, &one, &both), show(1, &other, &both));
        assert!(one.status != 200 || other.status != 200, "round {round}");
    }
}
