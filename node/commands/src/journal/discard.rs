//! `castor journal discard`: keeps the sessions on disk from being restored.

use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use castor_api::journal::DiscardResponse;
use castor_journal::{JournalError, JournalFolder};
use clap::Args;

use crate::client::{AdminClient, NodeArgs};
use crate::source::ConfigSourceArgs;
use crate::{CommandError, CommandResult, preview, print, print_json};

/// Gives up the sessions in the journals of all nodes.
///
/// On a serving cluster, it gives up the sessions that are set aside, deletes this node's journal
/// if that cannot be opened, and ends this node's report of lost sessions.
///
/// While all nodes are stopped or wait to restore, it makes the cluster start without sessions. Use
/// that after the hosts were reset to older disk images, whose journals would bring back sessions
/// that have ended since. Run it on one node. A stopped node passes the order on when it starts
/// together with its peers.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  castor journal discard\n  \
    castor journal discard --config ./castor.toml --yes --json\n\n\
    It ends no session of a running cluster. For that, use `castor sessions end --older-than 0`.\n\n\
    Exit codes: 0 done, 1 failed, not confirmed, or there is nothing to discard, 2 usage or \
    configuration error.")]
pub(super) struct DiscardArgs {
    #[command(flatten)]
    source: ConfigSourceArgs,
    /// Administration socket of a running node. With this option, the configuration is not read.
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Does not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &DiscardArgs) -> CommandResult {
    if let Some(socket) = &args.socket {
        return discard_on_running_node(socket, args);
    }
    let mut sources = args.source.clone().into_sources();
    // The host name of this machine might not be a valid node name.
    sources.set.push("node.name=any".to_owned());
    let config = castor_config::load(&sources)
        .map_err(CommandError::usage)?
        .config;
    let socket = &config.ops.admin_socket;
    match UnixStream::connect(socket).err().map(|error| error.kind()) {
        // A node that was killed leaves its socket behind.
        Some(ErrorKind::NotFound | ErrorKind::ConnectionRefused) => {
            discard_on_stopped_node(&config.node.state_folder, args)
        }
        _ => discard_on_running_node(socket, args),
    }
}

fn discard_on_running_node(socket: &Path, args: &DiscardArgs) -> CommandResult {
    let node = NodeArgs::new(Some(socket.to_owned()), args.source.config.clone());
    let client = AdminClient::new(&node)?;
    let status = client.status()?;

    let has_started = status
        .bootstrap
        .as_ref()
        .is_some_and(|bootstrap| bootstrap.done);
    if has_started {
        let problems = status.journal_problems().iter();
        let mut warnings: Vec<String> = problems.map(|problem| problem.detail.clone()).collect();
        warnings.push(
            "this gives up all sessions and refresh tokens that have not been restored; the \
             current ones stay"
                .to_owned(),
        );
        preview::confirm(&warnings, args.yes)?;
    } else {
        confirm(socket, args)?;
    }

    let response = client.post("/admin/v1/journal/discard", String::new())?;
    if args.json {
        print_json(&response)
    } else if has_started {
        print("discarded the sessions that had not been restored\n")
    } else {
        print("this node and the starting nodes that it reaches discard their journals\n")
    }
}

fn discard_on_stopped_node(path: &Path, args: &DiscardArgs) -> CommandResult {
    // Ask first, because a node that starts while the folder is locked cannot use its journal.
    confirm(path, args)?;
    let result = match JournalFolder::lock(path) {
        Ok(folder) => folder.order_discard().map_err(anyhow::Error::from),
        Err(JournalError::InUse) => Err(anyhow!("a node is using it; pass that node's --socket")),
        Err(error) => Err(error.into()),
    };
    result.with_context(|| format!("cannot discard the journal in {}", path.display()))?;
    if args.json {
        return print_json(&DiscardResponse { deferred: true });
    }
    print(&format!(
        "discarded the journal in {}\n\
         Start this node together with its peers, which then discard theirs. If a peer is already \
         serving, its sessions stay.\n",
        path.display()
    ))
}

fn confirm(location: &Path, args: &DiscardArgs) -> CommandResult {
    let warning = format!(
        "this discards the journals of the node at {} and of its peers: all users must log in \
         again, and all refresh tokens are lost",
        location.display()
    );
    preview::confirm(&[warning], args.yes)
}
