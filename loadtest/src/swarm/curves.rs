//! Converts the samples of one or more consecutive runs into time series on a shared axis.

use std::collections::BTreeMap;

use super::gauge::cpu_between;
use super::run::{SwarmOutcome, SwarmSample};
use crate::run::build::rate_over;
use crate::run::{PlotMark, RunRecord};

const MIB: f64 = 1_048_576.0;

/// Request rate, CPU, memory, latency and replication lag over time.
#[derive(Default)]
pub struct SeriesBuilder {
    requests: Vec<(f64, f64)>,
    cores: Vec<(f64, f64)>,
    memory: BTreeMap<String, Vec<(f64, f64)>>,
    latencies: BTreeMap<&'static str, Vec<(f64, f64)>>,
    lag: BTreeMap<String, Vec<(f64, f64)>>,
    marks: Vec<PlotMark>,
}

impl SeriesBuilder {
    /// Adds a run that began `offset` seconds after the beginning.
    pub fn add_run(&mut self, outcome: &SwarmOutcome, offset: f64) {
        self.marks
            .push(PlotMark::new(offset, outcome.plan.name.clone()));
        self.add_slices(outcome, offset);
        for pair in outcome.samples.windows(2) {
            let [before, after] = pair else { continue };
            let time = after.at - before.at;
            if time <= 0.0 {
                continue;
            }
            let at = offset + after.at;
            let requests = after.counts.requests.saturating_sub(before.counts.requests);
            self.requests.push((at, rate_over(requests, time)));
            if let Some(cpu_seconds) = cpu_between(&before.nodes, &after.nodes) {
                self.cores.push((at, cpu_seconds / time));
            }
        }
        for (number, name) in outcome.nodes.iter().enumerate() {
            let resident = |sample: &SwarmSample| {
                let reading = (*sample.nodes.get(number)?)?;
                Some((offset + sample.at, reading.resident / MIB))
            };
            let points = outcome.samples.iter().filter_map(resident);
            self.memory.entry(name.clone()).or_default().extend(points);
        }
    }

    fn add_slices(&mut self, outcome: &SwarmOutcome, offset: f64) {
        for sample in &outcome.samples {
            let Some(slice) = &sample.slice else {
                continue;
            };
            let at = offset + sample.at;
            for (names, percentiles) in [
                (["ticket p50", "ticket p99", "ticket slowest"], slice.ticket),
                (
                    ["validate p50", "validate p99", "validate slowest"],
                    slice.validate,
                ),
            ] {
                let values = names.into_iter().zip(percentiles.into_iter().flatten());
                for (name, ms) in values.filter(|(_, ms)| ms.is_finite()) {
                    self.latencies.entry(name).or_default().push((at, ms));
                }
            }
            for (name, lag) in &slice.lag {
                let points = self.lag.entry(name.clone()).or_default();
                points.push((at, lag * 1000.0));
            }
        }
    }

    pub fn add_to_record(self, run: &mut RunRecord) {
        run.add_series("requests", "1/s", self.requests);
        if !self.cores.is_empty() {
            run.add_series("CPU of all nodes", "cores", self.cores);
        }
        for (name, points) in self.latencies {
            run.add_panel_series("latency", name, "ms", points);
        }
        for (name, points) in self.lag {
            run.add_panel_series("replication lag", &name, "ms", points);
        }
        for (name, points) in self.memory {
            if !points.is_empty() {
                run.add_panel_series("memory", &name, "MiB", points);
            }
        }
        if self.marks.len() > 1 {
            run.marks.extend(self.marks);
        }
    }
}
