//! Requests and responses of the token endpoint.

use std::fmt;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde_json::{Value, json};

use crate::parameters::{ParameterLimits, Parameters};
use crate::redirect_uri::MAX_URI_BYTES;
use crate::{ParameterError, Secret, client_authentication};

const PARAMETER_LIMITS: &ParameterLimits = &[
    ("grant_type", 128),
    ("response_type", 128),
    ("code", MAX_TOKEN_BYTES),
    ("redirect_uri", MAX_URI_BYTES),
    ("code_verifier", 256),
    ("refresh_token", MAX_TOKEN_BYTES),
    ("device_code", MAX_TOKEN_BYTES),
    ("scope", 2048),
];

/// The `response_type` that devices written for Apereo CAS send instead of a `grant_type`.
pub const DEVICE_CODE_RESPONSE_TYPE: &str = "device_code";

/// The size limit of a code or a refresh token.
const MAX_TOKEN_BYTES: usize = 4096;

/// An error response of the token endpoint. The message is for the client's developers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OAuthTokenError {
    /// A parameter is missing, repeated, too long or malformed.
    #[error(transparent)]
    Parameter(#[from] ParameterError),
    /// The request depends on parameters in its query, and the client may not send them there.
    #[error(
        "parameters in the query are not accepted from this client: send them in the body of a POST \
         request, or set allowQueryParameters in its service definition"
    )]
    QueryNotAllowed,
    /// The client is unknown or failed to authenticate.
    #[error("the client is unknown, or its credentials are wrong")]
    InvalidClient,
    /// This IP address sent too many wrong secrets or device authorization requests, and must wait
    /// this many seconds.
    #[error(
        "too many wrong secrets or device authorization requests from this IP address; try again \
         in {0} s"
    )]
    Throttled(u64),
    /// The code or token is unknown, already used, expired, or for another client or redirect URI.
    #[error("the code or token is not valid, or not for this client and redirect_uri")]
    InvalidGrant,
    /// The PKCE verifier does not match the challenge.
    #[error("the code_verifier does not match the code_challenge")]
    InvalidVerifier,
    /// The service definition does not allow this grant type.
    #[error("this client may not use this grant_type")]
    UnauthorizedClient,
    /// The server does not support this grant type.
    #[error("this grant_type is not supported")]
    UnsupportedGrantType,
    /// A scope exceeds the user's consent or the service definition.
    #[error("one of the scopes was not granted")]
    InvalidScope,
    /// A `resource` was not granted (RFC 8707).
    #[error("one of the resources was not granted")]
    InvalidTarget,
    /// The user has not entered the user code yet.
    #[error("the user has not approved the request yet")]
    AuthorizationPending,
    /// The device polls too often.
    #[error("the device is polling too often")]
    SlowDown,
    /// The user denied the request.
    #[error("access was denied")]
    AccessDenied,
    /// The device code has expired.
    #[error("the device code has expired")]
    ExpiredToken,
    /// The cluster has no quorum. The client may retry with the same code.
    #[error("the server is temporarily unavailable")]
    TemporarilyUnavailable,
}

impl From<client_authentication::ClientAuthError> for OAuthTokenError {
    fn from(error: client_authentication::ClientAuthError) -> Self {
        match error {
            client_authentication::ClientAuthError::Parameter(parameter) => {
                Self::Parameter(parameter)
            }
            _ => Self::InvalidClient,
        }
    }
}

impl OAuthTokenError {
    /// Returns the `error` code of the response.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Parameter(_) | Self::QueryNotAllowed => "invalid_request",
            Self::InvalidClient => "invalid_client",
            Self::InvalidGrant | Self::InvalidVerifier => "invalid_grant",
            Self::UnauthorizedClient => "unauthorized_client",
            Self::UnsupportedGrantType => "unsupported_grant_type",
            Self::InvalidScope => "invalid_scope",
            Self::InvalidTarget => "invalid_target",
            Self::AuthorizationPending => "authorization_pending",
            Self::SlowDown => "slow_down",
            Self::AccessDenied => "access_denied",
            Self::ExpiredToken => "expired_token",
            Self::Throttled(_) | Self::TemporarilyUnavailable => "temporarily_unavailable",
        }
    }

    /// Returns the HTTP status. A 401 response also needs `WWW-Authenticate: Basic`.
    #[must_use]
    pub fn status(&self) -> u16 {
        match self {
            Self::InvalidClient => 401,
            Self::Throttled(_) => 429,
            Self::TemporarilyUnavailable => 503,
            _ => 400,
        }
    }

    /// Returns the response body.
    #[must_use]
    pub fn to_json(&self) -> Value {
        json!({ "error": self.code(), "error_description": self.to_string() })
    }
}

/// A token request, by grant type.
#[derive(Clone, Debug)]
pub enum GrantRequest {
    /// `authorization_code`.
    AuthorizationCode {
        /// The code from the authorization response.
        code: Secret,
        /// The URI to which the code was delivered.
        redirect_uri: Option<String>,
        /// See [`check_verifier`].
        verifier: Option<Secret>,
    },
    /// `refresh_token`.
    RefreshToken {
        /// The refresh token from an earlier response.
        token: Secret,
        /// A subset of the granted scopes, or empty for all of them.
        scopes: Vec<String>,
    },
    /// `client_credentials`: a token for the client itself, without a user.
    ClientCredentials {
        /// Empty for all scopes that the service definition allows.
        scopes: Vec<String>,
    },
    /// `urn:ietf:params:oauth:grant-type:device_code`.
    DeviceCode {
        /// The device code from the device authorization response.
        code: Secret,
    },
}

impl GrantRequest {
    /// Parses the form fields of a token request.
    ///
    /// # Errors
    ///
    /// Fails if a parameter is invalid or the grant type is unsupported.
    pub fn parse<'a>(
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, OAuthTokenError> {
        let params = Parameters::parse(pairs, PARAMETER_LIMITS)?;
        let secret = |name| params.required(name).map(Secret::from);
        let scopes = params.list("scope");
        if params.get("grant_type").is_none()
            && params.get("response_type") == Some(DEVICE_CODE_RESPONSE_TYPE)
        {
            return Ok(Self::DeviceCode {
                code: secret("code")?,
            });
        }
        Ok(match params.required("grant_type")? {
            "authorization_code" => Self::AuthorizationCode {
                code: secret("code")?,
                redirect_uri: params.get("redirect_uri").map(str::to_owned),
                verifier: params.get("code_verifier").map(Secret::from),
            },
            "refresh_token" => Self::RefreshToken {
                token: secret("refresh_token")?,
                scopes,
            },
            "client_credentials" => Self::ClientCredentials { scopes },
            "urn:ietf:params:oauth:grant-type:device_code" => Self::DeviceCode {
                code: secret("device_code")?,
            },
            _ => return Err(OAuthTokenError::UnsupportedGrantType),
        })
    }
}

/// Checks the PKCE verifier against the challenge of the authorization request (RFC 7636).
///
/// A verifier without a challenge is also rejected, because an attacker may have removed the
/// challenge from the request.
///
/// # Errors
///
/// [`OAuthTokenError::InvalidVerifier`].
pub fn check_verifier(
    challenge: Option<&str>,
    verifier: Option<&str>,
) -> Result<(), OAuthTokenError> {
    let is_unreserved = |b: u8| b.is_ascii_alphanumeric() || b"-._~".contains(&b);
    let is_valid = match (challenge, verifier) {
        (None, None) => true,
        (Some(challenge), Some(verifier)) => {
            let computed = s256_challenge(verifier);
            (43..=128).contains(&verifier.len())
                && verifier.bytes().all(is_unreserved)
                && verify_slices_are_equal(computed.as_bytes(), challenge.as_bytes()).is_ok()
        }
        _ => false,
    };
    if is_valid {
        Ok(())
    } else {
        Err(OAuthTokenError::InvalidVerifier)
    }
}

/// Computes the PKCE challenge for a verifier.
#[must_use]
pub fn s256_challenge(verifier: &str) -> String {
    BASE64.encode(digest(&SHA256, verifier.as_bytes()))
}

/// A successful token response. It must be sent with `Cache-Control: no-store`.
#[derive(Clone)]
pub struct AccessTokenResponse<'a> {
    /// Grants access to userinfo and other APIs.
    pub access_token: &'a str,
    /// The lifetime of the access token, in seconds.
    pub expires_in: u64,
    /// Can be exchanged for new tokens.
    pub refresh_token: Option<&'a str>,
    /// Identifies the user who logged in.
    pub id_token: Option<&'a str>,
    /// The granted scopes.
    pub scopes: &'a [String],
}

impl AccessTokenResponse<'_> {
    /// Returns the response body.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let mut body = json!({
            "access_token": self.access_token,
            "token_type": "Bearer",
            "expires_in": self.expires_in,
            "scope": self.scopes.join(" "),
        });
        let optional = [
            ("refresh_token", self.refresh_token),
            ("id_token", self.id_token),
        ];
        for (name, token) in optional {
            if let Some(token) = token {
                body[name] = token.into();
            }
        }
        body
    }
}

impl fmt::Debug for AccessTokenResponse<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessTokenResponse")
            .field("expires_in", &self.expires_in)
            .field("scopes", &self.scopes)
            .finish_non_exhaustive()
    }
}

/// Computes the `at_hash` claim, which binds an ID token to its access token. RS256 and ES256 both
/// use SHA-256.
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
    fn verifier_must_match_challenge() {
        assert_eq!(check_verifier(Some(CHALLENGE), Some(VERIFIER)), Ok(()));
        assert_eq!(check_verifier(None, None), Ok(()));
        let challenge = |verifier: &str| BASE64.encode(digest(&SHA256, verifier.as_bytes()));
        let check = |verifier: &str| check_verifier(Some(&challenge(verifier)), Some(verifier));
        assert_eq!(check(&"a".repeat(128)), Ok(()));
        let results = [
            check_verifier(Some(CHALLENGE), None),
            check_verifier(None, Some(VERIFIER)),
            check_verifier(Some(CHALLENGE), Some(CHALLENGE)),
            check_verifier(Some(VERIFIER), Some(VERIFIER)),
            check(&"a".repeat(42)),
            check(&"a".repeat(129)),
            check(&"ä".repeat(30)),
        ];
        assert_eq!(results, [Err(OAuthTokenError::InvalidVerifier); 7]);
    }

    /// The example of OpenID Connect Core, A.3.
    #[test]
    fn at_hash_matches_spec_example() {
        let token = "jHkWEdUXMU1BwAsC4vtUsZwnNvTIxEl0z9K3vx5KF0Y";
        assert_eq!(at_hash(token), "77QmUPtjPfzWtF2AnpK9RQ");
    }

    #[test]
    fn parses_grants_and_redacts_secrets() {
        let code = [
            ("grant_type", "authorization_code"),
            ("code", "OC-1"),
            ("redirect_uri", "https://app.example.org/cb"),
            ("code_verifier", VERIFIER),
            ("client_id", "app"),
        ];
        let grant = GrantRequest::parse(code).unwrap();
        let debug = format!("{grant:?}");
        assert!(
            !debug.contains("OC-1") && !debug.contains(VERIFIER),
            "{debug}"
        );
        let GrantRequest::AuthorizationCode { code, verifier, .. } = grant else {
            panic!("{debug}");
        };
        assert_eq!((&*code, verifier.as_deref()), ("OC-1", Some(VERIFIER)));

        let refresh = [
            ("grant_type", "refresh_token"),
            ("refresh_token", "RT-1"),
            ("scope", "a b"),
        ];
        let refresh = GrantRequest::parse(refresh);
        assert!(
            matches!(refresh, Ok(GrantRequest::RefreshToken { scopes, .. }) if scopes == ["a", "b"])
        );
        let client = GrantRequest::parse([("grant_type", "client_credentials")]);
        assert!(
            matches!(client, Ok(GrantRequest::ClientCredentials { scopes }) if scopes.is_empty())
        );
        let device = "urn:ietf:params:oauth:grant-type:device_code";
        let device = GrantRequest::parse([("grant_type", device), ("device_code", "D")]);
        assert!(matches!(device, Ok(GrantRequest::DeviceCode { .. })));
        let device =
            GrantRequest::parse([("response_type", DEVICE_CODE_RESPONSE_TYPE), ("code", "D")]);
        assert!(matches!(device, Ok(GrantRequest::DeviceCode { .. })));
    }

    #[test]
    fn errors_map_to_standard_codes() {
        let code = |pairs: &[(&str, &str)]| {
            GrantRequest::parse(pairs.iter().copied())
                .unwrap_err()
                .code()
        };
        assert_eq!(code(&[]), "invalid_request");
        assert_eq!(
            code(&[("grant_type", "password")]),
            "unsupported_grant_type"
        );
        assert_eq!(code(&[("grant_type", "refresh_token")]), "invalid_request");
        let repeated = [
            ("grant_type", "refresh_token"),
            ("refresh_token", "a"),
            ("refresh_token", "a"),
        ];
        assert_eq!(code(&repeated), "invalid_request");
        let error = OAuthTokenError::InvalidClient;
        assert_eq!(
            (error.status(), &error.to_json()["error"]),
            (401, &json!("invalid_client"))
        );
    }

    #[test]
    fn response_omits_absent_tokens() {
        let scopes = ["openid".to_owned(), "email".to_owned()];
        let response = AccessTokenResponse {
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
        assert_eq!(response.to_json(), expected);
        assert!(!format!("{response:?}").contains("AT-1"));
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(
            pairs in proptest::collection::vec(
                (proptest::sample::select(PARAMETER_LIMITS).prop_map(|(name, _)| name), "(refresh_token|.{0,50})"), 0..8,
            ),
            verifier in ".{0,200}",
        ) {
            drop(GrantRequest::parse(pairs.iter().map(|(name, value)| (*name, &**value))));
            prop_assert!(check_verifier(Some(CHALLENGE), Some(&verifier)).is_err());
        }
    }
}
