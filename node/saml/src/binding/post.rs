//! The HTTP-POST binding: a form field carries the message in base64, with an enveloped signature.
//! HTTP-POST-SimpleSign puts the signature into separate fields.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{
    BindingError, MAX_MESSAGE_BYTES, SamlMessageKind, check_relay_state, decode_base64, inflate,
    signing_input,
};
use crate::keys::SamlCredential;
use crate::signature::{self, DetachedSignature};

/// Decodes the `SAMLRequest` or `SAMLResponse` field. Also accepts a compressed message, which some
/// products post although the binding does not specify it.
///
/// # Errors
///
/// Fails if the value is not base64, or if it or the relay state is too long.
pub fn decode(
    kind: SamlMessageKind,
    value: &str,
    relay_state: Option<&str>,
) -> Result<Vec<u8>, BindingError> {
    check_relay_state(relay_state)?;
    let max_bytes = match kind {
        SamlMessageKind::Response => crate::xml::XmlLimits::RESPONSE.max_bytes,
        SamlMessageKind::Request => MAX_MESSAGE_BYTES,
    };
    // Base64 needs four characters for three bytes. The margin is for line breaks.
    if value.len() > max_bytes * 3 / 2 {
        return Err(BindingError::TooLong);
    }
    let message = decode_base64(value, kind.parameter())?;
    if message.len() > max_bytes {
        return Err(BindingError::TooLong);
    }
    if !message.trim_ascii_start().starts_with(b"<") {
        match inflate(&message, kind) {
            // Not compressed. Let the XML parser report the error.
            Err(BindingError::Encoding(_)) => {}
            inflated => return inflated,
        }
    }
    Ok(message)
}

/// Parses the `SigAlg` and `Signature` fields, if present. The signature covers the decoded field
/// values, not their encoded form.
///
/// # Errors
///
/// Fails if only one of the fields is present, or a value is wrongly encoded.
pub fn parse_signature(
    kind: SamlMessageKind,
    message: &[u8],
    relay_state: Option<&str>,
    algorithm: Option<&str>,
    value: Option<&str>,
) -> Result<Option<DetachedSignature>, BindingError> {
    let (algorithm, value) = match (algorithm, value) {
        (None | Some(""), None | Some("")) => return Ok(None),
        (Some(algorithm), Some(value)) => (algorithm, value),
        _ => return Err(BindingError::IncompleteSignature),
    };
    let message =
        std::str::from_utf8(message).map_err(|_| BindingError::Encoding(kind.parameter()))?;
    Ok(Some(DetachedSignature {
        signing_input: signing_input(kind, message, relay_state, algorithm),
        algorithm: algorithm.to_owned(),
        value: decode_base64(value, "Signature")?,
    }))
}

/// Returns the [`form_fields`] of a message together with a SimpleSign signature.
///
/// # Errors
///
/// [`signature::XmlSignatureError::Signing`] if the cryptographic library fails.
pub fn signed_form_fields(
    kind: SamlMessageKind,
    message: &str,
    relay_state: Option<&str>,
    credential: &SamlCredential,
) -> Result<Vec<(String, String)>, signature::XmlSignatureError> {
    let algorithm = signature::algorithm_uri(credential);
    let text = signing_input(kind, message, relay_state, algorithm);
    let value = STANDARD.encode(signature::sign_text(&text, credential)?);
    let mut fields = form_fields(kind, message, relay_state);
    fields.push(("SigAlg".to_owned(), algorithm.to_owned()));
    fields.push(("Signature".to_owned(), value));
    Ok(fields)
}

/// Returns the hidden form fields that carry a message. The caller must escape them for HTML.
pub fn form_fields(
    kind: SamlMessageKind,
    message: &str,
    relay_state: Option<&str>,
) -> Vec<(String, String)> {
    let message = (kind.parameter().to_owned(), STANDARD.encode(message));
    let relay_state = relay_state.map(|value| ("RelayState".to_owned(), value.to_owned()));
    std::iter::once(message).chain(relay_state).collect()
}
