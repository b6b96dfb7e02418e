//! Metadata errors.

use crate::{keys, signature, xml};

/// Why metadata is rejected. The messages name elements and attributes, but never quote their
/// content.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetadataError {
    #[error(transparent)]
    Xml(#[from] xml::XmlError),
    #[error("the metadata is not trusted: {0}")]
    Signature(#[from] signature::XmlSignatureError),
    #[error(
        "the metadata is larger than {} MiB; set metadataLocation to the federation's metadata \
         query (MDQ) server, or use the metadata of the SP alone",
        .0 >> 20
    )]
    TooLong(usize),
    #[error("the root is neither EntityDescriptor nor EntitiesDescriptor; give SAML 2 metadata")]
    UnexpectedRoot,
    #[error("the metadata has expired; get a newer copy from its publisher")]
    Expired,
    #[error("the metadata must have a validUntil within the maximum validity period")]
    ValidityTooLong,
    #[error(
        "the metadata was issued in the future; check the clocks of this host and its publisher"
    )]
    IssuedInFuture,
    #[error("the metadata is older than the copy that was accepted before")]
    Rollback,
    #[error("two entities have this entity id, so neither is used")]
    DuplicateEntity,
    #[error("the entity is not a SAML 2 service provider")]
    NotServiceProvider,
    #[error("the entity is not a SAML 2 identity provider; use the IdP's metadata")]
    NotIdentityProvider,
    #[error(
        "the identity provider has no SingleSignOnService with an http or https URL for \
         HTTP-Redirect or HTTP-POST"
    )]
    NoSsoService,
    #[error(
        "the identity provider has no signing certificate with an RSA key of 2048 to 8192 bits or \
         an EC P-256 key"
    )]
    NoSigningKey,
    #[error("the service has no AssertionConsumerService, so no response can reach it")]
    NoAcs,
    #[error(
        "the service has no AssertionConsumerService with the binding HTTP-POST (or PAOS, for \
         ECP), so no response can reach it"
    )]
    UnsupportedAcsBinding,
    #[error("{0} has a value that metadata does not allow")]
    InvalidValue(&'static str),
    #[error("{0} is not an http or https URL")]
    InvalidUrl(&'static str),
    #[error("there are too many {0} elements")]
    TooMany(&'static str),
    #[error(transparent)]
    Certificate(#[from] keys::SamlKeyError),
}
