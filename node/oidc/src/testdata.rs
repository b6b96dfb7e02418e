//! The test keys of RFC 7515, A.2 and A.3, in the keystore format of Apereo CAS.

use crate::jwk::{Jwk, PrivateJwk, parse_keystore};

pub(crate) const KEYSTORE: &str = include_str!("../testdata/keystore.jwks");

/// Returns an RSA key and an EC key.
pub(crate) fn private_keys() -> Vec<PrivateJwk> {
    parse_keystore(KEYSTORE).unwrap()
}

pub(crate) fn public_keys() -> Vec<Jwk> {
    let to_public = |key: PrivateJwk| Jwk {
        issuer: None,
        kid: Some(key.kid),
        key: key.key.public_key().clone(),
    };
    private_keys().into_iter().map(to_public).collect()
}
