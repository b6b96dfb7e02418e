//! The HTTP-Redirect binding: the message is compressed in the query, and its signature beside it.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use miniz_oxide::deflate::compress_to_vec;
use percent_encoding::percent_decode_str;

use super::{Error, Kind, check_relay_state, decode_base64, encode, inflate, signed};
use crate::keys::Credential;
use crate::signature::{Detached, sign_query};

/// The default of zlib, a compromise between time and size.
const LEVEL: u8 = 6;

const DEFLATE: &str = "urn:oasis:names:tc:SAML:2.0:bindings:URL-Encoding:DEFLATE";

/// What came in a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    pub kind: Kind,
    /// The XML text.
    pub message: Vec<u8>,
    pub relay_state: Option<String>,
    /// Not verified yet.
    pub signature: Option<Detached>,
}

/// The parameters that count, as they were sent.
#[derive(Default)]
struct Raw<'a> {
    request: Option<&'a str>,
    response: Option<&'a str>,
    relay_state: Option<&'a str>,
    algorithm: Option<&'a str>,
    signature: Option<&'a str>,
    encoding: Option<&'a str>,
}

impl<'a> Raw<'a> {
    fn read(query: &'a str) -> Result<Self, Error> {
        let mut raw = Self::default();
        for pair in query.split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            // Decoded, so that another spelling of a name cannot add a second value.
            let (place, name) = match &*percent_decode_str(name).decode_utf8_lossy() {
                "SAMLRequest" => (&mut raw.request, "SAMLRequest"),
                "SAMLResponse" => (&mut raw.response, "SAMLResponse"),
                "RelayState" => (&mut raw.relay_state, "RelayState"),
                "SigAlg" => (&mut raw.algorithm, "SigAlg"),
                "Signature" => (&mut raw.signature, "Signature"),
                "SAMLEncoding" => (&mut raw.encoding, "SAMLEncoding"),
                _ => continue,
            };
            if place.replace(value).is_some() {
                return Err(Error::Repeated(name));
            }
        }
        Ok(raw)
    }
}

/// Reads the query of a request, without its question mark and exactly as it was received.
///
/// # Errors
///
/// Parameters that are missing, repeated or wrongly encoded, and messages that are too long.
pub fn decode(query: &str) -> Result<Received, Error> {
    let raw = Raw::read(query)?;
    let (kind, message) = match (raw.request, raw.response) {
        (Some(message), None) => (Kind::Request, message),
        (None, Some(message)) => (Kind::Response, message),
        (None, None) => return Err(Error::NoMessage),
        (Some(_), Some(_)) => return Err(Error::Repeated("SAMLResponse")),
    };
    if let Some(encoding) = raw.encoding.filter(|encoding| !encoding.is_empty())
        && text(encoding, "SAMLEncoding")? != DEFLATE
    {
        return Err(Error::Encoding("SAMLEncoding"));
    }
    let relay_state = match raw.relay_state {
        Some(value) => Some(text(&value.replace('+', " "), "RelayState")?.into_owned()),
        None => None,
    };
    check_relay_state(relay_state.as_deref())?;
    let signature = match (raw.algorithm, raw.signature) {
        (None | Some(""), None | Some("")) => None,
        (Some(algorithm), Some(signature)) => Some(Detached {
            signed: signed(kind, message, raw.relay_state, algorithm),
            algorithm: text(algorithm, "SigAlg")?.into_owned(),
            value: decode_base64(&text(signature, "Signature")?, "Signature")?,
        }),
        _ => return Err(Error::HalfSigned),
    };
    let message = decode_base64(&text(message, kind.parameter())?, kind.parameter())?;
    Ok(Received {
        kind,
        message: inflate(&message, kind)?,
        relay_state,
        signature,
    })
}

/// The message alone, of a query that is refused, for the record.
pub fn message(query: &str) -> Option<Vec<u8>> {
    let raw = Raw::read(query).ok()?;
    let message = text(raw.request.or(raw.response)?, "SAMLRequest").ok()?;
    let message = decode_base64(&message, "SAMLRequest").ok()?;
    inflate(&message, Kind::Request).ok()
}

fn text<'a>(value: &'a str, parameter: &'static str) -> Result<Cow<'a, str>, Error> {
    percent_decode_str(value)
        .decode_utf8()
        .map_err(|_| Error::Encoding(parameter))
}

/// The URL that takes a message to `location`, signed if there is a credential.
///
/// # Errors
///
/// [`Error::Signature`] if the cryptographic library fails.
pub fn url(
    location: &str,
    kind: Kind,
    message: &str,
    relay_state: Option<&str>,
    credential: Option<&Credential>,
) -> Result<String, Error> {
    let message = STANDARD.encode(compress_to_vec(message.as_bytes(), LEVEL));
    let mut query = format!("{}={}", kind.parameter(), encode(&message));
    if let Some(relay_state) = relay_state {
        query.push_str("&RelayState=");
        query.push_str(&encode(relay_state));
    }
    if let Some(credential) = credential {
        sign_query(&mut query, credential)?;
    }
    let separator = if location.contains('?') { '&' } else { '?' };
    Ok(format!("{location}{separator}{query}"))
}
