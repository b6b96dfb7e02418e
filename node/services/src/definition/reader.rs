//! Typed access to the keys of a definition. Errors and warnings are reported with their line and
//! key.
//!
//! Accepts the same input as Apereo CAS: typed collections such as `["java.util.ArrayList", [..]]`,
//! maps with an `@class`, quoted numbers and booleans, and `null` for an absent value. Keys that
//! were never read are reported at the end.

use std::collections::HashSet;

use crate::json::{JsonMember, JsonNode, JsonValue};
use castor_url::Url;

/// One error or warning, with its line and key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DefinitionDiagnostic {
    /// 1-based line, or 0 if the message stands alone.
    pub line: u32,
    /// Path of the key, such as `accessStrategy.enabled`; empty for the whole text.
    pub key: String,
    /// What is wrong and how to correct it.
    pub message: String,
}

impl std::fmt::Display for DefinitionDiagnostic {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.line == 0 {
            f.write_str(&self.message)
        } else if self.key.is_empty() {
            write!(f, "line {}: {}", self.line, self.message)
        } else {
            write!(
                f,
                "line {}, key `{}`: {}",
                self.line, self.key, self.message
            )
        }
    }
}

/// The errors and warnings for one definition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DefinitionReport {
    /// Problems that make the definition unusable.
    pub errors: Vec<DefinitionDiagnostic>,
    /// Problems that leave the definition usable.
    pub warnings: Vec<DefinitionDiagnostic>,
}

impl DefinitionReport {
    /// Adds an error.
    pub fn error(&mut self, line: u32, key: &str, message: &str) {
        self.errors.push(DefinitionDiagnostic {
            line,
            key: key.to_owned(),
            message: message.to_owned(),
        });
    }

    /// Sorts the diagnostics by line.
    pub(super) fn sort(&mut self) {
        self.errors.sort_by_key(|diagnostic| diagnostic.line);
        self.warnings.sort_by_key(|diagnostic| diagnostic.line);
    }

    /// Adds a warning.
    pub fn warn(&mut self, line: u32, key: &str, message: &str) {
        self.warnings.push(DefinitionDiagnostic {
            line,
            key: key.to_owned(),
            message: message.to_owned(),
        });
    }
}

/// The package of Apereo CAS, and the one it had up to version 4.
const APEREO_PACKAGES: [&str; 2] = ["org.apereo.cas", "org.jasig.cas"];

/// How unknown keys are treated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnknownKeys {
    /// Reject keys that are named like a policy, and warn of the others.
    RejectPolicies,
    /// Only warn. Used where no key could grant more access or release more attributes.
    Warn,
    /// Reject all. Used inside policies, where any key may affect access.
    Reject,
}

/// The members of a definition that were read, identified by their addresses.
#[derive(Default)]
pub(super) struct ReadLog {
    fields: HashSet<*const JsonMember>,
    /// The members that were read as maps, whose keys are data rather than fields.
    maps: HashSet<*const JsonMember>,
}

impl ReadLog {
    pub(super) fn has_read(&self, member: &JsonMember) -> bool {
        self.fields.contains(&std::ptr::from_ref(member))
    }

    pub(super) fn is_map(&self, member: &JsonMember) -> bool {
        self.maps.contains(&std::ptr::from_ref(member))
    }
}

/// Reads the members of one object, and tracks which have been read.
pub(super) struct FieldReader<'n, 'r> {
    path: String,
    line: u32,
    members: Vec<(&'n JsonMember, bool)>,
    report: &'r mut DefinitionReport,
    log: &'r mut ReadLog,
}

impl<'n, 'r> FieldReader<'n, 'r> {
    /// Creates a reader for the root. Reports an error and returns `None` if the root is not an
    /// object.
    pub(super) fn from_document(
        node: &'n JsonNode,
        report: &'r mut DefinitionReport,
        log: &'r mut ReadLog,
    ) -> Option<Self> {
        match &node.value {
            JsonValue::Object(members) => Some(Self {
                path: String::new(),
                line: node.line,
                members: members.iter().map(|m| (m, false)).collect(),
                report,
                log,
            }),
            other => {
                let message = format!("a definition is an object `{{..}}`, not {other}");
                report.error(node.line, "", &message);
                None
            }
        }
    }

    fn key_path(&self, key: &str) -> String {
        if self.path.is_empty() {
            key.to_owned()
        } else {
            format!("{}.{key}", self.path)
        }
    }

    fn member(&mut self, key: &str) -> Option<&'n JsonMember> {
        #[cfg(test)]
        super::fields::assert_listed(&self.path, key);

        let exact = self.members.iter().position(|(m, _)| m.key == key);
        let index = exact.or_else(|| self.find_misspelled(key))?;
        let (member, used) = self.members.get_mut(index)?;
        *used = true;
        self.log.fields.insert(std::ptr::from_ref(*member));
        (member.node.value != JsonValue::Null).then_some(*member)
    }

    /// Finds a key that differs from `key` only in case or spaces. Ignoring it could grant access
    /// by mistake.
    fn find_misspelled(&mut self, key: &str) -> Option<usize> {
        let is_candidate =
            |(m, used): &(&JsonMember, bool)| !used && keys_match_loosely(&m.key, key);
        let index = self.members.iter().position(is_candidate)?;
        let (member, _) = self.members.get(index)?;
        let (line, path) = (member.line, self.key_path(&member.key));
        let message = format!(
            "is read as `{key}`; Apereo CAS ignores it because of its letter case or a space"
        );
        self.report.warn(line, &path, &message);
        Some(index)
    }

    fn line_of(&self, key: &str) -> u32 {
        self.members
            .iter()
            .find(|(m, _)| m.key == key)
            .map_or(self.line, |(m, _)| m.line)
    }

    /// Reports an error at a key, or at the object when the key is absent.
    pub(super) fn error_at(&mut self, key: &str, message: &str) {
        let (line, path) = (self.line_of(key), self.key_path(key));
        self.report.error(line, &path, message);
    }

    /// Reports a warning at a key.
    pub(super) fn warn_at(&mut self, key: &str, message: &str) {
        let (line, path) = (self.line_of(key), self.key_path(key));
        self.report.warn(line, &path, message);
    }

    fn report_wrong_type(&mut self, member: &JsonMember, expected: &str) {
        let message = format!("must be {expected}, not {}", member.node.value);
        let path = self.key_path(&member.key);
        self.report.error(member.node.line, &path, &message);
    }

    /// Reads the fully qualified `@class`.
    pub(super) fn class(&mut self) -> Option<String> {
        self.text("@class")
    }

    /// Reads `@class` without its package, or an empty string if it is missing. Third-party classes
    /// keep their package, so that they cannot be mistaken for Apereo's.
    pub(super) fn short_class(&mut self) -> String {
        let class = self.class().unwrap_or_default();
        let (package, short) = class.rsplit_once('.').unwrap_or(("", &class));
        if is_apereo_package(package) || package.is_empty() {
            short.to_owned()
        } else {
            class
        }
    }

    /// Reports an unsupported or missing class.
    pub(super) fn unsupported_class(&mut self, class: &str, remedy: &str) {
        let message = if class.is_empty() {
            format!("is missing; {remedy}")
        } else {
            format!("{class} is not supported; {remedy}")
        };
        self.error_at("@class", &message);
    }

    /// Returns whether the value is an empty or whitespace-only string.
    pub(super) fn is_blank(&self, key: &str) -> bool {
        let entry = self.members.iter().find(|(m, _)| m.key == key);
        entry.is_some_and(
            |(m, _)| matches!(&m.node.value, JsonValue::String(s) if s.trim().is_empty()),
        )
    }

    /// Reads a string or a number as text. Returns `None` if it is absent or blank, or has another
    /// type, which is an error.
    pub(super) fn text(&mut self, key: &str) -> Option<String> {
        let member = self.member(key)?;
        match &member.node.value {
            JsonValue::String(s) | JsonValue::Number(s) => {
                (!s.trim().is_empty()).then(|| s.clone())
            }
            _ => {
                self.report_wrong_type(member, "a string");
                None
            }
        }
    }

    /// Reads a string, number or boolean as text.
    pub(super) fn scalar(&mut self, key: &str) -> Option<String> {
        let member = self.member(key)?;
        let text = to_text(&member.node);
        if text.is_none() {
            self.report_wrong_type(member, "a string or a number");
        }
        text.filter(|text| !text.trim().is_empty())
    }

    /// Reads a required string of at most `max` bytes.
    pub(super) fn required_text(&mut self, key: &str, max: usize) -> Option<String> {
        let error_count = self.report.errors.len();
        let text = self.text(key);
        match &text {
            None if self.report.errors.len() == error_count => {
                let is_present = self.members.iter().any(|(m, _)| m.key == key);
                self.error_at(
                    key,
                    if is_present {
                        "is empty"
                    } else {
                        "is required"
                    },
                );
            }
            Some(text) if text.len() > max => {
                self.error_at(key, &format!("is longer than {max} bytes"));
            }
            _ => {}
        }
        text
    }

    /// Reads `salt` verbatim, because existing identifiers may depend on every character.
    pub(super) fn salt(&mut self) -> String {
        let salt = self.required_text("salt", 1024).unwrap_or_default();
        if let Err(error) = castor_util::placeholder::check_fixed_secret(&salt) {
            self.error_at("salt", &error.to_string());
        } else if let Some(invisible) = castor_util::text::find_invisible(&salt) {
            let message = format!(
                "contains the space or invisible character U+{:04X}, and identifiers depend on \
                 it; remove it unless services already know users by these identifiers",
                u32::from(invisible)
            );
            self.warn_at("salt", &message);
        }
        salt
    }

    /// Reads an integer, which may be quoted.
    pub(super) fn number(&mut self, key: &str) -> Option<i64> {
        let member = self.member(key)?;
        let parsed = match &member.node.value {
            JsonValue::Number(n) | JsonValue::String(n) => n.trim().parse().ok(),
            _ => None,
        };
        if parsed.is_none() {
            self.report_wrong_type(member, "a whole number");
        }
        parsed
    }

    pub(super) fn required_number(&mut self, key: &str) -> Option<i64> {
        let error_count = self.report.errors.len();
        let number = self.number(key);
        if number.is_none() && self.report.errors.len() == error_count {
            self.error_at(key, "is required");
        }
        number
    }

    /// Reads `evaluationOrder`, which defaults to 0.
    pub(super) fn evaluation_order(&mut self) -> i32 {
        let order = self.number("evaluationOrder").unwrap_or(0);
        i32::try_from(order).unwrap_or_else(|_| {
            self.error_at("evaluationOrder", "does not fit 32 bits");
            0
        })
    }

    /// Reads a boolean, which may be quoted.
    pub(super) fn flag(&mut self, key: &str, default: bool) -> bool {
        let Some(member) = self.member(key) else {
            return default;
        };
        match &member.node.value {
            JsonValue::Bool(b) => *b,
            JsonValue::String(s) if s.eq_ignore_ascii_case("true") => true,
            JsonValue::String(s) if s.eq_ignore_ascii_case("false") => false,
            _ => {
                self.report_wrong_type(member, "true or false");
                default
            }
        }
    }

    /// Reads an http or https URL.
    pub(super) fn web_url(&mut self, key: &str) -> Option<String> {
        let url = self.text(key)?;
        if is_web_url(&url) {
            return Some(url);
        }
        self.error_at(key, "must be an http or https URL");
        None
    }

    /// Returns a reader for a nested object.
    pub(super) fn object(&mut self, key: &str) -> Option<FieldReader<'n, '_>> {
        let member = self.member(key)?;
        let path = self.key_path(key);
        match &member.node.value {
            JsonValue::Object(members) => Some(self.nested(&path, member.node.line, members)),
            _ => {
                self.report_wrong_type(member, "an object");
                None
            }
        }
    }

    /// Reads a plain or typed list of strings.
    pub(super) fn text_list(&mut self, key: &str) -> Option<Vec<String>> {
        let member = self.member(key)?;
        let list = to_text_list(&member.node);
        if list.is_none() {
            self.report_wrong_type(member, "a list of strings");
        }
        list
    }

    /// Reads a map from names to lists of strings.
    pub(super) fn text_map(&mut self, key: &str) -> Option<Vec<(String, Vec<String>)>> {
        let member = self.member(key)?;
        self.log.maps.insert(std::ptr::from_ref(member));
        let map = match &member.node.value {
            JsonValue::Object(members) => members
                .iter()
                .filter(|m| m.key != "@class")
                .map(|m| to_text_list(&m.node).map(|list| (m.key.clone(), list)))
                .collect(),
            _ => None,
        };
        if map.is_none() {
            self.report_wrong_type(member, "a map from attribute names to lists of strings");
        }
        map
    }

    /// Calls `read` for each object in a plain or typed list.
    pub(super) fn for_each_object(&mut self, key: &str, mut read: impl FnMut(FieldReader<'n, '_>)) {
        let Some(member) = self.member(key) else {
            return;
        };
        let path = self.key_path(key);
        for item in as_list(&member.node).unwrap_or_default() {
            let JsonValue::Object(members) = &item.value else {
                self.report_wrong_type(member, "a list of objects");
                return;
            };
            read(self.nested(&path, item.line, members));
        }
        if as_list(&member.node).is_none() {
            self.report_wrong_type(member, "a list of objects");
        }
    }

    /// Calls `read` for each entry in a map of objects.
    pub(super) fn for_each_entry(
        &mut self,
        key: &str,
        mut read: impl FnMut(&str, FieldReader<'n, '_>),
    ) {
        let Some(member) = self.member(key) else {
            return;
        };
        self.log.maps.insert(std::ptr::from_ref(member));
        let JsonValue::Object(members) = &member.node.value else {
            self.report_wrong_type(member, "an object of objects");
            return;
        };
        for inner in members.iter().filter(|m| m.key != "@class") {
            let path = format!("{}.{}", self.key_path(key), inner.key);
            let JsonValue::Object(fields) = &inner.node.value else {
                self.report_wrong_type(member, "an object of objects");
                return;
            };
            read(&inner.key, self.nested(&path, inner.line, fields));
        }
    }

    fn nested(&mut self, path: &str, line: u32, members: &'n [JsonMember]) -> FieldReader<'n, '_> {
        FieldReader {
            path: path.to_owned(),
            line,
            members: members.iter().map(|m| (m, false)).collect(),
            report: self.report,
            log: self.log,
        }
    }

    /// Returns whether a key has a non-empty value, without marking it as read.
    pub(super) fn is_set(&self, key: &str) -> bool {
        let entry = self.members.iter().find(|(m, _)| m.key == key);
        entry.is_some_and(|(m, _)| has_value(&m.node))
    }

    /// Returns the line of a key, for later diagnostics.
    pub(super) fn line(&self, key: &str) -> u32 {
        self.line_of(key)
    }

    /// Reports a warning if a key has a non-empty value.
    pub(super) fn warn_if_set(&mut self, key: &str, message: &str) {
        if self.member(key).is_some_and(|m| has_value(&m.node)) {
            self.warn_at(key, message);
        }
    }

    /// Reports an error at a line and a path below this object.
    pub(super) fn error_at_line(&mut self, line: u32, key: &str, message: &str) {
        let path = self.key_path(key);
        self.report.error(line, &path, message);
    }

    /// Reports a warning at a line and a path below this object.
    pub(super) fn warn_at_line(&mut self, line: u32, key: &str, message: &str) {
        let path = self.key_path(key);
        self.report.warn(line, &path, message);
    }

    /// Marks keys as read without a message.
    pub(super) fn ignore(&mut self, keys: &[&str]) {
        for (member, used) in &mut self.members {
            if keys.contains(&member.key.as_str()) {
                *used = true;
                self.log.fields.insert(std::ptr::from_ref(*member));
            }
        }
    }

    /// Reports an error if a key has a non-empty value.
    pub(super) fn reject_if_set(&mut self, key: &str, remedy: &str) {
        let is_set = self.member(key).is_some_and(|m| has_value(&m.node));
        if is_set {
            self.error_at(key, &format!("is not supported: {remedy}"));
        }
    }

    /// Drops the object without reporting unread keys.
    pub(super) fn ignore_rest(mut self) {
        self.members.clear();
    }

    /// Reports the keys that were not read.
    pub(super) fn finish(mut self, unknown: UnknownKeys) {
        let unread: Vec<&JsonMember> = self
            .members
            .iter()
            .filter(|(m, used)| !used && m.key != "@class" && has_value(&m.node))
            .map(|(m, _)| *m)
            .collect();
        for member in unread {
            let policy_like = ["Policy", "Strategy", "Provider"]
                .iter()
                .any(|suffix| member.key.ends_with(suffix));
            if unknown == UnknownKeys::Reject
                || (policy_like && unknown == UnknownKeys::RejectPolicies)
            {
                let message = "is unknown and could affect access or attribute release; remove it if \
                            it is not needed";
                self.error_at(&member.key, message);
            } else {
                self.warn_at(&member.key, "is unknown and ignored");
            }
        }
    }
}

pub(super) fn is_apereo_package(package: &str) -> bool {
    APEREO_PACKAGES
        .iter()
        .any(|prefix| package.starts_with(prefix))
}

/// Compares keys, ignoring case and surrounding spaces.
pub(super) fn keys_match_loosely(actual: &str, key: &str) -> bool {
    actual.trim().eq_ignore_ascii_case(key)
}

/// Returns whether a URL is http or https, and has no user info, control characters or whitespace.
pub(super) fn is_web_url(url: &str) -> bool {
    let is_plain = |url: Url<'_>| url.user_info().is_none() && !url.rest().starts_with('\\');
    Url::parse_web(url).is_some_and(is_plain)
        && !url.chars().any(|c| c.is_control() || c.is_whitespace())
}

/// Extracts an absolute path from a plain path or a `file:` URL.
pub(super) fn local_path(location: &str) -> Option<&str> {
    let path = location.strip_prefix("file:").unwrap_or(location);
    let path = path.strip_prefix("//").unwrap_or(path);
    path.starts_with('/').then_some(path)
}

/// Returns whether a value is more than `null`, an empty string or an empty collection.
pub(super) fn has_value(node: &JsonNode) -> bool {
    match &node.value {
        JsonValue::Null => false,
        JsonValue::Array(_) => as_list(node)
            .into_iter()
            .flatten()
            .any(|item| matches!(item.value, JsonValue::String(_)) || has_value(item)),
        JsonValue::Object(members) => members.iter().any(|m| m.key != "@class"),
        JsonValue::String(s) => !s.is_empty(),
        _ => true,
    }
}

/// Returns the items of a plain list, or of a typed one such as `["java.util.ArrayList", [..]]`.
pub(super) fn as_list(node: &JsonNode) -> Option<&[JsonNode]> {
    let JsonValue::Array(items) = &node.value else {
        return None;
    };
    if let [tag, list] = items.as_slice()
        && let (JsonValue::String(tag), JsonValue::Array(inner)) = (&tag.value, &list.value)
        && tag.starts_with("java.util.")
    {
        return Some(inner);
    }
    Some(items)
}

/// Converts a list of scalars, or a single scalar, to strings.
fn to_text_list(node: &JsonNode) -> Option<Vec<String>> {
    match as_list(node) {
        Some(items) => items.iter().map(to_text).collect(),
        None => to_text(node).map(|text| vec![text]),
    }
}

fn to_text(node: &JsonNode) -> Option<String> {
    match &node.value {
        JsonValue::String(text) | JsonValue::Number(text) => Some(text.clone()),
        JsonValue::Bool(value) => Some(value.to_string()),
        JsonValue::Null | JsonValue::Array(_) | JsonValue::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_of_values_that_resemble_java_types_is_not_empty() {
        for (text, expected) in [
            (r#"["java.util.fans"]"#, true),
            (r#"["java.util.HashSet", ["java.util.fans"]]"#, true),
            (r#"["java.util.HashSet", []]"#, false),
        ] {
            let document = crate::json::parse(&format!(r#"{{"list": {text}}}"#)).unwrap();
            let JsonValue::Object(members) = &document.value else {
                panic!("{text}");
            };
            assert_eq!(has_value(&members[0].node), expected, "{text}");
        }
    }
}
