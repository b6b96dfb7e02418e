//! Checks that no sessions are left in a journal, and that every node can write one.

use super::diagnostics::ClusterDiagnostics;
use super::finding::{CheckOutcome, Finding, finding};
use crate::journal::{CrashSafety, JournalProblem, JournalProblemKind, JournalState};

/// Returns `None` if the node's release has no journal. A cluster without any journal is a valid
/// choice, so that is not a finding.
pub(super) fn check(diagnostics: &ClusterDiagnostics) -> Option<CheckOutcome> {
    let safety = diagnostics.status.crash_safety()?;

    let mut findings = find_missing_sessions(diagnostics);
    findings.extend(find_faulty_disks(diagnostics));
    findings.extend(find_nodes_without_journal(diagnostics));

    let untested = (safety != CrashSafety::Safe).then(|| safety.to_string());
    Some(CheckOutcome::from_findings(findings).or_untested(untested))
}

fn find_missing_sessions(diagnostics: &ClusterDiagnostics) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    for (_, problem) in list_problems(diagnostics) {
        let code = match problem.kind {
            JournalProblemKind::Unreadable => "journal-unreadable",
            JournalProblemKind::Lost => "sessions-lost",
            JournalProblemKind::Pending => "sessions-pending",
        };

        // Every node reports the pending sessions of the whole cluster.
        let is_repeated = problem.kind == JournalProblemKind::Pending
            && findings.iter().any(|earlier| earlier.code == code);
        if !is_repeated {
            findings.push(finding(code, problem.detail.clone(), &problem.remedy));
        }
    }
    findings
}

fn find_faulty_disks(diagnostics: &ClusterDiagnostics) -> impl Iterator<Item = Finding> {
    let has_own_finding = |node: &str| {
        list_problems(diagnostics)
            .any(|(other, problem)| other == node && problem.kind == JournalProblemKind::Unreadable)
    };

    diagnostics
        .journals
        .iter()
        .filter_map(move |(node, state)| {
            let fault = state.describe_fault().filter(|_| !has_own_finding(node))?;
            let message = format!("{node} cannot write its journal: {fault}.");
            let remedy = "Free some space, or repair the disk. The node needs no restart.";
            Some(finding("journal-disk", message, remedy))
        })
}

fn find_nodes_without_journal(diagnostics: &ClusterDiagnostics) -> Option<Finding> {
    let journals = diagnostics.journals.iter();
    let known = journals.filter(|(_, state)| **state != JournalState::Unknown);
    let off: Vec<&str> = known
        .clone()
        .filter(|(_, state)| **state == JournalState::Off)
        .map(|(node, _)| node.as_str())
        .collect();

    (1..known.count()).contains(&off.len()).then(|| {
        let message = format!(
            "The journal is off on {}, so the other journals would not be restored automatically after a crash of all nodes.",
            off.join(", ")
        );
        let remedy = "Set `tickets.snapshot = \"journal\"` there, and restart one node at a time.";
        finding("journal-partial", message, remedy)
    })
}

/// Lists each problem with the node that reports it, the queried node first.
fn list_problems(
    diagnostics: &ClusterDiagnostics,
) -> impl Iterator<Item = (&str, &JournalProblem)> {
    let local = (
        &diagnostics.status.node,
        diagnostics.status.journal_problems(),
    );
    let peers = diagnostics.peer_journal_problems.iter();
    let peers = peers.map(|(node, problems)| (node, problems.as_slice()));

    [local]
        .into_iter()
        .chain(peers)
        .flat_map(|(node, problems)| problems.iter().map(move |problem| (node.as_str(), problem)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_cause_has_one_finding() {
        let diagnostics = json!({
            "status": {"node": "cas1", "journal": {"problems": [{"kind": "pending"}]}},
            "journals": {"cas1": "stalled", "cas2": "failed", "cas3": "current"},
            "peer_journal_problems": {
                "cas2": [{"kind": "unreadable"}, {"kind": "pending"}],
                "cas3": [{"kind": "pending"}, {"kind": "lost"}],
            },
        });

        let outcome = check(&serde_json::from_value(diagnostics).unwrap());

        let Some(CheckOutcome::Failed(findings)) = outcome else {
            panic!("{outcome:?}");
        };
        let codes: Vec<&str> = findings.iter().map(|finding| finding.code).collect();
        assert_eq!(
            codes,
            [
                "sessions-pending",
                "journal-unreadable",
                "sessions-lost",
                "journal-disk"
            ]
        );
    }
}
