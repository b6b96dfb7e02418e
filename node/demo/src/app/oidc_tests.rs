//! Tests the sample OIDC client against a mock provider that signs arbitrary claims.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::routing::{get, post};
use axum::{Form, Json, Router};
use bytes::Bytes;
use castor_oidc::jwk::{self, Jwk};
use castor_oidc::jws::{JwtKind, sign};
use castor_oidc::token::s256_challenge;
use castor_signing::PrivateKey;
use http::{HeaderMap, HeaderValue, Method, header};
use serde_json::{Value, json};

use super::super::http_client::RequestTarget;
use super::tests::{Fixture, location, start_fixture};
use super::{encode, url};

const KEY: &str = include_str!("../../../saml/testdata/idp.key");

fn sign_token(kind: JwtKind, claims: &Value) -> String {
    let key = PrivateKey::from_pem(KEY).unwrap();
    sign(kind, claims.as_object().unwrap(), "k", &key).unwrap()
}

/// Builds the mock provider. Its codes and refresh tokens are the JSON claims to issue.
pub(super) fn mock_provider(public_url: &Arc<OnceLock<String>>) -> Router {
    let public_url = Arc::clone(public_url);
    let discovery = move || async move {
        let base = format!("{}/oidc", public_url.get().unwrap());
        Json(json!({
            "issuer": base,
            "authorization_endpoint": format!("{base}/ask"),
            "token_endpoint": format!("{base}/token"),
            "userinfo_endpoint": format!("{base}/userinfo"),
            "jwks_uri": format!("{base}/jwks"),
            "end_session_endpoint": format!("{base}/end"),
        }))
    };
    let jwks = async || {
        let key = PrivateKey::from_pem(KEY).unwrap().public_key().clone();
        Json(jwk::to_jwks([&Jwk {
            issuer: None,
            kid: None,
            key,
        }]))
    };
    let token = async |Form(form): Form<BTreeMap<String, String>>| {
        assert_eq!(form["client_secret"], "OnlyForTheDemoOnThisMachine");
        let grant = form.get("code").or(form.get("refresh_token")).unwrap();
        let mut claims: Value = serde_json::from_str(grant).unwrap();
        let id_token = sign_token(JwtKind::IdToken, &claims);
        claims.as_object_mut().unwrap().remove("nonce");
        Json(json!({
            "access_token": "a", "id_token": id_token, "refresh_token": claims.to_string(),
        }))
    };
    let userinfo = async || Json(json!({ "sub": "casuser", "name": "<Casey>" }));
    Router::new()
        .route("/cas/oidc/.well-known/openid-configuration", get(discovery))
        .route("/cas/oidc/jwks", get(jwks))
        .route("/cas/oidc/token", post(token))
        .route("/cas/oidc/userinfo", get(userinfo))
}

fn cookie(headers: &HeaderMap) -> String {
    let cookie = headers[header::SET_COOKIE].to_str().unwrap();
    cookie.split(';').next().unwrap().to_owned()
}

impl Fixture {
    fn issuer(&self) -> String {
        format!("{}/oidc", self.setup.public_url)
    }

    fn claims(&self) -> Value {
        let now = self.setup.clock.timestamp().as_second();
        json!({
            "iss": self.issuer(), "aud": "observatory", "sub": "casuser", "sid": "s1",
            "iat": now, "exp": now + 300,
        })
    }

    /// Returns the parameters of the authorization request, and the browser's cookie.
    async fn start_oidc_login(&self) -> (BTreeMap<String, String>, String) {
        let (status, headers, _) = self.get(self.oidc_port, "/", "").await;
        assert_eq!(status, 302);
        let location = location(&headers);
        let (target, query) = location.split_once('?').unwrap();
        assert_eq!(target, format!("{}/ask", self.issuer()));
        let fields = query.split('&').map(|pair| {
            let (name, value) = pair.split_once('=').unwrap();
            (name.to_owned(), value.to_owned())
        });
        (fields.collect(), cookie(&headers))
    }

    /// Calls the redirect URI with a code for these claims.
    async fn send_callback(
        &self,
        state: &str,
        claims: &Value,
        cookie: &str,
    ) -> (u16, HeaderMap, String) {
        let (code, issuer) = (encode(&claims.to_string()), encode(&self.issuer()));
        let path = format!("/callback?code={code}&state={state}&iss={issuer}");
        self.get(self.oidc_port, &path, cookie).await
    }

    async fn oidc_login(&self) -> String {
        let (params, browser_cookie) = self.start_oidc_login().await;
        let mut claims = self.claims();
        claims["nonce"] = json!(params["nonce"]);
        let (status, headers, page) = self
            .send_callback(&params["state"], &claims, &browser_cookie)
            .await;
        assert_eq!(status, 302, "{page}");
        cookie(&headers)
    }

    async fn post_logout_token(&self, token: &str) -> u16 {
        let content_type = HeaderValue::from_static("application/x-www-form-urlencoded");
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, content_type)]);
        let target = RequestTarget::Url(format!("{}logout", url(self.oidc_port)));
        let body = Bytes::from(format!("logout_token={token}"));
        let timeout = Duration::from_secs(10);
        let client = &self.setup.client;
        let response = client
            .call(Method::POST, &target, headers, body, timeout)
            .await;
        response.unwrap().status.as_u16()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn code_flow_logs_in_refreshes_and_logs_out() {
    let fixture = start_fixture().await;
    let (params, _) = fixture.start_oidc_login().await;
    assert_eq!(params["code_challenge_method"], "S256");
    assert_eq!(params["code_challenge"].len(), s256_challenge("x").len());
    let session_cookie = fixture.oidc_login().await;
    let (status, _, page) = fixture.get(fixture.oidc_port, "/", &session_cookie).await;
    assert_eq!(status, 200);
    for part in [
        "Hello, &lt;Casey&gt;",
        "<td>observatory</td>",
        "<td>casuser</td>",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
    let (_, headers, _) = fixture
        .get(fixture.oidc_port, "/refresh", &session_cookie)
        .await;
    let (_, _, page) = fixture.get(fixture.oidc_port, "/", &cookie(&headers)).await;
    assert!(page.contains("1 time,"), "{page}");
    let (_, headers, _) = fixture
        .get(fixture.oidc_port, "/signout", &cookie(&headers))
        .await;
    let target = location(&headers);
    assert!(
        target.starts_with(&format!("{}/end?id_token_hint=", fixture.issuer())),
        "{target}"
    );
    assert!(target.contains("signed-out"), "{target}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_must_match_request() {
    let fixture = start_fixture().await;
    let now = fixture.setup.clock.timestamp().as_second();
    for (name, value) in [
        ("iss", json!("https://evil.example/oidc")),
        ("aud", json!("another")),
        ("aud", json!(["observatory", "another"])),
        ("exp", json!(now - 120)),
        ("iat", json!(now + 120)),
        ("nonce", json!("another")),
        ("at_hash", json!("another")),
        ("sub", json!("somebody")),
    ] {
        let (params, browser_cookie) = fixture.start_oidc_login().await;
        let mut claims = fixture.claims();
        claims["nonce"] = json!(params["nonce"]);
        claims[name] = value;
        let (status, headers, page) = fixture
            .send_callback(&params["state"], &claims, &browser_cookie)
            .await;
        assert_eq!(status, 403, "{name}: {page}");
        assert!(headers.get(header::SET_COOKIE).is_none(), "{name}");
    }
    let (params, browser_cookie) = fixture.start_oidc_login().await;
    let mut claims = fixture.claims();
    claims["nonce"] = json!(params["nonce"]);
    // Without the cookie, then with it, and then as a replay.
    for (state, cookie, expected) in [
        (&*params["state"], "", 403),
        (&params["state"], &*browser_cookie, 302),
        (&params["state"], &browser_cookie, 403),
    ] {
        let (status, _, page) = fixture.send_callback(state, &claims, cookie).await;
        assert_eq!(status, expected, "{page}");
    }
    let (params, browser_cookie) = fixture.start_oidc_login().await;
    let path = format!(
        "/callback?code=x&state={}&iss=https://evil.example",
        params["state"]
    );
    assert_eq!(
        fixture
            .get(fixture.oidc_port, &path, &browser_cookie)
            .await
            .0,
        403
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logout_token_ends_its_session() {
    let fixture = start_fixture().await;
    let browser_cookie = fixture.oidc_login().await;
    let mut claims = fixture.claims();
    claims["events"] = json!({ "http://schemas.openid.net/event/backchannel-logout": {} });
    let token_with = |name: &str, value: Value| {
        let mut claims = claims.clone();
        claims[name] = value;
        sign_token(JwtKind::LogoutToken, &claims)
    };
    for (case, token, expected) in [
        ("empty token", String::new(), 400),
        (
            "an id_token",
            sign_token(JwtKind::IdToken, &fixture.claims()),
            400,
        ),
        ("no logout event", token_with("events", json!({})), 400),
        ("with a nonce", token_with("nonce", json!("n")), 400),
        ("another session", token_with("sid", json!("s2")), 200),
    ] {
        assert_eq!(fixture.post_logout_token(&token).await, expected, "{case}");
        assert_eq!(
            fixture.get(fixture.oidc_port, "/", &browser_cookie).await.0,
            200,
            "{case}"
        );
    }
    assert_eq!(
        fixture
            .post_logout_token(&sign_token(JwtKind::LogoutToken, &claims))
            .await,
        200
    );
    assert_eq!(
        fixture.get(fixture.oidc_port, "/", &browser_cookie).await.0,
        302
    );
}

#[test]
fn definition_has_same_client_credentials() {
    let definition = include_str!("../../services/Observatory-5817420396617745.json");
    let definition: Value = serde_json::from_str(definition).unwrap();
    assert_eq!(definition["clientId"], super::oidc::CLIENT_ID);
    assert_eq!(definition["clientSecret"], super::oidc::CLIENT_SECRET);
}
