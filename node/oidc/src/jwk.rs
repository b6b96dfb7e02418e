//! JSON Web Keys (RFC 7517) for RSA and P-256 signatures.
//!
//! Public key sets come from clients and other providers. Private keys come from the keystore of
//! Apereo CAS.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rsa::KeyPairComponents;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, RsaKeyPair, RsaPublicKeyComponents,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use castor_signing::{KeyKind, PrivateKey, PublicKey, PublicKeyComponents};
use serde::Deserialize;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::Secret;

/// The size limit of a key set. Some providers add certificates to each key.
pub const MAX_JWKS_BYTES: usize = 128 * 1024;

/// The maximum number of keys in a set. Verifying a signature may try them all.
pub const MAX_KEYS: usize = 64;

/// Why a key set cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JwksError {
    /// See [`MAX_JWKS_BYTES`] and [`MAX_KEYS`].
    #[error("the key set has more than {MAX_JWKS_BYTES} bytes or {MAX_KEYS} keys")]
    TooLong,
    /// The input is not a key set, or a member has the wrong type.
    #[error("not a JSON Web Key Set: expected a list `keys`")]
    Malformed,
    /// There is no key other than encryption keys and keys for unknown algorithms.
    #[error("the key set has no key for RS256 (2048 to 8192 bits) or ES256 signatures")]
    NoSigningKey,
    /// A private key has no id by which tokens could refer to it.
    #[error("a private key has no `kid`")]
    MissingKid,
    /// The private key with this `kid` is incomplete or unsupported.
    #[error("the private key `{0}` is neither a complete RSA key (with p and q) nor P-256")]
    InvalidPrivateKey(String),
    /// The key with this `kid` has an unknown `state`.
    #[error("the private key `{0}` has a `state` other than 0, 1 and 2")]
    InvalidState(String),
}

/// A public key with its key id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jwk {
    /// The key id. Castor's own keys always have one.
    pub kid: Option<String>,
    /// The verification key.
    pub key: PublicKey,
    /// The only issuer for which it may sign. Entra ID publishes the keys of several issuers in one set.
    pub issuer: Option<String>,
}

impl Jwk {
    /// Returns the key as an entry of a key set.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let mut jwk = required_members(&self.key);
        jwk["use"] = "sig".into();
        jwk["alg"] = algorithm(self.key.kind()).into();
        if let Some(kid) = &self.kid {
            jwk["kid"] = kid.as_str().into();
        }
        jwk
    }
}

/// Builds the key set that a provider publishes.
#[must_use]
pub fn to_jwks<'a>(keys: impl IntoIterator<Item = &'a Jwk>) -> Value {
    json!({ "keys": keys.into_iter().map(Jwk::to_json).collect::<Vec<_>>() })
}

/// Returns the JWS algorithm for a key type.
#[must_use]
pub fn algorithm(kind: KeyKind) -> &'static str {
    match kind {
        KeyKind::Rsa => "RS256",
        KeyKind::P256 => "ES256",
    }
}

/// Computes the thumbprint of a key (RFC 7638), which is suitable as the `kid` of a new key.
#[must_use]
pub fn thumbprint(key: &PublicKey) -> String {
    BASE64.encode(digest(
        &SHA256,
        required_members(key).to_string().as_bytes(),
    ))
}

/// The members are in alphabetical order, as the thumbprint requires.
fn required_members(key: &PublicKey) -> Value {
    match key.components() {
        PublicKeyComponents::Rsa { modulus, exponent } => {
            json!({ "e": BASE64.encode(exponent), "kty": "RSA", "n": BASE64.encode(modulus) })
        }
        PublicKeyComponents::P256 { x, y } => {
            json!({ "crv": "P-256", "kty": "EC", "x": BASE64.encode(x), "y": BASE64.encode(y) })
        }
    }
}

/// Parses the public keys of a client or another provider.
///
/// As the standard specifies, keys for other purposes or unknown algorithms are skipped.
///
/// # Errors
///
/// Fails if the set is malformed or has no usable key.
pub fn parse_jwks(text: &str) -> Result<Vec<Jwk>, JwksError> {
    let keys = parse_keys::<Value>(text)?.into_iter().filter_map(|key| {
        let key: RawJwk = serde_json::from_value(key).ok()?;
        let public = key.is_for_signatures().then(|| key.public_key())??;
        let is_supported = |alg: &String| alg == algorithm(public.kind());
        key.alg.as_ref().is_none_or(is_supported).then(|| Jwk {
            kid: key.kid.clone(),
            key: public,
            issuer: key.issuer.as_str().map(str::to_owned),
        })
    });
    let keys: Vec<Jwk> = keys.collect();
    if keys.is_empty() {
        Err(JwksError::NoSigningKey)
    } else {
        Ok(keys)
    }
}

/// The rotation state of a key in an Apereo CAS keystore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeystoreKeyState {
    /// The key in use.
    #[default]
    Current,
    /// Already published, and used after the next rotation.
    Next,
    /// Used before the last rotation, and still published.
    Old,
}

/// A private key of an Apereo CAS server.
#[derive(Debug)]
pub struct PrivateJwk {
    /// The key id in that server's tokens.
    pub kid: String,
    /// The rotation state.
    pub state: KeystoreKeyState,
    /// The signing key.
    pub key: PrivateKey,
}

/// Parses the `keystore.jwks` file of Apereo CAS, skipping encryption keys.
///
/// # Errors
///
/// Fails if the set is malformed, has no signing key, or has an unusable one.
pub fn parse_keystore(text: &str) -> Result<Vec<PrivateJwk>, JwksError> {
    let keys: Vec<RawJwk> = parse_keys(text)?;
    let keys = keys.iter().filter(|key| key.is_for_signatures());
    let keys = keys.map(|key| {
        let kid = key.kid.clone().ok_or(JwksError::MissingKid)?;
        let Some(private) = key.private_key() else {
            return Err(JwksError::InvalidPrivateKey(kid));
        };
        let state = match (&key.state, key.state.as_u64()) {
            (Value::Null, _) | (_, Some(0)) => KeystoreKeyState::Current,
            (_, Some(1)) => KeystoreKeyState::Next,
            (_, Some(2)) => KeystoreKeyState::Old,
            _ => return Err(JwksError::InvalidState(kid)),
        };
        let key = private;
        Ok(PrivateJwk { kid, state, key })
    });
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    if keys.is_empty() {
        Err(JwksError::NoSigningKey)
    } else {
        Ok(keys)
    }
}

fn parse_keys<'a, T: Deserialize<'a>>(text: &'a str) -> Result<Vec<T>, JwksError> {
    #[derive(Deserialize)]
    struct RawJwks<T> {
        keys: Vec<T>,
    }
    if text.len() > MAX_JWKS_BYTES {
        return Err(JwksError::TooLong);
    }
    // Discard the parser's message, which may quote a secret.
    let set: RawJwks<T> = serde_json::from_str(text).map_err(|_| JwksError::Malformed)?;
    if set.keys.len() > MAX_KEYS {
        return Err(JwksError::TooLong);
    }
    Ok(set.keys)
}

/// The JSON form of a key. Unknown members are ignored.
#[derive(Default, Deserialize)]
#[serde(default)]
struct RawJwk {
    kty: String,
    #[serde(rename = "use")]
    purpose: Option<String>,
    alg: Option<String>,
    kid: Option<String>,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
    d: Secret,
    p: Secret,
    q: Secret,
    dp: Secret,
    dq: Secret,
    qi: Secret,
    /// Untyped, because other software may use this member differently.
    state: Value,
    issuer: Value,
}

impl RawJwk {
    fn is_for_signatures(&self) -> bool {
        self.purpose.as_ref().is_none_or(|purpose| purpose == "sig")
    }

    fn public_key(&self) -> Option<PublicKey> {
        PublicKey::new(match (&*self.kty, &*self.crv) {
            ("RSA", _) => PublicKeyComponents::Rsa {
                modulus: decode_integer(&self.n)?,
                exponent: decode_integer(&self.e)?,
            },
            ("EC", "P-256") => PublicKeyComponents::P256 {
                x: BASE64.decode(&self.x).ok()?.try_into().ok()?,
                y: BASE64.decode(&self.y).ok()?.try_into().ok()?,
            },
            _ => return None,
        })
    }

    fn private_key(&self) -> Option<PrivateKey> {
        let decode = |text: &Secret| BASE64.decode(&**text).map(Zeroizing::new).ok();
        match self.public_key()?.components() {
            PublicKeyComponents::Rsa { modulus, exponent } => {
                let (n, e) = (modulus.clone(), exponent.clone());
                let pair = RsaKeyPair::from_components(&KeyPairComponents {
                    public_key: RsaPublicKeyComponents { n, e },
                    d: decode(&self.d)?,
                    p: decode(&self.p)?,
                    q: decode(&self.q)?,
                    dP: decode(&self.dp)?,
                    dQ: decode(&self.dq)?,
                    qInv: decode(&self.qi)?,
                });
                PrivateKey::from_rsa(pair.ok()?)
            }
            PublicKeyComponents::P256 { x, y } => {
                let point = [&[4], x.as_slice(), y.as_slice()].concat();
                let pair = EcdsaKeyPair::from_private_key_and_public_key(
                    &ECDSA_P256_SHA256_FIXED_SIGNING,
                    &decode(&self.d)?,
                    &point,
                );
                PrivateKey::from_p256(pair.ok()?)
            }
        }
    }
}

/// Strips the leading zeros that some implementations write.
fn decode_integer(text: &str) -> Option<Vec<u8>> {
    let bytes = BASE64.decode(text).ok()?;
    Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testdata::{KEYSTORE, public_keys};

    #[test]
    fn apereo_keystore_keeps_ids_and_states() {
        let keys = parse_keystore(KEYSTORE).unwrap();
        let states: Vec<_> = keys.iter().map(|key| (&*key.kid, key.state)).collect();
        assert_eq!(
            states,
            [
                ("rsa-now", KeystoreKeyState::Current),
                ("ec-next", KeystoreKeyState::Next)
            ]
        );
        // The debug output has the ids, but no key material.
        assert!(format!("{keys:?}").len() < 200, "{keys:?}");
    }

    #[test]
    fn keystore_errors_name_the_key() {
        let error_with = |from: &str, to: &str| {
            assert!(KEYSTORE.contains(from));
            parse_keystore(&KEYSTORE.replace(from, to)).unwrap_err()
        };
        assert_eq!(
            error_with("\"p\"", "\"P\""),
            JwksError::InvalidPrivateKey("rsa-now".into())
        );
        assert_eq!(
            error_with("jpsQ", "jpsR"),
            JwksError::InvalidPrivateKey("ec-next".into())
        );
        assert_eq!(error_with("\"kid\"", "\"id\""), JwksError::MissingKid);
        assert_eq!(error_with("\"sig\"", "\"enc\""), JwksError::NoSigningKey);
        let error = error_with("\"state\": 0", "\"state\": \"0\"");
        assert_eq!(error, JwksError::InvalidState("rsa-now".into()));
    }

    #[test]
    fn jwks_round_trips() {
        let jwks = to_jwks(&public_keys());
        assert_eq!(jwks["keys"][0]["alg"], "RS256");
        assert_eq!(jwks["keys"][1]["alg"], "ES256");
        assert!(jwks["keys"][0].get("d").is_none());
        assert_eq!(parse_jwks(&jwks.to_string()), Ok(public_keys()));
    }

    #[test]
    fn unsupported_keys_are_skipped() {
        let count_with = |member: &str, value: &str| {
            let mut jwks = to_jwks(&public_keys());
            jwks["keys"][0][member] = value.into();
            parse_jwks(&jwks.to_string()).map(|keys| keys.len())
        };
        assert_eq!(count_with("kid", "other"), Ok(2));
        assert_eq!(count_with("state", "active"), Ok(2));
        for (member, value) in [
            ("use", "enc"),
            ("alg", "PS256"),
            ("kty", "oct"),
            ("n", "AQAB"),
            ("n", "?"),
            ("e", ""),
        ] {
            assert_eq!(count_with(member, value), Ok(1), "{member} {value}");
        }
        assert_eq!(parse_jwks(r#"{"keys": []}"#), Err(JwksError::NoSigningKey));
        assert_eq!(parse_jwks("[]"), Err(JwksError::Malformed));
        assert_eq!(
            parse_jwks(&" ".repeat(MAX_JWKS_BYTES + 1)),
            Err(JwksError::TooLong)
        );
        let oversized = format!("{{\"keys\": [{}0]}}", "0,".repeat(MAX_KEYS));
        assert_eq!(parse_jwks(&oversized), Err(JwksError::TooLong));
    }

    /// RFC 7638, section 3.1, with the key of RFC 7517, appendix A.1.
    #[test]
    fn thumbprint_matches_rfc_example() {
        let set = r#"{"keys": [{"kty": "RSA", "e": "AQAB", "alg": "RS256", "kid": "2011-04-29", "n":
            "0vx7agoebGcQSuuPiLJXZptN9nndrQmbXEps2aiAFbWhM78LhWx4cbbfAAtVT86zwu1RK7aPFFxuhDR1L6tSoc_BJECPebWKRXjBZCiFV4n3oknjhMstn64tZ_2W-5JsGY4Hc5n9yBXArwl93lqt7_RN5w6Cf0h4QyQ5v-65YGjQR0_FDW2QvzqY368QQMicAtaSqzs8KJZgnYb9c7d0zgdAZHzu6qMQvRL5hajrn1n91CbOpbISD08qNLyrdkt-bFTWhAI4vMQFh6WeZu0fM4lFd2NcRwr3XPksINHaQ-G_xBniIqbw0Ls1jF44-csFCur-kEgU8awapJzKnqDKgw"}]}"#;
        let keys = parse_jwks(set).unwrap();
        assert_eq!(keys[0].kid.as_deref(), Some("2011-04-29"));
        assert_eq!(
            thumbprint(&keys[0].key),
            "NzbLsXh8uDCcd-6MNwXF4W_7noWXFZAfHkxZsRGC9Xs"
        );
    }

    proptest! {
        #[test]
        fn mutated_jwks_does_not_panic(at in 0..KEYSTORE.len(), to in any::<char>()) {
            let mut text: Vec<char> = KEYSTORE.chars().collect();
            text[at] = to;
            let text: String = text.into_iter().collect();
            drop(parse_keystore(&text));
            drop(parse_jwks(&text));
        }
    }
}
