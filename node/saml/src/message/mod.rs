//! The messages that identity providers and services read and write, as structs.
//!
//! Reading checks the form of a message. Whether it is signed, meant for this endpoint, recent, and from a known service
//! is for the caller to check. Only [`ValidatedAssertion::from_response`] checks all that itself.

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
    /// The same for every cause: whoever can tell them apart can learn what is encrypted.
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

/// Whole seconds, because some products do not read fractions.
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

/// An attribute that is false if it is absent.
fn parse_bool_attribute(element: &Element, name: &'static str) -> Result<bool, SamlMessageError> {
    let value = element.trimmed_attribute(name).unwrap_or("false");
    xml::parse_bool(value).ok_or(SamlMessageError::InvalidValue(name))
}
