//! Kills, pauses and restarts the processes of a running cluster under load.
//!
//! After each step, every acknowledged session is checked on every live node. A run fails if a
//! session is lost, a response is incorrect, or logins do not recover in time. Valid tickets may be
//! refused only when a quorum was lost. For network faults, see [`crate::mark_fault`].

pub mod kill;
pub mod load;
pub mod nodes;
pub mod races;
pub mod refill;
pub mod report;
mod runner;
pub mod sessions;
pub mod stop;
pub mod timeline;
pub mod visits;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;

use crate::cli::parsers;
use crate::clock;
use crate::harness::Harness;
use crate::virtual_user::{LoginResponse, VirtualUser};

/// Logins must work again this soon after a node fails.
pub const MAX_LOGIN_OUTAGE: Duration = Duration::from_secs(3);
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// What every fault run needs to know.
#[derive(Debug, Clone, Args)]
pub struct FaultOptions {
    /// Binary that restarts killed nodes
    #[arg(long, value_name = "FILE", default_value = "castor")]
    pub castor: PathBuf,
    /// Sessions created before the first fault
    #[arg(long, value_name = "N", default_value = "200", value_parser = parsers::sessions())]
    pub sessions: usize,
    /// Pairs (ticket issue and validation) per second
    #[arg(long = "rate", value_name = "N", default_value_t = 50.0)]
    pub pairs_per_second: f64,
    /// Logins per second
    #[arg(long = "sign-ins", value_name = "N", default_value_t = 2.0)]
    pub sign_ins_per_second: f64,
    /// Measurement time after each fault
    #[arg(long, value_name = "SECONDS", default_value = "8", value_parser = parsers::seconds(0..=u64::MAX))]
    pub observe: Duration,
    /// Deadline for a restarted node to be ready
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = parsers::seconds(0..=u64::MAX))]
    pub ready_within: Duration,
    /// Seed of random choices.
    #[arg(skip)]
    pub seed: u64,
}

/// Returns the time from `since` until a new login succeeds, or `None` on timeout.
pub(crate) async fn time_to_first_login(
    harness: &Harness,
    since: Instant,
    timeout: Duration,
) -> Option<Duration> {
    let mut attempts = tokio::task::JoinSet::new();
    let deadline = since + timeout;
    loop {
        let harness = harness.clone();
        // Attempts overlap, so that one hanging at a dead node does not delay the result.
        attempts.spawn(async move {
            let mut user = VirtualUser::new(&harness);
            harness.try_login(&mut user).await
        });
        let next = clock::monotonic() + 4 * PROBE_INTERVAL;
        tokio::select! {
            () = clock::sleep_until(next) => {}
            Some(Ok(LoginResponse::Success)) = attempts.join_next() => {
                return Some(clock::since(since));
            }
        }
        if clock::monotonic() >= deadline {
            return None;
        }
    }
}

/// Returns the time until `/ready` responds with 200, or `None` on timeout.
pub(crate) async fn wait_until_ready(
    harness: &Harness,
    ops_url: &str,
    timeout: Duration,
) -> Option<Duration> {
    let ready_url = format!("{ops_url}/ready");
    let started = clock::monotonic();
    while clock::since(started) < timeout {
        if harness.client.fetch_ok(&ready_url).await.is_some() {
            return Some(clock::since(started));
        }
        clock::sleep(PROBE_INTERVAL).await;
    }
    None
}
