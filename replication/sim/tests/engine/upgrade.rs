//! Two releases in one cluster: what the newer one adds survives an upgrade and the way back, and is written
//! only when no node needs the older one.

use std::sync::Arc;

use castor_engine::{Command, Denied, Liveness, Reply, Store, Upgrade};
use castor_proto::fields::{Field, FieldError, Fields};
use castor_proto::ids::NodeName;
use castor_proto::ticket::TicketKey;
use castor_proto::version::WireVersion::{V2, V3};
use castor_sim::world::{DIGEST_KEY, MS, World};

const SECOND: u64 = 1_000 * MS;
const NEW: u16 = 900;

fn with_field(essential: bool) -> Command {
    let field = Field {
        number: NEW,
        essential,
        content: b"new".to_vec(),
    };
    let mut command = World::new_session("ada", 28_800_000, 0);
    if let Command::Create(session) = &mut command {
        session.fields = Fields::new(vec![field]).unwrap();
    }
    command
}

fn create(world: &mut World, node: usize, command: Command) -> Result<TicketKey, Denied> {
    let number = world.command(node, command);
    match world.answer(number) {
        Reply::Created(created) => created.map(|created| created.body.key()),
        other => panic!("{other:?}"),
    }
}

fn finish(world: &mut World, node: usize) -> Vec<NodeName> {
    let number = world.command(node, Command::FinishUpgrade);
    match world.answer(number) {
        Reply::Upgrade { behind } => behind,
        other => panic!("{other:?}"),
    }
}

fn stands(world: &World) -> Vec<Upgrade> {
    world
        .running()
        .map(|(_, node)| node.store.upgrade())
        .collect()
}

#[test]
fn nothing_new_is_written_until_an_operator_has_finished_the_upgrade() {
    let mut world = World::empty(3, 1, |_| {});
    world.wire[2] = V2;
    (0..3).for_each(|i| world.start(i));
    world.until("all are ready", |w| (0..3).all(|i| w.is_ready(i)));
    world.run_for(SECOND);
    assert_eq!(stands(&world), [Upgrade::Open; 3]);
    let early = Err(Denied::Field(FieldError::TooEarly));
    assert_eq!(create(&mut world, 0, with_field(false)), early);
    assert_eq!(finish(&mut world, 0), [World::name(2)]);
    // The last node is upgraded. The way back stays open, also for a node that starts again.
    for (node, wire) in [(2, V3), (0, V3)] {
        world.wire[node] = wire;
        world.crash(node);
        world.run_for(2 * SECOND);
        world.start(node);
        world.until("it is back", |w| w.is_ready(node));
        world.run_for(2 * SECOND);
        assert_eq!(stands(&world), [Upgrade::Open; 3]);
        assert_eq!(create(&mut world, node, with_field(false)), early);
    }
    assert!(finish(&mut world, 1).is_empty());
    world.run_for(SECOND);
    assert_eq!(stands(&world), [Upgrade::Finished; 3]);
    let session = create(&mut world, 0, with_field(false)).unwrap();
    assert!(world.node(1).store.find(&session).is_some());
}

/// It cannot know which release runs on the far side of a cut.
#[test]
fn a_node_that_has_not_met_all_the_others_does_not_finish_the_upgrade() {
    let mut world = World::empty(3, 1, |_| {});
    for node in 0..2 {
        world.start(node);
        world.until("it serves", |w| w.is_ready(node));
        world.run_for(SECOND);
        assert_eq!(finish(&mut world, node), [World::name(node)]);
    }
    world.start(2);
    world.until("all have met", |w| w.is_ready(2));
    world.run_for(SECOND);
    assert!(finish(&mut world, 0).is_empty());
}

#[test]
fn a_field_that_only_one_node_knows_lives_through_a_rolling_restart() {
    let mut world = World::new(3, 1);
    let knows = || Arc::new(Store::new(DIGEST_KEY).with_fields(&[NEW]));
    world.crash(0);
    world.run_for(3 * SECOND);
    world.start_in(0, knows());
    world.until("it is back", |w| w.is_ready(0));
    let optional = create(&mut world, 0, with_field(false)).unwrap();
    let essential = create(&mut world, 0, with_field(true)).unwrap();
    let unknown = create(&mut world, 1, with_field(true));
    assert_eq!(unknown, Err(Denied::Field(FieldError::NotUnderstood)));
    for node in [1, 2, 0] {
        world.crash(node);
        world.run_for(3 * SECOND);
        if node == 0 {
            world.start_in(0, knows());
        } else {
            world.start(node);
        }
        world.until("it is back", |w| w.is_ready(node));
    }
    world.until("all are equal", World::converged);
    for (i, node) in world.running() {
        let own = node.store.ticket_time(world.mono(i));
        for (session, elsewhere) in [(optional, Liveness::Live), (essential, Liveness::Foreign)] {
            let ticket = node.store.find(&session).unwrap();
            assert_eq!(ticket.body.fields.get(NEW), Some(&b"new"[..]));
            let expected = if i == 0 { Liveness::Live } else { elsewhere };
            assert_eq!(ticket.liveness(own), expected, "node {i}");
        }
    }
}
