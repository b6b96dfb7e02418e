//! Decides whether a node that has found no ready peer may start a cluster (rule 40).

use castor_proto::journal::RestorePolicy;

use crate::config::{MS, Micros};
use crate::membership::reachability::SeedStatus;
use crate::{Engine, Reply};

/// The time allowed for dialing the seeds after a slow DNS lookup.
const SEED_DIAL_TIME: Micros = 2_000 * MS;

/// How long empty nodes wait for one that may have the sessions.
const UNREACHED_WAIT: Micros = 60_000 * MS;

/// Why a node does not become ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartBlocked {
    /// A peer has refused it, so a cluster exists already.
    Refused,
    /// It has not reached a majority of [`Config::expected_nodes`](crate::Config::expected_nodes).
    NoMajority,
    /// It knows of nodes that it has not reached, and waits up to a minute for them.
    UnreachedNodes,
    /// The sessions of the cluster do not fit into its memory limit.
    Memory,
    /// A restore waits for a journal or for the correct time.
    Journal,
}

impl StartBlocked {
    /// Returns the name used in status output.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::NoMajority => "no_majority",
            Self::Memory => "memory",
            Self::Journal => "journal",
            Self::UnreachedNodes => "unreached_nodes",
        }
    }
}

impl Engine {
    pub(crate) fn on_seeds(&mut self, seeds: SeedStatus) {
        if self.seeds.resolving && !seeds.resolving {
            self.seeds_resolved_at = self.now.mono;
        }
        self.seeds = seeds;
        self.recheck_bootstrap();
    }

    /// Returns whether slow DNS has so far prevented this node from dialing its seeds.
    pub(crate) fn awaits_dns(&self) -> bool {
        let dialed_by = self.seeds_resolved_at + SEED_DIAL_TIME.min(self.config.bootstrap_wait);
        self.seeds.resolving || (self.seeds_resolved_at > 0 && self.now.mono < dialed_by)
    }

    /// Returns why this node may not start a cluster with the peers that it has reached.
    pub(crate) fn start_blocked(&self, waited: Micros) -> Option<StartBlocked> {
        if self.is_restore_out_of_memory() {
            return Some(StartBlocked::Memory);
        }
        if self.config.may_start_alone {
            return None;
        }
        let reached = 1 + self.reached_peers().count();
        // A majority may start anyway. Otherwise one node with a wrong certificate could keep the
        // whole cluster down.
        if self.seeds.refused > 0
            && 2 * reached <= self.cluster_size().max(reached + self.seeds.refused)
        {
            return Some(StartBlocked::Refused);
        }
        if 2 * reached <= self.config.expected_nodes {
            return Some(StartBlocked::NoMajority);
        }
        // With journals, the sessions of an unreached node can still join later.
        let patience = if self.has_journals_to_restore() {
            UNREACHED_WAIT.min(self.config.majority_restore_wait)
        } else {
            UNREACHED_WAIT
        };
        (self.is_missing_expected_nodes() && waited < patience)
            .then_some(StartBlocked::UnreachedNodes)
    }

    /// Whether a node that this one has not reached may have the sessions.
    pub(crate) fn is_missing_expected_nodes(&self) -> bool {
        let reached = 1 + self.reached_peers().count();
        !self.config.may_start_alone
            && self.config.expected_nodes > 1
            && (reached
                < self
                    .config
                    .expected_nodes
                    .max(self.cluster_size())
                    .max(1 + self.seeds.nodes)
                || self.seeds.silent > 0)
    }

    /// Handles an operator's confirmation that the other nodes are gone.
    pub(crate) fn allow_start_alone(&mut self, command_id: u64) {
        self.config.may_start_alone = true;
        self.voters.is_started_alone = true;
        self.raise_restore_policy(RestorePolicy::Proceed);
        self.recheck_bootstrap();
        self.reply(command_id, Reply::Done);
    }
}
