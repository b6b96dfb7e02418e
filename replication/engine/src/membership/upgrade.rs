//! Whether the cluster may still go back to an older release.
//!
//! While a node with an older release may join or come back, no node writes anything that it could not read.
//! Guarantees: a cluster that has never had an older release needs no command. Any other cluster stays as it is
//! until an operator says that the upgrade is finished. This is never undone while a node of the cluster
//! runs. Every node announces the state by gossip, so that new nodes learn it, too.

use castor_proto::ids::NodeName;
use castor_proto::version;

use crate::{Engine, EngineEvent, Reply};

/// How far the upgrade has come. Later values win over earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum UpgradeState {
    /// The cluster has never had an older release.
    #[default]
    None,
    /// The cluster has had an older release, and may have it again.
    Open,
    /// An operator has finished the upgrade. Older releases are refused.
    Finished,
}

impl UpgradeState {
    /// All values.
    pub const ALL: [Self; 3] = [Self::None, Self::Open, Self::Finished];

    /// The word for this value, in gossip and for operators.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Open => "open",
            Self::Finished => "finished",
        }
    }
}

impl Engine {
    /// Another node has reported this value, or its version implies it.
    pub(crate) fn advance_upgrade(&mut self, state: UpgradeState) {
        if state > self.store.upgrade() {
            self.store.set_upgrade(state);
            self.emit(EngineEvent::Upgrade(state));
        }
    }

    /// An operator says that no node will go back. Refused while a known node does not speak the
    /// newest wire version, and while this node is not ready.
    pub(crate) fn finish_upgrade(&mut self, command_id: u64) {
        let newest = version::CURRENT.number();
        let behind = self.peers.iter().filter(|peer| peer.newest_wire() < newest);
        let mut behind: Vec<NodeName> = behind.map(|peer| peer.member.node.clone()).collect();
        if self.config.wire < version::CURRENT || !self.is_ready() || self.has_silent_seeds() {
            behind.push(self.config.me.node.clone());
        }
        if behind.is_empty() {
            self.advance_upgrade(UpgradeState::Finished);
        }
        self.reply(command_id, Reply::Upgrade { behind });
    }
}
