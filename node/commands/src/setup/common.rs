//! The configuration that all nodes share in addition to the plan: settings, users, service
//! definitions, keys and other files.
//!
//! [`export`] collects it on a running node, and [`apply_export`] copies it into a setup directory.
//! From there it goes into every archive, so that a new or replaced node matches the others.
//! Per-node data, such as addresses and certificates, is excluded.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use toml_edit::{DocumentMut, Item, Table, Value};

use super::create_private_dir;
use castor_config::{self as config, Config, ConfigSources, JOIN_CA, JOIN_KEYRING};
use castor_proto::ids::NodeName;
use castor_proto::voters::VoterSet;
use castor_services::file::list_definitions;
use castor_util::files::{self, PRIVATE};

/// The file in the setup directory with additional settings for all nodes.
pub(super) const COMMON_SETTINGS_FILE: &str = "common.toml";
/// The directory with the files that those settings refer to, laid out like `/etc/castor`.
pub(super) const FILES_DIR: &str = "files";
/// The initial content of the common settings file.
pub(super) const SETTINGS_HEADER: &str = "# Settings that all nodes get beyond the plan, such as [[authn.ldap]].\n\
    # Files that they name lie in files/: files/ldap-password becomes /etc/castor/ldap-password.\n";
const FORMAT: &str = "castor-setup-v1";
/// The limit on the total size of the exported files.
pub(super) const MAX_EXPORT_BYTES: u64 = 128 << 20;
/// Settings that setup generates for each node.
const GENERATED_SETTINGS: [&str; 15] = [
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
/// Files that `install` and `castor join` create for each node. They are not exported among its other
/// files.
const INSTALLED_FILES: [&str; 9] = [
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
/// Settings that come from the plan.
const PLAN_SETTINGS: [&str; 4] = [
    "http.public_url",
    "http.prefix",
    "http.trusted_proxies",
    "ops.allow",
];
/// Directories that exist on every host, so that paths in them need no warning.
const SYSTEM_DIRECTORIES: [&str; 4] = ["/var/log/", "/var/lib/castor", "/run/", "/etc/ssl/"];

/// The output of `castor setup export`. It contains the cluster keys.
#[derive(Serialize, Deserialize)]
pub(super) struct NodeExport {
    format: String,
    cluster: String,
    pub(super) node: String,
    /// The cluster CA, which identifies the matching setup directory.
    #[serde(rename = "authority")]
    ca_pem: String,
    /// The node's configuration.
    settings: String,
    /// The current key ring.
    ring: String,
    /// The CA of the join token, if the node trusts one.
    join_ca: Option<String>,
    /// The join key of that token.
    join_keyring: Option<String>,
    /// The users file. It is base64-encoded, like the files below.
    users: String,
    services: BTreeMap<String, String>,
    files: BTreeMap<String, String>,
    /// Paths in the settings that are outside the configuration directory.
    #[serde(rename = "elsewhere")]
    external_paths: Vec<String>,
}

/// Omits the secrets.
impl std::fmt::Debug for NodeExport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "NodeExport of {} in {}", self.node, self.cluster)
    }
}

/// Exports the shared configuration of the node whose configuration file is `file`.
///
/// # Errors
///
/// Fails if a file is unreadable, or if the files are too large in total.
pub(super) fn export(file: &Path, ring: String) -> anyhow::Result<NodeExport> {
    let sources = ConfigSources {
        file: Some(file.to_owned()),
        ..ConfigSources::default()
    };
    let loaded = config::load(&sources)?;
    let config = &loaded.config;
    let folder = file.parent().unwrap_or(Path::new("/"));
    let mut budget = MAX_EXPORT_BYTES;
    let mut encode = |path: &Path| read_base64(path, &mut budget);
    let services = &config.services.folder;
    let relative = |path: &Path, folder: &Path| {
        let path = path.strip_prefix(folder).unwrap_or(path);
        path.display().to_string()
    };
    let definition_paths = list_definitions(services)?;
    let service_files = definition_paths.iter().cloned();
    let service_files = service_files.map(|path| Ok((relative(&path, services), encode(&path)?)));
    let service_files: BTreeMap<String, String> = service_files.collect::<anyhow::Result<_>>()?;
    let extra_files = list_extra_files(folder, file, config, &definition_paths)?.into_iter();
    let extra_files = extra_files.map(|path| Ok((relative(&path, folder), encode(&path)?)));
    let extra_files: BTreeMap<String, String> = extra_files.collect::<anyhow::Result<_>>()?;
    let settings = read_text(file)?;
    Ok(NodeExport {
        format: FORMAT.to_owned(),
        cluster: config.cluster.name.to_string(),
        node: config
            .node
            .name
            .as_ref()
            .map_or_else(String::new, ToString::to_string),
        ca_pem: read_text(&config.cluster.ca_file)?,
        external_paths: find_external_paths(&settings, folder),
        settings,
        ring,
        join_ca: read_optional(&config.cluster.join_ca_file())?,
        join_keyring: read_optional(&config.cluster.join_keyring_file())?,
        users: encode(&config.authn.file.path)?,
        services: service_files,
        files: extra_files,
    })
}

/// Lists the files in the configuration directory that are neither per-node nor exported
/// separately.
fn list_extra_files(
    folder: &Path,
    file: &Path,
    config: &Config,
    definitions: &[PathBuf],
) -> anyhow::Result<Vec<PathBuf>> {
    let cluster = &config.cluster;
    let configured = [
        Some(file),
        Some(&config.authn.file.path),
        Some(&cluster.ca_file),
        Some(&cluster.certificate),
        Some(&cluster.key),
        Some(&cluster.keyring_file),
        config.http.tls.certificate.as_deref(),
        config.http.tls.key.as_deref(),
    ];
    let installed = INSTALLED_FILES.map(|name| folder.join(name));
    let mut paths = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        let entries = std::fs::read_dir(&folder);
        for entry in entries.with_context(|| format!("cannot read {}", folder.display()))? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            // Temporary and backup files of `install` and of editors.
            let is_leftover = name.starts_with('.')
                || name.ends_with('~')
                || [".new", ".old", ".tmp"]
                    .iter()
                    .any(|suffix| name.ends_with(suffix));
            let is_handled = installed.contains(&path) || definitions.contains(&path);
            if is_leftover || is_handled || configured.contains(&Some(path.as_path())) {
                continue;
            }
            if path.is_dir() {
                folders.push(path)
            } else {
                paths.push(path)
            }
        }
    }
    paths.sort();
    Ok(paths)
}

fn read_base64(path: &Path, budget: &mut u64) -> anyhow::Result<String> {
    let display = path.display();
    let size = path
        .metadata()
        .with_context(|| format!("cannot read {display}"))?
        .len();
    let Some(remaining) = budget.checked_sub(size) else {
        bail!(
            "{display}: the files exceed {} MiB in total; remove what the nodes do not need",
            MAX_EXPORT_BYTES >> 20
        );
    };
    *budget = remaining;
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {display}"))?;
    Ok(BASE64_STANDARD.encode(bytes))
}

fn read_text(path: &Path) -> anyhow::Result<String> {
    castor_config::source::read_up_to(path, MAX_EXPORT_BYTES)
        .with_context(|| format!("cannot read {}", path.display()))
}

fn read_optional(path: &Path) -> anyhow::Result<Option<String>> {
    path.exists().then(|| read_text(path)).transpose()
}

/// Returns the existing paths outside `folder` that the settings refer to.
fn find_external_paths(settings: &str, folder: &Path) -> Vec<String> {
    let mut external = Vec::new();
    if let Ok(document) = settings.parse::<DocumentMut>() {
        collect_item_paths(document.as_item(), &mut external);
    }
    external.retain(|path| {
        let is_system = SYSTEM_DIRECTORIES
            .iter()
            .any(|prefix| path.starts_with(prefix));
        !is_system && !Path::new(path).starts_with(folder) && Path::new(path).exists()
    });
    external
}

fn collect_item_paths(item: &Item, out: &mut Vec<String>) {
    match item {
        Item::Value(value) => collect_value_paths(value, out),
        Item::Table(table) => table
            .iter()
            .for_each(|(_, item)| collect_item_paths(item, out)),
        Item::ArrayOfTables(tables) => {
            let items = tables.iter().flat_map(Table::iter);
            items.for_each(|(_, item)| collect_item_paths(item, out));
        }
        Item::None => {}
    }
}

fn collect_value_paths(value: &Value, out: &mut Vec<String>) {
    match value {
        Value::Array(items) => items
            .iter()
            .for_each(|value| collect_value_paths(value, out)),
        Value::InlineTable(table) => table
            .iter()
            .for_each(|(_, value)| collect_value_paths(value, out)),
        Value::String(text) if text.value().starts_with('/') => out.push(text.value().clone()),
        _ => {}
    }
}

/// Copies an export into the setup directory `dir`, and returns notes for the operator. `planned`
/// is the exporting node's configuration according to the plan. Replaced files are kept with the
/// suffix `.old`.
///
/// # Errors
///
/// Fails if the export is from another cluster, or on an I/O error.
pub(super) fn apply_export(
    export: &NodeExport,
    dir: &Path,
    name: &str,
    planned: &str,
) -> anyhow::Result<Vec<String>> {
    let NodeExport { node, cluster, .. } = export;
    if export.format != FORMAT {
        bail!(
            "this export comes from another release: run `castor setup write` with the same \
             release"
        );
    }
    if cluster != name {
        bail!("{node} belongs to the cluster {cluster:?}, and the plan is for {name:?}");
    }
    let ca_path = dir.join("authority/ca.pem");
    let ca_pem = read_text(&ca_path).context("restore this cluster's authority/ folder first")?;
    // The last base64 line is enough to identify a certificate.
    let last = ca_pem.lines().rfind(|line| !line.starts_with('-'));
    if !last.is_some_and(|last| export.ca_pem.contains(last)) {
        bail!(
            "{node} has a different CA than {}: use the setup folder of its cluster",
            ca_path.display()
        );
    }
    let mut notes = Vec::new();
    let mut put = |name: &str, bytes: &[u8]| -> anyhow::Result<()> {
        let path = dir.join(name);
        let previous = std::fs::read(&path)
            .ok()
            .filter(|previous| previous != bytes);
        if let Some(previous) = previous.filter(|previous| previous != SETTINGS_HEADER.as_bytes()) {
            files::write(&dir.join(format!("{name}.old")), &previous, PRIVATE)?;
            notes.push(format!(
                "copied {name} from {node}; the previous file is {name}.old"
            ));
        }
        files::write(&path, bytes, PRIVATE)
    };
    let (settings, overridden) = extract_common_settings(&export.settings, planned)?;
    put(COMMON_SETTINGS_FILE, settings.as_bytes())?;
    put("authority/keyring", export.ring.as_bytes())?;
    for (name, text) in [
        (JOIN_CA, &export.join_ca),
        (JOIN_KEYRING, &export.join_keyring),
    ] {
        if let Some(text) = text {
            put(&format!("authority/{name}"), text.as_bytes())?;
        }
    }
    put("users.toml", &decode_base64("users.toml", &export.users)?)?;
    notes.extend(sync_directory(
        &dir.join("services"),
        &export.services,
        node,
    )?);
    notes.extend(sync_directory(&dir.join(FILES_DIR), &export.files, node)?);
    notes.extend(overridden.into_iter().map(|key| {
        format!("{key} on {node} differs from the plan; the new archives follow the plan")
    }));
    notes.extend(export.external_paths.iter().map(|path| {
        format!("{path} is not in the archives: copy it from {node} to each host that needs it")
    }));
    Ok(notes)
}

impl NodeExport {
    /// Returns the exporting node's `factors.voters`.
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

/// Replaces the files in `folder` with exactly `contents`.
fn sync_directory(
    folder: &Path,
    contents: &BTreeMap<String, String>,
    node: &str,
) -> anyhow::Result<Option<String>> {
    let (name, display) = (
        folder.file_name().unwrap_or_default().to_string_lossy(),
        folder.display(),
    );
    let contents = contents.iter().map(|(path, content)| {
        let is_inside = Path::new(path)
            .components()
            .all(|part| matches!(part, std::path::Component::Normal(_)));
        anyhow::ensure!(is_inside, "{path}: not a path in {name}");
        Ok((PathBuf::from(path), decode_base64(path, content)?))
    });
    let contents: BTreeMap<PathBuf, Vec<u8>> = contents.collect::<anyhow::Result<_>>()?;
    let existing = read_tree(folder)?;
    if existing == contents {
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
    create_private_dir(&new)?;
    for (path, content) in &contents {
        let path = new.join(path);
        create_private_dir(path.parent().unwrap_or(&new))?;
        files::write(&path, content, PRIVATE)?;
    }
    if folder.exists() {
        std::fs::rename(folder, &old).with_context(|| format!("cannot move {display}"))?;
    }
    files::rename(&new, folder).with_context(|| format!("cannot create {display}"))?;
    Ok((!existing.is_empty())
        .then(|| format!("copied {name}/ from {node}; the previous files are in {name}.old/")))
}

/// Reads all files under `folder`, keyed by relative path. A missing directory is treated as empty.
pub(super) fn read_tree(folder: &Path) -> anyhow::Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut tree = BTreeMap::new();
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
            tree.insert(path.strip_prefix(folder)?.to_owned(), bytes);
        }
    }
    Ok(tree)
}

fn decode_base64(name: &str, content: &str) -> anyhow::Result<Vec<u8>> {
    BASE64_STANDARD
        .decode(content)
        .with_context(|| format!("{name}: not the output of `castor setup export`"))
}

/// Removes the settings that setup generates from a node's configuration. Also returns the plan
/// settings that differ from `planned`.
fn extract_common_settings(
    settings: &str,
    planned: &str,
) -> anyhow::Result<(String, Vec<&'static str>)> {
    let mut settings: DocumentMut = settings.parse()?;
    let planned: DocumentMut = planned.parse()?;
    let value = |document: &DocumentMut, key: &str| {
        let mut item = Some(document.as_item());
        for part in key.split('.') {
            item = item.and_then(|item| item.get(part));
        }
        // Strip comments and whitespace.
        item.and_then(Item::as_value)
            .map(|value| value.clone().decorated("", "").to_string())
    };
    // If the plan does not decide about the journal, a new node must match the running ones.
    let snapshot = Some("tickets.snapshot").filter(|key| value(&planned, key).is_some());
    let plan_settings = PLAN_SETTINGS.into_iter().chain(snapshot);
    let overridden = plan_settings
        .clone()
        .filter(|key| value(&settings, key) != value(&planned, key));
    let overridden = overridden.collect();
    for key in GENERATED_SETTINGS.into_iter().chain(plan_settings) {
        remove_key(settings.as_table_mut(), key);
    }
    let text = settings.to_string();
    Ok((format!("{SETTINGS_HEADER}\n{}\n", text.trim()), overridden))
}

/// Removes a key, and the tables that become empty.
fn remove_key(table: &mut Table, key: &str) {
    let Some((first, rest)) = key.split_once('.') else {
        table.remove(key);
        return;
    };
    let Some(inner) = table.get_mut(first).and_then(Item::as_table_mut) else {
        return;
    };
    remove_key(inner, rest);
    if inner.is_empty() {
        table.remove(first);
    }
}

/// Merges the common settings into a node's generated configuration. The common ones take
/// precedence.
///
/// # Errors
///
/// Fails if `common` is not valid TOML.
pub(super) fn merge(generated: &str, common: &str) -> anyhow::Result<String> {
    let mut merged: DocumentMut = generated.parse()?;
    let mut common: DocumentMut = common
        .parse()
        .with_context(|| COMMON_SETTINGS_FILE.to_owned())?;
    move_to_end(common.as_table_mut());
    merge_tables(merged.as_table_mut(), common.as_table());
    Ok(merged.to_string())
}

fn merge_tables(to: &mut Table, from: &Table) {
    for (key, item) in from {
        if let (Some(to), Some(from)) = (
            to.get_mut(key).and_then(Item::as_table_mut),
            item.as_table(),
        ) {
            merge_tables(to, from);
        } else if let Some(key) = from.key(key) {
            to.insert_formatted(key, item.clone());
        }
    }
}

/// Shifts the positions of all tables, so that after a merge they follow those of the other
/// document.
fn move_to_end(table: &mut Table) {
    const POSITION_OFFSET: isize = 10_000;
    table.set_position(table.position().map(|position| position + POSITION_OFFSET));
    for (_, item) in table.iter_mut() {
        match item {
            Item::Table(table) => move_to_end(table),
            Item::ArrayOfTables(tables) => tables.iter_mut().for_each(move_to_end),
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
    fn operator_settings_and_comments_reach_all_nodes() {
        let settings = PLANNED_TEXT.replace("listen =", "rest = true\nlisten =")
            + "\n# Our people.\n[[authn.ldap]]\nurls = [\"ldaps://one\"] # the new one\n\n[[authn.ldap]]\nurls = [\"ldaps://two\"]\n";
        let (common, overridden) = extract_common_settings(&settings, PLANNED_TEXT).unwrap();
        assert!(overridden.is_empty(), "{overridden:?}");
        for per_node in ["cas1\"\n", "10.0.0", "public_url", "Made by"] {
            assert!(
                !common
                    .replace("voters = [\"cas1\"]\n", "")
                    .contains(per_node),
                "{per_node} in {common}"
            );
        }
        let other = PLANNED_TEXT
            .replace("cas1\"\n", "cas4\"\n")
            .replace("10.0.0.1:", "10.0.0.4:");
        let merged = merge(&other, &common).unwrap();
        let expected = settings
            .replace("name = \"cas1\"", "name = \"cas4\"")
            .replace("10.0.0.1:", "10.0.0.4:");
        let parse = |text: &str| toml::from_str::<toml::Table>(text).unwrap();
        assert_eq!(parse(&merged), parse(&expected), "{merged}");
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
    fn idp_tables_are_shared_and_external_files_reported() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("sp.pem").display().to_string();
        std::fs::write(&key, "").unwrap();
        let settings = format!(
            "{PLANNED_TEXT}\n[[authn.upstream]]\nname = \"a\"\noidc.client_secret_file = \"a.secret\"\n\n\
             [[authn.upstream]]\nname = \"b\"\nsaml = {{ key_files = [\"{key}\"] }}\n\n\
             [[authn.upstream]]\nname = \"c\"\n[authn.upstream.cas]\nurl = \"https://c\"\n"
        );
        let (common, _) = extract_common_settings(&settings, PLANNED_TEXT).unwrap();
        let merged = merge(PLANNED_TEXT, &common).unwrap();
        let parse = |text: &str| toml::from_str::<toml::Table>(text).unwrap();
        assert_eq!(parse(&merged), parse(&settings), "{merged}");
        assert_eq!(
            find_external_paths(&settings, Path::new("/etc/castor")),
            [key]
        );
    }

    #[test]
    fn plan_overrides_exported_settings() {
        let settings = PLANNED_TEXT.replace("[\"10.0.0.10\"]", "[\"10.0.0.11\"]  # moved");
        let (common, overridden) = extract_common_settings(&settings, PLANNED_TEXT).unwrap();
        assert_eq!(overridden, ["http.trusted_proxies"]);
        assert!(!common.contains("10.0.0.11"), "{common}");
    }

    #[test]
    fn exported_journal_setting_stays_unless_plan_has_one() {
        let with = |mode: &str| format!("{PLANNED_TEXT}[tickets]\nsnapshot = \"{mode}\"\n");
        for (planned, is_kept, reported) in [
            (PLANNED_TEXT.to_owned(), true, &[][..]),
            (with("journal"), false, &[]),
            (with("off"), false, &["tickets.snapshot"]),
        ] {
            let (common, overridden) = extract_common_settings(&with("journal"), &planned).unwrap();
            assert_eq!(common.contains("snapshot"), is_kept, "{planned}");
            assert_eq!(overridden, reported);
        }
    }

    #[test]
    fn exported_files_replace_directory_without_path_traversal() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("services");
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(folder.join("gone.json"), "old").unwrap();
        let contents =
            |path: &str| BTreeMap::from([(path.to_owned(), BASE64_STANDARD.encode("new"))]);
        let note = sync_directory(&folder, &contents("more/here.json"), "cas1").unwrap();
        assert!(note.unwrap().contains("services.old/"));
        let tree = read_tree(&folder).unwrap();
        assert_eq!(
            tree,
            BTreeMap::from([(PathBuf::from("more/here.json"), b"new".to_vec())])
        );
        assert!(dir.path().join("services.old/gone.json").exists());
        assert_eq!(
            sync_directory(&folder, &contents("more/here.json"), "cas1").unwrap(),
            None
        );
        for path in ["../out.json", "/etc/out.json"] {
            assert!(
                sync_directory(&folder, &contents(path), "cas1").is_err(),
                "{path}"
            );
        }
    }

    #[test]
    fn external_paths_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let outside = dir.path().join("saml");
        std::fs::create_dir(&outside).unwrap();
        let settings = format!(
            "[a]\nb = {outside:?}\nc = [\"/etc/castor/x\", \"/no/such\"]\n[[d]]\ne = {{ f = \"/etc/ssl/certs\" }}\n"
        );
        let external = find_external_paths(&settings, Path::new("/etc/castor"));
        assert_eq!(external, [outside.display().to_string()]);
    }
}
