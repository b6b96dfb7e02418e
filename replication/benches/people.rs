//! Measures the index from users to their sessions, on one node.
//!
//! `cargo bench -p castor-replication --bench people -- [SESSIONS]` (default 1,000,000, with ten
//! sessions per user). Creates the sessions, looks up users, and destroys sessions. All times are
//! CPU time, so that they hold on a busy machine.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout
)]

mod common;

use castor_proto::delta::DestroyReason;
use castor_proto::ticket::{TicketKey, TicketKind};

use castor_replication::engine::{Command, Durability, Reply, TicketStore};

use common::{SingleNode, resident_bytes, session, user_name};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of users looked up, and of sessions destroyed.
const SAMPLE_SIZE: u64 = 100_000;

/// How often each user is looked up.
const REPETITIONS: u64 = 10;

/// CPU time of this process, which has one thread, in nanoseconds.
fn cpu_time_ns() -> u64 {
    let stat = std::fs::read_to_string("/proc/self/schedstat").unwrap();
    stat.split_whitespace().next().unwrap().parse().unwrap()
}

fn print_timing(label: &str, count: u64, start: u64) {
    let each = (cpu_time_ns() - start) as f64 / count as f64;
    println!("{label}: {each:.0} ns each of {count}");
}

fn look_up(store: &TicketStore, sessions: u64, users: u64) {
    let names: Vec<String> = (0..SAMPLE_SIZE)
        .map(|index| user_name(index * 7 % users))
        .collect();
    let start = cpu_time_ns();
    let mut over_limit = 0;
    for _ in 0..REPETITIONS {
        let is_over_limit = |name: &&String| store.may_have_more_sessions(name, 9);
        over_limit += names.iter().filter(is_over_limit).count();
    }
    print_timing(
        "has a person ten sessions",
        SAMPLE_SIZE * REPETITIONS,
        start,
    );
    let start = cpu_time_ns();
    let mut listed = 0;
    for _ in 0..REPETITIONS {
        listed += names
            .iter()
            .map(|n| store.sessions_of(n).len())
            .sum::<usize>();
    }
    print_timing(
        "list a person's ten sessions",
        SAMPLE_SIZE * REPETITIONS,
        start,
    );
    if sessions.is_multiple_of(10) {
        assert_eq!(
            (over_limit * 10, listed as u64),
            (listed, SAMPLE_SIZE * REPETITIONS * 10)
        );
    }
}

fn main() {
    let number = |text: String| text.parse::<u64>().ok();
    let sessions = std::env::args().find_map(number).unwrap_or(1_000_000);
    let before = resident_bytes();
    let mut node = SingleNode::start();
    let users = (sessions / 10).max(1);
    let mut keys: Vec<TicketKey> = Vec::new();
    let start = cpu_time_ns();
    for number in 0..sessions {
        let key = node.create(session(number % users));
        if (keys.len() as u64) < SAMPLE_SIZE {
            keys.push(key);
        }
    }
    print_timing("create a session", sessions, start);
    let each = resident_bytes().saturating_sub(before) / sessions;
    println!("  resident: {each} bytes a session; counted: {} bytes", {
        node.store.gauges().bytes() as u64 / sessions
    });
    look_up(&node.store, sessions, users);
    let start = cpu_time_ns();
    let count = keys.len() as u64;
    for key in keys {
        let session = node.store.find(&key).expect("the session exists");
        let destroy = Command::Destroy {
            key,
            kind: TicketKind::Tgt,
            hard_expiry: session.body.hard_expiry,
            reason: DestroyReason::Logout,
            durability: Durability::Journaled,
        };
        assert!(matches!(node.execute(destroy), Reply::Destroyed(_)));
        assert!(node.store.is_destroyed(&key));
    }
    print_timing("end a session", count, start);
}
