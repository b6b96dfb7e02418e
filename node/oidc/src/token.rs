//! Requests to the token endpoint, and its answers.

use std::fmt;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde_json::{Value, json};

use crate::parameters::{ParameterLimits, Parameters};
use crate::redirect_uri::URI_MAX;
use crate::{ParameterError, Secret, client_authentication};

const KNOWN: &ParameterLimits = &[
    ("grant_type", 128),
    ("response_type", 128),
    ("code", TOKEN_MAX),
    ("redirect_uri", URI_MAX),
    ("code_verifier", 256),
    ("refresh_token", TOKEN_MAX),
    ("device_code", TOKEN_MAX),
    ("scope", 2048),
];

/// What devices that knew Apereo CAS send as `response_type`, in place of a `grant_type`.
pub const DEVICE_CODE: &str = "device_code";

/// Longest code or refresh token, in bytes.
const TOKEN_MAX: usize = 4096;

/// Why a client gets no token. The text is for its developers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A parameter is missing, repeated, too long or malformed.
    #[error(transparent)]
    Parameter(#[from] ParameterError),
    /// Nobody knows the client, or it has not proved who it is.
    #[error("the client is unknown, or its credentials are wrong")]
    Client,
    /// Too many wrong secrets or new devices came from this address. The number is that of the seconds to wait.
    #[error(
        "too many wrong secrets or device authorization requests from this IP address; try again \
         in {0} s"
    )]
    Throttled(u64),
    /// The code or token is unknown, used up, expired, or belongs to another client or address.
    #[error("the code or token is not valid, or not for this client and redirect_uri")]
    Grant,
    /// The verifier of PKCE does not fit.
    #[error("the code_verifier does not match the code_challenge")]
    Verifier,
    /// The definition does not allow this kind of grant.
    #[error("this client may not use this grant_type")]
    UnauthorizedClient,
    /// Nobody may use this kind of grant.
    #[error("this grant_type is not supported")]
    GrantType,
    /// More than the person has agreed to, or the definition allows.
    #[error("one of the scopes was not granted")]
    Scope,
    /// A `resource` was not granted (RFC 8707).
    #[error("one of the resources was not granted")]
    Target,
    /// The person has not typed the code yet.
    #[error("the user has not approved the request yet")]
    AuthorizationPending,
    /// A device asks too often.
    #[error("the device is polling too often")]
    SlowDown,
    /// The person says no.
    #[error("access was denied")]
    AccessDenied,
    /// The device's code has expired.
    #[error("the device code has expired")]
    ExpiredToken,
    /// No majority of the cluster can decide. The client may try again with the same code.
    #[error("the server is temporarily unavailable")]
    TemporarilyUnavailable,
}

impl From<client_authentication::Error> for Error {
    fn from(error: client_authentication::Error) -> Self {
        match error {
            client_authentication::Error::Parameter(parameter) => Self::Parameter(parameter),
            _ => Self::Client,
        }
    }
}

impl Error {
    /// The value of `error` in an answer.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Parameter(_) => "invalid_request",
            Self::Client => "invalid_client",
            Self::Grant | Self::Verifier => "invalid_grant",
            Self::UnauthorizedClient => "unauthorized_client",
            Self::GrantType => "unsupported_grant_type",
            Self::Scope => "invalid_scope",
            Self::Target => "invalid_target",
            Self::AuthorizationPending => "authorization_pending",
            Self::SlowDown => "slow_down",
            Self::AccessDenied => "access_denied",
            Self::ExpiredToken => "expired_token",
            Self::Throttled(_) | Self::TemporarilyUnavailable => "temporarily_unavailable",
        }
    }

    /// The HTTP status of the answer. One with 401 also has `WWW-Authenticate: Basic`.
    #[must_use]
    pub fn status(&self) -> u16 {
        match self {
            Self::Client => 401,
            Self::Throttled(_) => 429,
            Self::TemporarilyUnavailable => 503,
            _ => 400,
        }
    }

    /// The body of the answer.
    #[must_use]
    pub fn to_json(&self) -> Value {
        json!({ "error": self.code(), "error_description": self.to_string() })
    }
}

/// What a client gives for a token.
#[derive(Clone, Debug)]
pub enum Grant {
    /// `authorization_code`.
    Code {
        /// What the browser has brought.
        code: Secret,
        /// The address to which it was brought.
        redirect_uri: Option<String>,
        /// See [`check_verifier`].
        verifier: Option<Secret>,
    },
    /// `refresh_token`.
    Refresh {
        /// From an earlier answer.
        token: Secret,
        /// Empty for all that were granted. They may shrink, not grow.
        scopes: Vec<String>,
    },
    /// `client_credentials`: access for the client itself, without a person.
    Client {
        /// Empty for all that the definition allows.
        scopes: Vec<String>,
    },
    /// `urn:ietf:params:oauth:grant-type:device_code`.
    Device {
        /// What the device got when it began.
        code: Secret,
    },
}

impl Grant {
    /// Reads a request from the fields of its body.
    ///
    /// # Errors
    ///
    /// Parameters, or a kind of grant that is not supported.
    pub fn read<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, Error> {
        let given = Parameters::read(pairs, KNOWN)?;
        let secret = |name| given.required(name).map(Secret::from);
        let scopes = given.words("scope");
        if given.get("grant_type").is_none() && given.get("response_type") == Some(DEVICE_CODE) {
            return Ok(Self::Device {
                code: secret("code")?,
            });
        }
        Ok(match given.required("grant_type")? {
            "authorization_code" => Self::Code {
                code: secret("code")?,
                redirect_uri: given.get("redirect_uri").map(str::to_owned),
                verifier: given.get("code_verifier").map(Secret::from),
            },
            "refresh_token" => Self::Refresh {
                token: secret("refresh_token")?,
                scopes,
            },
            "client_credentials" => Self::Client { scopes },
            "urn:ietf:params:oauth:grant-type:device_code" => Self::Device {
                code: secret("device_code")?,
            },
            _ => return Err(Error::GrantType),
        })
    }
}

/// Checks PKCE: the verifier must fit the challenge of the authorization request (RFC 7636).
///
/// A verifier without a challenge is refused too. Somebody may have taken the challenge out of the request.
///
/// # Errors
///
/// [`Error::Verifier`].
pub fn check_verifier(challenge: Option<&str>, verifier: Option<&str>) -> Result<(), Error> {
    let is_letter = |b: u8| b.is_ascii_alphanumeric() || b"-._~".contains(&b);
    let fits = match (challenge, verifier) {
        (None, None) => true,
        (Some(challenge), Some(verifier)) => {
            let own = self::challenge(verifier);
            (43..=128).contains(&verifier.len())
                && verifier.bytes().all(is_letter)
                && verify_slices_are_equal(own.as_bytes(), challenge.as_bytes()).is_ok()
        }
        _ => false,
    };
    if fits { Ok(()) } else { Err(Error::Verifier) }
}

/// What a client sends first for a verifier, with the method S256.
#[must_use]
pub fn challenge(verifier: &str) -> String {
    BASE64.encode(digest(&SHA256, verifier.as_bytes()))
}

/// What a client gets. The answer needs the header `Cache-Control: no-store`.
#[derive(Clone)]
pub struct Answer<'a> {
    /// Opens userinfo and other services.
    pub access_token: &'a str,
    /// Seconds until it expires.
    pub expires_in: u64,
    /// Brings new tokens later.
    pub refresh_token: Option<&'a str>,
    /// Says who signed in.
    pub id_token: Option<&'a str>,
    /// What was granted.
    pub scopes: &'a [String],
}

impl Answer<'_> {
    /// The body of the answer.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let mut answer = json!({
            "access_token": self.access_token,
            "token_type": "Bearer",
            "expires_in": self.expires_in,
            "scope": self.scopes.join(" "),
        });
        let others = [
            ("refresh_token", self.refresh_token),
            ("id_token", self.id_token),
        ];
        for (name, token) in others {
            if let Some(token) = token {
                answer[name] = token.into();
            }
        }
        answer
    }
}

impl fmt::Debug for Answer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answer")
            .field("expires_in", &self.expires_in)
            .field("scopes", &self.scopes)
            .finish_non_exhaustive()
    }
}

/// The claim `at_hash`, which ties an `id_token` to the access token beside it. Both algorithms use SHA-256.
#[must_use]
pub fn at_hash(access_token: &str) -> String {
    let hash = digest(&SHA256, access_token.as_bytes());
    BASE64.encode(hash.as_ref().split_at(16).0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// RFC 7636, appendix B.
    const VERIFIER: &str = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
    const CHALLENGE: &str = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";

    #[test]
    fn verifier_must_fit_the_challenge() {
        assert_eq!(check_verifier(Some(CHALLENGE), Some(VERIFIER)), Ok(()));
        assert_eq!(check_verifier(None, None), Ok(()));
        let challenge = |verifier: &str| BASE64.encode(digest(&SHA256, verifier.as_bytes()));
        let check = |verifier: &str| check_verifier(Some(&challenge(verifier)), Some(verifier));
        assert_eq!(check(&"a".repeat(128)), Ok(()));
        let refused = [
            check_verifier(Some(CHALLENGE), None),
            check_verifier(None, Some(VERIFIER)),
            check_verifier(Some(CHALLENGE), Some(CHALLENGE)),
            check_verifier(Some(VERIFIER), Some(VERIFIER)),
            check(&"a".repeat(42)),
            check(&"a".repeat(129)),
            check(&"ä".repeat(30)),
        ];
        assert_eq!(refused, [Err(Error::Verifier); 7]);
    }

    /// The example of OpenID Connect Core, A.3.
    #[test]
    fn at_hash_is_that_of_the_standard() {
        let token = "jHkWEdUXMU1BwAsC4vtUsZwnNvTIxEl0z9K3vx5KF0Y";
        assert_eq!(at_hash(token), "77QmUPtjPfzWtF2AnpK9RQ");
    }

    #[test]
    fn grants_are_read_and_not_printed() {
        let code = [
            ("grant_type", "authorization_code"),
            ("code", "OC-1"),
            ("redirect_uri", "https://app.example.org/cb"),
            ("code_verifier", VERIFIER),
            ("client_id", "app"),
        ];
        let grant = Grant::read(code).unwrap();
        let printed = format!("{grant:?}");
        assert!(
            !printed.contains("OC-1") && !printed.contains(VERIFIER),
            "{printed}"
        );
        let Grant::Code { code, verifier, .. } = grant else {
            panic!("{printed}");
        };
        assert_eq!((&*code, verifier.as_deref()), ("OC-1", Some(VERIFIER)));

        let refresh = [
            ("grant_type", "refresh_token"),
            ("refresh_token", "RT-1"),
            ("scope", "a b"),
        ];
        let refresh = Grant::read(refresh);
        assert!(matches!(refresh, Ok(Grant::Refresh { scopes, .. }) if scopes == ["a", "b"]));
        let client = Grant::read([("grant_type", "client_credentials")]);
        assert!(matches!(client, Ok(Grant::Client { scopes }) if scopes.is_empty()));
        let device = "urn:ietf:params:oauth:grant-type:device_code";
        let device = Grant::read([("grant_type", device), ("device_code", "D")]);
        assert!(matches!(device, Ok(Grant::Device { .. })));
        let device = Grant::read([("response_type", DEVICE_CODE), ("code", "D")]);
        assert!(matches!(device, Ok(Grant::Device { .. })));
    }

    #[test]
    fn each_mistake_has_its_own_code() {
        let code = |pairs: &[(&str, &str)]| Grant::read(pairs.iter().copied()).unwrap_err().code();
        assert_eq!(code(&[]), "invalid_request");
        assert_eq!(
            code(&[("grant_type", "password")]),
            "unsupported_grant_type"
        );
        assert_eq!(code(&[("grant_type", "refresh_token")]), "invalid_request");
        let twice = [
            ("grant_type", "refresh_token"),
            ("refresh_token", "a"),
            ("refresh_token", "a"),
        ];
        assert_eq!(code(&twice), "invalid_request");
        let error = Error::Client;
        assert_eq!(
            (error.status(), &error.to_json()["error"]),
            (401, &json!("invalid_client"))
        );
    }

    #[test]
    fn answers_have_only_what_there_is() {
        let scopes = ["openid".to_owned(), "email".to_owned()];
        let answer = Answer {
            access_token: "AT-1",
            expires_in: 28_800,
            refresh_token: None,
            id_token: Some("x.y.z"),
            scopes: &scopes,
        };
        let expected = json!({
            "access_token": "AT-1", "token_type": "Bearer", "expires_in": 28_800,
            "scope": "openid email", "id_token": "x.y.z",
        });
        assert_eq!(answer.to_json(), expected);
        assert!(!format!("{answer:?}").contains("AT-1"));
    }

    proptest! {
        #[test]
        fn whatever_comes_in_is_judged(
            pairs in proptest::collection::vec(
                (proptest::sample::select(KNOWN).prop_map(|(name, _)| name), "(refresh_token|.{0,50})"), 0..8,
            ),
            verifier in ".{0,200}",
        ) {
            drop(Grant::read(pairs.iter().map(|(name, value)| (*name, &**value))));
            prop_assert!(check_verifier(Some(CHALLENGE), Some(&verifier)).is_err());
        }
    }
}
