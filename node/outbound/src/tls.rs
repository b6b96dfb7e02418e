//! The TLS client setup for services, IdPs, directories and audit collectors.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use castor_config::pem::{self, PemFileError};
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};

/// Why a file with CA certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CaFileError {
    #[error("{0}: {1}")]
    Unreadable(PathBuf, PemFileError),
    #[error("{path}: certificate number {number} cannot be used: {cause}; replace or remove it")]
    InvalidCertificate {
        path: PathBuf,
        number: usize,
        cause: rustls::Error,
    },
}

/// Starts a client configuration with Castor's cipher suites and protocol versions.
///
/// # Errors
/// Fails if the cryptography provider supports none of these versions.
pub fn client_builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, rustls::Error> {
    ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
}

/// Adds the certificates in a file to `roots`.
///
/// # Errors
/// Fails if the file or one of its certificates is unusable.
pub fn add_ca_file(roots: &mut RootCertStore, path: &Path) -> Result<(), CaFileError> {
    let certificates = pem::read_certificates(path)
        .map_err(|error| CaFileError::Unreadable(path.to_owned(), error))?;
    for (number, certificate) in (1..).zip(certificates) {
        roots
            .add(certificate)
            .map_err(|cause| CaFileError::InvalidCertificate {
                path: path.to_owned(),
                number,
                cause,
            })?;
    }
    Ok(())
}
