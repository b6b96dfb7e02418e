//! Tracks whether the cluster can still be rolled back to an older release.
//!
//! While a node with an older release may join or return, no node writes anything that it could not
//! read. A cluster that has never had an older release is unrestricted. Any other stays restricted
//! until an operator finishes the upgrade, which cannot be undone while any node runs. The state
//! spreads by gossip, so new nodes receive it too.

use castor_proto::ids::NodeName;
use castor_proto::version;

use crate::{Engine, EngineEvent, Reply};

/// The state of a rolling upgrade. Later variants take precedence.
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

    /// Returns the name used in gossip and in status output.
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
    /// Merges a state that a peer reported, or that its wire version implies.
    pub(crate) fn advance_upgrade(&mut self, state: UpgradeState) {
        if state > self.store.upgrade() {
            self.store.set_upgrade(state);
            self.emit(EngineEvent::Upgrade(state));
        }
    }

    /// Finishes the upgrade at an operator's request. Refused while a known node lacks the required
    /// wire version, or this node is not ready.
    pub(crate) fn finish_upgrade(&mut self, command_id: u64) {
        let required = version::MIN_UNRESTRICTED.number();
        let behind = self
            .peers
            .iter()
            .filter(|peer| peer.newest_wire() < required);
        let mut behind: Vec<NodeName> = behind.map(|peer| peer.member.node.clone()).collect();
        if self.config.wire < version::MIN_UNRESTRICTED
            || !self.is_ready()
            || self.has_silent_seeds()
        {
            behind.push(self.config.me.node.clone());
        }
        if behind.is_empty() {
            self.advance_upgrade(UpgradeState::Finished);
        }
        self.reply(command_id, Reply::Upgrade { behind });
    }
}
