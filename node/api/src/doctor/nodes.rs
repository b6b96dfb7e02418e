//! Checks the nodes and the links between them.
//!
//! The queried node has every node's report on itself and its links, so each link is checked from
//! both ends.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use super::finding::{CheckOutcome, Finding, finding};
use super::{ClusterDiagnostics, DifferenceKind, MissingSetting, NodeInfo, NodeReport};
use crate::status::NodeStatus;

/// A clock with a larger offset is reported. The alert uses the same value.
const MAX_CLOCK_OFFSET_SECS: f64 = 2.0;
const MAX_LISTED_DEFINITIONS: usize = 5;
/// Above this number, findings about node pairs are summarized. Three nodes have six directed
/// links.
const MAX_PAIR_FINDINGS: usize = 6;
const MAX_LISTED_NODES: usize = 5;
/// The datagram size that QUIC requires every path to carry.
const MIN_DATAGRAM_BYTES: u16 = 1_200;

/// Returns whether any node has a link to the node `to`.
fn is_linked(nodes: &BTreeMap<String, NodeReport>, to: &str) -> bool {
    nodes.values().any(|report| report.links.contains_key(to))
}

/// Returns the nodes that at least one node considers alive.
pub(super) fn running_nodes(diagnostics: &ClusterDiagnostics) -> BTreeSet<&str> {
    let peers = diagnostics.status.members.iter();
    let peers = peers
        .filter(|member| member.state != "dead" || is_linked(&diagnostics.nodes, &member.node));
    let names = peers.map(|member| member.node.as_str());
    names.chain([diagnostics.status.node.as_str()]).collect()
}

/// Names the running nodes that have not reported their details, if there are any.
pub(super) fn describe_missing_reports(diagnostics: &ClusterDiagnostics) -> Option<String> {
    let has_reported = |node: &&str| {
        diagnostics
            .nodes
            .get(*node)
            .is_some_and(|report| report.info.is_some())
    };
    let missing: Vec<&str> = running_nodes(diagnostics)
        .into_iter()
        .filter(|node| !has_reported(node))
        .collect();
    (!missing.is_empty()).then(|| {
        format!(
            "{} reports no details: it has just started, or runs another release",
            missing.join(", ")
        )
    })
}

pub(super) fn node_infos(
    diagnostics: &ClusterDiagnostics,
) -> impl Iterator<Item = (&str, &NodeInfo)> {
    let nodes = diagnostics.nodes.iter();
    nodes.filter_map(|(node, report)| Some((node.as_str(), report.info.as_ref()?)))
}

/// Checks that every node is running and ready.
pub(super) fn check_states(diagnostics: &ClusterDiagnostics) -> CheckOutcome {
    let status = &diagnostics.status;
    let running = running_nodes(diagnostics);
    let mut findings = Vec::new();
    let peers = status.members.iter();
    let peers = peers.map(|member| (&member.node, &member.state));
    for (node, state) in peers.chain([(&status.node, &status.state)]) {
        if !running.contains(node.as_str()) {
            let message = format!("{node} is dead: no node has a link to it.");
            let remedy = format!(
                "If it runs, check that its process is not paused, and that the firewall allows the cluster port. Otherwise start it, or run `castor members remove {node}` \
                 if it will not come back."
            );
            findings.push(finding("node-down", message, remedy));
        } else if !matches!(state.as_str(), "ready" | "dead") {
            let message = format!("{node} accepts no requests: it is {state}.");
            let remedy = format!("Run `castor status` on {node} for the reason.");
            findings.push(finding("node-not-ready", message, remedy));
        }
    }
    CheckOutcome::from_findings(findings)
}

/// Checks that each pair of running nodes has a link, as seen from both ends.
pub(super) fn check_links(diagnostics: &ClusterDiagnostics) -> CheckOutcome {
    let running = running_nodes(diagnostics);
    if running.len() < 2 {
        return CheckOutcome::Untested("no other node runs".to_owned());
    }
    let has_link = |from: &str, to: &str| {
        let report = diagnostics.nodes.get(from)?;
        Some(report.links.contains_key(to))
    };
    let mut findings = Vec::new();
    for node in &running {
        for peer in running.iter().filter(|peer| *peer > node) {
            let missing: Vec<String> = [(node, peer), (peer, node)]
                .into_iter()
                .filter(|(from, to)| has_link(from, to) == Some(false))
                .map(|(from, to)| format!("{from} has no link to {to}"))
                .collect();
            if !missing.is_empty() {
                let message = format!("Both nodes run, but {}.", missing.join(", and "));
                let remedy = "Open the UDP port of `cluster.listen` between them in both directions. If one refuses the other, its \
                              log has `no link to peer`.";
                findings.push(([*node, *peer], finding("no-link", message, remedy)));
            }
        }
    }
    summarize_pair_findings(findings)
}

/// Collapses a long list of findings into one that names the most affected node, because 30 nodes
/// form 435 pairs.
fn summarize_pair_findings(mut findings: Vec<([&str; 2], Finding)>) -> CheckOutcome {
    if findings.len() > MAX_PAIR_FINDINGS {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for node in findings.iter().flat_map(|(pair, _)| pair) {
            *counts.entry(node).or_default() += 1;
        }
        let total = findings.len();
        findings.truncate(1);
        let most_affected = counts.iter().max_by_key(|(_, count)| **count);
        if let (Some((node, count)), Some((_, first))) = (most_affected, findings.first_mut()) {
            let nodes = counts.len();
            first.message += &format!(
                " There are {total} such cases among {nodes} nodes; {node} is part of {count}."
            );
        }
    }
    CheckOutcome::from_findings(
        findings
            .into_iter()
            .map(|(_, pair_finding)| pair_finding)
            .collect(),
    )
}

/// Joins node names for a message, and abbreviates a long list.
fn format_node_list(nodes: &[impl Borrow<str>]) -> String {
    match nodes.split_at_checked(MAX_LISTED_NODES) {
        Some((first, more @ [_, _, ..])) => format!("{} and {} more", first.join(", "), more.len()),
        _ => match nodes {
            [first @ .., last] if !first.is_empty() => {
                format!("{} and {}", first.join(", "), Borrow::<str>::borrow(last))
            }
            _ => nodes.join(""),
        },
    }
}

/// Checks that datagrams of normal size pass between the nodes in both directions.
pub(super) fn check_datagram_sizes(diagnostics: &ClusterDiagnostics) -> CheckOutcome {
    let mut findings = Vec::new();
    let (mut links, mut unmeasured) = (0, 0);
    for (from, report) in &diagnostics.nodes {
        for (to, size) in &report.links {
            links += 1;
            unmeasured += usize::from(*size == 0);
            if (1..=MIN_DATAGRAM_BYTES).contains(size) {
                let message = format!(
                    "No datagram of more than {size} bytes passes from {from} to {to}; with 1 byte less there would be no link."
                );
                let remedy = "Raise the MTU between them to at least 1,280 bytes, preferably 1,500. Check \
                     tunnels and ICMP filters.";
                let pair = [from.as_str(), to.as_str()];
                findings.push((pair, finding("small-datagrams", message, remedy)));
            }
        }
    }
    let untested = match (links, unmeasured) {
        (0, _) => Some("there is no link".to_owned()),
        (_, 0) => None,
        _ => Some(
            "some links are younger than 30 s, and their largest datagram is not known yet"
                .to_owned(),
        ),
    };
    summarize_pair_findings(findings).or_untested(untested)
}

/// Checks that the clocks of all hosts agree.
pub(super) fn check_clocks(status: &NodeStatus) -> CheckOutcome {
    let peers = status.members.iter().filter_map(|member| {
        let offset = member.clock_offset_seconds.flatten()?;
        Some((offset, member.node.as_str()))
    });
    let mut offsets: Vec<(f64, &str)> = peers.chain([(0.0, status.node.as_str())]).collect();
    if offsets.len() < 2 {
        return CheckOutcome::Untested("there is no other node to compare with".to_owned());
    }
    offsets.sort_by(|(a, _), (b, _)| a.total_cmp(b));
    let differs = |a: f64, b: f64| (a - b).abs() > MAX_CLOCK_OFFSET_SECS;
    let is_majority = |(candidate, _): &&(f64, &str)| {
        let agreeing = offsets
            .iter()
            .filter(|(other, _)| !differs(*other, *candidate));
        2 * agreeing.count() > offsets.len()
    };
    let Some((majority_offset, _)) = offsets.iter().find(is_majority) else {
        return report_clock_disagreement(&offsets);
    };
    let outliers = offsets
        .iter()
        .filter(|(offset, _)| differs(*offset, *majority_offset));
    let findings = outliers.map(|(offset, node)| {
        let message = format!(
            "The clock of {node} differs by {:.1} s from most others.",
            (offset - majority_offset).abs()
        );
        let remedy =
            format!("Run `timedatectl` on {node}, and start systemd-timesyncd or chrony there.");
        finding("clock-offset", message, remedy)
    });
    CheckOutcome::from_findings(findings.collect())
}

/// Reports that no majority of the clocks agrees. `offsets` must be sorted.
fn report_clock_disagreement(offsets: &[(f64, &str)]) -> CheckOutcome {
    let nodes: Vec<&str> = offsets.iter().map(|(_, node)| *node).collect();
    let spread = offsets.last().zip(offsets.first());
    let spread = spread.map_or(0.0, |((last, _), (first, _))| last - first);
    CheckOutcome::failure(
        "clock-offset",
        format!(
            "The clocks of {} differ by {spread:.1} s, and no majority shows which one is right.",
            format_node_list(&nodes)
        ),
        "Run `timedatectl` on all of them, and start systemd-timesyncd or chrony where it is missing. Until then one-time codes may \
         be refused.",
    )
}

/// Groups nodes that report the same value, largest group first.
fn group_by_value<'a>(
    values: impl Iterator<Item = (&'a str, String)>,
) -> Vec<(String, Vec<&'a str>)> {
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (node, value) in values {
        groups.entry(value).or_default().push(node);
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|(_, nodes)| std::cmp::Reverse(nodes.len()));
    groups
}

/// Checks that all nodes have the same key ring.
pub(super) fn check_key_rings(diagnostics: &ClusterDiagnostics) -> CheckOutcome {
    let report = diagnostics
        .nodes
        .iter()
        .filter(|(_, report)| !report.keys.is_empty());
    let groups = group_by_value(report.map(|(node, report)| (node.as_str(), report.keys.clone())));
    if groups.len() < 2 {
        return CheckOutcome::Passed.or_untested(describe_missing_reports(diagnostics));
    }
    let current = |keys: &str| keys.split(' ').next().unwrap_or_default().to_owned();
    let descriptions: Vec<String> = groups
        .iter()
        .map(|(keys, nodes)| {
            format!(
                "{} (current key {})",
                format_node_list(nodes),
                current(keys)
            )
        })
        .collect();
    CheckOutcome::failure(
        "keys-differ",
        format!(
            "These nodes have different key rings: {}.",
            descriptions.join(", ")
        ),
        "Compare `castor keys list` on them, and give all nodes the same ring.",
    )
}

/// Checks that all nodes run the same release, and that the upgrade to it is finished.
pub(super) fn check_versions(diagnostics: &ClusterDiagnostics) -> CheckOutcome {
    let release = |info: &NodeInfo| format!("{} ({})", info.version, info.revision);
    let groups = group_by_value(node_infos(diagnostics).map(|(node, info)| (node, release(info))));
    if groups.len() > 1 {
        let descriptions: Vec<String> = groups
            .iter()
            .map(|(release, nodes)| format!("{} on {}", release, format_node_list(nodes)))
            .collect();
        return CheckOutcome::failure(
            "versions-differ",
            format!(
                "The nodes run different releases: {}.",
                descriptions.join(", ")
            ),
            "Upgrade the remaining nodes, one after the other.",
        );
    }
    if diagnostics.status.upgrade.as_deref() == Some("open") {
        return CheckOutcome::failure(
            "upgrade-open",
            "The upgrade is not finished: every node can still be rolled back to the previous \
             release."
                .to_owned(),
            "Run `castor upgrade finish` once you no longer need a rollback.",
        );
    }
    CheckOutcome::Passed.or_untested(describe_missing_reports(diagnostics))
}

/// Checks that the queried node runs the installed version, which is that of the calling command.
pub fn check_installed_version(status: &NodeStatus, version: &str, revision: &str) -> CheckOutcome {
    let [running_version, running_revision] =
        [&status.version, &status.revision].map(|value| value.as_deref().unwrap_or("unknown"));
    if (running_version, running_revision) == (version, revision) {
        return CheckOutcome::Passed;
    }
    CheckOutcome::failure(
        "restart-needed",
        format!(
            "{} runs {running_version} ({running_revision}), but {version} ({revision}) is installed.",
            status.node
        ),
        "Restart the node when the others are ready.",
    )
}

/// Checks that service definitions, settings and users are the same on all nodes.
pub(super) fn check_consistency(diagnostics: &ClusterDiagnostics) -> CheckOutcome {
    let local_node = &diagnostics.status.node;
    // Missing settings get their own findings.
    let is_missing = |name: &&String| {
        diagnostics
            .missing_settings
            .iter()
            .any(|setting| setting.key == **name)
    };
    let findings = diagnostics.differences.iter().filter_map(|difference| {
        let (missing, names): (Vec<&String>, Vec<&String>) =
            difference.names.iter().partition(is_missing);
        if names.is_empty() && !missing.is_empty() {
            return None;
        }
        let (code, subject, remedy) = match difference.kind {
            DifferenceKind::Definitions => (
                "definitions-differ",
                "service definitions",
                "Copy the right files to `services.folder` of all nodes, or store them in the cluster with `castor services import`.",
            ),
            DifferenceKind::Settings => (
                "settings-differ",
                "settings",
                "Give these settings the same values in `castor.toml` on all nodes, or remove \
                 them there and use `castor settings set`.",
            ),
            DifferenceKind::Users => (
                "users-differ",
                "users files",
                "Copy the right file to `authn.file.path` of all nodes.",
            ),
        };
        let nodes = format_node_list(&difference.nodes);
        let hint = match (difference.kind, names.as_slice()) {
            (DifferenceKind::Users, _) => String::new(),
            (_, []) => format!(", with something that {local_node} lacks"),
            (_, names) => {
                let names: Vec<&str> = names.iter().map(|name| name.as_str()).collect();
                format!("; look at {}", names.join(", "))
            }
        };
        let message = format!("{nodes} and {local_node} have different {subject}{hint}.");
        Some(finding(code, message, remedy))
    });
    let findings = findings.chain(
        diagnostics
            .missing_settings
            .iter()
            .map(|setting| report_missing_setting(diagnostics, setting)),
    );
    CheckOutcome::from_findings(findings.collect::<Vec<Finding>>())
        .or_untested(describe_missing_reports(diagnostics))
}

/// Reports a setting that only some nodes have. A new or replaced node often lacks one that was
/// added by hand on the others.
fn report_missing_setting(diagnostics: &ClusterDiagnostics, setting: &MissingSetting) -> Finding {
    let missing_on = format_node_list(&setting.missing_on);
    let covers_all_nodes =
        setting.missing_on.len() + setting.present_on.len() == diagnostics.nodes.len();
    let present_on = match setting.present_on.as_slice() {
        [_, _, ..] if covers_all_nodes => "the others have".to_owned(),
        [only] => format!("{only} has"),
        several => format!("{} have", format_node_list(several)),
    };
    let verb = if setting.missing_on.len() == 1 {
        "has"
    } else {
        "have"
    };
    finding(
        "settings-differ",
        format!("{missing_on} {verb} no `{}`; {present_on}.", setting.key),
        "Add it to `castor.toml` there, or reinstall the node from `castor setup write --from`.",
    )
}

/// Checks that all nodes have the same documents, and that no file overrides them.
pub(super) fn check_documents(diagnostics: &ClusterDiagnostics) -> CheckOutcome {
    let local_node = &diagnostics.status.node;
    let mut findings = Vec::new();
    if !diagnostics.lagging_nodes.is_empty() {
        let message = format!(
            "{} and {local_node} have different stored definitions or settings, for longer than \
             replication should take.",
            format_node_list(&diagnostics.lagging_nodes)
        );
        let remedy =
            "Look for `documents` in the logs of these nodes: a disk may be full or read-only.";
        findings.push(finding("documents-differ", message, remedy));
    }
    let mut overridden: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (definitions, nodes) in &diagnostics.overridden_definitions {
        overridden
            .entry(nodes.join(" and "))
            .or_default()
            .push(definitions);
    }
    for (nodes, definitions) in overridden {
        let more = match definitions.len().saturating_sub(MAX_LISTED_DEFINITIONS) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let descriptions = definitions
            .iter()
            .take(MAX_LISTED_DEFINITIONS)
            .copied()
            .collect::<Vec<_>>();
        let message = format!(
            "On {nodes}, files override the stored definitions {}{more}.",
            descriptions.join(", ")
        );
        let remedy = "Remove these files from `services.folder`, give them a higher `evaluationOrder`, or delete the stored definitions.";
        findings.push(finding("definition-hidden", message, remedy));
    }
    CheckOutcome::from_findings(findings)
}

/// Checks that the provider is ready to serve the registered OIDC clients.
pub(super) fn check_oidc_provider(diagnostics: &ClusterDiagnostics) -> CheckOutcome {
    // The advice to create a signing key would replace the one that the services trust.
    if diagnostics.status.state == "bootstrapping" {
        return CheckOutcome::Untested("the node has not loaded the signing keys yet".to_owned());
    }

    let provider = &diagnostics.oidc_provider;
    let clients = match diagnostics.oidc_clients {
        0 => return CheckOutcome::Untested("no service uses it".to_owned()),
        1 => "A service uses".to_owned(),
        many => format!("{many} services use"),
    };
    let (cause, remedy) = match (&provider.addresses, provider.signs) {
        (Some(_), true) => return CheckOutcome::Passed,
        (Some(_), false) => ("there is no signing key", "Run `castor oidc keys init`."),
        (None, _) => (
            "`http.public_url` is not set",
            "Run `castor settings set http.public_url URL` with the URL that users open.",
        ),
    };
    let message = format!("{clients} OpenID Connect, but OIDC logins fail: {cause}.");
    CheckOutcome::failure("openid-connect", message, remedy)
}

/// Checks that all nodes have the same join token, so that it is safe to renew.
pub(super) fn check_join_tokens(status: &NodeStatus) -> CheckOutcome {
    status
        .describe_tokens()
        .map_or(CheckOutcome::Passed, |message| {
            CheckOutcome::failure(
                "tokens-differ",
                message,
                "Give the latest token to all nodes before you run `castor token renew` again.",
            )
        })
}

#[cfg(test)]
mod tests;
