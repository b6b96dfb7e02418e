//! `cas.authn.oidc.core.claims-map.*` and `.user-defined-scopes.*`: the names of claims, which are keys with a list here.

use castor_config::IgnoredClaim;
use toml::Value;

use super::directories::{Part, note};
use super::judge::Outcome;
use super::properties::{Placeholders, Property, canonical};

/// The properties with their keys; what follows a property's name is the claim or scope.
const LISTS: [(&str, &str); 2] = [
    ("claims-map.", "oidc.claims"),
    ("user-defined-scopes.", "oidc.scopes"),
];

/// The keys that have such a list. The result for each property goes into `outcomes`, by its line.
pub(super) fn found(
    all: &[Property],
    placeholders: &Placeholders<'_>,
    outcomes: &mut [Outcome],
) -> Vec<(&'static str, Value)> {
    let list = |(part, key): (&str, &'static str)| {
        let mut items = Vec::new();
        for property in all {
            let Some(name) = name_in(&property.name, part) else {
                continue;
            };
            let part = match placeholders.resolve(&property.value) {
                Err(why) => Part::Yours(why),
                Ok(value) if value.trim().is_empty() => Part::Anyway("not set"),
                Ok(value) if let Some(why) = find_ignored(key, name, &value) => {
                    Part::Yours(why.to_string())
                }
                Ok(value) => {
                    // The last line for a name takes precedence, as in Apereo CAS.
                    let prefix = format!("{name}=");
                    items.retain(|item: &Value| {
                        !item.as_str().is_some_and(|item| item.starts_with(&prefix))
                    });
                    let item = Value::String(format!("{name}={}", value.trim()));
                    items.push(item.clone());
                    Part::Set(key, item)
                }
            };
            note(outcomes, property.line, key, part);
        }
        (!items.is_empty()).then_some((key, Value::Array(items)))
    };
    LISTS.into_iter().filter_map(list).collect()
}

fn find_ignored(key: &str, claim: &str, value: &str) -> Option<IgnoredClaim> {
    let attributes = value.split([',', ' ']).filter(|name| !name.is_empty());
    IgnoredClaim::find(claim, attributes.count()).filter(|_| key == "oidc.claims")
}

/// What follows `part` in the name of a property below `cas.authn.oidc`, in square brackets or not.
fn name_in<'a>(property: &'a str, part: &str) -> Option<&'a str> {
    let (first, name) = property.split_at_checked(property.rfind(['.', '['])? + 1)?;
    let first = canonical(first).replace('[', ".");
    let ours = ["cas.authn.oidc.core.", "cas.authn.oidc."]
        .map(|begin| canonical(begin) + &canonical(part));
    let name = name.trim_end_matches(']');
    (ours.contains(&first) && !name.is_empty()).then_some(name)
}
