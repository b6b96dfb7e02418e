//! SAML metadata: what services say about themselves, and what the identity provider says.
//!
//! - [`read`] takes the text of a publisher, about one service or a whole federation, and returns the services that the
//!   caller wants. [`Trust`] says what makes the text acceptable. [`extract()`] makes it shorter.
//! - [`ServiceProvider`] is one service, and chooses where a message to it goes.
//! - [`IdentityProvider`] writes our own metadata, and [`entity()`] finds the copy that a federation has of it.
//! - Where we are the service, [`identity_providers`] reads who signs people in, and [`OwnService`] writes our metadata.

mod endpoint;
mod entity;
mod error;
mod extract;
mod group;
mod identity_provider;
mod own_service;
mod parts;
mod pieces;
mod remote_provider;
mod scope;
mod service_provider;
mod signed;
mod source;
mod ui;
mod validity;

#[cfg(test)]
mod tests;

pub use endpoint::{Consumer, Endpoint, NoEndpoint, Wish};
pub use entity::entity;
pub use error::Error;
pub use extract::{Extract, extract};
pub use identity_provider::{
    CATEGORY_SUPPORT, CERTIFICATION, Contact, ContactKind, ENTITY_ATTRIBUTES, IdentityProvider,
    Logo, Organization, REFEDS, SCOPE, SECURITY_CONTACT, SIRTFI, scopes,
};
pub use own_service::OwnService;
pub use remote_provider::{RemoteProvider, identity_providers};
pub use service_provider::{EncryptionSupport, RequestedAttribute, ServiceProvider};
pub use source::{LENGTH_MAX, Metadata, Stamp, Trust, is_no_service, read, read_as};
pub use validity::Validity;

use std::collections::BTreeMap;

use crate::xml::{self, Limits, Namespace};

/// Texts by their language, such as `en`.
pub type Texts = BTreeMap<String, String>;

/// The values of entity attributes by their name.
pub type EntityAttributes = BTreeMap<String, Vec<String>>;

pub const METADATA: Namespace = Namespace::new("md", "urn:oasis:names:tc:SAML:2.0:metadata");
pub const UI: Namespace = Namespace::new("mdui", "urn:oasis:names:tc:SAML:metadata:ui");
pub const XML: Namespace = Namespace::new("xml", "http://www.w3.org/XML/1998/namespace");

/// The entity id in the metadata of a single entity, whatever its role.
#[must_use]
pub fn entity_id(text: &str) -> Option<String> {
    let entity = xml::read(xml::decoded(text).as_bytes(), &Limits::METADATA).ok()?;
    let id = entity
        .is(METADATA, "EntityDescriptor")
        .then(|| entity.value("entityID"));
    id?.map(str::to_owned)
}
