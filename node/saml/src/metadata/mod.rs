//! SAML metadata: what services say about themselves, and what the identity provider says.
//!
//! - [`read`] takes the text of a publisher, about one service or a whole federation, and returns the services that the
//!   caller wants. [`TrustPolicy`] says what makes the text acceptable. [`extract()`] makes it shorter.
//! - [`ServiceProvider`] is one service, and chooses where a message to it goes.
//! - [`LocalIdpMetadata`] writes our own metadata, and [`entity()`] finds the copy that a federation has of it.
//! - Where we are the service, [`parse_identity_providers`] reads who signs people in, and [`LocalSpMetadata`] writes our metadata.

mod chunks;
mod document;
mod endpoint;
mod entity;
mod entity_parser;
mod error;
mod extract;
mod group;
mod identity_provider;
mod local_sp;
mod remote_idp;
mod scope;
mod service_provider;
mod ui;
mod validity;
mod verifier;

#[cfg(test)]
mod tests;

pub use document::{
    MAX_METADATA_BYTES, MetadataVersion, ParsedMetadata, TrustPolicy, is_non_sp_entity,
    parse_metadata, parse_metadata_with,
};
pub use endpoint::{AssertionConsumer, EndpointSelectionError, RequestedAcs, SamlEndpoint};
pub use entity::find_entity;
pub use error::MetadataError;
pub use extract::{ExtractInfo, extract};
pub use identity_provider::{
    CATEGORY_SUPPORT, CERTIFICATION, ContactKind, ContactPerson, ENTITY_ATTRIBUTES,
    LocalIdpMetadata, Logo, Organization, REFEDS, SCOPE, SECURITY_CONTACT, SIRTFI, parse_scopes,
};
pub use local_sp::LocalSpMetadata;
pub use remote_idp::{RemoteIdp, parse_identity_providers};
pub use service_provider::{EncryptionSupport, RequestedAttribute, ServiceProvider};
pub use validity::MetadataValidity;

use std::collections::BTreeMap;

use crate::xml::{self, Namespace, XmlLimits};

/// Texts by their language, such as `en`.
pub type LocalizedStrings = BTreeMap<String, String>;

/// The values of entity attributes by their name.
pub type EntityAttributes = BTreeMap<String, Vec<String>>;

pub const METADATA: Namespace = Namespace::new("md", "urn:oasis:names:tc:SAML:2.0:metadata");
pub const UI: Namespace = Namespace::new("mdui", "urn:oasis:names:tc:SAML:metadata:ui");
pub const XML: Namespace = Namespace::new("xml", "http://www.w3.org/XML/1998/namespace");

/// The entity id in the metadata of a single entity, whatever its role.
#[must_use]
pub fn entity_id(text: &str) -> Option<String> {
    let entity = xml::parse(
        xml::normalize_declaration(text).as_bytes(),
        &XmlLimits::METADATA,
    )
    .ok()?;
    let id = entity
        .is(METADATA, "EntityDescriptor")
        .then(|| entity.trimmed_attribute("entityID"));
    id?.map(str::to_owned)
}
