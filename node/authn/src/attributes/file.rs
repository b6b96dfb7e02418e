//! Reads user attributes from a JSON or TOML file.
//!
//! `null` is ignored. An invalid value is skipped and reported, and its user's attributes are
//! marked as incomplete.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use arc_swap::ArcSwap;
use serde::Deserializer as _;
use serde::de::{MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use toml::Spanned;

use super::database::AttributeLookup;
use crate::file::MAX_FILE_BYTES;
use castor_config::MAX_SESSION_ATTRIBUTE_BYTES;
use castor_config::source::read_up_to;
use castor_user::name::to_nfc;

const MAX_REPORTED_ERRORS: usize = 100;

/// A loaded attribute file.
#[derive(Debug)]
pub struct AttributeFile {
    path: PathBuf,
    content: ArcSwap<AttributeFileContent>,
}

/// Why an attribute file cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum AttributeFileError {
    #[error("{0}: cannot be read: {1}")]
    Unreadable(PathBuf, std::io::Error),
    #[error("{0}: {1}")]
    Malformed(PathBuf, AttributeSyntaxError),
}

/// A syntax error in an attribute file.
#[derive(Debug, thiserror::Error)]
pub enum AttributeSyntaxError {
    #[error("{0}; users are written as {{ \"ada\": {{ \"mail\": [\"a@example.edu\"] }} }}")]
    Json(serde_json::Error),
    #[error("line {line}: {}", cause.message())]
    Toml {
        line: usize,
        cause: Box<toml::de::Error>,
    },
}

#[derive(Debug, Default)]
struct AttributeFileContent {
    by_name: HashMap<String, AttributeLookup>,
    /// Each message has the line number, but not the user name.
    errors: Vec<String>,
}

impl AttributeFile {
    /// Loads the file.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable or malformed.
    pub fn open(path: PathBuf) -> Result<Self, AttributeFileError> {
        Ok(Self {
            content: ArcSwap::from_pointee(load(&path)?),
            path,
        })
    }

    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Loads the file again. On failure, the previous content is kept.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable or malformed.
    pub fn reload(&self) -> Result<(), AttributeFileError> {
        self.content.store(load(&self.path)?.into());
        Ok(())
    }

    /// Lists the skipped values, one per line.
    pub fn problems(&self) -> Option<String> {
        let content = self.content.load();
        let lines = content
            .errors
            .iter()
            .map(|message| format!("{}: {message}", self.path.display()));
        let lines: Vec<String> = lines.collect();
        (!lines.is_empty()).then(|| lines.join("\n"))
    }

    /// Returns the attributes of a user.
    pub(super) fn get(&self, id: &str) -> AttributeLookup {
        let content = self.content.load();
        content
            .by_name
            .get(&*to_nfc(id))
            .cloned()
            .unwrap_or_default()
    }
}

fn load(path: &Path) -> Result<AttributeFileContent, AttributeFileError> {
    let text = read_up_to(path, MAX_FILE_BYTES);
    let text = text.map_err(|error| AttributeFileError::Unreadable(path.to_owned(), error))?;
    let is_json = path
        .extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
    parse(&text, is_json).map_err(|error| AttributeFileError::Malformed(path.to_owned(), error))
}

fn parse(text: &str, is_json: bool) -> Result<AttributeFileContent, AttributeSyntaxError> {
    let line_of = |offset: usize| text.get(..offset).unwrap_or_default().matches('\n').count() + 1;
    let mut content = AttributeFileContent::default();
    let mut add = |name: &str, offset: usize, value: Option<Value>| {
        for message in content.insert_user(name, value) {
            if content.errors.len() < MAX_REPORTED_ERRORS {
                content
                    .errors
                    .push(format!("line {}: {message}", line_of(offset)));
            }
        }
    };
    // TOML never begins with a brace.
    if is_json || text.trim_start().starts_with('{') {
        let mut reader = serde_json::Deserializer::from_str(text);
        let users = reader
            .deserialize_map(MembersVisitor)
            .and_then(|users| reader.end().map(|()| users));
        let users = users.map_err(AttributeSyntaxError::Json)?;
        for (name, raw) in users {
            let offset = raw
                .get()
                .as_ptr()
                .addr()
                .saturating_sub(text.as_ptr().addr());
            add(&name, offset, serde_json::from_str(raw.get()).ok());
        }
    } else {
        let users: BTreeMap<Spanned<String>, toml::Value> =
            toml::from_str(text).map_err(|error| {
                let line = line_of(error.span().map_or(0, |span| span.start));
                let cause = Box::new(error);
                AttributeSyntaxError::Toml { line, cause }
            })?;
        for (name, value) in users {
            add(
                name.get_ref(),
                name.span().start,
                serde_json::to_value(value).ok(),
            );
        }
    }
    Ok(content)
}

impl AttributeFileContent {
    /// Adds a user, and returns the errors in the entry.
    fn insert_user(&mut self, name: &str, value: Option<Value>) -> Vec<String> {
        let entry = match self.by_name.entry(to_nfc(name).into_owned()) {
            Entry::Vacant(slot) => slot.insert(AttributeLookup::default()),
            Entry::Occupied(first) => {
                first.into_mut().is_truncated = true;
                return vec!["this user is in the file twice: merge the entries".to_owned()];
            }
        };
        let (mut errors, mut bytes) = (Vec::new(), 0);
        match value {
            Some(Value::Null) => {}
            Some(Value::Object(attributes)) => {
                for (name, value) in attributes {
                    let Some(values) = to_strings(value).filter(|_| !name.is_empty()) else {
                        errors.push(format!(
                            "`{name}` must have a non-empty name, and a string, \
                                               integer, boolean or a list of these as its value"
                        ));
                        continue;
                    };
                    let size = name.len() + values.iter().map(String::len).sum::<usize>();
                    if bytes + size > MAX_SESSION_ATTRIBUTE_BYTES {
                        errors.push(format!(
                            "`{name}` is too large: a user's attributes are limited to \
                             {MAX_SESSION_ATTRIBUTE_BYTES} bytes"
                        ));
                    } else if !values.is_empty() {
                        bytes += size;
                        entry.attributes.push((name, values));
                    }
                }
            }
            _ => errors.push(
                "a user must have a table of attributes, such as { \"mail\": [\"a@example.edu\"] }"
                    .to_owned(),
            ),
        }
        // *Security*: an access rule must not mistake a skipped value for an absent one.
        entry.is_truncated = !errors.is_empty();
        errors
    }
}

fn to_strings(value: Value) -> Option<Vec<String>> {
    let values = match value {
        Value::Array(values) => values,
        value => vec![value],
    };
    let strings = values
        .into_iter()
        .filter(|value| !value.is_null())
        .map(|value| match value {
            Value::String(text) => Some(text),
            Value::Bool(flag) => Some(flag.to_string()),
            Value::Number(number) if !number.is_f64() => Some(number.to_string()),
            _ => None,
        });
    strings.collect()
}

/// Collects the members of a JSON object in a list. A map would hide duplicate names.
struct MembersVisitor;

impl<'de> Visitor<'de> for MembersVisitor {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attributes(content: &AttributeFileContent, name: &str) -> Vec<String> {
        let pairs = content.by_name[name].attributes.iter();
        let mut pairs: Vec<String> = pairs
            .map(|(name, values)| format!("{name}={}", values.join("+")))
            .collect();
        pairs.sort();
        pairs
    }

    #[test]
    fn json_and_toml_are_equivalent() {
        let json = r#"{ "Ada": { "mail": ["a@example.edu", "b"], "staff": true, "room": 7 } }"#;
        let toml = "[Ada]\nmail = [\"a@example.edu\", \"b\"]\nstaff = true\nroom = 7\n";
        for content in [parse(json, true).unwrap(), parse(toml, false).unwrap()] {
            assert_eq!(
                attributes(&content, "Ada"),
                ["mail=a@example.edu+b", "room=7", "staff=true"]
            );
        }
    }

    #[test]
    fn null_is_ignored() {
        let json = r#"{ "ada": { "badge": "7", "room": null }, "bob": { "badge": ["8", null] }, "cy": null }"#;
        let content = parse(json, true).unwrap();
        assert_eq!(attributes(&content, "ada"), ["badge=7"]);
        assert_eq!(attributes(&content, "bob"), ["badge=8"]);
        assert!(content.errors.is_empty() && !content.by_name["ada"].is_truncated);
    }

    #[test]
    fn invalid_value_is_skipped_and_reported() {
        for (text, expected) in [
            (
                "{\"bob\": {},\n\"ada\": {\"x\": 1.5, \"badge\": 7}}",
                "line 2: `x` must have",
            ),
            ("[bob]\n[ada]\nx = {}\nbadge = 7", "line 2: `x` must have"),
            (
                "{\"bob\": {}, \"ada\": {\"badge\": 7},\n\"ada\": {}}",
                "line 2: this user is in the file twice",
            ),
        ] {
            let content = parse(text, false).unwrap();
            assert_eq!(attributes(&content, "ada"), ["badge=7"], "{text}");
            assert!(
                content.errors[0].starts_with(expected),
                "{:?}",
                content.errors
            );
            assert!(content.by_name["ada"].is_truncated && !content.by_name["bob"].is_truncated);
        }
    }

    #[test]
    fn rejects_malformed_file() {
        for (text, expected) in [
            ("\n[ada", "line 2"),
            ("{\"ada\": ", "EOF"),
            ("{}{}", "trailing"),
        ] {
            let error = parse(text, false).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
