//! When all faults have ended, all nodes become ready within the time for healing, have the same tickets and
//! tell the right time, and their maintained digests match their stores.

use castor_proto::delta::Entry;

use super::{Invariant, Verdict};
use crate::ledger::Ledger;
use crate::world::{Node, World};

/// Each node deletes a ticket at a moment of its own, so tickets that end within this time are ignored,
/// milliseconds.
const ENDS_MS: u64 = 10_000;

/// How wrong the date that a node tells may be, milliseconds.
const DATE_OFF_MS: u64 = 2_500;

pub(super) struct Convergence;

/// Whether all nodes are ready and agree on all long-lived tickets.
pub(crate) fn has_healed(world: &World, ledger: &Ledger) -> bool {
    let now = world.ticket_time();
    let lasting = |entry: &Entry| {
        let session = ledger.sessions.iter().find(|s| s.key == entry.key);
        entry.hard_expiry > now + ENDS_MS && session.is_none_or(|session| !session.idles)
    };
    world.running().count() == world.size()
        && world.running().all(|(_, node)| node.engine.is_ready())
        && world.agree(lasting)
        && wrong_date(world).is_none()
}

/// A node that tells applications a wrong time, and the difference.
fn wrong_date(world: &World) -> Option<(usize, i64)> {
    let off = |(i, node): (usize, &Node)| {
        let told = node.store.date(node.store.ticket_time(world.mono(i)));
        (i, told as i64 - world.true_time() as i64)
    };
    let wrong = |(_, off): &(usize, i64)| off.unsigned_abs() > DATE_OFF_MS;
    world.running().map(off).find(wrong)
}

impl Invariant for Convergence {
    fn name(&self) -> &'static str {
        "convergence"
    }

    fn healed(&mut self, world: &World, ledger: &Ledger) -> Verdict {
        for (i, node) in world.running() {
            if !node.engine.is_ready() {
                let phase = node.engine.phase();
                return Err(format!(
                    "node {i} is not ready when everything has healed: {phase:?}"
                ));
            }
            if !node.engine.digests_are_true() {
                return Err(format!(
                    "the digests of node {i} are not those of what it holds"
                ));
            }
        }
        if let Some((i, off)) = wrong_date(world) {
            return Err(format!("node {i} tells a time that is wrong by {off} ms"));
        }
        if !has_healed(world, ledger) {
            return Err(format!("the nodes do not agree: {}", world.difference()));
        }
        Ok(())
    }
}
