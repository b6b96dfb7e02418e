//! Decides whether a node that has found no ready peer may start a cluster (rule 40).

use crate::config::{MS, Micros};
use crate::membership::reachability::Seeds;
use crate::{Engine, Reply};

/// Time to call the seeds after a slow DNS look-up.
const CALL_TIME: Micros = 2_000 * MS;

/// Why a node does not become ready, however long it waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartBlocked {
    /// A peer has refused it, so a cluster exists already.
    Refused,
    /// It has not met a majority of [`Config::expect`](crate::Config::expect).
    NoMajority,
}

impl StartBlocked {
    /// Its name in the status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::NoMajority => "no_majority",
        }
    }
}

impl Engine {
    pub(crate) fn on_seeds(&mut self, seeds: Seeds) {
        if self.seeds.resolving && !seeds.resolving {
            self.resolved_at = self.now.mono;
        }
        self.seeds = seeds;
        self.recheck_bootstrap();
    }

    /// Whether slow DNS has kept this node from calling its seeds so far.
    pub(crate) fn awaits_dns(&self) -> bool {
        let called_at = self.resolved_at + CALL_TIME.min(self.config.bootstrap_wait);
        self.seeds.resolving || (self.resolved_at > 0 && self.now.mono < called_at)
    }

    /// What keeps this node from starting a cluster with the peers that it has met.
    pub(crate) fn start_blocked(&self) -> Option<StartBlocked> {
        if self.config.may_start_alone {
            return None;
        }
        let met = 1 + self.reached().count();
        // A majority goes on, or one node with a wrong certificate could keep a whole cluster down.
        if self.seeds.refused > 0 && 2 * met <= self.cluster_size().max(met + self.seeds.refused) {
            return Some(StartBlocked::Refused);
        }
        (2 * met <= self.config.expect).then_some(StartBlocked::NoMajority)
    }

    /// An operator says that the other nodes are gone.
    pub(crate) fn allow_start_alone(&mut self, command: u64) {
        self.config.may_start_alone = true;
        self.recheck_bootstrap();
        self.reply(command, Reply::Done);
    }
}
