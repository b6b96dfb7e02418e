//! Signed tokens: JSON Web Signatures in the compact form (RFC 7515), with claims (RFC 7519).
//!
//! The key decides the algorithm. What a header says about it must agree, and never chooses.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use castor_signing::PrivateKey;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::jwk::{Jwk, algorithm};

/// Longest token that is read, in bytes.
pub const TOKEN_MAX: usize = 32 * 1024;

/// Why a token does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// See [`TOKEN_MAX`].
    #[error("the token is longer than {TOKEN_MAX} bytes")]
    TooLong,
    /// It has not three parts in base64, two of them JSON objects.
    #[error("not a signed JWT")]
    Shape,
    /// Nobody has signed it, or with a secret that others know, or with an algorithm that we do not have.
    #[error("the token is not signed with RS256 or ES256")]
    Algorithm,
    /// The sender demands something that we do not know.
    #[error("the token has a header `crit`")]
    Critical,
    /// It is a signed token, but for another purpose.
    #[error("the token is of another type")]
    Type,
    /// A client should fetch the provider's keys again, at most once a minute.
    #[error("no key matches the token's key id and algorithm")]
    UnknownKey,
    /// Somebody else made it, or it was changed.
    #[error("the signature is wrong")]
    Signature,
    /// A claim is missing or has a wrong type, such as a text as `exp`.
    #[error("the claim {0} is missing or has a wrong type")]
    Claim(&'static str),
    /// The cryptographic library failed.
    #[error("signing failed")]
    Signing,
}

/// What a token is for. Its header says so, so that nobody can use one as another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Says who signed in.
    IdToken,
    /// Says that a session has ended.
    LogoutToken,
    /// Proves who a client is.
    ClientAssertion,
    /// Opens an API (RFC 9068).
    AccessToken,
}

impl Kind {
    fn typ(self) -> &'static str {
        match self {
            Self::IdToken | Self::ClientAssertion => "JWT",
            Self::LogoutToken => "logout+jwt",
            Self::AccessToken => "at+jwt",
        }
    }

    /// Whether a header may have this type. Logout tokens and access tokens must have one.
    fn allows(self, typ: Option<&str>) -> bool {
        let Some(typ) = typ else {
            return matches!(self, Self::IdToken | Self::ClientAssertion);
        };
        let typ = typ.to_ascii_lowercase();
        let typ = typ.strip_prefix("application/").unwrap_or(&typ);
        typ.eq_ignore_ascii_case(self.typ())
            || self == Self::ClientAssertion && typ == "client-authentication+jwt"
    }
}

/// Signs claims. The header names the key by `kid`.
///
/// # Errors
///
/// [`Error::Signing`].
pub fn sign(
    kind: Kind,
    claims: &Map<String, Value>,
    kid: &str,
    key: &PrivateKey,
) -> Result<String, Error> {
    let header = json!({ "alg": algorithm(key.kind()), "typ": kind.typ(), "kid": kid });
    let claims = serde_json::to_string(claims).map_err(|_| Error::Signing)?;
    let mut token = BASE64.encode(header.to_string());
    token.push('.');
    BASE64.encode_string(claims, &mut token);
    let signature = key.sign(token.as_bytes()).map_err(|_| Error::Signing)?;
    token.push('.');
    BASE64.encode_string(signature, &mut token);
    Ok(token)
}

/// Verifies that one of the keys signed a token. Times, issuer and audience are for the caller to check.
///
/// # Errors
///
/// Everything but a good token.
pub fn verify(token: &str, kind: Kind, keys: &[Jwk]) -> Result<ClaimsSet, Error> {
    let token = Token::read(token)?;
    let header = &token.header;
    if header.crit.is_some() {
        return Err(Error::Critical);
    }
    if !matches!(&*header.alg, "RS256" | "ES256") {
        return Err(Error::Algorithm);
    }
    if !kind.allows(header.typ.as_deref()) {
        return Err(Error::Type);
    }
    // A key without an id may be meant, and so may any key if the token names none.
    let is_meant = |key: &&Jwk| {
        let has_id = key.kid.is_none() || header.kid.is_none() || key.kid == header.kid;
        has_id && algorithm(key.key.kind()) == header.alg
    };
    let mut keys = keys.iter().filter(is_meant).peekable();
    if keys.peek().is_none() {
        return Err(Error::UnknownKey);
    }
    if !keys.any(|key| key.key.verify(token.signed.as_bytes(), &token.signature)) {
        return Err(Error::Signature);
    }
    Ok(token.claims)
}

/// Verifies that a shared secret signed a token. Only Duo signs like this.
pub(crate) fn verify_hs512(token: &str, key: &aws_lc_rs::hmac::Key) -> Result<ClaimsSet, Error> {
    let token = Token::read(token)?;
    if token.header.crit.is_some() {
        return Err(Error::Critical);
    }
    let is_signed = aws_lc_rs::hmac::verify(key, token.signed.as_bytes(), &token.signature).is_ok();
    match is_signed && token.header.alg == "HS512" {
        true => Ok(token.claims),
        false => Err(Error::Signature),
    }
}

/// A token that is not verified.
pub(crate) struct Token<'a> {
    header: Header,
    pub(crate) claims: ClaimsSet,
    pub(crate) signed: &'a str,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    typ: Option<String>,
    crit: Option<Value>,
}

impl<'a> Token<'a> {
    pub(crate) fn read(token: &'a str) -> Result<Self, Error> {
        if token.len() > TOKEN_MAX {
            return Err(Error::TooLong);
        }
        let (signed, signature) = token.rsplit_once('.').ok_or(Error::Shape)?;
        let (header, claims) = signed.split_once('.').ok_or(Error::Shape)?;
        let decode = |part: &str| BASE64.decode(part).map_err(|_| Error::Shape);
        Ok(Self {
            header: serde_json::from_slice(&decode(header)?).map_err(|_| Error::Shape)?,
            claims: ClaimsSet(serde_json::from_slice(&decode(claims)?).map_err(|_| Error::Shape)?),
            signed,
            signature: decode(signature)?,
        })
    }
}

/// What a token says. `Debug` prints only their names, because the values say who a person is.
#[derive(Clone, PartialEq, Eq)]
pub struct ClaimsSet(Map<String, Value>);

impl ClaimsSet {
    /// A text, if it is there.
    ///
    /// # Errors
    ///
    /// [`Error::Claim`] if the claim is no text.
    pub fn text(&self, name: &'static str) -> Result<Option<&str>, Error> {
        match self.0.get(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(_) => Err(Error::Claim(name)),
        }
    }

    /// A moment in seconds since 1970, if it is there. A text does not count as one: who skips it lives for ever.
    ///
    /// # Errors
    ///
    /// [`Error::Claim`] if the claim is no number, or beyond all dates.
    pub fn time(&self, name: &'static str) -> Result<Option<Timestamp>, Error> {
        let seconds = match self.0.get(name) {
            None => return Ok(None),
            Some(Value::Number(number)) => number.as_i64().or_else(|| whole(number.as_f64()?)),
            Some(_) => None,
        };
        let time = seconds.and_then(|seconds| Timestamp::from_second(seconds).ok());
        time.map(Some).ok_or(Error::Claim(name))
    }

    /// For whom the token is: one text or several.
    ///
    /// # Errors
    ///
    /// [`Error::Claim`] if there is none, or something that is no text.
    pub fn audiences(&self) -> Result<Vec<&str>, Error> {
        let audiences = match self.0.get("aud") {
            Some(Value::String(one)) => Some(vec![one.as_str()]),
            Some(Value::Array(several)) => several.iter().map(Value::as_str).collect(),
            _ => None,
        };
        audiences.ok_or(Error::Claim("aud"))
    }

    /// All claims.
    #[must_use]
    pub fn all(&self) -> &Map<String, Value> {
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
    reason = "a number that is too big stays so, and is no date"
)]
fn whole(number: f64) -> Option<i64> {
    number.is_finite().then(|| number.floor() as i64)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testdata::{keys, private_keys};

    /// RFC 7515, A.2 and A.3.
    const RS256: &str = "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw";
    const ES256: &str = "eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";

    fn check(token: &str) -> Result<ClaimsSet, Error> {
        verify(token, Kind::IdToken, &keys())
    }

    /// A token with this header, and a signature of the RSA key over it.
    fn with_header(header: &str) -> String {
        let signed = format!("{}.{}", BASE64.encode(header), BASE64.encode("{}"));
        let signature = private_keys()[0].key.sign(signed.as_bytes()).unwrap();
        format!("{signed}.{}", BASE64.encode(signature))
    }

    #[test]
    fn examples_of_the_standard_are_verified() {
        for token in [RS256, ES256] {
            let claims = check(token).unwrap();
            assert_eq!(claims.text("iss"), Ok(Some("joe")));
            let exp = claims.time("exp").unwrap().unwrap();
            assert_eq!(exp.as_second(), 1_300_819_380);
            assert_eq!(claims.text("exp"), Err(Error::Claim("exp")));
            assert_eq!(
                format!("{claims:?}"),
                r#"{"iss", "exp", "http://example.com/is_root"}"#
            );
        }
    }

    /// RSA signatures have no chance in them.
    #[test]
    fn our_signature_is_that_of_the_standard() {
        let (signed, signature) = RS256.rsplit_once('.').unwrap();
        let ours = private_keys()[0].key.sign(signed.as_bytes()).unwrap();
        assert_eq!(BASE64.encode(ours), signature);
    }

    #[test]
    fn what_we_sign_is_verified_as_what_it_is() {
        let claims = json!({ "sub": "ada", "exp": 1_900_000_000 });
        let claims = claims.as_object().unwrap();
        for key in private_keys() {
            for kind in [Kind::IdToken, Kind::LogoutToken] {
                let token = sign(kind, claims, &key.kid, &key.key).unwrap();
                assert_eq!(verify(&token, kind, &keys()).unwrap().all(), claims);
                let other = match kind {
                    Kind::IdToken => Kind::LogoutToken,
                    _ => Kind::IdToken,
                };
                assert_eq!(verify(&token, other, &keys()), Err(Error::Type));
            }
        }
    }

    #[test]
    fn the_header_does_not_choose_the_algorithm() {
        assert!(check(&with_header(r#"{"alg":"RS256"}"#)).is_ok());
        for (header, error) in [
            (r#"{"alg":"none"}"#, Error::Algorithm),
            (r#"{"alg":"HS256"}"#, Error::Algorithm),
            (r#"{"alg":"rs256"}"#, Error::Algorithm),
            (r#"{"alg":"RS512"}"#, Error::Algorithm),
            (r#"{"alg":"ES256"}"#, Error::Signature),
            (r#"{"alg":"ES256","kid":"rsa-now"}"#, Error::UnknownKey),
            (r#"{"alg":"RS256","kid":"other"}"#, Error::UnknownKey),
            (r#"{"alg":"RS256","crit":["exp"]}"#, Error::Critical),
            (r#"{"alg":"RS256","typ":"at+jwt"}"#, Error::Type),
            (r#"{"kid":"rsa-now"}"#, Error::Shape),
        ] {
            assert_eq!(check(&with_header(header)), Err(error), "{header}");
        }
    }

    #[test]
    fn unsigned_and_changed_tokens_are_refused() {
        let (signed, _) = RS256.rsplit_once('.').unwrap();
        assert_eq!(check(&format!("{signed}.")), Err(Error::Signature));
        assert_eq!(check(signed), Err(Error::Shape));
        assert_eq!(check(&format!("{RS256}.")), Err(Error::Shape));
        assert_eq!(check(&RS256.replace("cC4h", "cC4i")), Err(Error::Signature));
        assert_eq!(check(&"a".repeat(TOKEN_MAX + 1)), Err(Error::TooLong));
        assert_eq!(verify(RS256, Kind::IdToken, &[]), Err(Error::UnknownKey));
    }

    #[test]
    fn times_are_numbers() {
        let time = |exp: Value| {
            let claims = json!({ "exp": exp });
            let time = ClaimsSet(claims.as_object().unwrap().clone()).time("exp");
            time.map(|time| time.unwrap().as_second())
        };
        assert_eq!(time(json!(12)), Ok(12));
        assert_eq!(time(json!(12.9)), Ok(12));
        for wrong in [
            json!("12"),
            json!(null),
            json!([12]),
            json!(1e300),
            json!(u64::MAX),
        ] {
            assert_eq!(time(wrong), Err(Error::Claim("exp")));
        }
    }

    proptest! {
        #[test]
        fn changed_tokens_are_refused(at in 0..ES256.len(), to in "[a-zA-Z0-9_.é-]") {
            let changed = format!("{}{to}{}", &ES256[..at], &ES256[at + 1..]);
            prop_assume!(changed != ES256);
            prop_assert!(check(&changed).is_err());
        }
    }
}
