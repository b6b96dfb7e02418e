//! The voter list as `castor status`, `castor voters` and `castor doctor` show it.

use castor_api::status::{BlockedChange, Voters};
use castor_proto::ids::NodeName;
use castor_replication::engine::{ChangeBlocked, VoterStatus};

/// Converts the engine's view.
pub fn describe(status: &VoterStatus) -> Voters {
    Voters {
        names: status
            .list
            .as_ref()
            .map(|list| to_texts(&list.names))
            .unwrap_or_default(),
        epoch: status.list.as_ref().map(|list| list.epoch),
        target: to_texts(&status.target),
        blocked: status
            .blocked
            .as_ref()
            .map(|blocked| explain(blocked, status.list.is_some())),
    }
}

fn to_texts(names: &[NodeName]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

fn explain(blocked: &ChangeBlocked, has_list: bool) -> BlockedChange {
    const RECOVER: &str = "Start or reconnect the missing nodes. If they are permanently off, run `castor voters recover`.";
    let (reason, detail, remedy) = match blocked {
        ChangeBlocked::TargetsDiffer(targets) => {
            let each: Vec<String> = targets
                .iter()
                .map(|(target, nodes)| format!("[{target}] on {}", to_texts(nodes).join(", ")))
                .collect();
            (
                "targets_differ",
                format!(
                    "The voters do not change while factors.voters differs: {}.",
                    each.join("; ")
                ),
                "Set the same list on every node. A node without the setting may name itself.",
            )
        }
        ChangeBlocked::Legacy(nodes) => (
            "old_release",
            format!("The voters do not change while members run a release before 0.3: {nodes}."),
            "Upgrade them, or run `castor members remove` if they are gone. Until then, keep the list that they have.",
        ),
        ChangeBlocked::NotReady(nodes) if has_list => (
            "not_ready",
            format!("The change of voters waits for {nodes}."),
            "Start the missing nodes, or correct factors.voters.",
        ),
        ChangeBlocked::NotReady(nodes) => (
            "not_ready",
            format!("The first voter list waits for {nodes}."),
            RECOVER,
        ),
        ChangeBlocked::NoQuorum(nodes) => (
            "no_quorum",
            format!("The voters have no majority. Unreachable, or without stored state: {nodes}."),
            RECOVER,
        ),
        ChangeBlocked::NotStored(nodes) => (
            "not_stored",
            format!("The change of voters was not stored by {nodes}."),
            "Make node.state_folder writable there, or free some space.",
        ),
        ChangeBlocked::Minority => (
            "minority",
            "The first voter list waits for a majority of all nodes and seeds.".to_owned(),
            RECOVER,
        ),
    };
    BlockedChange {
        reason: reason.to_owned(),
        detail,
        remedy: remedy.to_owned(),
    }
}
