//! The algorithms by their URIs, and the operations of the cryptographic library behind them.

use aws_lc_rs::digest::{self, SHA1_FOR_LEGACY_USE_ONLY, SHA224, SHA256, SHA384, SHA512};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1, ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY,
    RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512,
    RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512,
    UnparsedPublicKey, VerificationAlgorithm,
};

use super::Error;
use crate::keys::{Certificate, Credential, KeyKind};

pub(super) const RSA_SHA256: &str = "http://www.w3.org/2001/04/xmldsig-more#rsa-sha256";
pub(super) const ECDSA_SHA256: &str = "http://www.w3.org/2001/04/xmldsig-more#ecdsa-sha256";
pub(super) const DIGEST_SHA256: &str = "http://www.w3.org/2001/04/xmlenc#sha256";

/// Whether signatures with SHA-1 count.
///
/// *Security*: whoever can make two texts with the same SHA-1 can change a signed message. Accept it only from a
/// service that cannot do better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sha1 {
    #[default]
    Refused,
    Accepted,
}

impl Sha1 {
    fn check(self) -> Result<(), Error> {
        match self {
            Self::Accepted => Ok(()),
            Self::Refused => Err(Error::Sha1),
        }
    }
}

pub(super) fn digest_method(uri: &str, sha1: Sha1) -> Result<&'static digest::Algorithm, Error> {
    match uri {
        DIGEST_SHA256 => Ok(&SHA256),
        "http://www.w3.org/2001/04/xmldsig-more#sha224" => Ok(&SHA224),
        "http://www.w3.org/2001/04/xmldsig-more#sha384"
        | "http://www.w3.org/2001/04/xmlenc#sha384" => Ok(&SHA384),
        "http://www.w3.org/2001/04/xmlenc#sha512" => Ok(&SHA512),
        "http://www.w3.org/2000/09/xmldsig#sha1" => {
            sha1.check().map(|()| &SHA1_FOR_LEGACY_USE_ONLY)
        }
        _ => Err(Error::Algorithm),
    }
}

/// A way to verify, and the keys that it works with.
pub(super) struct Method {
    kind: KeyKind,
    /// Tried in this order. ECDSA has two encodings.
    algorithms: &'static [&'static dyn VerificationAlgorithm],
}

impl Method {
    pub(super) fn new(uri: &str, sha1: Sha1) -> Result<Self, Error> {
        let algorithms: &'static [&'static dyn VerificationAlgorithm] = match uri {
            RSA_SHA256 => &[&RSA_PKCS1_2048_8192_SHA256],
            "http://www.w3.org/2001/04/xmldsig-more#rsa-sha384" => &[&RSA_PKCS1_2048_8192_SHA384],
            "http://www.w3.org/2001/04/xmldsig-more#rsa-sha512" => &[&RSA_PKCS1_2048_8192_SHA512],
            "http://www.w3.org/2007/05/xmldsig-more#sha256-rsa-MGF1" => {
                &[&RSA_PSS_2048_8192_SHA256]
            }
            "http://www.w3.org/2007/05/xmldsig-more#sha384-rsa-MGF1" => {
                &[&RSA_PSS_2048_8192_SHA384]
            }
            "http://www.w3.org/2007/05/xmldsig-more#sha512-rsa-MGF1" => {
                &[&RSA_PSS_2048_8192_SHA512]
            }
            "http://www.w3.org/2000/09/xmldsig#rsa-sha1" => {
                sha1.check()?;
                &[&RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY]
            }
            ECDSA_SHA256 => &[&ECDSA_P256_SHA256_FIXED, &ECDSA_P256_SHA256_ASN1],
            _ => return Err(Error::Algorithm),
        };
        let kind = if uri == ECDSA_SHA256 {
            KeyKind::P256
        } else {
            KeyKind::Rsa
        };
        Ok(Self { kind, algorithms })
    }

    /// Succeeds if one of the keys made the signature.
    pub(super) fn verify(
        &self,
        text: &[u8],
        signature: &[u8],
        certificates: &[Certificate],
    ) -> Result<(), Error> {
        if certificates.is_empty() {
            return Err(Error::NoCertificate);
        }
        let mut keys = certificates.iter().filter(|c| c.kind() == self.kind);
        let valid = keys.any(|certificate| {
            self.algorithms.iter().any(|algorithm| {
                let key = UnparsedPublicKey::new(*algorithm, certificate.key());
                key.verify(text, signature).is_ok()
            })
        });
        if valid { Ok(()) } else { Err(Error::Invalid) }
    }
}

/// The URI of the algorithm that a key signs with.
pub(super) fn signature_method(credential: &Credential) -> &'static str {
    match credential.key().kind() {
        KeyKind::Rsa => RSA_SHA256,
        KeyKind::P256 => ECDSA_SHA256,
    }
}

/// An ECDSA signature is the two numbers one after the other, as XML signatures have them.
pub(super) fn sign_bytes(text: &[u8], credential: &Credential) -> Result<Vec<u8>, Error> {
    let signature = credential.key().sign(text);
    signature.map_err(|_| Error::Signing)
}
