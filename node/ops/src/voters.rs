//! The voter list as `castor status`, `castor voters` and `castor doctor` show it.

use castor_api::status::{BlockedChange, VoterListStatus};
use castor_proto::ids::NodeName;
use castor_replication::engine::{VoterChangeBlocked, VoterStatus};

/// Converts the engine's voter status to the API type.
pub fn describe(status: &VoterStatus) -> VoterListStatus {
    VoterListStatus {
        names: status
            .list
            .as_ref()
            .map(|list| to_strings(&list.names))
            .unwrap_or_default(),
        epoch: status.list.as_ref().map(|list| list.epoch),
        target: to_strings(&status.target),
        blocked: status
            .blocked
            .as_ref()
            .map(|blocked| describe_blocked_change(blocked, status.list.is_some())),
    }
}

fn to_strings(names: &[NodeName]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

fn describe_blocked_change(blocked: &VoterChangeBlocked, has_list: bool) -> BlockedChange {
    const RECOVERY_ADVICE: &str = "Start or reconnect the missing nodes. If they are permanently off, run `castor voters recover`.";
    let (reason, detail, remedy) = match blocked {
        VoterChangeBlocked::TargetsDiffer(targets) => {
            let groups: Vec<String> = targets
                .iter()
                .map(|(target, nodes)| format!("[{target}] on {}", to_strings(nodes).join(", ")))
                .collect();
            (
                "targets_differ",
                format!(
                    "The voters do not change while factors.voters differs: {}.",
                    groups.join("; ")
                ),
                "Set the same list on every node. A node without the setting may name itself.",
            )
        }
        VoterChangeBlocked::Legacy(nodes) => (
            "old_release",
            format!("The voters do not change while members run a release before 0.3: {nodes}."),
            "Upgrade them, or run `castor members remove` if they are gone. Until then, keep the list that they have.",
        ),
        VoterChangeBlocked::NotReady(nodes) if has_list => (
            "not_ready",
            format!("The change of voters waits for {nodes}."),
            "Start the missing nodes, or correct factors.voters.",
        ),
        VoterChangeBlocked::NotReady(nodes) => (
            "not_ready",
            format!("The first voter list waits for {nodes}."),
            RECOVERY_ADVICE,
        ),
        VoterChangeBlocked::NoQuorum(nodes) => (
            "no_quorum",
            format!("The voters have no majority. Unreachable, or without stored state: {nodes}."),
            RECOVERY_ADVICE,
        ),
        VoterChangeBlocked::NotStored(nodes) => (
            "not_stored",
            format!("The change of voters was not stored by {nodes}."),
            "Make node.state_folder writable there, or free some space.",
        ),
        VoterChangeBlocked::Minority => (
            "minority",
            "The first voter list waits for a majority of all nodes and seeds.".to_owned(),
            RECOVERY_ADVICE,
        ),
    };
    BlockedChange {
        reason: reason.to_owned(),
        detail,
        remedy: remedy.to_owned(),
    }
}
