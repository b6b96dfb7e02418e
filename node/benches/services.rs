//! Benchmarks the lookup of a URL's service definition among ten definitions and among a thousand.
//!
//! `cargo bench -p castor-node --bench services -- [DEFINITIONS]` (default 1,000). The two
//! registries are measured alternately, so that background load affects both equally. The output
//! has the median of the rounds for each kind of URL. Exits with 1 if the large registry is more
//! than twice as slow.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::print_stdout)]

use std::hint::black_box;

use castor_services::definition::{DefinitionReport, RegisteredService};
use castor_services::registry::RegistrySnapshot;
use castor_util::clock;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The median of these rounds is reported.
const ROUNDS: usize = 41;
const SEARCHES_PER_ROUND: usize = 2_000;
/// How much slower the large registry may be.
const MAX_RATIO: f64 = 2.0;

fn definition(id: u64, order: u64, pattern: &str) -> RegisteredService {
    let text = serde_json::json!({
        "@class": "org.apereo.cas.services.CasRegisteredService",
        "id": id, "name": format!("Application {id}"), "evaluationOrder": order,
        "serviceId": pattern,
    });
    RegisteredService::parse(&text.to_string(), &mut DefinitionReport::default()).unwrap()
}

fn pattern(n: u64) -> String {
    match n % 5 {
        0 => format!(r"^https://app{n}\.example\.edu/.*"),
        1 => format!(r"^https?://(www\.)?app{n}\.example\.edu(:\d+)?(/.*)?$"),
        2 => format!(r"^https://portal\.example\.edu/app{n}(/.*)?$"),
        3 => format!(r"^https://([a-z0-9-]+\.)*app{n}\.example\.edu/.*"),
        _ => format!(r"^https://app{n}\.example\.edu/(?!public/).*"),
    }
}

fn build_registry(count: u64) -> (RegistrySnapshot, f64) {
    let mut services: Vec<RegisteredService> = (0..count - 1)
        .map(|n| definition(n, 10, &pattern(n)))
        .collect();
    let catch_all = r"^https://([^/]+\.)?example\.edu(:\d+)?/.*";
    services.push(definition(count, 9000, catch_all));
    let started_at = clock::monotonic();
    let snapshot = RegistrySnapshot::new(services);
    (snapshot, started_at.elapsed().as_secs_f64() * 1e3)
}

/// Returns URLs of one kind, spread over a registry of `count` definitions.
fn urls(kind: &str, count: u64) -> Vec<String> {
    let url_for = |n: u64| match kind {
        "one of the definitions" => match n % 5 {
            2 => format!("https://portal.example.edu/app{n}/start?lang=en"),
            _ => format!("https://app{n}.example.edu/start?lang=en&x=y"),
        },
        "the catch-all" => format!("https://host{n}.example.edu/start?lang=en"),
        _ => format!("https://host{n}.elsewhere.org/start?lang=en"),
    };
    // Use each kind of pattern equally often, regardless of the registry's size.
    let rounds = (count - 1) / 5;
    (0..50)
        .map(|index| url_for(index * rounds / 50 * 5 + index % 5))
        .collect()
}

/// Returns the mean time of one search in nanoseconds.
fn time_round(snapshot: &RegistrySnapshot, urls: &[String]) -> f64 {
    let started_at = clock::monotonic();
    for index in 0..SEARCHES_PER_ROUND {
        black_box(snapshot.search(black_box(&urls[index % urls.len()])).found);
    }
    started_at.elapsed().as_secs_f64() * 1e9 / SEARCHES_PER_ROUND as f64
}

fn median(mut samples: Vec<f64>) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples[samples.len() / 2]
}

fn main() {
    let mut arguments = std::env::args().filter_map(|arg| arg.parse::<u64>().ok());
    let count = arguments.next().unwrap_or(1000).max(20);
    let ((small, _), (large, build_ms)) = (build_registry(10), build_registry(count));
    println!("{count} definitions: index built in {build_ms:.1} ms");
    let mut worst: f64 = 0.0;
    for kind in ["one of the definitions", "the catch-all", "none"] {
        let (small_urls, large_urls) = (urls(kind, 10), urls(kind, count));
        let tried = large_urls.iter().map(|url| large.search(url).tried).max();
        let (mut small_ns, mut large_ns) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            small_ns.push(time_round(&small, &small_urls));
            large_ns.push(time_round(&large, &large_urls));
        }
        let (small_ns, large_ns) = (median(small_ns), median(large_ns));
        let ratio = large_ns / small_ns;
        worst = worst.max(ratio);
        println!(
            "{kind}: 10 definitions {small_ns:.0} ns, {count} definitions {large_ns:.0} ns, \
             ratio {ratio:.2}, at most {} tried",
            tried.unwrap_or(0)
        );
    }
    if worst > MAX_RATIO {
        println!("more than {MAX_RATIO} times slower");
        std::process::exit(1);
    }
}
