//! Filters the attribute values that an application gets.

use crate::pattern::Pattern;
use castor_user::attributes::{self, Attributes};

/// A filter of attribute values; an attribute of which no value is left is not released.
#[derive(Debug, Clone)]
pub enum ValueFilter {
    /// Releases values that the pattern covers, of every attribute.
    Pattern(Pattern),
    /// Rules for single attributes.
    Mapped {
        /// The name of an attribute and its rules: a value that one of them accepts is released.
        rules: Vec<(String, Vec<FilterRule>)>,
        /// Whether to release the values that do not match instead of those that do.
        reverse: bool,
        /// Whether attributes without rules are dropped.
        exclude_unmapped: bool,
    },
    /// Everything that one of these releases; when several release the same attribute, the last
    /// one's values count.
    Chain(Vec<ValueFilter>),
}

/// One rule of an attribute.
#[derive(Debug, Clone)]
pub struct FilterRule {
    /// What a value must match.
    pub pattern: Pattern,
    /// What is released instead of the value, with `$1` for the text of the first group.
    pub replacement: Option<String>,
}

impl ValueFilter {
    /// What remains of the attributes.
    pub(super) fn apply(&self, input: &Attributes) -> Attributes {
        let mut kept = Attributes::new();
        match self {
            // A pattern that cannot be decided releases nothing.
            Self::Pattern(pattern) => {
                for (name, values) in input {
                    let matching = values.iter().filter(|v| pattern.matches(v) == Ok(true));
                    kept.push((name.clone(), matching.cloned().collect()));
                }
            }
            Self::Mapped {
                rules,
                reverse,
                exclude_unmapped,
            } => {
                for (name, values) in input {
                    let entry = rules
                        .iter()
                        .find(|(attribute, _)| attribute.eq_ignore_ascii_case(name));
                    match entry {
                        Some((_, entry)) => {
                            let apply = |rule: &FilterRule| rule.apply(values, *reverse);
                            kept.push((name.clone(), entry.iter().flat_map(apply).collect()));
                        }
                        None if *exclude_unmapped => {}
                        None => kept.push((name.clone(), values.clone())),
                    }
                }
            }
            Self::Chain(filters) => {
                for filter in filters {
                    for (name, values) in filter.apply(input) {
                        attributes::set(&mut kept, name, values);
                    }
                }
            }
        }
        kept.retain(|(_, values)| !values.is_empty());
        kept
    }
}

impl FilterRule {
    fn apply(&self, values: &[String], reverse: bool) -> Vec<String> {
        let apply = |value: &String| match &self.replacement {
            None => (self.pattern.matches(value) == Ok(!reverse)).then(|| value.clone()),
            Some(replacement) => {
                let groups = self.pattern.groups(value).ok()??;
                Some(expand_template(replacement, "$", "", &groups))
            }
        };
        values.iter().filter_map(apply).collect()
    }
}

/// Puts the texts of groups into a template: `${1}` or `$1`, with `begin` and `end` around the
/// number. A group that did not take part is empty. The inserted texts are not searched again.
pub(super) fn expand_template(
    template: &str,
    open: &str,
    close: &str,
    groups: &[Option<String>],
) -> String {
    let mut out = String::with_capacity(template.len());
    let mut rest = template;
    while let Some((before, after)) = rest.split_once(open) {
        out.push_str(before);
        let digits = after.len() - after.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        let number = after.get(..digits).and_then(|n| n.parse::<usize>().ok());
        let remainder = after
            .get(digits..)
            .and_then(|tail| tail.strip_prefix(close));
        match (number.and_then(|n| groups.get(n)), remainder) {
            (Some(text), Some(tail)) => {
                out.push_str(text.as_deref().unwrap_or_default());
                rest = tail;
            }
            _ => {
                out.push_str(open);
                rest = after;
            }
        }
    }
    out.push_str(rest);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_expanded_once() {
        let groups = [Some("all".to_owned()), Some("$2 ${2}".to_owned()), None];
        assert_eq!(
            expand_template("a$1b$2c$9$", "$", "", &groups),
            "a$2 ${2}bc$9$"
        );
        assert_eq!(
            expand_template("${1}/${2}${x}${1", "${", "}", &groups),
            "$2 ${2}/${x}${1"
        );
    }
}
