//! A node in a minority is the reverse proxy's last resort, and every node of a fully connected
//! cluster is preferred (rule 39). A node that expects a cluster, or was refused by one, does not
//! become ready alone (rule 40).

use castor_engine::EngineEvent;

use super::{Invariant, InvariantResult};
use crate::ledger::Ledger;
use crate::world::{MS, World};

/// By then a node has noticed every change of the network. Late messages may take some seconds.
const SETTLE_TIME: u64 = 8_000 * MS;

pub(super) struct LastResort;

impl Invariant for LastResort {
    fn name(&self) -> &'static str {
        "last_resort"
    }

    fn on_event(
        &mut self,
        world: &World,
        _: &Ledger,
        i: usize,
        event: &EngineEvent,
    ) -> InvariantResult {
        let must_wait = (world.expects_all || world.silent_seeds_refuse) && world.size() > 1;
        match event {
            EngineEvent::Bootstrapped(_) if must_wait && world.count_reached(i) == 0 => Err(
                format!("node {i} became ready without reaching any other node"),
            ),
            _ => Ok(()),
        }
    }

    fn on_tick(&mut self, world: &World, _: &Ledger) -> InvariantResult {
        let size = world.size();
        for (i, node) in world.running() {
            if !world.is_ready(i) || world.unchanged_for(i) < SETTLE_TIME {
                continue;
            }
            let reached = world.running().filter(|(j, _)| world.linked(*j, i));
            let reaches_all = (0..size).all(|j| j == i || world.quiet_between(i, j) >= SETTLE_TIME);
            let primary = node.engine.status().reachability.primary;
            if primary && 2 * reached.count() < size {
                return Err(format!("node {i} is in a minority, but is preferred"));
            }
            if !primary && reaches_all && world.vote_network.is_none() {
                return Err(format!("node {i} reaches all nodes, but is not preferred"));
            }
        }
        Ok(())
    }
}
