//! The cluster CA, which is created once and issues one certificate per node.
//!
//! Keys are Ed25519, and the CA is constrained to names below `<cluster>.castor.internal`. Browsers
//! do not accept Ed25519, so the demo's web CA, which is deliberately separate, uses ECDSA P-256.
//! Serial numbers and keys are random. The caller supplies the time and handles files and their
//! permissions.

use std::time::Duration;

use castor_proto::ids::{NodeName, is_cluster_name};
use castor_proto::time::WallMs;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints,
    PKCS_ECDSA_P256_SHA256, PKCS_ED25519, SanType, SignatureAlgorithm, date_time_ymd,
};

use crate::driver::tls::{cluster_host, installation_host, joined_host, node_host};

/// Certificates are valid from this long before their creation, for hosts whose clocks are behind.
const BACKDATE_MS: u64 = 3_600_000;
const DAY_MS: u64 = 86_400_000;

/// Why a certificate could not be issued.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// The cluster name is not a DNS label.
    #[error("`{0}` is not a cluster name: use 1 to 40 characters a-z, 0-9 and -")]
    ClusterName(String),
    /// The CA's certificate or key cannot be parsed.
    #[error("the CA certificate or key cannot be read: {0}")]
    InvalidCa(rcgen::Error),
    /// The key to be certified cannot be parsed.
    #[error("the key cannot be read: {0}")]
    Key(rcgen::Error),
    /// A name cannot be in a certificate.
    #[error("`{0}` cannot be a name in a certificate")]
    Name(String),
    /// Key generation or signing failed.
    #[error("the certificate could not be made: {0}")]
    Library(#[from] rcgen::Error),
}

/// A certificate and its private key, PEM.
#[derive(Clone)]
pub struct CertifiedKeyPem {
    /// The certificate.
    pub certificate: String,
    /// The private key, PKCS#8: a secret.
    pub key: String,
}

impl std::fmt::Debug for CertifiedKeyPem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CertifiedKeyPem(..)")
    }
}

/// A CA with its private key.
pub struct CertificateAuthority {
    name: String,
    pem: CertifiedKeyPem,
    issuer: Issuer<'static, KeyPair>,
}

impl std::fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CertificateAuthority({})", self.name)
    }
}

impl CertificateAuthority {
    /// Creates a cluster CA that is valid for `days`.
    ///
    /// # Errors
    /// Returns an error if the cluster name is invalid, or if key generation or signing fails.
    pub fn create(cluster: &str, now: WallMs, days: u64) -> Result<Self, PkiError> {
        if !is_cluster_name(cluster) {
            return Err(PkiError::ClusterName(cluster.to_owned()));
        }
        let mut params = ca_params(&format!("Castor cluster {cluster}"), now, days);
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName(cluster_host(cluster))],
            excluded_subtrees: vec![],
        });
        Self::generate(cluster, params, &PKCS_ED25519)
    }

    /// Creates a CA for web servers, for demos and tests.
    ///
    /// # Errors
    /// Returns an error if key generation or signing fails.
    pub fn create_web(name: &str, now: WallMs, days: u64) -> Result<Self, PkiError> {
        let params = ca_params(&format!("Castor web {name}"), now, days);
        Self::generate(name, params, &PKCS_ECDSA_P256_SHA256)
    }

    fn generate(
        name: &str,
        params: CertificateParams,
        algorithm: &'static SignatureAlgorithm,
    ) -> Result<Self, PkiError> {
        let key = KeyPair::generate_for(algorithm)?;
        let certificate = params.self_signed(&key)?.pem();
        let pem = CertifiedKeyPem {
            certificate,
            key: key.serialize_pem(),
        };
        Ok(Self {
            name: name.to_owned(),
            pem,
            issuer: Issuer::new(params, key),
        })
    }

    /// Loads a CA. `name` is the cluster's name, or any name for [`Self::issue_web`].
    ///
    /// # Errors
    /// Returns [`PkiError::InvalidCa`] if the certificate or key cannot be parsed.
    pub fn from_pem(name: &str, certificate: &str, key: &str) -> Result<Self, PkiError> {
        let pair = KeyPair::from_pem(key).map_err(PkiError::InvalidCa)?;
        let issuer = Issuer::from_ca_cert_pem(certificate, pair).map_err(PkiError::InvalidCa)?;
        let pem = CertifiedKeyPem {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
        };
        Ok(Self {
            name: name.to_owned(),
            pem,
            issuer,
        })
    }

    /// Returns the CA's certificate in PEM format.
    #[must_use]
    pub fn certificate_pem(&self) -> &str {
        &self.pem.certificate
    }

    /// Returns the CA's private key in PEM format. It should not be stored on any node.
    #[must_use]
    pub fn key_pem(&self) -> &str {
        &self.pem.key
    }

    /// Issues the certificate of a node of this cluster, valid for `days`.
    ///
    /// # Errors
    /// Returns an error if key generation or signing fails.
    pub fn issue_node(
        &self,
        node: &NodeName,
        now: WallMs,
        days: u64,
    ) -> Result<CertifiedKeyPem, PkiError> {
        let key = KeyPair::generate_for(&PKCS_ED25519)?;
        self.sign_node(&key, node, None, now, days)
    }

    /// Issues a node certificate for a join token. It records `now`, so that only a later ban
    /// applies to it.
    ///
    /// # Errors
    /// Returns an error if key generation or signing fails.
    pub fn issue_joined(
        &self,
        node: &NodeName,
        installation: Option<&str>,
        now: WallMs,
        days: u64,
    ) -> Result<CertifiedKeyPem, PkiError> {
        let key = KeyPair::generate_for(&PKCS_ED25519)?;
        let extra_names = installation
            .map(|name| installation_host(&self.name, name))
            .into_iter()
            .chain([joined_host(&self.name, now)]);
        self.sign_node(&key, node, extra_names, now, days)
    }

    /// Like [`Self::issue_node`], for an existing key.
    ///
    /// # Errors
    /// Returns an error if the key cannot be parsed or signing fails.
    pub fn renew_node(
        &self,
        key: &str,
        node: &NodeName,
        now: WallMs,
        days: u64,
    ) -> Result<CertifiedKeyPem, PkiError> {
        let key = KeyPair::from_pem(key).map_err(PkiError::Key)?;
        self.sign_node(&key, node, None, now, days)
    }

    fn sign_node(
        &self,
        key: &KeyPair,
        node: &NodeName,
        extra_names: impl IntoIterator<Item = String>,
        now: WallMs,
        days: u64,
    ) -> Result<CertifiedKeyPem, PkiError> {
        let mut names = vec![cluster_host(&self.name), node_host(&self.name, node)];
        names.extend(extra_names);
        let mut params = leaf_params(node.as_str(), &names, now, days)?;
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        self.sign(&params, key)
    }

    /// Issues the certificate of a web server with these names or addresses, valid for `days`.
    ///
    /// # Errors
    /// Returns an error if a name is invalid, or if key generation or signing fails.
    pub fn issue_web(
        &self,
        names: &[String],
        now: WallMs,
        days: u64,
    ) -> Result<CertifiedKeyPem, PkiError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        self.sign_web(&key, names, now, days)
    }

    /// Like `issue_web`, for an existing key.
    ///
    /// # Errors
    /// Returns an error if the key cannot be parsed, a name is invalid, or signing fails.
    pub fn renew_web(
        &self,
        key: &str,
        names: &[String],
        now: WallMs,
        days: u64,
    ) -> Result<CertifiedKeyPem, PkiError> {
        let key = KeyPair::from_pem(key).map_err(PkiError::Key)?;
        self.sign_web(&key, names, now, days)
    }

    fn sign_web(
        &self,
        key: &KeyPair,
        names: &[String],
        now: WallMs,
        days: u64,
    ) -> Result<CertifiedKeyPem, PkiError> {
        let common_name = names.first().map_or("", String::as_str);
        let mut params = leaf_params(common_name, names, now, days)?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.sign(&params, key)
    }

    fn sign(&self, params: &CertificateParams, key: &KeyPair) -> Result<CertifiedKeyPem, PkiError> {
        let certificate = params.signed_by(key, &self.issuer)?.pem();
        Ok(CertifiedKeyPem {
            certificate,
            key: key.serialize_pem(),
        })
    }
}

fn ca_params(common_name: &str, now: WallMs, days: u64) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut params, now, days);
    params
}

fn leaf_params(
    common_name: &str,
    names: &[String],
    now: WallMs,
    days: u64,
) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(common_name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    for name in names {
        params.subject_alt_names.push(match name.parse() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(
                name.as_str()
                    .try_into()
                    .map_err(|_| PkiError::Name(name.clone()))?,
            ),
        });
    }
    set_validity(&mut params, now, days);
    Ok(params)
}

fn distinguished_name(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

fn set_validity(params: &mut CertificateParams, now: WallMs, days: u64) {
    let to_date = |time: WallMs| date_time_ymd(1970, 1, 1) + Duration::from_secs(time.as_secs());
    params.not_before = to_date(now.saturating_sub(BACKDATE_MS));
    params.not_after = to_date(now.saturating_add(days.saturating_mul(DAY_MS)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::clock;

    #[test]
    fn ca_round_trips_through_pem() {
        let now = clock::wall_ms();
        let created = CertificateAuthority::create("blue", now, 10).unwrap();
        let loaded =
            CertificateAuthority::from_pem("blue", created.certificate_pem(), created.key_pem())
                .unwrap();
        let node = NodeName::parse("n1").unwrap();
        let pem = loaded.issue_node(&node, now, 5).unwrap();
        let files = crate::driver::tls::IdentityPem {
            certificate: pem.certificate.as_bytes(),
            key: pem.key.as_bytes(),
            ca: created.certificate_pem().as_bytes(),
        };
        crate::driver::tls::NodeIdentity::from_pem(&files, "blue", &node, now).unwrap();
    }

    #[test]
    fn ca_is_constrained_to_its_cluster() {
        let now = clock::wall_ms();
        let blue = CertificateAuthority::create("blue", now, 10).unwrap();
        // The same key and constraint, used for the names of another cluster.
        let misused =
            CertificateAuthority::from_pem("green", blue.certificate_pem(), blue.key_pem())
                .unwrap();
        let node = NodeName::parse("n1").unwrap();
        let pem = misused.issue_node(&node, now, 5).unwrap();
        let files = crate::driver::tls::IdentityPem {
            certificate: pem.certificate.as_bytes(),
            key: pem.key.as_bytes(),
            ca: blue.certificate_pem().as_bytes(),
        };
        let refused =
            crate::driver::tls::NodeIdentity::from_pem(&files, "green", &node, now).unwrap_err();
        assert!(refused.to_string().contains("not usable"), "{refused}");
    }

    #[test]
    fn invalid_names_are_rejected() {
        assert!(matches!(
            CertificateAuthority::create("A B", WallMs::ZERO, 1),
            Err(PkiError::ClusterName(_))
        ));
        let web = CertificateAuthority::create_web("demo", clock::wall_ms(), 1).unwrap();
        assert!(
            web.issue_web(&["127.0.0.1".into(), "localhost".into()], WallMs::ZERO, 1)
                .is_ok()
        );
        assert!(matches!(
            web.issue_web(&["ü".into()], WallMs::ZERO, 1),
            Err(PkiError::Name(_))
        ));
    }

    #[test]
    fn certificate_for_several_nodes_is_rejected() {
        let now = WallMs::from_millis(1_800_000_000_000);
        let [own, other] = ["cas1", "cas2"].map(|name| NodeName::parse(name).unwrap());
        let ca = CertificateAuthority::create("blue", now, 1).unwrap();
        let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let both = ca
            .sign_node(&key, &own, Some(node_host("blue", &other)), now, 1)
            .unwrap();
        let pem = crate::driver::tls::IdentityPem {
            certificate: both.certificate.as_bytes(),
            key: both.key.as_bytes(),
            ca: ca.certificate_pem().as_bytes(),
        };
        let loaded = crate::driver::tls::NodeIdentity::from_pem(&pem, "blue", &own, now);
        assert_eq!(
            loaded.err(),
            Some(crate::driver::tls::IdentityError::SeveralNodes(2))
        );
    }
}
