//! `castor voters` and `castor voters recover`.

use castor_api::status::VoterListStatus;
use clap::{Args, Subcommand};

use super::client::{AdminClient, CommonArgs, parse_response};
use super::{CommandError, CommandResult, print, print_json, print_stderr};

/// Shows or recovers the MFA voter list. To change the voters, set factors.voters on every node.
#[derive(Debug, Args)]
pub(super) struct VotersArgs {
    #[command(subcommand)]
    command: VotersCommand,
}

#[derive(Debug, Subcommand)]
enum VotersCommand {
    /// Shows the voters in force, and why they differ from factors.voters.
    #[command(after_help = "Example:\n  castor voters list --json\n\n\
        Exit codes: 0 the list in force is the target, 1 the node could not be queried, 2 usage error, 3 a change is pending or \
        the majority is lost.")]
    List(CommonArgs),
    /// Replaces the voter list after the permanent loss of its majority.
    #[command(after_help = "Example:\n  castor voters recover\n\n\
        Run it on one node, and only if the missing voters are off. If they are only cut off by a partition, a code can be \
        accepted on both sides. The new list is factors.voters if most of these nodes are running, and otherwise up to three \
        running nodes. Exit codes: 0 done, 1 refused because a majority is running, 2 usage error.")]
    Recover(CommonArgs),
}

pub(super) fn run(args: &VotersArgs) -> CommandResult {
    let (options, response) = match &args.command {
        VotersCommand::List(options) => (
            options,
            AdminClient::new(&options.node)?.get("/admin/v1/voters")?,
        ),
        VotersCommand::Recover(options) => (
            options,
            AdminClient::new(&options.node)?.post("/admin/v1/voters/recover", String::new())?,
        ),
    };
    let voters: VoterListStatus = parse_response(&response)?;
    if options.json {
        print_json(&response)?
    } else {
        print(&render_text(&voters))?
    }
    match args.command {
        VotersCommand::Recover(_) => print_stderr("codes are accepted again within 66 s"),
        VotersCommand::List(_) if voters.is_pending() => return Err(CommandError::Unhealthy),
        VotersCommand::List(_) => {}
    }
    Ok(())
}

pub(super) fn render_text(voters: &VoterListStatus) -> String {
    let mut text = match voters.epoch {
        Some(epoch) => format!("voters: {} (epoch {epoch})\n", voters.names.join(", ")),
        None => "voters: none\n".to_owned(),
    };
    if voters.differs_from_target() {
        text.push_str(&format!("factors.voters: {}\n", voters.target.join(", ")));
    }
    if let Some(blocked) = &voters.blocked {
        text.push_str(&format!("{} {}\n", blocked.detail, blocked.remedy));
    }
    text
}
