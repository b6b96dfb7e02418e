//! Checks the external IdPs, and merges the state that the nodes report for each.

use std::collections::BTreeMap;

use super::finding::{CheckOutcome, Finding, finding};
use super::hosts::expiry_warning;
use super::nodes::running_nodes;
use super::{ClusterDiagnostics, MisconfiguredDefinition, UpstreamDiagnostics};
use crate::upstream::UpstreamState;

const MAX_LISTED_DEFINITIONS: usize = 5;

impl UpstreamDiagnostics {
    /// Merges each IdP's state over all nodes: the oldest metadata, the earliest certificate
    /// expiry, and the latest success and error.
    pub fn summary(&self) -> Vec<UpstreamState> {
        let earliest = |a: Option<u64>, b: Option<u64>| a.into_iter().chain(b).min();
        let mut summary: Vec<UpstreamState> = Vec::new();
        for (_, state) in self.states() {
            let Some(merged) = summary.iter_mut().find(|merged| merged.name == state.name) else {
                summary.push(state.clone());
                continue;
            };
            merged.fetched = earliest(merged.fetched, state.fetched);
            merged.problem = merged.problem.take().or_else(|| state.problem.clone());
            merged.certificate_expires =
                earliest(merged.certificate_expires, state.certificate_expires);
            merged.own_certificate_expires = earliest(
                merged.own_certificate_expires,
                state.own_certificate_expires,
            );
            merged.last_success = merged.last_success.max(state.last_success);
            merged.last_error = merged.last_error.take().max(state.last_error.clone());
        }
        summary
    }

    /// Iterates over the state of each IdP on each node.
    fn states(&self) -> impl Iterator<Item = (&str, &UpstreamState)> {
        let nodes = self.nodes.iter();
        nodes.flat_map(|(node, report)| {
            report
                .providers
                .iter()
                .map(move |provider| (node.as_str(), provider))
        })
    }
}

/// Checks that users can log in at the external IdPs. Returns `None` if none is configured or
/// referenced.
pub(super) fn check(diagnostics: &ClusterDiagnostics, now: i64) -> Option<CheckOutcome> {
    let upstreams = &diagnostics.upstreams;
    let summary = upstreams.summary();
    let template_findings = check_templates(upstreams);
    if summary.is_empty() && upstreams.definitions.is_empty() && template_findings.is_empty() {
        return None;
    }
    let mut findings = check_metadata(upstreams);
    findings.extend(
        summary
            .iter()
            .flat_map(|provider| check_certificates(provider, now)),
    );
    findings.extend(
        summary
            .iter()
            .filter_map(|provider| check_login_failures(provider, now)),
    );
    findings.extend(check_directories(upstreams, &summary));
    findings.extend(check_definitions(&upstreams.definitions));
    findings.extend(template_findings);
    let mut unresponsive = running_nodes(diagnostics);
    unresponsive.retain(|node| !upstreams.nodes.contains_key(*node));
    let untested = (!unresponsive.is_empty()).then(|| {
        let nodes = Vec::from_iter(unresponsive).join(", ");
        format!("no answer from {nodes}, which may have just started, or run another release")
    });
    Some(CheckOutcome::from_findings(findings).or_untested(untested))
}

/// Groups nodes that report the same value, and joins their names for a message.
fn group_by_value<'a, T: Ord>(
    values: impl Iterator<Item = (&'a str, T)>,
) -> impl Iterator<Item = (String, T)> {
    let mut groups: BTreeMap<T, Vec<&str>> = BTreeMap::new();
    for (node, value) in values {
        groups.entry(value).or_default().push(node);
    }
    let groups = groups.into_iter();
    groups.map(|(value, nodes)| (nodes.join(" and "), value))
}

fn check_metadata(upstreams: &UpstreamDiagnostics) -> Vec<Finding> {
    let problems = upstreams
        .states()
        .filter_map(|(node, state)| Some((node, (&state.name, state.problem.as_ref()?))));
    let findings = group_by_value(problems).map(|(nodes, (name, reason))| {
        let message = format!("{nodes} cannot fetch or use the metadata or keys of the IdP {name}: {reason}.");
        let remedy = "Check its URL in `authn.upstream`, the firewall and `outbound.ca_file`, or contact \
             its operators. Nodes retry every minute.";
        finding("upstream-metadata", message, remedy)
    });
    findings.collect()
}

/// Reports the last login error. Any visitor can cause one, so it is reported only for an hour, and
/// only if no login has succeeded.
fn check_login_failures(state: &UpstreamState, now: i64) -> Option<Finding> {
    let (failed_at, reason) = state.last_error.as_ref()?;
    let is_recent = i64::try_from(failed_at / 1_000).is_ok_and(|failed_at| now < failed_at + 3_600);
    let name = &state.name;
    let message = format!(
        "No login at the IdP {name} has succeeded since the nodes started. The last attempt: \
         {reason}."
    );
    let remedy = format!("Try it with `castor accounts test --upstream {name}`.");
    (is_recent && state.last_success.is_none()).then(|| finding("upstream-fails", message, remedy))
}

fn check_certificates(state: &UpstreamState, now: i64) -> impl Iterator<Item = Finding> {
    let name = &state.name;
    let expiry =
        |expires_ms: Option<u64>| expiry_warning(i64::try_from(expires_ms? / 1_000).ok()?, now);
    let idp = expiry(state.certificate_expires).map(|expiry| {
        let message = format!("The last certificate of the IdP {name} {expiry}.");
        let remedy = "Ask its operators when they will publish a new one. If you use `saml.metadata_file`, \
             replace that file then.";
        finding("certificate-ends", message, remedy)
    });
    let own = expiry(state.own_certificate_expires).map(|expiry| {
        let message = format!("Castor's certificate for the IdP {name} {expiry}.");
        let remedy = "Add a new file to its `saml.key_files`, wait until the IdP has the new metadata, \
             then move the file to the front of the list.";
        finding("certificate-ends", message, remedy)
    });
    idp.into_iter().chain(own)
}

fn check_directories(upstreams: &UpstreamDiagnostics, providers: &[UpstreamState]) -> Vec<Finding> {
    if upstreams.unsearchable.is_empty() {
        return Vec::new();
    }
    let directory = upstreams.unsearchable.join(" and ");
    let findings = providers.iter().map(|UpstreamState { name, .. }| {
        let message = if upstreams.without_accounts.contains(name) {
            format!(
                "Logins at the IdP {name} fail: Castor cannot search the directory {directory}, \
                 so it cannot rule out that a user name is taken there."
            )
        } else {
            format!(
                "Users of the directory {directory} cannot log in at the IdP {name}: Castor can \
                 look them up only with their password."
            )
        };
        let remedy = "Set `bind_dn` and `bind_password_file` for this directory in `authn.ldap`.";
        finding("upstream-directory", message, remedy)
    });
    findings.collect()
}

/// Reports all definitions with the same error in one finding, because an import can create
/// hundreds.
fn check_definitions(definitions: &[MisconfiguredDefinition]) -> Vec<Finding> {
    let mut groups: BTreeMap<(bool, &[String]), Vec<String>> = BTreeMap::new();
    for definition in definitions {
        let group = groups
            .entry((!definition.blocks_all_logins, &definition.unknown))
            .or_default();
        group.push(format!("{} ({})", definition.id, definition.name));
    }
    let findings = groups.into_iter().map(|((allows_login, unknown), mut labels)| {
        let more = match labels.len().saturating_sub(MAX_LISTED_DEFINITIONS) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        labels.truncate(MAX_LISTED_DEFINITIONS);
        let labels = format!("{}{more}", labels.join(", "));
        let reason = match unknown {
            [] => "none of the allowed IdPs can be used".to_owned(),
            names => format!("no IdP is called {}", names.join(" or ")),
        };
        let message = if allows_login {
format!("The `allowedProviders` of {labels} have a mistake: {reason}.")
} else {
format!("Users cannot log in to {labels}: passwords are not allowed, and {reason}.")
};
        let remedy = "Correct `delegatedAuthenticationPolicy` in the definition, or add the IdP to \
             `authn.upstream`.";
        finding("upstream-definition", message, remedy)
    });
    findings.collect()
}

fn check_templates(upstreams: &UpstreamDiagnostics) -> Vec<Finding> {
    let nodes = upstreams.nodes.iter();
    let problems = nodes.flat_map(|(node, report)| {
        report
            .templates
            .iter()
            .map(move |problem| (node.as_str(), problem))
    });
    let findings = group_by_value(problems).map(|(nodes, problems)| {
        let remedy =
            "Change this file in `web.template_folder`. The node reloads it without a restart.";
        finding(
            "upstream-template",
            format!("On {nodes}, your own {problems}."),
            remedy,
        )
    });
    findings.collect()
}

/// Reports a proxy environment variable, because Castor ignores it.
pub(super) fn check_outbound_proxy(diagnostics: &ClusterDiagnostics) -> Option<CheckOutcome> {
    let variable = diagnostics.ignored_proxy_variable.as_ref()?;
    Some(CheckOutcome::Untested(format!(
        "Castor ignores {variable}; if it cannot reach an IdP or Duo, set outbound.proxy"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::{NodeUpstreams, expect_single_finding};

    const NOW: i64 = 1_800_000_000;

    fn in_days(days: u64) -> Option<u64> {
        Some((NOW.unsigned_abs() + days * 86_400) * 1_000)
    }

    /// Builds three nodes with one IdP. `change` receives the number of each node.
    fn cluster_with(change: impl Fn(u64, &mut UpstreamState)) -> ClusterDiagnostics {
        let mut diagnostics = ClusterDiagnostics::default();
        diagnostics.status.node = "n1".to_owned();
        for number in 1..=3 {
            let mut state = UpstreamState {
                name: "partner".to_owned(),
                certificate_expires: in_days(100),
                own_certificate_expires: in_days(100),
                ..UpstreamState::default()
            };
            change(number, &mut state);
            let report = NodeUpstreams {
                providers: vec![state],
                templates: Vec::new(),
            };
            diagnostics
                .upstreams
                .nodes
                .insert(format!("n{number}"), report);
        }
        diagnostics
    }

    fn finding_message(diagnostics: &ClusterDiagnostics, code: &str) -> String {
        expect_single_finding(check(diagnostics, NOW).unwrap(), code)
    }

    #[test]
    fn check_is_omitted_without_providers() {
        assert_eq!(check(&ClusterDiagnostics::default(), NOW), None);
        assert_eq!(
            check(&cluster_with(|_, _| ()), NOW),
            Some(CheckOutcome::Passed)
        );
    }

    #[test]
    fn summary_has_oldest_metadata_and_latest_events() {
        let diagnostics = cluster_with(|node, state| {
            state.fetched = (node > 1).then_some(node);
            state.last_success = (node < 3).then_some(node);
            state.last_error = Some((node % 3, format!("at {node}")));
        });
        let summary = diagnostics.upstreams.summary();
        let [merged] = summary.as_slice() else {
            panic!("{summary:?}");
        };
        assert_eq!((merged.fetched, merged.last_success), (Some(2), Some(2)));
        assert_eq!(merged.last_error, Some((2, "at 2".to_owned())));
    }

    #[test]
    fn reports_failure_only_if_no_login_succeeded() {
        let now = u64::try_from(NOW).unwrap() * 1_000;
        let failed = |when, success| {
            cluster_with(|_, state| {
                state.last_error = Some((when, "wrong secret".to_owned()));
                state.last_success = success;
            })
        };
        assert!(finding_message(&failed(now, None), "upstream-fails").contains("wrong secret"));
        for healthy in [failed(now, Some(1)), failed(now - 3_600_000, None)] {
            assert_eq!(check(&healthy, NOW), Some(CheckOutcome::Passed));
        }
    }

    #[test]
    fn groups_nodes_with_same_problem() {
        let diagnostics =
            cluster_with(|node, state| state.problem = (node > 1).then(|| "silent".to_owned()));
        assert_eq!(
            finding_message(&diagnostics, "upstream-metadata"),
            "n2 and n3 cannot fetch or use the metadata or keys of the IdP partner: silent."
        );
    }

    #[test]
    fn reports_expiring_certificate_once() {
        let idp = cluster_with(|_, state| state.certificate_expires = in_days(3));
        assert!(
            finding_message(&idp, "certificate-ends").ends_with("IdP partner expires in 3 days.")
        );
        let own = cluster_with(|node, state| state.own_certificate_expires = in_days(node * 10));
        assert!(finding_message(&own, "certificate-ends").starts_with("Castor's"));
    }

    #[test]
    fn reports_unsearchable_directory() {
        let mut diagnostics = cluster_with(|_, _| ());
        diagnostics.upstreams.unsearchable = vec!["ad".to_owned()];
        assert!(
            finding_message(&diagnostics, "upstream-directory")
                .starts_with("Users of the directory ad")
        );
        diagnostics.upstreams.without_accounts = vec!["partner".to_owned()];
        assert!(
            finding_message(&diagnostics, "upstream-directory").starts_with("Logins at the IdP")
        );
    }

    #[test]
    fn groups_definitions_with_same_error() {
        let mut diagnostics = cluster_with(|_, _| ());
        let misconfigured = |id| MisconfiguredDefinition {
            id,
            name: "Wiki".to_owned(),
            unknown: vec!["entra".to_owned()],
            blocks_all_logins: true,
        };
        diagnostics.upstreams.definitions = (1..=300).map(misconfigured).collect();
        let message = finding_message(&diagnostics, "upstream-definition");
        assert!(
            message.contains("5 (Wiki) and 295 more") && message.ends_with("called entra."),
            "{message}"
        );
    }

    #[test]
    fn unresponsive_node_leaves_check_untested() {
        let mut diagnostics = cluster_with(|_, _| ());
        diagnostics.upstreams.nodes.remove("n1");
        assert!(
            matches!(check(&diagnostics, NOW), Some(CheckOutcome::Untested(reason)) if reason.contains("n1"))
        );
    }
}
