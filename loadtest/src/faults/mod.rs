//! Kills, pauses and restarts the processes of a running cluster under load.
//!
//! After each step, every acknowledged session is checked on every live node. A run fails if a
//! session is lost, a response is incorrect, or logins do not recover in time. Valid tickets may be
//! refused only when a quorum was lost. For network faults, see [`crate::nemesis`].

pub mod load;
pub mod nodes;
pub mod races;
pub mod readiness;
pub mod refill;
pub mod report;
pub(crate) mod runner;
pub mod sessions;
mod steps;
pub mod timeline;
pub mod visits;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::cli::parsers;
pub use steps::{FaultTest, run};

/// The options of a fault test on a running cluster.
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
    #[arg(skip)]
    pub limits: FaultLimits,
}

/// The limits of a run that have no command-line option. Tests set them so that a run does the same
/// work and has the same result on a slow machine.
#[derive(Debug, Clone, Copy)]
pub struct FaultLimits {
    /// Logins of the load in the whole run. Each adds a session that every later step checks.
    pub max_logins: u64,
    /// Pairs in flight.
    pub max_concurrent_pairs: usize,
    /// A step lasts until the load has had this many responses.
    pub min_responses_per_step: u64,
    /// Logins must work again this soon after a node fails.
    pub max_login_outage: Duration,
}

impl Default for FaultLimits {
    fn default() -> Self {
        Self {
            max_logins: u64::MAX,
            // Enough to keep the rate even if every request times out.
            max_concurrent_pairs: 256,
            min_responses_per_step: 0,
            max_login_outage: Duration::from_secs(3),
        }
    }
}
