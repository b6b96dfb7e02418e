//! A node in a minority is the reverse proxy's last resort, and every node of a whole cluster is preferred (rule 39). A
//! node that expects a cluster, or was refused by one, does not become ready alone (rule 40).

use castor_engine::Event;

use super::{Invariant, Verdict};
use crate::ledger::Ledger;
use crate::world::{MS, World};

/// By then a node has noticed every change of the network. Late messages may take some seconds.
const SETTLED: u64 = 8_000 * MS;

pub(super) struct LastResort;

impl Invariant for LastResort {
    fn name(&self) -> &'static str {
        "last_resort"
    }

    fn reported(&mut self, world: &World, _: &Ledger, i: usize, event: &Event) -> Verdict {
        let must_wait = (world.expects_all || world.silent_seeds_refuse) && world.size() > 1;
        match event {
            Event::Bootstrapped(_) if must_wait && world.count_met(i) == 0 => {
                Err(format!("node {i} is ready, and has met no other node"))
            }
            _ => Ok(()),
        }
    }

    fn looks(&mut self, world: &World, _: &Ledger) -> Verdict {
        let size = world.size();
        for (i, node) in world.running() {
            if !world.is_ready(i) || world.unchanged_for(i) < SETTLED {
                continue;
            }
            let heard = world.running().filter(|(j, _)| world.linked(*j, i));
            let is_whole = (0..size).all(|j| j == i || world.quiet_between(i, j) >= SETTLED);
            let primary = node.engine.status().reachability.primary;
            if primary && 2 * heard.count() < size {
                return Err(format!("node {i} is in a minority, and is preferred"));
            }
            if !primary && is_whole && world.votes.is_none() {
                return Err(format!("node {i} reaches all nodes, and is not preferred"));
            }
        }
        Ok(())
    }
}
