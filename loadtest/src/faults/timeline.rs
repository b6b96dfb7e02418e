//! Collects per-second statistics of a fault run for the plots in its report.

use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use crate::clock;
use crate::histogram::LatencyHistogram;
use crate::history::FaultPhase;
use crate::lock::lock;
use crate::run::rates::{MAX_SECONDS, PerSecondCounter, entry_or_grow};
use crate::run::{LineStyle, Plot, PlotMark, RunRecord};

/// Throughput, latency and faults over time.
#[derive(Debug)]
pub struct FaultTimeline {
    started: Instant,
    duration: OnceLock<Duration>,
    inner: Mutex<TimelineData>,
}

#[derive(Debug, Default)]
struct TimelineData {
    pairs: PerSecondCounter,
    failed: PerSecondCounter,
    logins: PerSecondCounter,
    /// Slowest pair of each second, in milliseconds.
    slowest_ms: Vec<f64>,
    healthy_latency: LatencyHistogram,
    fault_latency: LatencyHistogram,
    marks: Vec<PlotMark>,
    active_faults: usize,
}

impl Default for FaultTimeline {
    fn default() -> Self {
        Self {
            started: clock::monotonic(),
            duration: OnceLock::new(),
            inner: Mutex::default(),
        }
    }
}

impl FaultTimeline {
    /// Records a completed pair. `latency` is measured from its scheduled start.
    pub(super) fn record_pair(&self, is_correct: bool, latency: Duration) {
        let elapsed = clock::since(self.started);
        let second = usize::try_from(elapsed.as_secs()).unwrap_or(MAX_SECONDS);
        let mut inner = lock(&self.inner);
        if is_correct {
            inner.pairs.record(elapsed)
        } else {
            inner.failed.record(elapsed)
        }
        match inner.active_faults {
            0 => inner.healthy_latency.record(latency),
            _ => inner.fault_latency.record(latency),
        }
        if second < MAX_SECONDS {
            let slowest = entry_or_grow(&mut inner.slowest_ms, second);
            *slowest = slowest.max(latency.as_secs_f64() * 1000.0);
        }
    }

    pub(super) fn record_login(&self) {
        let elapsed = clock::since(self.started);
        lock(&self.inner).logins.record(elapsed);
    }

    /// Records the start or end of a fault.
    pub fn mark_fault(&self, fault: &str, phase: FaultPhase) {
        let now = clock::since(self.started).as_secs_f64();
        let mut inner = lock(&self.inner);
        match phase {
            FaultPhase::Begin => {
                inner.active_faults += 1;
                inner.marks.push(PlotMark::new(now, fault));
            }
            FaultPhase::End => {
                inner.active_faults = inner.active_faults.saturating_sub(1);
                let mut latest = inner.marks.iter_mut().rev();
                let open_mark = latest.find(|mark| mark.text == fault && mark.until.is_none());
                if let Some(mark) = open_mark {
                    mark.until = Some(now);
                }
            }
        }
    }

    /// Adds the timeline to `run` and sets the run's duration to that of the load.
    pub fn add_to_record(&self, run: &mut RunRecord) {
        let duration = self.freeze_duration();
        let inner = lock(&self.inner);
        run.duration_secs = duration.as_secs_f64();
        run.add_latency("pair, no fault on", &inner.healthy_latency)
            .add_latency("pair, during a fault", &inner.fault_latency)
            .add_panel_series("pairs", "right", "1/s", inner.pairs.points(duration))
            .add_panel_series("pairs", "not right", "1/s", inner.failed.points(duration));
        let slowest = inner.slowest_ms.iter().zip(0_u32..);
        let slowest = slowest.map(|(ms, second)| (f64::from(second) + 0.5, *ms));
        run.add_series("slowest pair", "ms", slowest.collect())
            .add_series("sign-ins", "1/s", inner.logins.points(duration));
        run.marks.extend(inner.marks.iter().cloned());
    }

    /// A plot of the pairs per second, with the faults.
    pub fn plot(&self, title: &str) -> Plot {
        let duration = self.freeze_duration();
        let inner = lock(&self.inner);
        let mut plot = Plot::new(title, "s", "pairs/s");
        plot.add_line("right", LineStyle::Line, inner.pairs.points(duration))
            .add_line("not right", LineStyle::Line, inner.failed.points(duration));
        plot.marks = inner.marks.clone();
        plot
    }

    /// Marks the end of the load.
    pub(super) fn finish(&self) {
        self.freeze_duration();
    }

    /// Returns the duration of the load. The first call fixes the value.
    fn freeze_duration(&self) -> Duration {
        let now = || clock::since(self.started);
        *self.duration.get_or_init(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::RunEnvironment;
    use crate::run::RunKind;

    #[test]
    fn fault_is_marked_and_its_latencies_are_separate() {
        let timeline = FaultTimeline::default();
        timeline.record_pair(true, Duration::from_millis(3));
        timeline.mark_fault("kill -9 n1", FaultPhase::Begin);
        timeline.record_pair(false, Duration::from_millis(900));
        timeline.record_login();
        timeline.mark_fault("kill -9 n1", FaultPhase::End);
        let mut run = RunRecord::new(RunKind::Faults, "t", RunEnvironment::default());
        timeline.add_to_record(&mut run);
        let [mark] = run.marks.as_slice() else {
            panic!("{:?}", run.marks);
        };
        assert!(mark.until.is_some_and(|until| until >= mark.x));
        let counts: Vec<u64> = run.latencies.iter().map(|latency| latency.count).collect();
        assert_eq!(counts, [1, 1]);
        assert_eq!(run.series.len(), 4);
    }
}
