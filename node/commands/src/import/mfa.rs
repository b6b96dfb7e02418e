//! Imports the global MFA trigger and trusted devices, which depend on several properties.

use toml::Value;

use super::convert::{ImportStatus, PropertyOutcome, format_settings};
use super::group::PropertyGroup;
use super::old_names::current_name;
use super::properties::{Placeholders, Property};
use super::rule::unset;
use super::values::{
    ImportedSettings, SettingList, format_duration, parse_bool, parse_duration_ms,
};
use castor_config::DuoConfig;
use castor_services::factors::Factor;

const PREFIX: &str = "cas.authn.mfa.";
/// The newer name comes first.
const GLOBAL_TRIGGER_FIELDS: [&str; 2] = ["triggers.global.globalproviderid", "globalproviderid"];
const TRUST_PERIOD_FIELD: &str = "trusted.devicefingerprint.cookie.maxage";
const REMEMBER_SETTING: &str = "factors.remember";

const DAY_MS: u64 = 86_400_000;
/// The default of Apereo CAS.
const DEFAULT_TRUST_PERIOD_MS: u64 = 30 * DAY_MS;

/// Adds to `settings`, which already have Duo, and records the result for each property in
/// `outcomes`.
pub(super) fn import(
    properties: &[Property],
    placeholders: &Placeholders<'_>,
    settings: &mut ImportedSettings,
    outcomes: &mut [PropertyOutcome],
) {
    let mut group = PropertyGroup::default();
    let mut users_choose = false;
    for property in properties {
        let name = current_name(&property.canonical());
        let Some(field) = name.strip_prefix(PREFIX) else {
            continue;
        };
        if field.ends_with("providerselectionenabled") {
            let value = placeholders.resolve(&property.value);
            users_choose = value.and_then(|value| parse_bool(value.trim())) == Ok(true);
        } else if GLOBAL_TRIGGER_FIELDS.contains(&field)
            || field == TRUST_PERIOD_FIELD
            || is_trust_switch(field)
        {
            group.add(field, property, placeholders);
        }
    }

    import_global_trigger(&mut group, users_choose, settings);
    import_trusted_devices(&mut group, settings);

    group.apply_rules(&[]);
    let overridden = ImportStatus::NotSupported { security: true };
    let note = "the newer name of this property overrides it";
    group.write_outcomes(&overridden, note, outcomes);
}

/// MFA stays required even if the providers are unknown or cannot be read, so that the password
/// alone is never enough.
fn import_global_trigger(
    group: &mut PropertyGroup,
    users_choose: bool,
    settings: &mut ImportedSettings,
) {
    let Some(field) = GLOBAL_TRIGGER_FIELDS
        .into_iter()
        .find(|name| group.has(name))
    else {
        return;
    };
    let value = group.peek(field).unwrap_or("unreadable");
    let ids = value.split(',').map(str::trim).filter(|id| !id.is_empty());
    let parsed: Vec<Option<Factor>> = ids.map(parse_provider).collect();
    if parsed.is_empty() {
        let (status, note) = unset();
        return group.record(field, status, note);
    }

    let is_listed = |factor: &Factor| parsed.contains(&Some(*factor));
    let factors: Vec<Factor> = Factor::ALL.into_iter().filter(is_listed).collect();
    let mut mapped: SettingList = vec![("factors.required_for", vec!["*"].into())];
    if !factors.is_empty() {
        let ids: Vec<&str> = factors.iter().map(|factor| factor.id()).collect();
        mapped.push(("factors.required_providers", ids.into()));
    }

    let difference = if factors.is_empty() {
        Some(
            "Castor lacks this provider, or cannot read the value, so TOTP, security keys and Duo \
             are all accepted: name yours in factors.required_providers",
        )
    } else if parsed.contains(&None) {
        Some("Castor lacks one of these providers, so its users must enroll another factor")
    } else if factors.contains(&Factor::Duo) && !settings.contains_key("factors.duo.host") {
        Some("set up [factors.duo], or the users of Duo cannot log in")
    } else if factors.len() > 1 && !users_choose {
        Some(
            "users can now choose any of these factors, whereas Apereo CAS asks for the one with \
             the highest rank: list only that one if the others are not enough",
        )
    } else {
        None
    };
    record(group, field, mapped, difference, settings);
}

fn parse_provider(id: &str) -> Option<Factor> {
    Factor::parse(id).or_else(|| DuoConfig::is_valid_id(id).then_some(Factor::Duo))
}

/// Returns whether a field turns on trusted devices for a provider that Castor has.
fn is_trust_switch(field: &str) -> bool {
    let providers = ["gauth.", "webauthn.", "duo"];
    field.ends_with(".trusteddeviceenabled")
        && providers.iter().any(|provider| field.starts_with(provider))
}

/// Leaves `factors.remember` unset if the file says nothing, for the defaults to fill in.
fn import_trusted_devices(group: &mut PropertyGroup, settings: &mut ImportedSettings) {
    let mut switches = group.names_with_prefix("");
    switches.retain(|field| is_trust_switch(field) && group.has(field));
    let is_on = |field: &String| group.peek(field).map(parse_bool) == Some(Ok(true));
    let is_enabled = switches.iter().any(is_on);

    let period_ms = if is_enabled {
        read_trust_period(group)
    } else {
        0
    };
    let period = match period_ms {
        0 => "0s".to_owned(),
        ms => format_duration(ms),
    };
    let mapped: SettingList = vec![(REMEMBER_SETTING, Value::from(period))];
    let difference = is_enabled.then_some(
        "users of every kind of factor can now skip MFA in a trusted browser for this long: set \
         bypassTrustedDeviceEnabled in the service definitions that must not allow that",
    );
    if group.has(TRUST_PERIOD_FIELD) {
        switches.push(TRUST_PERIOD_FIELD.to_owned());
    }

    for field in switches {
        record(group, &field, mapped.clone(), difference, settings);
    }
}

/// Returns 0, which trusts no browser, for a period that is unreadable or shorter than the day that
/// Castor offers at least.
fn read_trust_period(group: &PropertyGroup) -> u64 {
    if !group.has(TRUST_PERIOD_FIELD) {
        return DEFAULT_TRUST_PERIOD_MS;
    }

    let value = group.peek(TRUST_PERIOD_FIELD);
    let period = value.and_then(|value| parse_duration_ms(value.trim(), 1000).ok());
    period
        .filter(|ms| *ms >= DAY_MS)
        .map_or(0, |ms| ms.min(365 * DAY_MS))
}

/// Stores the settings for a field. With a `difference`, the operator has to review them.
fn record(
    group: &mut PropertyGroup,
    field: &str,
    mapped: SettingList,
    difference: Option<&str>,
    settings: &mut ImportedSettings,
) {
    let property = group.fields.iter().find(|other| other.name == field);
    let origin = property.map_or("", |property| &property.original_name);
    for (key, value) in &mapped {
        settings.insert(key, (value.clone(), origin.to_owned()));
    }

    let text = format_settings(&mapped);
    match difference {
        Some(difference) => group.record(
            field,
            ImportStatus::NeedsReview(mapped),
            format!("{text}: {difference}"),
        ),
        None => group.record(field, ImportStatus::Mapped(mapped), text),
    }
}
