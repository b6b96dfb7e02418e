//! Keeps credentials of the cluster out of a token's files, because `castor join` writes those files to the host.
//!
//! Files are recognized by their content. Other secrets, such as an HTTPS key or a database password, are meant for the host.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_config::pem::PemBundle;
use rcgen::KeyPair;

use crate::pki::ca_cluster_name;
use crate::renewal::split_certificates;

/// The start of a token, in plain text and base64-encoded as in a Kubernetes secret.
const TOKEN_PREFIXES: [&str; 2] = ["castor-token-v1.eyJ", "Y2FzdG9yLXRva2VuLXYx"];

/// A file that a token must not carry, with its name.
#[derive(Debug, thiserror::Error)]
pub(super) enum SecretFileError {
    #[error(
        "the file {0} contains a join token, which every joining host would keep; pass --files a directory without it"
    )]
    Token(String),
    #[error(
        "the file {0} contains the key of the cluster's CA or of a node, which every joining host would keep; pass --files a directory without it"
    )]
    ClusterKey(String),
}

/// Fails if a file contains a join token, or the private key of a cluster CA or a node.
pub(super) fn check_files(
    files: &BTreeMap<String, String>,
    cas: &[String],
) -> Result<(), SecretFileError> {
    let certificates = files
        .values()
        .chain(cas)
        .flat_map(|text| split_certificates(text));
    let cluster_keys: Vec<Vec<u8>> = certificates
        .filter_map(|pem| read_cluster_key(&pem))
        .collect();
    for (name, text) in files {
        let unwrapped: String = text.split_whitespace().collect();
        if TOKEN_PREFIXES
            .iter()
            .any(|prefix| unwrapped.contains(prefix))
        {
            return Err(SecretFileError::Token(name.clone()));
        }
        let decoded = text
            .split(|c: char| c.is_whitespace() || "\"'".contains(c))
            .chain([unwrapped.as_str()])
            .filter_map(|word| String::from_utf8(STANDARD.decode(word).ok()?).ok());
        let texts: Vec<String> = decoded.chain([text.clone()]).collect();
        let blocks = texts
            .iter()
            .flat_map(|text| text.split_inclusive("-----END PRIVATE KEY-----"));
        if blocks
            .filter_map(derive_public_key)
            .any(|key| cluster_keys.contains(&key))
        {
            return Err(SecretFileError::ClusterKey(name.clone()));
        }
    }
    Ok(())
}

/// Removes the files that [`check_files`] refuses, and returns their names. Release 0.2 did not check them.
pub(super) fn remove_secret_files(token: &mut super::JoinToken) -> Vec<String> {
    let mut removed = Vec::new();
    while let Err(SecretFileError::Token(name) | SecretFileError::ClusterKey(name)) =
        check_files(&token.files, &token.trusted_cas())
    {
        token.files.remove(&name);
        removed.push(name);
    }
    removed
}

/// Returns the public key if the certificate belongs to a cluster CA or a node.
fn read_cluster_key(pem: &str) -> Option<Vec<u8>> {
    use x509_parser::extensions::GeneralName::DNSName;
    let der = PemBundle::parse(pem)
        .ok()?
        .certificates()
        .ok()?
        .into_iter()
        .next()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
    let is_node = certificate
        .subject_alternative_name()
        .ok()?
        .is_some_and(|names| {
            let mut names = names.value.general_names.iter();
            names.any(|name| matches!(name, DNSName(name) if name.ends_with(".castor.internal")))
        });
    (is_node || ca_cluster_name(pem).is_some())
        .then(|| certificate.public_key().subject_public_key.data.to_vec())
}

fn derive_public_key(pem: &str) -> Option<Vec<u8>> {
    let der = PemBundle::parse(pem).ok()?.private_key().ok()?;
    Some(KeyPair::try_from(&der).ok()?.public_key_raw().to_vec())
}
