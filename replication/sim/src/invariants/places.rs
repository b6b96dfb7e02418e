//! A node that reports a position in the stream of a dead process has every delta up to it. Its
//! peers rely on this, because they compare only with a node that is ahead of them.

use castor_proto::delta::Entry;

use super::{Invariant, InvariantResult};
use crate::ledger::Ledger;
use crate::world::{SimNode, World};

/// The number of deltas before a position that are checked. Nodes differ only in the last few.
const CHECKED_DELTAS: usize = 16;

pub(super) struct ReportedPositions;

impl Invariant for ReportedPositions {
    fn name(&self) -> &'static str {
        "places"
    }

    fn on_tick(&mut self, world: &World, ledger: &Ledger) -> InvariantResult {
        // Nodes delete short-lived sessions at different times.
        let is_long_lived = |delta: &Entry| {
            let mut sessions = ledger.sessions.iter();
            sessions.any(|session| session.key == delta.key && session.long_lived)
        };
        for (i, node) in world.running() {
            for (origin, position) in node.engine.position().vector {
                let dead = world
                    .process_of(&origin)
                    .filter(|process| !world.is_running(*process));
                let Some(stream) = dead.and_then(|process| world.streams.get(&process)) else {
                    continue;
                };
                let mut latest = stream.range(..=position).rev().take(CHECKED_DELTAS);
                if let Some((seq, _)) =
                    latest.find(|(_, delta)| !has_applied(node, delta) && is_long_lived(delta))
                {
                    let name = origin.node;
                    return Err(format!(
                        "node {i} reports position {position} in the stream of {name}, but lacks delta {seq}"
                    ));
                }
            }
        }
        Ok(())
    }
}

fn has_applied(node: &SimNode, delta: &Entry) -> bool {
    let stored = node.store.entry(&delta.key);
    stored.is_some_and(|mut stored| !stored.join(delta).changed)
}
