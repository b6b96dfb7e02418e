//! Converts a parsed definition back to JSON for display. All keys are kept, even ignored ones, but
//! salts and secrets are masked.

use serde_json::{Map, Value as Json};

use super::reader::keys_match_loosely;
use crate::json::{JsonNode, JsonValue};

const SECRET_KEYS: [&str; 3] = ["salt", "clientSecret", "clientSecrets"];

/// The identifying fields of a definition. They are available even if the definition is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DefinitionOutline {
    /// `id`
    pub id: Option<i64>,
    /// `name`
    pub name: Option<String>,
    /// `evaluationOrder`
    pub order: Option<i64>,
    /// `serviceId`
    pub pattern: Option<String>,
}

impl DefinitionOutline {
    /// Extracts the fields that are present.
    pub fn from_node(node: &JsonNode) -> Self {
        let document = to_masked_json(node);
        let text = |key: &str| document[key].as_str().map(str::to_owned);
        Self {
            id: document["id"].as_i64(),
            name: text("name"),
            order: document["evaluationOrder"].as_i64().or(Some(0)),
            pattern: text("serviceId"),
        }
    }
}

pub(super) fn to_masked_json(node: &JsonNode) -> Json {
    let mut json = to_json_with_secrets(node);
    mask_secrets(&mut json);
    json
}

/// Converts a parsed definition to JSON without masking its secrets.
pub fn to_json_with_secrets(node: &JsonNode) -> Json {
    match &node.value {
        JsonValue::Null => Json::Null,
        JsonValue::Bool(value) => Json::Bool(*value),
        JsonValue::Number(text) => {
            serde_json::from_str(text).unwrap_or_else(|_| Json::String(text.clone()))
        }
        JsonValue::String(text) => Json::String(text.clone()),
        JsonValue::Array(items) => Json::Array(items.iter().map(to_json_with_secrets).collect()),
        JsonValue::Object(members) => {
            let entries = members.iter();
            let entries =
                entries.map(|member| (member.key.clone(), to_json_with_secrets(&member.node)));
            Json::Object(entries.collect::<Map<String, Json>>())
        }
    }
}

/// Replaces every secret in a definition with asterisks.
pub fn mask_secrets(json: &mut Json) {
    match json {
        Json::Array(items) => items.iter_mut().for_each(mask_secrets),
        Json::Object(members) => {
            for (key, value) in members {
                if SECRET_KEYS
                    .iter()
                    .any(|secret| keys_match_loosely(key, secret))
                {
                    *value = Json::String("*****".to_owned());
                } else {
                    mask_secrets(value);
                }
            }
        }
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}
