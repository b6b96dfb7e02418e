//! Tests the capacity limits, which apply separately to sessions and proxy-granting tickets.

use castor_engine::{Command, CreateTicketError, NewReusableTicket, Reply};
use castor_proto::ticket::{Payload, Pgt, Principal, TicketKey, TicketKind};

use castor_sim::world::World;

const LIMIT: usize = 20;

fn limited_cluster(seed: u64) -> World {
    World::with_config(3, seed, |config| config.max_entries = LIMIT)
}

fn new_session() -> Command {
    World::new_session("ada", 28_800_000, 7_200_000)
}

fn new_pgt(session: TicketKey) -> Command {
    let principal = Principal {
        id: "ada".into(),
        attributes: Vec::new(),
    };
    Command::Create(Box::new(NewReusableTicket {
        id: None,
        lifetime_ms: 28_800_000,
        idle_ms: 0,
        ancestors: vec![session],
        payload: Payload::Pgt(Pgt {
            principal,
            callback: "https://proxy.example.org/pgt".into(),
            proxies: Vec::new(),
        }),
        key_id: None,
        fields: Default::default(),
    }))
}

/// Repeats a command and returns how often it succeeded.
fn count_created(world: &mut World, attempts: usize, command: impl Fn() -> Command) -> usize {
    let mut created = 0;
    for _ in 0..attempts {
        let command_id = world.command(0, command());
        match world.wait_for_reply(command_id) {
            Reply::Created(Ok(_)) => created += 1,
            Reply::Created(Err(CreateTicketError::Full)) => {}
            other => panic!("{other:?}"),
        }
    }
    created
}

#[test]
fn pgts_of_ended_sessions_do_not_block_logins() {
    let mut world = limited_cluster(1);
    for _ in 0..LIMIT {
        let session = world.log_in(0);
        count_created(&mut world, 1, || new_pgt(session));
        world.log_out(1, session);
    }
    // The sessions have ended, but their proxy-granting tickets still have hours to live.
    let gauges = world.node(0).store.gauges();
    assert_eq!(gauges.tickets(TicketKind::Tgt), 0);
    assert_eq!(gauges.tickets(TicketKind::Pgt), LIMIT as i64);
    assert_eq!(count_created(&mut world, LIMIT, new_session), LIMIT);
}

#[test]
fn sessions_and_pgts_have_separate_limits() {
    let mut world = limited_cluster(2);
    let session = world.log_in(0);
    let grant = || new_pgt(session);
    assert_eq!(count_created(&mut world, LIMIT + 5, grant), LIMIT);
    assert_eq!(count_created(&mut world, LIMIT + 5, new_session), LIMIT - 1);
}

/// Tombstones are limited as well: there may be as many of them as sessions.
#[test]
fn tombstones_are_limited() {
    let mut world = limited_cluster(3);
    let mut ended = 0;
    while ended <= 3 * LIMIT {
        let command_id = world.command(0, new_session());
        let Reply::Created(Ok(created)) = world.wait_for_reply(command_id) else {
            break;
        };
        world.log_out(0, created.body.key());
        ended += 1;
    }
    assert_eq!(ended, 2 * LIMIT);
    assert_eq!(
        world.node(0).store.gauges().entries(TicketKind::Tgt),
        2 * LIMIT as i64
    );
}
