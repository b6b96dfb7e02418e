//! Sums up what the policies of a definition have decided for a SAML application: one reason for each attribute.

use castor_api::decisions::{Decision, Rule};

use super::provider::Provider;
use crate::official::{is_same, is_scoped, plain};
use castor_user::attributes::Attributes;

/// Most attributes that are said to be held back: metadata can request a thousand.
const HELD_BACK_MAX: usize = 40;

/// The reason for each released attribute, then for each that a policy or the application wanted in vain. `lacks` says why
/// attributes could not be computed.
pub(super) fn sum_up(
    released: &Attributes,
    provider: &Provider<'_>,
    mut decided: Vec<Decision>,
    lacks: &[Decision],
) -> Vec<Decision> {
    let requested = provider.requested.iter();
    decided.extend(requested.map(|one| {
        let rule = match one.is_required {
            true => Rule::NotGranted,
            false => Rule::NotRequired,
        };
        Decision::held_back(plain(&one.name), rule, "")
    }));
    let reason = |(name, _): &(String, Vec<String>)| {
        let mut decided = decided.iter();
        match decided.find(|one| one.released && is_same(&one.attribute, name)) {
            Some(one) => Decision::released(name, one.rule, &one.detail),
            None => Decision::released(name, Rule::Definition, ""),
        }
    };
    let mut all: Vec<Decision> = released.iter().map(reason).collect();
    // What a policy would have released says more than that another one would not.
    decided.sort_by_key(|one| match one.rule {
        _ if one.released => 0,
        Rule::NoValue | Rule::NoRequestedValue | Rule::NoStudentIdentifier => 1,
        Rule::NotGranted | Rule::NotRequestable | Rule::CategoryOff => 3,
        Rule::NotRequired | Rule::Stricter => 4,
        _ => 2,
    });
    for one in decided {
        let is_it = |other: &&Decision| is_same(&other.attribute, &one.attribute);
        if all.len() >= released.len() + HELD_BACK_MAX {
            break;
        }
        if all.iter().any(|other| is_it(&other)) {
            continue;
        }
        all.push(match lacks.iter().find(is_it) {
            _ if one.released => Decision::held_back(&one.attribute, Rule::Filtered, ""),
            Some(lack) if one.rule == Rule::NoValue => lack.clone(),
            _ => one,
        });
    }
    all
}

/// A warning for each attribute with a scope that the metadata of the identity provider does not have. Services compare them
/// letter by letter.
pub(super) fn foreign_scopes(released: &Attributes, scopes: &[String]) -> Vec<Decision> {
    let foreign = |(name, values): &(String, Vec<String>)| {
        let is_scoped = is_scoped(name);
        if !is_scoped && !is_same(name, "schacHomeOrganization") {
            return None;
        }
        let mut own = values.iter().map(|value| match is_scoped {
            true => value.split_once('@').map_or("", |(_, scope)| scope),
            false => value,
        });
        let scope = own.find(|scope| !scopes.iter().any(|one| one == scope))?;
        Some(Decision::released(name, Rule::ForeignScope, scope))
    };
    released.iter().filter_map(foreign).collect()
}
