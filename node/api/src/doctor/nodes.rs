//! Judges the nodes and what is between them.
//!
//! The asked node knows what every node says of itself and of its links, so that each pair is judged from both ends.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use super::finding::{Finding, Outcome, finding};
use super::{About, Lacking, Picture, Said, What};
use crate::status::Status;

/// From this difference on a clock counts as wrong, in seconds; the alert has the same.
const OFFSET: f64 = 2.0;
/// Most stored definitions that one finding names.
const HIDDEN_MAX: usize = 5;
/// Most findings of one kind about pairs of nodes: three nodes have six directions.
const PAIRS_MAX: usize = 6;
/// How many nodes a sentence names, if there are many.
const NAMES_MAX: usize = 5;
/// QUIC works with no less than this, in bytes.
const DATAGRAM_LEAST: u16 = 1_200;

/// Whether any of these nodes has a link to this one.
fn is_linked(nodes: &BTreeMap<String, Said>, to: &str) -> bool {
    nodes.values().any(|said| said.links.contains_key(to))
}

/// The nodes that run, as far as any node can tell.
pub(super) fn running(picture: &Picture) -> BTreeSet<&str> {
    let others = picture.status.members.iter();
    let others =
        others.filter(|member| member.state != "dead" || is_linked(&picture.nodes, &member.node));
    let names = others.map(|member| member.node.as_str());
    names.chain([picture.status.node.as_str()]).collect()
}

/// Those that run and tell nothing about themselves.
pub(super) fn silent(picture: &Picture) -> Option<String> {
    let tells = |node: &&str| {
        picture
            .nodes
            .get(*node)
            .is_some_and(|said| said.about.is_some())
    };
    let silent: Vec<&str> = running(picture)
        .into_iter()
        .filter(|node| !tells(node))
        .collect();
    (!silent.is_empty()).then(|| {
        format!(
            "{} reports no details: it has just started, or runs another release",
            silent.join(", ")
        )
    })
}

/// What every node says about itself, by node.
pub(super) fn abouts(picture: &Picture) -> impl Iterator<Item = (&str, &About)> {
    let nodes = picture.nodes.iter();
    nodes.filter_map(|(node, said)| Some((node.as_str(), said.about.as_ref()?)))
}

/// Whether every node runs and is ready.
pub(super) fn states(picture: &Picture) -> Outcome {
    let status = &picture.status;
    let running = running(picture);
    let mut findings = Vec::new();
    let others = status.members.iter();
    let others = others.map(|member| (&member.node, &member.state));
    for (node, state) in others.chain([(&status.node, &status.state)]) {
        if !running.contains(node.as_str()) {
            let says = format!("{node} is dead: no node has a link to it.");
            let remedy = format!(
                "If it runs, open the cluster port in the firewall. Otherwise start it, or run `castor members remove {node}` \
                 if it will not come back."
            );
            findings.push(finding("node-down", says, remedy));
        } else if !matches!(state.as_str(), "ready" | "dead") {
            let says = format!("{node} accepts no requests: it is {state}.");
            let remedy = format!("See what `castor status` on {node} says about it.");
            findings.push(finding("node-not-ready", says, remedy));
        }
    }
    Outcome::of(findings)
}

/// Whether each two nodes that run have a link, seen from both.
pub(super) fn links(picture: &Picture) -> Outcome {
    let running = running(picture);
    if running.len() < 2 {
        return Outcome::Untested("no other node runs".to_owned());
    }
    let sees = |from: &str, to: &str| {
        let said = picture.nodes.get(from)?;
        Some(said.links.contains_key(to))
    };
    let mut findings = Vec::new();
    for one in &running {
        for other in running.iter().filter(|other| *other > one) {
            let missing: Vec<String> = [(one, other), (other, one)]
                .into_iter()
                .filter(|(from, to)| sees(from, to) == Some(false))
                .map(|(from, to)| format!("{from} has no link to {to}"))
                .collect();
            if !missing.is_empty() {
                let says = format!("Both nodes run, but {}.", missing.join(", and "));
                let remedy = "Open the UDP port of `cluster.listen` between them in both directions. If one refuses the other, its \
                              log has `no link to peer`.";
                findings.push(([*one, *other], finding("no-link", says, remedy)));
            }
        }
    }
    of_pairs(findings)
}

/// Findings about two nodes each. Thirty nodes are 435 pairs, so many findings become one, which names the node that most have in
/// common.
fn of_pairs(mut findings: Vec<([&str; 2], Finding)>) -> Outcome {
    if findings.len() > PAIRS_MAX {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for node in findings.iter().flat_map(|(pair, _)| pair) {
            *counts.entry(node).or_default() += 1;
        }
        let all = findings.len();
        findings.truncate(1);
        let most = counts.iter().max_by_key(|(_, count)| **count);
        if let (Some((node, count)), Some((_, first))) = (most, findings.first_mut()) {
            let nodes = counts.len();
            first.says += &format!(
                " There are {all} such cases among {nodes} nodes; {node} is part of {count}."
            );
        }
    }
    Outcome::of(findings.into_iter().map(|(_, one)| one).collect())
}

/// Names in a sentence; of many, only the first ones.
fn listed(nodes: &[impl Borrow<str>]) -> String {
    match nodes.split_at_checked(NAMES_MAX) {
        Some((first, more @ [_, _, ..])) => format!("{} and {} more", first.join(", "), more.len()),
        _ => nodes.join(" and "),
    }
}

/// Whether datagrams of a usual size pass between the nodes, in both directions.
pub(super) fn datagrams(picture: &Picture) -> Outcome {
    let mut findings = Vec::new();
    let (mut links, mut young) = (0, 0);
    for (from, said) in &picture.nodes {
        for (to, size) in &said.links {
            links += 1;
            young += usize::from(*size == 0);
            if (1..=DATAGRAM_LEAST).contains(size) {
                let says = format!(
                    "No datagram of more than {size} bytes passes from {from} to {to}; with 1 byte less there would be no link."
                );
                let remedy = "Raise the MTU between them to at least 1,280 bytes, preferably 1,500. Check \
                     tunnels and ICMP filters.";
                let pair = [from.as_str(), to.as_str()];
                findings.push((pair, finding("small-datagrams", says, remedy)));
            }
        }
    }
    let untested = match (links, young) {
        (0, _) => Some("there is no link".to_owned()),
        (_, 0) => None,
        _ => Some(
            "some links are younger than 30 s, and their largest datagram is not known yet"
                .to_owned(),
        ),
    };
    of_pairs(findings).but(untested)
}

/// Whether the clocks of all hosts agree.
pub(super) fn clocks(status: &Status) -> Outcome {
    let others = status.members.iter().filter_map(|member| {
        let offset = member.clock_offset_seconds.flatten()?;
        Some((offset, member.node.as_str()))
    });
    let mut offsets: Vec<(f64, &str)> = others.chain([(0.0, status.node.as_str())]).collect();
    if offsets.len() < 2 {
        return Outcome::Untested("there is no other node to compare with".to_owned());
    }
    offsets.sort_by(|(a, _), (b, _)| a.total_cmp(b));
    let differs = |a: f64, b: f64| (a - b).abs() > OFFSET;
    let is_most = |(shown, _): &&(f64, &str)| {
        let alike = offsets.iter().filter(|(other, _)| !differs(*other, *shown));
        2 * alike.count() > offsets.len()
    };
    let Some((most, _)) = offsets.iter().find(is_most) else {
        return disagreeing(&offsets);
    };
    let wrong = offsets.iter().filter(|(offset, _)| differs(*offset, *most));
    let findings = wrong.map(|(offset, node)| {
        let says = format!(
            "The clock of {node} differs by {:.1} s from most others.",
            (offset - most).abs()
        );
        let remedy =
            format!("Run `timedatectl` on {node}, and start systemd-timesyncd or chrony there.");
        finding("clock-offset", says, remedy)
    });
    Outcome::of(findings.collect())
}

/// No majority of the clocks shows the same. They are sorted.
fn disagreeing(offsets: &[(f64, &str)]) -> Outcome {
    let nodes: Vec<&str> = offsets.iter().map(|(_, node)| *node).collect();
    let most = offsets.last().zip(offsets.first());
    let most = most.map_or(0.0, |((last, _), (first, _))| last - first);
    Outcome::bad(
        "clock-offset",
        format!(
            "The clocks of {} differ by {most:.1} s, and no majority shows which one is right.",
            listed(&nodes)
        ),
        "Run `timedatectl` on all of them, and start systemd-timesyncd or chrony where it is missing. Until then one-time codes may \
         be refused.",
    )
}

/// Groups of nodes that say the same, the largest first.
fn groups<'a>(said: impl Iterator<Item = (&'a str, String)>) -> Vec<(String, Vec<&'a str>)> {
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (node, says) in said {
        groups.entry(says).or_default().push(node);
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|(_, nodes)| std::cmp::Reverse(nodes.len()));
    groups
}

/// Whether all nodes have the same key ring.
pub(super) fn keys(picture: &Picture) -> Outcome {
    let said = picture
        .nodes
        .iter()
        .filter(|(_, said)| !said.keys.is_empty());
    let groups = groups(said.map(|(node, said)| (node.as_str(), said.keys.clone())));
    if groups.len() < 2 {
        return Outcome::Good.but(silent(picture));
    }
    let current = |keys: &str| keys.split(' ').next().unwrap_or_default().to_owned();
    let shown: Vec<String> = groups
        .iter()
        .map(|(keys, nodes)| format!("{} (current key {})", listed(nodes), current(keys)))
        .collect();
    Outcome::bad(
        "keys-differ",
        format!(
            "These nodes have different key rings: {}.",
            shown.join(", ")
        ),
        "Compare `castor keys list` on them, and give all nodes the same ring.",
    )
}

/// Whether all nodes run the same release, and the upgrade to it is finished.
pub(super) fn versions(picture: &Picture) -> Outcome {
    let release = |about: &About| format!("{} ({})", about.version, about.revision);
    let groups = groups(abouts(picture).map(|(node, about)| (node, release(about))));
    if groups.len() > 1 {
        let shown: Vec<String> = groups
            .iter()
            .map(|(release, nodes)| format!("{} on {}", release, listed(nodes)))
            .collect();
        return Outcome::bad(
            "versions-differ",
            format!("The nodes run different releases: {}.", shown.join(", ")),
            "Upgrade the remaining nodes, one after the other.",
        );
    }
    if picture.status.upgrade.as_deref() == Some("open") {
        return Outcome::bad(
            "upgrade-open",
            "The upgrade is not finished: every node can still be rolled back to the previous \
             release."
                .to_owned(),
            "Run `castor upgrade finish` once you no longer need a rollback.",
        );
    }
    Outcome::Good.but(silent(picture))
}

/// Whether the asked node runs the program that is installed: this one.
pub fn installed(status: &Status, version: &str, revision: &str) -> Outcome {
    let [runs, made_from] =
        [&status.version, &status.revision].map(|told| told.as_deref().unwrap_or("unknown"));
    if (runs, made_from) == (version, revision) {
        return Outcome::Good;
    }
    Outcome::bad(
        "restart-needed",
        format!(
            "{} runs {runs} ({made_from}), but {version} ({revision}) is installed.",
            status.node
        ),
        "Restart the node when the others are ready.",
    )
}

/// Whether definitions, settings and users are the same on all nodes.
pub(super) fn alike(picture: &Picture) -> Outcome {
    let asked = &picture.status.node;
    // Those are named by themselves.
    let is_lacking = |name: &&String| picture.lacking.iter().any(|one| one.key == **name);
    let findings = picture.differences.iter().filter_map(|difference| {
        let (known, names): (Vec<&String>, Vec<&String>) =
            difference.names.iter().partition(is_lacking);
        if names.is_empty() && !known.is_empty() {
            return None;
        }
        let (code, what, remedy) = match difference.what {
            What::Definitions => (
                "definitions-differ",
                "service definitions",
                "Copy the right files to `services.folder` of all nodes, or store them in the cluster with `castor services import`.",
            ),
            What::Settings => (
                "settings-differ",
                "settings",
                "Give these settings the same values in `castor.toml` on all nodes, or remove \
                 them there and use `castor settings set`.",
            ),
            What::Users => (
                "users-differ",
                "users files",
                "Copy the right file to `authn.file.path` of all nodes.",
            ),
        };
        let nodes = listed(&difference.nodes);
        let place = match (difference.what, names.as_slice()) {
            (What::Users, _) => String::new(),
            (_, []) => format!(", with something that {asked} lacks"),
            (_, names) => {
                let names: Vec<&str> = names.iter().map(|name| name.as_str()).collect();
                format!("; look at {}", names.join(", "))
            }
        };
        let says = format!("{nodes} and {asked} have different {what}{place}.");
        Some(finding(code, says, remedy))
    });
    let findings = findings.chain(picture.lacking.iter().map(|one| lacking(picture, one)));
    Outcome::of(findings.collect::<Vec<Finding>>()).but(silent(picture))
}

/// A node that was added or replaced often lacks what somebody has written on the others.
fn lacking(picture: &Picture, one: &Lacking) -> Finding {
    let without = listed(&one.without);
    let are_all = one.without.len() + one.with.len() == picture.nodes.len();
    let with = match one.with.as_slice() {
        [_, _, ..] if are_all => "the others have".to_owned(),
        [only] => format!("{only} has"),
        several => format!("{} have", listed(several)),
    };
    let have = if one.without.len() == 1 {
        "has"
    } else {
        "have"
    };
    finding(
        "settings-differ",
        format!("{without} {have} no `{}`; {with}.", one.key),
        "Add it to `castor.toml` there, or reinstall the node from `castor setup write --from`.",
    )
}

/// Whether all nodes have the documents that the cluster keeps, and use them.
pub(super) fn documents(picture: &Picture) -> Outcome {
    let asked = &picture.status.node;
    let mut findings = Vec::new();
    if !picture.behind.is_empty() {
        let says = format!(
            "{} and {asked} have different stored definitions or settings, for longer than \
             replication should take.",
            listed(&picture.behind)
        );
        let remedy =
            "Look for `documents` in the logs of these nodes: a disk may be full or read-only.";
        findings.push(finding("documents-differ", says, remedy));
    }
    let mut hidden: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (what, nodes) in &picture.hidden {
        hidden.entry(nodes.join(" and ")).or_default().push(what);
    }
    for (nodes, what) in hidden {
        let more = match what.len().saturating_sub(HIDDEN_MAX) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let shown = what.iter().take(HIDDEN_MAX).copied().collect::<Vec<_>>();
        let says = format!(
            "On {nodes}, files override the stored definitions {}{more}.",
            shown.join(", ")
        );
        let remedy = "Remove these files from `services.folder`, give them a higher `evaluationOrder`, or delete the stored definitions.";
        findings.push(finding("definition-hidden", says, remedy));
    }
    Outcome::of(findings)
}

/// Whether applications that speak OpenID Connect can sign people in.
pub(super) fn provider(picture: &Picture) -> Outcome {
    let provider = &picture.oidc_provider;
    let clients = match picture.oidc_clients {
        0 => return Outcome::Untested("no service uses it".to_owned()),
        1 => "A service uses".to_owned(),
        many => format!("{many} services use"),
    };
    let (lacks, remedy) = match (&provider.addresses, provider.signs) {
        (Some(_), true) => return Outcome::Good,
        (Some(_), false) => ("there is no signing key", "Run `castor oidc keys init`."),
        (None, _) => (
            "`http.public_url` is not set",
            "Run `castor settings set http.public_url URL` with the URL that users open.",
        ),
    };
    let says = format!("{clients} OpenID Connect, but OIDC logins fail: {lacks}.");
    Outcome::bad("openid-connect", says, remedy)
}

/// Whether the next round of a token replacement is safe.
pub(super) fn check_tokens(status: &Status) -> Outcome {
    status.describe_tokens().map_or(Outcome::Good, |says| {
        Outcome::bad(
            "tokens-differ",
            says,
            "Give the latest token to all nodes before you run `castor token renew` again.",
        )
    })
}

#[cfg(test)]
mod tests;
