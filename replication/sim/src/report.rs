//! Summarizes the results of many seeds, with the command that reproduces each violation.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::nemesis::SimFault;
use crate::run::{MAX_HEAL_TIME, SeedOutcome};

/// A day in microseconds.
pub const DAY: u64 = 86_400_000_000;

/// Simulated time is significant only with at least this request rate.
const MIN_OPERATIONS_PER_SECOND: f64 = 10.0;

/// Simulated time is significant only with at least this fault rate.
const MAX_SECONDS_PER_FAULT: f64 = 10.0;

/// Whether there were enough requests and faults for this many simulated microseconds.
pub fn has_enough_activity(time: u64, operations: u64, faults: u64) -> bool {
    let seconds = time as f64 / 1e6;
    operations as f64 >= MIN_OPERATIONS_PER_SECOND * seconds
        && faults as f64 * MAX_SECONDS_PER_FAULT >= seconds
}

/// Totals over many seeds.
#[derive(Debug, Default, Clone)]
pub struct SimSummary {
    /// Number of seeds.
    pub seeds: u64,
    /// Simulated time, microseconds.
    pub simulated_time: u64,
    /// Number of requests.
    pub operations: u64,
    /// Number of requests that succeeded.
    pub successes: u64,
    /// Number of faults by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// The longest time to heal, microseconds.
    pub max_heal_time: u64,
    /// Comparisons that nodes began.
    pub comparisons: u64,
    /// Tickets that digest rounds had to repair.
    pub round_repairs: u64,
    /// The seeds that broke an invariant.
    pub violations: Vec<SeedOutcome>,
}

impl SimSummary {
    /// Adds a seed.
    pub fn add(&mut self, outcome: SeedOutcome) {
        self.seeds += 1;
        self.simulated_time += outcome.time;
        self.operations += outcome.operations;
        self.successes += outcome.successes;
        self.comparisons += outcome.comparisons;
        self.round_repairs += outcome.round_repairs;
        for (fault, count) in &outcome.faults {
            *self.faults.entry(fault).or_default() += count;
        }
        if outcome.violation.is_some() {
            self.violations.push(outcome);
        } else {
            self.max_heal_time = self.max_heal_time.max(outcome.healed_after);
        }
    }

    /// Simulated time in days.
    pub fn days(&self) -> f64 {
        self.simulated_time as f64 / DAY as f64
    }

    fn seconds(&self) -> f64 {
        (self.simulated_time as f64 / 1e6).max(f64::MIN_POSITIVE)
    }

    fn faults(&self) -> u64 {
        self.faults.values().sum()
    }

    /// Returns whether there were enough requests and faults for the simulated time.
    pub fn is_significant(&self) -> bool {
        has_enough_activity(self.simulated_time, self.operations, self.faults())
    }

    /// The report as text.
    pub fn lines(&self) -> Vec<String> {
        let mut lines: Vec<String> = self.violations.iter().flat_map(format_violation).collect();
        let per_second = self.operations as f64 / self.seconds();
        lines.push(format!(
            "{} client operations, {per_second:.1} per simulated second; {} got what they asked for",
            self.operations, self.successes
        ));
        let interval = self.seconds() / self.faults().max(1) as f64;
        let kinds: Vec<String> = self
            .faults
            .iter()
            .map(|(name, n)| format!("{n} {name}"))
            .collect();
        lines.push(format!(
            "{} faults, one every {interval:.1} simulated seconds: {}",
            self.faults(),
            kinds.join(", ")
        ));
        lines.push(format!(
            "healed after {:.1} s at the latest; the bound is {} s",
            self.max_heal_time as f64 / 1e6,
            MAX_HEAL_TIME / 1_000_000
        ));
        lines.push(format!(
            "{} comparisons; digest rounds still had to repair {} tickets",
            self.comparisons, self.round_repairs
        ));
        if !self.is_significant() {
            lines.push("too little happened for these days to count".into());
        }
        lines.push(format!(
            "{} seeds, {:.2} cluster-days, {} violations",
            self.seeds,
            self.days(),
            self.violations.len()
        ));
        lines
    }

    /// The report as JSON.
    pub fn json(&self) -> Value {
        let violations: Vec<Value> = self
            .violations
            .iter()
            .filter_map(|outcome| {
                let violation = outcome.violation.as_ref()?;
                Some(json!({
                    "seed": outcome.seed,
                    "invariant": violation.invariant,
                    "at_ms": violation.at / 1_000,
                    "what": violation.message,
                    "replay": replay_command(outcome.seed),
                }))
            })
            .collect();
        json!({
            "seeds": self.seeds,
            "cluster_days": self.days(),
            "operations": self.operations,
            "granted": self.successes,
            "faults": self.faults,
            "healed_after_ms": self.max_heal_time / 1_000,
            "comparisons": self.comparisons,
            "round_repairs": self.round_repairs,
            "counts": self.is_significant(),
            "violations": violations,
        })
    }
}

/// The command that repeats a seed.
pub fn replay_command(seed: u64) -> String {
    format!("cargo run --release -p castor-sim -- --seed {seed}")
}

/// The violation, and the command that repeats it.
pub fn format_violation(outcome: &SeedOutcome) -> Vec<String> {
    let Some(violation) = &outcome.violation else {
        return Vec::new();
    };
    let at = violation.at as f64 / 1e6;
    vec![
        format!(
            "seed {}: {} violated at {at:.3} s: {}",
            outcome.seed, violation.invariant, violation.message
        ),
        format!("  {}", replay_command(outcome.seed)),
    ]
}

impl SimFault {
    /// The name in summaries.
    pub fn name(self) -> &'static str {
        match self {
            Self::Crash => "crashes",
            Self::Drain => "drains",
            Self::Cut => "cuts",
            Self::OneWayCut => "one-way cuts",
            Self::Partition => "partitions",
            Self::Stop => "stops",
            Self::Storm => "storms",
            Self::DegradedPath => "rough ways",
            Self::LinkFlap => "broken links",
            Self::ClockStep => "clock steps",
            Self::VoteStorm => "vote storms",
            Self::SitePartition => "cuts between sites",
            Self::SiteLoss => "lost sites",
            Self::NewVoters => "new voters",
            Self::ForgetfulQuorum => "forgetful quorums",
        }
    }
}
