//! A group of properties that must be converted together, such as those of one provider.
//!
//! A converter reads fields by canonical name and records a result for each. Rules classify the
//! remaining fields.

use toml::Value;

use super::convert::{ImportStatus, PropertyOutcome};
use super::properties::{Placeholders, Property};
use super::rule::{FALSE_VALUES, Rules, unset};
use super::values::ValueError;

/// One property of a group.
pub(super) struct GroupField {
    /// The canonical name, without the group's prefix.
    pub(super) name: String,
    /// The full name as written in the file.
    pub(super) original_name: String,
    line: usize,
    /// The value, or why it cannot be read.
    value: Result<String, ValueError>,
    result: Option<(ImportStatus, String)>,
}

/// Properties with a common prefix.
#[derive(Default)]
pub(super) struct PropertyGroup {
    pub(super) fields: Vec<GroupField>,
    /// The reasons why the group cannot be imported.
    pub(super) blockers: Vec<String>,
}

impl PropertyGroup {
    pub(super) fn add(&mut self, name: &str, property: &Property, placeholders: &Placeholders<'_>) {
        let value = placeholders.resolve(&property.value).and_then(|value| {
            let mut text = value.chars().chain(property.name.chars());
            if value.starts_with("{c") {
                Err(ValueError::Encrypted)
            } else if text.any(char::is_control) {
                Err(ValueError::ControlCharacter)
            } else {
                Ok(value)
            }
        });
        self.fields.push(GroupField {
            name: name.to_owned(),
            original_name: property.name.clone(),
            line: property.line,
            value,
            result: None,
        });
    }

    pub(super) fn first_line(&self) -> usize {
        self.fields.first().map_or(0, |field| field.line)
    }

    /// Returns the prefix as written, such as `cas.authn.pac4j.saml[0]`.
    pub(super) fn name(&self) -> String {
        let prefix = self.fields.first().and_then(|field| {
            let parts = field.name.split('.').count();
            field.original_name.rsplitn(parts + 1, '.').last()
        });
        prefix.unwrap_or_default().to_owned()
    }

    /// Returns a field's value, even if empty, without recording anything.
    pub(super) fn peek(&self, name: &str) -> Option<&str> {
        let field = self.fields.iter().find(|field| field.name == name)?;
        field.value.as_deref().ok()
    }

    /// Returns whether a field is present and not empty.
    pub(super) fn has(&self, name: &str) -> bool {
        self.fields.iter().any(|field| field.name == name) && self.peek(name) != Some("")
    }

    pub(super) fn is_false(&self, name: &str) -> bool {
        let value = self.peek(name).map(str::to_ascii_lowercase);
        value.is_some_and(|value| FALSE_VALUES.contains(&value.as_str()))
    }

    /// Returns a field's value unless it is empty. An unreadable value blocks the import, so that
    /// it is not silently replaced by a default.
    pub(super) fn value(&mut self, name: &str) -> Option<String> {
        let field = self.fields.iter().find(|field| field.name == name)?;
        match field.value.clone() {
            Ok(value) => Some(value).filter(|value| !value.is_empty()),
            Err(error) => {
                let blocker = format!("line {} cannot be read", field.line);
                if !self.blockers.contains(&blocker) {
                    self.blockers.push(blocker);
                }
                self.mark_manual(name, error.to_string());
                None
            }
        }
    }

    /// Returns the name and value of the first of these fields that is set.
    pub(super) fn first_value(&mut self, names: &[&'static str]) -> Option<(&'static str, String)> {
        let name = names.iter().find(|name| self.has(name))?;
        Some((name, self.value(name)?))
    }

    pub(super) fn names_with_prefix(&self, prefix: &str) -> Vec<String> {
        let names = self.fields.iter().map(|field| field.name.clone());
        names.filter(|name| name.starts_with(prefix)).collect()
    }

    /// Records the result for a field.
    pub(super) fn record(&mut self, name: &str, status: ImportStatus, note: impl Into<String>) {
        if let Some(field) = self.fields.iter_mut().find(|field| field.name == name) {
            field.result = Some((status, note.into()));
        }
    }

    /// Records that a field became `key` in `setting`.
    pub(super) fn mark_mapped(
        &mut self,
        name: &str,
        setting: &'static str,
        key: &str,
        value: &Value,
    ) {
        let status = ImportStatus::Mapped(vec![(setting, value.clone())]);
        self.record(name, status, format!("{key} = {value}"));
    }

    /// Records that a field needs action by the operator.
    pub(super) fn mark_manual(&mut self, name: &str, note: impl Into<String>) {
        self.record(name, ImportStatus::NotSupported { security: true }, note);
    }

    /// Marks all mapped fields as not imported.
    pub(super) fn revoke_mappings(&mut self, note: &str) {
        for field in &mut self.fields {
            if let Some((ImportStatus::Mapped(_), _)) = field.result {
                field.result = Some((
                    ImportStatus::NotSupported { security: true },
                    note.to_owned(),
                ));
            }
        }
    }

    /// Classifies the fields that have no result yet. The first rule with a prefix of the field's
    /// name applies.
    pub(super) fn apply_rules(&mut self, rules: Rules) {
        for field in self
            .fields
            .iter_mut()
            .filter(|field| field.result.is_none())
        {
            let value = field.value.as_deref().ok();
            let matches_field =
                |names: &[&str]| names.iter().any(|name| field.name.starts_with(name));
            field.result = match rules.iter().find(|(names, _)| matches_field(names)) {
                Some((_, rule)) => Some(rule.classify(value)),
                None => (value == Some("")).then(unset),
            };
        }
    }

    /// Copies the results to `outcomes`. Fields without a result get `status` and `note`.
    pub(super) fn write_outcomes(
        self,
        status: &ImportStatus,
        note: &str,
        outcomes: &mut [PropertyOutcome],
    ) {
        for field in self.fields {
            let is_same_property = |row: &&mut PropertyOutcome| {
                row.line == field.line && row.name == field.original_name
            };
            if let Some(row) = outcomes.iter_mut().find(is_same_property) {
                let fallback = || (status.clone(), note.to_owned());
                (row.status, row.note) = field.result.unwrap_or_else(fallback);
            }
        }
    }
}
