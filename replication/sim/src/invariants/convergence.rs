//! After all faults have ended, all nodes become ready in time, hold the same tickets, report the
//! correct wall time, and have digests that match their stores.

use castor_proto::delta::Entry;

use super::{Invariant, InvariantResult};
use crate::ledger::Ledger;
use crate::world::{SimNode, World};

/// Nodes delete expired tickets at different times, so tickets this close to their expiry are
/// ignored.
const EXPIRY_MARGIN_MS: u64 = 10_000;

const MAX_WALL_ERROR_MS: u64 = 2_500;

pub(super) struct Convergence;

/// Whether all nodes are ready and agree on all long-lived tickets.
pub(crate) fn has_healed(world: &World, ledger: &Ledger) -> bool {
    let now = world.ticket_time();
    let is_long_lived = |entry: &Entry| {
        let session = ledger.sessions.iter().find(|s| s.key == entry.key);
        entry.hard_expiry > now + EXPIRY_MARGIN_MS
            && session.is_none_or(|session| !session.idles_out)
    };
    world.running().count() == world.size()
        && world.running().all(|(_, node)| node.engine.is_ready())
        && world.agree_on(is_long_lived)
        && find_wall_time_error(world).is_none()
}

/// Returns a node whose wall time is wrong, with the error in milliseconds.
fn find_wall_time_error(world: &World) -> Option<(usize, i64)> {
    let skew = |(i, node): (usize, &SimNode)| {
        let reported = node
            .store
            .to_wall_time(node.store.ticket_time(world.mono(i)));
        (i, reported.signed_millis_since(world.true_time()))
    };
    let is_excessive = |(_, skew): &(usize, i64)| skew.unsigned_abs() > MAX_WALL_ERROR_MS;
    world.running().map(skew).find(is_excessive)
}

impl Invariant for Convergence {
    fn name(&self) -> &'static str {
        "convergence"
    }

    fn on_healed(&mut self, world: &World, ledger: &Ledger) -> InvariantResult {
        for (i, node) in world.running() {
            if !node.engine.is_ready() {
                let phase = node.engine.phase();
                return Err(format!(
                    "node {i} is not ready when everything has healed: {phase:?}"
                ));
            }
            if !node.engine.verify_digests() {
                return Err(format!("the digests of node {i} do not match its store"));
            }
        }
        if let Some((i, skew)) = find_wall_time_error(world) {
            return Err(format!(
                "node {i} reports a wall time that is off by {skew} ms"
            ));
        }
        if !has_healed(world, ledger) {
            return Err(format!(
                "the nodes do not agree: {}",
                world.describe_differences()
            ));
        }
        Ok(())
    }
}
