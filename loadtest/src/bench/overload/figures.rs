//! The figures, targets, tables and series of `bench overload`.

use std::time::{Duration, Instant};

use super::cluster::{LimitedCluster, Peak};
use super::phase::{Phase, build_load_table, build_resource_table};
use super::samples::{Operation, Outcome, Sample, SampleWindow};
use crate::bench::saturate::round;
use crate::bench::{Threshold, check_baseline_share, check_threshold};
use crate::clock;
use crate::run::build::as_f64;
use crate::run::{PlotMark, RunRecord, RunVerdict};
use crate::verify::{FailureKind, ResponseTally};

const MIN_LOGIN_GOODPUT_SHARE: f64 = 0.9;
/// What a refusal costs, as a share of a pair. The target for pairs falls by this much for each
/// multiple of the peak.
const REFUSAL_COST: f64 = 0.1;
const MAX_P99_MS: f64 = 1_000.0;
const MAX_FAILED_PERCENT: f64 = 1.0;
const MAX_RECOVERY_SECS: f64 = 2.0;
const MAX_ATTEMPTS_PER_REQUEST: f64 = 1.01;
/// At its start, an overload cannot be told from a burst.
const ONSET: Duration = Duration::from_secs(3);

/// An overload and the time after it.
pub(super) struct OverloadPhases {
    /// The prefix of the figures.
    pub(super) name: String,
    pub(super) operation: Operation,
    /// The offered load, as a multiple of the peak.
    pub(super) factor: f64,
    /// Operations per second.
    pub(super) peak: f64,
    pub(super) overload: Phase,
    pub(super) recovery: Phase,
}

impl OverloadPhases {
    pub(super) fn record(&self, run: &mut RunRecord, cluster: &LimitedCluster<'_>) {
        // Phases that were cut short would give figures that look too good.
        if cluster.harness().stop.is_set() {
            return;
        }
        let (log, access_log) = (cluster.generator.log(), cluster.read_access_log());
        let (samples, name) = (&log.samples, &self.name);
        let mut window = self.overload.select(samples, self.operation);

        self.record_goodput(run, &window);

        let mut check = |figure: &str, value: f64, unit: &str, max: f64| {
            let figure = format!("{name}_{figure}");
            run.add_figure(&figure, round(value, 3), unit);
            check_threshold(run, &figure, value, Threshold::AtMost(max));
        };
        check(
            "p99",
            window.p99_ms(|sample| sample.latency),
            "ms",
            MAX_P99_MS,
        );
        window.period.start += ONSET;
        check(
            "p99_after_3s",
            window.p99_ms(|sample| sample.latency),
            "ms",
            MAX_P99_MS,
        );
        let pairs = self.overload.select(samples, Operation::Pair);
        check(
            "validations_shed",
            pairs.shed_validations_percent(),
            "%",
            MAX_FAILED_PERCENT,
        );
        if self.operation == Operation::Login {
            let failed = as_f64(pairs.count_failures()) / as_f64(pairs.count(|_| true));
            check("sso_failures", 100.0 * failed, "%", MAX_FAILED_PERCENT);
            check(
                "sso_p99",
                pairs.p99_ms(|sample| sample.latency),
                "ms",
                MAX_P99_MS,
            );
        }
        let attempts = self
            .overload
            .count_proxy_requests(&access_log)
            .attempts_per_request();
        check("attempts", attempts, "", MAX_ATTEMPTS_PER_REQUEST);
        let [pairs, logins] = [Operation::Pair, Operation::Login]
            .map(|operation| self.recovery.select(samples, operation));
        let recovery = pairs.last_failure_secs().max(logins.last_failure_secs());
        check("recovery", recovery, "s", MAX_RECOVERY_SECS);
        if recovery > pairs.seconds() / 2.0 {
            run.note_shortfall(format!(
                "{name}_recovery is a lower bound: raise --recovery"
            ));
        }
        self.overload.note_other_limits(run, samples, &access_log);
    }

    fn record_goodput(&self, run: &mut RunRecord, window: &SampleWindow<'_>) {
        let min_share = match self.operation {
            Operation::Pair => round(1.0 - REFUSAL_COST * self.factor, 2),
            Operation::Login => MIN_LOGIN_GOODPUT_SHARE,
        };
        let figure = format!("{}_goodput", self.name);
        check_baseline_share(run, &figure, window.goodput(), self.peak, min_share);

        // The names of the latencies have no factor, so only the highest overload has them.
        if self.name == self.operation.name() {
            record_latencies(run, window);
        }
    }
}

pub(super) fn record_peak(
    run: &mut RunRecord,
    cluster: &LimitedCluster<'_>,
    operation: Operation,
    peak: &Peak,
) {
    if !cluster.harness().stop.is_set() {
        run.add_figure(
            &format!("{}_peak", operation.name()),
            round(peak.rate, 1),
            "1/s",
        );
        peak.phase.note_other_limits(
            run,
            &cluster.generator.log().samples,
            &cluster.read_access_log(),
        );
    }
}

/// Adds the results of an earlier release. Its failures are only noted.
pub(super) fn record_before(run: &mut RunRecord, before: RunRecord) {
    run.duration_secs += before.duration_secs;
    run.ended = before.ended;

    if !before.verdict.passed() {
        run.add_note("before: the run failed");
    }
    for note in before.verdict.failures.iter().chain(&before.notes) {
        run.add_note(format!("before: {note}"));
    }

    for mut figure in before.figures {
        figure.name.insert_str(0, "before_");
        run.figures.push(figure);
    }
}

/// Records what covers the whole run.
pub(super) fn record_details(run: &mut RunRecord, cluster: &LimitedCluster<'_>, started: Instant) {
    let (mut log, phases) = (cluster.generator.log(), &cluster.phases);
    record_verdict(run, &log.tally);
    let shed = log
        .samples
        .iter()
        .filter(|sample| sample.ticket.is_some() && sample.outcome == Outcome::Shed);
    run.add_count("shed_validations", shed.count() as u64);
    run.add_count("valid_after_shedding", log.valid_after_shedding);
    run.add_count("sessions", log.cookies.len() as u64);
    run.add_count("sessions_lost", log.tally.count(FailureKind::SessionLost));
    let tables = [
        build_load_table(phases, &log.samples),
        build_resource_table(phases, &cluster.read_access_log()),
    ];
    run.tables
        .extend(tables.into_iter().filter(|table| !table.rows.is_empty()));
    run.marks.extend(phases.iter().map(|phase| PlotMark {
        until: Some((phase.period.end - started).as_secs_f64()),
        ..PlotMark::new((phase.period.start - started).as_secs_f64(), &phase.name)
    }));
    log.samples.sort_unstable_by_key(|sample| sample.due);
    for operation in [Operation::Pair, Operation::Login] {
        record_series(run, &log.samples, operation, started);
    }
}

/// Tolerates refusals and missing responses, which the figures account for, but no wrong response.
pub(super) fn record_verdict(run: &mut RunRecord, tally: &ResponseTally) {
    run.verdict = RunVerdict {
        tolerated: tally.failure_count() - tally.incorrect_count(),
        failures: std::mem::take(&mut run.verdict.failures),
        ..tally.into()
    };
    for (label, _) in &mut run.verdict.kinds {
        if label == FailureKind::Unavailable.label() {
            label.insert_str(0, "shed or ");
        }
    }
}

fn record_latencies(run: &mut RunRecord, window: &SampleWindow<'_>) {
    let name = window.operation.name();
    for (outcome, label) in [(Outcome::Success, "successful"), (Outcome::Shed, "shed")] {
        let histogram =
            window.histogram(|sample| (sample.outcome == outcome).then_some(sample.latency));
        run.add_latency(&format!("{label} {name}"), &histogram);
    }
    run.add_latency("issue", &window.histogram(|sample| sample.ticket));
    run.add_latency(
        "validate",
        &window.histogram(|sample| sample.latency.checked_sub(sample.ticket?)),
    );
}

/// Adds a point for the arrivals of each second. `samples` are in the order of arrival.
fn record_series(run: &mut RunRecord, samples: &[Sample], operation: Operation, started: Instant) {
    let second = |sample: &Sample| (sample.due - started).as_secs();
    let mut series: [Vec<(f64, f64)>; 3] = Default::default();
    for samples in samples.chunk_by(|a, b| second(a) == second(b)) {
        let window = SampleWindow {
            samples,
            operation,
            period: started..clock::monotonic(),
        };
        let Some(x) = window.arrivals().next().map(second) else {
            continue;
        };
        let values = [
            as_f64(window.count_outcome(Outcome::Success)),
            as_f64(window.count_failures()),
            window.p99_ms(|sample| sample.latency),
        ];
        for (points, value) in series.iter_mut().zip(values) {
            points.push((as_f64(x), value));
        }
    }
    let ([successful, failed, p99], name) = (series, operation.name());
    if !p99.is_empty() {
        run.add_panel_series(name, "successful", "1/s", successful);
        run.add_panel_series(name, "shed or failed", "1/s", failed);
        run.add_series(&format!("{name}, p99"), "ms", p99);
    }
}
