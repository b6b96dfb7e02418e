//! Why metadata is refused.

use crate::{keys, signature, xml};

/// Messages name elements and attributes, never their contents.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Xml(#[from] xml::Error),
    #[error("the metadata is not trusted: {0}")]
    Signature(#[from] signature::Error),
    #[error(
        "the metadata is longer than {} MiB; federations of this size have a server that is asked for single applications \
         (MDQ): name it in metadataLocation, or take the metadata of the application alone",
        .0 >> 20
    )]
    TooLong(usize),
    #[error("the root is neither EntityDescriptor nor EntitiesDescriptor; give SAML 2 metadata")]
    Kind,
    #[error("the metadata has expired; get a newer copy from its publisher")]
    Expired,
    #[error(
        "the metadata must have a validUntil that is not further away than the allowed maximum"
    )]
    Validity,
    #[error(
        "the metadata was issued in the future; check the clocks of this host and its publisher"
    )]
    Future,
    #[error("the metadata is older than the copy that was accepted before")]
    Older,
    #[error("two entities have this entity id, and nobody can tell which one is right")]
    Repeated,
    #[error("the entity is no service provider for SAML 2")]
    Role,
    #[error(
        "the entity is no identity provider for SAML 2; give the metadata of the side that signs people in"
    )]
    NoIdentityProvider,
    #[error(
        "the identity provider has no SingleSignOnService with an http or https address for HTTP-Redirect or HTTP-POST"
    )]
    NoSignIn,
    #[error(
        "the identity provider has no certificate for signatures with an RSA key of 2048 to 8192 bits or an EC P-256 key"
    )]
    NoSigningKey,
    #[error("the service has no AssertionConsumerService, so no response can reach it")]
    NoConsumer,
    #[error(
        "the service has no AssertionConsumerService with the binding HTTP-POST (or PAOS, for programs), so no response can reach it"
    )]
    ConsumerBinding,
    #[error("{0} has a value that metadata does not allow")]
    Value(&'static str),
    #[error("{0} is no http or https URL")]
    Url(&'static str),
    #[error("there are too many elements {0}")]
    TooMany(&'static str),
    #[error(transparent)]
    Certificate(#[from] keys::Error),
}
