//! Reduces a definition or a setting to the values that can affect who gets access, and to what.

use std::collections::BTreeSet;

use serde_json::Value;

use castor_services::definition::to_json_with_secrets;
use castor_services::json as source;

const ACCESS_STRATEGY: &str = "accessStrategy";
const CLIENT_SECRET: &str = "clientSecret";
const JWKS: &str = "jwks";

/// The fields that have rules of their own, and are therefore recognized in any spelling.
const SPECIAL_FIELDS: [&str; 4] = [ACCESS_STRATEGY, CLIENT_SECRET, "clientSecrets", JWKS];

/// The fields of a definition that only identify or describe it. All other fields are tracked.
const COSMETIC_FIELDS: [&str; 11] = [
    "contacts",
    "description",
    "friendlyName",
    "id",
    "informationUrl",
    "logo",
    "name",
    "privacyUrl",
    "storedVersion",
    "tags",
    "theme",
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
    /// Whether adding the value can only restrict access.
    pub(super) is_restriction: bool,
    /// Whether the value switches something off.
    pub(super) disables: bool,
}

impl AccessValue {
    /// Returns whether the value is a client secret or part of a client's key.
    pub(super) fn is_credential(&self) -> bool {
        self.path == CLIENT_SECRET || self.field == JWKS
    }
}

/// The values of one version of a document.
#[derive(Default)]
pub(super) struct AccessValues {
    pub(super) all: BTreeSet<AccessValue>,
    /// The paths whose values are members of a list.
    pub(super) list_paths: BTreeSet<String>,
}

/// A scalar of a document.
struct Leaf {
    path: String,
    text: String,
    is_in_list: bool,
}

impl AccessValues {
    fn from_leaves(
        leaves: Vec<Leaf>,
        to_value: impl Fn(String, String) -> Option<AccessValue>,
    ) -> Self {
        let mut values = Self::default();
        for leaf in leaves {
            if leaf.is_in_list {
                values.list_paths.insert(leaf.path.clone());
            }
            values.all.extend(to_value(leaf.path, leaf.text));
        }
        values
    }

    pub(super) fn contains(&self, value: &AccessValue) -> bool {
        self.all.contains(value)
    }
}

pub(super) fn from_definition(text: &str) -> AccessValues {
    let document = source::parse(text).map(|node| to_json_with_secrets(&node));
    let document = document.unwrap_or_default();

    let mut leaves = Vec::new();
    for (name, value) in document.as_object().into_iter().flatten() {
        let name = name.trim();
        let is_named = |field: &&str| field.eq_ignore_ascii_case(name);
        if !COSMETIC_FIELDS.iter().any(is_named) {
            let field = SPECIAL_FIELDS.into_iter().find(is_named).unwrap_or(name);
            collect_leaves(field, value, false, &mut leaves);
        }
    }
    AccessValues::from_leaves(leaves, to_definition_value)
}

/// `text` is the value in TOML.
pub(super) fn from_setting(key: &str, text: &str) -> AccessValues {
    let name = castor_config::display_name(key);
    if !ACCESS_SETTINGS.iter().any(|start| name.starts_with(start)) {
        return AccessValues::default();
    }

    let table: Value = toml::from_str(&format!("value = {text}")).unwrap_or_default();
    let mut leaves = Vec::new();
    collect_leaves(name, &table["value"], false, &mut leaves);

    AccessValues::from_leaves(leaves, |path, text| {
        Some(AccessValue {
            field: name.to_owned(),
            is_restriction: false,
            disables: text == "false",
            path,
            text,
        })
    })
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
        is_restriction: is_switch && text == "false",
        disables: path == "accessStrategy.enabled",
        path,
        text,
    })
}

/// Adds each scalar, except for the types of Java collections.
fn collect_leaves(path: &str, value: &Value, is_in_list: bool, leaves: &mut Vec<Leaf>) {
    let is_collection = |class: &Value| {
        class
            .as_str()
            .is_some_and(|class| class.starts_with("java.util."))
    };
    let to_leaf = |text: String| Leaf {
        path: path.to_owned(),
        text,
        is_in_list,
    };

    match value {
        Value::Null => {}
        Value::Array(items) => match items.as_slice() {
            [class, list @ Value::Array(_)] if is_collection(class) => {
                collect_leaves(path, list, true, leaves)
            }
            items => items
                .iter()
                .for_each(|item| collect_leaves(path, item, true, leaves)),
        },
        Value::Object(members) => {
            for (name, member) in members {
                if name != "@class" || !is_collection(member) {
                    collect_leaves(&format!("{path}.{name}"), member, is_in_list, leaves);
                }
            }
        }
        Value::String(text) => leaves.push(to_leaf(text.clone())),
        Value::Bool(_) | Value::Number(_) => leaves.push(to_leaf(value.to_string())),
    }
}
