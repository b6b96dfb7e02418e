//! Turns a definition back into JSON, to show it to operators: with every key of the text, even those
//! without effect here, but without salts and secrets.

use serde_json::{Map, Value as Json};

use super::reader::Report;
use crate::json::{Node, Value};

/// The keys whose values are secrets.
const SECRET: [&str; 3] = ["salt", "clientSecret", "clientSecrets"];

/// What identifies a definition, as far as it can be read, even when the definition is refused.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outline {
    /// `id`
    pub id: Option<i64>,
    /// `name`
    pub name: Option<String>,
    /// `evaluationOrder`
    pub order: Option<i64>,
    /// `serviceId`
    pub pattern: Option<String>,
}

impl Outline {
    /// Reads the keys that are there.
    pub fn of(node: &Node) -> Self {
        let document = of(node);
        let text = |key: &str| document[key].as_str().map(str::to_owned);
        Self {
            id: document["id"].as_i64(),
            name: text("name"),
            order: document["evaluationOrder"].as_i64().or(Some(0)),
            pattern: text("serviceId"),
        }
    }
}

/// Warns of every key that is given twice; `path` is the position of the node.
pub(super) fn warn_of_repeated(node: &Node, path: &str, report: &mut Report) {
    match &node.value {
        Value::Object(members) => {
            for member in members {
                let dot = if path.is_empty() { "" } else { "." };
                let path = format!("{path}{dot}{}", member.key);
                if member.again {
                    report.warn(member.line, &path, "is given twice; the last one is used");
                }
                warn_of_repeated(&member.node, &path, report);
            }
        }
        Value::Array(items) => items
            .iter()
            .for_each(|item| warn_of_repeated(item, path, report)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Makes JSON of parsed text, without secrets.
pub(super) fn of(node: &Node) -> Json {
    let mut json = whole(node);
    hide_secrets(&mut json);
    json
}

/// Makes JSON of parsed text, for its author: with its secrets.
pub fn whole(node: &Node) -> Json {
    match &node.value {
        Value::Null => Json::Null,
        Value::Bool(value) => Json::Bool(*value),
        Value::Number(text) => {
            serde_json::from_str(text).unwrap_or_else(|_| Json::String(text.clone()))
        }
        Value::String(text) => Json::String(text.clone()),
        Value::Array(items) => Json::Array(items.iter().map(whole).collect()),
        Value::Object(members) => {
            let shown = members.iter();
            let shown = shown.map(|member| (member.key.clone(), whole(&member.node)));
            Json::Object(shown.collect::<Map<String, Json>>())
        }
    }
}

/// Replaces every secret in a definition.
pub fn hide_secrets(json: &mut Json) {
    match json {
        Json::Array(items) => items.iter_mut().for_each(hide_secrets),
        Json::Object(members) => {
            for (key, value) in members {
                if SECRET.contains(&key.as_str()) {
                    *value = Json::String("*****".to_owned());
                } else {
                    hide_secrets(value);
                }
            }
        }
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}
