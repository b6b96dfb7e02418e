//! Records every request and response of a run in the format of `castor-loadtest check`, and runs
//! that checker on them.

use std::fmt::Write as _;

use castor_loadtest::check::{self, CheckLimits};
use castor_loadtest::history::{
    CallOp, CallOutcome, FaultPhase, HistoryHeader, HistoryLine, RecordedCall,
};

use crate::cluster::{NODES, node_name};
use crate::{BoxError, trace};

/// The history of a run, while it is recorded.
#[derive(Default)]
pub struct RunHistory {
    lines: Vec<HistoryLine>,
    /// The number of service tickets that may be refused because the nodes that held them are gone.
    pub allowed_refusals: u64,
    /// Caller ids that can be reused. An id whose call got no response is never reused.
    idle_callers: Vec<u64>,
    callers: u64,
    sessions: u64,
    pub calls: u64,
    pub valid: u64,
    pub unanswered: u64,
}

pub struct StartedCall {
    process: u64,
    node: usize,
    op: CallOp,
    started_at: u64,
}

impl RunHistory {
    /// Records that a call begins.
    pub fn begin(&mut self, node: usize, op: CallOp) -> StartedCall {
        let process = self.idle_callers.pop().unwrap_or_else(|| {
            self.callers += 1;
            self.callers
        });
        StartedCall {
            process,
            node,
            op,
            started_at: trace::now(),
        }
    }

    /// Records that a call has ended, or was given up.
    pub fn end(&mut self, pending: StartedCall, outcome: CallOutcome, attributes: Option<String>) {
        self.calls += 1;
        match (&pending.op, &outcome) {
            (_, CallOutcome::Unknown) => self.unanswered += 1,
            (CallOp::Validate { .. }, CallOutcome::Ok(_)) => self.valid += 1,
            _ => {}
        }
        let ended = (outcome != CallOutcome::Unknown).then(trace::now);
        if ended.is_some() {
            self.idle_callers.push(pending.process);
        }
        let line = HistoryLine::Call(RecordedCall {
            process: pending.process,
            endpoint: node_name(pending.node),
            op: pending.op,
            started: pending.started_at,
            ended,
            outcome,
            attributes,
        });
        self.push(line);
    }

    /// Names a session that was just acknowledged.
    pub fn new_session(&mut self) -> String {
        self.sessions += 1;
        format!("s{}", self.sessions)
    }

    /// Records that a fault begins or ends.
    pub fn nemesis(&mut self, name: &str, phase: FaultPhase) {
        self.push(HistoryLine::Nemesis {
            name: name.to_owned(),
            phase,
            at: trace::now(),
        });
    }

    fn push(&mut self, line: HistoryLine) {
        let number = self.lines.len() as u64 + 2;
        trace::event(
            &line
                .to_json(number)
                .expect("a history line can be serialized"),
        );
        self.lines.push(line);
    }

    /// Returns the rules that were broken.
    pub fn check(&self) -> Result<Vec<String>, BoxError> {
        let header = HistoryLine::Header(HistoryHeader {
            endpoints: (0..NODES).map(node_name).collect(),
            ..HistoryHeader::default()
        });
        let mut text = String::new();
        let lines = [&header]
            .into_iter()
            .chain(&self.lines)
            .chain([&HistoryLine::End]);
        for (line, number) in lines.zip(1..) {
            writeln!(text, "{}", line.to_json(number)?)?;
        }
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), text)?;
        let limits = CheckLimits {
            refused_max: self.allowed_refusals,
            ..CheckLimits::default()
        };
        let verdict = check::run(file.path(), &limits)?;
        let mut violations = verdict.failures;
        violations.extend(verdict.examples.into_values().flatten());
        for rule in [verdict.b1, verdict.b3] {
            violations.extend(rule.examples);
        }
        if !violations.is_empty() {
            violations.extend(verdict.refused_examples);
        }
        Ok(violations)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history_with(validations: &[&str]) -> RunHistory {
        let mut history = RunHistory::default();
        let text = str::to_owned;
        let service = text("http://app0.example.org/");
        let login = history.begin(0, CallOp::Login { user: text("ada") });
        let session = history.new_session();
        history.end(login, CallOutcome::Ok(session.clone()), None);
        let issue = CallOp::Issue {
            session,
            service: service.clone(),
        };
        let issue = history.begin(0, issue);
        history.end(issue, CallOutcome::Ok(text("ST-1")), None);
        for user in validations {
            let ticket = text("ST-1");
            let service = service.clone();
            let validate = history.begin(1, CallOp::Validate { ticket, service });
            history.end(validate, CallOutcome::Ok(text(user)), None);
        }
        history
    }

    #[test]
    fn double_validation_is_detected() {
        assert_eq!(
            history_with(&["ada"])
                .check()
                .expect("the history can be checked"),
            [""; 0]
        );
        let violations = history_with(&["ada", "ada"])
            .check()
            .expect("the history can be checked");
        assert!(
            violations.iter().any(|rule| rule.starts_with("S1")),
            "{violations:?}"
        );
        let violations = history_with(&["bob"])
            .check()
            .expect("the history can be checked");
        assert!(
            violations.iter().any(|rule| rule.starts_with("S5")),
            "{violations:?}"
        );
    }
}
