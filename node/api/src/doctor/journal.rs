//! Checks that every node can write a session journal.

use super::diagnostics::ClusterDiagnostics;
use super::finding::{CheckOutcome, finding};
use crate::journal::{CrashSafety, JournalState};

/// Returns `None` if the node's release has no journal. A cluster without any journal is a valid
/// choice, so that is not a finding.
pub(super) fn check(diagnostics: &ClusterDiagnostics) -> Option<CheckOutcome> {
    let safety = diagnostics.status.crash_safety()?;
    let journals = diagnostics
        .journals
        .iter()
        .filter(|(_, state)| **state != JournalState::Unknown);
    let off = journals
        .clone()
        .filter(|(_, state)| **state == JournalState::Off);
    let off: Vec<&str> = off.map(|(node, _)| node.as_str()).collect();
    let partial = (1..journals.clone().count()).contains(&off.len()).then(|| {
        let message = format!("The journal is off on {}, so the other journals would not be restored after a crash of all nodes.", off.join(", "));
        let remedy = "Set `tickets.snapshot = \"journal\"` there, and restart one node at a time.";
        finding("journal-partial", message, remedy)
    });
    let faults = journals.filter_map(|(node, state)| {
        let message = format!(
            "{node} cannot write its journal: {}.",
            state.describe_fault()?
        );
        let remedy = "Free some space, or repair the disk. The node needs no restart.";
        Some(finding("journal-disk", message, remedy))
    });
    let outcome = CheckOutcome::from_findings(faults.chain(partial).collect());
    Some(outcome.or_untested((safety != CrashSafety::Safe).then(|| safety.to_string())))
}
