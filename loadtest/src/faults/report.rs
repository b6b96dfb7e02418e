//! Evaluates the steps of a fault run and builds its report.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::load::LoadWindow;
use super::sessions::SessionCheck;
use super::timeline::FaultTimeline;
use crate::environment::RunEnvironment;
use crate::report;
use crate::run::build::as_f64;
use crate::run::file::write_atomically;
use crate::run::{ReportTable, RunCompletion, RunKind, RunRecord, RunVerdict, TableCell};
use crate::verify::{FailureKind, ResponseTally};

/// How many requests may fail or be refused in a step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorBudget {
    /// No request may fail.
    #[serde(rename = "nothing")]
    #[default]
    NoFault,
    /// Up to [`MINORITY_PERCENT`], while fewer than half of the nodes are down.
    Minority,
    /// Up to [`MAJORITY_PERCENT`], after half of the nodes or more were killed. No ticket can be
    /// decided until the survivors detect this, and valid tickets may be refused.
    Majority,
}

/// The error budget while a minority of the nodes is down.
pub const MINORITY_PERCENT: u64 = 5;
/// The error budget after the loss of a quorum.
pub const MAJORITY_PERCENT: u64 = 50;

impl ErrorBudget {
    /// Returns the budget as a percentage of all requests.
    pub fn percent(self) -> u64 {
        match self {
            Self::NoFault => 0,
            Self::Minority => MINORITY_PERCENT,
            Self::Majority => MAJORITY_PERCENT,
        }
    }
}

/// One step of a run.
#[derive(Debug, Default, Serialize)]
pub struct FaultStep {
    /// The fault.
    pub name: String,
    /// Time from the fault to the first successful login that started after it.
    pub sign_in_after_ms: Option<u64>,
    /// Time from the fault to the start of the last failed login, or 0 if none failed.
    pub sign_ins_failed_until_ms: u64,
    /// Milliseconds until the started node was ready.
    pub ready_after_ms: Option<u64>,
    /// What clients observed during the step.
    #[serde(rename = "seen")]
    pub window: LoadWindow,
    /// Sessions checked at the end of the step.
    #[serde(rename = "checked")]
    pub session_check: SessionCheck,
    /// Readiness probes of the unaffected nodes.
    pub ready_probes: u64,
    /// Probes that did not return 200.
    pub ready_failures: u64,
    #[serde(rename = "allowed")]
    pub budget: ErrorBudget,
    /// Whether the step requires readiness probes.
    pub probed: bool,
    /// Failure messages. Empty if the step passed.
    pub failures: Vec<String>,
}

impl FaultStep {
    /// Records when logins recovered from a fault at `since`. The step fails if this took longer
    /// than `max_outage`.
    pub fn record_login_recovery(
        &mut self,
        since: Instant,
        first_success: Option<Duration>,
        max_outage: Duration,
    ) {
        self.sign_in_after_ms = first_success.map(millis);
        let last_failure = self.window.failed_logins.iter().max();
        let until = last_failure.map_or(Duration::ZERO, |last_failure| {
            last_failure.saturating_duration_since(since)
        });
        self.sign_ins_failed_until_ms = millis(until);
        if first_success.is_none_or(|time| time > max_outage) || until > max_outage {
            self.failures.push(format!(
                "new logins did not work {max_outage:?} after the loss"
            ));
        }
    }

    /// Checks the conditions that apply to every step.
    pub fn evaluate(mut self) -> Self {
        if !self.session_check.all_alive() {
            self.failures.push(format!(
                "{} sessions lost, {} unsettled",
                self.session_check.lost, self.session_check.unsettled
            ));
        }
        let refused = self.window.tally.count(FailureKind::Refused);
        if refused > 0 && self.budget != ErrorBudget::Majority {
            self.failures.push(format!(
                "{refused} live tickets refused although a majority was up"
            ));
        }
        let incorrect = self.window.tally.incorrect_count() - refused;
        if incorrect > 0 {
            self.failures.push(format!(
                "false answers: {}",
                self.window.tally.failure_summary()
            ));
        }
        self.check_availability();
        if self.probed && self.ready_probes == 0 {
            let message = "no untouched node was asked whether it is ready";
            self.failures.push(message.to_owned());
        }
        if self.ready_failures > 0 {
            self.failures.push(format!(
                "{} of {} readiness probes of untouched nodes failed",
                self.ready_failures, self.ready_probes
            ));
        }
        self
    }

    /// Requires successful requests, because a cluster that never responds would otherwise pass.
    fn check_availability(&mut self) {
        if self.window.pairs == 0 {
            self.failures
                .push("no pair of ticket and validation succeeded".to_owned());
        }
        let tally = &self.window.tally;
        let missing = tally.count(FailureKind::Unavailable) + tally.count(FailureKind::NoResponse);
        let failed = missing + tally.count(FailureKind::Refused);
        let total = tally.total();
        let percent = self.budget.percent();
        if failed > tally.allowed_failures(percent) {
            self.failures.push(format!(
                "{failed} of {total} answers refused a live ticket, were 5xx or did not come; \
                 allowed are {percent} %"
            ));
        }
    }
}

/// The results of a fault run.
#[derive(Debug, Serialize)]
pub struct FaultReport {
    /// Name of the run.
    pub run: &'static str,
    /// Whether every step passed.
    pub passed: bool,
    /// Pairs per second of the load.
    pub pairs_per_second: f64,
    /// Logins per second of the load.
    pub sign_ins_per_second: f64,
    pub steps: Vec<FaultStep>,
    pub environment: RunEnvironment,
    pub ended: RunCompletion,
    #[serde(skip)]
    pub(super) timeline: Arc<FaultTimeline>,
}

impl FaultReport {
    pub fn markdown(&self) -> String {
        report::render_markdown(&[self.to_record()])
    }

    pub fn to_record(&self) -> RunRecord {
        let title = match self.run {
            "faults kill" => "Nodes killed and started again under load",
            "faults stop" => "Nodes stopped under load",
            "faults refill" => "Initial sync of killed nodes under load",
            other => other,
        };
        let mut run = RunRecord::new(RunKind::Faults, title, self.environment.clone());
        run.ended = self.ended;
        self.timeline.add_to_record(&mut run);
        run.verdict = self.verdict();
        self.add_figures(&mut run);
        run.tables.push(self.steps_table());
        run.add_note(format!(
            "Constant load through the reverse proxy: {} pairs (a ticket issued and validated) \
             and {} logins a second, open loop. After each step, every acknowledged session is \
             checked at every running node.",
            self.pairs_per_second, self.sign_ins_per_second
        ))
        .add_note(format!(
            "Of all answers in a step, this many may refuse a live ticket, be 5xx or not come: none \
             while nothing is broken, {MINORITY_PERCENT} % while fewer than half of the nodes are \
             gone, {MAJORITY_PERCENT} % after half or more were killed. Refusals are allowed in \
             the last case only."
        ));
        run
    }

    /// Builds the verdict. Failed requests in a step that passed count as tolerated.
    fn verdict(&self) -> RunVerdict {
        let mut tally = ResponseTally::default();
        let mut tolerated = 0;
        let mut failures = Vec::new();
        for step in &self.steps {
            tally.merge(step.window.tally.clone());
            if step.failures.is_empty() {
                tolerated += step.window.tally.failure_count();
            }
            let messages = step.failures.iter();
            failures.extend(messages.map(|failure| format!("{}: {failure}", step.name)));
        }
        RunVerdict {
            tolerated,
            failures,
            ..RunVerdict::from(&tally)
        }
    }

    fn add_figures(&self, run: &mut RunRecord) {
        let sum = |field: fn(&FaultStep) -> u64| self.steps.iter().map(field).sum::<u64>();
        let slowest =
            |field: fn(&FaultStep) -> Option<u64>| self.steps.iter().filter_map(field).max();
        run.add_count("sessions_lost", sum(|step| step.session_check.missing()))
            .add_count("pairs_right", sum(|step| step.window.pairs))
            .add_count("sign_ins_right", sum(|step| step.window.sign_ins));
        let login = slowest(|step| step.sign_in_after_ms);
        let ready = slowest(|step| step.ready_after_ms);
        for (name, ms) in [
            ("first_sign_in_after_a_loss", login),
            ("slowest_start_until_ready", ready),
        ] {
            if let Some(ms) = ms {
                run.add_figure(name, as_f64(ms), "ms");
            }
        }
        let probes = sum(|step| step.ready_probes);
        if probes > 0 {
            let failed = as_f64(sum(|step| step.ready_failures));
            run.add_figure_with_note(
                "readiness_probes_failed",
                failed,
                "",
                &format!("of {probes}"),
            );
        }
    }

    fn steps_table(&self) -> ReportTable {
        ReportTable::from_items("Steps", &self.steps, |step| {
            let tally = &step.window.tally;
            let latency =
                |percentile| TableCell::from(step.window.pair_time.percentile_ms(percentile));
            let failing = step.sign_ins_failed_until_ms;
            [
                ("step", step.name.as_str().into()),
                ("sessions checked", step.session_check.sessions.into()),
                ("at nodes", step.session_check.nodes.len().into()),
                ("lost", step.session_check.missing().into()),
                ("tickets refused", tally.count(FailureKind::Refused).into()),
                ("5xx", tally.count(FailureKind::Unavailable).into()),
                ("no answer", tally.count(FailureKind::NoResponse).into()),
                ("allowed, %", step.budget.percent().into()),
                ("pairs right", step.window.pairs.into()),
                ("pair p50, ms", latency(50.0)),
                ("pair p99, ms", latency(99.0)),
                ("slowest, ms", latency(100.0)),
                ("first login after, ms", step.sign_in_after_ms.into()),
                ("logins failing until, ms", failing.into()),
                ("ready after, ms", step.ready_after_ms.into()),
            ]
        })
    }

    /// Writes `PREFIX.json` (the record), `PREFIX.md` and `PREFIX.html`.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn write(&self, prefix: &Path) -> anyhow::Result<()> {
        let with_suffix = |extension: &str| {
            let mut file = prefix.as_os_str().to_owned();
            file.push(extension);
            PathBuf::from(file)
        };
        let runs = [self.to_record()];
        runs.iter()
            .try_for_each(|run| run.save(&with_suffix(".json")))?;
        write_atomically(&with_suffix(".md"), &report::render_markdown(&runs))?;
        write_atomically(&with_suffix(".html"), &report::render_page(&runs))
    }
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
