//! The content of a join token, and its text.
//!
//! Version 1 is `castor-token-v1.`, the JSON of [`Token`] in base64url, a dot, and a checksum. A later release must read it. The
//! checksum finds a truncated copy; it does not protect against forgery.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use castor_proto::ids::{NodeName, is_cluster_name};
use castor_proto::seal::KeyRing;
use castor_replication::driver::pki::{Authority, Pem};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::setup::secrets::NODE_DAYS;

const PREFIX: &str = "castor-token-v1.";
const CHECKSUM_CHARS: usize = 16;

/// Everything that a host needs to become a node. It has no `Debug`, because most of it is secret.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Token {
    pub(super) cluster: String,
    pub(super) seeds: Vec<String>,
    /// The CA certificates of `castor pki`, PEM; none if the cluster began with a token.
    pub(super) cluster_cas: Vec<String>,
    /// The CA certificates of the token, PEM; two while it is being replaced.
    pub(super) join_cas: Vec<String>,
    /// The first key ring, as a file has it. The nodes may have rotated it away since.
    pub(super) keyring: String,
    /// The join keys, as a key ring file.
    pub(super) join_keyring: Option<String>,
    /// Files for the configuration directory, by their relative paths.
    pub(super) files: BTreeMap<String, String>,
    pub(super) identity: Identity,
}

/// Where the certificate of the joining node comes from.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Identity {
    /// This CA signs it. `next` is trusted already, and signs after the next step of a replacement.
    Signer {
        ca: Credential,
        next: Option<Credential>,
    },
    /// The token is for one node, and has its certificate.
    Node {
        name: String,
        credential: Credential,
    },
}

/// A certificate and its private key, PEM.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Credential {
    pub(super) certificate: String,
    pub(super) key: String,
}

/// Why a text is not a usable token. No variant quotes the text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TokenError {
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

impl Token {
    /// Reads a token. White space is ignored, because mail and terminals wrap long lines.
    pub(super) fn parse(text: &str) -> Result<Self, TokenError> {
        let text: Zeroizing<String> = Zeroizing::new(text.split_whitespace().collect());
        let Some(rest) = text.strip_prefix(PREFIX) else {
            return Err(match text.as_str() {
                "" => TokenError::NotAToken,
                short if PREFIX.starts_with(short) => TokenError::Damaged,
                other if other.starts_with("castor-token-v") => TokenError::LaterRelease,
                _ => TokenError::NotAToken,
            });
        };
        let (body, _) = rest
            .split_once('.')
            .filter(|(body, sum)| checksum(body) == *sum)
            .ok_or(TokenError::Damaged)?;
        let json = Zeroizing::new(
            URL_SAFE_NO_PAD
                .decode(body)
                .map_err(|_| TokenError::Damaged)?,
        );
        let token: Self = serde_json::from_slice(&json).map_err(|_| TokenError::Damaged)?;

        let has_rings = token
            .join_keyring
            .iter()
            .chain([&token.keyring])
            .all(|ring| KeyRing::parse(ring).is_ok());
        let stays_inside = |path: &String| {
            Path::new(path)
                .components()
                .all(|part| matches!(part, Component::Normal(_)))
        };
        let is_sound =
            is_cluster_name(&token.cluster) && token.files.keys().all(stays_inside) && has_rings;
        is_sound.then_some(token).ok_or(TokenError::Damaged)
    }

    /// The token as one line.
    pub(super) fn format(&self) -> serde_json::Result<Zeroizing<String>> {
        let json = Zeroizing::new(serde_json::to_vec(self)?);
        let body = Zeroizing::new(URL_SAFE_NO_PAD.encode(&*json));
        Ok(Zeroizing::new(format!(
            "{PREFIX}{}.{}\n",
            *body,
            checksum(&body)
        )))
    }

    /// The certificate and key of a node.
    pub(super) fn credential_for(
        &self,
        node: &NodeName,
        installation: Option<&str>,
        now: u64,
    ) -> anyhow::Result<Credential> {
        match &self.identity {
            Identity::Signer { ca, .. } => {
                let ca = Authority::from_pem(&self.cluster, &ca.certificate, &ca.key)?;
                Ok(ca.issue_joined(node, installation, now, NODE_DAYS)?.into())
            }
            Identity::Node { name, credential } if name == node.as_str() => Ok(credential.clone()),
            Identity::Node { name, .. } => Err(TokenError::ForOneNode(name.clone()).into()),
        }
    }

    /// Every CA certificate that a joined node trusts.
    pub(super) fn trusted(&self) -> Vec<String> {
        [self.cluster_cas.as_slice(), &self.join_cas].concat()
    }
}

impl From<Pem> for Credential {
    fn from(Pem { certificate, key }: Pem) -> Self {
        Self { certificate, key }
    }
}

fn checksum(body: &str) -> String {
    let digest = blake3::hash(body.as_bytes()).to_hex();
    digest.chars().take(CHECKSUM_CHARS).collect()
}
