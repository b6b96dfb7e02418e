//! Shows what all checks have come to.

use serde_json::{Value, json};

use super::super::table::harmless;
use super::providers;
use castor_api::doctor::{Finding, Outcome};
use castor_api::upstream::UpstreamState;
use castor_util::words::count_of;

/// The page with a section for each code.
pub(super) const PAGE: &str = "docs/reference/doctor.md";

/// All checks, each with its subject.
pub(super) struct Report {
    /// The node that was asked.
    pub(super) node: String,
    pub(super) checks: Vec<(&'static str, Outcome)>,
    /// Codes that do not count.
    pub(super) accepted: Vec<String>,
    /// The other providers at which people sign in, over all nodes.
    pub(super) providers: Vec<UpstreamState>,
    /// In milliseconds since 1970.
    pub(super) now: u64,
}

impl Report {
    fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.checks.iter().flat_map(|(_, outcome)| match outcome {
            Outcome::Bad(findings) => findings.as_slice(),
            Outcome::Good | Outcome::Untested(_) => &[],
        })
    }

    fn untested(&self) -> impl Iterator<Item = (&str, &str)> {
        self.checks
            .iter()
            .filter_map(|(subject, outcome)| match outcome {
                Outcome::Untested(why) => Some((*subject, why.as_str())),
                Outcome::Good | Outcome::Bad(_) => None,
            })
    }

    fn good(&self) -> Vec<&str> {
        let good = self
            .checks
            .iter()
            .filter(|(_, outcome)| *outcome == Outcome::Good);
        good.map(|(subject, _)| *subject).collect()
    }

    fn is_accepted(&self, finding: &Finding) -> bool {
        self.accepted.iter().any(|code| code == finding.code)
    }

    /// Whether nothing was found that counts.
    pub(super) fn is_clean(&self) -> bool {
        self.findings().all(|finding| self.is_accepted(finding))
    }

    pub(super) fn as_text(&self) -> String {
        let count = self.findings().count();
        let found = match count {
            0 => "nothing wrong was found".to_owned(),
            count => count_of(count, "finding", "findings"),
        };
        let mut out = format!("asked {}: {found}\n", self.node);
        for finding in self.findings() {
            let Finding { code, says, remedy } = finding;
            let accepted = if self.is_accepted(finding) {
                " (accepted)"
            } else {
                ""
            };
            out.push_str(&format!(
                "\n{code}{accepted}\n  {}\n  {}\n  {PAGE}#{code}\n",
                harmless(says),
                harmless(remedy)
            ));
        }
        let untested: Vec<String> = self
            .untested()
            .map(|(subject, why)| format!("  {subject}: {}\n", harmless(why)))
            .collect();
        if !untested.is_empty() {
            out.push_str(&format!("\nnot tested:\n{}", untested.concat()));
        }
        let good = self.good();
        if !good.is_empty() {
            out.push_str(&format!("\ngood: {}\n", good.join(", ")));
        }
        for provider in &self.providers {
            out.push_str(&providers::as_text(provider, self.now));
        }
        out
    }

    pub(super) fn as_json(&self) -> Value {
        let findings = self.findings().map(|finding| {
            json!({
                "code": finding.code,
                "says": finding.says,
                "remedy": finding.remedy,
                "manual": format!("{PAGE}#{}", finding.code),
                "accepted": self.is_accepted(finding),
            })
        });
        let untested = self.untested();
        let untested = untested.map(|(subject, why)| json!({ "check": subject, "why": why }));
        json!({
            "node": self.node,
            "findings": findings.collect::<Vec<_>>(),
            "not_tested": untested.collect::<Vec<_>>(),
            "good": self.good(),
            "providers": self.providers.iter().map(providers::as_json).collect::<Vec<_>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(accepted: &[&str]) -> Report {
        let bad = Outcome::bad("no-link", "a has\nno link".to_owned(), "mend it");
        Report {
            node: "cas1".to_owned(),
            checks: vec![
                ("nodes", Outcome::Good),
                ("links", bad),
                ("clocks", Outcome::Untested("one node".to_owned())),
            ],
            accepted: accepted.iter().map(|code| (*code).to_owned()).collect(),
            providers: Vec::new(),
            now: 0,
        }
    }

    #[test]
    fn what_is_bad_comes_first_and_an_accepted_finding_does_not_count() {
        assert_eq!(
            report(&[]).as_text(),
            "asked cas1: 1 finding\n\nno-link\n  a has\\nno link\n  mend it\n  docs/reference/doctor.md#no-link\n\n\
             not tested:\n  clocks: one node\n\ngood: nodes\n"
        );
        assert!(!report(&["clock-offset"]).is_clean());
        let accepted = report(&["no-link"]);
        assert!(accepted.is_clean());
        assert_eq!(accepted.as_json()["findings"][0]["accepted"], true);
    }
}
