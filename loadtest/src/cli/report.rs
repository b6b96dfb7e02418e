//! `castor-loadtest report`: renders run records. All records are read before anything is written.

use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::Args;

use super::UsageError;
use crate::progress::print_status;
use crate::report;
use crate::run::RunRecord;
use crate::run::file::write_atomically;

const MAX_RUNS_PER_PAGE: usize = 100;

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor-loadtest bench pairs --json pairs.json\n  castor-loadtest report pairs.json \
        --html pairs.html\n  castor-loadtest report before.json after.json --html both.html --markdown both.md\n\n\
        Without --html and --markdown the Markdown summary is printed. Exits with 2 if a record cannot be\nread and \
        with 1 if a file cannot be written. The exit code does not say how the runs went."
)]
pub(super) struct ReportArgs {
    /// Records of runs, from --json FILE
    #[arg(value_name = "RUN.json", required = true)]
    records: Vec<PathBuf>,
    /// Write an HTML page: a single file without scripts and external parts
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write a Markdown summary
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
}

pub(super) fn run(arguments: &ReportArgs) -> anyhow::Result<bool> {
    let runs = read_records(&arguments.records).map_err(UsageError)?;
    for (file, render) in [
        (
            &arguments.html,
            report::render_page as fn(&[RunRecord]) -> String,
        ),
        (&arguments.markdown, report::render_markdown),
    ] {
        if let Some(file) = file {
            write_report(file, &render(&runs))?;
        }
    }
    if arguments.html.is_none() && arguments.markdown.is_none() {
        print!("{}", report::render_markdown(&runs));
    }
    Ok(true)
}

fn read_records(files: &[PathBuf]) -> anyhow::Result<Vec<RunRecord>> {
    if files.len() > MAX_RUNS_PER_PAGE {
        bail!(
            "{} records; at most {MAX_RUNS_PER_PAGE} fit on a page",
            files.len()
        );
    }
    files.iter().map(|file| RunRecord::read(file)).collect()
}

fn write_report(file: &Path, text: &str) -> anyhow::Result<()> {
    write_atomically(file, text)?;
    print_status(&format!("written: {}", file.display()));
    Ok(())
}
