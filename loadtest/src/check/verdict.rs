//! The result of checking a history, as text and JSON.
//!
//! It lists every rule, with a few examples of each violation.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use serde::Serialize;

use super::CheckLimits;
use crate::history::{CallOutcome, RecordedCall};

/// The rules that must hold without exception.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum SafetyRule {
    /// A ticket is validated at most once.
    S1,
    /// Every validated ticket was issued before, once, for this service.
    S2,
    /// No ticket or session is accepted after it expires.
    S3,
    /// A logged-out session yields no tickets and is never restored.
    S4,
    /// The user and attributes match the login.
    S5,
}

impl SafetyRule {
    const ALL: [Self; 5] = [Self::S1, Self::S2, Self::S3, Self::S4, Self::S5];

    fn description(self) -> &'static str {
        match self {
            Self::S1 => "a ticket is validated at most once",
            Self::S2 => "a validated ticket was issued, for this service",
            Self::S3 => "nothing works after it has expired",
            Self::S4 => "a logged-out session stays logged out",
            Self::S5 => "user and attributes are those of the login",
        }
    }
}

/// Counts an anomaly that is tolerated within a bound.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct BoundedRuleStats {
    /// Responses or sessions that could have shown the anomaly. If 0, the rule was not tested.
    #[serde(rename = "looked_at")]
    pub checked: u64,
    /// Occurrences within the bound. `None` if nothing was checked or the rule has no time bound.
    pub within: Option<u64>,
    /// The longest delay within the bound.
    pub longest_us: Option<u64>,
    /// Occurrences beyond the bound.
    pub beyond: u64,
    pub examples: Vec<String>,
}

impl BoundedRuleStats {
    pub(super) const MAX_EXAMPLES: usize = 10;

    /// Counts a response that could have shown the anomaly.
    pub(super) fn record_check(&mut self) {
        self.checked += 1;
        self.within.get_or_insert(0);
    }

    /// Counts a tolerated anomaly, observed `delay` microseconds after the login or logout.
    pub(super) fn record_within_bound(&mut self, delay: u64) {
        *self.within.get_or_insert(0) += 1;
        self.longest_us = self.longest_us.max(Some(delay));
    }

    pub(super) fn record_violation(&mut self, message: impl FnOnce() -> String) {
        self.beyond += 1;
        if self.examples.len() < Self::MAX_EXAMPLES {
            self.examples.push(message());
        }
    }
}

/// Validations during one fault, or shortly after it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct FaultValidations {
    /// Validations of issued tickets.
    pub validations: u64,
    /// Calls without a response.
    pub unanswered: u64,
    /// Valid tickets that were refused although no call can have used them.
    pub refused: u64,
    /// Set on the entry for the time without faults.
    #[serde(skip)]
    pub(super) fault_free: bool,
}

/// The result of checking a history.
#[derive(Debug, Clone, Default, Serialize)]
pub struct CheckVerdict {
    /// Whether all safety (S) rules hold and all bounded (B) rules are within their bounds.
    pub passed: bool,
    /// Path of the history.
    pub file: String,
    /// Calls by kind.
    pub calls: BTreeMap<&'static str, u64>,
    /// Calls without a response.
    pub unknown: u64,
    /// Tickets issued.
    pub tickets: usize,
    /// Sessions acknowledged.
    pub sessions: usize,
    /// Violations of each safety rule. All must be 0.
    pub safety: BTreeMap<SafetyRule, u64>,
    pub examples: BTreeMap<SafetyRule, Vec<String>>,
    /// B1: new sessions that a node recognized only later.
    pub b1: BoundedRuleStats,
    /// B2: tickets issued after an acknowledged logout. Beyond the bound, this also violates S4.
    pub b2: BoundedRuleStats,
    /// B3: acknowledged sessions lost.
    pub b3: BoundedRuleStats,
    /// B4: validations by fault.
    pub b4: BTreeMap<String, FaultValidations>,
    /// Some of the valid tickets that were refused.
    pub refused_examples: Vec<String>,
    /// Failure messages. Empty if the check passed.
    pub failures: Vec<String>,
}

impl CheckVerdict {
    pub fn violation_count(&self, rule: SafetyRule) -> u64 {
        self.safety.get(&rule).copied().unwrap_or(0)
    }

    /// Returns the number of valid tickets that were refused.
    pub fn false_refusals(&self) -> u64 {
        self.b4.values().map(|fault| fault.refused).sum()
    }

    pub fn call_count(&self) -> u64 {
        self.calls.values().sum()
    }

    pub(super) fn record_call(&mut self, call: &RecordedCall) {
        *self.calls.entry(call.op.name()).or_default() += 1;
        self.unknown += u64::from(call.outcome == CallOutcome::Unknown);
    }

    pub(super) fn record_violation(&mut self, rule: SafetyRule, message: impl FnOnce() -> String) {
        *self.safety.entry(rule).or_default() += 1;
        let examples = self.examples.entry(rule).or_default();
        if examples.len() < BoundedRuleStats::MAX_EXAMPLES {
            examples.push(message());
        }
    }

    pub(super) fn finalize(&mut self, file: &Path, limits: &CheckLimits) {
        self.file = file.display().to_string();
        for rule in SafetyRule::ALL {
            let count = *self.safety.entry(rule).or_default();
            if count > 0 {
                let message = format!("{rule:?} broken {count} times: {}", rule.description());
                self.failures.push(message);
            }
        }
        if self.b1.beyond > 0 {
            let count = self.b1.beyond;
            let message = format!("B1: a session was not visible in time, {count} times");
            self.failures.push(message);
        }
        let lost = self.b3.beyond;
        if lost > limits.lost_max {
            let message = format!("B3: {lost} sessions lost, allowed are {}", limits.lost_max);
            self.failures.push(message);
        }
        let without_fault: u64 = self
            .b4
            .values()
            .filter(|fault| fault.fault_free)
            .map(|fault| fault.refused)
            .sum();
        let during_faults = self.false_refusals() - without_fault;
        if without_fault > 0 {
            let message = format!("B4: {without_fault} live tickets refused without a fault");
            self.failures.push(message);
        }
        if during_faults > limits.refused_max {
            let max = limits.refused_max;
            let message =
                format!("B4: {during_faults} live tickets refused in faults, allowed are {max}");
            self.failures.push(message);
        }
        if self.call_count() == 0 {
            self.failures.push("no call was recorded".to_owned());
        }
        self.passed = self.failures.is_empty();
    }

    /// Formats the verdict for the terminal.
    pub fn to_text(&self) -> String {
        let calls: Vec<String> = self
            .calls
            .iter()
            .map(|(op, count)| format!("{count} {op}"))
            .collect();
        let mut text = format!(
            "{}: {} calls ({}), {} without an answer; {} sessions, {} tickets\n",
            self.file,
            self.call_count(),
            calls.join(", "),
            self.unknown,
            self.sessions,
            self.tickets
        );
        for (rule, count) in &self.safety {
            let _ = writeln!(text, "  {rule:?}  {count:>6}  {}", rule.description());
            for example in self.examples.get(rule).into_iter().flatten() {
                let _ = writeln!(text, "              {example}");
            }
        }
        self.write_bounded_rules(&mut text);
        for failure in &self.failures {
            let _ = writeln!(text, "{failure}");
        }
        let _ = writeln!(text, "{}", if self.passed { "passed" } else { "FAILED" });
        text
    }

    fn write_bounded_rules(&self, text: &mut String) {
        let rows = [
            ("B1", &self.b1, "sessions not visible in time"),
            (
                "B2",
                &self.b2,
                "(counted as S4) logouts that took effect too late",
            ),
            ("B3", &self.b3, "sessions lost"),
        ];
        for (name, rule, description) in rows {
            let _ = write!(text, "  {name}  {:>6}  {description}", rule.beyond);
            if let (Some(within), Some(longest)) = (rule.within, rule.longest_us) {
                let longest = longest / 1000;
                let _ = write!(text, "; {within} within the bound, longest {longest} ms");
            }
            if rule.checked == 0 {
                text.push_str("; nothing was asked that could show it");
            }
            text.push('\n');
            for example in &rule.examples {
                let _ = writeln!(text, "              {example}");
            }
        }
        let _ = writeln!(
            text,
            "  B4  {:>6}  live tickets refused",
            self.false_refusals()
        );
        for (name, fault) in &self.b4 {
            let (refused, unanswered) = (fault.refused, fault.unanswered);
            let _ = writeln!(
                text,
                "              {name}: {refused} refused, {unanswered} without an answer, of {} \
                 validations",
                fault.validations
            );
        }
        for example in &self.refused_examples {
            let _ = writeln!(text, "              {example}");
        }
    }
}
