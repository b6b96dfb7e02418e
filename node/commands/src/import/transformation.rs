//! `cas.authn.ldap[n].principal-transformation.*`: what becomes of a typed name before people are searched.
//!
//! Castor only drops domains, and only those that a pattern names. Everything else is the operator's decision, because it
//! decides who somebody is.

use std::collections::BTreeSet;

use toml::Value;

use super::directories::{self, Part, note};
use super::judge::Outcome;
use super::properties::{Placeholders, Property};

/// The key that has the domains.
pub(super) const KEY: &str = "authn.drop_domains";
/// The beginning of the fields, in the form in which Spring compares them.
pub(super) const FIELD: &str = "principaltransformation.";

const OTHER_PATTERN: &str = "Castor strips only the domains listed in authn.drop_domains, such as [\"EXAMPLE\", \
     \"example.edu\"]";
const FOR_ALL: &str = "authn.drop_domains applies to all directories: add this domain only if no user name in the \
     other directories needs it";
const ADDED: &str =
    "write this into the filter of the directory, such as (userPrincipalName={user}@example.edu)";
const CASE: &str =
    "services receive the user name as stored in the directory: check that its case is right there";

/// The domains that all directories drop. The result for each property goes into `outcomes`, by its line.
pub(super) fn found(
    all: &[Property],
    placeholders: &Placeholders<'_>,
    outcomes: &mut [Outcome],
) -> Option<Value> {
    let canonical: Vec<String> = all.iter().map(Property::canonical).collect();
    let fields = || {
        let named = all.iter().zip(&canonical);
        named.filter_map(|(one, name)| Some((one, directories::part_of(name)?)))
    };
    let numbers: BTreeSet<usize> = fields().map(|(_, (number, _))| number).collect();
    let mut dropped: Vec<(usize, Vec<String>)> = Vec::new();
    for (property, (_, field)) in fields() {
        let Some(field) = field.strip_prefix(FIELD) else {
            continue;
        };
        let part = match placeholders.resolve(&property.value) {
            Err(why) => Part::Yours(why),
            Ok(value) if value.is_empty() => Part::Anyway("not set"),
            Ok(value) => match field {
                "pattern" => match domains(&value) {
                    Some(domains) => {
                        dropped.push((property.line, domains));
                        continue;
                    }
                    None => Part::Yours(OTHER_PATTERN.to_owned()),
                },
                "caseconversion" if value.eq_ignore_ascii_case("none") => Part::Anyway("not set"),
                "caseconversion" => Part::Yours(CASE.to_owned()),
                "prefix" | "suffix" => Part::Yours(ADDED.to_owned()),
                _ => Part::Yours("has no equivalent: see authn.drop_domains".to_owned()),
            },
        };
        note(outcomes, property.line, directories::KEY, part);
    }
    let (_, first) = dropped.first()?;
    let are_same = dropped.len() == numbers.len() && dropped.iter().all(|(_, one)| one == first);
    let value = Value::Array(first.iter().map(|domain| domain.as_str().into()).collect());
    for (line, domains) in &dropped {
        let part = match are_same {
            true => Part::Set("drop_domains", value.clone()),
            false => Part::Yours(format!("{}: {FOR_ALL}", domains.join(", "))),
        };
        note(outcomes, *line, KEY, part);
    }
    are_same.then_some(value)
}

/// The domains that a pattern drops from a name: `example.edu` for `(.+)@example\.edu`, `EXAMPLE` for `EXAMPLE\\(.+)`.
fn domains(pattern: &str) -> Option<Vec<String>> {
    let pattern = pattern.trim().trim_start_matches('^').trim_end_matches('$');
    // The name is the first group that is kept.
    let is_kept = |at: &usize| {
        !pattern
            .get(at + 1..)
            .is_some_and(|rest| rest.starts_with('?'))
    };
    let mut groups = pattern.match_indices('(').map(|(at, _)| at);
    let (before, rest) = pattern.split_at_checked(groups.find(is_kept)?)?;
    let (name, after) = rest.strip_prefix('(')?.split_once(')')?;
    let domain = match (inside(before, ")?"), inside(after, ")?")) {
        _ if name.is_empty() || name.contains('(') => None,
        ("", after) => after.strip_prefix('@'),
        (before, "") => before.strip_suffix(r"\\"),
        _ => None,
    };
    let all = inside(domain?, ")")
        .split('|')
        .map(|domain| domain.replace(r"\.", "."));
    let all: Vec<String> = all.collect();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let is_good = |domain: &String| !domain.is_empty() && domain.chars().all(is_plain);
    all.iter().all(is_good).then_some(all)
}

/// What is in a group that ends so: `@example.edu` of `(?:@example.edu)?`.
fn inside<'a>(part: &'a str, end: &str) -> &'a str {
    let inner = part.strip_prefix("(?:").or_else(|| part.strip_prefix('('));
    inner
        .and_then(|inner| inner.strip_suffix(end))
        .unwrap_or(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_drops_only_a_domain_that_it_names() {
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
            let found = domains(pattern).map(|all| all.join(" "));
            assert_eq!(found.as_deref(), Some(domain), "{pattern}");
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
            assert_eq!(domains(pattern), None, "{pattern}");
        }
    }
}
