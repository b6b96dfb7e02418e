//! Keys for tests: those of RFC 7515, A.2 and A.3, in a file as Apereo CAS writes it.

use crate::jwk::{Jwk, PrivateJwk, read_keystore};

pub(crate) const KEYSTORE: &str = include_str!("../testdata/keystore.jwks");

/// An RSA key and an EC key.
pub(crate) fn private_keys() -> Vec<PrivateJwk> {
    read_keystore(KEYSTORE).unwrap()
}

pub(crate) fn keys() -> Vec<Jwk> {
    let public = |key: PrivateJwk| Jwk {
        issuer: None,
        kid: Some(key.kid),
        key: key.key.public().clone(),
    };
    private_keys().into_iter().map(public).collect()
}
