//! `castor journal`: restores or gives up the sessions that are on disk.

mod discard;
mod restore;

use clap::{Args, Subcommand};

use super::CommandResult;

/// Manages the session journal. `castor status` shows its state.
#[derive(Debug, Args)]
pub(super) struct JournalArgs {
    #[command(subcommand)]
    command: JournalCommand,
}

#[derive(Debug, Subcommand)]
enum JournalCommand {
    Restore(restore::RestoreArgs),
    Discard(discard::DiscardArgs),
}

pub(super) fn run(args: &JournalArgs) -> CommandResult {
    match &args.command {
        JournalCommand::Restore(args) => restore::run(args),
        JournalCommand::Discard(args) => discard::run(args),
    }
}
