//! What all nodes have alike beyond the plan: settings, users, definitions, keys, and other files in their folder.
//!
//! A running node gives it out ([`export`]), and the folder of a setup takes it over ([`take_over`]). Each archive then has it, so
//! that a node that is added or replaced is like the others. Does not: carry what belongs to one node, such as its
//! addresses and certificates.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use toml_edit::{DocumentMut, Item, Table, Value};

use super::make_folder;
use castor_config::{self as config, Config, Sources};
use castor_proto::ids::NodeName;
use castor_proto::voters::VoterSet;
use castor_services::file::definitions;
use castor_util::files::{self, PRIVATE};

/// The settings that all nodes get beyond the plan, in the folder of a setup.
pub(super) const SETTINGS: &str = "common.toml";
/// The files that these settings name, as they lie in `/etc/castor`.
pub(super) const FILES: &str = "files";
/// What [`SETTINGS`] says as long as nobody has written into it.
pub(super) const EMPTY: &str = "# Settings that all nodes get beyond the plan, such as [[authn.ldap]].\n\
    # Files that they name lie in files/: files/ldap-password becomes /etc/castor/ldap-password.\n";
const FORMAT: &str = "castor-setup-v1";
/// Most bytes of all files together.
pub(super) const BYTES_MAX: u64 = 128 << 20;
/// Each node has its own, or the setup knows them.
const OWN: [&str; 15] = [
    "node.name",
    "node.zone",
    "http.listen",
    "http.primary_listen",
    "http.tls.certificate",
    "http.tls.key",
    "ops.listen",
    "cluster.name",
    "cluster.listen",
    "cluster.advertise",
    "cluster.seeds",
    "cluster.certificate",
    "cluster.key",
    "cluster.ca_file",
    "cluster.keyring_file",
];
/// Files that `install` and `castor join` put into the folder of a node, and that no other node may have.
const INSTALLED: [&str; 9] = [
    "castor.toml",
    "pki/ca.pem",
    "pki/keyring",
    "pki/node.pem",
    "pki/node.key",
    "pki/http.pem",
    "pki/http.key",
    "pki/join-ca.pem",
    "pki/join-keyring",
];
/// The plan decides about these.
const PLANNED: [&str; 4] = [
    "http.public_url",
    "http.prefix",
    "http.trusted_proxies",
    "ops.allow",
];
/// Folders of the system and of the service, which every host has.
const ELSEWHERE: [&str; 4] = ["/var/log/", "/var/lib/castor", "/run/", "/etc/ssl/"];

/// What a node gives out. It holds the keys of the cluster.
#[derive(Serialize, Deserialize)]
pub(super) struct Common {
    format: String,
    cluster: String,
    pub(super) node: String,
    /// The cluster's authority, by which the right folder is known.
    authority: String,
    /// The node's configuration.
    settings: String,
    /// The present key ring.
    ring: String,
    /// The users file, in base64 as all files.
    users: String,
    services: BTreeMap<String, String>,
    files: BTreeMap<String, String>,
    /// Paths in the settings that lead out of the folder.
    elsewhere: Vec<String>,
}

/// Without secrets.
impl std::fmt::Debug for Common {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Common of {} in {}", self.node, self.cluster)
    }
}

/// Collects what the node with the configuration `file` has in common with the others; `ring` is the present key ring.
///
/// # Errors
/// When a file cannot be read; when the files are too large together.
pub(super) fn export(file: &Path, ring: String) -> anyhow::Result<Common> {
    let sources = Sources {
        file: Some(file.to_owned()),
        ..Sources::default()
    };
    let loaded = config::load(&sources)?;
    let config = &loaded.config;
    let folder = file.parent().unwrap_or(Path::new("/"));
    let mut room = BYTES_MAX;
    let mut encoded = |path: &Path| encoded(path, &mut room);
    let services = &config.services.folder;
    let inside = |path: &Path, folder: &Path| {
        let path = path.strip_prefix(folder).unwrap_or(path);
        path.display().to_string()
    };
    let known = definitions(services)?;
    let found = known.iter().cloned();
    let found = found.map(|path| Ok((inside(&path, services), encoded(&path)?)));
    let found: BTreeMap<String, String> = found.collect::<anyhow::Result<_>>()?;
    let others = others(folder, file, config, &known)?.into_iter();
    let others = others.map(|path| Ok((inside(&path, folder), encoded(&path)?)));
    let others: BTreeMap<String, String> = others.collect::<anyhow::Result<_>>()?;
    let settings = text(file)?;
    Ok(Common {
        format: FORMAT.to_owned(),
        cluster: config.cluster.name.to_string(),
        node: config
            .node
            .name
            .as_ref()
            .map_or_else(String::new, ToString::to_string),
        authority: text(&config.cluster.ca_file)?,
        elsewhere: elsewhere(&settings, folder),
        settings,
        ring,
        users: encoded(&config.authn.file.path)?,
        services: found,
        files: others,
    })
}

/// All other files in the folder of a node: neither its own, nor those that have a place in the folder of a setup.
fn others(
    folder: &Path,
    file: &Path,
    config: &Config,
    definitions: &[PathBuf],
) -> anyhow::Result<Vec<PathBuf>> {
    let cluster = &config.cluster;
    let known = [
        Some(file),
        Some(&config.authn.file.path),
        Some(&cluster.ca_file),
        Some(&cluster.certificate),
        Some(&cluster.key),
        Some(&cluster.keyring_file),
        config.http.tls.certificate.as_deref(),
        config.http.tls.key.as_deref(),
    ];
    let installed = INSTALLED.map(|name| folder.join(name));
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        let entries = std::fs::read_dir(&folder);
        for entry in entries.with_context(|| format!("cannot read {}", folder.display()))? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            // What `install` and editors leave behind.
            let is_left = name.starts_with('.')
                || name.ends_with('~')
                || [".new", ".old", ".tmp"]
                    .iter()
                    .any(|end| name.ends_with(end));
            let has_place = installed.contains(&path) || definitions.contains(&path);
            if is_left || has_place || known.contains(&Some(path.as_path())) {
                continue;
            }
            match path.is_dir() {
                true => folders.push(path),
                false => found.push(path),
            }
        }
    }
    found.sort();
    Ok(found)
}

fn encoded(path: &Path, room: &mut u64) -> anyhow::Result<String> {
    let shown = path.display();
    let size = path
        .metadata()
        .with_context(|| format!("cannot read {shown}"))?
        .len();
    let Some(left) = room.checked_sub(size) else {
        bail!(
            "{shown}: the files exceed {} MiB in total; remove what the nodes do not need",
            BYTES_MAX >> 20
        );
    };
    *room = left;
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {shown}"))?;
    Ok(BASE64_STANDARD.encode(bytes))
}

fn text(path: &Path) -> anyhow::Result<String> {
    castor_config::source::read_up_to(path, BYTES_MAX)
        .with_context(|| format!("cannot read {}", path.display()))
}

/// The existing files and folders that settings name outside `folder`.
fn elsewhere(settings: &str, folder: &Path) -> Vec<String> {
    let mut found = Vec::new();
    if let Ok(document) = settings.parse::<DocumentMut>() {
        paths(document.as_item(), &mut found);
    }
    found.retain(|path| {
        let is_known = ELSEWHERE.iter().any(|known| path.starts_with(known));
        !is_known && !Path::new(path).starts_with(folder) && Path::new(path).exists()
    });
    found
}

fn paths(item: &Item, found: &mut Vec<String>) {
    match item {
        Item::Value(value) => paths_in(value, found),
        Item::Table(table) => table.iter().for_each(|(_, item)| paths(item, found)),
        Item::ArrayOfTables(tables) => {
            let items = tables.iter().flat_map(Table::iter);
            items.for_each(|(_, item)| paths(item, found));
        }
        Item::None => {}
    }
}

fn paths_in(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Array(all) => all.iter().for_each(|value| paths_in(value, found)),
        Value::InlineTable(table) => table.iter().for_each(|(_, value)| paths_in(value, found)),
        Value::String(text) if text.value().starts_with('/') => found.push(text.value().clone()),
        _ => {}
    }
}

/// Puts what a node gave out into the folder `dir` of its cluster's setup. `planned` is the node's configuration by the plan.
/// What was there before and differs stays beside it, with `.old`. Returns what should be known.
///
/// # Errors
/// When it comes from another cluster, or cannot be read or written.
pub(super) fn take_over(
    common: &Common,
    dir: &Path,
    name: &str,
    planned: &str,
) -> anyhow::Result<Vec<String>> {
    let Common { node, cluster, .. } = common;
    if common.format != FORMAT {
        bail!(
            "this export comes from another release: run `castor setup write` with the same \
             release"
        );
    }
    if cluster != name {
        bail!("{node} belongs to the cluster {cluster:?}, and the plan is for {name:?}");
    }
    let authority = dir.join("authority/ca.pem");
    let known = text(&authority).context("restore this cluster's authority/ folder first")?;
    // The last line of a certificate tells it from others.
    let last = known.lines().rfind(|line| !line.starts_with('-'));
    if !last.is_some_and(|last| common.authority.contains(last)) {
        bail!(
            "{node} has a different CA than {}: use the setup folder of its cluster",
            authority.display()
        );
    }
    let mut notes = Vec::new();
    let mut put = |name: &str, bytes: &[u8]| -> anyhow::Result<()> {
        let path = dir.join(name);
        let before = std::fs::read(&path).ok().filter(|before| before != bytes);
        if let Some(before) = before.filter(|before| before != EMPTY.as_bytes()) {
            files::write(&dir.join(format!("{name}.old")), &before, PRIVATE)?;
            notes.push(format!(
                "copied {name} from {node}; the previous file is {name}.old"
            ));
        }
        files::write(&path, bytes, PRIVATE)
    };
    let (settings, overruled) = beyond(&common.settings, planned)?;
    put(SETTINGS, settings.as_bytes())?;
    put("authority/keyring", common.ring.as_bytes())?;
    put("users.toml", &decoded("users.toml", &common.users)?)?;
    notes.extend(replace(&dir.join("services"), &common.services, node)?);
    notes.extend(replace(&dir.join(FILES), &common.files, node)?);
    notes.extend(overruled.into_iter().map(|key| {
        format!("{key} on {node} differs from the plan; the new archives follow the plan")
    }));
    notes.extend(common.elsewhere.iter().map(|path| {
        format!("{path} is not in the archives: copy it from {node} to each host that needs it")
    }));
    Ok(notes)
}

impl Common {
    /// The exporting node's `factors.voters`.
    pub(super) fn voters(&self) -> Option<VoterSet> {
        let settings: toml::Table = self.settings.parse().ok()?;
        settings
            .get("factors")?
            .get("voters")?
            .as_array()?
            .iter()
            .map(|name| NodeName::parse(name.as_str()?).ok())
            .collect()
    }
}

/// Makes the files in `folder` exactly these.
fn replace(
    folder: &Path,
    wanted: &BTreeMap<String, String>,
    node: &str,
) -> anyhow::Result<Option<String>> {
    let (name, shown) = (
        folder.file_name().unwrap_or_default().to_string_lossy(),
        folder.display(),
    );
    let wanted = wanted.iter().map(|(path, content)| {
        let is_inside = Path::new(path)
            .components()
            .all(|part| matches!(part, std::path::Component::Normal(_)));
        anyhow::ensure!(is_inside, "{path}: not a path in {name}");
        Ok((PathBuf::from(path), decoded(path, content)?))
    });
    let wanted: BTreeMap<PathBuf, Vec<u8>> = wanted.collect::<anyhow::Result<_>>()?;
    let present = present(folder)?;
    if present == wanted {
        return Ok(None);
    }
    let new = folder.with_extension("new");
    let old = folder.with_extension("old");
    for stale in [&new, &old] {
        if stale.exists() {
            std::fs::remove_dir_all(stale)
                .with_context(|| format!("cannot remove {}", stale.display()))?;
        }
    }
    make_folder(&new)?;
    for (path, content) in &wanted {
        let path = new.join(path);
        make_folder(path.parent().unwrap_or(&new))?;
        files::write(&path, content, PRIVATE)?;
    }
    if folder.exists() {
        std::fs::rename(folder, &old).with_context(|| format!("cannot move {shown}"))?;
    }
    std::fs::rename(&new, folder).with_context(|| format!("cannot create {shown}"))?;
    Ok((!present.is_empty())
        .then(|| format!("copied {name}/ from {node}; the previous files are in {name}.old/")))
}

/// The files below `folder`, by their paths in it.
///
/// # Errors
/// When one cannot be read.
pub(super) fn present(folder: &Path) -> anyhow::Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut found = BTreeMap::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        let entries = match std::fs::read_dir(&next) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            entries => entries.with_context(|| format!("cannot read {}", next.display()))?,
        };
        for entry in entries {
            let path = entry?.path();
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            let bytes =
                std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
            found.insert(path.strip_prefix(folder)?.to_owned(), bytes);
        }
    }
    Ok(found)
}

fn decoded(name: &str, content: &str) -> anyhow::Result<Vec<u8>> {
    BASE64_STANDARD
        .decode(content)
        .with_context(|| format!("{name}: not the output of `castor setup export`"))
}

/// The settings of a node without those that the setup writes for each node, and the keys about which the plan, with
/// `planned` for this node, says something else.
fn beyond(settings: &str, planned: &str) -> anyhow::Result<(String, Vec<&'static str>)> {
    let mut settings: DocumentMut = settings.parse()?;
    let planned: DocumentMut = planned.parse()?;
    let value = |document: &DocumentMut, key: &str| {
        let mut item = Some(document.as_item());
        for part in key.split('.') {
            item = item.and_then(|item| item.get(part));
        }
        // Without comments and blanks.
        item.and_then(Item::as_value)
            .map(|value| value.clone().decorated("", "").to_string())
    };
    let overruled = PLANNED
        .into_iter()
        .filter(|key| value(&settings, key) != value(&planned, key));
    let overruled = overruled.collect();
    for key in OWN.into_iter().chain(PLANNED) {
        remove(settings.as_table_mut(), key);
    }
    let text = settings.to_string();
    Ok((format!("{EMPTY}\n{}\n", text.trim()), overruled))
}

/// Removes a key, and the tables that become empty.
fn remove(table: &mut Table, key: &str) {
    let Some((first, rest)) = key.split_once('.') else {
        table.remove(key);
        return;
    };
    let Some(inner) = table.get_mut(first).and_then(Item::as_table_mut) else {
        return;
    };
    remove(inner, rest);
    if inner.is_empty() {
        table.remove(first);
    }
}

/// The configuration of a node with the settings that all have; these count more.
///
/// # Errors
/// When `common` is no TOML.
pub(super) fn merge(own: &str, common: &str) -> anyhow::Result<String> {
    let mut merged: DocumentMut = own.parse()?;
    let mut common: DocumentMut = common.parse().with_context(|| SETTINGS.to_owned())?;
    place_after(common.as_table_mut());
    add(merged.as_table_mut(), common.as_table());
    Ok(merged.to_string())
}

fn add(to: &mut Table, from: &Table) {
    for (key, item) in from {
        if let (Some(to), Some(from)) = (
            to.get_mut(key).and_then(Item::as_table_mut),
            item.as_table(),
        ) {
            add(to, from);
        } else if let Some(key) = from.key(key) {
            to.insert_formatted(key, item.clone());
        }
    }
}

/// Lets tables stand behind all those of another document, in their order.
fn place_after(table: &mut Table) {
    const BEHIND: isize = 10_000;
    table.set_position(table.position().map(|position| position + BEHIND));
    for (_, item) in table.iter_mut() {
        match item {
            Item::Table(table) => place_after(table),
            Item::ArrayOfTables(tables) => tables.iter_mut().for_each(place_after),
            Item::None | Item::Value(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLANNED_TEXT: &str = "# Made by `castor setup write`.\n[node]\nname = \"cas1\"\n\n[http]\nlisten = \"10.0.0.1:8443\"\n\
        public_url = \"https://sso.example.org/cas\"\ntrusted_proxies = [\"10.0.0.10\"]\n\n[factors]\nvoters = [\"cas1\"]\n";

    #[test]
    fn what_an_operator_wrote_goes_to_all_nodes_with_its_comments() {
        let settings = PLANNED_TEXT.replace("listen =", "rest = true\nlisten =")
            + "\n# Our people.\n[[authn.ldap]]\nurls = [\"ldaps://one\"] # the new one\n\n[[authn.ldap]]\nurls = [\"ldaps://two\"]\n";
        let (common, overruled) = beyond(&settings, PLANNED_TEXT).unwrap();
        assert!(overruled.is_empty(), "{overruled:?}");
        for own in ["cas1\"\n", "10.0.0", "public_url", "Made by"] {
            assert!(
                !common.replace("voters = [\"cas1\"]\n", "").contains(own),
                "{own} in {common}"
            );
        }
        let other = PLANNED_TEXT
            .replace("cas1\"\n", "cas4\"\n")
            .replace("10.0.0.1:", "10.0.0.4:");
        let merged = merge(&other, &common).unwrap();
        let expected = settings
            .replace("name = \"cas1\"", "name = \"cas4\"")
            .replace("10.0.0.1:", "10.0.0.4:");
        let read = |text: &str| toml::from_str::<toml::Table>(text).unwrap();
        assert_eq!(read(&merged), read(&expected), "{merged}");
        assert!(
            merged.contains(
                "# Our people.\n[[authn.ldap]]\nurls = [\"ldaps://one\"] # the new one\n"
            ),
            "{merged}"
        );
        assert!(
            merged.find("[factors]") < merged.find("[[authn.ldap]]"),
            "{merged}"
        );
        assert_eq!(merge(&merged, &common).unwrap(), merged);
    }

    #[test]
    fn providers_go_to_all_nodes_and_their_files_elsewhere_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("sp.pem").display().to_string();
        std::fs::write(&key, "").unwrap();
        let settings = format!(
            "{PLANNED_TEXT}\n[[authn.upstream]]\nname = \"a\"\noidc.client_secret_file = \"a.secret\"\n\n\
             [[authn.upstream]]\nname = \"b\"\nsaml = {{ key_files = [\"{key}\"] }}\n\n\
             [[authn.upstream]]\nname = \"c\"\n[authn.upstream.cas]\nurl = \"https://c\"\n"
        );
        let (common, _) = beyond(&settings, PLANNED_TEXT).unwrap();
        let merged = merge(PLANNED_TEXT, &common).unwrap();
        let read = |text: &str| toml::from_str::<toml::Table>(text).unwrap();
        assert_eq!(read(&merged), read(&settings), "{merged}");
        assert_eq!(elsewhere(&settings, Path::new("/etc/castor")), [key]);
    }

    #[test]
    fn the_plan_counts_more_than_a_node_and_says_so() {
        let settings = PLANNED_TEXT.replace("[\"10.0.0.10\"]", "[\"10.0.0.11\"]  # moved");
        let (common, overruled) = beyond(&settings, PLANNED_TEXT).unwrap();
        assert_eq!(overruled, ["http.trusted_proxies"]);
        assert!(!common.contains("10.0.0.11"), "{common}");
    }

    #[test]
    fn files_of_a_node_replace_those_of_the_setup_and_never_lie_outside() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("services");
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(folder.join("gone.json"), "old").unwrap();
        let wanted =
            |path: &str| BTreeMap::from([(path.to_owned(), BASE64_STANDARD.encode("new"))]);
        let note = replace(&folder, &wanted("more/here.json"), "cas1").unwrap();
        assert!(note.unwrap().contains("services.old/"));
        let found = present(&folder).unwrap();
        assert_eq!(
            found,
            BTreeMap::from([(PathBuf::from("more/here.json"), b"new".to_vec())])
        );
        assert!(dir.path().join("services.old/gone.json").exists());
        assert_eq!(
            replace(&folder, &wanted("more/here.json"), "cas1").unwrap(),
            None
        );
        for path in ["../out.json", "/etc/out.json"] {
            assert!(replace(&folder, &wanted(path), "cas1").is_err(), "{path}");
        }
    }

    #[test]
    fn paths_outside_the_folder_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let outside = dir.path().join("saml");
        std::fs::create_dir(&outside).unwrap();
        let settings = format!(
            "[a]\nb = {outside:?}\nc = [\"/etc/castor/x\", \"/no/such\"]\n[[d]]\ne = {{ f = \"/etc/ssl/certs\" }}\n"
        );
        let found = elsewhere(&settings, Path::new("/etc/castor"));
        assert_eq!(found, [outside.display().to_string()]);
    }
}
