//! Imports the first `cas.authn.mfa.duo[n].*` provider as `[factors.duo]`. The secret is never
//! copied.

use std::collections::BTreeMap;

use toml::Value;

use super::convert::{ImportStatus, PropertyOutcome, render_settings, validate_toml};
use super::directories::split_index;
use super::group::PropertyGroup;
use super::properties::{Placeholders, Property};
use super::rule::{FALSE_VALUES, Rule, Rules, TRUE_VALUES};
use super::values::SettingList;

pub(super) const SECTION: &str = "factors.duo";
const PREFIX: &str = "cas.authn.mfa.duo";

/// The file into which the operator writes the secret.
const SECRET_FILE: &str = "/etc/castor/duo-secret";
const SECRET_CHARS: usize = 40;

const RULES: Rules = &[
    (
        &["duoapplicationkey"],
        Rule::Manual(
            "belongs to the iframe prompt, which Duo has retired. Castor uses the Universal \
             Prompt: check in Duo's Admin Panel that it is enabled for this application",
        ),
    ),
    (
        &["duoadmin"],
        Rule::Dropped("Castor does not call Duo's Admin API: manage devices at Duo"),
    ),
    (
        &["accountstatusenabled"],
        Rule::DroppedUnless(TRUE_VALUES, "Duo's prompt always checks the account status"),
    ),
    (
        &["collectduoattributes"],
        Rule::Dropped("services receive no attributes from Duo"),
    ),
    (
        &["sessionstoragetype"],
        Rule::Internal("users can return from Duo to any node"),
    ),
    (
        &["name", "order", "rank"],
        Rule::Dropped("Castor has one Duo provider, without a name or a rank"),
    ),
    (
        &["registration"],
        Rule::Dropped(
            "Castor does not redirect to an enrollment page: let users enroll in Duo's prompt",
        ),
    ),
    (&["bypass."], Rule::Dropped(super::rules::BYPASS_NOTE)),
    (
        &["passwordlessauthenticationenabled"],
        Rule::ManualUnless(
            FALSE_VALUES,
            "Duo is only a second factor: users need a password or an external IdP",
        ),
    ),
];

/// Returns the Duo settings, and records the result for each property in `outcomes`.
pub(super) fn import(
    properties: &[Property],
    placeholders: &Placeholders<'_>,
    public_url: Option<&Value>,
    outcomes: &mut [PropertyOutcome],
) -> SettingList {
    let mut groups: BTreeMap<usize, PropertyGroup> = BTreeMap::new();
    for property in properties {
        let canonical = property.canonical();
        if let Some((index, field)) = canonical.strip_prefix(PREFIX).and_then(split_index) {
            let group = groups.entry(index).or_default();
            group.add(field, property, placeholders);
        }
    }
    let unsupported = ImportStatus::NotSupported { security: true };
    let mut groups = groups.into_values();
    let mut keys = SettingList::new();
    if let Some(mut first) = groups.next() {
        keys = convert_group(&mut first);
        let settings = keys.iter().map(|(key, value)| (*key, value));
        let settings = settings.chain(public_url.map(|url| ("http.public_url", url)));
        if first.blockers.is_empty() {
            let text = render_settings(settings, |_| String::new());
            if let Err(error) = validate_toml(&text) {
                first.blockers.push(error.to_string());
            }
        }
        if !first.blockers.is_empty() {
            let note = format!("Duo is not imported: {}", first.blockers.join("; "));
            first.revoke_mappings(&note);
            first.mark_manual("duosecretkey", note);
            keys.clear();
        }
        first.apply_rules(RULES);
        let note = "has no equivalent: see docs/operating/factors.md#duo";
        first.write_outcomes(&unsupported, note, outcomes);
    }
    for other in groups {
        let note = "only one Duo provider is supported, and the first is imported: use mfa-duo in the \
             service definitions that name this one";
        other.write_outcomes(&unsupported, note, outcomes);
    }
    keys
}

/// Substitutes a dummy secret for validation, because the operator has not written the secret file
/// yet.
pub(super) fn with_dummy_secret(toml: &str) -> String {
    toml.replace(
        &format!("client_secret_file = \"{SECRET_FILE}\""),
        &format!("client_secret = \"{}\"", "0".repeat(SECRET_CHARS)),
    )
}

fn convert_group(group: &mut PropertyGroup) -> SettingList {
    let mut keys = vec![("factors.duo.client_secret_file", SECRET_FILE.into())];
    let note = format!(
        "write this secret, in plain text, into {SECRET_FILE}: Castor does not start without it"
    );
    group.mark_manual("duosecretkey", note);
    for (field, key) in [
        ("duoapihost", "factors.duo.host"),
        ("duointegrationkey", "factors.duo.client_id"),
        ("principalattribute", "factors.duo.user_attribute"),
        ("id", "factors.duo.id"),
        ("failuremode", "factors.duo.failure_mode"),
    ] {
        let Some(value) = group.value(field) else {
            continue;
        };
        let lower = value.to_ascii_lowercase();
        let value = Value::from(match field {
            "duoapihost" => lower.trim_start_matches("https://").trim_end_matches('/'),
            "id" if !lower.contains("duo") => {
                let note = "a Duo provider id must contain `duo`: use mfa-duo in the service definitions \
                     instead";
                group.mark_manual(field, note);
                continue;
            }
            "failuremode" if ["open", "phantom"].contains(&lower.as_str()) => "open",
            "failuremode" => "closed",
            _ => value.as_str(),
        });
        group.mark_mapped(field, key, key, &value);
        if (field, lower.as_str()) == ("failuremode", "phantom") {
            let note = "failure_mode = \"open\": while Duo is down, users log in without it, and Castor \
                 does not report MFA to services";
            group.record(
                field,
                ImportStatus::NeedsReview(vec![(key, value.clone())]),
                note,
            );
        }
        keys.push((key, value));
    }
    keys
}
