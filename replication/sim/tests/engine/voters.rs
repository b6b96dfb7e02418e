//! Tests that the voter list moves to its target without accepting a code twice (rules 43 to 46).

use castor_engine::{Code, Command, VoterChangeBlocked, VoterStatus};
use castor_proto::voters::{VoterHistory, VoterRecord, VoterSet};
use castor_sim::world::{MS, World, is_valid};

const VOTING_DELAY: u64 = 100_000 * MS;
const SETTLE_TIME: u64 = 8_000 * MS;

fn voter_set(nodes: &[usize]) -> VoterSet {
    nodes.iter().copied().map(World::name).collect()
}

fn set_target(world: &mut World, nodes: &[usize]) {
    world.voters.fill(voter_set(nodes).to_vec());
}

fn prepare(size: usize, voters: &[usize]) -> World {
    let mut world = World::empty(size, 1, |_| {});
    world.recovers_votes = true;
    world.voter_disks.fill(Some(VoterRecord::default()));
    set_target(&mut world, voters);
    world
}

fn start_all(mut world: World) -> World {
    (0..world.size()).for_each(|i| world.start(i));
    world.run_for(VOTING_DELAY);
    world
}

fn status(world: &World, node: usize) -> VoterStatus {
    world.node(node).engine.status().reachability.voters
}

fn has_list(world: &World, node: usize, voters: &[usize]) -> bool {
    status(world, node)
        .list
        .is_some_and(|list| list.names == voter_set(voters))
}

fn wait_for_list(world: &mut World, voters: &[usize]) {
    world.run_until_within(SETTLE_TIME, "all nodes have the new voter list", |w| {
        w.running().all(|(i, _)| has_list(w, i, voters))
    });
}

fn current_code(world: &World, of: u128) -> Code {
    Code {
        of,
        step: world.true_time().as_millis() / world.step_ms,
    }
}

fn accepts(world: &mut World, node: usize, code: Code, attempt: u8) -> bool {
    is_valid(&world.use_code(node, code, attempt))
}

#[test]
fn new_list_accepts_fresh_codes_and_refuses_used_ones() {
    let mut world = start_all(prepare(5, &[0]));
    let mut used = Vec::new();
    for (of, target) in (0..).zip([
        &[0][..],
        &[0, 1, 2],
        &[0, 1, 2, 3, 4],
        &[0, 1, 2],
        &[3, 4],
        &[0],
    ]) {
        set_target(&mut world, target);
        wait_for_list(&mut world, target);
        let fresh = current_code(&world, of);
        assert!(accepts(&mut world, 4, fresh, 1), "{target:?}");
        used.push(fresh);
        for code in &used {
            assert!(
                !(0..5).any(|node| accepts(&mut world, node, *code, 2)),
                "{target:?}"
            );
        }
    }
}

#[test]
fn differing_targets_block_a_change_unless_their_node_drains() {
    let mut world = start_all(prepare(3, &[0, 1, 2]));
    world.voters[..2].fill(voter_set(&[0]).to_vec());
    world.run_for(SETTLE_TIME);
    assert!(has_list(&world, 0, &[0, 1, 2]));
    assert!(
        matches!(status(&world, 0).blocked, Some(VoterChangeBlocked::TargetsDiffer(targets)) if targets.len() == 2)
    );
    world.command(2, Command::Drain);
    wait_for_list(&mut world, &[0]);
}

#[test]
fn new_nodes_do_not_create_a_rival_initial_list() {
    for history in [VoterHistory::Unknown, VoterHistory::Complete] {
        let mut world = start_all(prepare(3, &[0]));
        for new in [1, 2] {
            world.crash(new);
            world.cut(0, new);
            world.voter_disks[new] = Some(VoterRecord {
                history,
                ..VoterRecord::default()
            });
        }
        set_target(&mut world, &[0, 1, 2]);
        (1..3).for_each(|new| world.start(new));
        world.run_for(VOTING_DELAY);
        let code = current_code(&world, 1);
        assert!(accepts(&mut world, 0, code, 1) && !accepts(&mut world, 1, code, 2));
        assert_eq!(
            status(&world, 1).blocked,
            Some(VoterChangeBlocked::NotReady(voter_set(&[0])))
        );
        world.heal();
        wait_for_list(&mut world, &[0, 1, 2]);
    }
}

#[test]
fn stale_voter_and_empty_disk_are_not_a_quorum() {
    let mut world = start_all(prepare(3, &[0, 1, 2]));
    world.crash(2);
    set_target(&mut world, &[0]);
    wait_for_list(&mut world, &[0]);
    world.crash(1);
    world.voter_disks[1] = Some(VoterRecord::default());
    for old in [1, 2] {
        world.cut(0, old);
        world.start(old);
    }
    world.run_for(VOTING_DELAY);
    assert!(has_list(&world, 1, &[0, 1, 2]));
    let code = current_code(&world, 1);
    assert!(accepts(&mut world, 0, code, 1) && !accepts(&mut world, 1, code, 2));
    world.heal();
    wait_for_list(&mut world, &[0]);
}

#[test]
fn rolling_disk_replacement_keeps_the_quorum() {
    let mut world = start_all(prepare(3, &[0]));
    set_target(&mut world, &[0, 1, 2]);
    world.run_for(SETTLE_TIME);
    for node in 0..3 {
        world.crash(node);
        let code = current_code(&world, node as u128);
        assert!(accepts(&mut world, (node + 1) % 3, code, 1), "{node}");
        world.voter_disks[node] = Some(VoterRecord::default());
        world.start(node);
        world.run_for(SETTLE_TIME);
    }
}

#[test]
fn list_change_completes_after_all_nodes_crash() {
    let mut world = start_all(prepare(3, &[0, 1, 2]));
    set_target(&mut world, &[1]);
    world.run_until("a voter has accepted the next list", |w| {
        w.voter_disks
            .iter()
            .flatten()
            .any(|record| record.accepted.is_some())
    });
    (0..3).for_each(|node| world.crash(node));
    set_target(&mut world, &[0, 1, 2]);
    let mut world = start_all(world);
    assert_eq!(status(&world, 0).list.unwrap().epoch, 2);
    let code = current_code(&world, 1);
    assert!(accepts(&mut world, 0, code, 1));
}

#[test]
fn lost_quorum_is_recovered_by_command_without_code_reuse() {
    let mut world = start_all(prepare(3, &[0, 1, 2]));
    world.recover_voters(0);
    world.run_for(SETTLE_TIME);
    assert_eq!(status(&world, 0).list.unwrap().recoveries, 0);
    world.voters[0] = voter_set(&[0]).to_vec();
    (1..3).for_each(|node| world.cut(0, node));
    world.run_for(VOTING_DELAY);
    assert_eq!(
        status(&world, 0).blocked,
        Some(VoterChangeBlocked::NoQuorum(voter_set(&[1, 2])))
    );
    let code = current_code(&world, 1);
    assert!(accepts(&mut world, 1, code, 1));
    (1..3).for_each(|node| world.crash(node));
    world.recover_voters(0);
    for _ in 0..20 {
        assert!(!accepts(&mut world, 0, code, 2));
        world.run_for(5_000 * MS);
    }
    let next = current_code(&world, 1);
    assert!(accepts(&mut world, 0, next, 2) && !accepts(&mut world, 0, next, 3));
}

#[test]
fn legacy_list_stays_until_the_last_node_is_upgraded() {
    let mut world = prepare(3, &[0, 1, 2]);
    world.voter_disks[0] = None;
    world.voters[0] = voter_set(&[0]).to_vec();
    let mut world = start_all(world);
    assert!(has_list(&world, 1, &[0]));
    assert_eq!(
        status(&world, 1).blocked,
        Some(VoterChangeBlocked::Legacy(voter_set(&[0])))
    );
    let code = current_code(&world, 1);
    assert!(accepts(&mut world, 1, code, 1) && !accepts(&mut world, 0, code, 2));
    world.crash(0);
    world.voter_disks[0] = Some(VoterRecord {
        history: VoterHistory::Complete,
        ..VoterRecord::default()
    });
    set_target(&mut world, &[0, 1, 2]);
    world.start(0);
    wait_for_list(&mut world, &[0, 1, 2]);
    assert!(!accepts(&mut world, 1, code, 3));
}

#[test]
fn start_alone_creates_an_initial_list() {
    let mut world = prepare(3, &[0]);
    world.start(0);
    world.run_for(VOTING_DELAY);
    assert_eq!(
        status(&world, 0).blocked,
        Some(VoterChangeBlocked::Minority)
    );
    world.command(0, Command::StartAlone);
    wait_for_list(&mut world, &[0]);
}

#[test]
fn upgrade_ignores_the_stale_list_of_a_minority() {
    let mut world = prepare(5, &[0, 1, 2]);
    world.voter_disks[..4].fill(None);
    world.voters[3..].fill(voter_set(&[0]).to_vec());
    let mut world = start_all(world);
    world.recover_voters(4);
    world.run_for(SETTLE_TIME);
    assert!(has_list(&world, 4, &[0, 1, 2]));
}
