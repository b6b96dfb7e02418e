//! Within one process, last uses, tombstones and stream positions never go back. No process is
//! fenced, since the simulation never rolls back its state.

use std::collections::BTreeMap;

use castor_engine::EngineEvent;
use castor_proto::delta::Entry;
use castor_proto::ids::Member;
use castor_proto::ticket::TicketKey;

use super::{Invariant, InvariantResult};
use crate::ledger::Ledger;
use crate::world::{ProcessId, SimNode, World};

/// How many sessions are checked each second: the newest ones.
const CHECKED_SESSIONS: usize = 24;

/// The last known state of one process.
#[derive(Default)]
struct ProcessSnapshot {
    head: u64,
    applied: BTreeMap<Member, u64>,
    entries: BTreeMap<TicketKey, Entry>,
}

#[derive(Default)]
pub(super) struct Monotonicity {
    snapshots: BTreeMap<ProcessId, ProcessSnapshot>,
}

impl Monotonicity {
    fn check_node(
        &mut self,
        world: &World,
        i: usize,
        node: &SimNode,
        ledger: &Ledger,
    ) -> InvariantResult {
        let last = self.snapshots.entry(node.process).or_default();
        let status = node.engine.status();
        if status.head < last.head {
            return Err(format!(
                "node {i}'s own stream went back to {}",
                status.head
            ));
        }
        last.head = status.head;
        for peer in status.peers {
            let Some(member) = peer.member else { continue };
            let before = last.applied.insert(member.clone(), peer.applied);
            // A peer that was forgotten and met again starts from the beginning.
            if before.is_some_and(|before| peer.applied < before && peer.applied > 0) {
                return Err(format!("node {i} went back in the stream of {member:?}"));
            }
        }
        let time = node.store.ticket_time(world.mono(i));
        for session in ledger.sessions.iter().rev().take(CHECKED_SESSIONS) {
            let current = node.store.entry(&session.key);
            let before = last.entries.remove(&session.key);
            if let Some(before) = before {
                let expires_soon = before.hard_expiry <= time + 1_000;
                if !expires_soon && session.long_lived {
                    check_monotonic(&before, current.as_ref())
                        .map_err(|reason| format!("node {i}: {reason}"))?;
                }
            }
            if let Some(current) = current {
                last.entries.insert(session.key, current);
            }
        }
        Ok(())
    }
}

/// Checks that `current` includes everything in `before`.
fn check_monotonic(before: &Entry, current: Option<&Entry>) -> InvariantResult {
    let Some(current) = current else {
        return Err("an entry was deleted before it expired".into());
    };
    let mut joined = current.clone();
    if joined.join(before).changed {
        return Err(format!("an entry went back from {before:?} to {current:?}"));
    }
    Ok(())
}

impl Invariant for Monotonicity {
    fn name(&self) -> &'static str {
        "stamps"
    }

    fn on_event(
        &mut self,
        _: &World,
        _: &Ledger,
        node: usize,
        event: &EngineEvent,
    ) -> InvariantResult {
        match event {
            EngineEvent::Fenced => Err(format!(
                "node {node} was fenced, although its state was never rolled back"
            )),
            _ => Ok(()),
        }
    }

    fn on_tick(&mut self, world: &World, ledger: &Ledger) -> InvariantResult {
        self.snapshots
            .retain(|process, _| world.is_running(*process));
        for (i, node) in world.running() {
            self.check_node(world, i, node, ledger)?;
        }
        Ok(())
    }
}
