//! `cas.authn.rest.*` and `cas.authn.rest[n].*`: imports the first usable REST service, and reports the others.

use std::collections::BTreeMap;

use toml::Value;

use super::convert::{ImportStatus, PropertyOutcome, render_settings, validate_toml};
use super::directories::split_index;
use super::group::PropertyGroup;
use super::properties::{Placeholders, Property};
use super::rule::{Rule, Rules};
use super::values::SettingList;
use castor_config::redaction::redact_url;
use castor_config::upstream::is_secure_url;

pub(super) const SETTING: &str = "authn.rest.url";
const NAME_SETTING: &str = "authn.rest.name";

const RULES: Rules = &[
    (
        &["method"],
        Rule::ManualUnless(&["post"], "Castor sends POST"),
    ),
    (
        &["state"],
        Rule::ManualUnless(&["active"], "has no equivalent"),
    ),
    (&["order"], Rule::Internal("Castor has one REST service")),
    (
        &["charset"],
        Rule::ManualUnless(
            &["utf-8", "utf8"],
            "Castor sends the user name and password as UTF-8",
        ),
    ),
    (
        &["passwordencoder"],
        Rule::ManualUnless(&["none"], "Castor sends the password as it was typed"),
    ),
];

#[derive(Debug, thiserror::Error)]
enum RestImportError {
    #[error("Castor has one REST service, so the users of this one cannot log in")]
    AlreadyImported,
    #[error("it is not active")]
    Inactive,
    #[error("uri is missing or cannot be read")]
    NoUrl,
    #[error(
        "Castor sends passwords only over HTTPS, to a URL without a user name: give the service a certificate, and set authn.rest.url"
    )]
    InsecureUrl,
    #[error("{0}")]
    RefusedByLoader(anyhow::Error),
}

/// Returns the settings of the first service that is compatible with the other imported `settings`.
/// Records the result for each property in `outcomes`.
pub(super) fn import(
    properties: &[Property],
    placeholders: &Placeholders<'_>,
    settings: &str,
    outcomes: &mut [PropertyOutcome],
) -> SettingList {
    let mut groups: BTreeMap<usize, PropertyGroup> = BTreeMap::new();
    for property in properties {
        let canonical = property.canonical();
        if let Some((index, field)) = canonical
            .strip_prefix("cas.authn.rest")
            .and_then(split_index)
        {
            groups
                .entry(index)
                .or_default()
                .add(field, property, placeholders);
        }
    }
    let mut imported = SettingList::new();
    for mut group in groups.into_values() {
        let url = if imported.is_empty() {
            read_url(&mut group, settings)
        } else {
            Err(RestImportError::AlreadyImported)
        };
        let fallback_note = match url {
            Ok(url) => {
                group.mark_mapped("uri", SETTING, SETTING, &redact_url(&url).into());
                imported.push((SETTING, url.into()));
                if let Some(name) = group.value("name").map(Value::from) {
                    group.mark_mapped("name", NAME_SETTING, NAME_SETTING, &name);
                    imported.push((NAME_SETTING, name));
                }
                group.apply_rules(RULES);
                "has no equivalent: see docs/operating/passwords.md".to_owned()
            }
            Err(error) => format!("this REST service is not imported: {error}"),
        };
        group.write_outcomes(
            &ImportStatus::NotSupported { security: true },
            &fallback_note,
            outcomes,
        );
    }
    imported
}

fn read_url(group: &mut PropertyGroup, settings: &str) -> Result<String, RestImportError> {
    if group.has("state")
        && !group
            .value("state")
            .is_some_and(|state| state.eq_ignore_ascii_case("active"))
    {
        return Err(RestImportError::Inactive);
    }
    let url = group.value("uri").ok_or(RestImportError::NoUrl)?;
    if !is_secure_url(&url) {
        return Err(RestImportError::InsecureUrl);
    }
    let section = render_settings([(SETTING, &url.as_str().into())].into_iter(), |_| {
        String::new()
    });
    validate_toml(&format!("{settings}{section}")).map_err(RestImportError::RefusedByLoader)?;
    Ok(url)
}
