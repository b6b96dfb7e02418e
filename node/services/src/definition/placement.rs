//! Finds restrictions that the reader would miss: fields that are misplaced, misspelled, repeated
//! or without a value.
//!
//! The check runs after the reader, and visits the whole definition, including the parts that the
//! reader ignores. Its findings replace the reader's less specific ones for the same key.

use super::fields::{FieldKind, KnownField, TOP_LEVEL};
use super::reader::{DefinitionReport, ReadLog, as_list, has_value};
use crate::json::{JsonMember, JsonNode, JsonValue};

/// The maps whose entries are access rules.
const RULE_MAPS: [&str; 2] = ["requiredAttributes", "rejectedAttributes"];

/// Flags that are true by default, but that Apereo CAS sets to false if they are `null`.
const FALSE_IF_NULL: [&str; 4] = [
    "authorizedToReleaseAuthenticationAttributes",
    "enabled",
    "permitUndefined",
    "ssoEnabled",
];

/// Reports the restrictions in `definition` that `log` shows were not read as their author meant.
pub(super) fn check(definition: &JsonNode, log: &ReadLog, report: &mut DefinitionReport) {
    let mut check = PlacementCheck {
        log,
        report,
        preceding_rules: None,
    };
    check.visit_children(definition, "", Some(TOP_LEVEL));
}

struct PlacementCheck<'a> {
    log: &'a ReadLog,
    report: &'a mut DefinitionReport,
    /// The map of access rules that ends directly before the next key.
    preceding_rules: Option<&'a JsonMember>,
}

/// A member, and where it is.
#[derive(Clone, Copy)]
struct Located<'a, 'p> {
    member: &'a JsonMember,
    path: &'p str,
    /// The key of the enclosing object, or `None` if the reader does not know that object.
    parent: Option<&'p str>,
}

impl<'a> PlacementCheck<'a> {
    fn visit_children(&mut self, node: &'a JsonNode, path: &str, parent: Option<&str>) {
        match &node.value {
            JsonValue::Object(members) => {
                for member in members {
                    let path = &join_path(path, &member.key);
                    self.visit(Located {
                        member,
                        path,
                        parent,
                    });
                }
            }
            JsonValue::Array(items) => {
                for item in items {
                    self.visit_children(item, path, parent);
                }
            }
            JsonValue::Null | JsonValue::Bool(_) | JsonValue::Number(_) | JsonValue::String(_) => {}
        }
    }

    fn visit(&mut self, at: Located<'a, '_>) {
        let member = at.member;
        let preceding_rules = self.preceding_rules.take();
        let field = at
            .parent
            .and_then(|parent| KnownField::find(parent, &member.key));

        self.check_repetition(at, field);
        self.check_text(at);
        self.check_list(at);

        match field {
            _ if self.log.has_read(member) => self.visit_read(at, field),
            Some(field) if field.name == member.key => self.check_class(at, field),
            _ if member.key == "@class" => {}
            _ => self.visit_unknown(at, preceding_rules),
        }

        if RULE_MAPS.contains(&member.key.as_str()) {
            self.preceding_rules = Some(member);
        }
    }

    fn check_repetition(&mut self, at: Located<'_, '_>, field: Option<KnownField>) {
        if !at.member.is_duplicate {
            return;
        }

        // A second class is what remains of a list item that has lost its dash.
        let is_policy_class = at.member.key == "@class" && at.parent != Some(TOP_LEVEL);
        if is_policy_class || field.is_some_and(|field| field.kind() == FieldKind::Rule) {
            self.error(
                at,
                "is given twice, so the first would be lost; combine the two",
            );
        } else {
            self.report.warn(
                at.member.line,
                at.path,
                "is given twice; the last one is used",
            );
        }
    }

    fn check_list(&mut self, at: Located<'_, '_>) {
        if at.member.has_joined_items {
            self.error(
                at,
                "has a list item that is indented too far; align the dashes",
            );
        }
    }

    /// Finds a field that was indented into a text of several lines.
    fn check_text(&mut self, at: Located<'_, '_>) {
        let JsonValue::String(text) = &at.member.node.value else {
            return;
        };
        if !text.contains('\n') {
            return;
        }

        let keys = text
            .split_whitespace()
            .filter_map(|word| word.strip_suffix(':'));
        let fields = keys.filter_map(|key| KnownField::find_anywhere(key.trim_matches('"')));
        let describe = |field: KnownField| {
            format!(
                "has `{}:` in its text, where it has no effect; it belongs {}",
                field.name,
                field.place()
            )
        };

        // The shorter names also occur in prose.
        let is_certain = |field: &KnownField| {
            let mut flags = ["false", "False", "FALSE"].iter();
            !field.is_attribute_like()
                || flags.any(|flag| text.contains(&format!("{}: {flag}", field.name)))
                || (field.name == "exclusive" && text.contains("exclusive: true"))
        };
        let begins_line = |field: &KnownField| text.contains(&format!("\n{}:", field.name));

        if let Some(field) = fields.clone().find(is_certain) {
            self.error(at, &describe(field));
        } else if let Some(field) = fields.clone().find(begins_line) {
            self.report.warn(at.member.line, at.path, &describe(field));
        }
    }

    fn visit_read(&mut self, at: Located<'a, '_>, field: Option<KnownField>) {
        let member = at.member;
        let rule = field.filter(|field| field.kind() == FieldKind::Rule);
        if let Some(rule) = rule {
            self.check_rule(at, rule);
        }

        match &member.node.value {
            JsonValue::Object(entries) if self.log.is_map(member) => {
                for entry in entries.iter().filter(|entry| entry.key != "@class") {
                    let path = &join_path(at.path, &entry.key);
                    let entry = Located {
                        member: entry,
                        path,
                        ..at
                    };
                    self.visit_entry(entry, rule.is_some());
                }
            }
            _ => {
                let key = field.map_or(member.key.as_str(), |field| field.name);
                self.visit_children(&member.node, at.path, Some(key));
            }
        }
    }

    /// Checks the value of a rule that the reader has found. Its letter case may be wrong, which the
    /// reader has warned of, but the rule is applied all the same.
    fn check_rule(&mut self, at: Located<'_, '_>, rule: KnownField) {
        let member = at.member;
        let is_null = member.node.value == JsonValue::Null;

        if member.is_blank {
            self.error(
                at,
                "has no value; indent the lines that belong to it, or remove it",
            );
        } else if is_null && FALSE_IF_NULL.contains(&rule.name) {
            self.error(at, "must be true or false, not null");
        } else if is_null
            && (RULE_MAPS.contains(&rule.name) || rule.name == "multifactorAuthenticationProviders")
        {
            let message = "is null, so it restricts nothing; remove it if that is intended";
            self.report.warn(member.line, at.path, message);
        }
    }

    /// Checks an entry of a map whose keys the author chooses, such as attribute names.
    fn visit_entry(&mut self, at: Located<'a, '_>, is_in_rule: bool) {
        let entry = at.member;
        if entry.is_duplicate && is_in_rule {
            self.error(
                at,
                "is given twice, so the first would be lost; put all values in one list",
            );
        } else {
            self.check_repetition(at, None);
        }
        self.check_list(at);

        // An entry that has fields of its own, as a property does, can have any name.
        let has_own_fields = matches!(&entry.node.value, JsonValue::Object(members)
            if members.iter().any(|member| member.key != "@class" && self.log.has_read(member)));
        let field = match entry.node.value {
            _ if has_own_fields => None,
            JsonValue::Bool(_) | JsonValue::Object(_) => KnownField::guess(None, &entry.key),
            _ => KnownField::find_anywhere(&entry.key),
        };

        if let Some(field) = field {
            self.check_entry_name(at, field);
        } else {
            self.visit_children(&entry.node, at.path, None);
        }
    }

    /// Reports an entry that has the name of a field.
    fn check_entry_name(&mut self, at: Located<'_, '_>, field: KnownField) {
        let node = &at.member.node;
        let is_list = as_list(node).is_some();
        let is_flag_or_object = matches!(node.value, JsonValue::Bool(_) | JsonValue::Object(_));
        let is_beside_its_place = at.parent.is_some_and(|parent| field.belongs_in(parent));

        let mut message = format!(
            "is read as the name of an attribute here; as a field, it belongs {}",
            field.place()
        );
        if !field.is_attribute_like() {
            self.error(at, &message);
        } else if is_list {
            if ["environments", "scopes"].contains(&field.name) {
                self.report.warn(at.member.line, at.path, &message);
            }
        } else {
            message.push_str(". If it is an attribute, write its value as a list");
            if (is_flag_or_object || is_beside_its_place) && could_be_value_of(field, node) {
                self.error(at, &message);
            } else {
                self.report.warn(at.member.line, at.path, &message);
            }
        }
    }

    /// Checks a field that is in its place, but that the class of the object does not have.
    fn check_class(&mut self, at: Located<'_, '_>, field: KnownField) {
        // Within a policy, the reader knows whether the class makes the field harmless.
        let is_lost = if at.parent == Some(TOP_LEVEL) {
            field.kind() == FieldKind::Rule && has_value(&at.member.node)
        } else {
            self.has_error(at)
        };

        if is_lost {
            let message = format!(
                "has no effect with this `@class`; it belongs {}",
                field.place()
            );
            self.error(at, &message);
        }
    }

    fn visit_unknown(&mut self, at: Located<'a, '_>, preceding_rules: Option<&JsonMember>) {
        let member = at.member;
        if !(member.is_blank || has_value(&member.node) || policy_class(&member.node).is_some()) {
            return;
        }

        // A key such as `accessStrategy.enabled` is a path, as in a properties file.
        let mut spellings = [member.key.as_str()]
            .into_iter()
            .chain(member.key.rsplit('.'));
        let field = spellings
            .find_map(|key| KnownField::guess(at.parent, key))
            .filter(|field| {
                at.parent.is_some_and(|parent| field.belongs_in(parent))
                    || could_be_value_of(*field, &member.node)
            })
            .or_else(|| KnownField::for_class(policy_class(&member.node)?));

        match (field, preceding_rules) {
            (Some(field), _) if lifts_no_restriction(field, &member.node) => {}
            (Some(field), _) => self.error(at, &describe_mistake(at, field)),
            (None, Some(rules)) if looks_like_entry_of(rules, member) => {
                let message = format!(
                    "is unknown, and looks like an attribute that belongs in the preceding `{}`; \
                     move it there, or remove it",
                    rules.key
                );
                self.error(at, &message);
            }
            // An unsupported policy is refused as a whole, and its own fields are not misplaced.
            (None, _) if self.has_error(at) => {}
            (None, _) => self.visit_children(&member.node, at.path, None),
        }
    }

    fn has_error(&self, at: Located<'_, '_>) -> bool {
        let mut errors = self.report.errors.iter();
        errors.any(|error| error.line == at.member.line && error.key == at.path)
    }

    fn error(&mut self, at: Located<'_, '_>, message: &str) {
        let line = at.member.line;
        for findings in [&mut self.report.errors, &mut self.report.warnings] {
            findings.retain(|finding| finding.line != line || finding.key != at.path);
        }
        self.report.error(line, at.path, message);
    }
}

fn describe_mistake(at: Located<'_, '_>, field: KnownField) -> String {
    let name = field.name;
    let is_in_place = at.parent.is_some_and(|parent| field.belongs_in(parent));

    if at.member.key == name {
        format!("has no effect here; it belongs {}", field.place())
    } else if is_in_place {
        format!("is misspelled; write `{name}`")
    } else {
        format!("has no effect here; write `{name}` {}", field.place())
    }
}

/// Tells a misplaced field from an attribute or a note that happens to have the same name.
fn could_be_value_of(field: KnownField, node: &JsonNode) -> bool {
    let is_object = |node: &JsonNode| matches!(node.value, JsonValue::Object(_));

    match (field.name, &node.value) {
        (_, JsonValue::Null) => true,
        ("operator", JsonValue::String(text)) => ["AND", "OR"]
            .iter()
            .any(|word| word.eq_ignore_ascii_case(text.trim())),
        ("operator", _) => false,
        ("headers" | "policies", _) => {
            is_object(node) || as_list(node).is_some_and(|items| items.iter().any(is_object))
        }
        _ => true,
    }
}

/// Returns whether a value only repeats the default, as the top-level flags of CAS 3 usually do.
fn lifts_no_restriction(field: KnownField, value: &JsonNode) -> bool {
    ["enabled", "ssoEnabled"].contains(&field.name) && value.value == JsonValue::Bool(true)
}

fn looks_like_entry_of(rules: &JsonMember, member: &JsonMember) -> bool {
    rules.node.value == JsonValue::Null || as_list(&member.node).is_some()
}

/// Returns the class of an object, unless it is only that of a Java collection.
fn policy_class(node: &JsonNode) -> Option<&str> {
    let JsonValue::Object(members) = &node.value else {
        return None;
    };
    match &members
        .iter()
        .find(|member| member.key == "@class")?
        .node
        .value
    {
        JsonValue::String(class) if !class.starts_with("java.") => Some(class),
        _ => None,
    }
}

fn join_path(path: &str, key: &str) -> String {
    if path.is_empty() {
        key.to_owned()
    } else {
        format!("{path}.{key}")
    }
}
