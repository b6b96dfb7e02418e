//! `castor join`: writes the files of a node from a join token. It checks everything before it writes the first file.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use castor_config::{DEFAULT_FILE, JOIN_CA, JOIN_KEYRING, TOKEN_FILE_VARIABLE, host_node_name};
use castor_proto::ids::NodeName;
use castor_proto::seal::KeyRing;
use castor_proto::time::WallMs;
use castor_replication::driver::tls::{IdentityPem, NodeIdentity};
use castor_util::clock::Clock;
use castor_util::files::{self, PRIVATE, PUBLIC};
use clap::Args;
use serde_json::json;
use toml_edit::{Array, DocumentMut, Item, value};

use super::format::{JoinToken, TokenIdentity};
use super::{CONFIG_FILE_NAME, generation, read_if_present, read_without_secrets};
use crate::renewal::split_certificates;
use crate::{CommandError, CommandResult, print, print_json};

/// Mode of a secret that root writes for the service, which reads it through its group.
const GROUP_READABLE: u32 = 0o640;

const NAME_VARIABLE: &str = "CASTOR_NODE__NAME";

/// Makes this host a node of the cluster of a join token. It writes the node's certificate and
/// keys, and keeps neither the token nor its CA key.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor join < token && systemctl enable --now castor\n  \
    castor join --trust-only < token\n  castor join --token-file /run/secrets/token --no-config --serve\n\n\
    The command needs no network. Run it again to renew the certificate, or to install a renewed \
    token; a running node reloads the files. Exit codes: 0 done, 1 a file cannot be written, 2 the \
    token is damaged, or does not fit this host's files, and nothing was written. On a host without \
    files, a replaced token is only noticed when the peers refuse the node."
)]
pub(crate) struct JoinArgs {
    /// File with the token, or - for standard input.
    #[arg(long, value_name = "FILE", default_value = "-", env = TOKEN_FILE_VARIABLE)]
    token_file: PathBuf,
    /// Node name. Defaults to node.name in the configuration file, the node of the token, or the
    /// host name.
    #[arg(long, value_name = "NODE", value_parser = NodeName::parse, env = NAME_VARIABLE)]
    name: Option<NodeName>,
    /// Refuses a token of a cluster with another name.
    #[arg(long, value_name = "NAME", env = "CASTOR_CLUSTER__NAME")]
    cluster: Option<String>,
    /// Keeps clusters apart that share a signing token: nodes with different names refuse each other. A node without a name
    /// links with all.
    #[arg(long, value_name = "NAME", env = "CASTOR_INSTALLATION")]
    installation: Option<String>,
    /// Directory for the certificates and keys.
    #[arg(long, value_name = "DIR", default_value = "/etc/castor/pki")]
    dir: PathBuf,
    /// Configuration file. If it does not exist, it is created from the token.
    #[arg(long, value_name = "FILE", default_value = DEFAULT_FILE, env = castor_config::FILE_VARIABLE)]
    config: PathBuf,
    /// Installs only certificates and keys, and no configuration.
    #[arg(long)]
    no_config: bool,
    /// Makes an existing node accept hosts that join with this token. Its own certificate stays.
    #[arg(long, conflicts_with = "serve")]
    trust_only: bool,
    /// Overwrites the files of another cluster or of a later token.
    #[arg(long)]
    force: bool,
    /// Then runs `castor serve` in place of this process, for containers without an init step.
    #[arg(long)]
    serve: bool,
    /// Prints JSON.
    #[arg(long, conflicts_with = "serve")]
    json: bool,
}

/// Why a token cannot be used on this host.
#[derive(Debug, thiserror::Error)]
enum JoinError {
    #[error("the token is for the cluster {of_token}, but cluster.name is {configured}")]
    ClusterNameMismatch {
        of_token: String,
        configured: String,
    },
    #[error(
        "{} has node.name = \"{configured}\", so the node would reject a certificate for {requested}. Change node.name first. If this host is a clone of {configured}, also change its addresses there, and empty its state folder",
        .config.display()
    )]
    NodeNameMismatch {
        config: PathBuf,
        requested: NodeName,
        configured: String,
    },
    #[error(
        "{0} belongs to another cluster, or the token has been replaced. Use the current token, or --force if this is the current token or the host moves to another cluster"
    )]
    ForeignCluster(String),
    #[error("the token has been replaced: {0} is from a later one. Use the current token")]
    Replaced(String),
    #[error("--trust-only needs an existing node, but {0} has no ca.pem")]
    NotANode(String),
}

struct PlannedFile {
    path: PathBuf,
    text: String,
    is_secret: bool,
}

pub(crate) fn run(args: &JoinArgs) -> CommandResult {
    let token = read_without_secrets(&args.token_file)?;
    let planned = plan_files(args, &token, Clock::system().wall_ms());
    let (node, planned) = planned.map_err(|error| CommandError::Usage(format!("{error:#}")))?;
    for file in &planned {
        write_file(file)?;
    }
    if args.json {
        let written: Vec<&Path> = planned.iter().map(|file| file.path.as_path()).collect();
        return print_json(
            &json!({ "cluster": token.cluster, "node": node.as_str(), "written": written }),
        );
    }
    let (cluster, dir) = (&token.cluster, args.dir.display());
    print(&if args.trust_only {
        format!("{node} accepts hosts that join {cluster} with this token\n")
    } else {
        format!("{node} is set up as a node of {cluster}; its certificate and keys are in {dir}\n")
    })?;
    if args.serve {
        Err(exec_serve(args).into())
    } else {
        Ok(())
    }
}

fn plan_files(
    args: &JoinArgs,
    token: &JoinToken,
    now: WallMs,
) -> anyhow::Result<(NodeName, Vec<PlannedFile>)> {
    let config = read_if_present(&args.config)?.map(|text| text.parse::<DocumentMut>());
    let config = config
        .transpose()
        .map_err(|error| anyhow!("{}: {}", args.config.display(), error.message()))?;
    let setting = |section: &str, key: &str| config.as_ref()?.get(section)?.get(key)?.as_str();
    let configured = args.cluster.as_deref().or(setting("cluster", "name"));
    if let Some(configured) = configured.filter(|name| *name != token.cluster) {
        return Err(JoinError::ClusterNameMismatch {
            of_token: token.cluster.clone(),
            configured: configured.to_owned(),
        }
        .into());
    }
    if !args.force {
        check_existing_files(args, token)?;
    }
    let node = choose_name(args, setting("node", "name"), token)?;
    let file = |name: &str, text: String, is_secret| PlannedFile {
        path: args.dir.join(name),
        text,
        is_secret,
    };
    // A running node reloads each file, so it must trust a CA before it presents a certificate from it.
    let mut planned = Vec::new();
    if !token.join_cas.is_empty() {
        planned.push(file(JOIN_CA, token.join_cas.concat(), false));
    }
    planned.extend(
        token
            .join_keyring
            .clone()
            .map(|keys| file(JOIN_KEYRING, keys, true)),
    );
    if args.trust_only {
        return Ok((node, planned));
    }
    let (credential, trusted) = (
        token.credential_for(
            &node,
            args.installation.as_deref().filter(|name| !name.is_empty()),
            now,
        )?,
        token.trusted_cas().concat(),
    );
    let pem = IdentityPem {
        certificate: credential.certificate.as_bytes(),
        key: credential.key.as_bytes(),
        ca: trusted.as_bytes(),
    };
    NodeIdentity::from_pem(&pem, &token.cluster, &node, now)
        .context("the token gives no usable certificate")?;
    // Keep an existing key ring. The node's stored keys descend from it, and could be rejected at
    // the next start with a different ring.
    if args.force || !args.dir.join("keyring").exists() {
        planned.push(file("keyring", token.keyring.clone(), true));
    }
    planned.extend([
        file("ca.pem", trusted, false),
        file("node.key", credential.key, true),
        file("node.pem", credential.certificate, false),
    ]);
    if config.is_none() && !args.no_config {
        planned.push(plan_config(args, token, &node)?);
    }
    if !args.no_config {
        planned.extend(plan_other_files(args, token));
    }
    Ok((node, planned))
}

fn choose_name(
    args: &JoinArgs,
    configured: Option<&str>,
    token: &JoinToken,
) -> anyhow::Result<NodeName> {
    Ok(match (&args.name, configured, &token.identity) {
        (Some(name), Some(configured), _) => {
            check_configured_name(args, name, configured)?;
            name.clone()
        }
        (Some(name), None, _) => name.clone(),
        (None, Some(name), _) => NodeName::parse(name)?,
        (None, None, TokenIdentity::Node { name, .. }) => NodeName::parse(name)?,
        (None, None, TokenIdentity::Signer { .. }) => {
            host_node_name().map_err(|message| anyhow!("--name: {message}"))?
        }
    })
}

/// Fails if the node would start under another name than that of its new certificate.
fn check_configured_name(
    args: &JoinArgs,
    name: &NodeName,
    configured: &str,
) -> Result<(), JoinError> {
    // The server also prefers the environment to its file.
    let is_overridden = std::env::var_os(NAME_VARIABLE).is_some_and(|value| value == name.as_str());
    if name.as_str() == configured || is_overridden || args.no_config || args.trust_only {
        return Ok(());
    }

    Err(JoinError::NodeNameMismatch {
        config: args.config.clone(),
        requested: name.clone(),
        configured: configured.to_owned(),
    })
}

fn check_existing_files(args: &JoinArgs, token: &JoinToken) -> anyhow::Result<()> {
    let dir = args.dir.display().to_string();
    let installed = read_if_present(&args.dir.join(JOIN_KEYRING))?;
    let [installed, offered] =
        [&installed, &token.join_keyring].map(|keys| KeyRing::parse(keys.as_deref()?).ok());
    let trusted = read_if_present(&args.dir.join("ca.pem"))?;
    let error = match (installed, offered, trusted) {
        (_, _, None) if args.trust_only => Some(JoinError::NotANode(dir)),
        (Some(installed), Some(offered), _) if installed.shares_a_key_with(&offered) => {
            (generation(&offered) < generation(&installed)).then_some(JoinError::Replaced(dir))
        }
        (Some(_), ..) => Some(JoinError::ForeignCluster(dir)),
        (None, _, Some(trusted)) => {
            let is_shared = split_certificates(&trusted)
                .iter()
                .any(|ca| token.trusted_cas().contains(ca));
            (!is_shared).then_some(JoinError::ForeignCluster(dir))
        }
        (None, _, None) => None,
    };
    error.map_or(Ok(()), |error| Err(error.into()))
}

/// Adds this host's settings to the configuration in the token.
fn plan_config(args: &JoinArgs, token: &JoinToken, node: &NodeName) -> anyhow::Result<PlannedFile> {
    let mut config: DocumentMut = token
        .files
        .get(CONFIG_FILE_NAME)
        .map_or("", String::as_str)
        .parse()
        .map_err(|_| anyhow!("the configuration in the token is not valid TOML"))?;
    let dir = std::path::absolute(&args.dir)?;
    let path = |name: &str| value(dir.join(name).display().to_string());
    let seeds = (!token.seeds.is_empty()).then(|| value(token.seeds.iter().collect::<Array>()));
    let host_settings = [
        ("node", "name", value(node.as_str())),
        ("cluster", "name", value(&token.cluster)),
        ("cluster", "ca_file", path("ca.pem")),
        ("cluster", "certificate", path("node.pem")),
        ("cluster", "key", path("node.key")),
        ("cluster", "keyring_file", path("keyring")),
    ];
    for (section, key, item) in host_settings
        .into_iter()
        .chain(seeds.map(|seeds| ("cluster", "seeds", seeds)))
    {
        let section = config.entry(section).or_insert_with(toml_edit::table);
        let section = Item::as_table_like_mut(section)
            .context("the configuration in the token is malformed")?;
        section.insert(key, item);
    }
    Ok(PlannedFile {
        path: args.config.clone(),
        text: config.to_string(),
        is_secret: true,
    })
}

fn plan_other_files(args: &JoinArgs, token: &JoinToken) -> Vec<PlannedFile> {
    let others = token
        .files
        .iter()
        .filter(|(name, _)| *name != CONFIG_FILE_NAME);
    let others = others.map(|(name, text)| PlannedFile {
        path: args.config.with_file_name(name),
        text: text.clone(),
        is_secret: true,
    });
    others.filter(|file| !file.path.exists()).collect()
}

fn write_file(file: &PlannedFile) -> anyhow::Result<()> {
    let folder = file
        .path
        .parent()
        .filter(|folder| *folder != Path::new(""))
        .unwrap_or(Path::new("."));
    let group = service_group(folder);
    create_folder(folder, group).with_context(|| format!("cannot create {}", folder.display()))?;
    let mode = match (file.is_secret, group) {
        (false, _) => PUBLIC,
        (true, Some(_)) => GROUP_READABLE,
        (true, None) => PRIVATE,
    };
    files::write_for_group(&file.path, file.text.as_bytes(), mode, group)
}

fn create_folder(folder: &Path, group: Option<u32>) -> std::io::Result<()> {
    let is_missing = |folder: &&Path| *folder != Path::new("") && !folder.exists();
    let missing: Vec<&Path> = folder.ancestors().take_while(is_missing).collect();
    std::fs::create_dir_all(folder)?;
    for folder in missing.into_iter().filter(|_| group.is_some()) {
        std::os::unix::fs::chown(folder, None, group)?;
        std::fs::set_permissions(folder, Permissions::from_mode(0o750))?;
    }
    Ok(())
}

/// When running as root, returns the group through which the service reads its files. The packages
/// set it on the nearest existing directory.
fn service_group(folder: &Path) -> Option<u32> {
    let existing = folder
        .ancestors()
        .find_map(|folder| folder.metadata().ok())?;
    (rustix::process::geteuid().is_root() && existing.gid() != 0).then(|| existing.gid())
}

/// Replaces this process with `castor serve`, so that the token is not in the server's memory.
/// Returns only on failure.
fn exec_serve(args: &JoinArgs) -> anyhow::Error {
    let program = std::env::current_exe().unwrap_or_else(|_| "castor".into());
    let mut serve = std::process::Command::new(program);
    serve.arg("serve").arg("--config").arg(&args.config);
    // Lets `castor doctor` report that the server can read the token.
    serve.env(TOKEN_FILE_VARIABLE, &args.token_file);
    anyhow::Error::from(serve.exec()).context("cannot run `castor serve`")
}
