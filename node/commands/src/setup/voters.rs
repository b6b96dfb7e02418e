//! Chooses the MFA voters of a plan. They stay the same from run to run, and new ones go to the zones that have the fewest.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use castor_proto::ids::NodeName;
use castor_proto::voters::VoterSet;
use castor_util::files::{self, PUBLIC};

use super::plan::SetupPlan;
use super::templates::default_voter_count;

fn voters_path(ca_dir: &Path) -> PathBuf {
    ca_dir.join("voters")
}

/// Returns the voters of the last run, or an empty set for a new cluster. Releases before 0.3 kept
/// no file, and chose the first nodes by name.
pub(super) fn read_previous(ca_dir: &Path, plan: &SetupPlan) -> anyhow::Result<VoterSet> {
    let path = voters_path(ca_dir);
    if path.exists() {
        let text = castor_config::source::read_bounded(&path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        return text
            .split_whitespace()
            .map(NodeName::parse)
            .collect::<Result<_, _>>()
            .with_context(|| path.display().to_string());
    }
    let folders = std::fs::read_dir(ca_dir).into_iter().flatten().flatten();
    let nodes: VoterSet = folders
        .filter(|entry| entry.path().join("node.pem").exists())
        .filter_map(|entry| NodeName::parse(entry.file_name().to_str()?).ok())
        .collect();
    // Directories of removed nodes are left behind, so prefer nodes that are still in the plan.
    let planned = nodes.select(|node| plan.nodes.contains_key(node));
    let nodes = if planned.len() >= 3 { planned } else { nodes };
    Ok(nodes
        .iter()
        .take(default_voter_count(nodes.len()))
        .cloned()
        .collect())
}

pub(super) fn choose(plan: &SetupPlan, previous: &VoterSet) -> VoterSet {
    if let Some(voters) = &plan.voters {
        return voters.clone();
    }
    let mut chosen: Vec<&NodeName> = Vec::new();
    for _ in 0..default_voter_count(plan.nodes.len()) {
        let voters_in_zone = |node: &NodeName| {
            chosen
                .iter()
                .filter(|voter| plan.zones.get(**voter) == plan.zones.get(node))
                .count()
        };
        let next = plan
            .nodes
            .keys()
            .filter(|node| !chosen.contains(node))
            .min_by_key(|node| (!previous.contains(node), voters_in_zone(node)));
        chosen.extend(next);
    }
    chosen.into_iter().cloned().collect()
}

/// Stores the voters for the next run. Returns what the operator has to do if they have changed.
pub(super) fn record(
    ca_dir: &Path,
    previous: &VoterSet,
    voters: &VoterSet,
) -> anyhow::Result<Option<String>> {
    let text: String = voters.iter().map(|name| format!("{name}\n")).collect();
    files::write(&voters_path(ca_dir), text.as_bytes(), PUBLIC)?;
    Ok((!previous.is_empty() && previous != voters).then(|| format!(
        "The voters change from {previous} to {voters} once every running node has the new list. Keep a majority of the old \
         voters running until `castor voters list` shows it. Set the same factors.voters on joined hosts, and in the token with \
         `castor token update`. To choose other voters, also joined hosts, set `voters` in the plan."
    )))
}
