//! `castor serve`: runs one node.

use std::time::Duration;

use anyhow::Context as _;

use crate::app::{App, AppError};
use castor_commands::{Done, Failure};
use castor_config::{self as config, Loaded, Sources};
use castor_ops::capacity::MemoryBudget;
use castor_ops::lifecycle::Signals;
use castor_ops::logging::{self, Logging};
use castor_preflight::problem::Problem;
use castor_preflight::{self as preflight, problem};
use castor_util::clock::{Clock, Rng};

/// Waits before a second look at files with a mistake: somebody may be writing them.
#[expect(
    clippy::disallowed_methods,
    reason = "nothing tells when a file is complete"
)]
fn second_look() {
    std::thread::sleep(Duration::from_secs(1));
}

/// A service manager does not start a node again after exit code 2. So it is only for what a person has to mend.
fn not_started(problems: &[Problem]) -> Failure {
    let says = problem::lines(problems);
    match problems.iter().all(|problem| problem.may_pass) {
        true => Failure::Failed(anyhow::anyhow!(says)),
        false => Failure::Usage(says),
    }
}

/// How long a node that exits waits for its last log lines.
const LOG_WAIT: Duration = Duration::from_secs(2);

/// Runs one node until it gets SIGTERM.
///
/// # Errors
/// Why it did not start, or how it ended.
pub fn run(sources: Sources) -> Done {
    let loaded = config::load(&sources);
    let loaded = loaded.map_err(|error| not_started(&problem::of_configuration(&error)))?;
    // Started before the files are read, so that their warnings are logged.
    let logging = logging::start(&loaded.config.log).context("logging")?;
    let done = serve(loaded, logging.clone());
    match (logging.queue().drain(LOG_WAIT), done) {
        // The reason cannot be printed either, and the service manager must see the exit.
        (false, Err(Failure::Usage(_))) => Err(Failure::Usage(String::new())),
        (false, Err(_)) => Err(Failure::Failed(anyhow::anyhow!(""))),
        (_, done) => done,
    }
}

fn serve(loaded: Loaded, logging: Logging) -> Done {
    small_pages();
    let (clock, rng) = (Clock::system(), Rng::system());
    let checked = preflight::check(loaded.clone(), &clock, &rng).or_else(|_| {
        second_look();
        preflight::check(loaded, &clock, &rng)
    });
    let checked = checked.map_err(|problems| not_started(&problems))?;
    for warning in preflight::warnings(&checked.loaded) {
        tracing::warn!("{warning}");
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(MemoryBudget::of_process(&checked.loaded.config).request_threads);
    let runtime = runtime.enable_all().build().context("the runtime")?;
    let done = runtime.block_on(async {
        // Taken first, because a signal during the start must not kill a node that has already
        // bound its ports.
        let signals = Signals::listen().map_err(|error| {
            AppError::Failed(format!("cannot install signal handlers: {error}"))
        })?;
        let app = App::start(checked, Some(logging), clock, rng).await?;
        app.run(signals).await
    });
    // Tasks that wait for a blocking operation must not delay the exit.
    runtime.shutdown_background();
    done.map_err(|error| match error {
        AppError::Configuration(_) => Failure::Usage(error.to_string()),
        AppError::Failed(says) => Failure::Failed(anyhow::anyhow!(says)),
    })
}

/// Switches off huge pages, which some kernels use unasked. For each of them the kernel moves other pages
/// away and clears 2 MiB: an empty node that filled itself spent a third of its time on that, and used a
/// seventh more memory.
fn small_pages() {
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%error, "cannot switch off huge pages");
    }
}
