//! Flattens configuration in YAML to the names of a properties file, as Spring does.

use super::properties::Property;
use castor_services::json::{JsonError, Node, Value};
use castor_services::yaml::documents;
use castor_util::text::look_alike;

/// Every value in `text`, in the order of the file, with the name that Spring gives it.
///
/// # Errors
///
/// The first line with a mistake, and the reason.
pub(super) fn parse(text: &str) -> Result<Vec<Property>, String> {
    let mut found = Vec::new();
    let read = documents(text).and_then(|documents| {
        let mut documents = documents.iter();
        documents.try_for_each(|document| names(document, &mut found))
    });
    read.map(|()| found).map_err(|JsonError { line, says }| {
        let number = usize::try_from(line).unwrap_or(usize::MAX);
        let hint = look_alike(
            text.lines()
                .nth(number.saturating_sub(1))
                .unwrap_or_default(),
        );
        format!("line {line}: {says}{hint}")
    })
}

fn names(document: &Node, found: &mut Vec<Property>) -> Result<(), JsonError> {
    match &document.value {
        Value::Null => Ok(()),
        Value::Object(_) => {
            flatten(String::new(), document, document.line, found);
            Ok(())
        }
        _ => Err(JsonError {
            line: document.line,
            says: "is not of the form `name: value`".to_owned(),
        }),
    }
}

fn flatten(name: String, node: &Node, line: u32, found: &mut Vec<Property>) {
    let value = match &node.value {
        Value::Object(members) if !members.is_empty() => {
            for member in members {
                let key = &member.key;
                let name = match name.as_str() {
                    "" => key.clone(),
                    above if key.starts_with('[') => format!("{above}{key}"),
                    above => format!("{above}.{key}"),
                };
                flatten(name, &member.node, member.line, found);
            }
            return;
        }
        Value::Array(items) => {
            // A list of plain values is one value.
            let plain: Option<Vec<String>> = items.iter().map(|item| plain(&item.value)).collect();
            let Some(plain) = plain else {
                for (number, item) in items.iter().enumerate() {
                    flatten(format!("{name}[{number}]"), item, item.line, found);
                }
                return;
            };
            plain.join(",")
        }
        // The line break that ends a block of text is not meant.
        value => plain(value)
            .unwrap_or_default()
            .trim_end_matches('\n')
            .to_owned(),
    };
    found.push(Property {
        line: usize::try_from(line).unwrap_or(usize::MAX),
        name,
        value,
    });
}

fn plain(value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        Value::Bool(value) => Some(value.to_string()),
        Value::Number(value) | Value::String(value) => Some(value.clone()),
        Value::Array(_) | Value::Object(_) => None,
    }
}
