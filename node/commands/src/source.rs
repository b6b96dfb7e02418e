//! Where a command finds the configuration of a node.

use std::path::PathBuf;

use castor_config::clock::{Clock, Rng};
use castor_config::{self as config, Sources};
use castor_preflight::{Checked, problem};
use clap::Args;

use super::Failure;

/// Runs one node until it receives SIGTERM.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor serve\n  castor serve --config ./castor.toml --set \
    http.listen=127.0.0.1:9443\n\n\
    SIGTERM drains the node and stops it; a second SIGTERM stops it immediately. SIGHUP reloads \
    certificates, users, service definitions, templates and the settings marked *reload*."
)]
pub(super) struct ServeArgs {
    #[command(flatten)]
    pub(super) source: SourceArgs,
}

/// Configuration sources.
#[derive(Clone, Debug, Args)]
pub(super) struct SourceArgs {
    /// Configuration file.
    #[arg(long, value_name = "FILE", default_value = config::DEFAULT_FILE)]
    pub(super) config: PathBuf,
    /// Sets one setting, overriding the file and the environment. Can be repeated.
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    pub(super) set: Vec<String>,
}

impl SourceArgs {
    /// The file, this process's environment and the options.
    pub(super) fn sources(self) -> Sources {
        Sources::with_environment(Some(self.config), self.set)
    }
}

/// Reads and checks all files.
pub(super) fn checked(sources: &Sources, clock: &Clock, rng: &Rng) -> Result<Checked, Failure> {
    let loaded = config::load(sources).map_err(|error| Failure::Usage(error.to_string()))?;
    castor_preflight::check(loaded, clock, rng)
        .map_err(|problems| Failure::Usage(problem::lines(&problems)))
}
