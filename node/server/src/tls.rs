//! The certificate and key of the listener, which are checked before use and can be replaced while it runs.
//!
//! A replacement applies to new connections; existing ones keep their configuration.

use std::io;
use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use castor_config::pem;
use castor_proto::time::WallMs;
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use x509_parser::error::X509Error;
use x509_parser::time::ASN1Time;

/// Why a certificate and key cannot be used, in one line with the remedy.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// An error in the certificate file.
    #[error("http.tls.certificate: {0}")]
    Certificate(String),
    /// An error in the key file.
    #[error("http.tls.key: {0}")]
    Key(String),
}

/// A certificate that is valid now, and its key.
pub struct TlsIdentity {
    config: Arc<ServerConfig>,
    /// When the certificate expires, in seconds since the Unix epoch.
    pub expires: i64,
}

impl std::fmt::Debug for TlsIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsIdentity")
            .field("expires", &self.expires)
            .finish_non_exhaustive()
    }
}

/// Reads a certificate and key, and validates them at the Unix time `now_ms`.
///
/// # Errors
///
/// Fails if a file cannot be read or contains nothing usable, the key does not belong to the
/// certificate, or the certificate has expired or is not valid yet.
pub fn load(certificate: &Path, key: &Path, now_ms: WallMs) -> Result<TlsIdentity, TlsError> {
    let path = certificate.display();
    let bad_certificate = |message: String| TlsError::Certificate(format!("{path}: {message}"));
    let bad_key = |message: String| TlsError::Key(format!("{}: {message}", key.display()));

    let chain =
        pem::read_certificates(certificate).map_err(|error| bad_certificate(error.to_string()))?;
    let leaf = chain
        .first()
        .ok_or_else(|| bad_certificate("is empty".to_owned()))?;
    let expires =
        check_validity(leaf, now_ms).map_err(|error| bad_certificate(error.to_string()))?;
    let private_key = pem::read_private_key(key).map_err(|error| bad_key(error.to_string()))?;
    let provider = Arc::new(aws_lc_rs::default_provider());
    // `from_der` also checks that the key belongs to the certificate.
    let certified =
        CertifiedKey::from_der(chain, private_key, &provider).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => bad_key(format!(
                "does not belong to the certificate in {path}; give the key it was issued for"
            )),
            other => bad_key(format!("cannot be used: {other}")),
        })?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| bad_key(error.to_string()))?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(certified)));
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(TlsIdentity {
        config: Arc::new(config),
        expires,
    })
}

/// Returns whether [`load`] would accept the certificate and key at another time, in which case the
/// clock may be wrong.
pub fn is_valid_ignoring_time(certificate: &Path, key: &Path) -> bool {
    let chain = pem::read_certificates(certificate).unwrap_or_default();
    let expires = chain.first().and_then(|leaf| {
        let (_, parsed) = x509_parser::parse_x509_certificate(leaf).ok()?;
        u64::try_from(parsed.validity().not_after.timestamp()).ok()
    });
    expires.is_some_and(|expires| {
        load(
            certificate,
            key,
            WallMs::from_millis(expires.saturating_mul(1000)),
        )
        .is_ok()
    })
}

/// Why a certificate is not valid now.
#[derive(Debug, thiserror::Error)]
enum ValidityError {
    #[error("the certificate cannot be read: {0}")]
    Malformed(x509_parser::nom::Err<X509Error>),
    #[error("the certificate expired on {0}; renew it")]
    Expired(ASN1Time),
    #[error("the certificate is not valid before {0}; check the clock of this machine")]
    NotYetValid(ASN1Time),
}

/// Checks the validity period, and returns its end in seconds since the Unix epoch.
fn check_validity(leaf: &CertificateDer<'_>, now_ms: WallMs) -> Result<i64, ValidityError> {
    let (_, parsed) =
        x509_parser::parse_x509_certificate(leaf).map_err(ValidityError::Malformed)?;
    let now = i64::try_from(now_ms.as_secs()).unwrap_or(i64::MAX);
    let validity = parsed.validity();
    if now > validity.not_after.timestamp() {
        return Err(ValidityError::Expired(validity.not_after));
    }
    if now < validity.not_before.timestamp() {
        return Err(ValidityError::NotYetValid(validity.not_before));
    }
    Ok(validity.not_after.timestamp())
}

/// Accepts TLS connections with the newest certificate.
#[derive(Clone)]
pub struct TlsAcceptor(Arc<ArcSwap<ServerConfig>>);

impl std::fmt::Debug for TlsAcceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsAcceptor")
    }
}

impl TlsAcceptor {
    /// Starts with `identity`.
    pub fn new(identity: &TlsIdentity) -> Self {
        Self(Arc::new(ArcSwap::new(Arc::clone(&identity.config))))
    }

    /// Uses `identity` for new connections.
    pub fn replace(&self, identity: &TlsIdentity) {
        self.0.store(Arc::clone(&identity.config));
    }

    pub(super) async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        tokio_rustls::TlsAcceptor::from(self.0.load_full())
            .accept(stream)
            .await
    }
}
