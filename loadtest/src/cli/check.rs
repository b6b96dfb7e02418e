//! `castor-loadtest check`: checks a history and prints the verdict.

use std::path::PathBuf;

use clap::Args;

use crate::check::{self, CheckLimits};

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor-loadtest faults kill --history kill.jsonl\n  castor-loadtest check kill.jsonl\n  \
        castor-loadtest check kill.jsonl --visible-within 200ms --refused-max 5 --json\n\nExits with 1 if an S rule \
        is broken or a B rule is beyond its bound, with 2 if the history\ncannot be read."
)]
pub(super) struct CheckArgs {
    /// File that --history wrote
    #[arg(value_name = "HISTORY.jsonl")]
    history: PathBuf,
    #[command(flatten)]
    limits: CheckLimits,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(arguments: &CheckArgs) -> anyhow::Result<bool> {
    let verdict = check::run(&arguments.history, &arguments.limits)?;
    if arguments.json {
        println!("{}", serde_json::to_string_pretty(&verdict)?);
    } else {
        print!("{}", verdict.to_text());
    }
    Ok(verdict.passed)
}
