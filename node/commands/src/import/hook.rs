//! Imports one endpoint from `cas.interrupt.rest.*` or `cas.authn.attribute-repository.rest[n].*`
//! as `[hook]`, and reports the others.
//!
//! The password is never copied. An endpoint that expects a different request than Castor sends is
//! not imported.

use std::collections::BTreeMap;

use toml::Value;

use super::convert::{ImportStatus, PropertyOutcome, render_settings, validate_toml};
use super::directories::split_index;
use super::group::PropertyGroup;
use super::properties::{Placeholders, Property};
use super::rule::{Rule, Rules};
use super::values::SettingList;

pub(super) const SECTION: &str = "hook";
/// The file into which the operator writes the secret.
const SECRET_FILE: &str = "/etc/castor/hook-secret";

const RULES: Rules = &[
    (
        &["method", "state"],
        Rule::ManualUnless(&["get", "active"], "has no equivalent"),
    ),
    (
        &["order", "id"],
        Rule::Internal("Castor has one login hook"),
    ),
    (
        &["maximumretryattempts"],
        Rule::Dropped("Castor calls the hook once"),
    ),
];

/// In order of priority. An interrupt comes first because it can deny access.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EndpointKind {
    Interrupt,
    Attributes,
}

/// Returns the hook settings, and records the result for each property in `outcomes`.
pub(super) fn import(
    properties: &[Property],
    placeholders: &Placeholders<'_>,
    public_url: Option<&Value>,
    outcomes: &mut [PropertyOutcome],
) -> SettingList {
    let kinds = [
        (EndpointKind::Interrupt, "cas.interrupt.rest"),
        (
            EndpointKind::Attributes,
            "cas.authn.attributerepository.rest",
        ),
    ];
    let mut groups: BTreeMap<(EndpointKind, usize), PropertyGroup> = BTreeMap::new();
    for property in properties {
        let canonical = property.canonical();
        for (kind, prefix) in kinds {
            if let Some((index, field)) = canonical.strip_prefix(prefix).and_then(split_index) {
                groups
                    .entry((kind, index))
                    .or_default()
                    .add(field, property, placeholders);
            }
        }
    }
    let mut keys = SettingList::new();
    for ((kind, _), mut group) in groups {
        let note = if keys.is_empty() {
            keys = convert_group(kind, &mut group, public_url);
            if group.blockers.is_empty() {
                "has no equivalent: see docs/operating/hook.md#endpoints-for-apereo-cas".to_owned()
            } else {
                format!(
                    "this endpoint is not imported: {}",
                    group.blockers.join("; ")
                )
            }
        } else {
            "Castor has one login hook, and another endpoint is imported: call both from a hook of your own".to_owned()
        };
        group.write_outcomes(
            &ImportStatus::NotSupported { security: true },
            &note,
            outcomes,
        );
    }
    keys
}

/// Substitutes a dummy secret for validation, because the operator has not written the secret file
/// yet.
pub(super) fn with_dummy_secret(toml: &str) -> String {
    toml.replace(
        &format!("secret_file = \"{SECRET_FILE}\""),
        "secret = \"stand-in:stand-in\"",
    )
}

/// Returns no settings if the endpoint cannot be imported.
fn convert_group(
    kind: EndpointKind,
    group: &mut PropertyGroup,
    public_url: Option<&Value>,
) -> SettingList {
    let (protocol, advice) = match kind {
        EndpointKind::Interrupt => (
            "apereo-interrupt",
            "logins fail while it is down, unless you set hook.optional; ssoEnabled and autoRedirect are ignored",
        ),
        EndpointKind::Attributes => (
            "apereo-attributes",
            "list its attributes in hook.attributes, or none is added; logins fail while it is down, unless you set hook.optional",
        ),
    };
    let url = group.value("url");
    let keys = vec![
        ("hook.url", url.clone().unwrap_or_default().into()),
        ("hook.protocol", protocol.into()),
        ("hook.secret_file", SECRET_FILE.into()),
    ];
    let differs = |group: &mut PropertyGroup, field, expected: &str| {
        group
            .value(field)
            .is_some_and(|value| !value.eq_ignore_ascii_case(expected))
    };
    let has_extra_fields = ["headers", "parameters", "usernameattribute"]
        .iter()
        .any(|field| !group.names_with_prefix(field).is_empty());
    if differs(group, "method", "GET") || has_extra_fields {
        group
            .blockers
            .push("Castor sends GET, without further headers or parameters".to_owned());
    }
    if differs(group, "state", "ACTIVE") {
        group.blockers.push("it is not active".to_owned());
    }
    if url.is_none() {
        group.blockers.push("url is missing".to_owned());
    }
    if public_url.is_none() {
        let blocker = "the hook needs http.public_url, which comes from cas.server.prefix";
        group.blockers.push(blocker.to_owned());
    }
    if group.blockers.is_empty() {
        let settings = keys.iter().map(|(key, value)| (*key, value));
        let settings = settings.chain(public_url.map(|url| ("http.public_url", url)));
        if let Err(error) = validate_toml(&render_settings(settings, |_| String::new())) {
            group.blockers.push(error.to_string());
        }
    }
    if !group.blockers.is_empty() {
        return SettingList::new();
    }
    let secret_note = format!(
        "write user:password, 16 characters or more, into {SECRET_FILE}: Castor does not start without it"
    );
    group.record(
        "url",
        ImportStatus::NeedsReview(keys.clone()),
        format!("the endpoint is the login hook: {advice}; {secret_note}"),
    );
    group.mark_manual("basicauthusername", secret_note.clone());
    group.mark_manual("basicauthpassword", secret_note);
    group.apply_rules(RULES);
    keys
}
