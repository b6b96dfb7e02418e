//! Issues the certificates of a whole cluster anew, and replaces its authority in three steps.
//!
//! Between two steps the hosts are installed, and every node trusts what every other one shows: first both authorities are
//! trusted, then the new one issues all certificates, then the old one is forgotten. The files say which step comes next, so
//! a step that was cut off is done again.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use castor_proto::ids::NodeName;
use castor_replication::driver::pki::{Authority, Pem};
use x509_parser::extensions::GeneralName;

use super::pki::cluster_of;
use super::setup::secrets::{AUTHORITY_DAYS, BROWSER_DAYS, NODE_DAYS};
use castor_util::files::{self, PRIVATE, PUBLIC};

const END: &str = "-----END CERTIFICATE-----";

/// The two authorities that a folder may have: of the nodes among each other, and of their HTTPS.
const AUTHORITIES: [&str; 2] = ["ca", "http-ca"];

/// What a step has done, and what comes next.
pub(super) struct Step {
    pub(super) says: &'static str,
    pub(super) written: Vec<PathBuf>,
}

/// Takes the next step of replacing the authorities in `dir`.
///
/// # Errors
/// A file cannot be read or written. The step can be repeated.
pub(super) fn replace_authorities(dir: &Path, now_ms: u64) -> anyhow::Result<Step> {
    let found = AUTHORITIES
        .into_iter()
        .filter(|name| dir.join(format!("{name}.key")).exists());
    let all: Vec<AuthorityFiles> = found.map(|name| AuthorityFiles::new(dir, name)).collect();
    if all.is_empty() {
        bail!(
            "{} has no cluster CA: name the folder with ca.pem and ca.key",
            dir.display()
        );
    }
    let cluster = cluster_of(&read(&dir.join("ca.pem"))?).context("ca.pem is not a cluster CA")?;
    let trusted = all
        .iter()
        .map(AuthorityFiles::trusted)
        .collect::<anyhow::Result<Vec<_>>>()?;
    let has_begun = trusted.iter().all(|trusted| trusted.len() > 1);
    let mut written = Vec::new();
    let says = if !has_begun {
        for (place, trusted) in all.iter().zip(&trusted) {
            let next = place.next(&cluster, now_ms)?;
            let bundle = with(trusted, &next.certificate, false);
            written.push(place.write_trusted(&bundle)?);
        }
        "step 1 of 3: the hosts will trust a new CA in addition to the old one. Install the files \
         on every host, then run this again"
    } else if all.iter().any(AuthorityFiles::has_next) {
        for (place, trusted) in all
            .iter()
            .zip(&trusted)
            .filter(|(place, _)| place.has_next())
        {
            let next = place.next(&cluster, now_ms)?;
            written.push(place.write_trusted(&with(trusted, &next.certificate, true))?);
            files::write(&place.key, next.key.as_bytes(), PRIVATE)?;
        }
        written.extend(reissue(dir, now_ms)?);
        for place in &all {
            place.forget_next()?;
        }
        "step 2 of 3: the new CA has issued all certificates. Install the files on every host, \
         then run this again"
    } else {
        for (place, trusted) in all.iter().zip(&trusted) {
            let newest = trusted.first().cloned().into_iter().collect::<Vec<_>>();
            written.push(place.write_trusted(&newest)?);
        }
        "step 3 of 3: the old CA is removed from the files. Install them on every host, and it is \
         no longer trusted"
    };
    Ok(Step { says, written })
}

/// Issues every certificate below `dir` anew, for its key and its names.
///
/// # Errors
/// A file cannot be read or written.
pub(super) fn reissue(dir: &Path, now_ms: u64) -> anyhow::Result<Vec<PathBuf>> {
    let cluster = cluster_of(&read(&dir.join("ca.pem"))?).context("ca.pem is not a cluster CA")?;
    let authority = |name: &str| {
        let (certificate, key) = (
            dir.join(format!("{name}.pem")),
            dir.join(format!("{name}.key")),
        );
        let pem = Authority::from_pem(&cluster, &read(&certificate)?, &read(&key)?);
        pem.with_context(|| certificate.display().to_string())
    };
    let nodes = authority("ca")?;
    let web = dir
        .join("http-ca.key")
        .exists()
        .then(|| authority("http-ca"))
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
            let pem = nodes.renew_node(&read(&key)?, &name, now_ms, NODE_DAYS)?;
            files::write(&certificate, pem.certificate.as_bytes(), PUBLIC)?;
            written.push(certificate);
        }
        for (file, days) in [("http", NODE_DAYS), ("front", BROWSER_DAYS)] {
            let (certificate, key) = (
                folder.join(format!("{file}.pem")),
                folder.join(format!("{file}.key")),
            );
            if let Some(web) = web
                .as_ref()
                .filter(|_| certificate.exists() && key.exists())
            {
                let hosts = hosts(&read(&certificate)?)
                    .with_context(|| certificate.display().to_string())?;
                let pem = web.renew_web(&read(&key)?, &hosts, now_ms, days)?;
                files::write(&certificate, pem.certificate.as_bytes(), PUBLIC)?;
                written.push(certificate);
            }
        }
    }
    Ok(written)
}

/// The files of an authority.
struct AuthorityFiles {
    name: &'static str,
    certificate: PathBuf,
    key: PathBuf,
    next: [PathBuf; 2],
}

impl AuthorityFiles {
    fn new(dir: &Path, name: &'static str) -> Self {
        let at = |end: &str| dir.join(format!("{name}{end}"));
        Self {
            name,
            certificate: at(".pem"),
            key: at(".key"),
            next: [at(".next.pem"), at(".next.key")],
        }
    }

    /// The certificates that hosts trust, the one that issues first.
    fn trusted(&self) -> anyhow::Result<Vec<String>> {
        Ok(split_certificates(&read(&self.certificate)?))
    }

    fn write_trusted(&self, certificates: &[String]) -> anyhow::Result<PathBuf> {
        files::write(&self.certificate, certificates.concat().as_bytes(), PUBLIC)?;
        Ok(self.certificate.clone())
    }

    fn has_next(&self) -> bool {
        self.next.iter().all(|path| path.exists())
    }

    /// The new authority, made at the first call.
    fn next(&self, cluster: &str, now_ms: u64) -> anyhow::Result<Pem> {
        let [certificate, key] = &self.next;
        if !self.has_next() {
            let made = match self.name {
                "ca" => Authority::create(cluster, now_ms, AUTHORITY_DAYS),
                _ => Authority::create_web(cluster, now_ms, AUTHORITY_DAYS),
            }?;
            files::write(key, made.key_pem().as_bytes(), PRIVATE)?;
            files::write(certificate, made.certificate_pem().as_bytes(), PUBLIC)?;
        }
        Ok(Pem {
            certificate: format!("{}\n", read(certificate)?.trim()),
            key: read(key)?,
        })
    }

    fn forget_next(&self) -> anyhow::Result<()> {
        for path in self.next.iter().filter(|path| path.exists()) {
            std::fs::remove_file(path).with_context(|| path.display().to_string())?;
        }
        Ok(())
    }
}

/// The certificates of a PEM file, each as a text of its own.
pub(super) fn split_certificates(pem: &str) -> Vec<String> {
    let certificates = pem.split_inclusive(END).filter(|part| part.contains(END));
    certificates
        .map(|part| format!("{}\n", part.trim()))
        .collect()
}

/// These certificates and another one, at the beginning or at the end.
fn with(trusted: &[String], next: &str, first: bool) -> Vec<String> {
    let mut all: Vec<String> = trusted
        .iter()
        .filter(|known| *known != next)
        .cloned()
        .collect();
    all.insert(if first { 0 } else { all.len() }, next.to_owned());
    all
}

/// The nodes that have a folder with a certificate in `dir`.
///
/// # Errors
/// The folder cannot be read.
pub(super) fn nodes(dir: &Path) -> anyhow::Result<BTreeSet<String>> {
    let mut nodes = BTreeSet::new();
    for entry in std::fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let entry = entry?;
        if entry.path().join("node.pem").exists() {
            nodes.extend(entry.file_name().into_string());
        }
    }
    Ok(nodes)
}

/// The node that a certificate is for.
pub(super) fn node_of(certificate: &Path) -> Option<String> {
    let hosts = hosts(&read(certificate).ok()?).ok()?;
    let mut nodes = hosts.iter().filter_map(|host| {
        let (node, _) = host.strip_suffix(".castor.internal")?.split_once('.')?;
        Some(node.to_owned())
    });
    nodes.next()
}

/// The names and addresses that a certificate is for.
fn hosts(pem: &str) -> anyhow::Result<Vec<String>> {
    let chain = castor_config::pem::Pem::parse(pem)?.certificates()?;
    let der = chain.first().context("no certificate")?;
    let (_, parsed) = x509_parser::parse_x509_certificate(der)?;
    let names = parsed
        .subject_alternative_name()?
        .map(|found| &found.value.general_names);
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

fn read(path: &Path) -> anyhow::Result<String> {
    let text = castor_config::pem::read_text(path).with_context(|| path.display().to_string())?;
    Ok(text.to_string())
}

#[cfg(test)]
mod tests {
    use castor_replication::driver::tls::{IdentityPem, NodeIdentity};

    use super::*;
    use castor_util::clock::Clock;

    /// Whether the certificate of the node in `from` is trusted where the files of `at` are installed.
    fn trusts(at: &Path, from: &Path) -> bool {
        let file = |folder: &Path, name: &str| std::fs::read(folder.join(name)).unwrap();
        let (certificate, key, authority) = (
            file(from, "cas1/node.pem"),
            file(from, "cas1/node.key"),
            file(at, "ca.pem"),
        );
        let pem = IdentityPem {
            certificate: &certificate,
            key: &key,
            authority: &authority,
        };
        let node = NodeName::parse("cas1").unwrap();
        NodeIdentity::from_pem(&pem, "blue", &node, Clock::system().wall_ms()).is_ok()
    }

    #[test]
    fn at_every_step_a_host_trusts_those_of_the_step_before_and_after() {
        let (root, now) = (tempfile::tempdir().unwrap(), Clock::system().wall_ms());
        let dir = root.path().join("0");
        std::fs::create_dir_all(dir.join("cas1")).unwrap();
        let node = NodeName::parse("cas1").unwrap();
        let authority = Authority::create("blue", now, 10).unwrap();
        let web = Authority::create_web("blue", now, 10).unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.join(name), text).unwrap();
        for (name, made) in [("ca", &authority), ("http-ca", &web)] {
            write(&format!("{name}.pem"), made.certificate_pem());
            write(&format!("{name}.key"), made.key_pem());
        }
        let pem = authority.issue_node(&node, now, 5).unwrap();
        let names = [
            "10.0.0.1".to_owned(),
            "sso.example.org".to_owned(),
            "::1".to_owned(),
        ];
        let http = web.issue_web(&names, now, 5).unwrap();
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
            let done = replace_authorities(&steps[step], now).unwrap();
            assert!(
                done.says.starts_with(&format!("step {step} of 3")),
                "{}",
                done.says
            );
            assert!(trusts(&steps[step], &steps[step]));
            assert!(
                trusts(&steps[step - 1], &steps[step]) && trusts(&steps[step], &steps[step - 1])
            );
        }
        assert!(!trusts(&steps[3], &steps[0]) && !trusts(&steps[0], &steps[3]));
        assert_eq!(
            hosts(&read(&steps[3].join("cas1/http.pem")).unwrap()).unwrap(),
            names
        );
        assert!(!steps[3].join("ca.next.key").exists());
        let again = replace_authorities(&steps[3], now).unwrap();
        assert!(again.says.starts_with("step 1"), "and from the beginning");
    }
}
