//! The results of the runs, as text, as JSON and as a record.
//!
//! Promises: the last line counts operations, double validations, false refusals, lost sessions and lost cookies.
//! Does not: judge.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use super::sites::Line;
use crate::check::Verdict;
use crate::check::verdict::Rule;
use crate::environment::Environment;
use crate::faults::course::Course;
use crate::faults::races::Ended;
use crate::histogram::Latencies;
use crate::impact::Impact;
use crate::report::number;
use crate::run::{self, Kind, Run, Table};

/// The result of one fault.
#[derive(Debug, Serialize)]
pub struct Outcome {
    /// Its name.
    pub nemesis: String,
    /// Nodes of the cluster.
    pub nodes: usize,
    /// Whether the run passed.
    pub passed: bool,
    /// What went wrong.
    pub failures: Vec<String>,
    /// Answers to the load during the fault, right and wrong ones.
    pub answers: u64,
    /// The mistakes in these.
    pub clients: String,
    /// Mistakes in answers after the fault.
    pub clients_after: String,
    /// Time for a ticket and its validation together during the fault.
    pub pair_time: Latencies,
    /// Acknowledged sessions that were lost although a node survived.
    pub lost: u64,
    /// Right answers to them.
    pub right: u64,
    /// Longest time in which a connected group of nodes had no ready one, in milliseconds.
    pub not_ready_ms: u64,
    /// Time from the end of the fault until all nodes formed one cluster again, in milliseconds.
    pub converged_ms: Option<u64>,
    /// The results of the races, if there were any.
    pub races: Option<Ended>,
    /// What visits took over the line between two sites, if they were measured.
    pub lines: Vec<Line>,
    /// What users noticed, in all protocols.
    pub impact: Impact,
    /// The result of checking the history.
    pub verdict: Verdict,
    /// How it went over time.
    #[serde(skip)]
    pub course: Arc<Course>,
}

/// The results of all runs.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Whether all passed.
    pub passed: bool,
    /// How it ended.
    pub ended: run::Ended,
    /// The runs.
    pub outcomes: Vec<Outcome>,
    /// The environment of the run.
    pub environment: Environment,
}

impl Outcome {
    /// One line, and the mistakes below it.
    pub fn text(&self) -> String {
        let verdict = &self.verdict;
        let pair = |at| number::value(self.pair_time.percentile_ms(at).round());
        let converged = self
            .converged_ms
            .map_or(run::UNKNOWN.to_owned(), |ms| ms.to_string());
        let mut text = format!(
            "{:17} {} nodes: {:>6} operations, {} unknown, {} validated twice, {} refused, {} lost; \
             not ready {} ms, one cluster after {converged} ms; load: {} right; in the fault {} answers, \
             wrong: {}, pairs p50 {} p99 {} max {} ms; after it wrong: {}{}\n",
            self.nemesis,
            self.nodes,
            verdict.operations(),
            verdict.unknown,
            double(verdict),
            verdict.refused(),
            self.lost,
            self.not_ready_ms,
            self.right,
            self.answers,
            self.clients,
            pair(50.0),
            pair(99.0),
            pair(100.0),
            self.clients_after,
            if self.passed { "" } else { "  FAILED" },
        );
        text.push_str(&format!(
            "    first 8 s: {}\n    later:     {}\n",
            self.impact.first_8s, self.impact.later
        ));
        if let Some(races) = &self.races {
            text.push_str(&format!(
                "    races: {} won, {} won twice, {} refused at both nodes, {} undecided, {} not begun; \
                 {} of {} without excuse\n",
                races.won,
                races.twice,
                races.refused,
                races.undecided,
                races.not_begun,
                races.unexcused,
                races.due,
            ));
        }
        for (name, times) in self.visits() {
            text.push_str(&format!(
                "    {name}: {} times, p50 {} p99 {} ms\n",
                times.count(),
                number::value(times.percentile_ms(50.0)),
                number::value(times.percentile_ms(99.0)),
            ));
        }
        for failure in &self.failures {
            text.push_str(&format!("    {failure}\n"));
        }
        text
    }

    /// Both steps of the visits, with the delay of the line.
    fn visits(&self) -> impl Iterator<Item = (String, &Latencies)> {
        self.lines.iter().flat_map(|Line { delay_ms, visits }| {
            [
                ("login for a service", &visits.sign_in),
                ("validation", &visits.validation),
            ]
            .map(|(step, times)| (format!("{step}, line of {delay_ms} ms"), times))
        })
    }
}

impl Report {
    /// Nothing was run yet.
    pub fn new(environment: Environment) -> Self {
        Self {
            passed: true,
            ended: run::Ended::Whole,
            outcomes: Vec::new(),
            environment,
        }
    }

    /// Adds a nemesis.
    pub fn push(&mut self, outcome: Outcome) {
        self.passed &= outcome.passed;
        self.outcomes.push(outcome);
    }

    /// The record of the run.
    pub fn record(&self, lasted: Duration) -> Run {
        let title = "Faults on clusters in network namespaces";
        let mut run = Run::new(Kind::Faults, title, self.environment.clone());
        run.ended = self.ended;
        run.lasted_s = lasted.as_secs_f64();
        run.verdict = self.verdict();
        run.count("nemeses", self.outcomes.len() as u64)
            .count("operations", self.sum(Verdict::operations))
            .count("double_validations", self.sum(double))
            .count("false_refusals", self.sum(Verdict::refused))
            .count("lost_sessions", self.lost())
            .count("lost_cookies", self.lost_cookies());
        run.tables.push(self.table());
        run.note(format!(
            "The histories were verified by the rules of castor-loadtest check: {} operations, of \
             which {} got no response or a 5xx, as is possible during faults.",
            self.sum(Verdict::operations),
            self.sum(|verdict| verdict.unknown)
        ));
        for outcome in &self.outcomes {
            let pair = format!("{}, in the fault", outcome.nemesis);
            run.latency(&pair, &outcome.pair_time);
            for (name, times) in outcome.visits() {
                run.latency(&name, times);
            }
            let title = format!("{}, {} nodes", outcome.nemesis, outcome.nodes);
            run.plots.push(outcome.course.plot(&title));
        }
        run
    }

    /// The results of clients show what the fault made fail, the histories what must never happen.
    fn verdict(&self) -> run::Verdict {
        let failed = self.outcomes.iter().flat_map(|outcome| {
            let says = outcome.failures.iter();
            says.map(|failure| format!("{}: {failure}", outcome.nemesis))
        });
        run::Verdict {
            judged: self.sum(|verdict| verdict.operations().saturating_sub(verdict.unknown)),
            wrong: self.sum(double) + self.lost(),
            forgiven: 0,
            kinds: vec![
                ("ticket validated twice".to_owned(), self.sum(double)),
                ("acknowledged session lost".to_owned(), self.lost()),
            ],
            examples: Vec::new(),
            failures: failed.collect(),
        }
    }

    fn table(&self) -> Table {
        Table::of("Faults", &self.outcomes, |outcome| {
            let verdict = &outcome.verdict;
            let Impact { first_8s, later } = &outcome.impact;
            let passed = if outcome.passed { "passed" } else { "FAILED" };
            [
                ("fault", outcome.nemesis.as_str().into()),
                ("nodes", outcome.nodes.into()),
                ("operations", verdict.operations().into()),
                ("validated twice", double(verdict).into()),
                ("refused", verdict.refused().into()),
                ("sessions lost", outcome.lost.into()),
                ("cookies lost", outcome.impact.lost_cookies().into()),
                ("failed, first 8 s", first_8s.failed_total().into()),
                ("failed later", later.failed_total().into()),
                (
                    "asked to log in, first 8 s",
                    first_8s.asked_to_log_in.into(),
                ),
                ("asked to log in later", later.asked_to_log_in.into()),
                ("not ready, ms", outcome.not_ready_ms.into()),
                ("one cluster after, ms", outcome.converged_ms.into()),
                ("answers in the fault", outcome.answers.into()),
                ("wrong in the fault", outcome.clients.as_str().into()),
                (
                    "pair p99 in the fault, ms",
                    outcome.pair_time.percentile_ms(99.0).into(),
                ),
                ("wrong after it", outcome.clients_after.as_str().into()),
                ("", passed.into()),
            ]
        })
    }

    fn sum(&self, of: fn(&Verdict) -> u64) -> u64 {
        let verdicts = self.outcomes.iter().map(|outcome| &outcome.verdict);
        verdicts.map(of).sum()
    }

    fn lost(&self) -> u64 {
        self.outcomes.iter().map(|outcome| outcome.lost).sum()
    }

    fn lost_cookies(&self) -> u64 {
        let impacts = self.outcomes.iter().map(|outcome| &outcome.impact);
        impacts.map(Impact::lost_cookies).sum()
    }

    /// The last line.
    pub fn last_line(&self) -> String {
        let failed = self
            .outcomes
            .iter()
            .filter(|outcome| !outcome.passed)
            .count();
        format!(
            "{} nemeses, {failed} failed: {} operations, {} double validations, {} false refusals, \
             {} lost sessions, {} lost cookies",
            self.outcomes.len(),
            self.sum(Verdict::operations),
            self.sum(double),
            self.sum(Verdict::refused),
            self.lost(),
            self.lost_cookies(),
        )
    }
}

fn double(verdict: &Verdict) -> u64 {
    verdict.broken_times(Rule::S1)
}
