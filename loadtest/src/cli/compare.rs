//! `castor-loadtest compare`: compares the event counts of a simulation with the server's audit
//! report.
//!
//! Exits with 1 if they differ.

use std::path::PathBuf;

use clap::Args;

use super::UsageError;
use crate::progress::print_status;
use crate::run::{RunRecord, TableCell};
use crate::swarm::day_record;
use crate::swarm::scenario::read_limited;

const MAX_AUDIT_REPORT_BYTES: u64 = 64 << 20;

#[derive(Debug, Args)]
#[command(after_help = "Example:
  castor-loadtest swarm --scenario new_school --time-scale 288 \\
      --cluster castor-demo/cluster.json --json day.json
  castor audit report --json --from 2026-11-22T01:00:00Z --to 2026-11-22T01:10:00Z \\
      castor-demo/node*/audit.log > audit.json
  castor-loadtest compare day.json audit.json

The audit report must cover the run and nothing else.")]
pub(super) struct CompareArgs {
    /// Record of the run, from swarm --json FILE
    #[arg(value_name = "RECORD.json")]
    record: PathBuf,
    /// Output of castor audit report --json for the same time, from the files of all nodes
    #[arg(value_name = "AUDIT.json")]
    audit: PathBuf,
}

pub(super) fn run(arguments: &CompareArgs) -> anyhow::Result<bool> {
    let run = RunRecord::read(&arguments.record).map_err(UsageError)?;
    let audit = read_limited(&arguments.audit, MAX_AUDIT_REPORT_BYTES).map_err(UsageError)?;
    let (table, warnings, counts_match) = day_record::compare(&run, &audit).map_err(UsageError)?;
    println!("{}\n", table.title);
    print_row(&table.columns);
    for row in &table.rows {
        print_row(&row.iter().map(format_cell).collect::<Vec<_>>());
    }
    for warning in warnings {
        print_status(&format!("audit report: {warning}"));
    }
    println!(
        "{}",
        if counts_match {
            "the same"
        } else {
            "DIFFERENT"
        }
    );
    Ok(counts_match)
}

fn format_cell(cell: &TableCell) -> String {
    match cell {
        TableCell::Number(number) => number.to_string(),
        TableCell::Text(text) => text.clone(),
    }
}

fn print_row(cells: &[String]) {
    let [event, numbers @ ..] = cells else { return };
    let numbers = numbers.iter().map(|number| format!("{number:>18}"));
    println!("{event:34}{}", numbers.collect::<String>());
}
