//! Errors in the settings of an IdP, and in the files that they name.

use std::io;
use std::path::PathBuf;

use castor_config::pem::PemFileError;
use castor_config::upstream::UserPatternError;
use castor_saml::keys::SamlKeyError;
use castor_saml::metadata::MetadataError;

use crate::header::MIN_SECRET_CHARS;

/// An IdP cannot be loaded.
#[derive(Debug, thiserror::Error)]
#[error("authn.upstream ({name}): {cause}")]
pub struct ProviderLoadError {
    pub(crate) name: String,
    pub(crate) cause: Box<ProviderSettingError>,
}

/// The setting that cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProviderSettingError {
    #[error("has no protocol")]
    NoProtocol,
    #[error(transparent)]
    UserPattern(UserPatternError),
    #[error("{0}: {1}: {2}")]
    Unreadable(&'static str, PathBuf, io::Error),
    #[error("{0}: {1}: {2}")]
    Pem(&'static str, PathBuf, PemFileError),
    #[error("{0}: {1}: the file is empty")]
    EmptySecret(&'static str, PathBuf),
    #[error("{0}: {1}: {2}")]
    Placeholder(
        &'static str,
        PathBuf,
        castor_util::placeholder::PlaceholderError,
    ),
    #[error(
        "header.secret_file: {0}: has fewer than {MIN_SECRET_CHARS} characters; fill it with `openssl rand -hex 32`"
    )]
    ShortSecret(PathBuf),
    #[error("saml.signer_file: {0}: {1}")]
    InvalidSigner(PathBuf, SamlKeyError),
    #[error(
        "saml.metadata_file: {0}: is larger than 32 MiB; use a metadata query (MDQ) URL with {{0}} in saml.metadata_url"
    )]
    MetadataTooLarge(PathBuf),
    #[error("saml.metadata_file: {0}: {1}")]
    InvalidMetadata(PathBuf, MetadataError),
    #[error("saml.key_files: {0}: {1}; the file must have a key and its certificate")]
    InvalidKey(PathBuf, SamlKeyError),
    #[error("saml.key_files: {0}: assertion encryption requires an RSA key")]
    NotRsa(PathBuf),
}
