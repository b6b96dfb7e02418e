//! `castor setup plan|write|export`: turns a plan file into one installation archive per host.
//!
//! [`plan`] parses the plan, and [`mod@write`] builds the setup directory with the help of
//! [`archive`], [`secrets`] and [`templates`]. [`common`] carries over the configuration of a
//! running cluster.
//!
//! Nothing is written if the plan is invalid. A second run keeps all keys and creates only what is
//! missing. No host is contacted.

mod archive;
mod common;
mod plan;
pub mod secrets;
pub mod templates;
mod voters;
mod write;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use clap::{Args, Subcommand};
use zeroize::Zeroizing;

use super::client::{AdminClient, NodeArgs, parse_response};
use super::{CommandError, CommandResult, password, print, print_json, print_verbatim};
use castor_api::keys::KeyRingExport;
use castor_api::missing::ClusterMissingEntries;
use castor_config as config;
use castor_util::clock::{Clock, Rng};
use castor_util::files;
use common::NodeExport;
use plan::SetupPlan;
use write::{SetupSummary, SetupWriter};

/// Generates everything needed to install a cluster on a set of hosts.
#[derive(Debug, Args)]
pub(super) struct SetupArgs {
    #[command(subcommand)]
    command: SetupCommand,
}

#[derive(Debug, Subcommand)]
enum SetupCommand {
    /// Prints a plan template to fill in: the names and addresses of the hosts, and what users will
    /// see.
    #[command(after_help = "Example:\n  castor setup plan > cluster.toml")]
    Plan,
    /// Creates an archive for each host in a plan. Unpack it on the host and run its `install`
    /// script.
    #[command(after_help = "Examples:\n  castor setup write cluster.toml\n  \
        ssh root@10.0.0.1 castor setup export | castor setup write cluster.toml --from -\n  \
        printf '%s\\n' \"$PASSWORD\" | castor setup write cluster.toml --password --json\n\n\
        The output directory also contains authority/, whose keys can add nodes to this cluster. \
        Keep a copy of it, but never on a node. Running the command again keeps the keys, users \
        and service definitions, creates the files for nodes added to the plan, and renews \
        certificates that expire within 60 days.\nExit codes: 0 written, 1 a file cannot be read \
        or written, 2 the plan has errors.")]
    Write(SetupWriteArgs),
    /// Exports the configuration that this node has in common with all others, for
    /// `setup write --from`.
    #[command(after_help = "Example:\n  \
        ssh root@10.0.0.1 castor setup export | castor setup write cluster.toml --from -\n\n\
        The export contains the settings that are not in the plan, the users, service \
        definitions and templates, and the current cluster keys. Anyone who has these keys can \
        forge sessions, so do not leave the export in a file.")]
    Export(SetupExportArgs),
}

#[derive(Debug, Args)]
struct SetupExportArgs {
    /// Configuration file of the node.
    #[arg(long, value_name = "FILE", default_value = config::DEFAULT_FILE, env = config::FILE_VARIABLE)]
    config: PathBuf,
}

#[derive(Debug, Args)]
struct SetupWriteArgs {
    /// Plan file.
    #[arg(value_name = "PLAN")]
    plan: PathBuf,
    /// Output directory for the archives. Defaults to a directory next to the plan and named after
    /// it: cluster for cluster.toml.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The castor binary to install on the nodes. Defaults to this one.
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Reads the first user's password from standard input. By default, a password is generated.
    #[arg(long)]
    password: bool,
    /// First imports the settings, users, service definitions and keys of a running node, from the
    /// output of `castor setup export`. `-` reads standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "password")]
    from: Option<PathBuf>,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &SetupArgs) -> CommandResult {
    match &args.command {
        SetupCommand::Plan => print(plan::PLAN_TEMPLATE),
        SetupCommand::Write(args) => run_write(args, &Clock::system(), &Rng::system()),
        SetupCommand::Export(args) => {
            let node = NodeArgs::new(None, args.config.clone());
            let client = AdminClient::new(&node)?;
            let missing = client.get("/admin/v1/missing")?;
            let ClusterMissingEntries { nodes, .. } = parse_response(&missing)?;
            if nodes.iter().any(|node| !node.missing.is_empty()) {
                return Err(anyhow!(
                    "many users or service definitions are missing from a node's files: restore \
                     them, or run `castor config confirm`"
                )
                .into());
            }
            let keys = client.get("/admin/v1/keys/export")?;
            let KeyRingExport { ring } = parse_response(&keys)?;
            let export = common::export(&args.config, ring)?;
            print_verbatim(&serde_json::to_string(&export).context("the response")?)
        }
    }
}

/// Reads the output of `castor setup export` from a file, or from standard input for `-`.
fn read_export(path: &Path) -> anyhow::Result<NodeExport> {
    let file_name = path.display();
    // Allow for the base64 encoding of the files.
    let max_bytes = 2 * common::MAX_EXPORT_BYTES;
    let bytes = if path == Path::new("-") {
        files::read_stream(std::io::stdin(), max_bytes)
    } else {
        files::read_whole(path, max_bytes)
    };
    let bytes = Zeroizing::new(bytes.with_context(|| format!("cannot read {file_name}"))?);
    let text =
        Zeroizing::new(castor_util::text::decode(&bytes).with_context(|| file_name.to_string())?);
    serde_json::from_str(&text)
        .with_context(|| format!("{file_name}: not the output of `castor setup export`"))
}

fn run_write(args: &SetupWriteArgs, clock: &Clock, rng: &Rng) -> CommandResult {
    let now_ms = clock.wall_ms();
    let plan = SetupPlan::read(&args.plan, now_ms).map_err(CommandError::usage)?;
    let dir = match &args.dir {
        Some(dir) => dir.clone(),
        None => args.plan.with_extension(""),
    };
    if dir == args.plan {
        let message = format!("{}: specify the folder with --dir", args.plan.display());
        return Err(CommandError::Usage(message));
    }
    let users = dir.join("users.toml");
    if args.password && users.exists() {
        let message = format!(
            "{} exists, and --password only sets the first user's password; put the output of \
             `castor password hash` into that file",
            users.display()
        );
        return Err(CommandError::Usage(message));
    }
    let binary = match &args.program {
        Some(binary) => binary.clone(),
        None => std::env::current_exe().context("cannot find the castor binary")?,
    };
    let binary =
        std::fs::read(&binary).with_context(|| format!("cannot read {}", binary.display()))?;
    let password = args.password.then(password::read_new).transpose()?;
    let writer = SetupWriter {
        plan: &plan,
        dir: &dir,
        now_ms,
        rng,
    };
    let export = args.from.as_deref().map(read_export).transpose()?;
    let summary = writer.write(&binary, password, export.as_ref())?;
    if args.json {
        let summary = serde_json::to_value(&summary).context("the response")?;
        return print_json(&summary);
    }
    print(&render_summary(&summary))
}

/// Lists the created files and the next steps.
fn render_summary(summary: &SetupSummary) -> String {
    let mut out = String::new();
    for path in &summary.created {
        out.push_str(&format!("created {}\n", path.display()));
    }
    out.push_str(&format!("MFA voters: {}\n", summary.voters.join(", ")));
    for note in &summary.notes {
        out.push_str(&format!("{note}\n"));
    }
    out.push_str("\nInstall the hosts, one after the other:\n");
    for host in &summary.hosts {
        let (name, address) = (&host.name, host.address);
        let archive = host.archive.display();
        out.push_str(&format!(
            "  ssh root@{address} 'tar -xf - && {name}/install' < {archive}\n"
        ));
    }
    // The user is only known to exist if this run created it.
    let Some(user) = &summary.user else {
        return out;
    };
    out.push_str(&format!(
        "\nThen log in at {}/login as {user}",
        summary.public_url
    ));
    match &summary.password {
        Some(password) => out.push_str(&format!(
            " with the password {password}\n(shown only once; {} has its hash)\n",
            summary.folder.join("users.toml").display()
        )),
        None => out.push('\n'),
    }
    out
}

/// Records in a setup directory that its cluster was restored from a backup.
pub(super) fn mark_restored(dir: &Path) -> anyhow::Result<()> {
    files::write(&dir.join(write::SERVICE_MARKER_FILE), b"", files::PUBLIC)
}

/// Creates `dir` and its parents with mode 0700, and returns its absolute path.
///
/// # Errors
///
/// Fails if the directory cannot be created.
pub fn create_private_dir(dir: &Path) -> anyhow::Result<PathBuf> {
    use std::os::unix::fs::DirBuilderExt as _;
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .and_then(|()| dir.canonicalize())
        .with_context(|| format!("cannot create {}", dir.display()))
}

/// Generates a password of 16 unambiguous characters, which is 80 bits.
pub fn random_password(rng: &Rng) -> String {
    const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
    let chars = rng
        .bytes::<16>()
        .map(|byte| char::from(ALPHABET[usize::from(byte) % 32]));
    let text: String = chars.iter().collect();
    format!(
        "{}-{}-{}-{}",
        &text[..4],
        &text[4..8],
        &text[8..12],
        &text[12..]
    )
}
