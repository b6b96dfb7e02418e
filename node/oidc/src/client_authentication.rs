//! Client authentication with a secret in the header or body, with a signed assertion, or with the
//! client id alone.
//!
//! Clients encode Basic credentials in different ways, so one header is decoded into several
//! candidates. The standard decoding comes first.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use percent_encoding::percent_decode;
use zeroize::Zeroizing;

use crate::authorization::MAX_CLIENT_ID_BYTES;
use crate::jwk::Jwk;
use crate::jws::{self, JwtKind, UnverifiedJwt};
use crate::parameters::{ParameterLimits, Parameters};
use crate::{ParameterError, Secret};

/// Allows for values that are encoded twice.
const MAX_HEADER_BYTES: usize = 4 * (MAX_CLIENT_ID_BYTES + MAX_SECRET_BYTES);

const MAX_SECRET_BYTES: usize = 1024;

const PARAMETER_LIMITS: &ParameterLimits = &[
    ("client_id", MAX_CLIENT_ID_BYTES),
    ("client_secret", MAX_SECRET_BYTES),
    ("client_assertion_type", 128),
    ("client_assertion", jws::MAX_JWT_BYTES),
];

const ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";

const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_secs(60);

/// Some libraries issue assertions that are valid for an hour.
const MAX_ASSERTION_LIFETIME: SignedDuration = SignedDuration::from_hours(1);
/// The limit for an assertion without `iat` and `nbf`.
const MAX_UNDATED_LIFETIME: SignedDuration = SignedDuration::from_mins(5);

/// Why client authentication failed. All but parameter errors are reported as `invalid_client`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientAuthError {
    /// A parameter is missing, repeated or too long.
    #[error(transparent)]
    Parameter(#[from] ParameterError),
    /// The header is not `Basic` with a client id and a secret.
    #[error("the Authorization header is malformed")]
    MalformedHeader,
    /// The header and the body disagree, or there is both a secret and an assertion.
    #[error("the client uses more than one authentication method")]
    MultipleMethods,
    /// The assertion cannot be verified.
    #[error("the client assertion is refused: {0}")]
    Assertion(#[from] jws::JwsError),
    /// The assertion is for another server or another client.
    #[error("the claim {0} of the client assertion is wrong")]
    InvalidClaim(&'static str),
    /// The assertion has expired, is valid for more than an hour, or is not valid yet.
    #[error("the client assertion is not valid at this time")]
    InvalidTime,
}

/// The unverified id and credential that a client presents.
#[derive(Clone, Debug)]
pub struct UnverifiedClient {
    /// The possible decodings of the client id. The first one that is registered applies.
    pub client_ids: Vec<String>,
    /// The credential to verify.
    pub credential: ClientCredential,
}

/// The credential with which a client authenticates.
#[derive(Clone, Debug)]
pub enum ClientCredential {
    /// No credential. Acceptable only for public clients.
    None,
    /// `client_secret_basic` or `client_secret_post`.
    Secret(SecretCandidates),
    /// `private_key_jwt`.
    Assertion(ClientAssertion),
}

/// The possible decodings of a presented secret.
#[derive(Clone, Debug)]
pub struct SecretCandidates(Vec<Secret>);

impl SecretCandidates {
    /// Returns whether a candidate equals `secret`. The comparison takes constant time.
    #[must_use]
    pub fn contains(&self, secret: &str) -> bool {
        let hash = |text: &str| digest(&SHA256, text.as_bytes());
        let expected = hash(secret);
        let is_equal = |candidate: &Secret| {
            verify_slices_are_equal(hash(candidate).as_ref(), expected.as_ref()).is_ok()
        };
        // Do not stop at the first match.
        let matches = self
            .0
            .iter()
            .filter(|candidate| is_equal(candidate))
            .count();
        matches > 0 && !secret.is_empty()
    }
}

/// Extracts the client's credentials from the `Authorization` header and the form body.
///
/// # Errors
///
/// Fails if there is no client id, or more than one authentication method. The same secret in both
/// places is accepted, because it is harmless and some clients send it.
pub fn parse_credentials<'a>(
    authorization: Option<&str>,
    pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<UnverifiedClient, ClientAuthError> {
    let body = Parameters::parse(pairs, PARAMETER_LIMITS)?;
    let client_id = body.get("client_id");
    let secret = body.get("client_secret");
    let basic = authorization.map(BasicAuth::parse).transpose()?;
    if let Some(assertion) = body.get("client_assertion") {
        if basic.is_some() || secret.is_some() {
            return Err(ClientAuthError::MultipleMethods);
        }
        if body.required("client_assertion_type")? != ASSERTION_TYPE {
            return Err(ParameterError::Malformed("client_assertion_type").into());
        }
        let claims = UnverifiedJwt::parse(assertion)?.claims;
        let subject = claims
            .string("sub")?
            .ok_or(jws::JwsError::InvalidClaim("sub"))?;
        if subject.len() > MAX_CLIENT_ID_BYTES || client_id.is_some_and(|id| id != subject) {
            return Err(ClientAuthError::InvalidClaim("sub"));
        }
        return Ok(UnverifiedClient {
            client_ids: vec![subject.to_owned()],
            credential: ClientCredential::Assertion(ClientAssertion(assertion.into())),
        });
    }
    let Some(basic) = basic else {
        return Ok(UnverifiedClient {
            client_ids: vec![body.required("client_id")?.to_owned()],
            credential: match secret {
                Some(secret) => ClientCredential::Secret(SecretCandidates(vec![secret.into()])),
                None => ClientCredential::None,
            },
        });
    };
    let is_other_client =
        client_id.is_some_and(|id| !basic.client_ids.iter().any(|candidate| candidate == id));
    if is_other_client || secret.is_some_and(|secret| !basic.secrets.contains(secret)) {
        return Err(ClientAuthError::MultipleMethods);
    }
    let has_secret = basic.secrets.0.iter().any(|secret| !secret.is_empty());
    Ok(UnverifiedClient {
        client_ids: basic.client_ids,
        credential: if has_secret {
            ClientCredential::Secret(basic.secrets)
        } else {
            ClientCredential::None
        },
    })
}

/// The content of an `Authorization: Basic` header.
struct BasicAuth {
    client_ids: Vec<String>,
    secrets: SecretCandidates,
}

impl BasicAuth {
    fn parse(header: &str) -> Result<Self, ClientAuthError> {
        let (scheme, encoded) = header
            .trim()
            .split_once(' ')
            .ok_or(ClientAuthError::MalformedHeader)?;
        if !scheme.eq_ignore_ascii_case("Basic") || header.len() > MAX_HEADER_BYTES {
            return Err(ClientAuthError::MalformedHeader);
        }
        let decoded = STANDARD.decode(encoded.trim()).map(Zeroizing::new);
        let decoded = decoded.map_err(|_| ClientAuthError::MalformedHeader)?;
        let colon = decoded
            .iter()
            .position(|b| *b == b':')
            .ok_or(ClientAuthError::MalformedHeader)?;
        let (client_id, secret) = decoded.split_at(colon);
        let secret = secret.strip_prefix(b":").unwrap_or_default();
        let client_ids = decode_candidates(client_id);
        if client_ids.iter().any(|id| id.is_empty()) {
            return Err(ClientAuthError::MalformedHeader);
        }
        Ok(Self {
            client_ids: client_ids.iter().map(|id| id.to_string()).collect(),
            secrets: SecretCandidates(decode_candidates(secret)),
        })
    }
}

/// Decodes a value as form-encoded (RFC 6749), as raw UTF-8 and as raw Latin-1, without duplicates.
fn decode_candidates(bytes: &[u8]) -> Vec<Secret> {
    let spaced = bytes.iter().map(|b| if *b == b'+' { b' ' } else { *b });
    let spaced: Zeroizing<Vec<u8>> = Zeroizing::new(spaced.collect());
    let decoded: Zeroizing<Vec<u8>> = Zeroizing::new(percent_decode(&spaced).collect());
    let latin1: Zeroizing<String> = Zeroizing::new(bytes.iter().map(|b| char::from(*b)).collect());
    let decodings = [
        str::from_utf8(&decoded),
        str::from_utf8(bytes),
        Ok(&**latin1),
    ];
    let mut candidates: Vec<Secret> = Vec::new();
    for text in decodings.into_iter().flatten() {
        if !candidates.iter().any(|candidate| **candidate == *text) {
            candidates.push(text.into());
        }
    }
    candidates
}

/// A signed JWT with which a client authenticates.
#[derive(Clone, Debug)]
pub struct ClientAssertion(Secret);

/// A valid assertion that must still be checked for replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedClientAssertion {
    /// Identifies the assertion within its client. The caller must accept it only once in the whole
    /// cluster.
    pub jti: String,
    /// `iat`, or else `nbf`, or else five minutes before `exp`.
    pub issued_at: Timestamp,
    /// The caller must remember `jti` until this time.
    pub expires_at: Timestamp,
}

impl ClientAssertion {
    /// Verifies the assertion with the client's keys. `audiences` are our issuer and the URL of the
    /// endpoint.
    ///
    /// # Errors
    ///
    /// Fails if the signature, client, audience or time is wrong.
    pub fn verify(
        &self,
        client_id: &str,
        keys: &[Jwk],
        audiences: &[&str],
        now: Timestamp,
    ) -> Result<VerifiedClientAssertion, ClientAuthError> {
        let claims = jws::verify(&self.0, JwtKind::ClientAssertion, keys)?;
        for name in ["iss", "sub"] {
            if claims.string(name)? != Some(client_id) {
                return Err(ClientAuthError::InvalidClaim(name));
            }
        }
        if !claims
            .audiences()?
            .iter()
            .any(|audience| audiences.contains(audience))
        {
            return Err(ClientAuthError::InvalidClaim("aud"));
        }
        let expires_at = claims
            .timestamp("exp")?
            .ok_or(jws::JwsError::InvalidClaim("exp"))?;
        let (issued_at, not_before) = (claims.timestamp("iat")?, claims.timestamp("nbf")?);
        let remaining = expires_at.duration_since(now);
        let valid_from = [issued_at, not_before].into_iter().flatten().max();
        let valid_from = valid_from.unwrap_or(
            expires_at
                .saturating_sub(MAX_UNDATED_LIFETIME)
                .unwrap_or(expires_at),
        );
        let is_early = valid_from.duration_since(now) > MAX_CLOCK_SKEW;
        if remaining <= -MAX_CLOCK_SKEW
            || remaining > MAX_ASSERTION_LIFETIME + MAX_CLOCK_SKEW
            || is_early
        {
            return Err(ClientAuthError::InvalidTime);
        }
        let jti = claims.string("jti")?.filter(|jti| !jti.is_empty());
        Ok(VerifiedClientAssertion {
            // The fallback hash excludes the signature, because ES256 signatures are malleable.
            jti: match jti {
                Some(jti) => jti.to_owned(),
                None => crate::token::s256_challenge(UnverifiedJwt::parse(&self.0)?.signing_input),
            },
            issued_at: issued_at.unwrap_or(valid_from),
            expires_at: expires_at
                .saturating_add(MAX_CLOCK_SKEW)
                .unwrap_or(expires_at),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;
    use crate::testdata::{private_keys, public_keys};
    use crate::token;

    const SECRET: &str = "s3:+/%ü&= x";
    const ISSUER: &str = "https://sso.example.org/cas/oidc";

    fn basic_header(text: &[u8]) -> String {
        format!("Basic {}", STANDARD.encode(text))
    }

    fn expect_secret(auth: UnverifiedClient) -> SecretCandidates {
        match auth.credential {
            ClientCredential::Secret(candidates) => candidates,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn accepts_all_secret_encodings() {
        let latin1: Vec<u8> = format!("app:{SECRET}").chars().map(|c| c as u8).collect();
        for header in [
            b"app:s3%3A%2B%2F%25%C3%BC%26%3D+x".as_slice(),
            b"app:s3%3A%2B%2F%25%C3%BC%26%3D%20x",
            &latin1,
            format!("app:{SECRET}").as_bytes(),
        ] {
            let auth = parse_credentials(Some(&basic_header(header)), []).unwrap();
            assert_eq!(auth.client_ids[0], "app");
            assert!(!format!("{auth:?}").contains("s3"));
            let candidates = expect_secret(auth);
            assert!(candidates.contains(SECRET) && !candidates.contains("s3"));
            assert!(!candidates.contains(""));
        }
        let body = [("client_id", "app"), ("client_secret", SECRET)];
        assert!(expect_secret(parse_credentials(None, body).unwrap()).contains(SECRET));
    }

    #[test]
    fn client_id_has_several_candidates() {
        let client_ids = |header: &str| {
            parse_credentials(Some(&basic_header(header.as_bytes())), [])
                .unwrap()
                .client_ids
        };
        assert_eq!(client_ids("https%3A%2F%2Fapp:x")[0], "https://app");
        assert_eq!(client_ids("a+b:x"), ["a b", "a+b"]);
    }

    #[test]
    fn public_client_has_no_credential() {
        let is_public = |auth: UnverifiedClient| {
            assert_eq!(auth.client_ids, ["app"]);
            matches!(auth.credential, ClientCredential::None)
        };
        assert!(is_public(
            parse_credentials(None, [("client_id", "app")]).unwrap()
        ));
        let empty = [("client_id", "app"), ("client_secret", "")];
        assert!(is_public(parse_credentials(None, empty).unwrap()));
        assert!(is_public(
            parse_credentials(Some(&basic_header(b"app:")), []).unwrap()
        ));
    }

    #[test]
    fn header_and_body_must_agree() {
        let header = basic_header(b"app:secret");
        let parse_with = |pairs: &[(&str, &str)]| {
            parse_credentials(Some(&header), pairs.iter().copied()).map(expect_secret)
        };
        let same = [("client_id", "app"), ("client_secret", "secret")];
        assert!(parse_with(&same).unwrap().contains("secret"));
        assert!(parse_with(&same[..1]).unwrap().contains("secret"));
        for other in [
            [("client_id", "app"), ("client_secret", "other")],
            [("client_id", "other"), ("client_secret", "secret")],
            [
                ("client_assertion", "x.y.z"),
                ("client_assertion_type", ASSERTION_TYPE),
            ],
        ] {
            let error = parse_with(&other).unwrap_err();
            assert_eq!(error, ClientAuthError::MultipleMethods, "{other:?}");
            assert_eq!(token::OAuthTokenError::from(error).code(), "invalid_client");
        }
    }

    #[test]
    fn rejects_malformed_headers() {
        for header in [
            "",
            "Basic",
            "Basic ?",
            "Basic YXBw",
            "Basic OnNlY3JldA==",
            "Bearer eDp5",
        ] {
            assert_eq!(
                parse_credentials(Some(header), []).unwrap_err(),
                ClientAuthError::MalformedHeader,
                "{header}"
            );
        }
        let missing = ParameterError::Missing("client_id");
        assert_eq!(parse_credentials(None, []).unwrap_err(), missing.into());
    }

    /// Signs an assertion with some claims overridden, and verifies it at second 1,000.
    fn verify_with(overrides: &Value) -> Result<VerifiedClientAssertion, ClientAuthError> {
        let mut claims = json!({
            "iss": "app", "sub": "app", "aud": ISSUER, "exp": 1060, "iat": 1000, "jti": "1",
        });
        for (name, value) in overrides.as_object().unwrap() {
            claims[name] = value.clone();
        }
        let key = &private_keys()[0];
        let claims = claims.as_object_mut().unwrap();
        claims.retain(|_, value| !value.is_null());
        let token = jws::sign(JwtKind::ClientAssertion, claims, &key.kid, &key.key)?;
        let body = [
            ("client_assertion", &*token),
            ("client_assertion_type", ASSERTION_TYPE),
        ];
        let auth = parse_credentials(None, body)?;
        let ClientCredential::Assertion(assertion) = auth.credential else {
            panic!("{auth:?}");
        };
        let audiences = [ISSUER, "https://sso.example.org/cas/oidc/token"];
        let now = Timestamp::from_second(1000).unwrap();
        assertion.verify(&auth.client_ids[0], &public_keys(), &audiences, now)
    }

    #[test]
    fn assertion_checks_client_audience_and_time() {
        let verified = verify_with(&json!({})).unwrap();
        assert_eq!(
            (&*verified.jti, verified.expires_at.as_second()),
            ("1", 1120)
        );
        let endpoint = json!({ "aud": ["x", "https://sso.example.org/cas/oidc/token"] });
        assert!(verify_with(&endpoint).is_ok());
        let derived_jti = |exp| {
            verify_with(&json!({ "exp": exp, "iat": null, "jti": null }))
                .unwrap()
                .jti
        };
        assert!(derived_jti(1060) == derived_jti(1060) && derived_jti(1060) != derived_jti(1061));
        assert!(verify_with(&json!({ "exp": 4600, "iat": null })).is_err());
        for (overrides, error) in [
            (
                json!({ "iss": "other" }),
                ClientAuthError::InvalidClaim("iss"),
            ),
            (
                json!({ "aud": "https://other.example.org" }),
                ClientAuthError::InvalidClaim("aud"),
            ),
            (json!({ "exp": 940 }), ClientAuthError::InvalidTime),
            (json!({ "exp": 10_000 }), ClientAuthError::InvalidTime),
            (json!({ "iat": 1061 }), ClientAuthError::InvalidTime),
            (json!({ "nbf": 1061 }), ClientAuthError::InvalidTime),
            (
                json!({ "exp": "1060" }),
                jws::JwsError::InvalidClaim("exp").into(),
            ),
            (
                json!({ "sub": 1 }),
                jws::JwsError::InvalidClaim("sub").into(),
            ),
        ] {
            assert_eq!(verify_with(&overrides), Err(error), "{overrides}");
        }
    }

    #[test]
    fn assertion_subject_must_match_client_id() {
        let key = &private_keys()[0];
        let claims = json!({ "sub": "app" });
        let claims = claims.as_object().unwrap();
        let token = jws::sign(JwtKind::ClientAssertion, claims, &key.kid, &key.key).unwrap();
        let body = [
            ("client_assertion", &*token),
            ("client_assertion_type", ASSERTION_TYPE),
            ("client_id", "other"),
        ];
        assert_eq!(
            parse_credentials(None, body).unwrap_err(),
            ClientAuthError::InvalidClaim("sub")
        );
        let body = &body[..1];
        let missing = ParameterError::Missing("client_assertion_type");
        assert_eq!(
            parse_credentials(None, body.iter().copied()).unwrap_err(),
            missing.into()
        );
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(bytes in any::<Vec<u8>>(), text in ".{0,40}") {
            drop(parse_credentials(Some(&basic_header(&bytes)), []));
            drop(parse_credentials(Some(&text), [("client_assertion", &*text)]));
        }

        #[test]
        fn any_secret_matches_raw_or_encoded(secret in ".{1,40}") {
            let encoded = percent_encoding::utf8_percent_encode(&secret, percent_encoding::NON_ALPHANUMERIC);
            for text in [format!("app:{encoded}"), format!("app:{secret}")] {
                let auth = parse_credentials(Some(&basic_header(text.as_bytes())), []).unwrap();
                let ClientCredential::Secret(candidates) = auth.credential else { panic!("{text}") };
                prop_assert!(candidates.contains(&secret));
            }
        }
    }
}
