//! The application with OpenID Connect, before a front door that signs whatever the test wants.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::routing::{get, post};
use axum::{Form, Json, Router};
use bytes::Bytes;
use castor_oidc::jwk::{self, Jwk};
use castor_oidc::jws::{Kind, sign};
use castor_oidc::token::challenge;
use castor_signing::PrivateKey;
use http::{HeaderMap, HeaderValue, Method, header};
use serde_json::{Value, json};

use super::super::fetch::Target;
use super::tests::{Stage, location, stage};
use super::{encode, url};

const KEY: &str = include_str!("../../../saml/testdata/idp.key");

fn signed(kind: Kind, claims: &Value) -> String {
    let key = PrivateKey::read(KEY).unwrap();
    sign(kind, claims.as_object().unwrap(), "k", &key).unwrap()
}

/// The provider below this address. A code or refresh token is the claims that it gives.
pub(super) fn provider(front: &Arc<OnceLock<String>>) -> Router {
    let front = Arc::clone(front);
    let discovery = move || async move {
        let base = format!("{}/oidc", front.get().unwrap());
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
        let key = PrivateKey::read(KEY).unwrap().public().clone();
        Json(jwk::set([&Jwk {
            issuer: None,
            kid: None,
            key,
        }]))
    };
    let token = async |Form(form): Form<BTreeMap<String, String>>| {
        assert_eq!(form["client_secret"], "OnlyForTheDemoOnThisMachine");
        let given = form.get("code").or(form.get("refresh_token")).unwrap();
        let mut claims: Value = serde_json::from_str(given).unwrap();
        let id_token = signed(Kind::IdToken, &claims);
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

impl Stage {
    fn issuer(&self) -> String {
        format!("{}/oidc", self.setup.front)
    }

    fn claims(&self) -> Value {
        let now = self.setup.clock.timestamp().as_second();
        json!({
            "iss": self.issuer(), "aud": "observatory", "sub": "casuser", "sid": "s1",
            "iat": now, "exp": now + 300,
        })
    }

    /// What the application asks for, and the cookie of the browser.
    async fn asked(&self) -> (BTreeMap<String, String>, String) {
        let (status, headers, _) = self.ask(self.oidc, "/", "").await;
        assert_eq!(status, 302);
        let location = location(&headers);
        let (to, query) = location.split_once('?').unwrap();
        assert_eq!(to, format!("{}/ask", self.issuer()));
        let fields = query.split('&').map(|pair| {
            let (name, value) = pair.split_once('=').unwrap();
            (name.to_owned(), value.to_owned())
        });
        (fields.collect(), cookie(&headers))
    }

    /// Comes back with a code for these claims.
    async fn come_back(
        &self,
        state: &str,
        claims: &Value,
        cookie: &str,
    ) -> (u16, HeaderMap, String) {
        let (code, issuer) = (encode(&claims.to_string()), encode(&self.issuer()));
        let path = format!("/callback?code={code}&state={state}&iss={issuer}");
        self.ask(self.oidc, &path, cookie).await
    }

    async fn sign_in_by_oidc(&self) -> String {
        let (asked, own) = self.asked().await;
        let mut claims = self.claims();
        claims["nonce"] = json!(asked["nonce"]);
        let (status, headers, page) = self.come_back(&asked["state"], &claims, &own).await;
        assert_eq!(status, 302, "{page}");
        cookie(&headers)
    }

    async fn tell(&self, token: &str) -> u16 {
        let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, kind)]);
        let target = Target::Url(format!("{}logout", url(self.oidc)));
        let body = Bytes::from(format!("logout_token={token}"));
        let time = Duration::from_secs(10);
        let fetch = &self.setup.fetch;
        let answer = fetch.call(Method::POST, &target, headers, body, time).await;
        answer.unwrap().status.as_u16()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_code_opens_the_application_and_a_refresh_token_renews_it() {
    let stage = stage().await;
    let (asked, _) = stage.asked().await;
    assert_eq!(asked["code_challenge_method"], "S256");
    assert_eq!(asked["code_challenge"].len(), challenge("x").len());
    let cookie_of_session = stage.sign_in_by_oidc().await;
    let (status, _, page) = stage.ask(stage.oidc, "/", &cookie_of_session).await;
    assert_eq!(status, 200);
    for part in [
        "Hello, &lt;Casey&gt;",
        "<td>observatory</td>",
        "<td>casuser</td>",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
    let (_, headers, _) = stage.ask(stage.oidc, "/refresh", &cookie_of_session).await;
    let (_, _, page) = stage.ask(stage.oidc, "/", &cookie(&headers)).await;
    assert!(page.contains("1 time,"), "{page}");
    let (_, headers, _) = stage.ask(stage.oidc, "/signout", &cookie(&headers)).await;
    let to = location(&headers);
    assert!(
        to.starts_with(&format!("{}/end?id_token_hint=", stage.issuer())),
        "{to}"
    );
    assert!(to.contains("signed-out"), "{to}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_token_for_this_request_counts() {
    let stage = stage().await;
    let now = stage.setup.clock.timestamp().as_second();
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
        let (asked, own) = stage.asked().await;
        let mut claims = stage.claims();
        claims["nonce"] = json!(asked["nonce"]);
        claims[name] = value;
        let (status, headers, page) = stage.come_back(&asked["state"], &claims, &own).await;
        assert_eq!(status, 403, "{name}: {page}");
        assert!(headers.get(header::SET_COOKIE).is_none(), "{name}");
    }
    let (asked, own) = stage.asked().await;
    let mut claims = stage.claims();
    claims["nonce"] = json!(asked["nonce"]);
    // A browser that has not asked, another request, and then the same one twice.
    for (state, cookie, expected) in [
        (&*asked["state"], "", 403),
        (&asked["state"], &*own, 302),
        (&asked["state"], &own, 403),
    ] {
        let (status, _, page) = stage.come_back(state, &claims, cookie).await;
        assert_eq!(status, expected, "{page}");
    }
    let (asked, own) = stage.asked().await;
    let path = format!(
        "/callback?code=x&state={}&iss=https://evil.example",
        asked["state"]
    );
    assert_eq!(stage.ask(stage.oidc, &path, &own).await.0, 403);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_logout_token_ends_its_session() {
    let stage = stage().await;
    let own = stage.sign_in_by_oidc().await;
    let mut claims = stage.claims();
    claims["events"] = json!({ "http://schemas.openid.net/event/backchannel-logout": {} });
    let changed = |name: &str, value: Value| {
        let mut claims = claims.clone();
        claims[name] = value;
        signed(Kind::LogoutToken, &claims)
    };
    for (what, token, expected) in [
        ("nothing", String::new(), 400),
        ("an id_token", signed(Kind::IdToken, &stage.claims()), 400),
        ("another purpose", changed("events", json!({})), 400),
        ("with a nonce", changed("nonce", json!("n")), 400),
        ("another session", changed("sid", json!("s2")), 200),
    ] {
        assert_eq!(stage.tell(&token).await, expected, "{what}");
        assert_eq!(stage.ask(stage.oidc, "/", &own).await.0, 200, "{what}");
    }
    assert_eq!(stage.tell(&signed(Kind::LogoutToken, &claims)).await, 200);
    assert_eq!(stage.ask(stage.oidc, "/", &own).await.0, 302);
}

#[test]
fn the_definition_has_the_same_name_and_secret() {
    let definition = include_str!("../../services/Observatory-5817420396617745.json");
    let definition: Value = serde_json::from_str(definition).unwrap();
    assert_eq!(definition["clientId"], super::oidc::CLIENT_ID);
    assert_eq!(definition["clientSecret"], super::oidc::CLIENT_SECRET);
}
