//! A restore on a node whose memory limit is too low.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use castor_engine::StartBlocked;
use castor_sim::world::World;

use super::{A, SECOND, crash_all, is_live, start};

#[test]
fn node_without_enough_memory_keeps_its_journal_and_delays_no_peer() {
    for size in [1, 3] {
        let is_small = Arc::new(AtomicBool::new(false));
        let limit = Arc::clone(&is_small);
        let mut world = World::empty(size, 1, move |config| {
            if limit.load(Relaxed) && config.me.node == World::name(A) {
                config.max_bytes = 20_000;
            }
        });
        for disk in &mut world.disks {
            disk.keeps_journal = true;
        }
        start(&mut world, 0..size);
        let sessions: Vec<_> = (0..300).map(|_| world.log_in(A)).collect();
        world.run_for(SECOND);
        crash_all(&mut world);

        is_small.store(true, Relaxed);
        (0..size).for_each(|node| world.start(node));
        world.run_for(10 * SECOND);
        assert!((1..size).all(|node| world.is_ready(node)));
        world.run_for(70 * SECOND);
        let blocked = world.node(A).engine.status().bootstrap.blocked;
        assert_eq!(blocked, Some(StartBlocked::Memory));

        is_small.store(false, Relaxed);
        world.crash(A);
        start(&mut world, [A]);
        assert!(sessions.iter().all(|session| is_live(&world, A, *session)));
    }
}
