//! Digests of what must be the same on all nodes: definitions, settings and users.
//!
//! A digest in a note is short: it tells that something differs. What differs is asked, and answered with [`Exact`]. A node of
//! an older release does not answer; the short digests then lead back to names, some of which may be the same.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{About, Difference, Lacking, Said, What};
use castor_config::schema::Resolved;
use castor_config::{self as config, Live, Sources};
use castor_services::file::definitions;

/// Places of the digests of definitions, of settings and of the users file.
const DEFINITIONS: usize = 64;
const SETTINGS: usize = 64;
const USERS: usize = 1;
/// Characters of a digest in one place.
const PLACE: usize = 4;
/// Most names that are given for one difference.
const NAMES_MAX: usize = 5;

/// The key of the other providers. A node without any tells nothing about it.
const UPSTREAM: &str = "authn.upstream";

/// Things by name.
type Named = Vec<(String, Vec<u8>)>;

/// The digest of each thing, by name.
type Digests = BTreeMap<String, String>;

/// What a node answers: what must be the same on all nodes, as it is there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Exact {
    version: String,
    definitions: Digests,
    settings: Digests,
    users: Digests,
    /// The stored definitions that a file replaces, each with the file.
    pub(super) hidden: BTreeMap<String, String>,
    /// How many seconds it does not vote on one-time codes yet.
    pub(super) silent: u64,
}

/// What must be the same on all nodes, as it is on this one.
#[derive(Debug, Default)]
pub(super) struct Alike {
    definitions: Named,
    settings: Named,
    users: Named,
}

impl Alike {
    /// Reads the settings and files of a node. Blocks.
    pub(super) fn read(live: &Live) -> Self {
        let config = live.load();
        let folder = &config.services.folder;
        let files = definitions(folder).unwrap_or_default();
        let files = files.into_iter().map(|path| {
            let name = path.strip_prefix(folder).unwrap_or(&path);
            (name.display().to_string(), read(&path))
        });
        Self {
            definitions: files.collect(),
            settings: comparable(live.resolved()),
            users: vec![("users".to_owned(), read(&config.authn.file.path))],
        }
    }

    /// The settings that are empty on some nodes and not on others. `here` is this node's name.
    pub(super) fn missing_factors(
        &self,
        here: &str,
        version: &str,
        answered: &BTreeMap<String, Exact>,
    ) -> Vec<Lacking> {
        let empty = config::load(&Sources::default()).map_or(Vec::new(), |loaded| loaded.resolved);
        let empty = empty
            .into_iter()
            .filter(|setting| is_empty(setting.value.as_ref()));
        let empty = Self {
            settings: comparable(empty.collect()),
            ..Self::default()
        };
        let own = self.exact(version);
        let nodes = answered.iter().map(|(node, exact)| (node.as_str(), exact));
        let nodes: BTreeMap<&str, &Exact> = nodes
            .chain([(here, &own)])
            .filter(|(_, exact)| exact.version == version)
            .collect();
        let empty = empty.exact(version).settings.into_iter();
        let empty = empty.map(|(key, digest)| (key, Some(digest)));
        let empty = empty.chain([(UPSTREAM.to_owned(), None)]);
        let lacking = empty.map(|(key, digest)| {
            let lacks = |exact: &Exact| exact.settings.get(&key) == digest.as_ref();
            let (without, with): (Vec<_>, Vec<_>) =
                nodes.iter().partition(|(_, exact)| lacks(exact));
            let names = |nodes: Vec<(&&str, &&Exact)>| -> Vec<String> {
                nodes.iter().map(|(node, _)| (**node).to_owned()).collect()
            };
            Lacking {
                without: names(without),
                with: names(with),
                key,
            }
        });
        lacking
            .filter(|one| !one.without.is_empty() && !one.with.is_empty())
            .collect()
    }

    /// Writes the digests.
    pub(super) fn describe(&self, about: &mut About) {
        about.definitions = digests(&self.definitions, DEFINITIONS);
        about.settings = digests(&self.settings, SETTINGS);
        about.users = digests(&self.users, USERS);
    }

    /// What other nodes are told when they ask.
    pub(super) fn exact(&self, version: &str) -> Exact {
        let digests = |things: &Named| -> Digests {
            let digest = |content: &[u8]| blake3::hash(content).to_hex().chars().take(32).collect();
            let things = things.iter();
            things
                .map(|(name, content)| (name.clone(), digest(content)))
                .collect()
        };
        Exact {
            version: version.to_owned(),
            definitions: digests(&self.definitions),
            settings: digests(&self.settings),
            users: digests(&self.users),
            hidden: BTreeMap::new(),
            silent: 0,
        }
    }

    /// What differs between this node, which says `own`, and the others, of which some have `answered`.
    pub(super) fn compare(
        &self,
        own: &About,
        nodes: &BTreeMap<String, Said>,
        answered: &BTreeMap<String, Exact>,
    ) -> Vec<Difference> {
        let mut found: BTreeMap<(What, Vec<String>), Vec<String>> = BTreeMap::new();
        let exact = self.exact(&own.version);
        for (node, other) in answered {
            for (what, names) in exact.differences(other) {
                found.entry((what, names)).or_default().push(node.clone());
            }
        }
        let silent = nodes
            .iter()
            .filter(|(node, _)| !answered.contains_key(*node));
        for (node, said) in silent {
            let Some(about) = &said.about else { continue };
            // Another release may have other settings.
            let settings = match about.version == own.version {
                true => &about.settings,
                false => &own.settings,
            };
            let pairs = [
                (&self.definitions, &own.definitions, &about.definitions),
                (&self.settings, &own.settings, settings),
                (&self.users, &own.users, &about.users),
            ];
            let all = [What::Definitions, What::Settings, What::Users];
            for (what, (things, own, other)) in all.into_iter().zip(pairs) {
                if let Some(names) = differing(things, own, other) {
                    found.entry((what, names)).or_default().push(node.clone());
                }
            }
        }
        let found = found.into_iter();
        found
            .map(|((what, names), nodes)| Difference { what, names, nodes })
            .collect()
    }
}

impl Exact {
    /// The names of what differs or is missing on one of two nodes.
    fn differences(&self, other: &Self) -> Vec<(What, Vec<String>)> {
        let pairs = [
            (What::Definitions, &self.definitions, &other.definitions),
            (What::Settings, &self.settings, &other.settings),
            (What::Users, &self.users, &other.users),
        ];
        // Another release may have other settings.
        let comparable = |what| what != What::Settings || self.version == other.version;
        let pairs = pairs.into_iter().filter(|(what, ..)| comparable(*what));
        let differing = pairs.map(|(what, own, other)| {
            let names: BTreeSet<&String> = own.keys().chain(other.keys()).collect();
            let differs = |name: &&String| own.get(*name) != other.get(*name);
            let names = names.into_iter().filter(differs).take(NAMES_MAX);
            (what, names.cloned().collect::<Vec<_>>())
        });
        differing.filter(|(_, names)| !names.is_empty()).collect()
    }
}

/// What two nodes have not in common, as far as their notes tell.
pub(super) fn differing_notes(own: &About, other: &About) -> Vec<What> {
    let is_same_release = own.version == other.version;
    let pairs = [
        (What::Definitions, &own.definitions, &other.definitions),
        (What::Settings, &own.settings, &other.settings),
        (What::Users, &own.users, &other.users),
    ];
    let differs = |(what, own, other): &(What, &String, &String)| {
        // Another release may have other settings, and other places, which cannot be compared.
        own != other && own.len() == other.len() && (*what != What::Settings || is_same_release)
    };
    let differing = pairs.into_iter().filter(differs);
    differing.map(|(what, ..)| what).collect()
}

fn read(path: &Path) -> Vec<u8> {
    std::fs::read(path).unwrap_or_default()
}

/// Sections that the last release does not know, each with the key without which it does nothing.
const SWITCHED: [(&str, &str); 5] = [
    ("authn.rest.", "authn.rest.url"),
    ("authn.sql", "authn.sql"),
    ("factors.duo.", "factors.duo.host"),
    ("hook.", "hook.url"),
    ("passkeys.", "passkeys.allowed"),
];

/// What is compared of settings.
fn comparable(settings: Vec<Resolved>) -> Named {
    let is_unset = |key: &str| {
        let mut all = settings.iter();
        all.all(|setting| setting.key != key || is_empty(setting.value.as_ref()))
    };
    let unused = SWITCHED.into_iter().filter(|(_, switch)| is_unset(switch));
    let unused: Vec<&str> = unused.map(|(section, _)| section).collect();
    let is_unused = |setting: &Resolved| {
        let mut sections = unused.iter();
        is_new_and_unused(setting) || sections.any(|one| setting.key.starts_with(one))
    };
    let settings = settings.into_iter();
    let settings = settings.filter(|setting| is_alike(setting) && !is_unused(setting));
    let settings = settings.map(|setting| {
        let value = format!("{:?}", setting.value);
        (setting.key, value.into_bytes())
    });
    settings.collect()
}

/// Whether a node of the last release, which does not know this key, behaves the same.
fn is_new_and_unused(setting: &Resolved) -> bool {
    match setting.key.as_str() {
        UPSTREAM => is_empty(setting.value.as_ref()),
        "authn.show_password" => setting.value == Some(toml::Value::Boolean(true)),
        _ => false,
    }
}

/// Whether a node with this value has nothing of the kind.
fn is_empty(value: Option<&toml::Value>) -> bool {
    match value {
        None => true,
        Some(toml::Value::Array(all)) => all.is_empty(),
        Some(toml::Value::Table(table)) => table.is_empty(),
        Some(toml::Value::String(text)) => text.is_empty(),
        Some(_) => false,
    }
}

/// Whether all nodes need the same value. Secrets are left out: nothing about them leaves the node.
fn is_alike(setting: &Resolved) -> bool {
    const ALIKE: [&str; 14] = [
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
    // Paths and processors of one host.
    const OWN: [&str; 6] = [
        "authn.file.path",
        "authn.password.",
        "mail.ca_file",
        "mail.password_file",
        "web.asset_folder",
        "web.template_folder",
    ];
    let begins = |keys: &[&str]| keys.iter().any(|key| setting.key.starts_with(key));
    !setting.secret && begins(&ALIKE) && !begins(&OWN)
}

fn place_of(name: &str, places: usize) -> usize {
    let [first, ..] = *blake3::hash(name.as_bytes()).as_bytes();
    usize::from(first) % places
}

/// One digest for each of so many places. The name of a thing decides its place.
fn digests(things: &Named, places: usize) -> String {
    let mut sums = vec![0_u16; places];
    for (name, content) in things {
        let mut hasher = blake3::Hasher::new();
        hasher.update(blake3::hash(name.as_bytes()).as_bytes());
        hasher.update(content);
        let [a, b, ..] = *hasher.finalize().as_bytes();
        if let Some(sum) = sums.get_mut(place_of(name, places)) {
            *sum ^= u16::from_le_bytes([a, b]);
        }
    }
    sums.iter().map(|sum| format!("{sum:04x}")).collect()
}

/// The names of this node's things in the places where another node's digests differ; `None` if none do.
fn differing(things: &Named, own: &str, other: &str) -> Option<Vec<String>> {
    let digests = |text: &str| -> Vec<Vec<u8>> {
        let digests = text.as_bytes().chunks(PLACE);
        digests.map(<[u8]>::to_vec).collect()
    };
    let (own, other) = (digests(own), digests(other));
    // Another release may have other places, which cannot be compared.
    if own == other || own.len() != other.len() {
        return None;
    }
    let differs = |name: &str| {
        let place = place_of(name, own.len());
        own.get(place) != other.get(place)
    };
    let names = things.iter().map(|(name, _)| name);
    let names = names.filter(|name| differs(name)).take(NAMES_MAX);
    Some(names.cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_config as config;

    fn named(things: &[(&str, &str)]) -> Named {
        let things = things.iter();
        things
            .map(|(name, content)| ((*name).to_owned(), content.as_bytes().to_vec()))
            .collect()
    }

    #[test]
    fn a_difference_leads_back_to_its_file() {
        let own = named(&[("a.json", "1"), ("b.json", "2"), ("c.json", "3")]);
        let compare = |other: &Named| {
            let (own_digests, others) = (digests(&own, DEFINITIONS), digests(other, DEFINITIONS));
            differing(&own, &own_digests, &others)
        };
        assert_eq!(compare(&own), None);
        let changed = named(&[("a.json", "1"), ("b.json", "changed"), ("c.json", "3")]);
        assert_eq!(compare(&changed), Some(vec!["b.json".to_owned()]));
        let less = named(&[("a.json", "1"), ("b.json", "2")]);
        assert_eq!(compare(&less), Some(vec!["c.json".to_owned()]));
        let is_free = |name: &String| {
            let place = |name: &str| place_of(name, DEFINITIONS);
            own.iter().all(|(known, _)| place(known) != place(name))
        };
        let mut names = (0..).map(|number| format!("{number}.json"));
        let new = names.find(is_free).unwrap();
        let more = [own.clone(), named(&[(&new, "4")])].concat();
        assert_eq!(compare(&more), Some(Vec::new()));
    }

    #[test]
    fn nodes_with_the_same_difference_are_named_together() {
        let alike = |text: &str| Alike {
            definitions: named(&[("a.json", text)]),
            ..Alike::default()
        };
        let about = |alike: &Alike| {
            let mut about = About::default();
            alike.describe(&mut about);
            about
        };
        let said = |text: &str| Said {
            about: Some(about(&alike(text))),
            ..Said::default()
        };
        let nodes = [("n1", "own"), ("n2", "x"), ("n3", "y"), ("n4", "own")];
        let nodes = nodes.map(|(node, text)| (node.to_owned(), said(text)));
        let own = alike("own");
        let nodes: BTreeMap<String, Said> = nodes.into_iter().collect();
        let found = own.compare(&about(&own), &nodes, &BTreeMap::new());
        let expected = Difference {
            what: What::Definitions,
            names: vec!["a.json".to_owned()],
            nodes: vec!["n2".to_owned(), "n3".to_owned()],
        };
        assert_eq!(found, [expected]);
    }

    #[test]
    fn a_node_that_answers_leads_to_exactly_the_files_that_differ() {
        let names: Vec<String> = (0..300).map(|number| format!("{number}.json")).collect();
        let folder = |changed: &str, missing: &str| Alike {
            definitions: names
                .iter()
                .filter(|name| *name != missing)
                .map(|name| (name.clone(), vec![u8::from(name == changed)]))
                .collect(),
            ..Alike::default()
        };
        let (own, other) = (folder("", "200.json"), folder("7.json", ""));
        let answered = BTreeMap::from([
            ("n2".to_owned(), other.exact("1")),
            ("n3".to_owned(), own.exact("1")),
        ]);
        let mut about = About {
            version: "1".to_owned(),
            ..About::default()
        };
        own.describe(&mut about);
        let found = own.compare(&about, &BTreeMap::new(), &answered);
        let expected = Difference {
            what: What::Definitions,
            names: vec!["200.json".to_owned(), "7.json".to_owned()],
            nodes: vec!["n2".to_owned()],
        };
        assert_eq!(found, [expected]);
        let mut theirs = About::default();
        other.describe(&mut theirs);
        assert_eq!(differing_notes(&about, &theirs), [What::Definitions]);
        assert_eq!(differing_notes(&about, &about), []);
    }

    #[test]
    fn a_node_without_a_directory_is_told_from_one_with_another() {
        let node = |ldap: &str| {
            let sources = Sources {
                set: vec![
                    format!("authn.ldap={ldap}"),
                    "tickets.tgt.idle=3h".to_owned(),
                ],
                ..Sources::default()
            };
            Alike {
                settings: comparable(config::load(&sources).unwrap().resolved),
                ..Alike::default()
            }
        };
        let directory =
            |host: &str| format!(r#"[{{ urls = ["ldaps://{host}"], base = "dc=example" }}]"#);
        let (new, old) = (node("[]"), node(&directory("one")));
        let others = ["cas1", "cas2"].map(|name| (name.to_owned(), old.exact("1")));
        let expected = Lacking {
            key: "authn.ldap".to_owned(),
            without: vec!["cas4".to_owned()],
            with: vec!["cas1".to_owned(), "cas2".to_owned()],
        };
        assert_eq!(
            new.missing_factors("cas4", "1", &BTreeMap::from(others)),
            [expected]
        );
        let other = BTreeMap::from([("cas1".to_owned(), node(&directory("two")).exact("1"))]);
        assert_eq!(old.missing_factors("cas4", "1", &other), []);
    }

    #[test]
    fn a_node_without_providers_is_like_one_of_the_last_release() {
        let node = |set: &[&str]| {
            let url = "http.public_url=https://sso.example.edu/cas";
            let sources = Sources {
                set: set
                    .iter()
                    .chain([&url])
                    .map(|one| (*one).to_owned())
                    .collect(),
                ..Sources::default()
            };
            Alike {
                settings: comparable(config::load(&sources).unwrap().resolved),
                ..Alike::default()
            }
        };
        let mut old = node(&[]);
        old.settings
            .retain(|(key, _)| ![UPSTREAM, "authn.show_password"].contains(&key.as_str()));
        let differences = |set| node(set).exact("1").differences(&old.exact("1"));
        assert_eq!(differences(&[]), []);
        assert_eq!(differences(&["authn.show_password=true"]), []);
        let hidden = (What::Settings, vec!["authn.show_password".to_owned()]);
        assert_eq!(differences(&["authn.show_password=false"]), [hidden]);
        let table = r#"authn.upstream=[{ name = "a", cas.url = "https://a.example.org/cas", user = "user", prefix = "a:", account = "none" }]"#;
        let others = BTreeMap::from([("cas2".to_owned(), old.exact("1"))]);
        let expected = Lacking {
            key: UPSTREAM.to_owned(),
            without: vec!["cas2".to_owned()],
            with: vec!["cas1".to_owned()],
        };
        assert_eq!(
            node(&[table]).missing_factors("cas1", "1", &others),
            [expected]
        );
        let other = node(&[&table.replace("a:", "b:")]).exact("1");
        let differing = (What::Settings, vec![UPSTREAM.to_owned()]);
        assert_eq!(node(&[table]).exact("1").differences(&other), [differing]);
    }

    #[test]
    fn settings_of_one_host_and_secrets_are_not_compared() {
        let resolved = config::load(&Sources::default()).unwrap().resolved;
        let alike = resolved.iter().filter(|setting| is_alike(setting));
        let alike: Vec<&str> = alike.map(|setting| setting.key.as_str()).collect();
        for key in [
            "tickets.tgt.idle",
            "http.prefix",
            "authn.ldap",
            "mail.server",
            "web.cookie.same_site",
        ] {
            assert!(alike.contains(&key), "{key}");
        }
        for key in [
            "authn.file.path",
            "ops.token",
            "node.name",
            "http.listen",
            "mail.password_file",
        ] {
            assert!(!alike.contains(&key), "{key}");
        }
    }
}
