//! The closed loop that measures both systems: a fixed number of tasks on one thread, each with one
//! put under way.

use std::rc::Rc;

use castor_replication::driver::Clock;
use tokio::task::{JoinSet, LocalSet};

use crate::cluster::cpu_time;

/// Size of a value in bytes.
pub(crate) const VALUE_BYTES: usize = 512;

/// The start of each measurement, which is discarded.
const WARM_UP_MS: u64 = 300;

/// The value for this number; no two are equal. It is cheap to make, because the measuring process uses the same
/// processors as the measured ones.
pub(crate) fn value(number: u64) -> String {
    let mut text = format!("{number:016x}");
    let mut state = number;
    while text.len() < VALUE_BYTES {
        // SplitMix64, so that the values cannot be compressed.
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bytes = (mixed ^ (mixed >> 27)).to_le_bytes();
        text.extend(bytes.map(|byte| char::from(b'a' + (byte & 15))));
    }
    text
}

/// The result of one measurement.
#[derive(Clone, Default)]
pub(crate) struct LoadSample {
    /// Duration of each put in microseconds, ascending.
    pub(crate) latencies: Vec<u32>,
    pub(crate) millis: u64,
    /// Puts that were not acknowledged by both other processes.
    pub(crate) partial: u64,
    /// CPU time of all processes, including the measuring one, in microseconds.
    pub(crate) cpu: u64,
}

impl LoadSample {
    pub(crate) fn rate(&self) -> f64 {
        self.latencies.len() as f64 * 1e3 / self.millis as f64
    }

    pub(crate) fn quantile(&self, fraction: f64) -> u32 {
        let last = self.latencies.len().saturating_sub(1);
        let index = (last as f64 * fraction).round() as usize;
        self.latencies.get(index).copied().unwrap_or(0)
    }

    pub(crate) fn cpu_per_put(&self) -> f64 {
        self.cpu as f64 / self.latencies.len().max(1) as f64
    }

    /// Returns the sample with the median rate.
    pub(crate) fn median(samples: &[Self]) -> Option<Self> {
        let mut order: Vec<&Self> = samples.iter().collect();
        order.sort_by(|a, b| a.rate().total_cmp(&b.rate()));
        order.get(order.len() / 2).map(|sample| (*sample).clone())
    }

    pub(crate) fn to_line(&self) -> String {
        let mut line = format!("{} {} {}", self.millis, self.partial, self.cpu);
        for latency in &self.latencies {
            line.push_str(&format!(" {latency}"));
        }
        line
    }

    pub(crate) fn from_line(line: &str) -> Self {
        let mut fields = line.split(' ').map(|field| field.parse::<u64>().unwrap());
        let mut next = || fields.next().unwrap();
        let (millis, partial, cpu) = (next(), next(), next());
        Self {
            latencies: fields.map(|field| field as u32).collect(),
            millis,
            partial,
            cpu,
        }
    }
}

pub(crate) fn median(durations: &mut [u64]) -> Option<u64> {
    durations.sort_unstable();
    durations.get(durations.len() / 2).copied()
}

/// Runs one task per slot for `millis`. `put` returns whether both other processes have the value.
pub(crate) async fn closed_loop<S, P>(
    slots: Vec<S>,
    millis: u64,
    pids: &[u32],
    put: P,
) -> LoadSample
where
    S: 'static,
    P: AsyncFn(&mut S) -> bool + 'static,
{
    let clock = Clock::new();
    let start = clock.mono() + WARM_UP_MS * 1_000;
    let end = start + millis * 1_000;
    let put = Rc::new(put);
    let mut tasks = JoinSet::new();
    let local = LocalSet::new();
    for mut slot in slots {
        let (put, clock) = (Rc::clone(&put), clock.clone());
        let work = async move {
            let (mut latencies, mut partial) = (Vec::with_capacity(1 << 14), 0);
            loop {
                let sent_at = clock.mono();
                let acknowledged = put(&mut slot).await;
                let now = clock.mono();
                if now >= end {
                    return (latencies, partial);
                }
                if sent_at >= start && acknowledged {
                    latencies.push(u32::try_from(now - sent_at).unwrap_or(u32::MAX));
                }
                partial += u64::from(!acknowledged);
            }
        };
        tasks.spawn_local_on(work, &local);
    }
    let mut sample = LoadSample {
        millis,
        ..LoadSample::default()
    };
    let mut pids = pids.to_vec();
    pids.push(std::process::id());
    let cpu_before = cpu_time(&pids);
    local
        .run_until(async {
            while let Some(done) = tasks.join_next().await {
                let (latencies, partial) = done.unwrap();
                sample.latencies.extend(latencies);
                sample.partial += partial;
            }
        })
        .await;
    // This includes the warm-up, so it is scaled to the counted time.
    sample.cpu = (cpu_time(&pids) - cpu_before) * millis / (millis + WARM_UP_MS);
    sample.latencies.sort_unstable();
    sample
}
