//! Reissues all certificates of a cluster, and rotates its CA in three steps.
//!
//! First both CAs are trusted, then the new one issues all certificates, and then the old one is
//! removed. The operator installs the files on all hosts after each step, and nodes at adjacent
//! steps trust each other. The next step is derived from the files, so an interrupted step is
//! simply repeated.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use castor_proto::ids::NodeName;
use castor_proto::time::WallMs;
use castor_replication::driver::pki::{CertificateAuthority, CertifiedKeyPem};
use x509_parser::extensions::GeneralName;

use super::pki::ca_cluster_name;
use super::setup::secrets::{CA_VALIDITY_DAYS, NODE_VALIDITY_DAYS, PUBLIC_VALIDITY_DAYS};
use castor_util::files::{self, PRIVATE, PUBLIC};

const PEM_END: &str = "-----END CERTIFICATE-----";

/// The file stems of the CA for connections between nodes, and of the optional CA for HTTPS.
const CA_NAMES: [&str; 2] = ["ca", "http-ca"];

/// The files that a step wrote, and instructions for the operator.
pub(super) struct CaRotationStep {
    pub(super) message: &'static str,
    pub(super) written: Vec<PathBuf>,
}

/// Performs the next step of rotating the CAs in `dir`.
///
/// # Errors
///
/// Fails if a file cannot be read or written. The step can then be repeated.
pub(super) fn advance_ca_rotation(dir: &Path, now_ms: WallMs) -> anyhow::Result<CaRotationStep> {
    let names = CA_NAMES
        .into_iter()
        .filter(|name| dir.join(format!("{name}.key")).exists());
    let cas: Vec<CaFiles> = names.map(|name| CaFiles::new(dir, name)).collect();
    if cas.is_empty() {
        bail!(
            "{} has no cluster CA: name the folder with ca.pem and ca.key",
            dir.display()
        );
    }
    let cluster =
        ca_cluster_name(&read_pem(&dir.join("ca.pem"))?).context("ca.pem is not a cluster CA")?;
    let trusted = cas
        .iter()
        .map(CaFiles::read_trusted)
        .collect::<anyhow::Result<Vec<_>>>()?;
    let has_begun = trusted.iter().all(|trusted| trusted.len() > 1);
    let mut written = Vec::new();
    let message = if !has_begun {
        for (ca, trusted) in cas.iter().zip(&trusted) {
            let next = ca.load_or_create_next(&cluster, now_ms)?;
            let bundle = add_certificate(trusted, &next.certificate, false);
            written.push(ca.write_trusted(&bundle)?);
        }
        "step 1 of 3: the hosts will trust a new CA in addition to the old one. Install the files \
         on every host, then run this again"
    } else if cas.iter().any(CaFiles::has_next) {
        for (ca, trusted) in cas.iter().zip(&trusted).filter(|(ca, _)| ca.has_next()) {
            let next = ca.load_or_create_next(&cluster, now_ms)?;
            written.push(ca.write_trusted(&add_certificate(trusted, &next.certificate, true))?);
            files::write(&ca.key, next.key.as_bytes(), PRIVATE)?;
        }
        written.extend(reissue(dir, now_ms)?);
        for ca in &cas {
            ca.remove_next()?;
        }
        "step 2 of 3: the new CA has issued all certificates. Install the files on every host, \
         then run this again"
    } else {
        for (ca, trusted) in cas.iter().zip(&trusted) {
            let newest = trusted.first().cloned().into_iter().collect::<Vec<_>>();
            written.push(ca.write_trusted(&newest)?);
        }
        "step 3 of 3: the old CA is removed from the files. Install them on every host, and it is \
         no longer trusted"
    };
    Ok(CaRotationStep { message, written })
}

/// Reissues every certificate under `dir` with the same key and names.
///
/// # Errors
///
/// Fails if a file cannot be read or written.
pub(super) fn reissue(dir: &Path, now_ms: WallMs) -> anyhow::Result<Vec<PathBuf>> {
    let cluster =
        ca_cluster_name(&read_pem(&dir.join("ca.pem"))?).context("ca.pem is not a cluster CA")?;
    let load_ca = |name: &str| {
        let (certificate, key) = (
            dir.join(format!("{name}.pem")),
            dir.join(format!("{name}.key")),
        );
        let pem =
            CertificateAuthority::from_pem(&cluster, &read_pem(&certificate)?, &read_pem(&key)?);
        pem.with_context(|| certificate.display().to_string())
    };
    let node_ca = load_ca("ca")?;
    let web_ca = dir
        .join("http-ca.key")
        .exists()
        .then(|| load_ca("http-ca"))
        .transpose()?;
    let mut written = Vec::new();
    let mut folders = vec![dir.to_owned()];
    for entry in std::fs::read_dir(dir)? {
        folders.push(entry?.path());
    }
    folders.sort();
    for folder in folders.iter().filter(|folder| folder.is_dir()) {
        let name = folder
            .file_name()
            .and_then(|name| NodeName::parse(name.to_str()?).ok());
        let (certificate, key) = (folder.join("node.pem"), folder.join("node.key"));
        if let Some(name) = name.filter(|_| certificate.exists() && key.exists()) {
            let pem = node_ca.renew_node(&read_pem(&key)?, &name, now_ms, NODE_VALIDITY_DAYS)?;
            files::write(&certificate, pem.certificate.as_bytes(), PUBLIC)?;
            written.push(certificate);
        }
        for (file, days) in [
            ("http", NODE_VALIDITY_DAYS),
            ("front", PUBLIC_VALIDITY_DAYS),
        ] {
            let (certificate, key) = (
                folder.join(format!("{file}.pem")),
                folder.join(format!("{file}.key")),
            );
            if let Some(web_ca) = web_ca
                .as_ref()
                .filter(|_| certificate.exists() && key.exists())
            {
                let hosts = subject_alt_names(&read_pem(&certificate)?)
                    .with_context(|| certificate.display().to_string())?;
                let pem = web_ca.renew_web(&read_pem(&key)?, &hosts, now_ms, days)?;
                files::write(&certificate, pem.certificate.as_bytes(), PUBLIC)?;
                written.push(certificate);
            }
        }
    }
    Ok(written)
}

/// The paths of a CA and of its successor.
struct CaFiles {
    name: &'static str,
    certificate: PathBuf,
    key: PathBuf,
    next: [PathBuf; 2],
}

impl CaFiles {
    fn new(dir: &Path, name: &'static str) -> Self {
        let path_with = |suffix: &str| dir.join(format!("{name}{suffix}"));
        Self {
            name,
            certificate: path_with(".pem"),
            key: path_with(".key"),
            next: [path_with(".next.pem"), path_with(".next.key")],
        }
    }

    /// Returns the trusted CA certificates, with the issuing one first.
    fn read_trusted(&self) -> anyhow::Result<Vec<String>> {
        Ok(split_certificates(&read_pem(&self.certificate)?))
    }

    fn write_trusted(&self, certificates: &[String]) -> anyhow::Result<PathBuf> {
        files::write(&self.certificate, certificates.concat().as_bytes(), PUBLIC)?;
        Ok(self.certificate.clone())
    }

    fn has_next(&self) -> bool {
        self.next.iter().all(|path| path.exists())
    }

    fn load_or_create_next(
        &self,
        cluster: &str,
        now_ms: WallMs,
    ) -> anyhow::Result<CertifiedKeyPem> {
        let [certificate, key] = &self.next;
        if !self.has_next() {
            let created = match self.name {
                "ca" => CertificateAuthority::create(cluster, now_ms, CA_VALIDITY_DAYS),
                _ => CertificateAuthority::create_web(cluster, now_ms, CA_VALIDITY_DAYS),
            }?;
            files::write(key, created.key_pem().as_bytes(), PRIVATE)?;
            files::write(certificate, created.certificate_pem().as_bytes(), PUBLIC)?;
        }
        Ok(CertifiedKeyPem {
            certificate: format!("{}\n", read_pem(certificate)?.trim()),
            key: read_pem(key)?,
        })
    }

    fn remove_next(&self) -> anyhow::Result<()> {
        for path in self.next.iter().filter(|path| path.exists()) {
            std::fs::remove_file(path).with_context(|| path.display().to_string())?;
        }
        Ok(())
    }
}

/// Splits a PEM bundle into single certificates.
pub(super) fn split_certificates(pem: &str) -> Vec<String> {
    let certificates = pem
        .split_inclusive(PEM_END)
        .filter(|part| part.contains(PEM_END));
    certificates
        .map(|part| format!("{}\n", part.trim()))
        .collect()
}

/// Returns `trusted` with `next` added or moved to the start or the end.
fn add_certificate(trusted: &[String], next: &str, prepend: bool) -> Vec<String> {
    let mut bundle: Vec<String> = trusted
        .iter()
        .filter(|certificate| *certificate != next)
        .cloned()
        .collect();
    bundle.insert(if prepend { 0 } else { bundle.len() }, next.to_owned());
    bundle
}

/// Returns the names of the subdirectories of `dir` that contain a `node.pem`.
pub(super) fn nodes_with_certificates(dir: &Path) -> anyhow::Result<BTreeSet<String>> {
    let mut nodes = BTreeSet::new();
    for entry in std::fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let entry = entry?;
        if entry.path().join("node.pem").exists() {
            nodes.extend(entry.file_name().into_string());
        }
    }
    Ok(nodes)
}

pub(super) fn certificate_node_name(certificate: &Path) -> Option<String> {
    let hosts = subject_alt_names(&read_pem(certificate).ok()?).ok()?;
    let mut nodes = hosts.iter().filter_map(|host| {
        let (node, _) = host.strip_suffix(".castor.internal")?.split_once('.')?;
        Some(node.to_owned())
    });
    nodes.next()
}

/// Returns the DNS names and IP addresses in a certificate.
fn subject_alt_names(pem: &str) -> anyhow::Result<Vec<String>> {
    let chain = castor_config::pem::PemBundle::parse(pem)?.certificates()?;
    let der = chain.first().context("no certificate")?;
    let (_, parsed) = x509_parser::parse_x509_certificate(der)?;
    let names = parsed
        .subject_alternative_name()?
        .map(|extension| &extension.value.general_names);
    let host = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes)
                .ok()
                .map(|ip| std::net::IpAddr::from(ip).to_string()),
            _ => <[u8; 16]>::try_from(*bytes)
                .ok()
                .map(|ip| std::net::IpAddr::from(ip).to_string()),
        },
        _ => None,
    };
    Ok(names.into_iter().flatten().filter_map(host).collect())
}

fn read_pem(path: &Path) -> anyhow::Result<String> {
    let text = castor_config::pem::read_text(path).with_context(|| path.display().to_string())?;
    Ok(text.to_string())
}

#[cfg(test)]
mod tests {
    use castor_replication::driver::tls::{IdentityPem, NodeIdentity};

    use super::*;
    use castor_util::clock::Clock;

    /// Returns whether a node with the files in `verifier` trusts the node certificate in `peer`.
    fn trusts(verifier: &Path, peer: &Path) -> bool {
        let file = |folder: &Path, name: &str| std::fs::read(folder.join(name)).unwrap();
        let (certificate, key, ca_pem) = (
            file(peer, "cas1/node.pem"),
            file(peer, "cas1/node.key"),
            file(verifier, "ca.pem"),
        );
        let pem = IdentityPem {
            certificate: &certificate,
            key: &key,
            ca: &ca_pem,
        };
        let node = NodeName::parse("cas1").unwrap();
        NodeIdentity::from_pem(&pem, "blue", &node, Clock::system().wall_ms()).is_ok()
    }

    #[test]
    fn adjacent_rotation_steps_trust_each_other() {
        let (root, now) = (tempfile::tempdir().unwrap(), Clock::system().wall_ms());
        let dir = root.path().join("0");
        std::fs::create_dir_all(dir.join("cas1")).unwrap();
        let node = NodeName::parse("cas1").unwrap();
        let node_ca = CertificateAuthority::create("blue", now, 10).unwrap();
        let web_ca = CertificateAuthority::create_web("blue", now, 10).unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.join(name), text).unwrap();
        for (name, ca) in [("ca", &node_ca), ("http-ca", &web_ca)] {
            write(&format!("{name}.pem"), ca.certificate_pem());
            write(&format!("{name}.key"), ca.key_pem());
        }
        let pem = node_ca.issue_node(&node, now, 5).unwrap();
        let names = [
            "10.0.0.1".to_owned(),
            "sso.example.org".to_owned(),
            "::1".to_owned(),
        ];
        let http = web_ca.issue_web(&names, now, 5).unwrap();
        for (name, pem) in [("node", &pem), ("http", &http)] {
            write(&format!("cas1/{name}.pem"), &pem.certificate);
            write(&format!("cas1/{name}.key"), &pem.key);
        }
        let steps: Vec<PathBuf> = (0..4)
            .map(|step| root.path().join(step.to_string()))
            .collect();
        for step in 1..4 {
            let copied = std::process::Command::new("cp")
                .arg("-r")
                .args(&steps[step - 1..=step])
                .status();
            assert!(copied.unwrap().success());
            let result = advance_ca_rotation(&steps[step], now).unwrap();
            assert!(
                result.message.starts_with(&format!("step {step} of 3")),
                "{}",
                result.message
            );
            assert!(trusts(&steps[step], &steps[step]));
            assert!(
                trusts(&steps[step - 1], &steps[step]) && trusts(&steps[step], &steps[step - 1])
            );
        }
        assert!(!trusts(&steps[3], &steps[0]) && !trusts(&steps[0], &steps[3]));
        assert_eq!(
            subject_alt_names(&read_pem(&steps[3].join("cas1/http.pem")).unwrap()).unwrap(),
            names
        );
        assert!(!steps[3].join("ca.next.key").exists());
        let next_rotation = advance_ca_rotation(&steps[3], now).unwrap();
        assert!(
            next_rotation.message.starts_with("step 1"),
            "the next rotation starts at step 1"
        );
    }
}
