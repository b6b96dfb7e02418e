//! The demo's CA for HTTPS certificates. It is separate from the cluster CA, which authenticates
//! nodes.
//!
//! The CA is created once. A certificate is reissued if it lacks a host name or has less than a
//! week left.

use std::path::{Path, PathBuf};

use castor_replication::driver::pki::CertificateAuthority;

use super::state::create_private_dir;
use castor_commands::setup::secrets::{
    self, CA_VALIDITY_DAYS, PUBLIC_VALIDITY_DAYS, RenewalPolicy,
};
use castor_proto::time::WallMs;
use castor_util::clock::Clock;

pub(super) use castor_commands::setup::secrets::CertificateFiles;

const CA_NAME: &str = "demo";

pub(super) struct WebCa {
    folder: PathBuf,
    /// The path of the CA certificate.
    pub(super) certificate: PathBuf,
    ca: CertificateAuthority,
    now_ms: WallMs,
}

impl WebCa {
    /// Loads or creates the CA in `folder`.
    ///
    /// # Errors
    /// Fails if its files cannot be read, parsed or written.
    pub(super) fn open(folder: &Path, clock: &Clock) -> anyhow::Result<Self> {
        let folder = create_private_dir(folder)?;
        let now_ms = clock.wall_ms();
        let files = CertificateFiles::new(&folder, "ca");
        let ca = secrets::load_or_create_ca(&files, CA_NAME, || {
            CertificateAuthority::create_web(CA_NAME, now_ms, CA_VALIDITY_DAYS)
        })?;
        Ok(Self {
            folder,
            certificate: files.certificate,
            ca,
            now_ms,
        })
    }

    /// Returns the certificate `name` for `hosts`, and reuses the existing one if possible.
    ///
    /// # Errors
    /// Fails if it cannot be issued or written.
    pub(super) fn load_or_issue(
        &self,
        name: &str,
        hosts: &[&str],
    ) -> anyhow::Result<CertificateFiles> {
        let identity = CertificateFiles::new(&self.folder, name);
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let validity = RenewalPolicy {
            now_ms: self.now_ms,
            min_days_left: 7,
        };
        secrets::ensure_web_certificate(
            &self.ca,
            &identity,
            &hosts,
            PUBLIC_VALIDITY_DAYS,
            validity,
        )?;
        Ok(identity)
    }
}

#[cfg(test)]
mod tests {
    use rustls::client::danger::ServerCertVerifier as _;
    use rustls_pki_types::CertificateDer;
    use rustls_pki_types::pem::PemObject as _;

    use super::*;

    const NOW_MS: WallMs = WallMs::from_millis(1_795_000_000_000);

    #[test]
    fn certificate_is_reissued_only_if_needed() {
        let dir = tempfile::tempdir().unwrap();
        let open = |ms| WebCa::open(dir.path(), &Clock::manual(ms)).unwrap();
        let read =
            |identity: &CertificateFiles| std::fs::read_to_string(&identity.certificate).unwrap();
        let ca = open(NOW_MS);
        let ca_certificate = std::fs::read(&ca.certificate).unwrap();
        let first = read(
            &ca.load_or_issue("front", &["localhost", "127.0.0.1"])
                .unwrap(),
        );
        let again = open(NOW_MS);
        assert_eq!(std::fs::read(&again.certificate).unwrap(), ca_certificate);
        assert_eq!(
            read(
                &again
                    .load_or_issue("front", &["localhost", "127.0.0.1"])
                    .unwrap()
            ),
            first
        );
        let more = read(
            &again
                .load_or_issue("front", &["sso.example.org", "localhost"])
                .unwrap(),
        );
        assert_ne!(more, first, "a new host name requires a new certificate");
        let late = open(NOW_MS + 392 * 86_400_000);
        assert_ne!(
            read(&late.load_or_issue("front", &["localhost"]).unwrap()),
            more,
            "a nearly expired certificate is reissued"
        );
    }

    #[test]
    fn certificates_are_accepted_by_a_verifying_client_and_server() {
        let dir = tempfile::tempdir().unwrap();
        let ca = WebCa::open(dir.path(), &Clock::system()).unwrap();
        let identity = ca
            .load_or_issue("front", &["localhost", "127.0.0.1"])
            .unwrap();
        let now = Clock::system().wall_ms();
        castor_server::tls::load(&identity.certificate, &identity.key, now).unwrap();
        let der = CertificateDer::from_pem_file(&identity.certificate).unwrap();
        let root = CertificateDer::from_pem_file(&ca.certificate).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(root).unwrap();
        let provider = std::sync::Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier =
            rustls::client::WebPkiServerVerifier::builder_with_provider(roots.into(), provider);
        let verifier = verifier.build().unwrap();
        let time = rustls_pki_types::UnixTime::since_unix_epoch(std::time::Duration::from_millis(
            now.as_millis(),
        ));
        let verify = |name: &'static str| {
            let name = rustls_pki_types::ServerName::try_from(name).unwrap();
            verifier
                .verify_server_cert(&der, &[], &name, &[], time)
                .is_ok()
        };
        assert!(verify("localhost") && verify("127.0.0.1"));
        assert!(!verify("example.org"));
    }
}
