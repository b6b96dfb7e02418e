//! The results of health checks.

/// A problem that a check has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub code: &'static str,
    /// One sentence that describes the problem, with the observed values.
    pub message: String,
    /// One sentence on how to fix it.
    pub remedy: String,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckOutcome {
    Passed,
    /// At least one finding.
    Failed(Vec<Finding>),
    /// The check could not run, for the given reason.
    Untested(String),
}

impl CheckOutcome {
    /// Returns `Passed` if there are no findings.
    pub fn from_findings(findings: Vec<Finding>) -> Self {
        if findings.is_empty() {
            Self::Passed
        } else {
            Self::Failed(findings)
        }
    }

    pub fn failure(code: &'static str, message: String, remedy: impl Into<String>) -> Self {
        Self::Failed(vec![finding(code, message, remedy)])
    }

    /// Turns `Passed` into `Untested` if a part of the check could not run.
    pub fn or_untested(self, untested: Option<String>) -> Self {
        match (self, untested) {
            (Self::Passed, Some(reason)) => Self::Untested(reason),
            (outcome, _) => outcome,
        }
    }
}

pub fn finding(code: &'static str, message: String, remedy: impl Into<String>) -> Finding {
    Finding {
        code,
        message,
        remedy: remedy.into(),
    }
}

/// Asserts that there is exactly one finding, with this code, and returns its message. For tests.
#[doc(hidden)]
#[expect(clippy::panic, reason = "only tests use it")]
#[track_caller]
pub fn expect_single_finding(outcome: CheckOutcome, code: &str) -> String {
    match outcome {
        CheckOutcome::Failed(findings) if findings.len() == 1 && findings[0].code == code => {
            findings[0].message.clone()
        }
        other => panic!("{other:?}"),
    }
}
