//! `castor serve`: runs one node.

use std::time::Duration;

use anyhow::Context as _;

use crate::app::{App, AppError};
use castor_commands::{CommandError, CommandResult};
use castor_config::{self as config, ConfigSources, LoadedConfig};
use castor_ops::capacity::MemoryBudget;
use castor_ops::lifecycle::Signals;
use castor_ops::logging::{self, Logging};
use castor_preflight::problem::StartupProblem;
use castor_preflight::{self as preflight, problem};
use castor_util::clock::{Clock, Rng};

/// Waits before a second look at files with a mistake: somebody may be writing them.
#[expect(
    clippy::disallowed_methods,
    reason = "nothing tells when a file is complete"
)]
fn pause_before_retry() {
    std::thread::sleep(Duration::from_secs(1));
}

/// A service manager does not start a node again after exit code 2. So it is only for what a person has to mend.
fn startup_failure(problems: &[StartupProblem]) -> CommandError {
    let message = problem::format_lines(problems);
    match problems.iter().all(|problem| problem.transient) {
        true => CommandError::Failed(anyhow::anyhow!(message)),
        false => CommandError::Usage(message),
    }
}

/// How long a node that exits waits for its last log lines.
const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs one node until it gets SIGTERM.
///
/// # Errors
/// Why it did not start, or how it ended.
pub fn run(sources: ConfigSources) -> CommandResult {
    let loaded = config::load(&sources);
    let loaded = loaded.map_err(|error| startup_failure(&problem::from_config_error(&error)))?;
    // Started before the files are read, so that their warnings are logged.
    let logging = logging::start(&loaded.config.log).context("logging")?;
    let result = serve(loaded, logging.clone());
    match (logging.queue().drain(LOG_FLUSH_TIMEOUT), result) {
        // The reason cannot be printed either, and the service manager must see the exit.
        (false, Err(CommandError::Usage(_))) => Err(CommandError::Usage(String::new())),
        (false, Err(_)) => Err(CommandError::Failed(anyhow::anyhow!(""))),
        (_, result) => result,
    }
}

fn serve(loaded: LoadedConfig, logging: Logging) -> CommandResult {
    disable_huge_pages();
    let (clock, rng) = (Clock::system(), Rng::system());
    let inputs = preflight::check(loaded.clone(), &clock, &rng).or_else(|_| {
        pause_before_retry();
        preflight::check(loaded, &clock, &rng)
    });
    let inputs = inputs.map_err(|problems| startup_failure(&problems))?;
    for warning in preflight::warnings(&inputs.loaded) {
        tracing::warn!("{warning}");
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(MemoryBudget::for_process(&inputs.loaded.config).request_threads);
    let runtime = runtime.enable_all().build().context("the runtime")?;
    let result = runtime.block_on(async {
        // Taken first, because a signal during the start must not kill a node that has already
        // bound its ports.
        let signals = Signals::listen().map_err(|error| {
            AppError::Failed(format!("cannot install signal handlers: {error}"))
        })?;
        let app = App::start(inputs, Some(logging), clock, rng).await?;
        app.run(signals).await
    });
    // Tasks that wait for a blocking operation must not delay the exit.
    runtime.shutdown_background();
    result.map_err(|error| match error {
        AppError::Configuration(_) => CommandError::Usage(error.to_string()),
        AppError::Failed(message) => CommandError::Failed(anyhow::anyhow!(message)),
    })
}

/// Switches off huge pages, which some kernels use unasked. For each of them the kernel moves other pages
/// away and clears 2 MiB: an empty node that filled itself spent a third of its time on that, and used a
/// seventh more memory.
fn disable_huge_pages() {
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%error, "cannot switch off huge pages");
    }
}
