//! Keys and certificates that are made once and kept: a cluster's authority and key ring, certificates of nodes and of web
//! servers.
//!
//! Promises: keys are kept, and so are certificates of other authorities. A certificate is issued anew, for its key, when it ends
//! soon or lacks a name. Does not: replace an authority or a key ring.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use castor_proto::ids::NodeName;
use castor_proto::seal::keyring::{ClusterKey, KeyId, KeyRing};
use castor_replication::driver::pki::{CertificateAuthority, CertifiedKeyPem, PkiError};
use rustls_pki_types::{CertificateDer, ServerName};
use zeroize::Zeroizing;

use castor_config::pem;
use castor_util::clock::Rng;
use castor_util::files::{self, PRIVATE, PUBLIC};

/// Days that an authority is valid.
pub const CA_VALIDITY_DAYS: u64 = 3_650;
/// Days that a node's certificate is valid, between nodes and towards the proxy.
pub(crate) const NODE_VALIDITY_DAYS: u64 = 825;
/// Browsers refuse certificates of more than 398 days.
pub const PUBLIC_VALIDITY_DAYS: u64 = 397;
const DAY_SECONDS: u64 = 86_400;

/// A certificate and its key, as files.
#[derive(Debug, Clone)]
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl CertificateFiles {
    /// `NAME.pem` and `NAME.key` in `folder`.
    pub fn new(folder: &Path, name: &str) -> Self {
        Self {
            certificate: folder.join(format!("{name}.pem")),
            key: folder.join(format!("{name}.key")),
        }
    }

    /// A key that exists is left alone: somebody may have had it signed by another authority.
    fn write(&self, pem: &CertifiedKeyPem) -> anyhow::Result<()> {
        if !self.key.exists() {
            files::write(&self.key, pem.key.as_bytes(), PRIVATE)?;
        }
        files::write(&self.certificate, pem.certificate.as_bytes(), PUBLIC)
    }

    /// The key, if there is one.
    fn read_existing_key(&self) -> anyhow::Result<Option<Zeroizing<String>>> {
        self.key.exists().then(|| read_pem(&self.key)).transpose()
    }

    /// What to do about a key for which no certificate can be issued.
    fn unusable_key_hint(&self) -> String {
        format!("{}: remove it to generate a new one", self.key.display())
    }
}

/// When certificates are issued anew.
#[derive(Debug, Clone, Copy)]
pub struct RenewalPolicy {
    /// The present, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Days that must be left.
    pub min_days_left: u64,
}

impl RenewalPolicy {
    /// Whether the certificate lasts long enough and its key is there.
    fn can_keep(self, paths: &CertificateFiles) -> bool {
        let expires = || {
            let der = read_leaf(&paths.certificate)?;
            let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
            u64::try_from(parsed.validity().not_after.timestamp()).ok()
        };
        paths.key.exists()
            && expires() > Some(self.now_ms / 1000 + self.min_days_left * DAY_SECONDS)
    }
}

/// The authority in these files, or the one that `make` makes and that is written there.
///
/// # Errors
/// When a file cannot be read, used or written; when only one of the two is there.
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

/// A key ring with one key, as a file has it.
///
/// # Errors
/// When the library refuses.
pub(crate) fn generate_keyring(now_ms: u64, rng: &Rng) -> anyhow::Result<Zeroizing<String>> {
    let secret = Zeroizing::new(rng.bytes::<32>());
    let id = KeyId(u32::from_le_bytes(rng.bytes()));
    let ring = KeyRing::new(None, ClusterKey::new(id, secret, now_ms), None)
        .context("cannot create a key ring")?;
    Ok(ring.format())
}

/// Makes the key ring `path`; whether it was missing.
///
/// # Errors
/// When it cannot be written.
pub fn ensure_keyring(path: &Path, now_ms: u64, rng: &Rng) -> anyhow::Result<bool> {
    if path.exists() {
        return Ok(false);
    }
    files::write(path, generate_keyring(now_ms, rng)?.as_bytes(), PRIVATE)?;
    Ok(true)
}

/// Issues the certificate by which `name` is a node of the cluster; whether that was needed.
///
/// # Errors
/// When it cannot be made or written.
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

/// Issues the certificate of a web server with these names and addresses; whether that was needed.
///
/// # Errors
/// When it cannot be made or written; when one of another authority should be replaced.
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

/// Whether there is a certificate that names another authority than this one.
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

/// Whether the certificate is one for `host`.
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
