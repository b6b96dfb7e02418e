//! Compares the data that must be the same on all nodes: service definitions, settings and users.
//!
//! Gossip carries short digests of hash buckets, which show that something differs. A peer query
//! then fetches [`DetailedDigests`] to find out what. Older releases do not support that query. For
//! them, all names in the differing buckets are reported, although some of these items may be
//! equal.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};

use castor_api::doctor::{DifferenceKind, MissingSetting, NodeDifference, NodeInfo, NodeReport};
use castor_api::journal::{JournalProblem, JournalState};
use castor_config::schema::ResolvedSetting;
use castor_config::{self as config, ConfigSources, LiveConfig};
use castor_services::file::list_definitions;

const DEFINITION_BUCKETS: usize = 64;
const SETTING_BUCKETS: usize = 64;
const USER_BUCKETS: usize = 1;
const HEX_DIGITS_PER_BUCKET: usize = 4;
/// The maximum number of names reported for one difference.
const MAX_LISTED_NAMES: usize = 5;

/// The setting for external IdPs. A node that has none omits it from its digests.
const UPSTREAM_SETTING: &str = "authn.upstream";

/// Files or settings, as pairs of name and content.
type NamedContents = Vec<(String, Vec<u8>)>;

type DigestsByName = BTreeMap<String, String>;

/// The response to the peer query, with one digest for each item.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct DetailedDigests {
    version: String,
    definitions: DigestsByName,
    settings: DigestsByName,
    users: DigestsByName,
    /// The stored definitions that a file overrides, each with the file.
    #[serde(rename = "hidden")]
    pub(super) overridden: BTreeMap<String, String>,
    /// How long the node still abstains from votes on one-time codes.
    #[serde(rename = "silent")]
    pub(super) voting_delay_secs: u64,
    pub(super) journal: JournalState,
    pub(super) journal_problems: Vec<JournalProblem>,
}

/// This node's copy of the data that must be the same on all nodes.
#[derive(Debug, Default)]
pub(super) struct SharedConfig {
    definitions: NamedContents,
    settings: NamedContents,
    users: NamedContents,
}

impl SharedConfig {
    /// Reads the settings and files of this node. Blocks on file I/O.
    pub(super) fn read(live: &LiveConfig) -> Self {
        let config = live.load();
        let folder = &config.services.folder;
        let files = list_definitions(folder).unwrap_or_default();
        let files = files.into_iter().map(|path| {
            let name = path.strip_prefix(folder).unwrap_or(&path);
            (name.display().to_string(), read_or_empty(&path))
        });
        Self {
            definitions: files.collect(),
            settings: comparable_settings(live.resolved()),
            users: vec![("users".to_owned(), read_or_empty(&config.authn.file.path))],
        }
    }

    /// Returns the settings that are empty on some nodes but not on others.
    pub(super) fn find_missing_settings(
        &self,
        local_node: &str,
        version: &str,
        responses: &BTreeMap<String, DetailedDigests>,
    ) -> Vec<MissingSetting> {
        let empty =
            config::load(&ConfigSources::default()).map_or(Vec::new(), |loaded| loaded.resolved);
        let empty = empty
            .into_iter()
            .filter(|setting| is_empty(setting.value.as_ref()));
        let empty = Self {
            settings: comparable_settings(empty.collect()),
            ..Self::default()
        };
        let local = self.detailed_digests(version);
        let nodes = responses
            .iter()
            .map(|(node, detailed)| (node.as_str(), detailed));
        let nodes: BTreeMap<&str, &DetailedDigests> = nodes
            .chain([(local_node, &local)])
            .filter(|(_, detailed)| detailed.version == version)
            .collect();
        let empty = empty.detailed_digests(version).settings.into_iter();
        let empty = empty.map(|(key, digest)| (key, Some(digest)));
        let empty = empty.chain([(UPSTREAM_SETTING.to_owned(), None)]);
        let missing = empty.map(|(key, digest)| {
            let is_unset =
                |detailed: &DetailedDigests| detailed.settings.get(&key) == digest.as_ref();
            let (unset_nodes, set_nodes): (Vec<_>, Vec<_>) =
                nodes.iter().partition(|(_, detailed)| is_unset(detailed));
            let names = |nodes: Vec<(&&str, &&DetailedDigests)>| -> Vec<String> {
                nodes.iter().map(|(node, _)| (**node).to_owned()).collect()
            };
            MissingSetting {
                missing_on: names(unset_nodes),
                present_on: names(set_nodes),
                key: config::display_name(&key).to_owned(),
            }
        });
        missing
            .filter(|entry| !entry.missing_on.is_empty() && !entry.present_on.is_empty())
            .collect()
    }

    pub(super) fn write_digests(&self, info: &mut NodeInfo) {
        info.definitions = bucket_digests(&self.definitions, DEFINITION_BUCKETS);
        info.settings = bucket_digests(&self.settings, SETTING_BUCKETS);
        info.users = bucket_digests(&self.users, USER_BUCKETS);
    }

    pub(super) fn detailed_digests(&self, version: &str) -> DetailedDigests {
        let digests = |items: &NamedContents| -> DigestsByName {
            let digest = |content: &[u8]| blake3::hash(content).to_hex().chars().take(32).collect();
            let items = items.iter();
            items
                .map(|(name, content)| (name.clone(), digest(content)))
                .collect()
        };
        DetailedDigests {
            version: version.to_owned(),
            definitions: digests(&self.definitions),
            settings: digests(&self.settings),
            users: digests(&self.users),
            overridden: BTreeMap::new(),
            voting_delay_secs: 0,
            journal: JournalState::Unknown,
            journal_problems: Vec::new(),
        }
    }

    /// Compares this node with its peers, by their `responses` or else by their gossiped digests.
    pub(super) fn compare(
        &self,
        local: &NodeInfo,
        nodes: &BTreeMap<String, NodeReport>,
        responses: &BTreeMap<String, DetailedDigests>,
    ) -> Vec<NodeDifference> {
        let mut differences: BTreeMap<(DifferenceKind, Vec<String>), Vec<String>> = BTreeMap::new();
        let detailed = self.detailed_digests(&local.version);
        for (node, other) in responses {
            for (kind, names) in detailed.differences(other) {
                differences
                    .entry((kind, names))
                    .or_default()
                    .push(node.clone());
            }
        }
        let unresponsive = nodes
            .iter()
            .filter(|(node, _)| !responses.contains_key(*node));
        for (node, report) in unresponsive {
            let Some(info) = &report.info else { continue };
            // Another release may have other settings.
            let settings = if info.version == local.version {
                &info.settings
            } else {
                &local.settings
            };
            let pairs = [
                (&self.definitions, &local.definitions, &info.definitions),
                (&self.settings, &local.settings, settings),
                (&self.users, &local.users, &info.users),
            ];
            let kinds = [
                DifferenceKind::Definitions,
                DifferenceKind::Settings,
                DifferenceKind::Users,
            ];
            for (kind, (items, local, other)) in kinds.into_iter().zip(pairs) {
                if let Some(names) = differing_names(items, local, other) {
                    differences
                        .entry((kind, names))
                        .or_default()
                        .push(node.clone());
                }
            }
        }
        let differences = differences.into_iter();
        differences
            .map(|((kind, names), nodes)| NodeDifference { kind, names, nodes })
            .collect()
    }
}

impl DetailedDigests {
    /// Returns the names of the items that differ or exist on only one of the nodes.
    fn differences(&self, other: &Self) -> Vec<(DifferenceKind, Vec<String>)> {
        let pairs = [
            (
                DifferenceKind::Definitions,
                &self.definitions,
                &other.definitions,
            ),
            (DifferenceKind::Settings, &self.settings, &other.settings),
            (DifferenceKind::Users, &self.users, &other.users),
        ];
        // Another release may have other settings.
        let comparable = |kind| kind != DifferenceKind::Settings || self.version == other.version;
        let pairs = pairs.into_iter().filter(|(kind, ..)| comparable(*kind));
        let differing = pairs.map(|(kind, local, other)| {
            let names: BTreeSet<&String> = local.keys().chain(other.keys()).collect();
            let differs = |name: &&String| local.get(*name) != other.get(*name);
            let names = names.into_iter().filter(differs).take(MAX_LISTED_NAMES);
            (
                kind,
                names
                    .map(|name| config::display_name(name).to_owned())
                    .collect::<Vec<_>>(),
            )
        });
        differing.filter(|(_, names)| !names.is_empty()).collect()
    }
}

/// Returns the kinds of data whose gossiped digests differ between two nodes.
pub(super) fn compare_node_infos(local: &NodeInfo, other: &NodeInfo) -> Vec<DifferenceKind> {
    let is_same_release = local.version == other.version;
    let pairs = [
        (
            DifferenceKind::Definitions,
            &local.definitions,
            &other.definitions,
        ),
        (DifferenceKind::Settings, &local.settings, &other.settings),
        (DifferenceKind::Users, &local.users, &other.users),
    ];
    let differs = |(kind, local, other): &(DifferenceKind, &String, &String)| {
        // Another release may have other settings or bucket counts, which cannot be compared.
        local != other
            && local.len() == other.len()
            && (*kind != DifferenceKind::Settings || is_same_release)
    };
    let differing = pairs.into_iter().filter(differs);
    differing.map(|(kind, ..)| kind).collect()
}

fn read_or_empty(path: &Path) -> Vec<u8> {
    std::fs::read(path).unwrap_or_default()
}

/// Sections that the previous release does not know, each with the setting that enables it.
const OPTIONAL_SECTIONS: [(&str, &str); 7] = [
    ("authn.rest.", "authn.rest.url"),
    ("authn.sql", "authn.sql"),
    ("factors.duo.", "factors.duo.host"),
    ("hook.", "hook.url"),
    ("mail.oauth.", "mail.oauth.token_url"),
    ("mail.start_tls", "mail.start_tls"),
    ("passkeys.", "passkeys.allowed"),
];

/// Selects and serializes the settings to compare.
fn comparable_settings(settings: Vec<ResolvedSetting>) -> NamedContents {
    let is_unset = |key: &str| {
        let mut candidates = settings.iter();
        candidates.all(|setting| setting.key != key || is_empty(setting.value.as_ref()))
    };
    let unused = OPTIONAL_SECTIONS
        .into_iter()
        .filter(|(_, switch)| is_unset(switch));
    let unused: Vec<&str> = unused.map(|(section, _)| section).collect();
    let is_unused = |setting: &ResolvedSetting| {
        let mut sections = unused.iter();
        is_new_and_unused(setting) || sections.any(|prefix| setting.key.starts_with(prefix))
    };
    let settings = settings.into_iter();
    let settings = settings.filter(|setting| is_shared_setting(setting) && !is_unused(setting));
    let settings = settings.map(|setting| {
        let value = format!("{:?}", setting.value);
        (setting.key, value.into_bytes())
    });
    settings.collect()
}

/// Returns whether the setting is unknown to the previous release, and its value keeps that
/// release's behavior.
fn is_new_and_unused(setting: &ResolvedSetting) -> bool {
    match setting.key.as_str() {
        UPSTREAM_SETTING
        | "authn.file.name"
        | "authn.rest.name"
        | "factors.required_providers"
        | "web.cookie.max_age" => is_empty(setting.value.as_ref()),
        "authn.show_password" => setting.value == Some(toml::Value::Boolean(true)),
        _ => false,
    }
}

fn is_empty(value: Option<&toml::Value>) -> bool {
    match value {
        None => true,
        Some(toml::Value::Array(items)) => items.is_empty(),
        Some(toml::Value::Table(table)) => table.is_empty(),
        Some(toml::Value::String(text)) => text.is_empty(),
        Some(_) => false,
    }
}

/// Returns whether all nodes need the same value. Secrets are excluded, so that not even their
/// digests leave the node.
fn is_shared_setting(setting: &ResolvedSetting) -> bool {
    const SHARED_PREFIXES: [&str; 14] = [
        "authn.",
        "cluster.view_size",
        "factors.",
        "http.prefix",
        "http.public_url",
        "http.request_id_header",
        "http.rest",
        "logout.",
        "mail.",
        "passkeys.",
        "saml.",
        "tickets.",
        "validation.",
        "web.",
    ];
    // Paths and CPU settings are specific to a host.
    const LOCAL_PREFIXES: [&str; 7] = [
        "authn.file.path",
        "authn.password.",
        "mail.ca_file",
        "mail.oauth.client_secret_file",
        "mail.password_file",
        "web.asset_folder",
        "web.template_folder",
    ];
    let has_prefix = |keys: &[&str]| keys.iter().any(|key| setting.key.starts_with(key));
    !setting.secret && has_prefix(&SHARED_PREFIXES) && !has_prefix(&LOCAL_PREFIXES)
}

fn bucket_index(name: &str, buckets: usize) -> usize {
    let [first, ..] = *blake3::hash(name.as_bytes()).as_bytes();
    usize::from(first) % buckets
}

/// Hashes the items into buckets by name, and concatenates the digests of the buckets.
fn bucket_digests(items: &NamedContents, buckets: usize) -> String {
    let mut sums = vec![0_u16; buckets];
    for (name, content) in items {
        let mut hasher = blake3::Hasher::new();
        hasher.update(blake3::hash(name.as_bytes()).as_bytes());
        hasher.update(content);
        let [a, b, ..] = *hasher.finalize().as_bytes();
        if let Some(sum) = sums.get_mut(bucket_index(name, buckets)) {
            *sum ^= u16::from_le_bytes([a, b]);
        }
    }
    sums.iter().map(|sum| format!("{sum:04x}")).collect()
}

/// Returns the names of the local items in the buckets that differ, or `None` if no bucket does.
fn differing_names(items: &NamedContents, local: &str, other: &str) -> Option<Vec<String>> {
    let digests = |text: &str| -> Vec<Vec<u8>> {
        let digests = text.as_bytes().chunks(HEX_DIGITS_PER_BUCKET);
        digests.map(<[u8]>::to_vec).collect()
    };
    let (local, other) = (digests(local), digests(other));
    // Another release may have another bucket count, which cannot be compared.
    if local == other || local.len() != other.len() {
        return None;
    }
    let differs = |name: &str| {
        let bucket = bucket_index(name, local.len());
        local.get(bucket) != other.get(bucket)
    };
    let names = items.iter().map(|(name, _)| name);
    let names = names.filter(|name| differs(name)).take(MAX_LISTED_NAMES);
    Some(names.cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_config as config;

    fn contents(items: &[(&str, &str)]) -> NamedContents {
        let items = items.iter();
        items
            .map(|(name, content)| ((*name).to_owned(), content.as_bytes().to_vec()))
            .collect()
    }

    #[test]
    fn bucket_difference_identifies_file() {
        let local = contents(&[("a.json", "1"), ("b.json", "2"), ("c.json", "3")]);
        let compare = |other: &NamedContents| {
            let (local_digests, other_digests) = (
                bucket_digests(&local, DEFINITION_BUCKETS),
                bucket_digests(other, DEFINITION_BUCKETS),
            );
            differing_names(&local, &local_digests, &other_digests)
        };
        assert_eq!(compare(&local), None);
        let changed = contents(&[("a.json", "1"), ("b.json", "changed"), ("c.json", "3")]);
        assert_eq!(compare(&changed), Some(vec!["b.json".to_owned()]));
        let fewer = contents(&[("a.json", "1"), ("b.json", "2")]);
        assert_eq!(compare(&fewer), Some(vec!["c.json".to_owned()]));
        let is_free = |name: &String| {
            let bucket = |name: &str| bucket_index(name, DEFINITION_BUCKETS);
            local
                .iter()
                .all(|(existing, _)| bucket(existing) != bucket(name))
        };
        let mut names = (0..).map(|number| format!("{number}.json"));
        let new = names.find(is_free).unwrap();
        let more = [local.clone(), contents(&[(&new, "4")])].concat();
        assert_eq!(compare(&more), Some(Vec::new()));
    }

    #[test]
    fn groups_nodes_with_same_difference() {
        let shared = |text: &str| SharedConfig {
            definitions: contents(&[("a.json", text)]),
            ..SharedConfig::default()
        };
        let info = |shared: &SharedConfig| {
            let mut info = NodeInfo::default();
            shared.write_digests(&mut info);
            info
        };
        let report = |text: &str| NodeReport {
            info: Some(info(&shared(text))),
            ..NodeReport::default()
        };
        let nodes = [("n1", "own"), ("n2", "x"), ("n3", "y"), ("n4", "own")];
        let nodes = nodes.map(|(node, text)| (node.to_owned(), report(text)));
        let local = shared("own");
        let nodes: BTreeMap<String, NodeReport> = nodes.into_iter().collect();
        let differences = local.compare(&info(&local), &nodes, &BTreeMap::new());
        let expected = NodeDifference {
            kind: DifferenceKind::Definitions,
            names: vec!["a.json".to_owned()],
            nodes: vec!["n2".to_owned(), "n3".to_owned()],
        };
        assert_eq!(differences, [expected]);
    }

    #[test]
    fn detailed_digests_identify_exact_files() {
        let names: Vec<String> = (0..300).map(|number| format!("{number}.json")).collect();
        let folder = |changed: &str, missing: &str| SharedConfig {
            definitions: names
                .iter()
                .filter(|name| *name != missing)
                .map(|name| (name.clone(), vec![u8::from(name == changed)]))
                .collect(),
            ..SharedConfig::default()
        };
        let (local, other) = (folder("", "200.json"), folder("7.json", ""));
        let responses = BTreeMap::from([
            ("n2".to_owned(), other.detailed_digests("1")),
            ("n3".to_owned(), local.detailed_digests("1")),
        ]);
        let mut info = NodeInfo {
            version: "1".to_owned(),
            ..NodeInfo::default()
        };
        local.write_digests(&mut info);
        let differences = local.compare(&info, &BTreeMap::new(), &responses);
        let expected = NodeDifference {
            kind: DifferenceKind::Definitions,
            names: vec!["200.json".to_owned(), "7.json".to_owned()],
            nodes: vec!["n2".to_owned()],
        };
        assert_eq!(differences, [expected]);
        let mut peer_info = NodeInfo::default();
        other.write_digests(&mut peer_info);
        assert_eq!(
            compare_node_infos(&info, &peer_info),
            [DifferenceKind::Definitions]
        );
        assert_eq!(compare_node_infos(&info, &info), []);
    }

    #[test]
    fn missing_directory_is_distinguished_from_different_one() {
        let node = |ldap: &str| {
            let sources = ConfigSources {
                set: vec![
                    format!("authn.ldap={ldap}"),
                    "tickets.tgt.idle=3h".to_owned(),
                ],
                ..ConfigSources::default()
            };
            SharedConfig {
                settings: comparable_settings(config::load(&sources).unwrap().resolved),
                ..SharedConfig::default()
            }
        };
        let directory =
            |host: &str| format!(r#"[{{ urls = ["ldaps://{host}"], base = "dc=example" }}]"#);
        let (new, old) = (node("[]"), node(&directory("one")));
        let others = ["cas1", "cas2"].map(|name| (name.to_owned(), old.detailed_digests("1")));
        let expected = MissingSetting {
            key: "authn.ldap".to_owned(),
            missing_on: vec!["cas4".to_owned()],
            present_on: vec!["cas1".to_owned(), "cas2".to_owned()],
        };
        assert_eq!(
            new.find_missing_settings("cas4", "1", &BTreeMap::from(others)),
            [expected]
        );
        let other = BTreeMap::from([(
            "cas1".to_owned(),
            node(&directory("two")).detailed_digests("1"),
        )]);
        assert_eq!(old.find_missing_settings("cas4", "1", &other), []);
    }

    #[test]
    fn node_without_providers_matches_previous_release() {
        let node = |set: &[&str]| {
            let url = "http.public_url=https://sso.example.edu/cas";
            let sources = ConfigSources {
                set: set
                    .iter()
                    .chain([&url])
                    .map(|arg| (*arg).to_owned())
                    .collect(),
                ..ConfigSources::default()
            };
            SharedConfig {
                settings: comparable_settings(config::load(&sources).unwrap().resolved),
                ..SharedConfig::default()
            }
        };
        let mut old = node(&[]);
        old.settings
            .retain(|(key, _)| ![UPSTREAM_SETTING, "authn.show_password"].contains(&key.as_str()));
        let differences = |set| {
            node(set)
                .detailed_digests("1")
                .differences(&old.detailed_digests("1"))
        };
        assert_eq!(differences(&[]), []);
        assert_eq!(differences(&["authn.show_password=true"]), []);
        let hidden = (
            DifferenceKind::Settings,
            vec!["authn.show_password".to_owned()],
        );
        assert_eq!(differences(&["authn.show_password=false"]), [hidden]);
        let table = r#"authn.upstream=[{ name = "a", cas.url = "https://a.example.org/cas", user = "user", prefix = "a:", account = "none" }]"#;
        let others = BTreeMap::from([("cas2".to_owned(), old.detailed_digests("1"))]);
        let expected = MissingSetting {
            key: UPSTREAM_SETTING.to_owned(),
            missing_on: vec!["cas2".to_owned()],
            present_on: vec!["cas1".to_owned()],
        };
        assert_eq!(
            node(&[table]).find_missing_settings("cas1", "1", &others),
            [expected]
        );
        let other = node(&[&table.replace("a:", "b:")]).detailed_digests("1");
        let differing = (DifferenceKind::Settings, vec![UPSTREAM_SETTING.to_owned()]);
        assert_eq!(
            node(&[table]).detailed_digests("1").differences(&other),
            [differing]
        );
    }

    #[test]
    fn local_settings_and_secrets_are_not_compared() {
        let resolved = config::load(&ConfigSources::default()).unwrap().resolved;
        let shared = resolved.iter().filter(|setting| is_shared_setting(setting));
        let shared: Vec<&str> = shared.map(|setting| setting.key.as_str()).collect();
        for key in [
            "tickets.tgt.idle",
            "http.prefix",
            "authn.ldap",
            "mail.server",
            "web.cookie.same_site",
        ] {
            assert!(shared.contains(&key), "{key}");
        }
        for key in [
            "authn.file.path",
            "ops.token",
            "node.name",
            "http.listen",
            "mail.password_file",
        ] {
            assert!(!shared.contains(&key), "{key}");
        }
    }
}
