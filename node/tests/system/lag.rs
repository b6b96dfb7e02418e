//! Compares the lag that a node measures with the lag seen from outside.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use serde_json::Value;

use crate::support::client::login_url;
use crate::support::demo::{DemoCluster, READY_TIMEOUT, signal};
use crate::support::relay::Relays;
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/lag";

/// Delay of all data from the first node to the second, in milliseconds.
const INJECTED_MS: u64 = 200;

/// Number of batches to observe; one arrives in each delay.
const BATCHES: usize = 40;

/// After a longer gap between two samples, the test may have missed a batch.
const MAX_SAMPLE_GAP_MS: f64 = INJECTED_MS as f64 / 2.0;

/// A position in a stream, and the time when it was reached, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq)]
struct StreamSample {
    sequence: u64,
    time_ms: f64,
}

impl StreamSample {
    fn from_json(value: &Value) -> Option<Self> {
        Some(Self {
            sequence: value["sequence"].as_u64()?,
            time_ms: value["at_ms"].as_f64()?,
        })
    }
}

/// The samples that the test has taken, in order.
#[derive(Default)]
struct LagObservations {
    /// The newest position in the stream of the first node.
    produced: Vec<StreamSample>,
    /// The position that the second node had reached.
    applied: Vec<StreamSample>,
    /// Time of each scrape of the first node, and the lag of the second node that it reported, in milliseconds.
    scraped: Vec<(f64, f64)>,
    /// The intervals without samples, which occur on a busy machine.
    gaps: Vec<(f64, f64)>,
}

impl LagObservations {
    fn sample(&mut self, demo: &DemoCluster) {
        let [first, second] = [0, 1].map(|i| demo.cluster.nodes[i].name.clone());
        let peer = format!("peer=\"{second}\"");
        let lag = demo.metric_with_label(0, "castor_replication_lag_seconds", &peer) * 1000.0;
        let now = wait::wall_ms();
        let before = self.scraped.last().map_or(now, |(before, _)| *before);
        if now - before > MAX_SAMPLE_GAP_MS {
            self.gaps.push((before, now));
        }
        self.scraped.push((now, lag));
        self.produced
            .extend(StreamSample::from_json(&demo.status(0)["head"]));
        let status = demo.status(1);
        let members = status["members"].as_array().into_iter().flatten();
        let mut entries = members.filter(|m| m["node"] == first.as_str());
        let applied = entries
            .next()
            .and_then(|m| StreamSample::from_json(&m["applied"]));
        self.applied.extend(applied);
        for samples in [&mut self.produced, &mut self.applied] {
            samples.dedup_by_key(|point| point.sequence);
        }
    }

    fn covers(&self, from: f64, to: f64) -> bool {
        self.gaps
            .iter()
            .all(|(begin, end)| to < *begin || *end < from)
    }

    /// Returns when the second node reached this position, if that was observed.
    fn arrival_time(&self, sequence: u64) -> Option<f64> {
        let index = self.applied.iter().position(|p| p.sequence >= sequence)?;
        let (before, reached) = (
            self.applied.get(index.checked_sub(1)?)?,
            self.applied.get(index)?,
        );
        self.covers(before.time_ms, reached.time_ms)
            .then_some(reached.time_ms)
    }

    /// The time from creation to arrival, for every position that was observed on both nodes.
    fn durations(&self) -> Vec<f64> {
        let first_sequence = self.applied.first().map_or(0, |point| point.sequence);
        let produced = self
            .produced
            .iter()
            .filter(|point| point.sequence > first_sequence);
        let arrived = produced.filter_map(|p| Some(self.arrival_time(p.sequence)? - p.time_ms));
        arrived.collect()
    }

    /// Estimates when this position was created, assuming evenly spaced deltas between two samples.
    fn creation_time(&self, sequence: u64) -> Option<f64> {
        let after = self.produced.iter().position(|p| p.sequence >= sequence)?;
        let (before, after) = (
            self.produced.get(after.checked_sub(1)?)?,
            self.produced.get(after)?,
        );
        let fraction =
            (sequence - before.sequence) as f64 / (after.sequence - before.sequence) as f64;
        Some(before.time_ms + fraction * (after.time_ms - before.time_ms))
    }

    /// The age of the oldest delta that had not arrived at this time.
    fn lag_at(&self, moment: f64) -> Option<f64> {
        let index = self.applied.iter().rposition(|p| p.time_ms <= moment)?;
        let (arrived, next) = (self.applied.get(index)?, self.applied.get(index + 1)?);
        let oldest = self.creation_time(arrived.sequence + 1)?;
        self.covers(arrived.time_ms, next.time_ms)
            .then_some((moment - oldest).max(0.0))
    }
}

fn mean(values: &[f64]) -> f64 {
    assert!(values.len() >= BATCHES, "only {} values", values.len());
    values.iter().sum::<f64>() / values.len() as f64
}

fn assert_close(label: &str, reported: f64, measured: f64) {
    let tolerance = (measured * 0.1).max(8.0);
    assert!(
        (reported - measured).abs() <= tolerance,
        "{label}: reported {reported} ms, measured {measured} ms"
    );
}

/// Issues service tickets on the first node, one after the other, while `watch` runs. Each ticket is one delta for
/// every other node.
fn with_write_load<T>(demo: &DemoCluster, watch: impl FnOnce() -> T) -> T {
    let node = demo.cluster.nodes[0].url.clone();
    let mut user = demo.client();
    user.log_in(&demo.cluster, &node, APP);
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            while !stop.load(Relaxed) {
                user.get(&login_url(&node, APP)).ticket();
            }
        });
        let result = catch_unwind(AssertUnwindSafe(watch));
        // Stop the writer even after a panic.
        stop.store(true, Relaxed);
        writer.join().expect("the writer did not panic");
        result.unwrap_or_else(|failure| resume_unwind(failure))
    })
}

#[test]
fn reported_lag_matches_observed_lag() {
    let mut demo = DemoCluster::start();
    let nodes: Vec<_> = (0..3).map(|i| demo.cluster_address(i)).collect();
    let relays = Relays::start(&nodes);
    demo.restart_behind(&relays.addresses);
    assert!(relays.forwarded() > 0, "the nodes bypass the relays");
    relays.delay(nodes[0], nodes[1], INJECTED_MS);
    let peer = format!("peer=\"{}\"", demo.cluster.nodes[1].name);
    let acks = |suffix: &str| {
        let name = format!("castor_replication_ack_duration_seconds_{suffix}");
        demo.metric_with_label(0, &name, &peer)
    };
    let (observations, reported) = with_write_load(&demo, || {
        let threshold = INJECTED_MS as f64 / 1000.0;
        wait::until("the lag exceeds the injected delay", READY_TIMEOUT, || {
            let lag = demo.metric_with_label(0, "castor_replication_lag_seconds", &peer);
            (lag > threshold).then_some(())
        });
        let mut observations = LagObservations::default();
        let before = (acks("sum"), acks("count"));
        wait::until("enough batches have arrived", 4 * READY_TIMEOUT, || {
            observations.sample(&demo);
            let intervals = observations.applied.windows(2);
            let observed =
                intervals.filter(|pair| observations.covers(pair[0].time_ms, pair[1].time_ms));
            (observed.count() >= BATCHES).then_some(())
        });
        let after = (acks("sum"), acks("count"));
        (
            observations,
            (after.0 - before.0) / (after.1 - before.1) * 1000.0,
        )
    });
    let measured = mean(&observations.durations());
    assert!(measured >= INJECTED_MS as f64, "{measured}");
    assert_close("acknowledgement", reported, measured);
    let scrapes = observations.scraped.iter();
    let pairs: Vec<(f64, f64)> = scrapes
        .filter_map(|(moment, lag)| Some((*lag, observations.lag_at(*moment)?)))
        .collect();
    let (reported, measured): (Vec<f64>, Vec<f64>) = pairs.into_iter().unzip();
    assert_close("lag", mean(&reported), mean(&measured));
    wait::until("the lag is zero", READY_TIMEOUT, || {
        let lag = demo.metric_with_label(0, "castor_replication_lag_seconds", &peer);
        (lag == 0.0).then_some(())
    });
}

#[test]
fn lag_to_suspended_node_grows_and_clears_on_resume() {
    let demo = DemoCluster::start();
    let stopped = demo.cluster.nodes[1].pid;
    let peer = format!("peer=\"{}\"", demo.cluster.nodes[1].name);
    let lag = || demo.metric_with_label(0, "castor_replication_lag_seconds", &peer);
    let stopped_at = wait::wall_ms();
    signal("STOP", stopped);
    let node = demo.cluster.nodes[0].url.clone();
    demo.client().log_in(&demo.cluster, &node, APP);
    // A steadily growing lag has a fixed start time. Each scrape bounds that time, however long the
    // scrape takes.
    let (mut earliest, mut latest) = (f64::MIN, f64::MAX);
    let grown = wait::poll(READY_TIMEOUT, || {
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
    wait::until("the lag is zero", READY_TIMEOUT, || {
        (lag() == 0.0).then_some(())
    });
}
