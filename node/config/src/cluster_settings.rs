//! Merges cluster-wide settings into a node's configuration.
//!
//! They override the built-in defaults, and are overridden by the node's file, its environment and
//! `--set`. A setting that this release cannot parse, or that conflicts with the node's own
//! settings, is skipped and reported; the rest still apply. Only the MFA rule is never skipped. Storage and replication of the settings
//! are outside this crate.

use std::collections::BTreeMap;
use std::path::Path;

use castor_proto::time::WallMs;

use super::renames::display_name;
use super::schema::{ConfigProblem, SettingSpec};
use super::source::{self, RawSetting, RawSettingValue, SettingOrigin};
use super::value::SettingValue as _;
use super::{Config, ConfigError, LoadedConfig, UserSelector, known_keys, parse_entries, sections};

/// The size limit for a value in TOML form.
pub const MAX_VALUE_BYTES: usize = 16 * 1024;

/// The stored name of `factors.required_for`.
const MFA_RULE: &str = "factors.demanded_of";

/// Settings that refer to addresses and users of one particular cluster. Copying them to another
/// cluster does harm: the wrong public URL breaks all logins, and the wrong user list exempts users
/// from MFA.
const CLUSTER_SPECIFIC_SETTINGS: [&str; 18] = [
    "authn.throttle.shared_addresses",
    "factors.demanded_from",
    "factors.demanded_of",
    "factors.exempt_networks",
    "factors.issuer",
    "factors.key_host",
    "factors.key_origins",
    "factors.setup_networks",
    "http.public_url",
    "http.request_id_header",
    "http.trusted_proxies",
    "logout.redirect_url",
    "outbound.no_proxy",
    "outbound.private_networks",
    "outbound.proxy",
    "passkeys.allowed",
    "passkeys.shared_networks",
    "saml.entity_id",
];

/// Cluster-wide settings by name.
pub type ClusterSettingMap = BTreeMap<String, ClusterSetting>;

/// New values by setting name; `None` removes the setting.
pub type ClusterSettingChanges = BTreeMap<String, Option<String>>;

/// The value of a cluster-wide setting, and its last change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSetting {
    /// The value as TOML, such as `"8h"` with its quotes.
    pub value: String,
    /// The operator or API client that set it.
    pub changed_by: String,
    pub changed_at: WallMs,
}

/// Why a node rejects a cluster-wide setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterSettingError {
    #[error("{0}: cannot be set cluster-wide; set it in each node's own file")]
    PerNode(String),
    #[error("{0}: the value is longer than {max} KiB", max = MAX_VALUE_BYTES >> 10)]
    TooLong(String),
    #[error("{0}: the value is not valid TOML")]
    NotToml(String),
    #[error("{0}: the list lacks its closing ]")]
    UnclosedList(String),
    /// The setting is unknown, or the value is invalid or conflicts with other settings of this
    /// node.
    #[error("{0}")]
    Invalid(String),
    /// The value is valid, but the node's file, environment or command line overrides it.
    #[error(
        "{key}: {origin} has this setting, which overrides the cluster-wide value; remove it there"
    )]
    Overridden {
        /// The name of the setting.
        key: String,
        /// The location of the overriding value.
        origin: String,
    },
}

/// Converts operator input to TOML for [`ClusterSetting::value`]: `8h` becomes `"8h"`.
///
/// # Errors
///
/// Fails if the setting is unknown or per-node, or if a list is not closed.
pub fn input_to_toml(key: &str, input: &str) -> Result<String, ClusterSettingError> {
    let spec = find_shareable_spec(key)?;
    let (value, text) = ((spec.parse_input)(input), input.trim());
    // Otherwise the opening bracket would become part of the first item.
    if (spec.parse_input)("[]").is_array() && text.starts_with('[') && !text.contains(']') {
        return Err(ClusterSettingError::UnclosedList(
            display_name(key).to_owned(),
        ));
    }
    Ok(value.to_string())
}

/// Checks that a setting can be set cluster-wide.
///
/// # Errors
///
/// Fails if the setting is per-node or unknown. For an unknown one, the message suggests a similar
/// name.
pub fn check_shareable(key: &str) -> Result<(), ClusterSettingError> {
    find_shareable_spec(key).map(drop)
}

/// Returns whether a setting refers to addresses or users of its cluster, and so must not be copied
/// to another.
pub fn is_cluster_specific(key: &str) -> bool {
    CLUSTER_SPECIFIC_SETTINGS.contains(&key)
}

/// Returns the configuration that would result from setting `key` cluster-wide, or from removing it
/// if `value` is `None`. Nothing is changed.
///
/// # Errors
///
/// Returns the reasons for rejecting the change, one per line.
pub fn validate_change(
    local: &LoadedConfig,
    shared: &ClusterSettingMap,
    key: &str,
    value: Option<&str>,
) -> Result<Config, ClusterSettingError> {
    find_shareable_spec(key)?;
    let mut local = local.clone();
    let local_override = local.entries.remove(key).filter(|_| value.is_some());
    // Settings that are already rejected must not block this change.
    let (mut next, _, _) = select_compatible(&local, shared);
    next.remove(key);
    if let Some(value) = value {
        next.insert(key.to_owned(), parse_entry(key, value)?);
    }
    let next = load_with(&local, &next)
        .map_err(|error| ClusterSettingError::Invalid(error.to_string()))?;
    match local_override {
        Some(entry) => Err(ClusterSettingError::Overridden {
            key: display_name(key).to_owned(),
            origin: entry.origin.to_string(),
        }),
        None => Ok(next.config),
    }
}

/// Returns the merged configuration, and a message for each rejected cluster-wide setting.
pub(super) fn merge(
    local: &LoadedConfig,
    shared: &ClusterSettingMap,
) -> (LoadedConfig, Vec<String>) {
    let (accepted, mut loaded, mut rejected) = select_compatible(local, shared);

    // *Security*: a node that skipped the rule, for example because its file lists no voters, would
    // let the password alone pass.
    let is_skipped = !accepted.contains_key(MFA_RULE) && !local.entries.contains_key(MFA_RULE);
    if let Some(rule) = shared.get(MFA_RULE).filter(|_| is_skipped) {
        loaded.config.factors.demanded_of = parse_mfa_rule(&rule.value);
        rejected.push(format!(
            "{} is enforced nevertheless, so its users may be unable to log in on this node",
            display_name(MFA_RULE)
        ));
    }
    (loaded, rejected)
}

/// Parses the users who need MFA. A rule that this release cannot read applies to everybody.
fn parse_mfa_rule(value: &str) -> Vec<UserSelector> {
    source::parse_toml_value(value)
        .and_then(|value| Vec::from_toml(&value, Path::new("")).ok())
        .unwrap_or_else(|| vec![UserSelector::Name("*".to_owned())])
}

type RawSettings = BTreeMap<String, RawSetting>;

/// Returns the cluster-wide settings that are compatible with each other and with `local`, the
/// merged configuration, and a message for each rejected setting.
fn select_compatible(
    local: &LoadedConfig,
    shared: &ClusterSettingMap,
) -> (RawSettings, LoadedConfig, Vec<String>) {
    let mut rejected = Vec::new();
    let mut values = RawSettings::new();
    for (key, setting) in shared {
        match find_shareable_spec(key).and_then(|_| parse_entry(key, &setting.value)) {
            Ok(mut entry) => {
                entry.origin = SettingOrigin::Cluster {
                    changed_by: ConfigProblem::new(&setting.changed_by).0,
                    changed_at: setting.changed_at,
                };
                values.insert(key.clone(), entry);
            }
            Err(error) => rejected.push(error.to_string()),
        }
    }
    if let Ok(loaded) = load_with(local, &values) {
        return (values, loaded, rejected);
    }
    // A setting can depend on another: a long idle timeout needs a longer session lifetime than the
    // default. Retry the rejected settings until a pass accepts no more.
    let (mut accepted, mut loaded) = (RawSettings::new(), local.clone());
    loop {
        let pending_count = values.len();
        values.retain(|key, entry| {
            accepted.insert(key.clone(), entry.clone());
            match load_with(local, &accepted) {
                Ok(updated) => loaded = updated,
                Err(_) => drop(accepted.remove(key)),
            }
            !accepted.contains_key(key)
        });
        if values.is_empty() || values.len() == pending_count {
            break;
        }
    }
    for (key, entry) in values {
        accepted.insert(key.clone(), entry);
        if let Err(error) = load_with(local, &accepted) {
            rejected.push(error.to_string());
        }
        accepted.remove(&key);
    }
    (accepted, loaded, rejected)
}

fn load_with(local: &LoadedConfig, values: &RawSettings) -> Result<LoadedConfig, ConfigError> {
    let mut entries = values.clone();
    entries.extend(local.entries.clone());
    let loaded = parse_entries(&local.sources, &entries, None)?;
    Ok(LoadedConfig {
        entries: local.entries.clone(),
        secret_files: local.secret_files.clone(),
        ..loaded
    })
}

fn parse_entry(key: &str, value: &str) -> Result<RawSetting, ClusterSettingError> {
    if value.len() > MAX_VALUE_BYTES {
        return Err(ClusterSettingError::TooLong(display_name(key).to_owned()));
    }
    let toml = source::parse_toml_value(value)
        .ok_or_else(|| ClusterSettingError::NotToml(display_name(key).to_owned()))?;
    Ok(RawSetting {
        raw: RawSettingValue::Toml(toml),
        origin: SettingOrigin::Cluster {
            changed_by: String::new(),
            changed_at: WallMs::ZERO,
        },
    })
}

fn find_shareable_spec(key: &str) -> Result<SettingSpec, ClusterSettingError> {
    let keys = sections().into_iter().flat_map(|section| section.keys);
    match keys.into_iter().find(|spec| spec.key == key) {
        Some(spec) if spec.shareable => Ok(spec),
        Some(_) => Err(ClusterSettingError::PerNode(display_name(key).to_owned())),
        None => Err(ClusterSettingError::Invalid(
            source::unknown_setting_problem(key, &SettingOrigin::Default, &known_keys()).0,
        )),
    }
}

#[cfg(test)]
mod tests;
