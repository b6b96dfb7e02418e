//! What a node reaches, whether it is preferred, and when it may start alone (rules 38 to 40).

use castor_engine::{
    Command, Connectivity, Denied, Input, Reachability, Reply, Seeds, StartBlocked,
};
use castor_proto::ticket::TicketKey;
use castor_sim::world::{MS, World};

const NOTICED: u64 = 5_000 * MS;

fn reachability(world: &World, i: usize) -> Reachability {
    world.node(i).engine.status().reachability
}

fn preferred(world: &World) -> Vec<usize> {
    let running = world.running().map(|(i, _)| i);
    running
        .filter(|i| reachability(world, *i).primary)
        .collect()
}

fn absent(world: &mut World, i: usize) -> usize {
    let find = Command::Find {
        key: TicketKey([7; 16]),
        everyone: false,
    };
    let number = world.command(i, find);
    match world.answer(number) {
        Reply::Found { absent, .. } => absent,
        other => panic!("{other:?}"),
    }
}

fn blocked(world: &World, i: usize) -> Option<StartBlocked> {
    world.node(i).engine.status().bootstrap.blocked
}

#[test]
fn an_isolated_node_steps_back_serves_and_returns() {
    let mut world = World::new(3, 1);
    assert_eq!(preferred(&world), [0, 1, 2]);
    world.cut(2, 0);
    world.cut(2, 1);
    world.run_for(2_000 * MS);
    assert_eq!(preferred(&world), [0, 1]);
    let states = [0, 2].map(|i| reachability(&world, i).connectivity);
    assert_eq!(states, [Connectivity::Majority, Connectivity::Isolated]);
    world.sign_in(2);
    world.heal();
    world.run_for(NOTICED);
    assert_eq!(preferred(&world), [0, 1, 2]);
    assert_eq!(reachability(&world, 2).connectivity, Connectivity::Complete);
}

#[test]
fn one_end_of_a_cut_pair_steps_back() {
    for (a, b, left) in [(0, 2, [0, 1]), (0, 1, [0, 2]), (1, 2, [0, 1])] {
        let mut world = World::new(3, 1);
        world.cut(a, b);
        world.run_for(NOTICED);
        assert_eq!(preferred(&world), left, "{a} and {b}");
    }
}

#[test]
fn a_node_that_lacks_several_links_steps_back_alone() {
    let mut world = World::new(5, 1);
    world.cut(0, 1);
    world.cut(0, 2);
    world.run_for(NOTICED);
    assert_eq!(preferred(&world), [1, 2, 3, 4]);
}

#[test]
fn of_two_halves_the_one_with_the_voters_is_preferred() {
    let mut world = World::empty(4, 1, |_| {});
    world.voters.fill((0..3).map(World::name).collect());
    (0..4).for_each(|i| world.start(i));
    world.run_for(NOTICED);
    for (a, b) in [(0, 1), (0, 2), (3, 1), (3, 2)] {
        world.cut(a, b);
    }
    world.run_for(NOTICED);
    assert_eq!(preferred(&world), [1, 2]);
}

#[test]
fn a_missing_member_is_counted_until_it_is_removed() {
    let mut world = World::new(3, 1);
    assert_eq!(absent(&mut world, 0), 0);
    let session = world.sign_in(0);
    world.crash(2);
    world.run_for(60_000 * MS);
    assert_eq!(absent(&mut world, 0), 1);
    assert_eq!(world.sign_out(0, session).missing, 1);
    for i in [0, 1] {
        let number = world.command(i, Command::Remove(World::name(2)));
        world.answer(number);
    }
    world.run_for(NOTICED);
    assert_eq!(absent(&mut world, 0), 0);
}

/// The node has restarted, and the missing member is not among its seeds.
#[test]
fn a_member_that_only_a_peer_remembers_is_missing() {
    let mut world = World::new(3, 1);
    world.crash(2);
    world.crash(0);
    world.run_for(NOTICED);
    world.start(0);
    world.run_for(NOTICED);
    world.input(0, Input::Seeds(Seeds::default()));
    assert_eq!(absent(&mut world, 0), 1);
}

#[test]
fn a_node_that_expects_a_cluster_waits_for_a_majority() {
    let mut world = World::empty(3, 1, |config| config.expect = 3);
    world.start(0);
    world.run_for(600_000 * MS);
    assert!(!world.is_ready(0));
    assert_eq!(blocked(&world, 0), Some(StartBlocked::NoMajority));
    world.start(1);
    world.until("both are ready", |w| w.is_ready(0) && w.is_ready(1));
    assert_eq!(blocked(&world, 0), None);
}

#[test]
fn a_node_with_too_little_memory_stops_its_bootstrap_and_limits_nobody() {
    let mut world = World::empty(2, 1, |config| {
        if config.me.node == World::name(1) {
            config.bytes_max = 20_000;
        }
    });
    world.start(0);
    world.until("it is ready", |w| w.is_ready(0));
    (0..500).for_each(|_| _ = world.sign_in(0));
    world.start(1);
    world.run_for(30_000 * MS);
    assert_eq!(blocked(&world, 1), Some(StartBlocked::Memory));
    assert!(world.node(1).store.gauges().bytes() < 50_000);
    assert_eq!(
        world.node(0).engine.status().bytes_max,
        castor_engine::BYTES_MAX
    );
}

#[test]
fn empty_nodes_wait_a_minute_for_the_node_with_the_sessions() {
    for returns in [true, false] {
        let mut world = World::with(3, 1, |config| config.expect = 3);
        let session = world.sign_in(0);
        (1..3).for_each(|i| world.crash(i));
        for i in 1..3 {
            world.cut(0, i);
            world.start(i);
        }
        world.run_for(55_000 * MS);
        assert_eq!(blocked(&world, 1), Some(StartBlocked::UnreachedNodes));
        if returns {
            world.heal();
        }
        world.until_within(8_000 * MS, "it is ready", |w| w.is_ready(1));
        assert_eq!(world.node(1).store.has_body(&session), returns);
    }
}

#[test]
fn a_node_that_expects_a_cluster_syncs_from_a_single_survivor() {
    let mut world = World::with(5, 1, |config| config.expect = 5);
    let session = world.sign_in(0);
    (1..5).for_each(|i| world.crash(i));
    world.run_for(NOTICED);
    world.pause(0, 3_000 * MS);
    world.run_for(3 * NOTICED);
    assert!(world.is_ready(0), "a pause does not make it empty");
    world.start(1);
    world.until("it is ready", |w| w.is_ready(1));
    assert!(world.node(1).store.has_body(&session));
}

#[test]
fn a_refused_node_starts_alone_only_by_command() {
    let mut world = World::empty(3, 1, |_| {});
    world.silent_seeds_refuse = true;
    world.start(0);
    world.run_for(600_000 * MS);
    assert!(!world.is_ready(0));
    assert_eq!(blocked(&world, 0), Some(StartBlocked::Refused));
    world.command(0, Command::StartAlone);
    assert!(world.is_ready(0));
}

#[test]
fn one_node_that_refuses_does_not_keep_a_majority_down() {
    let mut world = World::empty(3, 1, |_| {});
    world.silent_seeds_refuse = true;
    (0..2).for_each(|i| world.start(i));
    world.until("both are ready", |w| w.is_ready(0) && w.is_ready(1));
}

#[test]
fn slow_dns_does_not_use_up_the_wait_for_seeds() {
    let mut world = World::empty(3, 1, |_| {});
    world.start(0);
    let seeds = |resolving| {
        Input::Seeds(Seeds {
            resolving,
            ..Seeds::uncalled(2)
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
fn the_node_with_the_least_memory_limits_logins_on_all_and_sso_goes_on() {
    let mut world = World::with(3, 1, |config| {
        if config.me.node == World::name(2) {
            config.bytes_max = 20_000;
        }
    });
    world.run_for(NOTICED);
    let first = world.sign_in(0);
    let is_refused = |world: &mut World| {
        let number = world.command(0, World::new_session("ada", 28_800_000, 0));
        matches!(world.answer(number), Reply::Created(Err(Denied::Full)))
    };
    assert!((0..1_000).any(|_| is_refused(&mut world)));
    assert!(world.node(2).store.gauges().bytes() < 21_000);
    world.issue(0, first);
}
