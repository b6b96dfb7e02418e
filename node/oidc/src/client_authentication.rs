//! Who a client is: by a secret in a header or in the body, by a signed assertion, or by its name alone.
//!
//! Clients encode the same secret in different ways, so a header has several readings. The first is that of the standard.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use percent_encoding::percent_decode;
use zeroize::Zeroizing;

use crate::authorization::CLIENT_ID_MAX;
use crate::jwk::Jwk;
use crate::jws::{self, Kind, Token};
use crate::parameters::{ParameterLimits, Parameters};
use crate::{ParameterError, Secret};

/// Longest header, in bytes. Its texts may be encoded twice.
const HEADER_MAX: usize = 4 * (CLIENT_ID_MAX + SECRET_MAX);

const SECRET_MAX: usize = 1024;

const KNOWN: &ParameterLimits = &[
    ("client_id", CLIENT_ID_MAX),
    ("client_secret", SECRET_MAX),
    ("client_assertion_type", 128),
    ("client_assertion", jws::TOKEN_MAX),
];

const ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";

/// How far the clocks of clients may be wrong.
const SKEW: SignedDuration = SignedDuration::from_secs(60);

/// Longest life of an assertion. Some libraries give it an hour.
const ASSERTION_LIFE: SignedDuration = SignedDuration::from_hours(1);
/// The same without `iat` and `nbf`.
const UNDATED_LIFE: SignedDuration = SignedDuration::from_mins(5);

/// Why a client is not who it says. Every one of them is `invalid_client`, except for parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A parameter is missing, repeated or too long.
    #[error(transparent)]
    Parameter(#[from] ParameterError),
    /// It is not `Basic` with a name and a secret.
    #[error("the Authorization header is malformed")]
    Header,
    /// Header and body differ, or there is a secret beside an assertion.
    #[error("the client uses more than one authentication method")]
    SeveralWays,
    /// The assertion cannot be verified.
    #[error("the client assertion is refused: {0}")]
    Assertion(#[from] jws::Error),
    /// It is meant for another server, or speaks of another client.
    #[error("the claim {0} of the client assertion is wrong")]
    Claim(&'static str),
    /// It has expired, lives for more than an hour, or comes from the future.
    #[error("the client assertion is not valid at this time")]
    Time,
}

/// What a client says about itself. Nothing is verified yet.
#[derive(Clone, Debug)]
pub struct Presented {
    /// The ways to read its name. The definition is that of the first one that has any.
    pub client_ids: Vec<String>,
    /// How it proves who it is.
    pub proof: Proof,
}

/// How a client proves who it is.
#[derive(Clone, Debug)]
pub enum Proof {
    /// Not at all, which is good only for definitions without a secret.
    None,
    /// `client_secret_basic` or `client_secret_post`.
    Secret(Readings),
    /// `private_key_jwt`.
    Assertion(Assertion),
}

/// The ways to read a secret.
#[derive(Clone, Debug)]
pub struct Readings(Vec<Secret>);

impl Readings {
    /// Whether one of them is the client's secret. The time that this takes tells nothing about the secret.
    #[must_use]
    pub fn contain(&self, secret: &str) -> bool {
        let hash = |text: &str| digest(&SHA256, text.as_bytes());
        let expected = hash(secret);
        let is_equal = |reading: &Secret| {
            verify_slices_are_equal(hash(reading).as_ref(), expected.as_ref()).is_ok()
        };
        // All of them, also after a match.
        let equal = self.0.iter().filter(|reading| is_equal(reading)).count();
        equal > 0 && !secret.is_empty()
    }
}

/// Reads the header `Authorization`, if there is one, and the fields of the body.
///
/// # Errors
///
/// No client, or more than one way. The same secret in both places does no harm, and some clients send it.
pub fn read<'a>(
    authorization: Option<&str>,
    pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<Presented, Error> {
    let body = Parameters::read(pairs, KNOWN)?;
    let client_id = body.get("client_id");
    let secret = body.get("client_secret");
    let basic = authorization.map(Basic::read).transpose()?;
    if let Some(assertion) = body.get("client_assertion") {
        if basic.is_some() || secret.is_some() {
            return Err(Error::SeveralWays);
        }
        if body.required("client_assertion_type")? != ASSERTION_TYPE {
            return Err(ParameterError::Malformed("client_assertion_type").into());
        }
        let claims = Token::read(assertion)?.claims;
        let subject = claims.text("sub")?.ok_or(jws::Error::Claim("sub"))?;
        if subject.len() > CLIENT_ID_MAX || client_id.is_some_and(|id| id != subject) {
            return Err(Error::Claim("sub"));
        }
        return Ok(Presented {
            client_ids: vec![subject.to_owned()],
            proof: Proof::Assertion(Assertion(assertion.into())),
        });
    }
    let Some(basic) = basic else {
        return Ok(Presented {
            client_ids: vec![body.required("client_id")?.to_owned()],
            proof: match secret {
                Some(secret) => Proof::Secret(Readings(vec![secret.into()])),
                None => Proof::None,
            },
        });
    };
    let is_other_client = client_id.is_some_and(|id| !basic.client_ids.iter().any(|one| one == id));
    if is_other_client || secret.is_some_and(|secret| !basic.secrets.contain(secret)) {
        return Err(Error::SeveralWays);
    }
    let has_secret = basic.secrets.0.iter().any(|secret| !secret.is_empty());
    Ok(Presented {
        client_ids: basic.client_ids,
        proof: match has_secret {
            true => Proof::Secret(basic.secrets),
            false => Proof::None,
        },
    })
}

/// The header `Authorization: Basic`.
struct Basic {
    client_ids: Vec<String>,
    secrets: Readings,
}

impl Basic {
    fn read(header: &str) -> Result<Self, Error> {
        let (scheme, rest) = header.trim().split_once(' ').ok_or(Error::Header)?;
        if !scheme.eq_ignore_ascii_case("Basic") || header.len() > HEADER_MAX {
            return Err(Error::Header);
        }
        let both = STANDARD.decode(rest.trim()).map(Zeroizing::new);
        let both = both.map_err(|_| Error::Header)?;
        let colon = both.iter().position(|b| *b == b':').ok_or(Error::Header)?;
        let (client_id, secret) = both.split_at(colon);
        let secret = secret.strip_prefix(b":").unwrap_or_default();
        let client_ids = readings(client_id);
        if client_ids.iter().any(|id| id.is_empty()) {
            return Err(Error::Header);
        }
        Ok(Self {
            client_ids: client_ids.iter().map(|id| id.to_string()).collect(),
            secrets: Readings(readings(secret)),
        })
    }
}

/// The texts that a client may mean: form-encoded, as RFC 6749 wants it, or as it is, in UTF-8 or Latin-1.
fn readings(bytes: &[u8]) -> Vec<Secret> {
    let spaced = bytes.iter().map(|b| if *b == b'+' { b' ' } else { *b });
    let spaced: Zeroizing<Vec<u8>> = Zeroizing::new(spaced.collect());
    let decoded: Zeroizing<Vec<u8>> = Zeroizing::new(percent_decode(&spaced).collect());
    let latin: Zeroizing<String> = Zeroizing::new(bytes.iter().map(|b| char::from(*b)).collect());
    let texts = [
        str::from_utf8(&decoded),
        str::from_utf8(bytes),
        Ok(&**latin),
    ];
    let mut readings: Vec<Secret> = Vec::new();
    for text in texts.into_iter().flatten() {
        if !readings.iter().any(|reading| **reading == *text) {
            readings.push(text.into());
        }
    }
    readings
}

/// A signed token by which a client proves who it is.
#[derive(Clone, Debug)]
pub struct Assertion(Secret);

/// An assertion that is good once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// Names the assertion among those of its client. Accept it once in the whole cluster.
    pub jti: String,
    /// When the client made it. If it does not say so, five minutes before it expires.
    pub issued: Timestamp,
    /// Remember `jti` until then.
    pub expires: Timestamp,
}

impl Assertion {
    /// Verifies the assertion of a client with its keys. `audiences` are our issuer and the address of the endpoint.
    ///
    /// # Errors
    ///
    /// Another client's key, another server, a wrong time.
    pub fn verify(
        &self,
        client_id: &str,
        keys: &[Jwk],
        audiences: &[&str],
        now: Timestamp,
    ) -> Result<Verified, Error> {
        let claims = jws::verify(&self.0, Kind::ClientAssertion, keys)?;
        for name in ["iss", "sub"] {
            if claims.text(name)? != Some(client_id) {
                return Err(Error::Claim(name));
            }
        }
        if !claims
            .audiences()?
            .iter()
            .any(|one| audiences.contains(one))
        {
            return Err(Error::Claim("aud"));
        }
        let expires = claims.time("exp")?.ok_or(jws::Error::Claim("exp"))?;
        let (issued, not_before) = (claims.time("iat")?, claims.time("nbf")?);
        let left = expires.duration_since(now);
        let begins = [issued, not_before].into_iter().flatten().max();
        let begins = begins.unwrap_or(expires.saturating_sub(UNDATED_LIFE).unwrap_or(expires));
        let is_early = begins.duration_since(now) > SKEW;
        if left <= -SKEW || left > ASSERTION_LIFE + SKEW || is_early {
            return Err(Error::Time);
        }
        let jti = claims.text("jti")?.filter(|jti| !jti.is_empty());
        Ok(Verified {
            // Not the signature: anybody can make a second one of ES256 from the first.
            jti: match jti {
                Some(jti) => jti.to_owned(),
                None => crate::token::challenge(Token::read(&self.0)?.signed),
            },
            issued: issued.unwrap_or(begins),
            expires: expires.saturating_add(SKEW).unwrap_or(expires),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;
    use crate::testdata::{keys, private_keys};
    use crate::token;

    const SECRET: &str = "s3:+/%ü&= x";
    const ISSUER: &str = "https://sso.example.org/cas/oidc";

    fn basic(text: &[u8]) -> String {
        format!("Basic {}", STANDARD.encode(text))
    }

    fn secret(presented: Presented) -> Readings {
        match presented.proof {
            Proof::Secret(readings) => readings,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn all_encodings_of_a_secret_are_understood() {
        let latin: Vec<u8> = format!("app:{SECRET}").chars().map(|c| c as u8).collect();
        for header in [
            b"app:s3%3A%2B%2F%25%C3%BC%26%3D+x".as_slice(),
            b"app:s3%3A%2B%2F%25%C3%BC%26%3D%20x",
            &latin,
            format!("app:{SECRET}").as_bytes(),
        ] {
            let presented = read(Some(&basic(header)), []).unwrap();
            assert_eq!(presented.client_ids[0], "app");
            assert!(!format!("{presented:?}").contains("s3"));
            let readings = secret(presented);
            assert!(readings.contain(SECRET) && !readings.contain("s3"));
            assert!(!readings.contain(""));
        }
        let body = [("client_id", "app"), ("client_secret", SECRET)];
        assert!(secret(read(None, body).unwrap()).contain(SECRET));
    }

    #[test]
    fn a_name_has_several_readings_too() {
        let names = |header: &str| {
            read(Some(&basic(header.as_bytes())), [])
                .unwrap()
                .client_ids
        };
        assert_eq!(names("https%3A%2F%2Fapp:x")[0], "https://app");
        assert_eq!(names("a+b:x"), ["a b", "a+b"]);
    }

    #[test]
    fn public_clients_have_only_a_name() {
        let is_public = |presented: Presented| {
            assert_eq!(presented.client_ids, ["app"]);
            matches!(presented.proof, Proof::None)
        };
        assert!(is_public(read(None, [("client_id", "app")]).unwrap()));
        let empty = [("client_id", "app"), ("client_secret", "")];
        assert!(is_public(read(None, empty).unwrap()));
        assert!(is_public(read(Some(&basic(b"app:")), []).unwrap()));
    }

    #[test]
    fn only_the_harmless_double_is_accepted() {
        let header = basic(b"app:secret");
        let with = |pairs: &[(&str, &str)]| read(Some(&header), pairs.iter().copied()).map(secret);
        let same = [("client_id", "app"), ("client_secret", "secret")];
        assert!(with(&same).unwrap().contain("secret"));
        assert!(with(&same[..1]).unwrap().contain("secret"));
        for other in [
            [("client_id", "app"), ("client_secret", "other")],
            [("client_id", "other"), ("client_secret", "secret")],
            [
                ("client_assertion", "x.y.z"),
                ("client_assertion_type", ASSERTION_TYPE),
            ],
        ] {
            let error = with(&other).unwrap_err();
            assert_eq!(error, Error::SeveralWays, "{other:?}");
            assert_eq!(token::Error::from(error).code(), "invalid_client");
        }
    }

    #[test]
    fn broken_headers_are_refused() {
        for header in [
            "",
            "Basic",
            "Basic ?",
            "Basic YXBw",
            "Basic OnNlY3JldA==",
            "Bearer eDp5",
        ] {
            assert_eq!(
                read(Some(header), []).unwrap_err(),
                Error::Header,
                "{header}"
            );
        }
        let missing = ParameterError::Missing("client_id");
        assert_eq!(read(None, []).unwrap_err(), missing.into());
    }

    /// Signs claims, some of which are changed, and verifies them at second 1,000.
    fn assertion(changed: &Value) -> Result<Verified, Error> {
        let mut claims = json!({
            "iss": "app", "sub": "app", "aud": ISSUER, "exp": 1060, "iat": 1000, "jti": "1",
        });
        for (name, value) in changed.as_object().unwrap() {
            claims[name] = value.clone();
        }
        let key = &private_keys()[0];
        let claims = claims.as_object_mut().unwrap();
        claims.retain(|_, value| !value.is_null());
        let token = jws::sign(Kind::ClientAssertion, claims, &key.kid, &key.key)?;
        let body = [
            ("client_assertion", &*token),
            ("client_assertion_type", ASSERTION_TYPE),
        ];
        let presented = read(None, body)?;
        let Proof::Assertion(assertion) = presented.proof else {
            panic!("{presented:?}");
        };
        let audiences = [ISSUER, "https://sso.example.org/cas/oidc/token"];
        let now = Timestamp::from_second(1000).unwrap();
        assertion.verify(&presented.client_ids[0], &keys(), &audiences, now)
    }

    #[test]
    fn an_assertion_is_good_for_its_client_here_and_now() {
        let verified = assertion(&json!({})).unwrap();
        assert_eq!((&*verified.jti, verified.expires.as_second()), ("1", 1120));
        let endpoint = json!({ "aud": ["x", "https://sso.example.org/cas/oidc/token"] });
        assert!(assertion(&endpoint).is_ok());
        let bare = |exp| {
            assertion(&json!({ "exp": exp, "iat": null, "jti": null }))
                .unwrap()
                .jti
        };
        assert!(bare(1060) == bare(1060) && bare(1060) != bare(1061));
        assert!(assertion(&json!({ "exp": 4600, "iat": null })).is_err());
        for (changed, error) in [
            (json!({ "iss": "other" }), Error::Claim("iss")),
            (
                json!({ "aud": "https://other.example.org" }),
                Error::Claim("aud"),
            ),
            (json!({ "exp": 940 }), Error::Time),
            (json!({ "exp": 10_000 }), Error::Time),
            (json!({ "iat": 1061 }), Error::Time),
            (json!({ "nbf": 1061 }), Error::Time),
            (json!({ "exp": "1060" }), jws::Error::Claim("exp").into()),
            (json!({ "sub": 1 }), jws::Error::Claim("sub").into()),
        ] {
            assert_eq!(assertion(&changed), Err(error), "{changed}");
        }
    }

    #[test]
    fn an_assertion_names_the_client_of_the_request() {
        let key = &private_keys()[0];
        let claims = json!({ "sub": "app" });
        let claims = claims.as_object().unwrap();
        let token = jws::sign(Kind::ClientAssertion, claims, &key.kid, &key.key).unwrap();
        let body = [
            ("client_assertion", &*token),
            ("client_assertion_type", ASSERTION_TYPE),
            ("client_id", "other"),
        ];
        assert_eq!(read(None, body).unwrap_err(), Error::Claim("sub"));
        let body = &body[..1];
        let missing = ParameterError::Missing("client_assertion_type");
        assert_eq!(
            read(None, body.iter().copied()).unwrap_err(),
            missing.into()
        );
    }

    proptest! {
        #[test]
        fn whatever_comes_in_is_judged(bytes in any::<Vec<u8>>(), text in ".{0,40}") {
            drop(read(Some(&basic(&bytes)), []));
            drop(read(Some(&text), [("client_assertion", &*text)]));
        }

        #[test]
        fn every_secret_is_found_in_its_encoding(secret in ".{1,40}") {
            let encoded = percent_encoding::utf8_percent_encode(&secret, percent_encoding::NON_ALPHANUMERIC);
            for text in [format!("app:{encoded}"), format!("app:{secret}")] {
                let presented = read(Some(&basic(text.as_bytes())), []).unwrap();
                let Proof::Secret(readings) = presented.proof else { panic!("{text}") };
                prop_assert!(readings.contain(&secret));
            }
        }
    }
}
