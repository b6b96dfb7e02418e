//! Mutual TLS 1.3 for the peer port, verified against the cluster CA.
//!
//! A node's certificate has an Ed25519 key, which also signs its envelopes, and two names. Dialing
//! peers verify the cluster's name, since at first they know only an address. The node's own name
//! must match its hello.
//!
//! The three PEM files are validated before the port is bound. Early data and session resumption
//! are disabled, so every link verifies the certificates.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use castor_proto::ids::{NodeName, is_cluster_name};
use castor_proto::seal::{NodeSigner, PublicKey};
use castor_proto::time::WallMs;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, TrustAnchor, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

/// The application protocol of the peer port.
pub const ALPN: &[u8] = b"castor/1";

/// Why an identity cannot be used. The caller adds the name of the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// The cluster name is not a DNS label.
    #[error("`{0}` is not a cluster name: use 1 to 40 characters a-z, 0-9 and -")]
    ClusterName(String),
    /// The certificate file has no certificate.
    #[error("the certificate file holds no PEM certificate; `castor pki issue` makes one")]
    NoCertificate,
    /// The key file has no private key.
    #[error("the key file holds no PEM private key; `castor pki issue` makes one")]
    NoKey,
    /// The CA file has no certificate.
    #[error("the CA file holds no PEM certificate; `castor pki init` makes one")]
    NoCa,
    /// A PEM section is not a certificate.
    #[error("the certificate cannot be read: {0}")]
    Unreadable(String),
    /// The certificate's key is not Ed25519.
    #[error("the certificate's key is not Ed25519; issue another with `castor pki issue`")]
    NotEd25519,
    /// Certificate and key do not belong together.
    #[error(
        "the certificate does not match its key; both must come from the same `castor pki issue`"
    )]
    KeyMismatch,
    /// The certificate has expired.
    #[error("the certificate expired {days} days ago; renew it with `castor pki renew`")]
    Expired {
        /// Whole days since then.
        days: u64,
    },
    /// The certificate is not valid yet.
    #[error(
        "the certificate is not valid for another {hours} hours; check the clock of this machine"
    )]
    NotYetValid {
        /// Whole hours until then.
        hours: u64,
    },
    /// Another CA signed the certificate.
    #[error("the certificate was not issued by the cluster CA in the CA file")]
    WrongCa,
    /// The certificate lacks a name that it needs.
    #[error("the certificate lacks the name {name}; issue one for this node and cluster")]
    MissingName {
        /// The missing name.
        name: String,
    },
    /// The certificate is for several nodes.
    #[error(
        "the certificate names {0} nodes, and peers would take all of them for the first one; each node needs its own certificate"
    )]
    SeveralNodes(usize),
    /// The TLS library refuses it for another reason.
    #[error("the certificate is not usable: {0}")]
    Unusable(String),
}

/// Returns the server name that dialing peers expect of every node in a cluster.
#[must_use]
pub fn cluster_host(cluster: &str) -> String {
    format!("{cluster}.castor.internal")
}

/// The name of one node in its certificate.
#[must_use]
pub fn node_host(cluster: &str, node: &NodeName) -> String {
    format!("{node}.node.{cluster}.castor.internal")
}

/// The name that marks a certificate as made from a join token, at this time.
pub(super) fn joined_host(cluster: &str, at: WallMs) -> String {
    format!("t{at}.joined.{cluster}.castor.internal")
}

/// The name that binds a certificate to one of several installations with the same token.
pub(super) fn installation_host(cluster: &str, installation: &str) -> String {
    format!(
        "i{:.32}.installation.{}",
        blake3::hash(installation.as_bytes()).to_hex().as_str(),
        cluster_host(cluster)
    )
}

/// A node's certificate chain, key and cluster CA, validated against each other.
pub struct NodeIdentity {
    cluster: String,
    node: NodeName,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    roots: Arc<RootCertStore>,
    signer: Arc<NodeSigner>,
    pub(super) installation: Option<String>,
    not_after: WallMs,
}

impl NodeIdentity {
    /// Reads and checks the three PEM files of a node; `now` is the wall clock.
    ///
    /// # Errors
    /// Fails if a file cannot be parsed, or if the certificate is not currently valid for this key,
    /// CA, cluster and node.
    pub fn from_pem(
        pem: &IdentityPem<'_>,
        cluster: &str,
        node: &NodeName,
        now: WallMs,
    ) -> Result<Self, IdentityError> {
        if !is_cluster_name(cluster) {
            return Err(IdentityError::ClusterName(cluster.to_owned()));
        }
        let chain = certificates(pem.certificate)?;
        let leaf = chain.first().ok_or(IdentityError::NoCertificate)?;
        let key = PrivateKeyDer::from_pem_slice(pem.key).map_err(|_| IdentityError::NoKey)?;
        let ca_certificates = certificates(pem.ca)?;
        if ca_certificates.is_empty() {
            return Err(IdentityError::NoCa);
        }
        let details = CertificateDetails::read(leaf)?;
        let public = details.ed25519.ok_or(IdentityError::NotEd25519)?;
        let signer =
            NodeSigner::from_pkcs8(key.secret_der()).map_err(|_| IdentityError::KeyMismatch)?;
        if signer.public_key() != public {
            return Err(IdentityError::KeyMismatch);
        }
        details.check_time(now)?;
        verify_chain(&chain, &ca_certificates, now)?;
        for name in [cluster_host(cluster), node_host(cluster, node)] {
            if !details.names.contains(&name) {
                return Err(IdentityError::MissingName { name });
            }
        }
        if let count @ 2.. = details.node_names(cluster).count() {
            return Err(IdentityError::SeveralNodes(count));
        }
        let mut roots = RootCertStore::empty();
        for ca in ca_certificates {
            roots
                .add(ca)
                .map_err(|error| IdentityError::Unusable(error.to_string()))?;
        }
        Ok(Self {
            cluster: cluster.to_owned(),
            node: node.clone(),
            chain,
            key,
            roots: Arc::new(roots),
            signer: Arc::new(signer),
            installation: details.installation(cluster),
            not_after: details.not_after,
        })
    }

    /// The cluster it belongs to.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The node that it was issued for.
    #[must_use]
    pub fn node(&self) -> &NodeName {
        &self.node
    }

    /// When the certificate expires, milliseconds since the Unix epoch.
    #[must_use]
    pub fn not_after(&self) -> WallMs {
        self.not_after
    }

    /// The key that signs this node's envelopes.
    #[must_use]
    pub fn signer(&self) -> &Arc<NodeSigner> {
        &self.signer
    }

    /// Builds the TLS configuration for incoming connections.
    ///
    /// # Errors
    /// Returns [`IdentityError::Unusable`] if rustls rejects the certificate or key.
    pub fn server_config(
        &self,
        provider: &Arc<CryptoProvider>,
    ) -> Result<ServerConfig, IdentityError> {
        let verifier = WebPkiClientVerifier::builder_with_provider(
            Arc::clone(&self.roots),
            Arc::clone(provider),
        )
        .build()
        .map_err(|error| IdentityError::Unusable(error.to_string()))?;
        let mut config = ServerConfig::builder_with_provider(Arc::clone(provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(self.chain.clone(), self.key.clone_key())
            .map_err(unusable)?;
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.max_early_data_size = 0;
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Builds the TLS configuration for outgoing connections.
    ///
    /// # Errors
    /// Returns [`IdentityError::Unusable`] if rustls rejects the certificate or key.
    pub fn client_config(
        &self,
        provider: &Arc<CryptoProvider>,
    ) -> Result<ClientConfig, IdentityError> {
        let mut config = ClientConfig::builder_with_provider(Arc::clone(provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable)?
            .with_root_certificates(Arc::clone(&self.roots))
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())
            .map_err(unusable)?;
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.enable_early_data = false;
        config.resumption = rustls::client::Resumption::disabled();
        Ok(config)
    }
}

impl fmt::Debug for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeIdentity")
            .field("cluster", &self.cluster)
            .field("node", &self.node)
            .field("key", &self.signer.public_key())
            .finish_non_exhaustive()
    }
}

/// The contents of a node's three PEM files.
#[derive(Clone, Copy)]
pub struct IdentityPem<'a> {
    /// The node's certificate, and intermediate ones after it.
    pub certificate: &'a [u8],
    /// Its private key (PKCS#8).
    pub key: &'a [u8],
    /// The cluster CA's certificate, or several during a CA rotation.
    pub ca: &'a [u8],
}

/// The parts of a certificate that this program needs.
#[derive(Debug, Clone)]
pub struct CertificateDetails {
    /// Its DNS names.
    pub names: Vec<String>,
    /// Its public key, if that is Ed25519.
    pub ed25519: Option<PublicKey>,
    /// Valid from.
    pub not_before: WallMs,
    /// Valid until.
    pub not_after: WallMs,
}

impl CertificateDetails {
    /// Reads a certificate; does not check whether it can be trusted.
    ///
    /// # Errors
    /// Returns [`IdentityError::Unreadable`] if the certificate cannot be parsed.
    pub fn read(der: &CertificateDer<'_>) -> Result<Self, IdentityError> {
        let unreadable = |error: &dyn fmt::Display| IdentityError::Unreadable(error.to_string());
        let (_, certificate) = parse_x509_certificate(der).map_err(|error| unreadable(&error))?;
        let alt_names = certificate
            .subject_alternative_name()
            .map_err(|error| unreadable(&error))?;
        let names = alt_names
            .map(|extension| extension.value.general_names.iter())
            .into_iter()
            .flatten()
            .filter_map(|name| match name {
                GeneralName::DNSName(name) => Some((*name).to_owned()),
                _ => None,
            })
            .collect();
        let key = certificate.public_key();
        let is_ed25519 = key.algorithm.algorithm.to_id_string() == "1.3.101.112";
        let raw = key.subject_public_key.data.as_ref().try_into().ok();
        let validity = certificate.validity();
        Ok(Self {
            names,
            ed25519: raw.filter(|_| is_ed25519).map(PublicKey),
            not_before: milliseconds(validity.not_before.timestamp()),
            not_after: milliseconds(validity.not_after.timestamp()),
        })
    }

    /// The nodes of this cluster that it names.
    pub(super) fn node_names(&self, cluster: &str) -> impl Iterator<Item = &str> {
        let suffix = format!(".node.{}", cluster_host(cluster));
        self.names
            .iter()
            .filter_map(move |name| name.strip_suffix(&suffix))
    }

    /// When it was made from a join token; `None` for any other certificate.
    pub(super) fn joined_at(&self, cluster: &str) -> Option<WallMs> {
        let suffix = format!(".joined.{}", cluster_host(cluster));
        let mut names = self.names.iter();
        names.find_map(|name| name.strip_suffix(&suffix)?.strip_prefix('t')?.parse().ok())
    }

    /// The installation that it is bound to, if any.
    pub(super) fn installation(&self, cluster: &str) -> Option<String> {
        let suffix = format!(".installation.{}", cluster_host(cluster));
        self.names
            .iter()
            .find(|name| name.ends_with(&suffix))
            .cloned()
    }

    fn check_time(&self, now: WallMs) -> Result<(), IdentityError> {
        if now > self.not_after {
            return Err(IdentityError::Expired {
                days: now.millis_since(self.not_after) / 86_400_000,
            });
        }
        if now < self.not_before {
            return Err(IdentityError::NotYetValid {
                hours: self.not_before.millis_since(now).div_ceil(3_600_000),
            });
        }
        Ok(())
    }
}

/// The only cryptographic provider of this crate.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|error| IdentityError::Unreadable(error.to_string()))
}

/// Checks that the chain leads to one of the CAs, and that the certificate is valid for both server
/// and client authentication.
fn verify_chain(
    chain: &[CertificateDer<'_>],
    ca_certificates: &[CertificateDer<'_>],
    now: WallMs,
) -> Result<(), IdentityError> {
    let unusable = |error: webpki::Error| IdentityError::Unusable(error.to_string());
    let anchors: Vec<TrustAnchor<'_>> = ca_certificates
        .iter()
        .map(webpki::anchor_from_trusted_cert)
        .collect::<Result<_, _>>()
        .map_err(unusable)?;
    let (leaf, intermediates) = chain.split_first().ok_or(IdentityError::NoCertificate)?;
    let leaf = EndEntityCert::try_from(leaf).map_err(unusable)?;
    let time = UnixTime::since_unix_epoch(Duration::from_millis(now.as_millis()));
    for usage in [KeyUsage::server_auth(), KeyUsage::client_auth()] {
        leaf.verify_for_usage(
            webpki::ALL_VERIFICATION_ALGS,
            &anchors,
            intermediates,
            time,
            usage,
            None,
            None,
        )
        .map_err(|error| match error {
            webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey => {
                IdentityError::WrongCa
            }
            other => unusable(other),
        })?;
    }
    Ok(())
}

fn unusable(error: rustls::Error) -> IdentityError {
    IdentityError::Unusable(error.to_string())
}

fn milliseconds(seconds: i64) -> WallMs {
    WallMs::from_millis(u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::clock;
    use crate::driver::pki::{CertificateAuthority, CertifiedKeyPem};

    const DAY: u64 = 86_400_000;

    fn node(name: &str) -> NodeName {
        NodeName::parse(name).unwrap()
    }

    fn load(
        pem: &CertifiedKeyPem,
        ca: &CertificateAuthority,
        name: &str,
        now: WallMs,
    ) -> Result<(), IdentityError> {
        let pem = IdentityPem {
            certificate: pem.certificate.as_bytes(),
            key: pem.key.as_bytes(),
            ca: ca.certificate_pem().as_bytes(),
        };
        NodeIdentity::from_pem(&pem, "blue", &node(name), now).map(|identity| {
            identity.server_config(&provider()).unwrap();
            identity.client_config(&provider()).unwrap();
        })
    }

    #[test]
    fn valid_identity_loads_and_each_defect_has_its_error() {
        let now = clock::wall_ms();
        let ca = CertificateAuthority::create("blue", now, 10).unwrap();
        let other_ca = CertificateAuthority::create("blue", now, 10).unwrap();
        let good = ca.issue_node(&node("n1"), now, 5).unwrap();
        let other = ca.issue_node(&node("n2"), now, 5).unwrap();
        assert_eq!(load(&good, &ca, "n1", now), Ok(()));

        assert_eq!(
            load(&good, &other_ca, "n1", now),
            Err(IdentityError::WrongCa)
        );
        let expired = load(&good, &ca, "n1", now + 6 * DAY);
        assert_eq!(expired, Err(IdentityError::Expired { days: 1 }));
        let early = load(&good, &ca, "n1", now - 3 * DAY);
        assert!(
            matches!(early, Err(IdentityError::NotYetValid { .. })),
            "{early:?}"
        );
        let misnamed = load(&good, &ca, "n2", now).unwrap_err().to_string();
        assert!(
            misnamed.contains("n2.node.blue.castor.internal"),
            "{misnamed}"
        );

        let mixed = CertifiedKeyPem {
            certificate: good.certificate.clone(),
            key: other.key.clone(),
        };
        assert_eq!(
            load(&mixed, &ca, "n1", now),
            Err(IdentityError::KeyMismatch)
        );
        let no_key = CertifiedKeyPem {
            certificate: good.certificate.clone(),
            key: good.certificate.clone(),
        };
        assert_eq!(load(&no_key, &ca, "n1", now), Err(IdentityError::NoKey));
        let empty = CertifiedKeyPem {
            certificate: String::new(),
            key: good.key.clone(),
        };
        assert_eq!(
            load(&empty, &ca, "n1", now),
            Err(IdentityError::NoCertificate)
        );
        let web = CertificateAuthority::create_web("web", now, 10).unwrap();
        let web_pem = web.issue_web(&["localhost".to_owned()], now, 5).unwrap();
        assert_eq!(
            load(&web_pem, &ca, "n1", now),
            Err(IdentityError::NotEd25519)
        );
    }

    #[test]
    fn cluster_names_are_dns_labels() {
        for good in ["a", "blue", "eu-west-1"] {
            assert!(is_cluster_name(good));
        }
        for bad in ["", "-a", "a-", "A", "a.b", "a_b", &"x".repeat(41)] {
            assert!(!is_cluster_name(bad), "{bad}");
        }
    }

    #[test]
    fn debug_output_shows_no_private_key() {
        let now = clock::wall_ms();
        let ca = CertificateAuthority::create("blue", now, 10).unwrap();
        let pem = ca.issue_node(&node("n1"), now, 5).unwrap();
        let files = IdentityPem {
            certificate: pem.certificate.as_bytes(),
            key: pem.key.as_bytes(),
            ca: ca.certificate_pem().as_bytes(),
        };
        let identity = NodeIdentity::from_pem(&files, "blue", &node("n1"), now).unwrap();
        let debug = format!("{identity:?}");
        assert!(
            debug.contains("n1") && !debug.contains("PRIVATE") && debug.len() < 200,
            "{debug}"
        );
    }
}
