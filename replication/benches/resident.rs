//! Measures the memory per session with the server's own allocator, both fresh and after hours of
//! logins and logouts.
//!
//! `cargo bench -p castor-replication --bench resident -- [SESSIONS]` (default 1,000,000, with ten
//! sessions per user and ten attributes each). One process creates all sessions and lets each visit
//! five services. A second creates three times as many with widely varying lifetimes, interleaved
//! with random visits, so that its memory is as fragmented as a server's after a day.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout
)]

mod common;

use castor_proto::ticket::TicketKey;

use common::{SingleNode, resident_bytes, session, visit};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How far [`SingleNode`] advances its clock per command.
const MICROS_PER_COMMAND: u64 = 20;

const SERVICES_PER_SESSION: u64 = 5;

fn create(node: &mut SingleNode, number: u64, lifetime_ms: u64) -> TicketKey {
    let mut request = session(number);
    request.lifetime_ms = lifetime_ms;
    node.create(request)
}

/// `overhead` is the number of bytes per session that the benchmark itself uses.
fn print_usage(node: &SingleNode, label: &str, before: u64, overhead: usize) {
    let sessions = node.store.len() as u64;
    println!(
        "{label}: {} bytes a session resident, {} by the engine's estimate; {sessions} sessions",
        (resident_bytes() - before) / sessions - overhead as u64,
        node.store.gauges().bytes() as u64 / sessions
    );
}

fn measure_bulk(sessions: u64) {
    let mut node = SingleNode::start();
    println!("empty: {} KiB resident", resident_bytes() >> 10);
    let (before, users) = (resident_bytes(), (sessions / 10).max(1));
    let mut keys = Vec::with_capacity(sessions as usize);
    for number in 0..sessions {
        keys.push(create(&mut node, number % users, 28_800_000));
    }
    let overhead = size_of::<TicketKey>();
    print_usage(&node, "no application", before, overhead);
    for key in &keys {
        for service in 0..SERVICES_PER_SESSION {
            visit(&mut node, *key, service..service + 1);
        }
    }
    print_usage(&node, "five applications", before, overhead);
}

fn measure_churn(sessions: u64) {
    let mut node = SingleNode::start();
    let (before, users) = (resident_bytes(), (sessions / 10).max(1));
    let mut random = 1_u64;
    let mut random_below = |below: u64| {
        random = random.wrapping_mul(6_364_136_223_846_793_005);
        random = random.wrapping_add(1);
        (random >> 33) % below
    };
    let mean_ms = sessions * (1 + SERVICES_PER_SESSION) * MICROS_PER_COMMAND / 1_000;
    // Only the most recent sessions visit services. Some of them have already expired.
    let mut latest: Vec<(TicketKey, u64)> = Vec::with_capacity(sessions as usize);
    let (mut visits, mut created) = (0, 0);
    for number in 0..3 * sessions {
        let lifetime = 1 + random_below(2 * mean_ms);
        let entry = (create(&mut node, number % users, lifetime), 0);
        match latest.get_mut((number % sessions) as usize) {
            Some(slot) => *slot = entry,
            None => latest.push(entry),
        }
        created += 1;
        for _ in 0..SERVICES_PER_SESSION {
            let index = random_below(latest.len() as u64) as usize;
            let (key, visited) = latest[index];
            if visited < SERVICES_PER_SESSION {
                visit(&mut node, key, visited..visited + 1);
                latest[index].1 += 1;
                visits += 1;
            }
        }
    }
    println!(
        "in a flow, {} visits in ten sessions",
        visits * 10 / created
    );
    let overhead = latest.len() * size_of::<(TicketKey, u64)>() / node.store.len();
    print_usage(&node, "in a flow", before, overhead);
}

fn main() {
    let number = |text: String| text.parse::<u64>().ok();
    let sessions = std::env::args().find_map(number).unwrap_or(1_000_000);
    if std::env::args().any(|argument| argument == "flow") {
        return measure_churn(sessions);
    }
    measure_bulk(sessions);
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    let status = child
        .args(["flow", &sessions.to_string()])
        .status()
        .unwrap();
    assert!(status.success());
}
