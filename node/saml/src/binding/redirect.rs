//! The HTTP-Redirect binding: the query carries the compressed message and a detached signature.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use miniz_oxide::deflate::compress_to_vec;
use percent_encoding::percent_decode_str;

use super::{
    BindingError, SamlMessageKind, check_relay_state, decode_base64, inflate, percent_encode,
    signing_input,
};
use crate::keys::SamlCredential;
use crate::signature::{DetachedSignature, sign_query};

/// The default of zlib, a compromise between time and size.
const COMPRESSION_LEVEL: u8 = 6;

const DEFLATE_ENCODING: &str = "urn:oasis:names:tc:SAML:2.0:bindings:URL-Encoding:DEFLATE";

/// A message that was decoded from a query or a posted form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodedMessage {
    pub kind: SamlMessageKind,
    /// The XML text.
    pub message: Vec<u8>,
    pub relay_state: Option<String>,
    /// Not verified yet.
    pub signature: Option<DetachedSignature>,
}

/// The binding's parameters, still percent-encoded.
#[derive(Default)]
struct RawParams<'a> {
    request: Option<&'a str>,
    response: Option<&'a str>,
    relay_state: Option<&'a str>,
    algorithm: Option<&'a str>,
    signature: Option<&'a str>,
    encoding: Option<&'a str>,
}

impl<'a> RawParams<'a> {
    fn parse(query: &'a str) -> Result<Self, BindingError> {
        let mut raw = Self::default();
        for pair in query.split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            // Decode the name, so that a different encoding of it cannot add a second value.
            let (slot, name) = match &*percent_decode_str(name).decode_utf8_lossy() {
                "SAMLRequest" => (&mut raw.request, "SAMLRequest"),
                "SAMLResponse" => (&mut raw.response, "SAMLResponse"),
                "RelayState" => (&mut raw.relay_state, "RelayState"),
                "SigAlg" => (&mut raw.algorithm, "SigAlg"),
                "Signature" => (&mut raw.signature, "Signature"),
                "SAMLEncoding" => (&mut raw.encoding, "SAMLEncoding"),
                _ => continue,
            };
            if slot.replace(value).is_some() {
                return Err(BindingError::Repeated(name));
            }
        }
        Ok(raw)
    }
}

/// Decodes a query, which must be exactly as received and without the question mark.
///
/// # Errors
///
/// Fails if a parameter is missing, repeated or wrongly encoded, or if the message is too long.
pub fn decode(query: &str) -> Result<DecodedMessage, BindingError> {
    let raw = RawParams::parse(query)?;
    let (kind, message) = match (raw.request, raw.response) {
        (Some(message), None) => (SamlMessageKind::Request, message),
        (None, Some(message)) => (SamlMessageKind::Response, message),
        (None, None) => return Err(BindingError::MissingMessage),
        (Some(_), Some(_)) => return Err(BindingError::Repeated("SAMLResponse")),
    };
    if let Some(encoding) = raw.encoding.filter(|encoding| !encoding.is_empty())
        && percent_decode(encoding, "SAMLEncoding")? != DEFLATE_ENCODING
    {
        return Err(BindingError::Encoding("SAMLEncoding"));
    }
    let relay_state = match raw.relay_state {
        Some(value) => Some(percent_decode(&value.replace('+', " "), "RelayState")?.into_owned()),
        None => None,
    };
    check_relay_state(relay_state.as_deref())?;
    let signature = match (raw.algorithm, raw.signature) {
        (None | Some(""), None | Some("")) => None,
        (Some(algorithm), Some(signature)) => Some(DetachedSignature {
            signing_input: signing_input(kind, message, raw.relay_state, algorithm),
            algorithm: percent_decode(algorithm, "SigAlg")?.into_owned(),
            value: decode_base64(&percent_decode(signature, "Signature")?, "Signature")?,
        }),
        _ => return Err(BindingError::IncompleteSignature),
    };
    let message = decode_base64(
        &percent_decode(message, kind.parameter())?,
        kind.parameter(),
    )?;
    Ok(DecodedMessage {
        kind,
        message: inflate(&message, kind)?,
        relay_state,
        signature,
    })
}

/// Extracts only the message, so that a rejected request can be logged.
pub fn extract_message(query: &str) -> Option<Vec<u8>> {
    let raw = RawParams::parse(query).ok()?;
    let message = percent_decode(raw.request.or(raw.response)?, "SAMLRequest").ok()?;
    let message = decode_base64(&message, "SAMLRequest").ok()?;
    inflate(&message, SamlMessageKind::Request).ok()
}

fn percent_decode<'a>(
    value: &'a str,
    parameter: &'static str,
) -> Result<Cow<'a, str>, BindingError> {
    percent_decode_str(value)
        .decode_utf8()
        .map_err(|_| BindingError::Encoding(parameter))
}

/// Builds the URL that delivers a message to `location`. It is signed if there is a credential.
///
/// # Errors
///
/// [`BindingError::Signature`] if the cryptographic library fails.
pub fn build_url(
    location: &str,
    kind: SamlMessageKind,
    message: &str,
    relay_state: Option<&str>,
    credential: Option<&SamlCredential>,
) -> Result<String, BindingError> {
    let message = STANDARD.encode(compress_to_vec(message.as_bytes(), COMPRESSION_LEVEL));
    let mut query = format!("{}={}", kind.parameter(), percent_encode(&message));
    if let Some(relay_state) = relay_state {
        query.push_str("&RelayState=");
        query.push_str(&percent_encode(relay_state));
    }
    if let Some(credential) = credential {
        sign_query(&mut query, credential)?;
    }
    let separator = if location.contains('?') { '&' } else { '?' };
    Ok(format!("{location}{separator}{query}"))
}
