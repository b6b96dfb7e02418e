//! Compares Castor with Redis, in one run on one machine: the cost of a session that two further
//! processes hold before it is acknowledged, and the time in which an empty process fetches all
//! sessions.
//!
//! `make bench-redis`, or `cargo bench -p castor-replication --bench put -- [OPTIONS]` where `redis-server` is
//! installed. Three processes of this program are nodes on loopback; three of `redis-server` are a primary and
//! two replicas. They are measured in turn, so that other load on the machine affects both. The last lines are
//! `name: value ratio R`; when R is above 1, Castor is ahead.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    clippy::print_stdout
)]

#[path = "../common/cluster.rs"]
mod cluster;
mod launcher;
mod load;
mod node;
mod options;
mod redis;
#[path = "../common/session.rs"]
mod session;

use std::time::Duration;

use castor_replication::driver::Clock;

use launcher::ClusterLauncher;
use load::LoadSample;
use node::BenchNode;
use options::BenchOptions;
use redis::RedisCluster;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Longest wait for anything that is not measured.
const SETUP_TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::main(flavor = "current_thread")]
async fn main() {
    // As the server does.
    rustix::thread::disable_transparent_huge_pages(true).unwrap();
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.first().is_some_and(|first| first == "node") {
        return node::run_child(&args).await;
    }
    let options = BenchOptions::parse(&args);
    let work = async {
        if options.puts {
            bench_puts(&options).await;
        }
        if options.bootstrap {
            bench_bootstrap(&options).await;
        }
    };
    tokio::select! {
        () = work => {}
        // The processes that were started end when these values are dropped.
        _ = tokio::signal::ctrl_c() => println!("stopped"),
    }
}

fn print_sample(system: &str, in_flight: usize, sample: &LoadSample) {
    println!(
        "{system:>6} {in_flight:>3} in flight: {:>7.0}/s  p50 {:>6} us  p99 {:>6} us  max {:>7} us  {:>5.1} us of CPU each{}",
        sample.rate(),
        sample.quantile(0.50),
        sample.quantile(0.99),
        sample.quantile(1.0),
        sample.cpu_per_put(),
        if sample.partial == 0 {
            String::new()
        } else {
            format!("  {} NOT ACKNOWLEDGED BY BOTH", sample.partial)
        }
    );
}

async fn bench_puts(options: &BenchOptions) {
    let redis = if options.redis {
        Some(RedisCluster::start(&options.folder, 2).await)
    } else {
        None
    };
    let mut launcher = ClusterLauncher::new(&options.folder);
    let mut nodes = launcher.start_three().await;
    let (first, others) = nodes.split_first_mut().unwrap();
    let pids: Vec<u32> = others.iter().map(|node| node.pid()).collect();
    println!(
        "Castor and Redis in turn, {} rounds of {} ms each; values of {} bytes",
        options.rounds,
        options.millis,
        load::VALUE_BYTES
    );
    let mut medians = Vec::new();
    for &in_flight in &options.in_flight {
        let (mut castor_runs, mut redis_runs) = (Vec::new(), Vec::new());
        for _ in 0..options.rounds {
            if let Some(redis) = &redis {
                let sample = redis.put(in_flight, options.millis).await;
                print_sample("Redis", in_flight, &sample);
                redis_runs.push(sample);
            }
            let sample = first.put(in_flight, options.millis, &pids).await;
            print_sample("Castor", in_flight, &sample);
            castor_runs.push(sample);
        }
        if let (Some(castor_median), Some(redis_median)) = (
            LoadSample::median(&castor_runs),
            LoadSample::median(&redis_runs),
        ) {
            medians.push((in_flight, castor_median, redis_median));
        }
    }
    for (in_flight, castor_median, redis_median) in medians {
        println!(
            "replicated_put_vs_redis_{in_flight}: {:.0}/s ratio {:.2} (p50 {} us, p99 {} us; Redis {:.0}/s, p50 {} us, p99 {} us)",
            castor_median.rate(),
            castor_median.rate() / redis_median.rate(),
            castor_median.quantile(0.50),
            castor_median.quantile(0.99),
            redis_median.rate(),
            redis_median.quantile(0.50),
            redis_median.quantile(0.99),
        );
    }
    if let Some(redis) = &redis {
        // Not comparable, because each client would wait for the whole pipeline. It is printed
        // because it is faster.
        let sample = redis.put_pipelined(64, options.millis).await;
        print_sample("Redis", 64, &sample);
        println!(
            "  the last with 64 SET and one WAIT in one write of one connection, as no independent clients can"
        );
    }
    for node in nodes {
        node.stop().await;
    }
}

async fn bench_bootstrap(options: &BenchOptions) {
    let sessions = options.sessions;
    let mut launcher = ClusterLauncher::new(&options.folder);
    let redis = if options.redis {
        let servers = RedisCluster::start(&options.folder, 1).await;
        servers.preload(sessions).await;
        Some(servers)
    } else {
        None
    };
    let mut first = launcher.start("node-a").await;
    let mut second = launcher.start("node-b").await;
    first.wait_for_peers(1).await;
    second.wait_for_peers(1).await;
    let id = first.preload(sessions).await;
    second.wait_for_sessions(sessions).await;
    println!(
        "{sessions} values of {} bytes in two processes of each; a third one fills itself",
        load::VALUE_BYTES
    );
    let (mut castor_runs, mut redis_runs) = (Vec::new(), Vec::new());
    for _ in 0..options.rounds {
        if let Some(redis) = &redis {
            let elapsed = redis.time_full_sync(sessions).await;
            println!(
                " Redis: {:.2} s from REPLICAOF until a read is answered",
                elapsed as f64 / 1e6
            );
            redis_runs.push(elapsed);
        }
        let elapsed = time_bootstrap(&mut launcher, sessions, &id).await;
        println!(
            "Castor: {:.2} s from the start of the process until a read is answered",
            elapsed as f64 / 1e6
        );
        castor_runs.push(elapsed);
    }
    if let (Some(castor_median), Some(redis_median)) = (
        load::median(&mut castor_runs),
        load::median(&mut redis_runs),
    ) {
        println!(
            "bootstrap_vs_redis: {:.2} s ratio {:.2} (Redis {:.2} s)",
            castor_median as f64 / 1e6,
            redis_median as f64 / castor_median as f64,
            redis_median as f64 / 1e6,
        );
    }
    second.stop().await;
    first.stop().await;
}

/// Time from the start of a third process until it has answered a read, in microseconds.
async fn time_bootstrap(launcher: &mut ClusterLauncher, sessions: u64, id: &str) -> u64 {
    let clock = Clock::new();
    let start = clock.mono();
    let mut third: BenchNode = launcher.start("node-c").await;
    third.read(id).await;
    let elapsed = clock.mono() - start;
    third.wait_for_sessions(sessions).await;
    third.stop().await;
    launcher.remove_last_seed();
    elapsed
}
