//! Imports `cas.authn.ldap[n].principal-transformation.*`, which rewrites user names before the
//! search.
//!
//! Only patterns that strip literal domains are converted. Everything else is left to the operator,
//! because it determines a user's identity.

use std::collections::BTreeSet;

use toml::Value;

use super::convert::PropertyOutcome;
use super::directories::{self, FieldMapping, record_mapping};
use super::properties::{Placeholders, Property};

pub(super) const SETTING: &str = "authn.drop_domains";
/// In canonical form.
pub(super) const FIELD_PREFIX: &str = "principaltransformation.";

const UNSUPPORTED_PATTERN_NOTE: &str = "Castor strips only the domains listed in authn.drop_domains, such as [\"EXAMPLE\", \
     \"example.edu\"]";
const ALL_DIRECTORIES_NOTE: &str = "authn.drop_domains applies to all directories: add this domain only if no user name in the \
     other directories needs it";
const AFFIX_NOTE: &str =
    "write this into the filter of the directory, such as (userPrincipalName={user}@example.edu)";
const BLOCKING_NOTE: &str =
    "users whose names match can now log in: exclude them in the filter of the directory";
const CASE_NOTE: &str =
    "services receive the user name as stored in the directory: check that its case is right there";

/// Returns the domains to strip, if all directories agree on them. Records the result for each
/// property in `outcomes`.
pub(super) fn import(
    properties: &[Property],
    placeholders: &Placeholders<'_>,
    outcomes: &mut [PropertyOutcome],
) -> Option<Value> {
    let canonical: Vec<String> = properties.iter().map(Property::canonical).collect();
    let fields = || {
        let named = properties.iter().zip(&canonical);
        named.filter_map(|(entry, name)| Some((entry, directories::split_ldap_property(name)?)))
    };
    let directory_indexes: BTreeSet<usize> = fields().map(|(_, (index, _))| index).collect();
    let mut stripped: Vec<(usize, Vec<String>)> = Vec::new();
    for (property, (_, field)) in fields() {
        let Some(field) = field.strip_prefix(FIELD_PREFIX) else {
            continue;
        };
        let mapping = match placeholders.resolve(&property.value) {
            Err(error) => FieldMapping::Manual(error.to_string()),
            Ok(value) if value.is_empty() => FieldMapping::Unset,
            Ok(value) => match field {
                "pattern" => match stripped_domains(&value) {
                    Some(domains) => {
                        stripped.push((property.line, domains));
                        continue;
                    }
                    None => FieldMapping::Manual(UNSUPPORTED_PATTERN_NOTE.to_owned()),
                },
                "caseconversion" if value.eq_ignore_ascii_case("none") => FieldMapping::Same,
                "caseconversion" => FieldMapping::Manual(CASE_NOTE.to_owned()),
                "blockingpattern" => FieldMapping::Manual(BLOCKING_NOTE.to_owned()),
                "prefix" | "suffix" => FieldMapping::Manual(AFFIX_NOTE.to_owned()),
                _ => FieldMapping::Manual("has no equivalent: see authn.drop_domains".to_owned()),
            },
        };
        record_mapping(outcomes, property.line, directories::SETTING, mapping);
    }
    let (_, first) = stripped.first()?;
    let all_agree = stripped.len() == directory_indexes.len()
        && stripped.iter().all(|(_, entry)| entry == first);
    let value = Value::Array(first.iter().map(|domain| domain.as_str().into()).collect());
    for (line, domains) in &stripped {
        let mapping = if all_agree {
            FieldMapping::Set("drop_domains", value.clone())
        } else {
            FieldMapping::Manual(format!("{}: {ALL_DIRECTORIES_NOTE}", domains.join(", ")))
        };
        record_mapping(outcomes, *line, SETTING, mapping);
    }
    all_agree.then_some(value)
}

/// Returns the domains that a pattern strips: `example.edu` for `(.+)@example\.edu`, or `EXAMPLE`
/// for `EXAMPLE\\(.+)`.
fn stripped_domains(pattern: &str) -> Option<Vec<String>> {
    let pattern = pattern.trim().trim_start_matches('^').trim_end_matches('$');
    // The user name is the first capturing group.
    let is_capturing = |index: &usize| {
        !pattern
            .get(index + 1..)
            .is_some_and(|rest| rest.starts_with('?'))
    };
    let mut groups = pattern.match_indices('(').map(|(index, _)| index);
    let (before, rest) = pattern.split_at_checked(groups.find(is_capturing)?)?;
    let (name, after) = rest.strip_prefix('(')?.split_once(')')?;
    let domain = match (unwrap_group(before, ")?"), unwrap_group(after, ")?")) {
        _ if name.is_empty() || name.contains('(') => None,
        ("", after) => after.strip_prefix('@'),
        (before, "") => before.strip_suffix(r"\\"),
        _ => None,
    };
    let domains = unwrap_group(domain?, ")")
        .split('|')
        .map(|domain| domain.replace(r"\.", "."));
    let domains: Vec<String> = domains.collect();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let is_valid = |domain: &String| !domain.is_empty() && domain.chars().all(is_allowed);
    domains.iter().all(is_valid).then_some(domains)
}

/// Removes an enclosing group that ends in `end`: `(?:@example.edu)?` becomes `@example.edu`.
fn unwrap_group<'a>(part: &'a str, end: &str) -> &'a str {
    let inner = part.strip_prefix("(?:").or_else(|| part.strip_prefix('('));
    inner
        .and_then(|inner| inner.strip_suffix(end))
        .unwrap_or(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_literal_domains_are_extracted() {
        for (pattern, domain) in [
            (r"(.+)@example.edu", "example.edu"),
            (r"^(.+)@example\.edu$", "example.edu"),
            (r"([^@]+)@example\.edu", "example.edu"),
            (r"^([a-z0-9]+)(?:@example\.edu)?$", "example.edu"),
            (
                r"(.+)@(?:example\.edu|example.org)",
                "example.edu example.org",
            ),
            (r"EXAMPLE\\(.+)", "EXAMPLE"),
            (r"^(?:EXAMPLE\\)?(.+)$", "EXAMPLE"),
        ] {
            let actual = stripped_domains(pattern).map(|domains| domains.join(" "));
            assert_eq!(actual.as_deref(), Some(domain), "{pattern}");
        }
        for pattern in [
            r"(.+)@.+",
            r"(.*)@.*",
            r"([^@]+)",
            r".+\\(.+)",
            r"(.+)@(a|b)\.edu",
            r"EXAMPLE\\(.+)@example.edu",
            r"x(.+)",
            r"(.+",
            "(",
            "",
        ] {
            assert_eq!(stripped_domains(pattern), None, "{pattern}");
        }
    }
}
