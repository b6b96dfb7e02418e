//! Creates the cluster CA, the key ring, and node and web server certificates, unless they exist.
//!
//! Keys, CAs, key rings and certificates from other CAs are never replaced. A certificate is
//! reissued for the same key if it expires soon or lacks a name.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use castor_proto::ids::NodeName;
use castor_proto::seal::keyring::{ClusterKey, KeyId, KeyRing};
use castor_proto::time::WallMs;
use castor_replication::driver::pki::{CertificateAuthority, CertifiedKeyPem, PkiError};
use rustls_pki_types::{CertificateDer, ServerName};
use zeroize::Zeroizing;

use castor_config::pem;
use castor_util::clock::Rng;
use castor_util::files::{self, PRIVATE, PUBLIC};

/// The validity of a CA certificate.
pub const CA_VALIDITY_DAYS: u64 = 3_650;
/// Applies to a node's cluster certificate and to its HTTPS certificate for the proxy.
pub(crate) const NODE_VALIDITY_DAYS: u64 = 825;
/// Browsers refuse certificates of more than 398 days.
pub const PUBLIC_VALIDITY_DAYS: u64 = 397;
const DAY_SECONDS: u64 = 86_400;

/// The paths of a certificate and its key.
#[derive(Debug, Clone)]
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl CertificateFiles {
    /// Returns the paths `NAME.pem` and `NAME.key` in `folder`.
    pub fn new(folder: &Path, name: &str) -> Self {
        Self {
            certificate: folder.join(format!("{name}.pem")),
            key: folder.join(format!("{name}.key")),
        }
    }

    /// Never overwrites a key, which the operator may have had certified by another CA.
    fn write(&self, pem: &CertifiedKeyPem) -> anyhow::Result<()> {
        if !self.key.exists() {
            files::write(&self.key, pem.key.as_bytes(), PRIVATE)?;
        }
        files::write(&self.certificate, pem.certificate.as_bytes(), PUBLIC)
    }

    fn read_existing_key(&self) -> anyhow::Result<Option<Zeroizing<String>>> {
        self.key.exists().then(|| read_pem(&self.key)).transpose()
    }

    fn unusable_key_hint(&self) -> String {
        format!("{}: remove it to generate a new one", self.key.display())
    }
}

/// Decides when a certificate is reissued.
#[derive(Debug, Clone, Copy)]
pub struct RenewalPolicy {
    /// The current time.
    pub now_ms: WallMs,
    /// A certificate with less remaining validity is reissued.
    pub min_days_left: u64,
}

impl RenewalPolicy {
    /// Returns whether the key exists and the certificate is valid for long enough.
    fn can_keep(self, paths: &CertificateFiles) -> bool {
        let expires = || {
            let der = read_leaf(&paths.certificate)?;
            let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
            u64::try_from(parsed.validity().not_after.timestamp()).ok()
        };
        paths.key.exists()
            && expires() > Some(self.now_ms.as_secs() + self.min_days_left * DAY_SECONDS)
    }
}

/// Loads the CA from `paths`, or creates it with `create` and writes it there.
///
/// # Errors
///
/// Fails if only one of the two files exists, or if a file cannot be read, parsed or written.
pub fn load_or_create_ca(
    paths: &CertificateFiles,
    name: &str,
    create: impl FnOnce() -> Result<CertificateAuthority, PkiError>,
) -> anyhow::Result<CertificateAuthority> {
    if paths.certificate.exists() {
        if !paths.key.exists() {
            bail!(
                "{} is missing: restore it, because no certificate can be issued without it",
                paths.key.display()
            );
        }
        return CertificateAuthority::from_pem(
            name,
            &read_pem(&paths.certificate)?,
            &read_pem(&paths.key)?,
        )
        .with_context(|| paths.certificate.display().to_string());
    }
    if paths.key.exists() {
        bail!(
            "{} is missing: restore it, or remove {} to create a new CA",
            paths.certificate.display(),
            paths.key.display()
        );
    }
    let ca = create()?;
    paths.write(&CertifiedKeyPem {
        certificate: ca.certificate_pem().to_owned(),
        key: ca.key_pem().to_owned(),
    })?;
    Ok(ca)
}

fn read_pem(path: &Path) -> anyhow::Result<Zeroizing<String>> {
    pem::read_text(path).with_context(|| path.display().to_string())
}

fn read_leaf(path: &Path) -> Option<CertificateDer<'static>> {
    pem::read_certificates(path).ok()?.into_iter().next()
}

/// Returns a new key ring with one key, in file format.
pub(crate) fn generate_keyring(now_ms: WallMs, rng: &Rng) -> anyhow::Result<Zeroizing<String>> {
    let secret = Zeroizing::new(rng.bytes::<32>());
    let id = KeyId(u32::from_le_bytes(rng.bytes()));
    let ring = KeyRing::new(None, ClusterKey::new(id, secret, now_ms), None)
        .context("cannot create a key ring")?;
    Ok(ring.format())
}

/// Creates the key ring if it is missing, and returns whether it did.
///
/// # Errors
///
/// Fails if the file cannot be written.
pub fn ensure_keyring(path: &Path, now_ms: WallMs, rng: &Rng) -> anyhow::Result<bool> {
    if path.exists() {
        return Ok(false);
    }
    files::write(path, generate_keyring(now_ms, rng)?.as_bytes(), PRIVATE)?;
    Ok(true)
}

/// Issues a node's cluster certificate if necessary, and returns whether it did.
///
/// # Errors
///
/// Fails if the certificate cannot be issued or written.
pub fn ensure_node_certificate(
    ca: &CertificateAuthority,
    paths: &CertificateFiles,
    name: &NodeName,
    policy: RenewalPolicy,
) -> anyhow::Result<bool> {
    if policy.can_keep(paths) {
        return Ok(false);
    }
    let pem = match paths.read_existing_key()? {
        Some(key) => ca
            .renew_node(&key, name, policy.now_ms, NODE_VALIDITY_DAYS)
            .with_context(|| paths.unusable_key_hint())?,
        None => ca.issue_node(name, policy.now_ms, NODE_VALIDITY_DAYS)?,
    };
    paths.write(&pem)?;
    Ok(true)
}

/// Issues a web server certificate for `hosts` if necessary, and returns whether it did.
///
/// # Errors
///
/// Fails if the certificate cannot be issued or written, or would replace one from another CA.
pub fn ensure_web_certificate(
    ca: &CertificateAuthority,
    paths: &CertificateFiles,
    hosts: &[String],
    days: u64,
    policy: RenewalPolicy,
) -> anyhow::Result<bool> {
    if policy.can_keep(paths)
        && hosts
            .iter()
            .all(|host| is_valid_for_host(&paths.certificate, host))
    {
        return Ok(false);
    }
    if is_from_other_ca(&paths.certificate, ca) {
        bail!(
            "{} is from another CA, and it expires soon, lacks its key or is not valid for {}: \
             replace or remove it",
            paths.certificate.display(),
            hosts.join(" and ")
        );
    }
    let pem = match paths.read_existing_key()? {
        Some(key) => ca
            .renew_web(&key, hosts, policy.now_ms, days)
            .with_context(|| paths.unusable_key_hint())?,
        None => ca.issue_web(hosts, policy.now_ms, days)?,
    };
    paths.write(&pem)?;
    Ok(true)
}

fn is_from_other_ca(certificate: &Path, ca: &CertificateAuthority) -> bool {
    let names = |der: CertificateDer<'_>| {
        let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
        let raw = |name: &x509_parser::x509::X509Name<'_>| name.as_raw().to_vec();
        Some((raw(parsed.issuer()), raw(parsed.subject())))
    };
    let leaf = read_leaf(certificate);
    let ca_der = pem::PemBundle::parse(ca.certificate_pem()).and_then(|pem| pem.certificates());
    let ca_der = ca_der.unwrap_or_default().into_iter().next();
    match (leaf.and_then(names), ca_der.and_then(names)) {
        (Some((issuer, _)), Some((_, subject))) => issuer != subject,
        _ => false,
    }
}

pub(super) fn is_valid_for_host(certificate: &Path, host: &str) -> bool {
    let Some(der) = read_leaf(certificate) else {
        return false;
    };
    let Ok(server) = rustls::server::ParsedCertificate::try_from(&der) else {
        return false;
    };
    ServerName::try_from(host)
        .is_ok_and(|name| rustls::client::verify_server_name(&server, &name).is_ok())
}
