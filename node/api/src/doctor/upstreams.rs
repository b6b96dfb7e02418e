//! Judges the other providers at which people sign in, and sums up what the nodes have seen of each.

use std::collections::BTreeMap;

use super::finding::{Finding, Outcome, finding};
use super::hosts::ending;
use super::nodes::running;
use super::{Picture, UnfitDefinition, Upstreams};
use crate::upstream::UpstreamState;

/// Most definitions that one finding names.
const DEFINITIONS_MAX: usize = 5;

impl Upstreams {
    /// Each provider over all nodes: the oldest metadata, the certificates that end first, and the latest success and error.
    pub fn summary(&self) -> Vec<UpstreamState> {
        let earliest = |a: Option<u64>, b: Option<u64>| a.into_iter().chain(b).min();
        let mut all: Vec<UpstreamState> = Vec::new();
        for (_, state) in self.states() {
            let Some(sum) = all.iter_mut().find(|sum| sum.name == state.name) else {
                all.push(state.clone());
                continue;
            };
            sum.fetched = earliest(sum.fetched, state.fetched);
            sum.problem = sum.problem.take().or_else(|| state.problem.clone());
            sum.certificate_ends = earliest(sum.certificate_ends, state.certificate_ends);
            sum.own_certificate_ends =
                earliest(sum.own_certificate_ends, state.own_certificate_ends);
            sum.last_success = sum.last_success.max(state.last_success);
            sum.last_error = sum.last_error.take().max(state.last_error.clone());
        }
        all
    }

    /// Each provider at each node.
    fn states(&self) -> impl Iterator<Item = (&str, &UpstreamState)> {
        let nodes = self.nodes.iter();
        nodes.flat_map(|(node, said)| said.providers.iter().map(move |one| (node.as_str(), one)))
    }
}

/// Whether people can sign in at the providers; `None` if there is none, and no definition asks for one.
pub(super) fn examine(picture: &Picture, now: i64) -> Option<Outcome> {
    let upstreams = &picture.upstreams;
    let summary = upstreams.summary();
    let lacks = templates(upstreams);
    if summary.is_empty() && upstreams.definitions.is_empty() && lacks.is_empty() {
        return None;
    }
    let mut findings = metadata(upstreams);
    findings.extend(summary.iter().flat_map(|one| certificates(one, now)));
    findings.extend(summary.iter().filter_map(|one| failures(one, now)));
    findings.extend(directories(upstreams, &summary));
    findings.extend(definitions(&upstreams.definitions));
    findings.extend(lacks);
    let mut silent = running(picture);
    silent.retain(|node| !upstreams.nodes.contains_key(*node));
    let untested = (!silent.is_empty()).then(|| {
        let nodes = Vec::from_iter(silent).join(", ");
        format!("no answer from {nodes}, which may have just started, or run another release")
    });
    Some(Outcome::of(findings).but(untested))
}

/// The nodes that say the same, as words.
fn by_nodes<'a, T: Ord>(
    said: impl Iterator<Item = (&'a str, T)>,
) -> impl Iterator<Item = (String, T)> {
    let mut groups: BTreeMap<T, Vec<&str>> = BTreeMap::new();
    for (node, says) in said {
        groups.entry(says).or_default().push(node);
    }
    let groups = groups.into_iter();
    groups.map(|(says, nodes)| (nodes.join(" and "), says))
}

fn metadata(upstreams: &Upstreams) -> Vec<Finding> {
    let problems = upstreams
        .states()
        .filter_map(|(node, state)| Some((node, (&state.name, state.problem.as_ref()?))));
    let findings = by_nodes(problems).map(|(nodes, (name, why))| {
        let says = format!("{nodes} cannot fetch or use the metadata or keys of the IdP {name}: {why}.");
        let remedy = "Check its URL in `authn.upstream`, the firewall and `outbound.ca_file`, or contact \
             its operators. Nodes retry every minute.";
        finding("upstream-metadata", says, remedy)
    });
    findings.collect()
}

/// Anybody can cause an error. So it counts only while nobody has succeeded, and only for an hour.
fn failures(state: &UpstreamState, now: i64) -> Option<Finding> {
    let (when, why) = state.last_error.as_ref()?;
    let is_recent = i64::try_from(when / 1_000).is_ok_and(|when| now < when + 3_600);
    let name = &state.name;
    let says = format!(
        "No login at the IdP {name} has succeeded since the nodes started. The last attempt: \
         {why}."
    );
    let remedy = format!("Try it with `castor accounts test --upstream {name}`.");
    (is_recent && state.last_success.is_none()).then(|| finding("upstream-fails", says, remedy))
}

fn certificates(state: &UpstreamState, now: i64) -> impl Iterator<Item = Finding> {
    let name = &state.name;
    let ends = |date: Option<u64>| ending(i64::try_from(date? / 1_000).ok()?, now);
    let theirs = ends(state.certificate_ends).map(|ends| {
        let says = format!("The last certificate of the IdP {name} {ends}.");
        let remedy = "Ask its operators when they will publish a new one. If you use `saml.metadata_file`, \
             replace that file then.";
        finding("certificate-ends", says, remedy)
    });
    let own = ends(state.own_certificate_ends).map(|ends| {
        let says = format!("Castor's certificate for the IdP {name} {ends}.");
        let remedy = "Add a new file to its `saml.key_files`, wait until the IdP has the new metadata, \
             then move the file to the front of the list.";
        finding("certificate-ends", says, remedy)
    });
    theirs.into_iter().chain(own)
}

fn directories(upstreams: &Upstreams, providers: &[UpstreamState]) -> Vec<Finding> {
    if upstreams.unsearchable.is_empty() {
        return Vec::new();
    }
    let directory = upstreams.unsearchable.join(" and ");
    let findings = providers.iter().map(|UpstreamState { name, .. }| {
        let says = match upstreams.without_accounts.contains(name) {
            true => format!(
                "Logins at the IdP {name} fail: Castor cannot search the directory {directory}, \
                 so it cannot rule out that a user name is taken there."
            ),
            false => format!(
                "Users of the directory {directory} cannot log in at the IdP {name}: Castor can \
                 look them up only with their password."
            ),
        };
        let remedy = "Set `bind_dn` and `bind_password_file` for this directory in `authn.ldap`.";
        finding("upstream-directory", says, remedy)
    });
    findings.collect()
}

/// One finding for all definitions with the same mistake: an import can bring hundreds.
fn definitions(all: &[UnfitDefinition]) -> Vec<Finding> {
    let mut groups: BTreeMap<(bool, &[String]), Vec<String>> = BTreeMap::new();
    for one in all {
        let group = groups.entry((!one.is_shut, &one.unknown)).or_default();
        group.push(format!("{} ({})", one.id, one.name));
    }
    let findings = groups.into_iter().map(|((has_way, unknown), mut named)| {
        let more = match named.len().saturating_sub(DEFINITIONS_MAX) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        named.truncate(DEFINITIONS_MAX);
        let named = format!("{}{more}", named.join(", "));
        let why = match unknown {
            [] => "none of the allowed IdPs can be used".to_owned(),
            names => format!("no IdP is called {}", names.join(" or ")),
        };
        let says = match has_way {
            true => format!("The `allowedProviders` of {named} have a mistake: {why}."),
            false => {
                format!("Users cannot log in to {named}: passwords are not allowed, and {why}.")
            }
        };
        let remedy = "Correct `delegatedAuthenticationPolicy` in the definition, or add the IdP to \
             `authn.upstream`.";
        finding("upstream-definition", says, remedy)
    });
    findings.collect()
}

fn templates(upstreams: &Upstreams) -> Vec<Finding> {
    let nodes = upstreams.nodes.iter();
    let lacks =
        nodes.flat_map(|(node, said)| said.templates.iter().map(move |one| (node.as_str(), one)));
    let findings = by_nodes(lacks).map(|(nodes, lacks)| {
        let remedy =
            "Change this file in `web.template_folder`. The node reloads it without a restart.";
        finding(
            "upstream-template",
            format!("On {nodes}, your own {lacks}."),
            remedy,
        )
    });
    findings.collect()
}

/// Castor does not follow the proxy variables of the environment.
pub(super) fn examine_proxy(picture: &Picture) -> Option<Outcome> {
    let variable = picture.ignored_proxy_variable.as_ref()?;
    Some(Outcome::Untested(format!(
        "Castor ignores {variable}; if it cannot reach an IdP or Duo, set outbound.proxy"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::{NodeUpstreams, only};

    const NOW: i64 = 1_800_000_000;

    fn in_days(days: u64) -> Option<u64> {
        Some((NOW.unsigned_abs() + days * 86_400) * 1_000)
    }

    /// Three nodes with one provider; `change` gets the number of each node.
    fn picture(change: impl Fn(u64, &mut UpstreamState)) -> Picture {
        let mut picture = Picture::default();
        picture.status.node = "n1".to_owned();
        for number in 1..=3 {
            let mut state = UpstreamState {
                name: "partner".to_owned(),
                certificate_ends: in_days(100),
                own_certificate_ends: in_days(100),
                ..UpstreamState::default()
            };
            change(number, &mut state);
            let said = NodeUpstreams {
                providers: vec![state],
                templates: Vec::new(),
            };
            picture.upstreams.nodes.insert(format!("n{number}"), said);
        }
        picture
    }

    fn found(picture: &Picture, code: &str) -> String {
        only(examine(picture, NOW).unwrap(), code)
    }

    #[test]
    fn a_cluster_without_providers_hears_nothing_of_them() {
        assert_eq!(examine(&Picture::default(), NOW), None);
        assert_eq!(examine(&picture(|_, _| ()), NOW), Some(Outcome::Good));
    }

    #[test]
    fn the_summary_has_the_oldest_metadata_and_the_latest_events() {
        let picture = picture(|node, state| {
            state.fetched = (node > 1).then_some(node);
            state.last_success = (node < 3).then_some(node);
            state.last_error = Some((node % 3, format!("at {node}")));
        });
        let summary = picture.upstreams.summary();
        let [sum] = summary.as_slice() else {
            panic!("{summary:?}");
        };
        assert_eq!((sum.fetched, sum.last_success), (Some(2), Some(2)));
        assert_eq!(sum.last_error, Some((2, "at 2".to_owned())));
    }

    #[test]
    fn a_failure_is_found_only_while_nobody_succeeds() {
        let now = u64::try_from(NOW).unwrap() * 1_000;
        let failed = |when, success| {
            picture(|_, state| {
                state.last_error = Some((when, "wrong secret".to_owned()));
                state.last_success = success;
            })
        };
        assert!(found(&failed(now, None), "upstream-fails").contains("wrong secret"));
        for good in [failed(now, Some(1)), failed(now - 3_600_000, None)] {
            assert_eq!(examine(&good, NOW), Some(Outcome::Good));
        }
    }

    #[test]
    fn nodes_with_the_same_problem_are_named_together() {
        let picture =
            picture(|node, state| state.problem = (node > 1).then(|| "silent".to_owned()));
        assert_eq!(
            found(&picture, "upstream-metadata"),
            "n2 and n3 cannot fetch or use the metadata or keys of the IdP partner: silent."
        );
    }

    #[test]
    fn a_certificate_that_ends_at_any_node_is_found_once() {
        let theirs = picture(|_, state| state.certificate_ends = in_days(3));
        assert!(found(&theirs, "certificate-ends").ends_with("IdP partner expires in 3 days."));
        let own = picture(|node, state| state.own_certificate_ends = in_days(node * 10));
        assert!(found(&own, "certificate-ends").starts_with("Castor's"));
    }

    #[test]
    fn a_directory_that_cannot_be_searched_keeps_people_out() {
        let mut picture = picture(|_, _| ());
        picture.upstreams.unsearchable = vec!["ad".to_owned()];
        assert!(found(&picture, "upstream-directory").starts_with("Users of the directory ad"));
        picture.upstreams.without_accounts = vec!["partner".to_owned()];
        assert!(found(&picture, "upstream-directory").starts_with("Logins at the IdP"));
    }

    #[test]
    fn many_definitions_with_one_mistake_are_one_finding() {
        let mut picture = picture(|_, _| ());
        let unfit = |id| UnfitDefinition {
            id,
            name: "Wiki".to_owned(),
            unknown: vec!["entra".to_owned()],
            is_shut: true,
        };
        picture.upstreams.definitions = (1..=300).map(unfit).collect();
        let says = found(&picture, "upstream-definition");
        assert!(
            says.contains("5 (Wiki) and 295 more") && says.ends_with("called entra."),
            "{says}"
        );
    }

    #[test]
    fn a_node_that_does_not_answer_is_not_taken_for_good() {
        let mut picture = picture(|_, _| ());
        picture.upstreams.nodes.remove("n1");
        assert!(
            matches!(examine(&picture, NOW), Some(Outcome::Untested(why)) if why.contains("n1"))
        );
    }
}
