//! What a check of the cluster can come to.

/// Something that is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub code: &'static str,
    /// One sentence with the values.
    pub message: String,
    /// One sentence.
    pub remedy: String,
}

/// What a check has come to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckOutcome {
    Passed,
    /// At least one finding.
    Failed(Vec<Finding>),
    /// Why it could not be tested.
    Untested(String),
}

impl CheckOutcome {
    /// Good without findings.
    pub fn from_findings(findings: Vec<Finding>) -> Self {
        match findings.is_empty() {
            true => Self::Passed,
            false => Self::Failed(findings),
        }
    }

    pub fn failure(code: &'static str, message: String, remedy: impl Into<String>) -> Self {
        Self::Failed(vec![finding(code, message, remedy)])
    }

    /// The same, unless nothing was found although a part could not be tested.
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

/// The sentence of the only finding, for tests.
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
