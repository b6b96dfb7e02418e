//! The results of the metadata checks, rendered as text, as JSON or for `castor doctor`.

use serde_json::{Value, json};

use crate::table::sanitize;
use castor_api::doctor::{CheckOutcome, finding};
use castor_util::formatting::pluralize;

/// The result of one check. The numbers are stable across releases.
#[derive(Debug)]
pub(super) struct MetadataCheck {
    number: u8,
    subject: &'static str,
    findings: Vec<MetadataFinding>,
    /// What cannot be tested from here.
    not_tested: Option<String>,
    /// Whether the untested part is essential, so that the check cannot pass.
    is_inconclusive: bool,
}

#[derive(Debug)]
struct MetadataFinding {
    is_error: bool,
    message: String,
    remedy: String,
}

impl MetadataCheck {
    pub(super) fn new(number: u8, subject: &'static str) -> Self {
        Self {
            number,
            subject,
            findings: Vec::new(),
            not_tested: None,
            is_inconclusive: false,
        }
    }

    pub(super) fn error(&mut self, message: impl Into<String>, remedy: impl Into<String>) {
        self.add_finding(true, message.into(), remedy.into());
    }

    pub(super) fn advise(&mut self, message: impl Into<String>, remedy: impl Into<String>) {
        self.add_finding(false, message.into(), remedy.into());
    }

    fn add_finding(&mut self, is_error: bool, message: String, remedy: String) {
        self.findings.push(MetadataFinding {
            is_error,
            message,
            remedy,
        });
    }

    /// Notes an aspect that the check could not test.
    pub(super) fn with_caveat(mut self, caveat: impl Into<String>) -> Self {
        self.not_tested = Some(caveat.into());
        self
    }

    /// Marks the whole check as untested.
    pub(super) fn inconclusive(mut self, reason: impl Into<String>) -> Self {
        self.is_inconclusive = true;
        self.with_caveat(reason)
    }

    pub(super) fn has_errors(&self) -> bool {
        self.findings.iter().any(|finding| finding.is_error)
    }

    /// Converts the errors to doctor findings with this code. Advice is dropped.
    pub(super) fn into_outcome(self, code: &'static str) -> CheckOutcome {
        let errors = self.findings.into_iter().filter(|problem| problem.is_error);
        let findings = errors.map(|problem| finding(code, problem.message, problem.remedy));
        CheckOutcome::from_findings(findings.collect())
            .or_untested(self.not_tested.filter(|_| self.is_inconclusive))
    }

    fn result_label(&self) -> &'static str {
        match (
            self.has_errors(),
            self.is_inconclusive,
            self.findings.is_empty(),
        ) {
            (true, ..) => "wrong",
            (false, true, _) => "untested",
            (false, false, false) => "advice",
            (false, false, true) => "good",
        }
    }
}

pub(super) fn render_text(entity_id: &str, checks: &[MetadataCheck]) -> String {
    let mut lines = Vec::new();
    for check in checks {
        lines.push(format!(
            "{:>2}  {:<8}  {}",
            check.number,
            check.result_label(),
            check.subject
        ));
        let mut add = |text: &str| lines.push(format!("{:14}{}", "", sanitize(text)));
        for finding in &check.findings {
            // Advice needs no label if the result of the whole check is "advice".
            let needs_label = (check.has_errors() || check.is_inconclusive) && !finding.is_error;
            add(&format!(
                "{}{}",
                if needs_label { "Advice: " } else { "" },
                finding.message
            ));
            add(&format!("  {}", finding.remedy));
        }
        if let Some(caveat) = &check.not_tested {
            add(&format!("Not tested: {caveat}."));
        }
    }
    let summary = match checks.iter().filter(|check| check.has_errors()).count() {
        0 => "no problems found".to_owned(),
        errors => format!("{} failed", pluralize(errors, "check", "checks")),
    };
    format!(
        "{}\n\n{}: {summary}\n",
        lines.join("\n"),
        sanitize(entity_id)
    )
}

pub(super) fn render_json(entity_id: &str, checks: &[MetadataCheck]) -> Value {
    let finding_json = |finding: &MetadataFinding| json!({ "wrong": finding.is_error, "says": finding.message, "remedy": finding.remedy });
    let checks = checks.iter().map(|check| {
        json!({
            "number": check.number,
            "subject": check.subject,
            "result": check.result_label(),
            "findings": check.findings.iter().map(finding_json).collect::<Vec<_>>(),
            "not_tested": check.not_tested,
        })
    });
    json!({ "entity_id": entity_id, "points": checks.collect::<Vec<_>>() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_is_labeled_once_with_every_result() {
        let advised = || {
            let mut check = MetadataCheck::new(1, "logo");
            check.advise("It is small.", "Enlarge it.");
            check
        };
        let mut failed = advised();
        failed.error("It is not HTTPS.", "Move it.");
        for check in [advised(), failed, advised().inconclusive("no response")] {
            let text = render_text("idp", &[check]).to_lowercase();
            assert_eq!(text.matches("advice").count(), 1, "{text}");
        }
    }
}
