//! Messages of Duo's Universal Prompt: a dialect of OpenID Connect in which the client's secret signs everything.
//!
//! Nothing else in this crate accepts HS512, because a secret that two parties have proves nothing to a third.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jiff::Timestamp;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::jws::{self, ClaimsSet};

/// Longest `state` that Duo takes, in characters.
pub const STATE_MAX: usize = 1024;

const HEALTH_CHECK: &str = "/oauth/v1/health_check";
const AUTHORIZE: &str = "/oauth/v1/authorize";
const TOKEN: &str = "/oauth/v1/token";
const ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
/// How long our tokens are good, in seconds. Duo allows 300, which a clock that is a little ahead would exceed.
const LIFE_S: i64 = 240;
/// How far Duo's clock may be from ours, in seconds.
const LEEWAY_S: i64 = 60;
/// Most characters of one of Duo's texts that are kept.
const TEXT_MAX: usize = 200;

/// An application at Duo.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    /// The API host.
    pub host: &'a str,
    /// The client id.
    pub id: &'a str,
    /// The client secret.
    pub secret: &'a str,
    /// Where Duo sends browsers back to; always the same.
    pub redirect_uri: &'a str,
}

/// What Duo is asked about one sign-in, and what its answer has to fit.
#[derive(Clone, Copy)]
pub struct Prompt<'a> {
    /// The name of the person at Duo.
    pub user: &'a str,
    /// A random text of more than 16 characters.
    pub nonce: &'a str,
}

/// A form for Duo.
pub struct Post {
    /// Where it goes.
    pub url: String,
    /// The encoded fields.
    pub form: String,
}

/// Why an answer of Duo does not count.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Duo does not take our request, and says this.
    #[error("Duo refused the request: {0}")]
    Refusal(String),
    /// It is no answer of Duo.
    #[error("the response is not a valid Duo response")]
    Shape,
    /// See [`jws::Error`].
    #[error(transparent)]
    Token(#[from] jws::Error),
    /// The token is for another person, sign-in, client or time.
    #[error("the claim {0} of Duo's token does not match this login")]
    Mismatch(&'static str),
    /// The token says that the person may not come in.
    #[error("Duo denied the login: {0}")]
    Denial(String),
}

impl Client<'_> {
    /// Asks whether Duo works, and knows this client. `jti` is a random text of 36 characters.
    pub fn health_check(&self, jti: &str, now: Timestamp) -> Post {
        self.post(HEALTH_CHECK, &[], jti, now)
    }

    /// Where the browser goes. `state` comes back with it, and has 22 to [`STATE_MAX`] characters.
    pub fn authorize(&self, prompt: Prompt<'_>, state: &str, now: Timestamp) -> String {
        let request = self.sign(&json!({
            "scope": "openid",
            "response_type": "code",
            "redirect_uri": self.redirect_uri,
            "client_id": self.id,
            "iss": self.id,
            "aud": self.url(""),
            "exp": now.as_second() + LIFE_S,
            "state": state,
            "duo_uname": prompt.user,
            "use_duo_code_attribute": true,
        }));
        let query = encode(&[
            ("response_type", "code"),
            ("client_id", self.id),
            ("nonce", prompt.nonce),
        ]);
        format!("{}?{query}&request={request}", self.url(AUTHORIZE))
    }

    /// Asks what became of the sign-in whose code the browser has brought.
    pub fn exchange(&self, code: &str, jti: &str, now: Timestamp) -> Post {
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", self.redirect_uri),
            ("client_assertion_type", ASSERTION_TYPE),
        ];
        self.post(TOKEN, &fields, jti, now)
    }

    /// Judges the answer to [`Client::exchange`]. Returns how the person got through, for the audit log.
    ///
    /// # Errors
    ///
    /// Everything but Duo's consent to this very sign-in.
    pub fn judge(&self, body: &[u8], prompt: Prompt<'_>, now: Timestamp) -> Result<String, Error> {
        let answer: Value = serde_json::from_slice(body).map_err(|_| Error::Shape)?;
        let token = answer["id_token"].as_str();
        let claims = jws::verify_hs512(token.ok_or_else(|| refusal(&answer))?, &self.key())?;
        self.check(&claims, prompt, now)?;
        let part = |name| claims.all().get(name).unwrap_or(&Value::Null);
        let (result, context) = (part("auth_result"), part("auth_context"));
        let how = texts(context, &["factor", "reason", "txid"]);
        match &result["result"] {
            Value::Null => Ok(how),
            said if said == "allow" => Ok(how),
            _ => {
                let why = texts(result, &["result", "status_msg"]);
                Err(Error::Denial(format!("{why}, {how}")))
            }
        }
    }

    fn check(&self, claims: &ClaimsSet, prompt: Prompt<'_>, now: Timestamp) -> Result<(), Error> {
        let now = now.as_second();
        let is =
            |name, expected: &str| Ok::<_, Error>((name, claims.text(name)? == Some(expected)));
        let second = |name| Ok::<_, Error>(claims.time(name)?.map(Timestamp::as_second));
        let checks = [
            is("iss", &self.url(TOKEN))?,
            ("aud", claims.audiences()? == [self.id]),
            ("exp", second("exp")?.is_some_and(|at| now < at + LEEWAY_S)),
            ("iat", second("iat")?.is_some_and(|at| at <= now + LEEWAY_S)),
            is("preferred_username", prompt.user)?,
            is("nonce", prompt.nonce)?,
        ];
        let wrong = checks.into_iter().find(|(_, fits)| !fits);
        wrong.map_or(Ok(()), |(name, _)| Err(Error::Mismatch(name)))
    }

    fn post(&self, path: &str, fields: &[(&str, &str)], jti: &str, now: Timestamp) -> Post {
        let url = self.url(path);
        let assertion = self.sign(&json!({
            "iss": self.id,
            "sub": self.id,
            "aud": url,
            "exp": now.as_second() + LIFE_S,
            "jti": jti,
        }));
        let proof = [("client_id", self.id), ("client_assertion", &assertion)];
        let form = encode(&[fields, &proof].concat());
        Post { url, form }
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

/// Judges the answer to [`Client::health_check`].
///
/// # Errors
///
/// [`Error::Refusal`] or [`Error::Shape`].
pub fn judge_health(body: &[u8]) -> Result<(), Error> {
    let answer: Value = serde_json::from_slice(body).map_err(|_| Error::Shape)?;
    match answer["stat"] == "OK" {
        true => Ok(()),
        false => Err(refusal(&answer)),
    }
}

/// A text from outside as a log can have it: short, and on one line.
pub fn shortened(text: &str) -> String {
    let printable = text.chars().filter(|one| !one.is_control());
    printable.take(TEXT_MAX).collect()
}

/// Duo says `invalid_client` to every mistake, so the details matter.
fn refusal(answer: &Value) -> Error {
    let names = ["message", "message_detail", "error", "error_description"];
    match texts(answer, &names) {
        nothing if nothing.is_empty() => Error::Shape,
        says => Error::Refusal(says),
    }
}

/// Those of these members that are texts, each with its name.
fn texts(object: &Value, names: &[&str]) -> String {
    let named = |name: &&str| Some(format!("{name}={}", shortened(object[*name].as_str()?)));
    let found: Vec<String> = names.iter().filter_map(named).collect();
    found.join(", ")
}

fn encode(fields: &[(&str, &str)]) -> String {
    let pair = |(name, value): &(&str, &str)| {
        format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))
    };
    fields.iter().map(pair).collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CLIENT: Client<'_> = Client {
        host: "api.example.com",
        id: "DIAAAAAAAAAAAAAAAAAA",
        secret: "0123456789012345678901234567890123456789",
        redirect_uri: "https://sso.example.edu/cas/duo",
    };
    const PROMPT: Prompt<'_> = Prompt {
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

    fn judged(token: &str) -> Result<String, Error> {
        let body = json!({ "id_token": token }).to_string();
        CLIENT.judge(body.as_bytes(), PROMPT, NOW)
    }

    #[test]
    fn a_token_counts_only_for_its_own_sign_in() {
        let how = judged(&CLIENT.sign(&claims()));
        assert_eq!(how.unwrap(), "factor=duo_push, txid=7");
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
            assert_eq!(judged(&CLIENT.sign(&claims)), Err(Error::Mismatch(name)));
            claims.as_object_mut().unwrap().remove(name);
            assert!(judged(&CLIENT.sign(&claims)).is_err(), "without {name}");
        }
        let mut denied = claims();
        denied["auth_result"]["result"] = json!("deny");
        let denied = judged(&CLIENT.sign(&denied));
        assert!(matches!(denied, Err(Error::Denial(_))), "{denied:?}");
    }

    #[test]
    fn only_the_secret_signs() {
        let other = Client {
            secret: "another secret",
            ..CLIENT
        };
        let parts = [r#"{"alg":"none"}"#.to_owned(), claims().to_string()];
        let [header, content] = parts.map(|part| BASE64.encode(part));
        for token in [other.sign(&claims()), format!("{header}.{content}.")] {
            assert_eq!(judged(&token), Err(jws::Error::Signature.into()));
        }
    }

    proptest! {
        #[test]
        fn no_answer_panics(text in r#"[\[\]{}":,a-z_0-9.]{0,60}"#) {
            prop_assert!(judge_health(text.as_bytes()).is_err());
            prop_assert!(CLIENT.judge(text.as_bytes(), PROMPT, NOW).is_err());
            prop_assert!(judged(&text).is_err());
        }
    }
}
