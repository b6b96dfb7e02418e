//! `castor setup plan|write|export`: from one file that an operator fills in to archives that make bare hosts a cluster.
//!
//! The parts: [`plan`] (what was asked), [`mod@write`] (the folder and its archives), [`archive`], [`secrets`] (keys and
//! certificates), [`texts`] (the starting configurations, which `castor demo` uses, too), [`common`] (what a running cluster
//! has beyond the plan).
//!
//! Promises: nothing is written for a plan with mistakes; a second run keeps all keys and makes what is missing.
//! Does not: reach any host.

mod archive;
mod common;
mod plan;
pub mod secrets;
pub mod texts;
mod voters;
mod write;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use clap::{Args, Subcommand};
use zeroize::Zeroizing;

use super::client::{Client, NodeArgs, read_answer};
use super::{Done, Failure, password, print, print_json};
use castor_api::keys::Ring;
use castor_api::missing::Everywhere;
use castor_config as config;
use castor_util::clock::{Clock, Rng};
use castor_util::files;
use common::Common;
use plan::Plan;
use write::{Folder, Written};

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
    Write(WriteArgs),
    /// Exports the configuration that this node has in common with all others, for
    /// `setup write --from`.
    #[command(after_help = "Example:\n  \
        ssh root@10.0.0.1 castor setup export | castor setup write cluster.toml --from -\n\n\
        The export contains the settings that are not in the plan, the users, service \
        definitions and templates, and the current cluster keys. Anyone who has these keys can \
        forge sessions, so do not leave the export in a file.")]
    Export(ExportArgs),
}

#[derive(Debug, Args)]
struct ExportArgs {
    /// Configuration file of the node.
    #[arg(long, value_name = "FILE", default_value = config::DEFAULT_FILE, env = config::FILE_VARIABLE)]
    config: PathBuf,
}

#[derive(Debug, Args)]
struct WriteArgs {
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

pub(super) fn run(args: &SetupArgs) -> Done {
    match &args.command {
        SetupCommand::Plan => print(plan::EXAMPLE),
        SetupCommand::Write(args) => write(args, &Clock::system(), &Rng::system()),
        SetupCommand::Export(args) => {
            let node = NodeArgs::new(None, args.config.clone());
            let client = Client::new(&node)?;
            let missing = client.get("/admin/v1/missing")?;
            let Everywhere { nodes, .. } = read_answer(&missing)?;
            if nodes.iter().any(|node| !node.missing.is_empty()) {
                return Err(anyhow!(
                    "many users or service definitions are missing from a node's files: restore \
                     them, or run `castor config confirm`"
                )
                .into());
            }
            let keys = client.get("/admin/v1/keys/export")?;
            let Ring { ring } = read_answer(&keys)?;
            let common = common::export(&args.config, ring)?;
            print(&serde_json::to_string(&common).context("the response")?)
        }
    }
}

/// Reads what a node gave out; `-` is standard input.
fn given(from: &Path) -> anyhow::Result<Common> {
    let shown = from.display();
    // The files in it are in base64.
    let bytes_max = 2 * common::BYTES_MAX;
    let bytes = match from == Path::new("-") {
        true => files::read_stream(std::io::stdin(), bytes_max),
        false => files::read_whole(from, bytes_max),
    };
    let bytes = Zeroizing::new(bytes.with_context(|| format!("cannot read {shown}"))?);
    let text =
        Zeroizing::new(castor_util::text::decode(&bytes).with_context(|| shown.to_string())?);
    serde_json::from_str(&text)
        .with_context(|| format!("{shown}: not the output of `castor setup export`"))
}

fn write(args: &WriteArgs, clock: &Clock, rng: &Rng) -> Done {
    let now_ms = clock.wall_ms();
    let plan = Plan::read(&args.plan, now_ms).map_err(Failure::Usage)?;
    let dir = match &args.dir {
        Some(dir) => dir.clone(),
        None => args.plan.with_extension(""),
    };
    if dir == args.plan {
        let says = format!("{}: specify the folder with --dir", args.plan.display());
        return Err(Failure::Usage(says));
    }
    let users = dir.join("users.toml");
    if args.password && users.exists() {
        let says = format!(
            "{} exists, and --password only sets the first user's password; put the output of \
             `castor password hash` into that file",
            users.display()
        );
        return Err(Failure::Usage(says));
    }
    let program = match &args.program {
        Some(program) => program.clone(),
        None => std::env::current_exe().context("cannot find the castor binary")?,
    };
    let program =
        std::fs::read(&program).with_context(|| format!("cannot read {}", program.display()))?;
    let password = args.password.then(password::read_new).transpose()?;
    let folder = Folder {
        plan: &plan,
        dir: &dir,
        now_ms,
        rng,
    };
    let given = args.from.as_deref().map(given).transpose()?;
    let written = folder.write(&program, password, given.as_ref())?;
    if args.json {
        let written = serde_json::to_value(&written).context("the response")?;
        return print_json(&written);
    }
    print(&describe(&written))
}

/// What was made, and what comes next.
fn describe(written: &Written) -> String {
    let mut out = String::new();
    for path in &written.made {
        out.push_str(&format!("created {}\n", path.display()));
    }
    out.push_str(&format!("MFA voters: {}\n", written.voters.join(", ")));
    for note in &written.notes {
        out.push_str(&format!("{note}\n"));
    }
    out.push_str("\nInstall the hosts, one after the other:\n");
    for host in &written.hosts {
        let (name, address) = (&host.name, host.address);
        let archive = host.archive.display();
        out.push_str(&format!(
            "  ssh root@{address} 'tar -xf - && {name}/install' < {archive}\n"
        ));
    }
    // Only of a user made in this run is it known that it exists.
    let Some(user) = &written.user else {
        return out;
    };
    out.push_str(&format!(
        "\nThen log in at {}/login as {user}",
        written.public_url
    ));
    match &written.password {
        Some(password) => out.push_str(&format!(
            " with the password {password}\n(shown only once; {} has its hash)\n",
            written.folder.join("users.toml").display()
        )),
        None => out.push('\n'),
    }
    out
}

/// Notes in the folder of a setup that its cluster comes from a backup.
///
/// # Errors
/// When it cannot be written.
pub(super) fn note_restored(dir: &Path) -> anyhow::Result<()> {
    files::write(&dir.join(write::APPLICATION), b"", files::PUBLIC)
}

/// Makes `dir` (0700) and the folders above it; its absolute path.
///
/// # Errors
/// When it cannot be made.
pub fn make_folder(dir: &Path) -> anyhow::Result<PathBuf> {
    use std::os::unix::fs::DirBuilderExt as _;
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .and_then(|()| dir.canonicalize())
        .with_context(|| format!("cannot create {}", dir.display()))
}

/// 16 characters that are hard to mix up, about 80 bits.
pub fn random_password(rng: &Rng) -> String {
    const LETTERS: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
    let letters = rng
        .bytes::<16>()
        .map(|byte| char::from(LETTERS[usize::from(byte) % 32]));
    let text: String = letters.iter().collect();
    format!(
        "{}-{}-{}-{}",
        &text[..4],
        &text[4..8],
        &text[8..12],
        &text[12..]
    )
}
