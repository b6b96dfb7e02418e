//! Signed JSON Web Tokens (RFC 7519) in the JWS compact serialization (RFC 7515).
//!
//! The key determines the algorithm. The `alg` header must match it, and is never used to select
//! one.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use castor_signing::PrivateKey;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::jwk::{Jwk, algorithm};

/// The size limit of a token.
pub const MAX_JWT_BYTES: usize = 32 * 1024;

/// Why a token cannot be verified or signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JwsError {
    /// See [`MAX_JWT_BYTES`].
    #[error("the token is longer than {MAX_JWT_BYTES} bytes")]
    TooLong,
    /// The token is not three base64 parts, of which the first two are JSON objects.
    #[error("not a signed JWT")]
    Malformed,
    /// The token is unsigned, or uses a shared secret or an unknown algorithm.
    #[error("the token is not signed with RS256 or ES256")]
    UnsupportedAlgorithm,
    /// The token requires an extension, and none is supported.
    #[error("the token has a header `crit`")]
    CriticalHeader,
    /// The `typ` header is for another kind of token.
    #[error("the token is of another type")]
    WrongType,
    /// No key matches. A client should fetch the provider's keys again, at most once a minute.
    #[error("no key matches the token's key id and algorithm")]
    UnknownKey,
    /// The token was forged or modified.
    #[error("the signature is wrong")]
    InvalidSignature,
    /// A claim is missing or has the wrong type, such as a string in `exp`.
    #[error("the claim {0} is missing or has a wrong type")]
    InvalidClaim(&'static str),
    /// The cryptographic library failed.
    #[error("signing failed")]
    Signing,
}

/// The purpose of a token. It determines the `typ` header, which prevents one kind from being used
/// as another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JwtKind {
    /// Identifies the user who logged in.
    IdToken,
    /// Reports that a session has ended.
    LogoutToken,
    /// Authenticates a client.
    ClientAssertion,
    /// Grants access to an API (RFC 9068).
    AccessToken,
}

impl JwtKind {
    fn typ(self) -> &'static str {
        match self {
            Self::IdToken | Self::ClientAssertion => "JWT",
            Self::LogoutToken => "logout+jwt",
            Self::AccessToken => "at+jwt",
        }
    }

    /// Checks the `typ` header, which is required in logout tokens and access tokens.
    fn allows_typ(self, typ: Option<&str>) -> bool {
        let Some(typ) = typ else {
            return matches!(self, Self::IdToken | Self::ClientAssertion);
        };
        let typ = typ.to_ascii_lowercase();
        let typ = typ.strip_prefix("application/").unwrap_or(&typ);
        typ.eq_ignore_ascii_case(self.typ())
            || self == Self::ClientAssertion && typ == "client-authentication+jwt"
    }
}

/// Signs the claims, and puts `kid` into the header.
///
/// # Errors
///
/// [`JwsError::Signing`].
pub fn sign(
    kind: JwtKind,
    claims: &Map<String, Value>,
    kid: &str,
    key: &PrivateKey,
) -> Result<String, JwsError> {
    let header = json!({ "alg": algorithm(key.kind()), "typ": kind.typ(), "kid": kid });
    let claims = serde_json::to_string(claims).map_err(|_| JwsError::Signing)?;
    let mut token = BASE64.encode(header.to_string());
    token.push('.');
    BASE64.encode_string(claims, &mut token);
    let signature = key.sign(token.as_bytes()).map_err(|_| JwsError::Signing)?;
    token.push('.');
    BASE64.encode_string(signature, &mut token);
    Ok(token)
}

/// Verifies that one of `keys` signed the token. The caller must check times, issuer and audience.
///
/// # Errors
///
/// Fails if the token is malformed, is of another kind, or has no valid signature.
pub fn verify(token: &str, kind: JwtKind, keys: &[Jwk]) -> Result<ClaimsSet, JwsError> {
    let token = UnverifiedJwt::parse(token)?;
    let header = &token.header;
    if header.crit.is_some() {
        return Err(JwsError::CriticalHeader);
    }
    if !matches!(&*header.alg, "RS256" | "ES256") {
        return Err(JwsError::UnsupportedAlgorithm);
    }
    if !kind.allows_typ(header.typ.as_deref()) {
        return Err(JwsError::WrongType);
    }
    // Key ids are compared only if both the key and the token have one.
    let is_candidate = |key: &&Jwk| {
        let kid_matches = key.kid.is_none() || header.kid.is_none() || key.kid == header.kid;
        kid_matches && algorithm(key.key.kind()) == header.alg
    };
    let mut keys = keys.iter().filter(is_candidate).peekable();
    if keys.peek().is_none() {
        return Err(JwsError::UnknownKey);
    }
    if !keys.any(|key| {
        key.key
            .verify(token.signing_input.as_bytes(), &token.signature)
    }) {
        return Err(JwsError::InvalidSignature);
    }
    Ok(token.claims)
}

/// Verifies a token that is signed with a shared secret. This is only for Duo.
pub(crate) fn verify_hs512(token: &str, key: &aws_lc_rs::hmac::Key) -> Result<ClaimsSet, JwsError> {
    let token = UnverifiedJwt::parse(token)?;
    if token.header.crit.is_some() {
        return Err(JwsError::CriticalHeader);
    }
    let is_signed =
        aws_lc_rs::hmac::verify(key, token.signing_input.as_bytes(), &token.signature).is_ok();
    if is_signed && token.header.alg == "HS512" {
        Ok(token.claims)
    } else {
        Err(JwsError::InvalidSignature)
    }
}

pub(crate) struct UnverifiedJwt<'a> {
    header: JwsHeader,
    pub(crate) claims: ClaimsSet,
    pub(crate) signing_input: &'a str,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct JwsHeader {
    alg: String,
    kid: Option<String>,
    typ: Option<String>,
    crit: Option<Value>,
}

impl<'a> UnverifiedJwt<'a> {
    pub(crate) fn parse(token: &'a str) -> Result<Self, JwsError> {
        if token.len() > MAX_JWT_BYTES {
            return Err(JwsError::TooLong);
        }
        let (signing_input, signature) = token.rsplit_once('.').ok_or(JwsError::Malformed)?;
        let (header, claims) = signing_input.split_once('.').ok_or(JwsError::Malformed)?;
        let decode = |part: &str| BASE64.decode(part).map_err(|_| JwsError::Malformed);
        Ok(Self {
            header: serde_json::from_slice(&decode(header)?).map_err(|_| JwsError::Malformed)?,
            claims: ClaimsSet(
                serde_json::from_slice(&decode(claims)?).map_err(|_| JwsError::Malformed)?,
            ),
            signing_input,
            signature: decode(signature)?,
        })
    }
}

/// The claims of a token. `Debug` prints only the names, because the values identify a user.
#[derive(Clone, PartialEq, Eq)]
pub struct ClaimsSet(Map<String, Value>);

impl ClaimsSet {
    /// Returns a string claim, if present.
    ///
    /// # Errors
    ///
    /// [`JwsError::InvalidClaim`] if the claim is not a string.
    pub fn string(&self, name: &'static str) -> Result<Option<&str>, JwsError> {
        match self.0.get(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(_) => Err(JwsError::InvalidClaim(name)),
        }
    }

    /// Returns a claim that holds a Unix time, if present. A string is an error, because ignoring
    /// it in `exp` would make the token valid forever.
    ///
    /// # Errors
    ///
    /// [`JwsError::InvalidClaim`] if the claim is not a number, or is out of range.
    pub fn timestamp(&self, name: &'static str) -> Result<Option<Timestamp>, JwsError> {
        let seconds = match self.0.get(name) {
            None => return Ok(None),
            Some(Value::Number(number)) => {
                number.as_i64().or_else(|| floor_to_i64(number.as_f64()?))
            }
            Some(_) => None,
        };
        let time = seconds.and_then(|seconds| Timestamp::from_second(seconds).ok());
        time.map(Some).ok_or(JwsError::InvalidClaim(name))
    }

    /// Returns `aud`, which may be a string or an array of strings.
    ///
    /// # Errors
    ///
    /// [`JwsError::InvalidClaim`] if the claim is missing or has another type.
    pub fn audiences(&self) -> Result<Vec<&str>, JwsError> {
        let audiences = match self.0.get("aud") {
            Some(Value::String(audience)) => Some(vec![audience.as_str()]),
            Some(Value::Array(values)) => values.iter().map(Value::as_str).collect(),
            _ => None,
        };
        audiences.ok_or(JwsError::InvalidClaim("aud"))
    }

    /// Returns all claims.
    #[must_use]
    pub fn as_map(&self) -> &Map<String, Value> {
        &self.0
    }
}

impl fmt::Debug for ClaimsSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Some libraries write times with fractions of a second.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the cast saturates, and a saturated value is not a valid timestamp"
)]
fn floor_to_i64(number: f64) -> Option<i64> {
    number.is_finite().then(|| number.floor() as i64)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testdata::{private_keys, public_keys};

    /// RFC 7515, A.2 and A.3.
    const RS256: &str = "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw";
    const ES256: &str = "eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";

    fn verify_id_token(token: &str) -> Result<ClaimsSet, JwsError> {
        verify(token, JwtKind::IdToken, &public_keys())
    }

    /// Builds a token with this header, signed with the RSA key.
    fn token_with_header(header: &str) -> String {
        let signing_input = format!("{}.{}", BASE64.encode(header), BASE64.encode("{}"));
        let signature = private_keys()[0]
            .key
            .sign(signing_input.as_bytes())
            .unwrap();
        format!("{signing_input}.{}", BASE64.encode(signature))
    }

    #[test]
    fn verifies_rfc_examples() {
        for token in [RS256, ES256] {
            let claims = verify_id_token(token).unwrap();
            assert_eq!(claims.string("iss"), Ok(Some("joe")));
            let exp = claims.timestamp("exp").unwrap().unwrap();
            assert_eq!(exp.as_second(), 1_300_819_380);
            assert_eq!(claims.string("exp"), Err(JwsError::InvalidClaim("exp")));
            assert_eq!(
                format!("{claims:?}"),
                r#"{"iss", "exp", "http://example.com/is_root"}"#
            );
        }
    }

    /// RS256 signatures are deterministic.
    #[test]
    fn rsa_signature_matches_rfc_example() {
        let (signing_input, signature) = RS256.rsplit_once('.').unwrap();
        let actual = private_keys()[0]
            .key
            .sign(signing_input.as_bytes())
            .unwrap();
        assert_eq!(BASE64.encode(actual), signature);
    }

    #[test]
    fn token_verifies_only_as_its_own_kind() {
        let claims = json!({ "sub": "ada", "exp": 1_900_000_000 });
        let claims = claims.as_object().unwrap();
        for key in private_keys() {
            for kind in [JwtKind::IdToken, JwtKind::LogoutToken] {
                let token = sign(kind, claims, &key.kid, &key.key).unwrap();
                assert_eq!(
                    verify(&token, kind, &public_keys()).unwrap().as_map(),
                    claims
                );
                let other = match kind {
                    JwtKind::IdToken => JwtKind::LogoutToken,
                    _ => JwtKind::IdToken,
                };
                assert_eq!(
                    verify(&token, other, &public_keys()),
                    Err(JwsError::WrongType)
                );
            }
        }
    }

    #[test]
    fn header_cannot_choose_algorithm() {
        assert!(verify_id_token(&token_with_header(r#"{"alg":"RS256"}"#)).is_ok());
        for (header, error) in [
            (r#"{"alg":"none"}"#, JwsError::UnsupportedAlgorithm),
            (r#"{"alg":"HS256"}"#, JwsError::UnsupportedAlgorithm),
            (r#"{"alg":"rs256"}"#, JwsError::UnsupportedAlgorithm),
            (r#"{"alg":"RS512"}"#, JwsError::UnsupportedAlgorithm),
            (r#"{"alg":"ES256"}"#, JwsError::InvalidSignature),
            (r#"{"alg":"ES256","kid":"rsa-now"}"#, JwsError::UnknownKey),
            (r#"{"alg":"RS256","kid":"other"}"#, JwsError::UnknownKey),
            (
                r#"{"alg":"RS256","crit":["exp"]}"#,
                JwsError::CriticalHeader,
            ),
            (r#"{"alg":"RS256","typ":"at+jwt"}"#, JwsError::WrongType),
            (r#"{"kid":"rsa-now"}"#, JwsError::Malformed),
        ] {
            assert_eq!(
                verify_id_token(&token_with_header(header)),
                Err(error),
                "{header}"
            );
        }
    }

    #[test]
    fn rejects_unsigned_and_modified_tokens() {
        let (signing_input, _) = RS256.rsplit_once('.').unwrap();
        assert_eq!(
            verify_id_token(&format!("{signing_input}.")),
            Err(JwsError::InvalidSignature)
        );
        assert_eq!(verify_id_token(signing_input), Err(JwsError::Malformed));
        assert_eq!(
            verify_id_token(&format!("{RS256}.")),
            Err(JwsError::Malformed)
        );
        assert_eq!(
            verify_id_token(&RS256.replace("cC4h", "cC4i")),
            Err(JwsError::InvalidSignature)
        );
        assert_eq!(
            verify_id_token(&"a".repeat(MAX_JWT_BYTES + 1)),
            Err(JwsError::TooLong)
        );
        assert_eq!(
            verify(RS256, JwtKind::IdToken, &[]),
            Err(JwsError::UnknownKey)
        );
    }

    #[test]
    fn timestamps_must_be_numbers() {
        let time = |exp: Value| {
            let claims = json!({ "exp": exp });
            let time = ClaimsSet(claims.as_object().unwrap().clone()).timestamp("exp");
            time.map(|time| time.unwrap().as_second())
        };
        assert_eq!(time(json!(12)), Ok(12));
        assert_eq!(time(json!(12.9)), Ok(12));
        for invalid in [
            json!("12"),
            json!(null),
            json!([12]),
            json!(1e300),
            json!(u64::MAX),
        ] {
            assert_eq!(time(invalid), Err(JwsError::InvalidClaim("exp")));
        }
    }

    proptest! {
        #[test]
        fn any_mutation_is_rejected(at in 0..ES256.len(), to in "[a-zA-Z0-9_.é-]") {
            let changed = format!("{}{to}{}", &ES256[..at], &ES256[at + 1..]);
            prop_assume!(changed != ES256);
            prop_assert!(verify_id_token(&changed).is_err());
        }
    }
}
