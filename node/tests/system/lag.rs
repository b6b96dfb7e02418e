//! Compares the lag that a node measures with the lag seen from outside.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use serde_json::Value;

use crate::support::demo::{Demo, READY_LIMIT, signal};
use crate::support::person::login_url;
use crate::support::relay::Relays;
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/lag";

/// Delay of all data from the first node to the second, in milliseconds.
const INJECTED_MS: u64 = 200;

/// Number of batches to observe; one arrives in each delay.
const BATCHES: usize = 40;

/// After a longer pause between two looks, the test may have missed a batch.
const BLIND_MS: f64 = INJECTED_MS as f64 / 2.0;

/// A position in a stream, and the time when it was reached, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Point {
    sequence: u64,
    at: f64,
}

impl Point {
    fn of(value: &Value) -> Option<Self> {
        Some(Self {
            sequence: value["sequence"].as_u64()?,
            at: value["at_ms"].as_f64()?,
        })
    }
}

/// The observations from outside, in order.
#[derive(Default)]
struct Seen {
    /// The newest position in the stream of the first node.
    made: Vec<Point>,
    /// The position that the second node had reached.
    applied: Vec<Point>,
    /// Time of each scrape of the first node, and the lag of the second node that it reported, in milliseconds.
    scraped: Vec<(f64, f64)>,
    /// Start and end of the times without observations on a busy machine.
    blind: Vec<(f64, f64)>,
}

impl Seen {
    fn look(&mut self, demo: &Demo) {
        let [first, second] = [0, 1].map(|i| demo.cluster.nodes[i].name.clone());
        let peer = format!("peer=\"{second}\"");
        let lag = demo.metric_of(0, "castor_replication_lag_seconds", &peer) * 1000.0;
        let now = wait::wall_ms();
        let before = self.scraped.last().map_or(now, |(before, _)| *before);
        if now - before > BLIND_MS {
            self.blind.push((before, now));
        }
        self.scraped.push((now, lag));
        self.made.extend(Point::of(&demo.status(0)["head"]));
        let status = demo.status(1);
        let members = status["members"].as_array().into_iter().flatten();
        let mut of_first = members.filter(|m| m["node"] == first.as_str());
        let applied = of_first.next().and_then(|m| Point::of(&m["applied"]));
        self.applied.extend(applied);
        for known in [&mut self.made, &mut self.applied] {
            known.dedup_by_key(|point| point.sequence);
        }
    }

    fn looked(&self, from: f64, to: f64) -> bool {
        self.blind
            .iter()
            .all(|(begin, end)| to < *begin || *end < from)
    }

    /// When the second node had this position, if that was observed.
    fn arrival(&self, sequence: u64) -> Option<f64> {
        let at = self.applied.iter().position(|p| p.sequence >= sequence)?;
        let (before, reached) = (self.applied.get(at.checked_sub(1)?)?, self.applied.get(at)?);
        self.looked(before.at, reached.at).then_some(reached.at)
    }

    /// The time from creation to arrival, for every position that was observed on both nodes.
    fn durations(&self) -> Vec<f64> {
        let begun = self.applied.first().map_or(0, |point| point.sequence);
        let made = self.made.iter().filter(|point| point.sequence > begun);
        let arrived = made.filter_map(|p| Some(self.arrival(p.sequence)? - p.at));
        arrived.collect()
    }

    /// When this position was created; deltas between two observations are assumed to be evenly spaced.
    fn making(&self, sequence: u64) -> Option<f64> {
        let after = self.made.iter().position(|p| p.sequence >= sequence)?;
        let (before, after) = (self.made.get(after.checked_sub(1)?)?, self.made.get(after)?);
        let part = (sequence - before.sequence) as f64 / (after.sequence - before.sequence) as f64;
        Some(before.at + part * (after.at - before.at))
    }

    /// The age of the oldest delta that had not arrived at this time.
    fn lag_at(&self, moment: f64) -> Option<f64> {
        let at = self.applied.iter().rposition(|p| p.at <= moment)?;
        let (arrived, next) = (self.applied.get(at)?, self.applied.get(at + 1)?);
        let oldest = self.making(arrived.sequence + 1)?;
        self.looked(arrived.at, next.at)
            .then_some((moment - oldest).max(0.0))
    }
}

fn mean(values: &[f64]) -> f64 {
    assert!(values.len() >= BATCHES, "only {} values", values.len());
    values.iter().sum::<f64>() / values.len() as f64
}

fn agree(what: &str, inside: f64, outside: f64) {
    let tolerance = (outside * 0.1).max(8.0);
    assert!(
        (inside - outside).abs() <= tolerance,
        "{what}: {inside} ms inside, {outside} ms outside"
    );
}

/// Issues service tickets on the first node, one after the other, while `watch` runs. Each ticket is one delta for
/// every other node.
fn while_it_writes<T>(demo: &Demo, watch: impl FnOnce() -> T) -> T {
    let node = demo.cluster.nodes[0].url.clone();
    let mut person = demo.person();
    person.sign_in(&demo.cluster, &node, APP);
    let enough = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            while !enough.load(Relaxed) {
                person.get(&login_url(&node, APP)).ticket();
            }
        });
        let watched = catch_unwind(AssertUnwindSafe(watch));
        // Also after a failure, or the writer would go on for ever.
        enough.store(true, Relaxed);
        writer.join().expect("tickets were issued all the while");
        watched.unwrap_or_else(|failure| resume_unwind(failure))
    })
}

#[test]
fn the_lag_inside_is_the_lag_outside() {
    let mut demo = Demo::start();
    let nodes: Vec<_> = (0..3).map(|i| demo.cluster_address(i)).collect();
    let relays = Relays::start(&nodes);
    demo.move_behind(&relays.addresses);
    assert!(relays.passed() > 0, "the nodes talk past the relays");
    relays.delay(nodes[0], nodes[1], INJECTED_MS);
    let peer = format!("peer=\"{}\"", demo.cluster.nodes[1].name);
    let acks = |part: &str| {
        let name = format!("castor_replication_ack_duration_seconds_{part}");
        demo.metric_of(0, &name, &peer)
    };
    let (seen, inside) = while_it_writes(&demo, || {
        let late = INJECTED_MS as f64 / 1000.0;
        wait::until("the delay is felt", READY_LIMIT, || {
            let lag = demo.metric_of(0, "castor_replication_lag_seconds", &peer);
            (lag > late).then_some(())
        });
        let mut seen = Seen::default();
        let before = (acks("sum"), acks("count"));
        wait::until("enough batches have arrived", 4 * READY_LIMIT, || {
            seen.look(&demo);
            let intervals = seen.applied.windows(2);
            let observed = intervals.filter(|pair| seen.looked(pair[0].at, pair[1].at));
            (observed.count() >= BATCHES).then_some(())
        });
        let after = (acks("sum"), acks("count"));
        (seen, (after.0 - before.0) / (after.1 - before.1) * 1000.0)
    });
    let outside = mean(&seen.durations());
    assert!(outside >= INJECTED_MS as f64, "{outside}");
    agree("acknowledgement", inside, outside);
    let judged = seen.scraped.iter();
    let pairs: Vec<(f64, f64)> = judged
        .filter_map(|(moment, lag)| Some((*lag, seen.lag_at(*moment)?)))
        .collect();
    let (inside, outside): (Vec<f64>, Vec<f64>) = pairs.into_iter().unzip();
    agree("lag", mean(&inside), mean(&outside));
    wait::until("the lag is over", READY_LIMIT, || {
        let lag = demo.metric_of(0, "castor_replication_lag_seconds", &peer);
        (lag == 0.0).then_some(())
    });
}

#[test]
fn the_lag_to_a_stopped_node_grows_with_time_and_ends_when_it_is_back() {
    let demo = Demo::start();
    let stopped = demo.cluster.nodes[1].pid;
    let peer = format!("peer=\"{}\"", demo.cluster.nodes[1].name);
    let lag = || demo.metric_of(0, "castor_replication_lag_seconds", &peer);
    let stopped_at = wait::wall_ms();
    signal("STOP", stopped);
    let node = demo.cluster.nodes[0].url.clone();
    demo.person().sign_in(&demo.cluster, &node, APP);
    // A lag that grows with time has one start. Each scrape gives an interval for it, however long the scrape takes.
    let (mut earliest, mut latest) = (f64::MIN, f64::MAX);
    let grown = wait::poll(READY_LIMIT, || {
        let before = wait::wall_ms();
        let lag_ms = lag() * 1000.0;
        earliest = earliest.max(before - lag_ms);
        latest = latest.min(wait::wall_ms() - lag_ms);
        (lag_ms >= 6000.0).then_some(())
    });
    signal("CONT", stopped);
    assert!(grown.is_some(), "the lag is {} s", lag());
    assert!(latest > stopped_at - 1000.0, "the lag began too early");
    assert!(
        earliest <= latest + 60.0,
        "off by {} ms in 6 s",
        earliest - latest
    );
    wait::until("the lag is over", READY_LIMIT, || {
        (lag() == 0.0).then_some(())
    });
}
