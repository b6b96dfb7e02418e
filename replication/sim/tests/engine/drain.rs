//! Tests draining (rule 21).

use castor_engine::{Command, EngineEvent};
use castor_proto::message::Phase;
use castor_sim::world::{MS, World, is_valid};

#[test]
fn rolling_restart_with_drain_loses_no_ticket() {
    let mut world = World::new(3, 5);
    let session = world.log_in(0);
    let mut refused = 0;
    for node in 0..3 {
        let others: Vec<usize> = (0..3).filter(|i| *i != node).collect();
        let before = world.issue(node, session);
        let number = world.command(node, Command::Drain);
        world.wait_for_reply(number);
        // The others go on issuing and using tickets while the node drains.
        let drained = |w: &World| {
            w.node(node)
                .events
                .iter()
                .any(|e| matches!(e, EngineEvent::Drained))
        };
        refused += usize::from(!is_valid(&world.claim(others[0], &before.id, 1)));
        while !drained(&world) {
            world.run_for(200 * MS);
            let ticket = world.issue(others[0], session);
            assert!(world.node(node).engine.phase() == Phase::Draining);
            refused += usize::from(!is_valid(&world.claim(others[1], &ticket.id, 2)));
        }
        world.crash(node);
        world.run_for(2_000 * MS);
        world.start(node);
        world.run_until("the restarted node is ready", |w| w.is_ready(node));
        world.run_for(1_000 * MS);
    }
    assert_eq!(refused, 0);
}

#[test]
fn drain_waits_until_outstanding_tickets_expire() {
    let mut world = World::new(3, 5);
    let session = world.log_in(0);
    world.issue(0, session);
    let started = world.now;
    let number = world.command(0, Command::Drain);
    world.wait_for_reply(number);
    world.run_until("drained", |w| {
        w.node(0)
            .events
            .iter()
            .any(|e| matches!(e, EngineEvent::Drained))
    });
    let elapsed = world.now - started;
    assert!(
        (9_000 * MS..13_000 * MS).contains(&elapsed),
        "{elapsed}: expected about one service ticket lifetime"
    );
}

#[test]
fn resume_makes_a_draining_node_ready() {
    let mut world = World::new(3, 5);
    let number = world.command(0, Command::Drain);
    world.wait_for_reply(number);
    assert_eq!(world.node(0).engine.phase(), Phase::Draining);
    let number = world.command(0, Command::Resume);
    world.wait_for_reply(number);
    assert!(world.is_ready(0));
}
