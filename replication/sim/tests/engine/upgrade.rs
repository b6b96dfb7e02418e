//! Tests that fields added by a newer release survive on older nodes, and are written only after
//! the upgrade is finished.

use std::sync::Arc;

use castor_engine::{Command, CreateTicketError, Reply, TicketLiveness, TicketStore, UpgradeState};
use castor_proto::fields::{ExtensionField, FieldError, Fields};
use castor_proto::ids::NodeName;
use castor_proto::ticket::TicketKey;
use castor_proto::version::WireVersion::{V2, V3};
use castor_sim::world::{DIGEST_KEY, MS, World};

const SECOND: u64 = 1_000 * MS;
const NEW_FIELD: u16 = 900;

fn session_with_field(essential: bool) -> Command {
    let field = ExtensionField {
        number: NEW_FIELD,
        essential,
        content: b"new".to_vec(),
    };
    let mut command = World::new_session("ada", 28_800_000, 0);
    if let Command::Create(session) = &mut command {
        session.fields = Fields::new(vec![field]).unwrap();
    }
    command
}

fn create(
    world: &mut World,
    node: usize,
    command: Command,
) -> Result<TicketKey, CreateTicketError> {
    let command_id = world.command(node, command);
    match world.wait_for_reply(command_id) {
        Reply::Created(created) => created.map(|created| created.body.key()),
        other => panic!("{other:?}"),
    }
}

fn finish_upgrade(world: &mut World, node: usize) -> Vec<NodeName> {
    let command_id = world.command(node, Command::FinishUpgrade);
    match world.wait_for_reply(command_id) {
        Reply::Upgrade { behind } => behind,
        other => panic!("{other:?}"),
    }
}

fn upgrade_states(world: &World) -> Vec<UpgradeState> {
    world
        .running()
        .map(|(_, node)| node.store.upgrade())
        .collect()
}

#[test]
fn new_fields_are_refused_until_the_upgrade_is_finished() {
    let mut world = World::empty(3, 1, |_| {});
    world.wire[2] = V2;
    (0..3).for_each(|i| world.start(i));
    world.run_until("all are ready", |w| (0..3).all(|i| w.is_ready(i)));
    world.run_for(SECOND);
    assert_eq!(upgrade_states(&world), [UpgradeState::Open; 3]);
    let too_early = Err(CreateTicketError::Field(FieldError::TooEarly));
    assert_eq!(create(&mut world, 0, session_with_field(false)), too_early);
    assert_eq!(finish_upgrade(&mut world, 0), [World::name(2)]);
    // Upgrade the last node. Rollback stays possible, even after another restart.
    for (node, wire) in [(2, V3), (0, V3)] {
        world.wire[node] = wire;
        world.crash(node);
        world.run_for(2 * SECOND);
        world.start(node);
        world.run_until("the restarted node is ready", |w| w.is_ready(node));
        world.run_for(2 * SECOND);
        assert_eq!(upgrade_states(&world), [UpgradeState::Open; 3]);
        assert_eq!(
            create(&mut world, node, session_with_field(false)),
            too_early
        );
    }
    assert!(finish_upgrade(&mut world, 1).is_empty());
    world.run_for(SECOND);
    assert_eq!(upgrade_states(&world), [UpgradeState::Finished; 3]);
    let session = create(&mut world, 0, session_with_field(false)).unwrap();
    assert!(world.node(1).store.find(&session).is_some());
}

/// A node cannot know which release runs on the other side of a partition.
#[test]
fn upgrade_cannot_finish_before_all_nodes_are_known() {
    let mut world = World::empty(3, 1, |_| {});
    for node in 0..2 {
        world.start(node);
        world.run_until("the node is ready", |w| w.is_ready(node));
        world.run_for(SECOND);
        assert_eq!(finish_upgrade(&mut world, node), [World::name(node)]);
    }
    world.start(2);
    world.run_until("the last node is ready", |w| w.is_ready(2));
    world.run_for(SECOND);
    assert!(finish_upgrade(&mut world, 0).is_empty());
}

#[test]
fn field_known_to_one_node_survives_a_rolling_restart() {
    let mut world = World::new(3, 1);
    let upgraded_store = || Arc::new(TicketStore::new(DIGEST_KEY).with_fields(&[NEW_FIELD]));
    world.crash(0);
    world.run_for(3 * SECOND);
    world.start_with_store(0, upgraded_store());
    world.run_until("the restarted node is ready", |w| w.is_ready(0));
    let optional = create(&mut world, 0, session_with_field(false)).unwrap();
    let essential = create(&mut world, 0, session_with_field(true)).unwrap();
    let unknown = create(&mut world, 1, session_with_field(true));
    assert_eq!(
        unknown,
        Err(CreateTicketError::Field(FieldError::NotUnderstood))
    );
    for node in [1, 2, 0] {
        world.crash(node);
        world.run_for(3 * SECOND);
        if node == 0 {
            world.start_with_store(0, upgraded_store());
        } else {
            world.start(node);
        }
        world.run_until("the restarted node is ready", |w| w.is_ready(node));
    }
    world.run_until("all nodes converge", World::converged);
    for (i, node) in world.running() {
        let now = node.store.ticket_time(world.mono(i));
        for (session, on_old_nodes) in [
            (optional, TicketLiveness::Live),
            (essential, TicketLiveness::Unsupported),
        ] {
            let ticket = node.store.find(&session).unwrap();
            assert_eq!(ticket.body.fields.get(NEW_FIELD), Some(&b"new"[..]));
            let expected = if i == 0 {
                TicketLiveness::Live
            } else {
                on_old_nodes
            };
            assert_eq!(ticket.liveness(now), expected, "node {i}");
        }
    }
}
