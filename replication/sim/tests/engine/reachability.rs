//! Tests connectivity, the choice of primary nodes, and when a node may start alone (rules 38 to
//! 40).

use castor_engine::{
    Command, Connectivity, CreateTicketError, Input, Reachability, Reply, SeedStatus, StartBlocked,
};
use castor_proto::ticket::TicketKey;
use castor_sim::world::{MS, World};

const DETECTION_TIME: u64 = 5_000 * MS;

fn reachability(world: &World, i: usize) -> Reachability {
    world.node(i).engine.status().reachability
}

fn primary_nodes(world: &World) -> Vec<usize> {
    let running = world.running().map(|(i, _)| i);
    running
        .filter(|i| reachability(world, *i).primary)
        .collect()
}

fn absent_count(world: &mut World, i: usize) -> usize {
    let find = Command::Find {
        key: TicketKey([7; 16]),
        wait_for_all: false,
    };
    let command_id = world.command(i, find);
    match world.wait_for_reply(command_id) {
        Reply::Found { absent, .. } => absent,
        other => panic!("{other:?}"),
    }
}

fn start_blocker(world: &World, i: usize) -> Option<StartBlocked> {
    world.node(i).engine.status().bootstrap.blocked
}

#[test]
fn isolated_node_serves_but_is_not_primary() {
    let mut world = World::new(3, 1);
    assert_eq!(primary_nodes(&world), [0, 1, 2]);
    world.cut(2, 0);
    world.cut(2, 1);
    world.run_for(2_000 * MS);
    assert_eq!(primary_nodes(&world), [0, 1]);
    let states = [0, 2].map(|i| reachability(&world, i).connectivity);
    assert_eq!(states, [Connectivity::Majority, Connectivity::Isolated]);
    world.log_in(2);
    world.heal();
    world.run_for(DETECTION_TIME);
    assert_eq!(primary_nodes(&world), [0, 1, 2]);
    assert_eq!(reachability(&world, 2).connectivity, Connectivity::Complete);
}

#[test]
fn one_end_of_a_cut_link_stops_being_primary() {
    for (a, b, expected) in [(0, 2, [0, 1]), (0, 1, [0, 2]), (1, 2, [0, 1])] {
        let mut world = World::new(3, 1);
        world.cut(a, b);
        world.run_for(DETECTION_TIME);
        assert_eq!(primary_nodes(&world), expected, "{a} and {b}");
    }
}

#[test]
fn only_the_node_with_several_cut_links_stops_being_primary() {
    let mut world = World::new(5, 1);
    world.cut(0, 1);
    world.cut(0, 2);
    world.run_for(DETECTION_TIME);
    assert_eq!(primary_nodes(&world), [1, 2, 3, 4]);
}

#[test]
fn half_with_the_voter_quorum_stays_primary() {
    let mut world = World::empty(4, 1, |_| {});
    world.voters.fill((0..3).map(World::name).collect());
    (0..4).for_each(|i| world.start(i));
    world.run_for(DETECTION_TIME);
    for (a, b) in [(0, 1), (0, 2), (3, 1), (3, 2)] {
        world.cut(a, b);
    }
    world.run_for(DETECTION_TIME);
    assert_eq!(primary_nodes(&world), [1, 2]);
}

#[test]
fn missing_member_is_counted_until_removed() {
    let mut world = World::new(3, 1);
    assert_eq!(absent_count(&mut world, 0), 0);
    let session = world.log_in(0);
    world.crash(2);
    world.run_for(60_000 * MS);
    assert_eq!(absent_count(&mut world, 0), 1);
    assert_eq!(world.log_out(0, session).missing, 1);
    for i in [0, 1] {
        let command_id = world.command(i, Command::Remove(World::name(2)));
        world.wait_for_reply(command_id);
    }
    world.run_for(DETECTION_TIME);
    assert_eq!(absent_count(&mut world, 0), 0);
}

/// The node has restarted, and the missing member is not among its seeds.
#[test]
fn member_known_only_to_a_peer_is_counted_as_missing() {
    let mut world = World::new(3, 1);
    world.crash(2);
    world.crash(0);
    world.run_for(DETECTION_TIME);
    world.start(0);
    world.run_for(DETECTION_TIME);
    world.input(0, Input::Seeds(SeedStatus::default()));
    assert_eq!(absent_count(&mut world, 0), 1);
}

#[test]
fn node_expecting_a_cluster_waits_for_a_majority() {
    let mut world = World::empty(3, 1, |config| config.expected_nodes = 3);
    world.start(0);
    world.run_for(600_000 * MS);
    assert!(!world.is_ready(0));
    assert_eq!(start_blocker(&world, 0), Some(StartBlocked::NoMajority));
    world.start(1);
    world.run_until("both are ready", |w| w.is_ready(0) && w.is_ready(1));
    assert_eq!(start_blocker(&world, 0), None);
}

#[test]
fn node_without_enough_memory_stops_bootstrapping_and_limits_no_peer() {
    let mut world = World::empty(2, 1, |config| {
        if config.me.node == World::name(1) {
            config.max_bytes = 20_000;
        }
    });
    world.start(0);
    world.run_until("the node is ready", |w| w.is_ready(0));
    (0..500).for_each(|_| _ = world.log_in(0));
    world.start(1);
    world.run_for(30_000 * MS);
    assert_eq!(start_blocker(&world, 1), Some(StartBlocked::Memory));
    assert!(world.node(1).store.gauges().bytes() < 50_000);
    assert_eq!(
        world.node(0).engine.status().max_bytes,
        castor_engine::DEFAULT_MAX_BYTES
    );
}

#[test]
fn empty_nodes_wait_a_minute_for_the_node_with_the_sessions() {
    for returns in [true, false] {
        let mut world = World::with_config(3, 1, |config| config.expected_nodes = 3);
        let session = world.log_in(0);
        (1..3).for_each(|i| world.crash(i));
        for i in 1..3 {
            world.cut(0, i);
            world.start(i);
        }
        world.run_for(55_000 * MS);
        assert_eq!(start_blocker(&world, 1), Some(StartBlocked::UnreachedNodes));
        if returns {
            world.heal();
        }
        world.run_until_within(8_000 * MS, "the node is ready", |w| w.is_ready(1));
        assert_eq!(world.node(1).store.has_body(&session), returns);
    }
}

#[test]
fn node_expecting_a_cluster_syncs_from_a_single_survivor() {
    let mut world = World::with_config(5, 1, |config| config.expected_nodes = 5);
    let session = world.log_in(0);
    (1..5).for_each(|i| world.crash(i));
    world.run_for(DETECTION_TIME);
    world.pause(0, 3_000 * MS);
    world.run_for(3 * DETECTION_TIME);
    assert!(
        world.is_ready(0),
        "the survivor must be ready again after a pause"
    );
    world.start(1);
    world.run_until("the node is ready", |w| w.is_ready(1));
    assert!(world.node(1).store.has_body(&session));
}

#[test]
fn refused_node_starts_alone_only_by_command() {
    let mut world = World::empty(3, 1, |_| {});
    world.silent_seeds_refuse = true;
    world.start(0);
    world.run_for(600_000 * MS);
    assert!(!world.is_ready(0));
    assert_eq!(start_blocker(&world, 0), Some(StartBlocked::Refused));
    world.command(0, Command::StartAlone);
    assert!(world.is_ready(0));
}

#[test]
fn one_refusing_seed_does_not_block_a_majority() {
    let mut world = World::empty(3, 1, |_| {});
    world.silent_seeds_refuse = true;
    (0..2).for_each(|i| world.start(i));
    world.run_until("both are ready", |w| w.is_ready(0) && w.is_ready(1));
}

#[test]
fn slow_dns_does_not_use_up_the_wait_for_seeds() {
    let mut world = World::empty(3, 1, |_| {});
    world.start(0);
    let seeds = |resolving| {
        Input::Seeds(SeedStatus {
            resolving,
            ..SeedStatus::undialed(2)
        })
    };
    world.input(0, seeds(true));
    world.run_for(10_000 * MS);
    world.input(0, seeds(false));
    world.run_for(1_000 * MS);
    assert!(!world.is_ready(0));
    world.run_for(1_100 * MS);
    assert!(world.is_ready(0));
}

#[test]
fn smallest_memory_limit_blocks_logins_but_not_sso() {
    let mut world = World::with_config(3, 1, |config| {
        if config.me.node == World::name(2) {
            config.max_bytes = 20_000;
        }
    });
    world.run_for(DETECTION_TIME);
    let first = world.log_in(0);
    let is_refused = |world: &mut World| {
        let command_id = world.command(0, World::new_session("ada", 28_800_000, 0));
        matches!(
            world.wait_for_reply(command_id),
            Reply::Created(Err(CreateTicketError::Full))
        )
    };
    assert!((0..1_000).any(|_| is_refused(&mut world)));
    assert!(world.node(2).store.gauges().bytes() < 21_000);
    world.issue(0, first);
}
