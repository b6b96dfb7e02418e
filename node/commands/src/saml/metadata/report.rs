//! What the check of the metadata has found at each point, for people, for programs and for `castor doctor`.

use serde_json::{Value, json};

use crate::table::harmless;
use castor_api::doctor::{Outcome, finding};
use castor_util::words::count_of;

/// One point of the check. Its number never changes its meaning.
#[derive(Debug)]
pub(super) struct Point {
    number: u8,
    subject: &'static str,
    remarks: Vec<Remark>,
    /// What cannot be tested from here.
    not_tested: Option<String>,
    /// Whether that is the main part, so that the point cannot be called good.
    is_open: bool,
}

#[derive(Debug)]
struct Remark {
    is_wrong: bool,
    says: String,
    remedy: String,
}

impl Point {
    pub(super) fn new(number: u8, subject: &'static str) -> Self {
        Self {
            number,
            subject,
            remarks: Vec::new(),
            not_tested: None,
            is_open: false,
        }
    }

    pub(super) fn wrong(&mut self, says: impl Into<String>, remedy: impl Into<String>) {
        self.remark(true, says.into(), remedy.into());
    }

    pub(super) fn advise(&mut self, says: impl Into<String>, remedy: impl Into<String>) {
        self.remark(false, says.into(), remedy.into());
    }

    fn remark(&mut self, is_wrong: bool, says: String, remedy: String) {
        self.remarks.push(Remark {
            is_wrong,
            says,
            remedy,
        });
    }

    /// The point was tested, except for this.
    pub(super) fn leaves(mut self, what: impl Into<String>) -> Self {
        self.not_tested = Some(what.into());
        self
    }

    /// The point could not be tested.
    pub(super) fn untested(mut self, why: impl Into<String>) -> Self {
        self.is_open = true;
        self.leaves(why)
    }

    pub(super) fn is_wrong(&self) -> bool {
        self.remarks.iter().any(|remark| remark.is_wrong)
    }

    /// What is wrong, as findings with this code. Advice is left out.
    pub(super) fn outcome(self, code: &'static str) -> Outcome {
        let wrong = self.remarks.into_iter().filter(|remark| remark.is_wrong);
        let findings = wrong.map(|remark| finding(code, remark.says, remark.remedy));
        Outcome::of(findings.collect()).but(self.not_tested.filter(|_| self.is_open))
    }

    fn result(&self) -> &'static str {
        match (self.is_wrong(), self.is_open, self.remarks.is_empty()) {
            (true, ..) => "wrong",
            (false, true, _) => "untested",
            (false, false, false) => "advice",
            (false, false, true) => "good",
        }
    }
}

pub(super) fn as_text(entity_id: &str, points: &[Point]) -> String {
    let mut lines = Vec::new();
    for point in points {
        lines.push(format!(
            "{:>2}  {:<8}  {}",
            point.number,
            point.result(),
            point.subject
        ));
        let mut add = |text: &str| lines.push(format!("{:14}{}", "", harmless(text)));
        for remark in &point.remarks {
            let is_beside = point.is_wrong() && !remark.is_wrong;
            add(&format!(
                "{}{}",
                if is_beside { "Advice: " } else { "" },
                remark.says
            ));
            add(&format!("  {}", remark.remedy));
        }
        if let Some(what) = &point.not_tested {
            add(&format!("Not tested: {what}."));
        }
    }
    let found = match points.iter().filter(|point| point.is_wrong()).count() {
        0 => "no problems found".to_owned(),
        wrong => format!("{} failed", count_of(wrong, "check", "checks")),
    };
    format!("{}\n\n{}: {found}\n", lines.join("\n"), harmless(entity_id))
}

pub(super) fn as_json(entity_id: &str, points: &[Point]) -> Value {
    let remark =
        |one: &Remark| json!({ "wrong": one.is_wrong, "says": one.says, "remedy": one.remedy });
    let points = points.iter().map(|point| {
        json!({
            "number": point.number,
            "subject": point.subject,
            "result": point.result(),
            "findings": point.remarks.iter().map(remark).collect::<Vec<_>>(),
            "not_tested": point.not_tested,
        })
    });
    json!({ "entity_id": entity_id, "points": points.collect::<Vec<_>>() })
}
