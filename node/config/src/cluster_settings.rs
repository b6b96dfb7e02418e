//! Settings that are set once for the whole cluster. They come after the built-in defaults and before the file of a
//! node, which counts more, as do its environment and `--set`.
//!
//! Promises: a setting that this release cannot read, or that does not fit the node's own file, is left out and
//! reported; all others are in force. Not here: how the nodes agree about them and keep them.

use std::collections::BTreeMap;

use super::schema::{KeySpec, Problem};
use super::source::{self, Entry, Origin, Raw};
use super::{Config, ConfigError, Loaded, known_keys, read_entries, sections};

/// Longest value in bytes, as TOML.
pub const VALUE_BYTES_MAX: usize = 16 * 1024;

/// Settings that name addresses and people of their own cluster. In another one they are wrong: with a foreign public address
/// nobody signs in, and a foreign list of people takes the second factor from those who need it.
const OF_ONE_CLUSTER: [&str; 18] = [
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
pub type Settings = BTreeMap<String, Shared>;

/// Wanted values by key; `None` removes the setting.
pub type Changes = BTreeMap<String, Option<String>>;

/// One setting of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shared {
    /// The value as TOML, such as `"8h"` with its quotes.
    pub value: String,
    /// The person or program that set it.
    pub who: String,
    /// When, in milliseconds since 1970.
    pub when: u64,
}

/// Why a node would not take a setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// The key cannot be shared, or the value is wrong or does not fit the other settings of this node.
    #[error("{0}")]
    Wrong(String),
    /// The value is right, but the node's own file, environment or command line has the key, and counts more.
    #[error(
        "{key}: {place} has this setting, which overrides the cluster-wide value; remove it there"
    )]
    Hidden {
        /// The key.
        key: String,
        /// Where the node has it.
        place: String,
    },
}

/// Turns what a person typed into the TOML of [`Shared::value`]: `8h` becomes `"8h"`.
///
/// # Errors
/// The key does not exist, or belongs to each node.
pub fn written(key: &str, typed: &str) -> Result<String, Unfit> {
    let spec = shareable(key).map_err(Unfit::Wrong)?;
    let (value, text) = ((spec.typed)(typed), typed.trim());
    // The bracket would become a part of the first item.
    if (spec.typed)("[]").is_array() && text.starts_with('[') && !text.contains(']') {
        return Err(Unfit::Wrong(format!("{key}: the list lacks its closing ]")));
    }
    Ok(value.to_string())
}

/// Refuses a key that cannot be shared, with the one that is probably meant.
///
/// # Errors
/// The key does not exist, or belongs to each node.
pub fn check(key: &str) -> Result<(), Unfit> {
    shareable(key).map(drop).map_err(Unfit::Wrong)
}

/// Whether a setting names addresses or people of its cluster, so that it is wrong in another one.
pub fn is_of_one_cluster(key: &str) -> bool {
    OF_ONE_CLUSTER.contains(&key)
}

/// Whether a node with this configuration could take a value for a key beside the other settings of the cluster, or do
/// without it if there is no value. Changes nothing, and returns what would be in force.
///
/// # Errors
/// Why not, in one line for each reason.
pub fn judge(
    own: &Loaded,
    shared: &Settings,
    key: &str,
    value: Option<&str>,
) -> Result<Config, Unfit> {
    shareable(key).map_err(Unfit::Wrong)?;
    let mut own = own.clone();
    let hidden = own.entries.remove(key).filter(|_| value.is_some());
    // What does not fit already says nothing about this change.
    let (mut next, _, _) = fitting(&own, shared);
    next.remove(key);
    if let Some(value) = value {
        next.insert(key.to_owned(), toml(key, value).map_err(Unfit::Wrong)?);
    }
    let next = read(&own, &next).map_err(|error| Unfit::Wrong(error.to_string()))?;
    match hidden {
        Some(entry) => Err(Unfit::Hidden {
            key: key.to_owned(),
            place: entry.origin.to_string(),
        }),
        None => Ok(next.config),
    }
}

/// The configuration of a node with the settings of its cluster, and a line for each setting that was left out.
pub(super) fn merge(own: &Loaded, shared: &Settings) -> (Loaded, Vec<String>) {
    let (_, loaded, left_out) = fitting(own, shared);
    (loaded, left_out)
}

/// Settings with their values, and who set them.
type Values = BTreeMap<String, Entry>;

/// The settings that fit together and to the node's own, the result, and a line for each of the others.
fn fitting(own: &Loaded, shared: &Settings) -> (Values, Loaded, Vec<String>) {
    let mut left_out = Vec::new();
    let mut values = Values::new();
    for (key, setting) in shared {
        match shareable(key).and_then(|_| toml(key, &setting.value)) {
            Ok(mut entry) => {
                entry.origin = Origin::Cluster {
                    who: Problem::new(&setting.who).0,
                    when: setting.when,
                };
                values.insert(key.clone(), entry);
            }
            Err(says) => left_out.push(says),
        }
    }
    if let Ok(loaded) = read(own, &values) {
        return (values, loaded, left_out);
    }
    // One may need another, such as an idle time that is longer than the default life of a session. So those that do
    // not fit are tried again as long as others are added.
    let (mut kept, mut loaded) = (Values::new(), own.clone());
    loop {
        let before = values.len();
        values.retain(|key, entry| {
            kept.insert(key.clone(), entry.clone());
            match read(own, &kept) {
                Ok(with) => loaded = with,
                Err(_) => drop(kept.remove(key)),
            }
            !kept.contains_key(key)
        });
        if values.is_empty() || values.len() == before {
            break;
        }
    }
    for (key, entry) in values {
        kept.insert(key.clone(), entry);
        if let Err(error) = read(own, &kept) {
            left_out.push(error.to_string());
        }
        kept.remove(&key);
    }
    (kept, loaded, left_out)
}

fn read(own: &Loaded, values: &Values) -> Result<Loaded, ConfigError> {
    let mut entries = values.clone();
    entries.extend(own.entries.clone());
    let read = read_entries(&own.sources, &entries, None)?;
    Ok(Loaded {
        entries: own.entries.clone(),
        secret_files: own.secret_files.clone(),
        ..read
    })
}

fn toml(key: &str, value: &str) -> Result<Entry, String> {
    let long = value.len() > VALUE_BYTES_MAX;
    let toml = source::toml_value(value).filter(|_| !long);
    let toml = toml.ok_or_else(|| match long {
        true => format!(
            "{key}: the value is longer than {} KiB",
            VALUE_BYTES_MAX >> 10
        ),
        false => format!("{key}: the value is not valid TOML"),
    })?;
    Ok(Entry {
        raw: Raw::Toml(toml),
        origin: Origin::Cluster {
            who: String::new(),
            when: 0,
        },
    })
}

/// The description of a key that can be shared.
fn shareable(key: &str) -> Result<KeySpec, String> {
    let keys = sections().into_iter().flat_map(|section| section.keys);
    match keys.into_iter().find(|spec| spec.key == key) {
        Some(spec) if spec.shared => Ok(spec),
        Some(_) => Err(format!(
            "{key}: cannot be set cluster-wide; set it in each node's own file"
        )),
        None => Err(source::unknown(key, &Origin::Default, &known_keys()).0),
    }
}

#[cfg(test)]
mod tests;
