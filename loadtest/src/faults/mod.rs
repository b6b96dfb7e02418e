//! Faults under load: kills, stops and restarts processes while people sign in and visit
//! applications through the front door.
//!
//! Promises: every acknowledged session is checked after every step, on every node that is up; a
//! run fails when a session was lost, an answer was false, or new sign-ins did not work in time. A
//! ticket may be refused only when a majority of its nodes was killed. Does not: inject faults into
//! the network ([`crate::mark_fault`]).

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

/// Time after a loss by which new sign-ins must work.
pub const MAX_LOGIN_OUTAGE: Duration = Duration::from_secs(3);
/// Pause between two probes of a condition.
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

/// Time from `since` until a sign-in that began later was acknowledged; `None` when that did not
/// happen within `bound`.
pub(crate) async fn time_to_first_login(
    harness: &Harness,
    since: Instant,
    timeout: Duration,
) -> Option<Duration> {
    let mut attempts = tokio::task::JoinSet::new();
    let deadline = since + timeout;
    loop {
        let harness = harness.clone();
        // Attempts overlap, so that one that hangs at a dead node does not hide that others work.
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

/// Time until `ops_url`/ready answers 200; `None` when it does not within `bound`.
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
