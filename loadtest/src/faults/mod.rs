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

/// Logins must work again this soon after a node fails.
pub const MAX_LOGIN_OUTAGE: Duration = Duration::from_secs(3);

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
}
