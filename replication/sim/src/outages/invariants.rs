//! Checks that no node serves a session that has ended.

use std::collections::BTreeSet;

use castor_engine::TicketLiveness;
use castor_proto::ticket::TicketKey;

use super::clients::{Revocation, SessionRecord};
use super::{Flow, OutageRun, SECOND};
use crate::world::{MS, ProcessId, SimNode, World};

/// The invariants that only this profile has. `docs/internals/testing.md` describes them.
pub(crate) const NAMES: [&str; 6] = [
    "complete_revocation",
    "durable_revocation",
    "true_expiry",
    "survives_crash",
    "becomes_ready",
    "no_disk_wait",
];

/// The engine's tolerance for clocks.
pub(super) const TOLERANCE: u64 = 2 * SECOND;

/// After a partition, the rosters on disk name all processes again within this time.
const REJOIN_TIME: u64 = 5 * SECOND;

/// Tracks when two journals may be restorable without each other. Only a complete revocation is
/// safe from that.
#[derive(Default)]
pub(super) struct Exposure {
    /// Such journals may have the sessions that were created before this time.
    pub(super) until: u64,
    /// When nodes last served with different ticket times. Rule 10 then moves the expiry of the
    /// sessions on one side, with or without a journal.
    pub(super) clocks_differed_at: u64,
    pub(super) is_partitioned: bool,
    /// The processes that have not served since their pause. So far it is like a crash.
    pub(super) paused: BTreeSet<ProcessId>,
    /// Whether all nodes have crashed together, so that none restores without the others.
    pub(super) all_name_each_other: bool,
    /// When an operator last accepted that the revocations of older sessions may be undone.
    pub(super) approved_at: u64,
}

pub(super) fn is_live(world: &World, node: usize, key: &TicketKey) -> bool {
    let store = &world.node(node).store;
    let now = store.ticket_time(world.mono(node));
    !store.is_destroyed(key)
        && store
            .find(key)
            .is_some_and(|ticket| ticket.liveness(now) == TicketLiveness::Live)
}

/// Returns whether a running node's disk can neither record a newcomer nor drop the journal.
fn has_unrecorded_process(world: &World, node: usize) -> bool {
    let disk = &world.disks[node];
    let Some(header) = disk.header().filter(|_| disk.is_stuck()) else {
        return false;
    };
    let is_named = |process: &SimNode| {
        header.contents.as_ref().is_some_and(|contents| {
            contents.writer == process.member.incarnation
                || contents.roster.contains(&process.member)
        })
    };
    !world.running().all(|(_, process)| is_named(process))
}

impl OutageRun {
    pub(super) fn update_exposure(&mut self) {
        let (world, exposure) = (&self.world, &mut self.exposure);
        if self
            .serving
            .iter()
            .flatten()
            .any(|process| exposure.paused.remove(process))
            || exposure.is_partitioned
            || world
                .running()
                .any(|(i, _)| has_unrecorded_process(world, i))
        {
            exposure.until = world.now + REJOIN_TIME;
        }
        let serving = (0..world.size()).filter(|i| self.serving[*i].is_some());
        let times = serving.map(|i| world.node(i).store.ticket_time(world.mono(i)));
        if times.clone().max() > times.min().map(|earliest| earliest + TOLERANCE / MS) {
            exposure.clocks_differed_at = world.now;
        }
    }

    pub(super) fn check_sessions(&mut self) -> Flow {
        let serving = self.serving_nodes();
        for index in 0..self.clients.sessions.len() {
            let world = &self.world;
            let key = self.clients.sessions[index].key;
            if let Some((invariant, reason)) = self.find_end(&self.clients.sessions[index])
                && let Some(node) = serving.iter().find(|node| is_live(world, **node, &key))
            {
                self.report(
                    invariant,
                    format!("node {node} serves {key:?} after {reason}"),
                )?;
            }
        }
        Flow::Continue(())
    }

    /// Returns the invariant that forbids serving a session, with the reason.
    fn find_end(&self, session: &SessionRecord) -> Option<(&'static str, &'static str)> {
        let is_expired = self.world.now > session.expires_at + TOLERANCE
            && session.created_at > self.exposure.clocks_differed_at;
        match session.revocation {
            _ if session.created_at < self.exposure.approved_at => None,
            Revocation::Complete => Some(("complete_revocation", "a complete revocation")),
            _ if is_expired => Some(("true_expiry", "its expiry")),
            _ if session.created_at < self.exposure.until => None,
            Revocation::Durable => {
                Some(("durable_revocation", "a revocation that was not volatile"))
            }
            _ => None,
        }
    }
}
