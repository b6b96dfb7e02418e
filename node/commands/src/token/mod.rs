//! `castor token new|update|renew` and `castor join`: join tokens, which turn a host into a node
//! with one line of text.
//!
//! A token contains a CA with its private key, and a join key. `castor join` signs the host's
//! certificate with the CA and does not keep the CA key. The join key decrypts the cluster's
//! current key ring, so a token survives key rotation. None of this needs a network or a running
//! node.

mod format;
mod join;
mod secrets;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use castor_config::source::read_bounded;
use castor_config::types::HostPort;
use castor_config::value::SettingValue as _;
use castor_config::{JOIN_CA, JOIN_KEYRING};
use castor_proto::ids::NodeName;
use castor_proto::seal::{KeyLineage, KeyRing, KeyRole};
use castor_proto::time::WallMs;
use castor_replication::driver::pki::CertificateAuthority;
use castor_util::clock::{Clock, Rng};
use castor_util::files::{self, PRIVATE, PUBLIC};
use clap::{Args, Subcommand};
use zeroize::Zeroizing;

use super::pki::{ca_cluster_name, read_ca};
use super::renewal::split_certificates;
use super::setup::secrets::{CA_VALIDITY_DAYS, NODE_VALIDITY_DAYS, generate_keyring};
use super::{CommandError, CommandResult, print, print_stderr};
use format::{JoinToken, PemCredential, TokenIdentity};
pub(super) use join::{JoinArgs, run as join};

const CONFIG_FILE_NAME: &str = "castor.toml";
const MAX_FILES_BYTES: usize = 1 << 20;
/// Allows for the overhead of JSON and base64.
const MAX_TOKEN_BYTES: u64 = 4 << 20;

/// Creates and replaces the join token, with which `castor join` makes a host a node.
#[derive(Debug, Args)]
pub(super) struct TokenArgs {
    #[command(subcommand)]
    command: TokenCommand,
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Prints a join token for a new cluster, for an existing cluster, or for one node.
    #[command(after_help = "Examples:\n  castor token new > token\n  \
        castor token new --dir cluster/authority --seed 10.0.0.1:8445 --files common > token\n  \
        castor token new --node cas4 --token-file token > cas4.token\n\n\
        Without --node, the token contains a CA key: anyone who has it can add nodes and forge \
        sessions. With --dir, run `castor join --trust-only` on each existing node before the \
        first host joins.")]
    New(NewTokenArgs),
    /// Prints the same token with other files or seeds. Its keys stay, so the nodes need no change.
    #[command(
        after_help = "Example:\n  castor token update --files common --seed 10.0.0.2:8445 < token > next && mv next token\n\n\
        Run it whenever the users file, the settings, the voters or the seeds change. Hosts that have already joined keep their \
        files, and the old token still works."
    )]
    Update(UpdateTokenArgs),
    /// Prints the next of the three tokens that replace a token without logging anybody out.
    #[command(
        after_help = "Example:\n  castor token renew --token-file token > token.1\n\n\
        Give each token to all nodes before you create the next one. The first adds a new CA and \
        join key, the second signs with the new CA, and the third removes the old ones."
    )]
    Renew {
        /// File with the current token, or - for standard input.
        #[arg(long, value_name = "FILE", default_value = "-")]
        token_file: PathBuf,
    },
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("existing"))]
struct NewTokenArgs {
    /// Name of the new cluster, as in cluster.name.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "castor",
        conflicts_with = "existing"
    )]
    cluster: String,
    /// Directory with ca.pem and keyring of an existing cluster. The token's CA certificate and
    /// join key are stored there. With --node, it must also have ca.key.
    #[arg(long, value_name = "DIR", group = "existing")]
    dir: Option<PathBuf>,
    /// File with the token of an existing cluster, or - for standard input. Requires --node.
    #[arg(long, value_name = "FILE", group = "existing", requires = "node")]
    token_file: Option<PathBuf>,
    /// Creates a token for this node alone. It contains the node's certificate, and no CA key.
    #[arg(long, value_name = "NODE", value_parser = NodeName::parse, requires = "existing")]
    node: Option<NodeName>,
    /// Address of a node, for cluster.seeds of joining hosts. Can be repeated.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_seed)]
    seed: Vec<String>,
    /// Directory with castor.toml, users.toml and other text files, 1 MiB in all. `castor join`
    /// installs those that the host does not have.
    #[arg(long, value_name = "DIR")]
    files: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("changes").required(true).multiple(true))]
struct UpdateTokenArgs {
    /// File with the current token, or - for standard input.
    #[arg(long, value_name = "FILE", default_value = "-")]
    token_file: PathBuf,
    /// Replaces all seeds. Can be repeated.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_seed, group = "changes")]
    seed: Vec<String>,
    /// Replaces all files with those in this directory.
    #[arg(long, value_name = "DIR", group = "changes")]
    files: Option<PathBuf>,
    /// Takes the cluster's CA certificates from ca.pem in this directory, in each round of their replacement.
    #[arg(long, value_name = "DIR", group = "changes")]
    dir: Option<PathBuf>,
}

fn parse_seed(text: &str) -> anyhow::Result<String> {
    let seed = HostPort::from_toml(&text.into(), Path::new(""));
    seed.map(|seed| seed.to_string())
        .map_err(|_| anyhow!("expected {}", HostPort::EXPECTED))
}

pub(super) fn run(args: &TokenArgs) -> CommandResult {
    let (now, rng) = (Clock::system().wall_ms(), Rng::system());
    let token = match &args.command {
        TokenCommand::New(args) => create(args, now, &rng)?,
        TokenCommand::Update(args) => update(args)?,
        TokenCommand::Renew { token_file } => {
            let (token, next_step) = renew(read_without_secrets(token_file)?, now, &rng)?;
            print_stderr(next_step);
            token
        }
    };
    print(&token.format().map_err(anyhow::Error::from)?)
}

fn create(args: &NewTokenArgs, now: WallMs, rng: &Rng) -> Result<JoinToken, CommandError> {
    let files = read_files_option(args.files.as_deref())?;
    if let (Some(dir), Some(files)) = (&args.dir, &files) {
        // Check before the token is recorded in the directory.
        let (_, cas, _) = read_cluster(dir)?;
        secrets::check_files(files, &cas)?;
    }
    let token = match (&args.dir, &args.token_file, &args.node) {
        (Some(dir), _, Some(node)) => create_for_node(dir, node, now)?,
        (Some(dir), _, None) => create_for_existing(dir, now, rng)?,
        (None, Some(file), Some(node)) => {
            let token = read_token(file)?;
            let (name, credential) = (node.to_string(), token.credential_for(node, None, now)?);
            JoinToken {
                identity: TokenIdentity::Node { name, credential },
                ..token
            }
        }
        (None, ..) => {
            let token = create_signing(&args.cluster, &generate_keyring(now, rng)?, now, rng);
            token.map_err(CommandError::usage)?
        }
    };
    set_contents(token, &args.seed, files)
}

fn update(args: &UpdateTokenArgs) -> Result<JoinToken, CommandError> {
    let mut token = read_without_secrets(&args.token_file)?;
    if let Some(dir) = &args.dir {
        let (cluster, cas, _) = read_cluster(dir)?;
        if cluster != token.cluster {
            return Err(CommandError::Usage(format!(
                "{} is of the cluster {cluster}, and the token is for {}",
                dir.display(),
                token.cluster
            )));
        }
        token.cluster_cas = cas;
    }
    set_contents(token, &args.seed, read_files_option(args.files.as_deref())?)
}

fn read_files_option(dir: Option<&Path>) -> Result<Option<BTreeMap<String, String>>, CommandError> {
    dir.map(read_files)
        .transpose()
        .map_err(|error| CommandError::Usage(format!("{error:#}")))
}

impl From<secrets::SecretFileError> for CommandError {
    fn from(error: secrets::SecretFileError) -> Self {
        Self::Usage(error.to_string())
    }
}

fn set_contents(
    mut token: JoinToken,
    seeds: &[String],
    files: Option<BTreeMap<String, String>>,
) -> Result<JoinToken, CommandError> {
    if !seeds.is_empty() {
        token.seeds = seeds.to_vec();
    }
    token.files = files.unwrap_or(token.files);
    secrets::check_files(&token.files, &token.trusted_cas())?;
    Ok(token)
}

fn create_signing(
    cluster: &str,
    keyring: &str,
    now: WallMs,
    rng: &Rng,
) -> anyhow::Result<JoinToken> {
    let ca = create_ca(cluster, now)?;
    Ok(JoinToken {
        cluster: cluster.to_owned(),
        seeds: Vec::new(),
        cluster_cas: Vec::new(),
        join_cas: split_certificates(&ca.certificate),
        keyring: keyring.to_owned(),
        join_keyring: Some(generate_keyring(now, rng)?.to_string()),
        files: BTreeMap::new(),
        identity: TokenIdentity::Signer { ca, next: None },
    })
}

fn create_ca(cluster: &str, now: WallMs) -> anyhow::Result<PemCredential> {
    let ca = CertificateAuthority::create(cluster, now, CA_VALIDITY_DAYS)?;
    Ok(PemCredential {
        certificate: ca.certificate_pem().to_owned(),
        key: ca.key_pem().to_owned(),
    })
}

/// Creates a token for an existing cluster. It gets a CA of its own, because the cluster CA allows
/// no intermediates and `ca.key` must not be copied into the token.
fn create_for_existing(dir: &Path, now: WallMs, rng: &Rng) -> anyhow::Result<JoinToken> {
    let (cluster, cluster_cas, keyring) = read_cluster(dir)?;
    if dir.join(JOIN_KEYRING).exists() {
        return Err(anyhow!(
            "this cluster already has a token; `castor token update` changes its files, and `castor token renew` replaces it. If it was never used, remove {} and {JOIN_CA}",
            dir.join(JOIN_KEYRING).display()
        ));
    }
    let token = JoinToken {
        cluster_cas,
        ..create_signing(&cluster, &keyring, now, rng)?
    };
    let join_keyring = token.join_keyring.as_deref().unwrap_or_default();
    files::write(
        &dir.join(JOIN_CA),
        token.join_cas.concat().as_bytes(),
        PUBLIC,
    )?;
    files::write(&dir.join(JOIN_KEYRING), join_keyring.as_bytes(), PRIVATE)?;
    print_stderr("run `castor join --trust-only` with this token on each existing node");
    Ok(token)
}

fn create_for_node(dir: &Path, node: &NodeName, now: WallMs) -> anyhow::Result<JoinToken> {
    let (cluster, cluster_cas, keyring) = read_cluster(dir)?;
    let credential = read_ca(dir)?
        .issue_joined(node, None, now, NODE_VALIDITY_DAYS)?
        .into();
    let join_keyring = read_if_present(&dir.join(JOIN_KEYRING))?;
    if join_keyring.is_none() {
        print_stderr(&format!(
            "this cluster has no join key, so the token works only while the nodes have a key of {}; `castor keys export` prints \
             the current keys",
            dir.join("keyring").display()
        ));
    }
    Ok(JoinToken {
        cluster,
        seeds: Vec::new(),
        cluster_cas,
        join_cas: split_certificates(&read_if_present(&dir.join(JOIN_CA))?.unwrap_or_default()),
        keyring,
        join_keyring,
        files: BTreeMap::new(),
        identity: TokenIdentity::Node {
            name: node.to_string(),
            credential,
        },
    })
}

/// Reads the cluster name, CA certificates and key ring from `dir`.
fn read_cluster(dir: &Path) -> anyhow::Result<(String, Vec<String>, String)> {
    let read = |name: &str| {
        let path = dir.join(name);
        read_bounded(&path).with_context(|| format!("cannot read {}", path.display()))
    };
    let (cas, keyring) = (read("ca.pem")?, read("keyring")?);
    let cluster = ca_cluster_name(&cas).context("ca.pem is not the CA of a cluster")?;
    KeyRing::parse(&keyring).context("keyring")?;
    Ok((cluster, split_certificates(&cas), keyring))
}

/// Performs the next step of replacing a token. Nodes at adjacent steps trust each other.
fn renew(
    mut token: JoinToken,
    now: WallMs,
    rng: &Rng,
) -> anyhow::Result<(JoinToken, &'static str)> {
    let (ca, next) = match token.identity {
        TokenIdentity::Signer { ca, next } => (ca, next),
        TokenIdentity::Node { name, .. } => {
            return Err(format::JoinTokenError::ForOneNode(name).into());
        }
    };
    let join_keyring = token
        .join_keyring
        .as_deref()
        .context("the token has no join key")?;
    let mut lineage = KeyLineage::parse(&token.keyring);
    lineage
        .former_keys
        .insert(KeyRing::parse(&token.keyring)?.current().id());
    let (ca, next, round, next_step) = match next {
        None if token.join_cas.len() == 1 => {
            let next = create_ca(&token.cluster, now)?;
            token.join_cas.extend(split_certificates(&next.certificate));
            token.join_keyring = Some(add_key(join_keyring, now, rng)?);
            token.keyring = add_next_key(&token.keyring, now, rng)?;
            (
                ca,
                Some(next),
                1,
                "step 1 of 3: this token adds a new CA and new keys. Give it to all nodes, then renew it",
            )
        }
        Some(next) => (
            next,
            None,
            2,
            "step 2 of 3: this token signs with the new CA. Give it to all nodes, then renew it",
        ),
        None => {
            token.join_cas = split_certificates(&ca.certificate);
            token.join_keyring = Some(keep_newest_key(join_keyring)?);
            token.keyring = keep_newest_key(&token.keyring)?;
            (
                ca,
                None,
                KeyLineage::LAST_ROUND,
                "step 3 of 3: give this token to all nodes. They then rotate the key ring. If the old token was stolen, also remove the \
                 older keys, because it contains one of them",
            )
        }
    };
    token.identity = TokenIdentity::Signer { ca, next };
    token.keyring = set_lineage(&token.keyring, &lineage)?;
    let round = KeyLineage {
        token_round: Some((round, now)),
        ..KeyLineage::default()
    };
    token.join_keyring = token
        .join_keyring
        .map(|keys| set_lineage(&keys, &round))
        .transpose()?;
    Ok((token, next_step))
}

fn set_lineage(keyring: &str, lineage: &KeyLineage) -> anyhow::Result<String> {
    Ok(format!("{}{lineage}", *KeyRing::parse(keyring)?.format()))
}

/// Returns the key ring with a new current key, and the old one as the previous key.
fn add_key(keyring: &str, now: WallMs, rng: &Rng) -> anyhow::Result<String> {
    let old = KeyRing::parse(keyring)?.current().key().clone();
    let new = KeyRing::parse(&generate_keyring(now.max(old.created() + 1), rng)?)?;
    Ok(KeyRing::new(Some(old), new.current().key().clone(), None)?
        .format()
        .to_string())
}

/// Returns the key ring with a new key that is not used for encryption yet. Otherwise the first
/// node to receive it would use it before its peers have it.
fn add_next_key(keyring: &str, now: WallMs, rng: &Rng) -> anyhow::Result<String> {
    let current = KeyRing::parse(keyring)?.current().key().clone();
    let next = KeyRing::parse(&add_key(keyring, now, rng)?)?
        .current()
        .key()
        .clone();
    Ok(KeyRing::new(None, current, Some(next))?
        .format()
        .to_string())
}

fn keep_newest_key(keyring: &str) -> anyhow::Result<String> {
    let ring = KeyRing::parse(keyring)?;
    let current = ring
        .role(KeyRole::Next)
        .unwrap_or(ring.current())
        .key()
        .clone();
    Ok(KeyRing::new(None, current, None)?.format().to_string())
}

/// Returns a sort key that orders join key rings by replacement step.
fn generation(join_keys: &KeyRing) -> (WallMs, bool) {
    (
        join_keys.current().key().created(),
        join_keys.role(KeyRole::Previous).is_none(),
    )
}

fn read_token(file: &Path) -> Result<JoinToken, CommandError> {
    let bytes = if file != Path::new("-") {
        files::read_whole(file, MAX_TOKEN_BYTES)
            .with_context(|| format!("cannot read {}", file.display()))?
    } else if std::io::stdin().is_terminal() {
        return Err(CommandError::Usage(
            "pass the token on standard input, or name its file with --token-file".to_owned(),
        ));
    } else {
        files::read_stream(std::io::stdin().lock(), MAX_TOKEN_BYTES)
            .context("cannot read the token")?
    };
    let text = castor_util::text::decode(&Zeroizing::new(bytes)).unwrap_or_default();
    JoinToken::parse(&Zeroizing::new(text)).map_err(CommandError::usage)
}

fn read_without_secrets(file: &Path) -> Result<JoinToken, CommandError> {
    let mut token = read_token(file)?;
    for name in secrets::remove_secret_files(&mut token) {
        print_stderr(&format!(
            "the token's file {name} is left out, because it contains a credential of the cluster"
        ));
    }
    Ok(token)
}

/// Reads all files under `dir`, except hidden files and the `pki` directory.
fn read_files(dir: &Path) -> anyhow::Result<BTreeMap<String, String>> {
    let (mut contents, mut folders, mut bytes) = (BTreeMap::new(), vec![dir.to_owned()], 0);
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder)
            .with_context(|| format!("cannot read {}", folder.display()))?
        {
            let path = entry?.path();
            let name = path.strip_prefix(dir)?.to_string_lossy().into_owned();
            if name == "pki" || name.split('/').any(|part| part.starts_with('.')) {
                continue;
            }
            bytes += name.len();
            if path.is_dir() {
                folders.push(path);
            } else {
                let text = read_bounded(&path)
                    .with_context(|| format!("cannot read {}", path.display()))?;
                bytes += text.len();
                contents.insert(name, text);
            }
            anyhow::ensure!(
                bytes <= MAX_FILES_BYTES,
                "{} has more than 1 MiB; install large files separately",
                dir.display()
            );
        }
    }
    if let Some(Err(error)) = contents
        .get(CONFIG_FILE_NAME)
        .map(|text| text.parse::<toml::Table>())
    {
        return Err(anyhow!(
            "{}: {}",
            dir.join(CONFIG_FILE_NAME).display(),
            error.message()
        ));
    }
    Ok(contents)
}

fn read_if_present(path: &Path) -> anyhow::Result<Option<String>> {
    match read_bounded(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        result => {
            Ok(Some(result.with_context(|| {
                format!("cannot read {}", path.display())
            })?))
        }
    }
}
