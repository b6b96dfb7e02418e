//! `cas.authn.rest.*` and `cas.authn.rest[n].*`: imports the first usable REST service, and reports the others.

use std::collections::BTreeMap;

use toml::Value;

use super::directories::numbered;
use super::group::{Group, Rule, Rules};
use super::judge::{Outcome, Verdict, accepted, written};
use super::properties::{Placeholders, Property};
use castor_config::redaction::redact_url;
use castor_config::upstream::is_protected;

/// The setting with the URL.
pub(super) const KEY: &str = "authn.rest.url";

const RULES: Rules = &[
    (&["method"], Rule::Only(&["post"], "Castor sends POST")),
    (&["state"], Rule::Only(&["active"], "has no equivalent")),
    (&["order"], Rule::Anyway("Castor has one REST service")),
    (
        &["charset"],
        Rule::Only(
            &["utf-8", "utf8"],
            "Castor sends the user name and password as UTF-8",
        ),
    ),
    (
        &["passwordencoder"],
        Rule::Only(&["none"], "Castor sends the password as it was typed"),
    ),
    (
        &["name"],
        Rule::Only(
            &[],
            "the handler gets a fixed name: check service definitions that require it",
        ),
    ),
];

/// Why a service is not imported.
#[derive(Debug, thiserror::Error)]
enum RestError {
    #[error("Castor has one REST service, so the users of this one cannot log in")]
    Second,
    #[error("it is not active")]
    Inactive,
    #[error("uri is missing or cannot be read")]
    NoUrl,
    #[error(
        "Castor sends passwords only over HTTPS, to a URL without a user name: give the service a certificate, and set authn.rest.url"
    )]
    Unprotected,
    #[error("{0}")]
    RefusedByLoader(String),
}

/// The URL of a service that fits the other imported `settings`. The result for each property goes into `outcomes`.
pub(super) fn import(
    all: &[Property],
    placeholders: &Placeholders<'_>,
    settings: &str,
    outcomes: &mut [Outcome],
) -> Option<Value> {
    let mut groups: BTreeMap<usize, Group> = BTreeMap::new();
    for property in all {
        let canonical = property.canonical();
        if let Some((number, field)) = canonical.strip_prefix("cas.authn.rest").and_then(numbered) {
            groups
                .entry(number)
                .or_default()
                .add(field, property, placeholders);
        }
    }
    let mut imported = None;
    for mut group in groups.into_values() {
        let url = match imported {
            None => read_url(&mut group, settings),
            Some(_) => Err(RestError::Second),
        };
        let otherwise = match url {
            Ok(url) => {
                group.map("uri", KEY, KEY, &redact_url(&url).into());
                group.apply(RULES);
                imported = Some(url.into());
                "has no equivalent: see docs/operating/passwords.md".to_owned()
            }
            Err(why) => format!("this REST service is not imported: {why}"),
        };
        group.report(
            (Verdict::NotSupported { security: true }, &otherwise),
            outcomes,
        );
    }
    imported
}

fn read_url(group: &mut Group, settings: &str) -> Result<String, RestError> {
    if group.has("state")
        && !group
            .text("state")
            .is_some_and(|state| state.eq_ignore_ascii_case("active"))
    {
        return Err(RestError::Inactive);
    }
    let url = group.text("uri").ok_or(RestError::NoUrl)?;
    if !is_protected(&url) {
        return Err(RestError::Unprotected);
    }
    let section = written([(KEY, &url.as_str().into())].into_iter(), |_| String::new());
    accepted(&format!("{settings}{section}")).map_err(RestError::RefusedByLoader)?;
    Ok(url)
}
