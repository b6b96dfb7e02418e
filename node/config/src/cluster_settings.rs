//! Settings that are set once for the whole cluster. They come after the built-in defaults and before the file of a
//! node, which counts more, as do its environment and `--set`.
//!
//! Promises: a setting that this release cannot read, or that does not fit the node's own file, is left out and
//! reported; all others are in force. Not here: how the nodes agree about them and keep them.

use std::collections::BTreeMap;

use super::schema::{ConfigProblem, SettingSpec};
use super::source::{self, RawSetting, RawSettingValue, SettingOrigin};
use super::{Config, ConfigError, LoadedConfig, known_keys, parse_entries, sections};

/// Longest value in bytes, as TOML.
pub const MAX_VALUE_BYTES: usize = 16 * 1024;

/// Settings that name addresses and people of their own cluster. In another one they are wrong: with a foreign public address
/// nobody signs in, and a foreign list of people takes the second factor from those who need it.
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

/// Settings of the cluster by key.
pub type ClusterSettingMap = BTreeMap<String, ClusterSetting>;

/// Wanted values by key; `None` removes the setting.
pub type ClusterSettingChanges = BTreeMap<String, Option<String>>;

/// One setting of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSetting {
    /// The value as TOML, such as `"8h"` with its quotes.
    pub value: String,
    /// The person or program that set it.
    pub changed_by: String,
    /// When, in milliseconds since 1970.
    pub changed_at: u64,
}

/// Why a node would not take a setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterSettingError {
    /// The key cannot be shared, or the value is wrong or does not fit the other settings of this node.
    #[error("{0}")]
    Invalid(String),
    /// The value is right, but the node's own file, environment or command line has the key, and counts more.
    #[error(
        "{key}: {origin} has this setting, which overrides the cluster-wide value; remove it there"
    )]
    Overridden {
        /// The key.
        key: String,
        /// Where the node has it.
        origin: String,
    },
}

/// Turns what a person typed into the TOML of [`ClusterSetting::value`]: `8h` becomes `"8h"`.
///
/// # Errors
/// The key does not exist, or belongs to each node.
pub fn input_to_toml(key: &str, input: &str) -> Result<String, ClusterSettingError> {
    let spec = find_shareable_spec(key).map_err(ClusterSettingError::Invalid)?;
    let (value, text) = ((spec.parse_input)(input), input.trim());
    // The bracket would become a part of the first item.
    if (spec.parse_input)("[]").is_array() && text.starts_with('[') && !text.contains(']') {
        return Err(ClusterSettingError::Invalid(format!(
            "{key}: the list lacks its closing ]"
        )));
    }
    Ok(value.to_string())
}

/// Refuses a key that cannot be shared, with the one that is probably meant.
///
/// # Errors
/// The key does not exist, or belongs to each node.
pub fn check_shareable(key: &str) -> Result<(), ClusterSettingError> {
    find_shareable_spec(key)
        .map(drop)
        .map_err(ClusterSettingError::Invalid)
}

/// Whether a setting names addresses or people of its cluster, so that it is wrong in another one.
pub fn is_cluster_specific(key: &str) -> bool {
    CLUSTER_SPECIFIC_SETTINGS.contains(&key)
}

/// Whether a node with this configuration could take a value for a key beside the other settings of the cluster, or do
/// without it if there is no value. Changes nothing, and returns what would be in force.
///
/// # Errors
/// Why not, in one line for each reason.
pub fn validate_change(
    local: &LoadedConfig,
    shared: &ClusterSettingMap,
    key: &str,
    value: Option<&str>,
) -> Result<Config, ClusterSettingError> {
    find_shareable_spec(key).map_err(ClusterSettingError::Invalid)?;
    let mut local = local.clone();
    let local_override = local.entries.remove(key).filter(|_| value.is_some());
    // What does not fit already says nothing about this change.
    let (mut next, _, _) = select_compatible(&local, shared);
    next.remove(key);
    if let Some(value) = value {
        next.insert(
            key.to_owned(),
            parse_entry(key, value).map_err(ClusterSettingError::Invalid)?,
        );
    }
    let next = load_with(&local, &next)
        .map_err(|error| ClusterSettingError::Invalid(error.to_string()))?;
    match local_override {
        Some(entry) => Err(ClusterSettingError::Overridden {
            key: key.to_owned(),
            origin: entry.origin.to_string(),
        }),
        None => Ok(next.config),
    }
}

/// The configuration of a node with the settings of its cluster, and a line for each setting that was left out.
pub(super) fn merge(
    local: &LoadedConfig,
    shared: &ClusterSettingMap,
) -> (LoadedConfig, Vec<String>) {
    let (_, loaded, rejected) = select_compatible(local, shared);
    (loaded, rejected)
}

/// Settings with their values, and who set them.
type RawSettings = BTreeMap<String, RawSetting>;

/// The settings that fit together and to the node's own, the result, and a line for each of the others.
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
            Err(message) => rejected.push(message),
        }
    }
    if let Ok(loaded) = load_with(local, &values) {
        return (values, loaded, rejected);
    }
    // One may need another, such as an idle time that is longer than the default life of a session. So those that do
    // not fit are tried again as long as others are added.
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

fn parse_entry(key: &str, value: &str) -> Result<RawSetting, String> {
    let is_too_long = value.len() > MAX_VALUE_BYTES;
    let toml = source::parse_toml_value(value).filter(|_| !is_too_long);
    let toml = toml.ok_or_else(|| match is_too_long {
        true => format!(
            "{key}: the value is longer than {} KiB",
            MAX_VALUE_BYTES >> 10
        ),
        false => format!("{key}: the value is not valid TOML"),
    })?;
    Ok(RawSetting {
        raw: RawSettingValue::Toml(toml),
        origin: SettingOrigin::Cluster {
            changed_by: String::new(),
            changed_at: 0,
        },
    })
}

/// The description of a key that can be shared.
fn find_shareable_spec(key: &str) -> Result<SettingSpec, String> {
    let keys = sections().into_iter().flat_map(|section| section.keys);
    match keys.into_iter().find(|spec| spec.key == key) {
        Some(spec) if spec.shareable => Ok(spec),
        Some(_) => Err(format!(
            "{key}: cannot be set cluster-wide; set it in each node's own file"
        )),
        None => Err(source::unknown_setting_problem(key, &SettingOrigin::Default, &known_keys()).0),
    }
}

#[cfg(test)]
mod tests;
