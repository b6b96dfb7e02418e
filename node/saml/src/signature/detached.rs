//! The signature in the query of a redirect, where it covers the parameters exactly as they were sent, or in a form.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::XmlSignatureError;
use super::algorithm::{Sha1Policy, SignatureMethod, sign_bytes, signature_method};
use crate::binding::percent_encode;
use crate::keys::{Certificate, SamlCredential};

/// A signature that came beside a message, not verified yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DetachedSignature {
    /// The signed parameters, in the order that the standard gives them.
    pub(crate) signing_input: String,
    pub(crate) algorithm: String,
    pub(crate) value: Vec<u8>,
}

impl DetachedSignature {
    /// Verifies that the sender signed the message and its relay state.
    ///
    /// # Errors
    ///
    /// [`XmlSignatureError::Invalid`] if no certificate fits, and others for algorithms that are not accepted.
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

/// The URI of the algorithm with which a credential signs.
pub(crate) fn algorithm_uri(credential: &SamlCredential) -> &'static str {
    signature_method(credential)
}

/// The signature over a text.
pub(crate) fn sign_text(
    text: &str,
    credential: &SamlCredential,
) -> Result<Vec<u8>, XmlSignatureError> {
    sign_bytes(text.as_bytes(), credential)
}

/// Adds algorithm and signature to the encoded parameters.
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
