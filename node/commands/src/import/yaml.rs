//! Flattens YAML configuration to properties, as Spring does.

use anyhow::anyhow;

use super::properties::Property;
use castor_services::json::{JsonError, JsonNode, JsonValue};
use castor_services::yaml::parse_documents;
use castor_util::text::look_alike_hint;

/// Returns every value in file order, under its Spring property name.
///
/// # Errors
///
/// Returns the line and reason of the first syntax error.
pub(super) fn parse(text: &str) -> anyhow::Result<Vec<Property>> {
    let mut properties = Vec::new();
    let result = parse_documents(text).and_then(|documents| {
        let mut documents = documents.iter();
        documents.try_for_each(|document| flatten_document(document, &mut properties))
    });
    result
        .map(|()| properties)
        .map_err(|JsonError { line, message }| {
            let number = usize::try_from(line).unwrap_or(usize::MAX);
            let hint = look_alike_hint(
                text.lines()
                    .nth(number.saturating_sub(1))
                    .unwrap_or_default(),
            );
            anyhow!("line {line}: {message}{hint}")
        })
}

fn flatten_document(document: &JsonNode, properties: &mut Vec<Property>) -> Result<(), JsonError> {
    match &document.value {
        JsonValue::Null => Ok(()),
        JsonValue::Object(_) => {
            flatten(String::new(), document, document.line, properties);
            Ok(())
        }
        _ => Err(JsonError {
            line: document.line,
            message: "is not of the form `name: value`".to_owned(),
        }),
    }
}

fn flatten(name: String, node: &JsonNode, line: u32, properties: &mut Vec<Property>) {
    let value = match &node.value {
        JsonValue::Object(members) if !members.is_empty() => {
            for member in members {
                let key = &member.key;
                let name = match name.as_str() {
                    "" => key.clone(),
                    parent if key.starts_with('[') => format!("{parent}{key}"),
                    parent => format!("{parent}.{key}"),
                };
                flatten(name, &member.node, member.line, properties);
            }
            return;
        }
        JsonValue::Array(items) => {
            // A list of scalars becomes one comma-separated value.
            let scalars: Option<Vec<String>> =
                items.iter().map(|item| scalar_text(&item.value)).collect();
            let Some(scalars) = scalars else {
                for (number, item) in items.iter().enumerate() {
                    flatten(format!("{name}[{number}]"), item, item.line, properties);
                }
                return;
            };
            scalars.join(",")
        }
        // Drop the trailing newline of a block scalar.
        value => scalar_text(value)
            .unwrap_or_default()
            .trim_end_matches('\n')
            .to_owned(),
    };
    properties.push(Property {
        line: usize::try_from(line).unwrap_or(usize::MAX),
        name,
        value,
    });
}

fn scalar_text(value: &JsonValue) -> Option<String> {
    match value {
        JsonValue::Null => Some(String::new()),
        JsonValue::Bool(value) => Some(value.to_string()),
        JsonValue::Number(value) | JsonValue::String(value) => Some(value.clone()),
        JsonValue::Array(_) | JsonValue::Object(_) => None,
    }
}
