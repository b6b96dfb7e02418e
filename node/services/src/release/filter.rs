//! Filters the attribute values that a service receives.

use crate::pattern::Pattern;
use castor_user::attributes::{self, Attributes};

/// A filter for attribute values. An attribute with no remaining value is not released.
#[derive(Debug, Clone)]
pub enum ValueFilter {
    /// Keeps the values that match a pattern, in all attributes.
    Pattern(Pattern),
    /// Applies separate rules to each attribute.
    Mapped {
        /// The rules by attribute name. A value is kept if any rule accepts it.
        rules: Vec<(String, Vec<FilterRule>)>,
        /// Whether to release the values that do not match instead of those that do.
        reverse: bool,
        /// Whether attributes without rules are dropped.
        exclude_unmapped: bool,
    },
    /// The union of several filters. If more than one keeps an attribute, the last one's values are
    /// used.
    Chain(Vec<ValueFilter>),
}

/// A rule for the values of one attribute.
#[derive(Debug, Clone)]
pub struct FilterRule {
    /// The pattern that a value must match.
    pub pattern: Pattern,
    /// A template that replaces the value. `$1` is the first capture group.
    pub replacement: Option<String>,
}

impl ValueFilter {
    pub(super) fn apply(&self, input: &Attributes) -> Attributes {
        let mut kept = Attributes::new();
        match self {
            // A value is dropped if its match is undecidable.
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

/// Substitutes capture groups for placeholders such as `${1}` or `$1`, which are delimited by
/// `open` and `close`. An unmatched group is empty. Substituted text is not expanded again.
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
