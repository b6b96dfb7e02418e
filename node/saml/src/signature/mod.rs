//! Enveloped XML signatures, and detached signatures in queries and forms.
//!
//! Only the keys that the caller supplies are trusted. The `KeyInfo` of a message is ignored.

mod algorithm;
mod detached;
mod enveloped;

#[cfg(test)]
mod tests;

pub use algorithm::Sha1Policy;
pub use detached::DetachedSignature;
pub(crate) use detached::{algorithm_uri, sign_query, sign_text};
pub(crate) use enveloped::{SignatureReference, check_unique_ids, verify_reference};
pub use enveloped::{is_signed, sign, verify};

use crate::xml;

/// Why a message cannot be signed or verified.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum XmlSignatureError {
    #[error("the message is not signed")]
    Unsigned,
    #[error("the signature does not follow the SAML profile: {0}")]
    Malformed(&'static str),
    #[error("the signature cannot be read: {0}")]
    Xml(#[from] xml::XmlError),
    #[error(
        "the signature uses an algorithm that is not accepted; use RSA or ECDSA P-256 with SHA-256"
    )]
    UnsupportedAlgorithm,
    #[error("the signature uses SHA-1; use SHA-256, or allow SHA-1 for this service")]
    Sha1NotAllowed,
    #[error("there is no certificate to verify the signature with")]
    NoCertificate,
    #[error("the signature was not made with a key of the sender")]
    Invalid,
    #[error("the message was changed after it was signed")]
    DigestMismatch,
    #[error("the element to sign has no ID")]
    MissingId,
    #[error("signing failed")]
    Signing,
}
