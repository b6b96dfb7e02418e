//! The `--json`, `--html` and `--markdown` flags.
//!
//! If one file cannot be written, the summary and the other files are still produced before the
//! error is returned.

use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::Args;

use crate::harness::Harness;
use crate::history::HistoryRecorder;
use crate::progress::print_status;
use crate::report;
use crate::run::RunRecord;
use crate::run::file::write_atomically;

/// Output files for the run record and the reports.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct OutputArgs {
    /// Write the record of the run to FILE, for castor-loadtest report. Without FILE, print the
    /// result as JSON
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "-")]
    json: Option<PathBuf>,
    /// Write the report as one HTML page
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write the report as Markdown
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
}

/// Output files for the run record, the reports and the history.
#[derive(Debug, Args)]
pub(super) struct HistoryOutputArgs {
    #[command(flatten)]
    output: OutputArgs,
    /// Record every call in FILE, for castor-loadtest check
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
}

impl HistoryOutputArgs {
    /// Starts recording a history if `--history` was given.
    pub(super) fn start(&self, harness: &mut Harness) -> anyhow::Result<Option<HistoryRecorder>> {
        super::start_history(harness, self.history.as_deref())
    }

    /// Outputs the record and closes the history, even if one of these fails. Returns whether the
    /// run passed.
    pub(super) fn finish(
        &self,
        run: &RunRecord,
        history: Option<HistoryRecorder>,
    ) -> anyhow::Result<bool> {
        let passed = self.output.finish(run);
        super::close_history(history, self.history.as_deref())?;
        passed
    }
}

impl OutputArgs {
    pub(super) fn prints_json(&self) -> bool {
        self.json.as_deref() == Some(Path::new("-"))
    }

    pub(super) fn record_file(&self) -> Option<&Path> {
        self.json.as_deref().filter(|file| *file != Path::new("-"))
    }

    /// Prints the summary or the JSON record and writes the files. Returns whether the run passed.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub(super) fn finish(&self, run: &RunRecord) -> anyhow::Result<bool> {
        if self.prints_json() {
            println!("{}", serde_json::to_string_pretty(run)?);
        } else {
            print!("{}", report::render_markdown(std::slice::from_ref(run)));
            print!("\n{}", report::render_footer(run));
        }
        self.write(run)?;
        Ok(run.verdict.passed())
    }

    /// Writes the requested files.
    ///
    /// # Errors
    /// Fails, after trying all of them, if any cannot be written.
    pub(super) fn write(&self, run: &RunRecord) -> anyhow::Result<()> {
        let runs = std::slice::from_ref(run);
        let mut errors = Vec::new();
        let mut log_result = |file: &Path, result: anyhow::Result<()>| match result {
            Ok(()) => print_status(&format!("written: {}", file.display())),
            Err(error) => errors.push(format!("{error:#}")),
        };
        if let Some(file) = self.record_file() {
            log_result(file, run.save(file));
        }
        if let Some(file) = &self.html {
            log_result(file, write_atomically(file, &report::render_page(runs)));
        }
        if let Some(file) = &self.markdown {
            log_result(file, write_atomically(file, &report::render_markdown(runs)));
        }
        if errors.is_empty() {
            return Ok(());
        }
        bail!("{}", errors.join("; "))
    }
}
