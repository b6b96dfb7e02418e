//! Summarizes the release decisions for an SP as one reason per attribute.

use castor_api::decisions::{ReleaseDecision, ReleaseRule};

use super::provider::RequestingSp;
use crate::attribute_names::{is_same_attribute, is_scoped, to_friendly_name};
use castor_user::attributes::Attributes;

/// Limits the withheld attributes in a summary, because metadata can request a thousand.
const MAX_WITHHELD: usize = 40;

/// Returns a reason for each released attribute, and then for each withheld one that a policy or
/// the SP asked for. `failures` explains the attributes that could not be computed.
pub(super) fn summarize(
    released: &Attributes,
    provider: &RequestingSp<'_>,
    mut decisions: Vec<ReleaseDecision>,
    failures: &[ReleaseDecision],
) -> Vec<ReleaseDecision> {
    let requested = provider.requested.iter();
    decisions.extend(requested.map(|entry| {
        let rule = if entry.is_required {
            ReleaseRule::NotGranted
        } else {
            ReleaseRule::NotRequired
        };
        ReleaseDecision::withheld(to_friendly_name(&entry.name), rule, "")
    }));
    let reason = |(name, _): &(String, Vec<String>)| {
        let mut decisions = decisions.iter();
        match decisions.find(|entry| entry.released && is_same_attribute(&entry.attribute, name)) {
            Some(entry) => ReleaseDecision::released(name, entry.rule, &entry.detail),
            None => ReleaseDecision::released(name, ReleaseRule::Definition, ""),
        }
    };
    let mut summary: Vec<ReleaseDecision> = released.iter().map(reason).collect();
    // Put the most informative reasons first: those from a policy that would have released the
    // attribute.
    decisions.sort_by_key(|entry| match entry.rule {
        _ if entry.released => 0,
        ReleaseRule::NoValue | ReleaseRule::NoRequestedValue | ReleaseRule::NoStudentIdentifier => {
            1
        }
        ReleaseRule::NotGranted | ReleaseRule::NotRequestable | ReleaseRule::CategoryOff => 3,
        ReleaseRule::NotRequired | ReleaseRule::Stricter => 4,
        _ => 2,
    });
    for entry in decisions {
        let is_same_name =
            |other: &&ReleaseDecision| is_same_attribute(&other.attribute, &entry.attribute);
        if summary.len() >= released.len() + MAX_WITHHELD {
            break;
        }
        if summary.iter().any(|other| is_same_name(&other)) {
            continue;
        }
        summary.push(match failures.iter().find(is_same_name) {
            _ if entry.released => {
                ReleaseDecision::withheld(&entry.attribute, ReleaseRule::Filtered, "")
            }
            Some(failure) if entry.rule == ReleaseRule::NoValue => failure.clone(),
            _ => entry,
        });
    }
    summary
}

/// Returns a warning for each attribute with a scope that is not in the IdP's metadata. SPs compare
/// scopes exactly.
pub(super) fn scope_warnings(released: &Attributes, scopes: &[String]) -> Vec<ReleaseDecision> {
    let check = |(name, values): &(String, Vec<String>)| {
        let is_scoped = is_scoped(name);
        if !is_scoped && !is_same_attribute(name, "schacHomeOrganization") {
            return None;
        }
        let mut value_scopes = values.iter().map(|value| {
            if is_scoped {
                value.split_once('@').map_or("", |(_, scope)| scope)
            } else {
                value
            }
        });
        let scope = value_scopes.find(|scope| !scopes.iter().any(|allowed| allowed == scope))?;
        Some(ReleaseDecision::released(
            name,
            ReleaseRule::ForeignScope,
            scope,
        ))
    };
    released.iter().filter_map(check).collect()
}
