//! Maps algorithm URIs to operations of the cryptographic library.

use aws_lc_rs::digest::{self, SHA1_FOR_LEGACY_USE_ONLY, SHA224, SHA256, SHA384, SHA512};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1, ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY,
    RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512,
    RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512,
    UnparsedPublicKey, VerificationAlgorithm,
};

use super::XmlSignatureError;
use crate::keys::{Certificate, KeyKind, SamlCredential};

pub(super) const RSA_SHA256: &str = "http://www.w3.org/2001/04/xmldsig-more#rsa-sha256";
pub(super) const ECDSA_SHA256: &str = "http://www.w3.org/2001/04/xmldsig-more#ecdsa-sha256";
pub(super) const DIGEST_SHA256: &str = "http://www.w3.org/2001/04/xmlenc#sha256";

/// Whether SHA-1 signatures are accepted.
///
/// *Security*: an attacker who can produce a SHA-1 collision can change a signed message. Allow
/// SHA-1 only for an SP that supports nothing else.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sha1Policy {
    #[default]
    Deny,
    Allow,
}

impl Sha1Policy {
    fn check(self) -> Result<(), XmlSignatureError> {
        match self {
            Self::Allow => Ok(()),
            Self::Deny => Err(XmlSignatureError::Sha1NotAllowed),
        }
    }
}

pub(super) fn digest_method(
    uri: &str,
    sha1: Sha1Policy,
) -> Result<&'static digest::Algorithm, XmlSignatureError> {
    match uri {
        DIGEST_SHA256 => Ok(&SHA256),
        "http://www.w3.org/2001/04/xmldsig-more#sha224" => Ok(&SHA224),
        "http://www.w3.org/2001/04/xmldsig-more#sha384"
        | "http://www.w3.org/2001/04/xmlenc#sha384" => Ok(&SHA384),
        "http://www.w3.org/2001/04/xmlenc#sha512" => Ok(&SHA512),
        "http://www.w3.org/2000/09/xmldsig#sha1" => {
            sha1.check().map(|()| &SHA1_FOR_LEGACY_USE_ONLY)
        }
        _ => Err(XmlSignatureError::UnsupportedAlgorithm),
    }
}

/// A signature algorithm and the key type that it needs.
pub(super) struct SignatureMethod {
    kind: KeyKind,
    /// Tried in this order. ECDSA has two encodings.
    algorithms: &'static [&'static dyn VerificationAlgorithm],
}

impl SignatureMethod {
    pub(super) fn from_uri(uri: &str, sha1: Sha1Policy) -> Result<Self, XmlSignatureError> {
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
            _ => return Err(XmlSignatureError::UnsupportedAlgorithm),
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
        message: &[u8],
        signature: &[u8],
        certificates: &[Certificate],
    ) -> Result<(), XmlSignatureError> {
        if certificates.is_empty() {
            return Err(XmlSignatureError::NoCertificate);
        }
        let mut keys = certificates.iter().filter(|c| c.kind() == self.kind);
        let valid = keys.any(|certificate| {
            self.algorithms.iter().any(|algorithm| {
                let key = UnparsedPublicKey::new(*algorithm, certificate.public_key());
                key.verify(message, signature).is_ok()
            })
        });
        if valid {
            Ok(())
        } else {
            Err(XmlSignatureError::Invalid)
        }
    }
}

/// Returns the URI of the algorithm that a credential signs with.
pub(super) fn signature_method(credential: &SamlCredential) -> &'static str {
    match credential.private_key().kind() {
        KeyKind::Rsa => RSA_SHA256,
        KeyKind::P256 => ECDSA_SHA256,
    }
}

/// An ECDSA signature is encoded as `r` followed by `s`, as XML Signature requires.
pub(super) fn sign_bytes(
    message: &[u8],
    credential: &SamlCredential,
) -> Result<Vec<u8>, XmlSignatureError> {
    let signature = credential.private_key().sign(message);
    signature.map_err(|_| XmlSignatureError::Signing)
}
