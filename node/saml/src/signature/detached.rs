//! Detached signatures in a redirect query or a form. In a query, the signature covers the
//! parameters exactly as they were sent.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::XmlSignatureError;
use super::algorithm::{Sha1Policy, SignatureMethod, sign_bytes, signature_method};
use crate::binding::percent_encode;
use crate::keys::{Certificate, SamlCredential};

/// An unverified signature that accompanies a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DetachedSignature {
    /// The signed parameters, in the standard's order.
    pub(crate) signing_input: String,
    pub(crate) algorithm: String,
    pub(crate) value: Vec<u8>,
}

impl DetachedSignature {
    /// Verifies the signature over the message and its relay state.
    ///
    /// # Errors
    ///
    /// [`XmlSignatureError::Invalid`] if no certificate verifies it. Also fails if the algorithm is
    /// not accepted.
    pub fn verify(
        &self,
        certificates: &[Certificate],
        sha1: Sha1Policy,
    ) -> Result<(), XmlSignatureError> {
        SignatureMethod::from_uri(&self.algorithm, sha1)?.verify(
            self.signing_input.as_bytes(),
            &self.value,
            certificates,
        )
    }
}

/// Returns the `SigAlg` value for a credential.
pub(crate) fn algorithm_uri(credential: &SamlCredential) -> &'static str {
    signature_method(credential)
}

pub(crate) fn sign_text(
    text: &str,
    credential: &SamlCredential,
) -> Result<Vec<u8>, XmlSignatureError> {
    sign_bytes(text.as_bytes(), credential)
}

/// Appends `SigAlg` and `Signature` to an encoded query.
pub(crate) fn sign_query(
    query: &mut String,
    credential: &SamlCredential,
) -> Result<(), XmlSignatureError> {
    query.push_str("&SigAlg=");
    query.push_str(&percent_encode(signature_method(credential)));
    let signature = STANDARD.encode(sign_bytes(query.as_bytes(), credential)?);
    query.push_str("&Signature=");
    query.push_str(&percent_encode(&signature));
    Ok(())
}
