//! The command-line options that select a node's configuration.

use std::path::Path;
use std::path::PathBuf;

use castor_config::{self as config, ConfigSources};
use castor_preflight::{NodeInputs, problem};
use castor_util::clock::{Clock, Rng};
use clap::Args;

use super::CommandError;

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
    pub(super) source: ConfigSourceArgs,
}

/// Configuration sources.
#[derive(Clone, Debug, Args)]
pub(super) struct ConfigSourceArgs {
    /// Configuration file. The default file may be missing if CASTOR_SECTION__SETTING variables are set.
    #[arg(long, value_name = "FILE", default_value = config::DEFAULT_FILE, env = config::FILE_VARIABLE)]
    pub(super) config: PathBuf,
    /// Sets one setting, overriding the file and the environment. Can be repeated.
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    pub(super) set: Vec<String>,
}

impl ConfigSourceArgs {
    /// Combines the file, the process environment and the `--set` options.
    pub(super) fn into_sources(self) -> ConfigSources {
        let is_absent = self.config == Path::new(config::DEFAULT_FILE)
            && self.config.try_exists().is_ok_and(|exists| !exists);
        let mut sources = ConfigSources::with_environment(Some(self.config), self.set);
        // The default file is optional only if settings come from the environment.
        sources
            .file
            .take_if(|_| is_absent && !sources.env.is_empty());
        sources
    }
}

/// Loads the configuration, and validates all files that it refers to.
pub(super) fn load_and_check(
    sources: &ConfigSources,
    clock: &Clock,
    rng: &Rng,
) -> Result<NodeInputs, CommandError> {
    let loaded = config::load(sources).map_err(CommandError::usage)?;
    castor_preflight::check(loaded, clock, rng)
        .map_err(|problems| CommandError::Usage(problem::format_lines(&problems)))
}
