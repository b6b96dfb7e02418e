//! A node that names a place in the stream of a dead process has every change up to there. Others rely on it: they compare only
//! with a node that names a later place than their own.

use castor_proto::delta::Entry;

use super::{Invariant, InvariantResult};
use crate::ledger::Ledger;
use crate::world::{SimNode, World};

/// How many changes before a place are looked at. Nodes differ in the last ones.
const CHECKED_DELTAS: usize = 16;

pub(super) struct ReportedPositions;

impl Invariant for ReportedPositions {
    fn name(&self) -> &'static str {
        "places"
    }

    fn on_tick(&mut self, world: &World, ledger: &Ledger) -> InvariantResult {
        // Each node deletes a short-lived session at a moment of its own.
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
                        "node {i} names place {position} in the stream of {name}, and lacks change {seq}"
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
