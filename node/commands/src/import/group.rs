//! The properties of one thing, such as one provider, for readers that need several of them at once.
//!
//! A reader asks for fields by their canonical names, and says what has become of each. Rules decide about the rest.

use toml::Value;

use super::directories::ENCRYPTED;
use super::judge::{Outcome, Verdict};
use super::properties::{Placeholders, Property};

/// The result for a field that sets no key. Values are in lower case.
#[derive(Clone, Copy)]
pub(super) enum Rule {
    /// Castor does this without a key, or does not need it.
    Anyway(&'static str),
    /// Not supported, without any effect on who gets in.
    Dropped(&'static str),
    /// The operator has to decide, unless the value is one of these.
    Only(&'static [&'static str], &'static str),
}

/// Beginnings of fields, with the rule for them. The first match counts.
pub(super) type Rules = &'static [(&'static [&'static str], Rule)];

/// What Spring takes for false.
pub(super) const OFF: &[&str] = &["false", "no", "off", "0"];

/// One property of a group.
pub(super) struct Field {
    /// The canonical name below that of the group.
    pub(super) name: String,
    /// The whole name as written.
    pub(super) written: String,
    line: usize,
    /// The value, or why it cannot be read.
    value: Result<String, String>,
    result: Option<(Verdict, String)>,
}

/// Properties whose names begin alike.
#[derive(Default)]
pub(super) struct Group {
    pub(super) fields: Vec<Field>,
    /// Why the thing cannot be taken over as it is.
    pub(super) lacks: Vec<String>,
}

impl Group {
    pub(super) fn add(&mut self, name: &str, property: &Property, all: &Placeholders<'_>) {
        let value = all.resolve(&property.value).and_then(|value| {
            let mut text = value.chars().chain(property.name.chars());
            match value.starts_with("{c") {
                true => Err(ENCRYPTED.to_owned()),
                false if text.any(char::is_control) => Err("has a control character".to_owned()),
                false => Ok(value),
            }
        });
        self.fields.push(Field {
            name: name.to_owned(),
            written: property.name.clone(),
            line: property.line,
            value,
            result: None,
        });
    }

    /// The line of its first property.
    pub(super) fn line(&self) -> usize {
        self.fields.first().map_or(0, |field| field.line)
    }

    /// Its name as written, such as `cas.authn.pac4j.saml[0]`.
    pub(super) fn name(&self) -> String {
        let own = self.fields.first().and_then(|field| {
            let parts = field.name.split('.').count();
            field.written.rsplitn(parts + 1, '.').last()
        });
        own.unwrap_or_default().to_owned()
    }

    /// The value of a field, also an empty one, if it can be read.
    pub(super) fn peek(&self, name: &str) -> Option<&str> {
        let field = self.fields.iter().find(|field| field.name == name)?;
        field.value.as_deref().ok()
    }

    /// Whether a field is there, and not empty.
    pub(super) fn has(&self, name: &str) -> bool {
        self.fields.iter().any(|field| field.name == name) && self.peek(name) != Some("")
    }

    /// Whether a field says false.
    pub(super) fn is_off(&self, name: &str) -> bool {
        let value = self.peek(name).map(str::to_ascii_lowercase);
        value.is_some_and(|value| OFF.contains(&value.as_str()))
    }

    /// The value of a field that is not empty. One that cannot be read is a lack, so that no default stands in for it.
    pub(super) fn text(&mut self, name: &str) -> Option<String> {
        let field = self.fields.iter().find(|field| field.name == name)?;
        match field.value.clone() {
            Ok(value) => Some(value).filter(|value| !value.is_empty()),
            Err(why) => {
                let lack = format!("line {} cannot be read", field.line);
                if !self.lacks.contains(&lack) {
                    self.lacks.push(lack);
                }
                self.refuse(name, why);
                None
            }
        }
    }

    /// The first of these fields that has a value, with the value.
    pub(super) fn first(&mut self, names: &[&'static str]) -> Option<(&'static str, String)> {
        let name = names.iter().find(|name| self.has(name))?;
        Some((name, self.text(name)?))
    }

    /// The names of the fields that begin like this.
    pub(super) fn below(&self, beginning: &str) -> Vec<String> {
        let names = self.fields.iter().map(|field| field.name.clone());
        names.filter(|name| name.starts_with(beginning)).collect()
    }

    /// Records the result for a field.
    pub(super) fn say(&mut self, name: &str, verdict: Verdict, note: impl Into<String>) {
        if let Some(field) = self.fields.iter_mut().find(|field| field.name == name) {
            field.result = Some((verdict, note.into()));
        }
    }

    /// Records that a field has become `key` in the setting `of`.
    pub(super) fn map(&mut self, name: &str, of: &'static str, key: &str, value: &Value) {
        let verdict = Verdict::Mapped(vec![(of, value.clone())]);
        self.say(name, verdict, format!("{key} = {value}"));
    }

    /// Records that the operator has to do something about a field.
    pub(super) fn refuse(&mut self, name: &str, why: impl Into<String>) {
        self.say(name, Verdict::NotSupported { security: true }, why);
    }

    /// Records that no key of these fields is in force.
    pub(super) fn withdraw(&mut self, why: &str) {
        for field in &mut self.fields {
            if let Some((Verdict::Mapped(_), _)) = field.result {
                field.result = Some((Verdict::NotSupported { security: true }, why.to_owned()));
            }
        }
    }

    /// Decides about the fields that have no result yet.
    pub(super) fn apply(&mut self, rules: Rules) {
        for field in self.fields.iter_mut().filter(|one| one.result.is_none()) {
            let value = field.value.as_deref().ok().map(str::to_ascii_lowercase);
            let is_for = |names: &[&str]| names.iter().any(|name| field.name.starts_with(name));
            let rule = rules.iter().find(|(names, _)| is_for(names));
            let missing = |security| Verdict::NotSupported { security };
            let result = match (rule.map(|(_, rule)| *rule), value.as_deref()) {
                (_, Some("")) => (Verdict::Anyway, "not set"),
                (None, _) => continue,
                (Some(Rule::Anyway(why)), _) => (Verdict::Anyway, why),
                (Some(Rule::Dropped(why)), _) => (missing(false), why),
                (Some(Rule::Only(fine, _)), Some(value)) if fine.contains(&value) => {
                    (Verdict::Anyway, "Castor does the same")
                }
                (Some(Rule::Only(_, why)), _) => (missing(true), why),
            };
            field.result = Some((result.0, result.1.to_owned()));
        }
    }

    /// Puts the results into `outcomes`. A field without one gets `otherwise`.
    pub(super) fn report(self, otherwise: (Verdict, &str), outcomes: &mut [Outcome]) {
        for field in self.fields {
            let is_it = |row: &&mut Outcome| row.line == field.line && row.name == field.written;
            if let Some(row) = outcomes.iter_mut().find(is_it) {
                let otherwise = || (otherwise.0.clone(), otherwise.1.to_owned());
                (row.verdict, row.note) = field.result.unwrap_or_else(otherwise);
            }
        }
    }
}
