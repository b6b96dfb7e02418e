//! The contents and text encoding of a join token.
//!
//! Version 1 is `castor-token-v1.`, the JSON of [`JoinToken`] in base64url, a dot, and a checksum.
//! Later releases must keep reading it. The checksum detects truncation; it does not protect
//! against forgery.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use castor_proto::ids::{NodeName, is_cluster_name};
use castor_proto::seal::KeyRing;
use castor_proto::time::WallMs;
use castor_replication::driver::pki::{CertificateAuthority, CertifiedKeyPem};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::setup::secrets::NODE_VALIDITY_DAYS;

const PREFIX: &str = "castor-token-v1.";
const CHECKSUM_CHARS: usize = 16;

/// Everything that a host needs to become a node. It has no `Debug`, because most of it is secret.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct JoinToken {
    pub(super) cluster: String,
    pub(super) seeds: Vec<String>,
    /// The CA certificates from `castor pki`, in PEM. Empty if the cluster was created from a
    /// token.
    pub(super) cluster_cas: Vec<String>,
    /// The CA certificates of the token, in PEM. There are two while the token is being replaced.
    pub(super) join_cas: Vec<String>,
    /// The initial key ring, in file format. The nodes may have rotated their keys since.
    pub(super) keyring: String,
    /// The join keys, as a key ring file.
    pub(super) join_keyring: Option<String>,
    /// Files for the configuration directory, by their relative paths.
    pub(super) files: BTreeMap<String, String>,
    pub(super) identity: TokenIdentity,
}

/// Where the certificate of the joining node comes from.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum TokenIdentity {
    /// `ca` signs the node's certificate. `next` is already trusted, and takes over in the next
    /// replacement step.
    Signer {
        ca: PemCredential,
        next: Option<PemCredential>,
    },
    /// The token is for one node, and has its certificate.
    Node {
        name: String,
        credential: PemCredential,
    },
}

/// A certificate and its private key, in PEM.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PemCredential {
    pub(super) certificate: String,
    pub(super) key: String,
}

/// Why a text is not a usable token. No variant quotes the text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum JoinTokenError {
    #[error(
        "this is not a join token: a token begins with `{PREFIX}`, and `castor token new` prints one"
    )]
    NotAToken,
    #[error("the token is from a later release of Castor: use the `castor` of that release")]
    LaterRelease,
    #[error("the token is truncated or altered: copy the whole line again")]
    Damaged,
    #[error("the token is for the node {0} alone, and cannot sign for others")]
    ForOneNode(String),
}

impl JoinToken {
    /// Parses a token. Whitespace is ignored, because email and terminals wrap long lines.
    pub(super) fn parse(text: &str) -> Result<Self, JoinTokenError> {
        let text: Zeroizing<String> = Zeroizing::new(text.split_whitespace().collect());
        let Some(rest) = text.strip_prefix(PREFIX) else {
            return Err(match text.as_str() {
                "" => JoinTokenError::NotAToken,
                short if PREFIX.starts_with(short) => JoinTokenError::Damaged,
                other if other.starts_with("castor-token-v") => JoinTokenError::LaterRelease,
                _ => JoinTokenError::NotAToken,
            });
        };
        let (body, _) = rest
            .split_once('.')
            .filter(|(body, sum)| checksum(body) == *sum)
            .ok_or(JoinTokenError::Damaged)?;
        let json = Zeroizing::new(
            URL_SAFE_NO_PAD
                .decode(body)
                .map_err(|_| JoinTokenError::Damaged)?,
        );
        let token: Self = serde_json::from_slice(&json).map_err(|_| JoinTokenError::Damaged)?;

        let has_rings = token
            .join_keyring
            .iter()
            .chain([&token.keyring])
            .all(|ring| KeyRing::parse(ring).is_ok());
        let is_safe_path = |path: &String| {
            Path::new(path)
                .components()
                .all(|part| matches!(part, Component::Normal(_)))
        };
        let is_valid =
            is_cluster_name(&token.cluster) && token.files.keys().all(is_safe_path) && has_rings;
        is_valid.then_some(token).ok_or(JoinTokenError::Damaged)
    }

    /// Encodes the token as one line.
    pub(super) fn format(&self) -> serde_json::Result<Zeroizing<String>> {
        let json = Zeroizing::new(serde_json::to_vec(self)?);
        let body = Zeroizing::new(URL_SAFE_NO_PAD.encode(&*json));
        Ok(Zeroizing::new(format!(
            "{PREFIX}{}.{}\n",
            *body,
            checksum(&body)
        )))
    }

    /// Issues a certificate and key for `node`, or returns those embedded in a single-node token.
    pub(super) fn credential_for(
        &self,
        node: &NodeName,
        installation: Option<&str>,
        now: WallMs,
    ) -> anyhow::Result<PemCredential> {
        match &self.identity {
            TokenIdentity::Signer { ca, .. } => {
                let ca = CertificateAuthority::from_pem(&self.cluster, &ca.certificate, &ca.key)?;
                Ok(ca
                    .issue_joined(node, installation, now, NODE_VALIDITY_DAYS)?
                    .into())
            }
            TokenIdentity::Node { name, credential } if name == node.as_str() => {
                Ok(credential.clone())
            }
            TokenIdentity::Node { name, .. } => {
                Err(JoinTokenError::ForOneNode(name.clone()).into())
            }
        }
    }

    /// Returns all CA certificates that a joined node trusts.
    pub(super) fn trusted_cas(&self) -> Vec<String> {
        [self.cluster_cas.as_slice(), &self.join_cas].concat()
    }
}

impl From<CertifiedKeyPem> for PemCredential {
    fn from(CertifiedKeyPem { certificate, key }: CertifiedKeyPem) -> Self {
        Self { certificate, key }
    }
}

fn checksum(body: &str) -> String {
    let digest = blake3::hash(body.as_bytes()).to_hex();
    digest.chars().take(CHECKSUM_CHARS).collect()
}
