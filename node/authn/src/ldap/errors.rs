//! Errors of the LDAP handler.

use std::path::PathBuf;

use castor_config::SourceConfigError;
use castor_ldap::LdapError;
use castor_outbound::tls::CaFileError;

/// The settings of a directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("authn.ldap ({name}): {cause}")]
pub struct DirectoryOpenError {
    pub(super) name: String,
    pub(super) cause: Box<DirectorySettingError>,
}

/// The setting that cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum DirectorySettingError {
    #[error(transparent)]
    Invalid(#[from] SourceConfigError),
    #[error("bind_password_file: {0}")]
    PasswordFile(#[from] PasswordFileError),
    #[error("ca_file: {0}")]
    CaFile(#[from] CaFileError),
    #[error("ca_file: {0}")]
    Tls(#[from] rustls::Error),
}

/// Why the password of a directory or database account cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum PasswordFileError {
    #[error(
        "{0}: is missing: write the password into it, such as with `install -D -m 600 /dev/stdin {0}`, and make it readable by the user that runs Castor"
    )]
    Missing(PathBuf),
    #[error("{0}: cannot be read: {1}; make it readable by the user that runs Castor")]
    Unreadable(PathBuf, std::io::Error),
    #[error("{0}: is empty: write the password into it")]
    Empty(PathBuf),
    #[error("{0}: {1}")]
    Placeholder(PathBuf, castor_util::placeholder::PlaceholderError),
}

/// Why a directory cannot serve logins.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    #[error("authn.ldap: the directory {name}: {cause}")]
    Unavailable {
        name: &'static str,
        cause: LdapError,
    },
    #[error("authn.ldap: the directory {name} returns no entry with {attribute} under its base")]
    NoUsers {
        name: &'static str,
        attribute: String,
    },
}

/// Why a directory returned no attributes.
#[derive(Debug, thiserror::Error)]
pub enum AttributeLookupError {
    #[error("several entries match one user name: narrow base or filter")]
    Ambiguous,
    #[error(transparent)]
    Ldap(#[from] LdapError),
}

impl AttributeLookupError {
    /// Returns whether the lookup is likely to fail for other users too.
    pub(crate) fn is_outage(&self) -> bool {
        !matches!(
            self,
            Self::Ambiguous | Self::Ldap(LdapError::IncompleteAttribute { .. })
        )
    }
}
