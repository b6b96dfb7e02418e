//! A node that names a place in the stream of a dead process has every change up to there. Others rely on it: they compare only
//! with a node that names a later place than their own.

use castor_proto::delta::Entry;

use super::{Invariant, Verdict};
use crate::ledger::Ledger;
use crate::world::{Node, World};

/// How many changes before a place are looked at. Nodes differ in the last ones.
const LATEST: usize = 16;

pub(super) struct Places;

impl Invariant for Places {
    fn name(&self) -> &'static str {
        "places"
    }

    fn looks(&mut self, world: &World, ledger: &Ledger) -> Verdict {
        // Each node deletes a short-lived session at a moment of its own.
        let lasts = |change: &Entry| {
            let mut sessions = ledger.sessions.iter();
            sessions.any(|session| session.key == change.key && session.lasts)
        };
        for (i, node) in world.running() {
            for (origin, place) in node.engine.position().vector {
                let dead = world.life_of(&origin).filter(|life| !world.runs(*life));
                let Some(stream) = dead.and_then(|life| world.streams.get(&life)) else {
                    continue;
                };
                let mut latest = stream.range(..=place).rev().take(LATEST);
                if let Some((seq, _)) = latest.find(|(_, it)| !has(node, it) && lasts(it)) {
                    let name = origin.node;
                    return Err(format!(
                        "node {i} names place {place} in the stream of {name}, and lacks change {seq}"
                    ));
                }
            }
        }
        Ok(())
    }
}

fn has(node: &Node, change: &Entry) -> bool {
    let held = node.store.entry(&change.key);
    held.is_some_and(|mut held| !held.join(change).changed)
}
