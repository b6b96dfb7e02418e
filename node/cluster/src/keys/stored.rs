//! The keys and bans with which a node starts.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use castor_config::Config;
use castor_config::source::read_bounded;
use castor_proto::ids::NodeName;
use castor_proto::seal::{KeyEntry, KeyId, KeyRing};
use castor_replication::driver::Board;
use zeroize::Zeroizing;

use super::file;
use super::state::State;

/// What a node was started with, read from its disk.
#[derive(Clone, Debug)]
pub struct Stored {
    pub(super) path: PathBuf,
    /// The keys that the node was set up with.
    pub(super) origin: Vec<KeyId>,
    pub(super) state: State,
    pub(super) join: Option<Arc<KeyRing>>,
    ring: Arc<KeyRing>,
}

impl Stored {
    /// Reads what the node has received since it was set up with this ring.
    ///
    /// # Errors
    /// A file is there, but cannot be read.
    pub fn open(config: &Config, ring: &KeyRing) -> anyhow::Result<Self> {
        let path = config.node.state_folder.join("keys");
        let state = file::open(&path, ring)?;
        let origin = ring.iter().map(KeyEntry::id).collect();
        let ring = state.ring().context("no key is in use")?;
        let join = read_join_keys(config)?;
        Ok(Self {
            path,
            origin,
            state,
            join,
            ring: Arc::new(ring),
        })
    }

    /// Tells the network whom to admit. Call it before any peer can connect.
    pub fn set_admission(&self, board: &Board, own: &NodeName) {
        board.set_banned(self.state.bans_of_others(own));
        board.set_join_keys(ids_of(self.join.as_deref()));
    }

    /// Whether the ring is that of a token that is being replaced. The state must then be written even if nothing changes: the last
    /// token has only the new key, and a state that has never met that key would be taken for that of another cluster.
    pub(super) fn is_being_replaced(&self) -> bool {
        self.join.is_some() && self.origin.len() > 1
    }

    /// The ring in force.
    pub fn ring(&self) -> &Arc<KeyRing> {
        &self.ring
    }
}

/// The join keys that `castor join` has written; `None` on a node that knows no token.
pub(super) fn read_join_keys(config: &Config) -> anyhow::Result<Option<Arc<KeyRing>>> {
    let path = config.cluster.join_keyring_file();
    let remedy = || format!("{}; `castor join` writes this file", path.display());
    let text = match read_bounded(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        read => Zeroizing::new(read.with_context(remedy)?),
    };
    Ok(Some(Arc::new(KeyRing::parse(&text).with_context(remedy)?)))
}

pub(super) fn ids_of(ring: Option<&KeyRing>) -> Vec<KeyId> {
    ring.into_iter()
        .flat_map(KeyRing::iter)
        .map(KeyEntry::id)
        .collect()
}
