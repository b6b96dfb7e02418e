//! Imports `cas.authn.oidc.core.claims-map.*` and `user-defined-scopes.*` into `oidc.claims` and
//! `oidc.scopes`.

use castor_config::ClaimMappingError;
use toml::Value;

use super::convert::PropertyOutcome;
use super::directories::{FieldMapping, record_mapping};
use super::properties::{Placeholders, Property, canonical};

/// Each property prefix and its setting. The prefix is followed by the name of the claim or scope.
const LIST_SETTINGS: [(&str, &str); 2] = [
    ("claims-map.", "oidc.claims"),
    ("user-defined-scopes.", "oidc.scopes"),
];

/// Returns the settings, and records the result for each property in `outcomes`.
pub(super) fn import(
    properties: &[Property],
    placeholders: &Placeholders<'_>,
    outcomes: &mut [PropertyOutcome],
) -> Vec<(&'static str, Value)> {
    let list = |(part, key): (&str, &'static str)| {
        let mut items = Vec::new();
        for property in properties {
            let Some(name) = map_key(&property.name, part) else {
                continue;
            };
            let part = match placeholders.resolve(&property.value) {
                Err(error) => FieldMapping::Manual(error.to_string()),
                Ok(value) if value.trim().is_empty() => FieldMapping::Unset,
                Ok(value) if let Some(reason) = find_mapping_error(key, name, &value) => {
                    FieldMapping::Manual(reason.to_string())
                }
                Ok(value) => {
                    // The last line for a name takes precedence, as in Apereo CAS.
                    let prefix = format!("{name}=");
                    items.retain(|item: &Value| {
                        !item.as_str().is_some_and(|item| item.starts_with(&prefix))
                    });
                    let item = Value::String(format!("{name}={}", value.trim()));
                    items.push(item.clone());
                    FieldMapping::Set(key, item)
                }
            };
            record_mapping(outcomes, property.line, key, part);
        }
        (!items.is_empty()).then_some((key, Value::Array(items)))
    };
    LIST_SETTINGS.into_iter().filter_map(list).collect()
}

fn find_mapping_error(key: &str, claim: &str, value: &str) -> Option<ClaimMappingError> {
    let attributes = value.split([',', ' ']).filter(|name| !name.is_empty());
    ClaimMappingError::detect(claim, attributes.count()).filter(|_| key == "oidc.claims")
}

/// Returns the key of an entry in the map `map_name` under `cas.authn.oidc`, written with a dot or
/// in brackets.
fn map_key<'a>(property: &'a str, map_name: &str) -> Option<&'a str> {
    let (parent, name) = property.split_at_checked(property.rfind(['.', '['])? + 1)?;
    let parent = canonical(parent).replace('[', ".");
    let parents = ["cas.authn.oidc.core.", "cas.authn.oidc."]
        .map(|root| canonical(root) + &canonical(map_name));
    let name = name.trim_end_matches(']');
    (parents.contains(&parent) && !name.is_empty()).then_some(name)
}
