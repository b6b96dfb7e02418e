//! SAML protocol messages.
//!
//! Parsing checks only the structure of a message. The caller must check its signature,
//! destination, age and issuer. The exception is [`ValidatedAssertion::from_response`], which does
//! all of that.

mod assertion;
mod authn_request;
mod header;
mod logout;
mod name_id;
mod response;
mod status;
mod validation;

#[cfg(test)]
mod tests;

pub use assertion::{Assertion, SamlAttribute, SamlAttributeValue};
pub use authn_request::{AuthnRequest, ContextComparison, RequestedAuthnContext};
pub use header::MessageHeader;
pub use logout::{LogoutRequest, LogoutResponse};
pub use name_id::NameId;
pub use response::{AuthnResponse, ResponseProtection};
pub use status::{SamlStatus, SamlStatusCode, SamlStatusDetail};
pub use validation::{ResponseExpectations, ResponseValidationError, ValidatedAssertion};

use jiff::Timestamp;

use crate::xml::{self, Element};
use crate::{encryption, signature, time};

/// Why a message cannot be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SamlMessageError {
    #[error(transparent)]
    Xml(#[from] xml::XmlError),
    #[error("unexpected message type")]
    UnexpectedType,
    #[error("the message is not SAML 2.0")]
    UnsupportedVersion,
    #[error("the ID of a message must have only letters, digits and -._")]
    InvalidId,
    #[error("{0} has a value that SAML does not allow")]
    InvalidValue(&'static str),
    #[error("EncryptedID is not supported; send a NameID")]
    EncryptedId,
    /// Deliberately the same for every cause, because distinct errors would be a decryption oracle.
    #[error(
        "the message cannot be decrypted; the sender must use a certificate from Castor's \
         metadata, RSA-OAEP with the same hash for digest and MGF, and AES-GCM (or AES-CBC in a \
         signed response)"
    )]
    Decryption,
    #[error(transparent)]
    Signature(#[from] signature::XmlSignatureError),
    #[error(transparent)]
    Encryption(#[from] encryption::EncryptionError),
}

/// Writes whole seconds, because some products cannot parse fractions.
fn format_time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

fn parse_time_attribute(
    element: &Element,
    name: &'static str,
) -> Result<Option<Timestamp>, SamlMessageError> {
    let Some(text) = element.trimmed_attribute(name) else {
        return Ok(None);
    };
    time::parse(text)
        .map(Some)
        .ok_or(SamlMessageError::InvalidValue(name))
}

/// An absent attribute is false.
fn parse_bool_attribute(element: &Element, name: &'static str) -> Result<bool, SamlMessageError> {
    let value = element.trimmed_attribute(name).unwrap_or("false");
    xml::parse_bool(value).ok_or(SamlMessageError::InvalidValue(name))
}
