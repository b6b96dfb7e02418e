//! Parses and writes SAML metadata.
//!
//! - [`parse_metadata`] parses the metadata of one SP or of a federation, and returns the SPs that
//!   the caller selects. [`TrustPolicy`] has the conditions for accepting it. [`extract()`] reduces
//!   it to the parts about SPs.
//! - [`ServiceProvider`] describes one SP, and selects the endpoint for a message to it.
//! - [`LocalIdpMetadata`] writes our IdP metadata, and [`find_entity`] finds a federation's copy of
//!   it.
//! - For the SP role, [`parse_identity_providers`] parses the external IdPs, and
//!   [`LocalSpMetadata`] writes our SP metadata.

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

/// Translations of a text, by language tag such as `en`.
pub type LocalizedStrings = BTreeMap<String, String>;

/// The values of entity attributes by their name.
pub type EntityAttributes = BTreeMap<String, Vec<String>>;

pub const METADATA: Namespace = Namespace::new("md", "urn:oasis:names:tc:SAML:2.0:metadata");
pub const UI: Namespace = Namespace::new("mdui", "urn:oasis:names:tc:SAML:metadata:ui");
pub const XML: Namespace = Namespace::new("xml", "http://www.w3.org/XML/1998/namespace");

/// Returns the entity id from the metadata of a single entity of any role.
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
