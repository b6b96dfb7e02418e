//! The session journal (rules J1 to J14).

mod counterexamples;
pub(crate) mod late;
mod memory;
mod restore;

use castor_engine::{RestoreStatus, TicketLiveness};
use castor_proto::ticket::TicketKey;
use castor_sim::world::{MS, World};

const SECOND: u64 = 1_000 * MS;

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

/// Returns a ready cluster, and a session that is on every disk.
fn start_cluster(size: usize) -> (World, TicketKey) {
    let mut world = World::empty(size, 1, |config| config.restore_wait = 10 * SECOND);
    for disk in &mut world.disks {
        disk.keeps_journal = true;
    }
    start(&mut world, 0..size);
    let session = world.log_in(A);
    world.run_for(SECOND);
    (world, session)
}

fn start(world: &mut World, nodes: impl IntoIterator<Item = usize>) {
    nodes.into_iter().for_each(|node| world.start(node));
    wait_until_ready(world);
}

fn wait_until_ready(world: &mut World) {
    world.run_until("the nodes are ready", |w| {
        w.running().all(|(i, _)| w.is_ready(i))
    });
}

/// Crashes a node, and lets the others remove it from their rosters.
fn lose(world: &mut World, node: usize) {
    world.crash(node);
    world.run_for(4 * SECOND);
}

fn crash_all(world: &mut World) {
    (0..world.size()).for_each(|node| world.crash(node));
    world.run_for(SECOND);
}

fn is_live(world: &World, node: usize, session: TicketKey) -> bool {
    let ticket = world.node(node).store.find(&session);
    ticket.is_some_and(|ticket| ticket.liveness(world.ticket_time()) == TicketLiveness::Live)
}

fn restore_status(world: &World, node: usize) -> Option<RestoreStatus> {
    world.node(node).engine.journal_status()?.restore
}
