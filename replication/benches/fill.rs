//! Measures how long an empty node takes to bootstrap (rule 20), with whole nodes in one process
//! over QUIC on loopback.
//!
//! `cargo bench -p castor-replication --bench fill -- [SESSIONS]` (default 1,000,000). The first
//! node creates the sessions, the second bootstraps from it, and the third from both. Each line
//! gives the time from a node's start until it was ready, and the CPU time of the whole process in
//! between.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::print_stdout)]

#[path = "common/cluster.rs"]
mod cluster;
#[path = "common/session.rs"]
mod session;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use castor_proto::ids::NodeName;
use castor_replication::driver::pki::CertificateAuthority;
use castor_replication::driver::tls::IdentityPem;
use castor_replication::driver::{Clock, Cluster, Readiness, ReplicationHandle, wall_ms};
use tokio::task::JoinSet;

use cluster::{CLUSTER, cpu_time, wait_until};
use session::session;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of sessions created concurrently.
const CONCURRENCY: u64 = 128;

/// How often a third node is bootstrapped.
const REPETITIONS: usize = 3;

const USERS: u64 = 100_000;

struct BenchCluster {
    ca: CertificateAuthority,
    seeds: Vec<String>,
}

impl BenchCluster {
    fn new() -> Self {
        Self {
            ca: CertificateAuthority::create(CLUSTER, wall_ms(), 1).unwrap(),
            seeds: Vec::new(),
        }
    }

    async fn start(&mut self, name: &str) -> Cluster {
        let node = NodeName::parse(name).unwrap();
        let pem = self.ca.issue_node(&node, wall_ms(), 1).unwrap();
        let identity = IdentityPem {
            certificate: pem.certificate.as_bytes(),
            key: pem.key.as_bytes(),
            ca: self.ca.certificate_pem().as_bytes(),
        };
        cluster::start(node, &identity, self.seeds.clone()).await
    }

    /// Starts a node and measures until it is ready.
    async fn measure(&mut self, name: &str, sessions: u64) -> Cluster {
        let pids = [std::process::id()];
        let (clock, cpu) = (Clock::new(), cpu_time(&pids));
        let start = clock.mono();
        let node = self.start(name).await;
        wait_ready(&node).await;
        let (elapsed, cpu) = (clock.mono() - start, cpu_time(&pids) - cpu);
        assert_eq!(
            node.handle().store().len() as u64,
            sessions,
            "{name} has all sessions"
        );
        println!(
            "{name}: {sessions} sessions from {} donors in {:.2} s, {:.2} s of CPU, {:.1} us each",
            self.seeds.len(),
            elapsed as f64 / 1e6,
            cpu as f64 / 1e6,
            cpu as f64 / sessions as f64,
        );
        node
    }
}

async fn wait_ready(node: &Cluster) {
    wait_until(async || node.handle().readiness() == Readiness::Ready).await;
}

async fn create(handle: &ReplicationHandle, sessions: u64) {
    let next = Arc::new(AtomicU64::new(0));
    let mut workers = JoinSet::new();
    for _ in 0..CONCURRENCY {
        let (handle, next) = (handle.clone(), Arc::clone(&next));
        workers.spawn(async move {
            loop {
                let number = next.fetch_add(1, Relaxed);
                if number >= sessions {
                    return;
                }
                handle.create(session(number % USERS)).await.unwrap();
            }
        });
    }
    while workers.join_next().await.is_some() {}
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    // As the server does.
    rustix::thread::disable_transparent_huge_pages(true).unwrap();
    let number = |text: String| text.parse::<u64>().ok();
    let sessions = std::env::args().find_map(number).unwrap_or(1_000_000);
    let mut bench = BenchCluster::new();
    let first = bench.start("node-a").await;
    bench.seeds.push(first.advertise().to_string());
    wait_ready(&first).await;
    let clock = Clock::new();
    let start = clock.mono();
    create(first.handle(), sessions).await;
    println!(
        "created {sessions} sessions in {:.2} s",
        (clock.mono() - start) as f64 / 1e6
    );
    let second = bench.measure("node-b", sessions).await;
    bench.seeds.push(second.advertise().to_string());
    for run in 0..REPETITIONS {
        let third = bench
            .measure(&format!("node-{}", ["c", "d", "e"][run]), sessions)
            .await;
        third.shutdown().await;
    }
    second.shutdown().await;
    first.shutdown().await;
}
