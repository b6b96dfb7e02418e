//! SAML bindings: HTTP-Redirect, HTTP-POST and SOAP.

pub mod post;
pub mod redirect;
pub mod soap;

#[cfg(test)]
mod tests;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use miniz_oxide::inflate::{TINFLStatus, decompress_to_vec_with_limit};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::signature;

pub const REDIRECT: &str = "urn:oasis:names:tc:SAML:2.0:bindings:HTTP-Redirect";
pub const POST: &str = "urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST";
pub const SIMPLE_SIGN: &str = "urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST-SimpleSign";
pub const SOAP: &str = "urn:oasis:names:tc:SAML:2.0:bindings:SOAP";
/// The binding by which an ECP client receives a request from an SP and returns the response.
pub const PAOS: &str = "urn:oasis:names:tc:SAML:2.0:bindings:PAOS";

/// The size limit of a decoded message.
const MAX_MESSAGE_BYTES: usize = 128 * 1024;

/// The size limit of `RelayState`. The standard specifies 80 bytes, but common products send whole
/// URLs.
pub const MAX_RELAY_STATE_BYTES: usize = 2 * 1024;

/// Whether a message is a request or a response. This determines the name of its parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SamlMessageKind {
    Request,
    Response,
}

impl SamlMessageKind {
    /// Returns `SAMLRequest` or `SAMLResponse`.
    pub fn parameter(self) -> &'static str {
        match self {
            Self::Request => "SAMLRequest",
            Self::Response => "SAMLResponse",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BindingError {
    #[error("there is neither SAMLRequest nor SAMLResponse")]
    MissingMessage,
    #[error("the parameter {0} is repeated, or conflicts with another one")]
    Repeated(&'static str),
    #[error("the parameter {0} is not encoded as the binding prescribes")]
    Encoding(&'static str),
    #[error(
        "the message is longer than {MAX_MESSAGE_BYTES} bytes, or 700 KiB for a posted response"
    )]
    TooLong,
    #[error("RelayState is longer than {MAX_RELAY_STATE_BYTES} bytes")]
    RelayStateTooLong,
    #[error("SigAlg and Signature must be sent together")]
    IncompleteSignature,
    #[error(transparent)]
    Signature(#[from] signature::XmlSignatureError),
}

/// Everything but letters, digits and `-._~`.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Corrects the letter case of a known binding URI.
pub(crate) fn normalize(name: &str) -> String {
    let mut bindings = [REDIRECT, POST, SIMPLE_SIGN, SOAP, PAOS].into_iter();
    let standard = bindings.find(|binding| binding.eq_ignore_ascii_case(name.trim()));
    standard.unwrap_or(name).to_owned()
}

pub(crate) fn percent_encode(value: &str) -> String {
    utf8_percent_encode(value, RESERVED).to_string()
}

/// Decodes base64, ignoring the white space that some products insert.
fn decode_base64(value: &str, parameter: &'static str) -> Result<Vec<u8>, BindingError> {
    let text: String = value.split_ascii_whitespace().collect();
    STANDARD
        .decode(text)
        .map_err(|_| BindingError::Encoding(parameter))
}

fn inflate(message: &[u8], kind: SamlMessageKind) -> Result<Vec<u8>, BindingError> {
    decompress_to_vec_with_limit(message, MAX_MESSAGE_BYTES).map_err(|error| match error.status {
        TINFLStatus::HasMoreOutput => BindingError::TooLong,
        _ => BindingError::Encoding(kind.parameter()),
    })
}

/// Builds the string that the signature covers. The standard fixes the order of the parameters,
/// regardless of their order in the request.
fn signing_input(
    kind: SamlMessageKind,
    message: &str,
    relay_state: Option<&str>,
    algorithm: &str,
) -> String {
    let relay_state = relay_state.map(|value| format!("&RelayState={value}"));
    let relay_state = relay_state.unwrap_or_default();
    format!(
        "{}={message}{relay_state}&SigAlg={algorithm}",
        kind.parameter()
    )
}

fn check_relay_state(relay_state: Option<&str>) -> Result<(), BindingError> {
    match relay_state {
        Some(value) if value.len() > MAX_RELAY_STATE_BYTES => Err(BindingError::RelayStateTooLong),
        _ => Ok(()),
    }
}
