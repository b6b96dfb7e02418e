//! Reduces a definition or a setting to the values that decide who gets access, and to what.

use std::collections::BTreeSet;

use serde_json::Value;

use castor_services::definition::to_json_with_secrets;
use castor_services::json as source;

const ACCESS_STRATEGY: &str = "accessStrategy";
const CLIENT_SECRET: &str = "clientSecret";

/// The fields of a definition that restrict nothing if they are absent.
const RESTRICTING_FIELDS: [&str; 5] = [
    ACCESS_STRATEGY,
    "authenticationPolicy",
    "expirationPolicy",
    "multifactorPolicy",
    "singleSignOnParticipationPolicy",
];

/// The fields of a definition that hold credentials, or say what a service may do and receive.
const GRANTING_FIELDS: [&str; 14] = [
    "attributeReleasePolicy",
    "audience",
    CLIENT_SECRET,
    "clientSecrets",
    "jwks",
    "matchingStrategy",
    "metadata",
    "metadataLocation",
    "proxyPolicy",
    "scopes",
    "serviceId",
    "supportedGrantTypes",
    "tokenEndpointAuthenticationMethod",
    "usernameAttributeProvider",
];

/// The beginnings of the names of the settings that decide about access.
const ACCESS_SETTINGS: [&str; 10] = [
    "authn.",
    "factors.",
    "http.rest",
    "http.trusted_proxies",
    "oidc.claims",
    "oidc.scopes",
    "outbound.private_networks",
    "passkeys.",
    "tickets.remember_me.enabled",
    "web.cookie.",
];

/// A single value, such as one secret or one required group. It has no `Debug`, because it may be a
/// secret.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AccessValue {
    /// The names of all enclosing members, without positions in lists.
    pub(super) path: String,
    text: String,
    /// The name of the field in messages.
    pub(super) field: String,
    /// Whether there is no restriction without a value at this path.
    pub(super) is_restriction: bool,
    /// Whether the value switches something off.
    pub(super) disables: bool,
}

pub(super) type AccessValues = BTreeSet<AccessValue>;

pub(super) fn from_definition(text: &str) -> AccessValues {
    let document = source::parse(text).map(|node| to_json_with_secrets(&node));
    let document = document.unwrap_or_default();

    let mut leaves = Vec::new();
    for (name, value) in document.as_object().into_iter().flatten() {
        let mut known = RESTRICTING_FIELDS.iter().chain(&GRANTING_FIELDS);
        if let Some(field) = known.find(|field| field.eq_ignore_ascii_case(name.trim())) {
            collect_leaves(field, value, &mut leaves);
        }
    }
    leaves
        .into_iter()
        .filter_map(|(path, text)| to_definition_value(path, text))
        .collect()
}

/// `text` is the value in TOML.
pub(super) fn from_setting(key: &str, text: &str) -> AccessValues {
    let name = castor_config::display_name(key);
    if !ACCESS_SETTINGS.iter().any(|start| name.starts_with(start)) {
        return AccessValues::new();
    }

    let table: Value = toml::from_str(&format!("value = {text}")).unwrap_or_default();
    let mut leaves = Vec::new();
    collect_leaves(name, &table["value"], &mut leaves);

    let values = leaves.into_iter().map(|(path, text)| AccessValue {
        field: name.to_owned(),
        is_restriction: false,
        disables: text == "false",
        path,
        text,
    });
    values.collect()
}

/// Returns `None` for a value that an editor may add without changing the meaning.
fn to_definition_value(path: String, text: String) -> Option<AccessValue> {
    let is_switch = matches!(
        path.as_str(),
        "accessStrategy.enabled" | "accessStrategy.ssoEnabled"
    );
    let is_class = matches!(
        path.as_str(),
        "accessStrategy.@class" | "clientSecrets.@class"
    );
    if is_class || is_switch && text == "true" {
        return None;
    }

    let path = match path.as_str() {
        "clientSecrets.value" => CLIENT_SECRET.to_owned(),
        _ => path,
    };
    let names: Vec<&str> = path.split('.').take(2).collect();
    let top = *names.first()?;
    Some(AccessValue {
        field: if top == ACCESS_STRATEGY {
            names.join(".")
        } else {
            top.to_owned()
        },
        is_restriction: RESTRICTING_FIELDS.contains(&top),
        disables: path == "accessStrategy.enabled",
        path,
        text,
    })
}

/// Adds the path and the text of each scalar, except for the types of Java collections.
fn collect_leaves(path: &str, value: &Value, leaves: &mut Vec<(String, String)>) {
    let is_collection = |class: &Value| {
        class
            .as_str()
            .is_some_and(|class| class.starts_with("java.util."))
    };
    match value {
        Value::Null => {}
        Value::Array(items) => match items.as_slice() {
            [class, list @ Value::Array(_)] if is_collection(class) => {
                collect_leaves(path, list, leaves)
            }
            items => items
                .iter()
                .for_each(|item| collect_leaves(path, item, leaves)),
        },
        Value::Object(members) => {
            for (name, member) in members {
                if name != "@class" || !is_collection(member) {
                    collect_leaves(&format!("{path}.{name}"), member, leaves);
                }
            }
        }
        Value::String(text) => leaves.push((path.to_owned(), text.clone())),
        Value::Bool(_) | Value::Number(_) => leaves.push((path.to_owned(), value.to_string())),
    }
}
