//! The HTTP-POST binding: the message is base64 in a form field, with its signature inside. With HTTP-POST-SimpleSign the
//! signature stands in fields of its own.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{
    BindingError, MAX_MESSAGE_BYTES, SamlMessageKind, check_relay_state, decode_base64, inflate,
    signing_input,
};
use crate::keys::SamlCredential;
use crate::signature::{self, DetachedSignature};

/// Decodes the value of the field `SAMLRequest` or `SAMLResponse`.
///
/// # Errors
///
/// A value that is not base64, or too long. Also a relay state that is too long.
///
/// Some products also compress what they post, although the binding does not say so.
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
    // Base64 needs four characters for three bytes. The rest is for line ends.
    if value.len() > max_bytes * 3 / 2 {
        return Err(BindingError::TooLong);
    }
    let message = decode_base64(value, kind.parameter())?;
    if message.len() > max_bytes {
        return Err(BindingError::TooLong);
    }
    if !message.trim_ascii_start().starts_with(b"<") {
        match inflate(&message, kind) {
            // The reader says what is wrong with the text.
            Err(BindingError::Encoding(_)) => {}
            inflated => return inflated,
        }
    }
    Ok(message)
}

/// The signature beside a decoded message: the values of the fields `SigAlg` and `Signature`, if they are there. It covers
/// the fields as they are read, and not as they are sent.
///
/// # Errors
///
/// One of the two fields alone, and values that are wrongly encoded.
pub fn parse_signature(
    kind: SamlMessageKind,
    message: &[u8],
    relay_state: Option<&str>,
    (algorithm, value): (Option<&str>, Option<&str>),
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

/// The [`form_fields`] of a message with a signature beside it.
///
/// # Errors
///
/// [`signature::Error::Signing`] if the cryptographic library fails.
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

/// The hidden fields of a form that sends a message, as names and values. The caller escapes them for HTML.
pub fn form_fields(
    kind: SamlMessageKind,
    message: &str,
    relay_state: Option<&str>,
) -> Vec<(String, String)> {
    let message = (kind.parameter().to_owned(), STANDARD.encode(message));
    let relay_state = relay_state.map(|value| ("RelayState".to_owned(), value.to_owned()));
    std::iter::once(message).chain(relay_state).collect()
}
