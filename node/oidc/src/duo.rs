//! Messages of Duo's Universal Prompt, a variant of OpenID Connect in which the client secret signs
//! all tokens.
//!
//! Nothing else in this crate accepts HS512, because a shared secret proves nothing to a third
//! party.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jiff::Timestamp;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::jws::{self, ClaimsSet};

/// The longest `state` that Duo accepts.
pub const MAX_STATE_CHARS: usize = 1024;

const HEALTH_CHECK_PATH: &str = "/oauth/v1/health_check";
const AUTHORIZE_PATH: &str = "/oauth/v1/authorize";
const TOKEN_PATH: &str = "/oauth/v1/token";
const ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
/// Duo allows 300 seconds. The margin is for a clock that is slightly ahead.
const TOKEN_LIFETIME_SECS: i64 = 240;
/// The allowed clock skew between Duo and this node.
const LEEWAY_SECS: i64 = 60;
const MAX_LOG_CHARS: usize = 200;

/// The credentials of an application that is registered with Duo.
#[derive(Clone, Copy)]
pub struct DuoClient<'a> {
    /// The API host.
    pub host: &'a str,
    /// The client id.
    pub id: &'a str,
    /// The client secret.
    pub secret: &'a str,
    /// The fixed URL to which Duo redirects the browser.
    pub redirect_uri: &'a str,
}

/// The parameters of one login, which Duo's token must match.
#[derive(Clone, Copy)]
pub struct DuoPrompt<'a> {
    /// The user name at Duo.
    pub user: &'a str,
    /// A random string of more than 16 characters.
    pub nonce: &'a str,
}

/// A POST request to Duo.
pub struct DuoRequest {
    /// The endpoint URL.
    pub url: String,
    /// The form-encoded body.
    pub form: String,
}

/// Why a response from Duo is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DuoProtocolError {
    /// Duo rejected the request with this message.
    #[error("Duo refused the request: {0}")]
    Rejected(String),
    /// The body is not a Duo response.
    #[error("the response is not a valid Duo response")]
    MalformedResponse,
    /// The ID token is malformed, or its signature is invalid.
    #[error(transparent)]
    Token(#[from] jws::JwsError),
    /// The token is for another user, login, client or time.
    #[error("the claim {0} of Duo's token does not match this login")]
    ClaimMismatch(&'static str),
    /// Duo denied the login.
    #[error("Duo denied the login: {0}")]
    Denied(String),
}

impl DuoClient<'_> {
    /// Builds a request that checks that Duo is available and knows this client. `jti` is a random
    /// string of 36 characters.
    pub fn health_check_request(&self, jti: &str, now: Timestamp) -> DuoRequest {
        self.build_request(HEALTH_CHECK_PATH, &[], jti, now)
    }

    /// Returns the URL to redirect the browser to. Duo returns `state`, which must have 22 to
    /// [`MAX_STATE_CHARS`] characters.
    pub fn authorization_url(&self, prompt: DuoPrompt<'_>, state: &str, now: Timestamp) -> String {
        let request = self.sign(&json!({
            "scope": "openid",
            "response_type": "code",
            "redirect_uri": self.redirect_uri,
            "client_id": self.id,
            "iss": self.id,
            "aud": self.url(""),
            "exp": now.as_second() + TOKEN_LIFETIME_SECS,
            "state": state,
            "duo_uname": prompt.user,
            "use_duo_code_attribute": true,
        }));
        let query = encode_form(&[
            ("response_type", "code"),
            ("client_id", self.id),
            ("nonce", prompt.nonce),
        ]);
        format!("{}?{query}&request={request}", self.url(AUTHORIZE_PATH))
    }

    /// Builds the request that exchanges an authorization code for the result of the login.
    pub fn token_request(&self, code: &str, jti: &str, now: Timestamp) -> DuoRequest {
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", self.redirect_uri),
            ("client_assertion_type", ASSERTION_TYPE),
        ];
        self.build_request(TOKEN_PATH, &fields, jti, now)
    }

    /// Verifies the response to [`DuoClient::token_request`]. Returns how the user authenticated,
    /// for the audit log.
    ///
    /// # Errors
    ///
    /// Fails unless Duo approved this particular login.
    pub fn verify_token_response(
        &self,
        body: &[u8],
        prompt: DuoPrompt<'_>,
        now: Timestamp,
    ) -> Result<String, DuoProtocolError> {
        let response: Value =
            serde_json::from_slice(body).map_err(|_| DuoProtocolError::MalformedResponse)?;
        let token = response["id_token"].as_str();
        let claims = jws::verify_hs512(token.ok_or_else(|| parse_error(&response))?, &self.key())?;
        self.check_claims(&claims, prompt, now)?;
        let claim = |name| claims.as_map().get(name).unwrap_or(&Value::Null);
        let (result, context) = (claim("auth_result"), claim("auth_context"));
        let details = format_members(context, &["factor", "reason", "txid"]);
        match &result["result"] {
            Value::Null => Ok(details),
            value if value == "allow" => Ok(details),
            _ => {
                let reason = format_members(result, &["result", "status_msg"]);
                Err(DuoProtocolError::Denied(format!("{reason}, {details}")))
            }
        }
    }

    fn check_claims(
        &self,
        claims: &ClaimsSet,
        prompt: DuoPrompt<'_>,
        now: Timestamp,
    ) -> Result<(), DuoProtocolError> {
        let now = now.as_second();
        let equals = |name, expected: &str| {
            Ok::<_, DuoProtocolError>((name, claims.string(name)? == Some(expected)))
        };
        let seconds =
            |name| Ok::<_, DuoProtocolError>(claims.timestamp(name)?.map(Timestamp::as_second));
        let checks = [
            equals("iss", &self.url(TOKEN_PATH))?,
            ("aud", claims.audiences()? == [self.id]),
            (
                "exp",
                seconds("exp")?.is_some_and(|at| now < at + LEEWAY_SECS),
            ),
            (
                "iat",
                seconds("iat")?.is_some_and(|at| at <= now + LEEWAY_SECS),
            ),
            equals("preferred_username", prompt.user)?,
            equals("nonce", prompt.nonce)?,
        ];
        let failed = checks.into_iter().find(|(_, is_valid)| !is_valid);
        failed.map_or(Ok(()), |(name, _)| {
            Err(DuoProtocolError::ClaimMismatch(name))
        })
    }

    fn build_request(
        &self,
        path: &str,
        fields: &[(&str, &str)],
        jti: &str,
        now: Timestamp,
    ) -> DuoRequest {
        let url = self.url(path);
        let assertion = self.sign(&json!({
            "iss": self.id,
            "sub": self.id,
            "aud": url,
            "exp": now.as_second() + TOKEN_LIFETIME_SECS,
            "jti": jti,
        }));
        let client_auth = [("client_id", self.id), ("client_assertion", &assertion)];
        let form = encode_form(&[fields, &client_auth].concat());
        DuoRequest { url, form }
    }

    fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.host)
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA512, self.secret.as_bytes())
    }

    fn sign(&self, claims: &Value) -> String {
        let header = BASE64.encode(r#"{"alg":"HS512","typ":"JWT"}"#);
        let signed = format!("{header}.{}", BASE64.encode(claims.to_string()));
        let signature = BASE64.encode(hmac::sign(&self.key(), signed.as_bytes()));
        format!("{signed}.{signature}")
    }
}

/// Checks the response to [`DuoClient::health_check_request`].
///
/// # Errors
///
/// [`DuoProtocolError::Rejected`] or [`DuoProtocolError::MalformedResponse`].
pub fn check_health_response(body: &[u8]) -> Result<(), DuoProtocolError> {
    let response: Value =
        serde_json::from_slice(body).map_err(|_| DuoProtocolError::MalformedResponse)?;
    if response["stat"] == "OK" {
        Ok(())
    } else {
        Err(parse_error(&response))
    }
}

/// Truncates untrusted text and removes control characters, so that it can be logged.
pub fn sanitize_for_log(text: &str) -> String {
    let printable = text.chars().filter(|c| !c.is_control());
    printable.take(MAX_LOG_CHARS).collect()
}

/// Keeps all details, because Duo reports every error as `invalid_client`.
fn parse_error(response: &Value) -> DuoProtocolError {
    let names = ["message", "message_detail", "error", "error_description"];
    match format_members(response, &names) {
        details if details.is_empty() => DuoProtocolError::MalformedResponse,
        details => DuoProtocolError::Rejected(details),
    }
}

/// Formats the named members as `name=value`, skipping those that are not strings.
fn format_members(object: &Value, names: &[&str]) -> String {
    let format_member = |name: &&str| {
        Some(format!(
            "{name}={}",
            sanitize_for_log(object[*name].as_str()?)
        ))
    };
    let members: Vec<String> = names.iter().filter_map(format_member).collect();
    members.join(", ")
}

fn encode_form(fields: &[(&str, &str)]) -> String {
    let pair = |(name, value): &(&str, &str)| {
        format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))
    };
    fields.iter().map(pair).collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CLIENT: DuoClient<'_> = DuoClient {
        host: "api.example.com",
        id: "DIAAAAAAAAAAAAAAAAAA",
        secret: "0123456789012345678901234567890123456789",
        redirect_uri: "https://sso.example.edu/cas/duo",
    };
    const PROMPT: DuoPrompt<'_> = DuoPrompt {
        user: "jane",
        nonce: "a nonce of this sign-in",
    };
    const NOW: Timestamp = Timestamp::constant(10_000, 0);

    fn claims() -> Value {
        json!({
            "iss": "https://api.example.com/oauth/v1/token", "aud": CLIENT.id, "exp": 10_300, "iat": 10_000,
            "preferred_username": PROMPT.user, "nonce": PROMPT.nonce,
            "auth_result": { "result": "allow" },
            "auth_context": { "txid": "7\n", "factor": "duo_push" },
        })
    }

    fn verify_token(token: &str) -> Result<String, DuoProtocolError> {
        let body = json!({ "id_token": token }).to_string();
        CLIENT.verify_token_response(body.as_bytes(), PROMPT, NOW)
    }

    #[test]
    fn token_must_match_its_login() {
        let details = verify_token(&CLIENT.sign(&claims()));
        assert_eq!(details.unwrap(), "factor=duo_push, txid=7");
        for (name, value) in [
            ("iss", json!("https://other.example.com/oauth/v1/token")),
            ("aud", json!("DIBBBBBBBBBBBBBBBBBB")),
            ("exp", json!(9_940)),
            ("iat", json!(10_061)),
            ("preferred_username", json!("lee")),
            ("nonce", json!("a nonce of another sign-in")),
        ] {
            let mut claims = claims();
            claims[name] = value;
            assert_eq!(
                verify_token(&CLIENT.sign(&claims)),
                Err(DuoProtocolError::ClaimMismatch(name))
            );
            claims.as_object_mut().unwrap().remove(name);
            assert!(
                verify_token(&CLIENT.sign(&claims)).is_err(),
                "without {name}"
            );
        }
        let mut denied = claims();
        denied["auth_result"]["result"] = json!("deny");
        let denied = verify_token(&CLIENT.sign(&denied));
        assert!(
            matches!(denied, Err(DuoProtocolError::Denied(_))),
            "{denied:?}"
        );
    }

    #[test]
    fn rejects_wrong_secret_and_unsigned_token() {
        let other = DuoClient {
            secret: "another secret",
            ..CLIENT
        };
        let parts = [r#"{"alg":"none"}"#.to_owned(), claims().to_string()];
        let [header, content] = parts.map(|part| BASE64.encode(part));
        for token in [other.sign(&claims()), format!("{header}.{content}.")] {
            assert_eq!(
                verify_token(&token),
                Err(jws::JwsError::InvalidSignature.into())
            );
        }
    }

    proptest! {
        #[test]
        fn arbitrary_response_does_not_panic(text in r#"[\[\]{}":,a-z_0-9.]{0,60}"#) {
            prop_assert!(check_health_response(text.as_bytes()).is_err());
            prop_assert!(CLIENT.verify_token_response(text.as_bytes(), PROMPT, NOW).is_err());
            prop_assert!(verify_token(&text).is_err());
        }
    }
}
