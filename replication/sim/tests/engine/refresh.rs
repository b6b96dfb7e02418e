//! Tests refresh token rotation and reuse detection (rule 37).

use castor_engine::Reply;
use castor_proto::ticket::TicketKey;
use castor_sim::world::{MS, World};

const SECOND: u64 = 1_000 * MS;

/// A cluster with a grant that is old enough for a new token.
fn cluster_with_grant(seed: u64) -> (World, TicketKey) {
    let mut world = World::new(3, seed);
    let session = world.log_in(0);
    let command_id = world.command(0, World::new_grant(session));
    let Reply::Created(Ok(created)) = world.wait_for_reply(command_id) else {
        panic!("no grant");
    };
    world.run_for(70 * SECOND);
    (world, created.body.key())
}

#[test]
fn concurrent_and_repeated_refreshes_return_the_same_token() {
    let (mut world, grant) = cluster_with_grant(1);
    world.cut(0, 1);
    assert_eq!(world.refresh(0, grant, 1), Some(2));
    assert_eq!(world.refresh(1, grant, 1), Some(2));
    world.heal();
    for _ in 0..5 {
        world.run_for(11 * SECOND);
        for node in 0..3 {
            assert_eq!(
                world.refresh(node, grant, 1),
                Some(2),
                "retry after a lost response"
            );
            assert_eq!(
                world.refresh(node, grant, 2),
                Some(2),
                "a recent token is not rotated"
            );
        }
    }
    world.run_for(20 * SECOND);
    assert_eq!(world.refresh(2, grant, 2), Some(3));
}

#[test]
fn reusing_an_old_token_revokes_the_grant_everywhere() {
    let (mut world, grant) = cluster_with_grant(1);
    assert_eq!(world.refresh(0, grant, 1), Some(2));
    world.run_for(70 * SECOND);
    assert_eq!(world.refresh(1, grant, 2), Some(3));
    assert_eq!(
        world.refresh(2, grant, 1),
        None,
        "a reused token is refused"
    );
    for node in 0..3 {
        assert_eq!(world.refresh(node, grant, 3), None);
    }
}

#[test]
fn unreplicated_rotation_survives_a_crash() {
    let (mut world, grant) = cluster_with_grant(1);
    world.cut(0, 1);
    world.cut(0, 2);
    assert_eq!(world.refresh(0, grant, 1), Some(2));
    world.crash(0);
    world.heal();
    // One browser tab of the client has the new token, and another still has the old one.
    assert_eq!(world.refresh(1, grant, 2), Some(2));
    assert_eq!(world.refresh(2, grant, 1), Some(2));
    world.run_for(70 * SECOND);
    assert_eq!(world.refresh(2, grant, 2), Some(3));
}

#[test]
fn rotation_state_survives_a_rolling_restart() {
    let (mut world, grant) = cluster_with_grant(1);
    assert_eq!(world.refresh(0, grant, 1), Some(2));
    for node in 0..3 {
        world.run_for(SECOND);
        world.crash(node);
        world.start(node);
        world.run_until("the node has bootstrapped", |w| w.is_ready(node));
    }
    assert_eq!(world.refresh(0, grant, 1), Some(2));
    world.run_for(70 * SECOND);
    assert_eq!(
        world.refresh(1, grant, 1),
        None,
        "a reused token is refused"
    );
}
