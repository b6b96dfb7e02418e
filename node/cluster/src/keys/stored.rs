//! The keys and bans with which a node starts.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use castor_config::Config;
use castor_config::source::read_bounded;
use castor_proto::ids::NodeName;
use castor_proto::seal::{KeyEntry, KeyId, KeyLineage, KeyRing};
use castor_proto::time::WallMs;
use castor_replication::driver::GossipBoard;
use castor_util::files;
use zeroize::Zeroizing;

use super::file::{self, ForeignStateError};
use super::state::ClusterKeyState;
use crate::documents;

/// The key state loaded from disk at startup.
#[derive(Clone, Debug)]
pub struct StoredClusterKeys {
    pub(super) path: PathBuf,
    /// The keys that the node was set up with.
    pub(super) initial_keys: Vec<KeyId>,
    pub(super) state: ClusterKeyState,
    pub(super) join_keys: Option<JoinKeys>,
    pub(super) lineage: KeyLineage,
    has_foreign_file: bool,
    ring: Arc<KeyRing>,
}

impl StoredClusterKeys {
    /// Loads the state file, and merges it with the configured ring.
    ///
    /// # Errors
    /// Fails if a file exists but cannot be read.
    pub fn open(config: &Config, ring: &KeyRing, lineage: &KeyLineage) -> anyhow::Result<Self> {
        let path = config.node.state_folder.join("keys");
        let state = file::open(&path, ring, lineage)?;
        let (has_foreign_file, state) = (
            state.is_none(),
            state.unwrap_or_else(|| ClusterKeyState::from_ring(ring)),
        );
        let initial_keys = ring.iter().map(KeyEntry::id).collect();
        let ring = state.ring().context("no key is in use")?;
        let join_keys = read_join_keys(config)?;
        Ok(Self {
            path,
            initial_keys,
            state,
            join_keys,
            lineage: lineage.clone(),
            has_foreign_file,
            ring: Arc::new(ring),
        })
    }

    /// Checks that the state folder belongs to this ring. Releases before 0.3 may have left no
    /// `keys` file, or one for an earlier ring. Such a folder is adopted if its secrets can be
    /// decrypted.
    ///
    /// # Errors
    /// Returns [`ForeignStateError`] if it belongs to another ring.
    pub fn check_documents(
        &self,
        documents: &documents::LocalDocuments,
    ) -> Result<(), ForeignStateError> {
        let wrapping = documents.wrapping_keys();
        let is_own = |id: &KeyId| self.state.has_seen(*id) || self.lineage.former_keys.contains(id);
        let has_own_secrets = wrapping.iter().any(is_own);
        let is_adopted = if self.has_foreign_file {
            has_own_secrets
                && files::rename(
                    &self.path,
                    &self
                        .path
                        .with_extension(format!("before-{}", self.ring.current().id())),
                )
                .is_ok()
        } else {
            has_own_secrets || wrapping.is_empty() || self.path.exists()
        };
        is_adopted
            .then_some(())
            .ok_or_else(|| ForeignStateError::from_file(&self.path))
    }

    /// Installs the bans and join keys in the network layer. Call this before any peer can connect.
    pub fn set_admission(&self, board: &GossipBoard, local: &NodeName) {
        board.set_banned(self.state.bans_except(local));
        announce(board, self.join_keys.as_ref());
    }

    /// Returns whether the ring comes from a join token that is being replaced. The state must then
    /// be written even if unchanged: the final token has only the new key, and a state file without
    /// it would look like another cluster's.
    pub(super) fn is_being_replaced(&self) -> bool {
        self.join_keys.is_some() && self.initial_keys.len() > 1
    }

    /// Returns the effective key ring.
    pub fn ring(&self) -> &Arc<KeyRing> {
        &self.ring
    }
}

/// Reads the join keys written by `castor join`. Returns `None` if the node has no token.
pub(super) fn read_join_keys(config: &Config) -> anyhow::Result<Option<JoinKeys>> {
    let path = config.cluster.join_keyring_file();
    let remedy = || format!("{}; `castor join` writes this file", path.display());
    let text = match read_bounded(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        result => Zeroizing::new(result.with_context(remedy)?),
    };
    Ok(Some(JoinKeys {
        ring: Arc::new(KeyRing::parse(&text).with_context(remedy)?),
        round: KeyLineage::parse(&text).token_round,
    }))
}

/// The join keys of a token.
#[derive(Clone, Debug)]
pub(super) struct JoinKeys {
    pub(super) ring: Arc<KeyRing>,
    pub(super) round: Option<(u8, WallMs)>,
}

impl JoinKeys {
    /// Returns a label that identifies the token without revealing it.
    pub(super) fn label(&self) -> String {
        let id = self.ring.current().id();
        match self.round {
            Some((round, _)) => format!("{id} (round {round})"),
            None if self.ring.iter().count() > 1 => format!("{id} (being replaced)"),
            None => id.to_string(),
        }
    }
}

pub(super) fn announce(board: &GossipBoard, join: Option<&JoinKeys>) {
    board.set_join_keys(
        join.iter()
            .flat_map(|join| join.ring.iter())
            .map(KeyEntry::id)
            .collect(),
    );
    board.set_token(join.map(JoinKeys::label));
}
