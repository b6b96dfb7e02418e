//! Measures the memory of an empty node, and the allocated and resident memory per session.
//!
//! `cargo bench -p castor-replication --bench memory -- [SESSIONS]` (default 1,000,000, with ten
//! sessions per user and ten attributes each). The counting allocator wraps the system's; `--bench
//! resident` measures resident memory with the server's own allocator.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout
)]

mod common;

use castor_proto::fields::Fields;
use castor_proto::ticket::{Payload, Pgt, Principal, TicketKey};
use castor_replication::engine::NewReusableTicket;
use peak_alloc::PeakAlloc;

use common::{SingleNode, resident_bytes, session, visit};

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

struct MemoryBaseline {
    allocated: usize,
    resident: u64,
}

impl MemoryBaseline {
    fn now() -> Self {
        Self {
            allocated: ALLOCATOR.current_usage(),
            resident: resident_bytes(),
        }
    }

    fn print_growth(&self, label: &str, sessions: u64) {
        let allocated = ALLOCATOR.current_usage().saturating_sub(self.allocated) as u64;
        let resident = resident_bytes().saturating_sub(self.resident);
        println!(
            "{label}: {} bytes a session counted, {} resident",
            allocated / sessions,
            resident / sessions
        );
    }
}

/// Builds the grant that a client with refresh tokens adds to a session.
fn refresh_grant(session: TicketKey) -> NewReusableTicket {
    NewReusableTicket {
        id: None,
        lifetime_ms: 3_600_000,
        idle_ms: 0,
        ancestors: vec![session],
        payload: Payload::Pgt(Pgt {
            principal: Principal::default(),
            callback: "application".to_owned(),
            proxies: Vec::new(),
        }),
        key_id: None,
        fields: Fields::default(),
    }
}

fn main() {
    let number = |text: String| text.parse::<u64>().ok();
    let sessions = std::env::args().find_map(number).unwrap_or(1_000_000);
    let users = (sessions / 10).max(1);
    let mut node = SingleNode::start();
    println!("empty: {} KiB resident", resident_bytes() >> 10);
    let (start, mut keys) = (MemoryBaseline::now(), Vec::with_capacity(sessions as usize));
    for number in 0..sessions {
        keys.push(node.create(session(number % users)));
    }
    let key_bytes = size_of::<TicketKey>() as u64;
    println!("of that, {key_bytes} bytes are this bench's own list of keys");
    start.print_growth("a session with ten attributes", sessions);
    for key in &keys {
        for service in 0..5 {
            visit(&mut node, *key, service..service + 1);
        }
    }
    start.print_growth("the same after five applications", sessions);
    for key in &keys {
        for _ in 0..5 {
            node.create(refresh_grant(*key));
        }
    }
    start.print_growth("the same with a refresh token for each of them", sessions);
    println!(
        "the engine's own estimate: {} bytes a session",
        node.store.gauges().bytes() as u64 / sessions
    );
}
