//! Errors in loading and fetching metadata.

use std::io;
use std::path::PathBuf;

use castor_cluster::documents::DocumentChangeError;
use castor_config::pem::PemFileError;
use castor_outbound::CallError;
use castor_saml::keys::SamlKeyError;
use castor_saml::metadata::MetadataError;
use http::StatusCode;

/// Why the metadata of a feed cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FeedError {
    #[error(transparent)]
    Unreadable(io::Error),
    #[error("part of it has not been replicated from another node yet")]
    NotReplicated,
    #[error("{0}: {1}")]
    SignerFile(PathBuf, PemFileError),
    #[error("{0}: {1}")]
    InvalidSigner(PathBuf, SamlKeyError),
    #[error("the response is not valid gzip: {0}")]
    Gzip(io::Error),
    #[error(transparent)]
    Invalid(#[from] MetadataError),
    #[error("the response does not contain the requested SP")]
    MissingEntity,
}

/// Why a URL was not fetched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("{}", MetadataError::TooLong(*.0))]
    TooLarge(usize),
    #[error("status {}: Castor does not follow redirects, so set metadataLocation to the target URL", .0.as_u16())]
    Redirect(StatusCode),
    #[error("status {}", .0.as_u16())]
    Status(StatusCode),
    /// A document was received but failed validation.
    #[error(transparent)]
    Rejected(FeedError),
    /// Like `Rejected`, but for the MDQ lookup of an uncached SP, which anyone can trigger.
    #[error(transparent)]
    InvalidLookup(FeedError),
    #[error(transparent)]
    Save(#[from] DocumentChangeError),
    #[error(transparent)]
    Aborted(#[from] tokio::task::JoinError),
}
