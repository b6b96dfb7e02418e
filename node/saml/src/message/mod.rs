//! The messages that identity providers and services read and write, as structs.
//!
//! Reading checks the form of a message. Whether it is signed, meant for this endpoint, recent, and from a known service
//! is for the caller to check. Only [`SignedIn::accept`] checks all that itself.

mod assertion;
mod authn_request;
mod header;
mod logout;
mod name_id;
mod response;
mod signed_in;
mod status;

#[cfg(test)]
mod tests;

pub use assertion::{Assertion, Attribute, Value};
pub use authn_request::{AuthnRequest, Comparison, RequestedContext};
pub use header::Header;
pub use logout::{LogoutRequest, LogoutResponse};
pub use name_id::NameId;
pub use response::{Protection, Response};
pub use signed_in::{Expected, NotAccepted, SignedIn};
pub use status::{Code, Detail, Status};

use jiff::Timestamp;

use crate::xml::{self, Element};
use crate::{encryption, signature, time};

/// Why a message cannot be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Xml(#[from] xml::Error),
    #[error("unexpected message type")]
    Kind,
    #[error("the message is not SAML 2.0")]
    Version,
    #[error("the ID of a message must have only letters, digits and -._")]
    Id,
    #[error("{0} has a value that SAML does not allow")]
    Value(&'static str),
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
    Signature(#[from] signature::Error),
    #[error(transparent)]
    Encryption(#[from] encryption::Error),
}

/// Whole seconds, because some products do not read fractions.
fn write_time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

fn read_time(element: &Element, name: &'static str) -> Result<Option<Timestamp>, Error> {
    let Some(text) = element.value(name) else {
        return Ok(None);
    };
    time::read(text).map(Some).ok_or(Error::Value(name))
}

/// An attribute that is false if it is absent.
fn read_flag(element: &Element, name: &'static str) -> Result<bool, Error> {
    let value = element.value(name).unwrap_or("false");
    xml::truth(value).ok_or(Error::Value(name))
}
