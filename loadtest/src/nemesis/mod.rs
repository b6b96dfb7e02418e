//! Injects faults into clusters of its own while people sign in: each fault into a new cluster,
//! under load through nginx, with a history that is judged.
//!
//! The modules: [`inject`] (the faults), [`sites`] (those of two sites), [`upgrade`] (the longest of them), [`ready`] (which
//! nodes are ready meanwhile), `expectation` (what users may notice), [`run`] (one run), [`report`] (the results).
//!
//! Promises: load and history begin before the fault and continue after it; in every connected group
//! of nodes, one must stay ready; after the fault, all nodes must form one cluster again in time.
//! Does not: run two faults at a time.

mod expectation;
pub mod inject;
pub mod ready;
pub mod report;
pub mod run;
pub mod sites;
mod upgrade;

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::TypedValueParser as _;
use clap::{Args, ValueEnum, value_parser};

use crate::cli::time;
use crate::logins::LoginPlan;
use crate::site::NODES_MAX;

/// What to do.
#[derive(Debug, Clone, Args)]
pub struct Plan {
    /// Which ones, in this order.
    #[arg(skip)]
    pub names: Vec<Nemesis>,
    /// The castor program
    #[arg(long, default_value = "castor")]
    pub castor: PathBuf,
    /// The castor program of the previous release, for rolling-upgrade
    #[arg(long, value_name = "CASTOR")]
    pub before: Option<PathBuf>,
    /// How long each fault lasts
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = time::parse)]
    pub duration: Duration,
    /// Delay of the line between two sites, in each direction
    #[arg(long, value_name = "TIME", default_value = "10ms", value_parser = time::parse)]
    pub line: Duration,
    /// Nodes of the cluster
    #[arg(long, default_value = "3", value_parser = value_parser!(u16).range(2..=NODES_MAX).map(usize::from))]
    pub nodes: usize,
    /// Number of starts of all nodes in start-together
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..=1000))]
    pub starts: u32,
    /// Sessions to begin before each fault
    #[arg(long, default_value = "40", value_parser = time::sessions())]
    pub sessions: usize,
    /// Load: pairs of a ticket and its validation per second
    #[arg(long, default_value_t = 30.0)]
    pub rate: f64,
    /// Load: logins per second of each kind: OIDC, SAML with either binding, and TOTP
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u32).range(0..=100))]
    pub logins: u32,
    /// Load: races per second, in which two nodes validate the same ticket at the same moment
    #[arg(long)]
    pub races: Option<f64>,
    /// Seed of all random choices. Without it, a new one
    #[arg(long)]
    pub seed: Option<u64>,
    /// Folder for the histories, and for the logs of the nodes and of nginx
    #[arg(long, value_name = "DIR")]
    pub history: Option<PathBuf>,
}

impl Plan {
    /// The load beside CAS. An upgrade has none, because the earliest release has only CAS. `slow-line` has none, because
    /// it measures a login with a real password hash.
    fn login_plan(&self, nemesis: Nemesis) -> Option<LoginPlan> {
        let has_logins =
            self.logins > 0 && !matches!(nemesis, Nemesis::RollingUpgrade | Nemesis::SlowLine);
        has_logins.then_some(LoginPlan {
            per_second: self.logins,
            nodes: self.nodes,
        })
    }
}

/// What can be done to a site, as the help says it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Nemesis {
    /// kill -9 of one node, started again later
    KillOne,
    /// SIGTERM and start of each node in turn; no request may fail
    RollingRestart,
    /// each node from the previous release to this one, back, and forward again for good; no request may fail
    RollingUpgrade,
    /// SIGSTOP of one node for 5 s
    Pause,
    /// one node cut off from the others and from nginx
    Isolate,
    /// everything that one node sends to the others is lost
    OneWay,
    /// a minority cut off from the majority, nginx reaches both
    Split,
    /// two nodes cut off from each other, and from nobody else
    CutPair,
    /// one node killed, and started again while it is cut off from the others
    RestartCut,
    /// a new node that nginx reaches, but no other node; no request may fail
    NewNodeFirewall,
    /// one host loses power: its node is gone, and all packets are dropped
    PowerOff,
    /// seeds are names and the first name server is silent; one node is killed and started
    SlowDns,
    /// nobody reads the output of the nodes; one node is killed and started
    UnreadLog,
    /// 100 ms and 5 % loss between all hosts
    SlowLossy,
    /// one node cut off and back every second
    Flap,
    /// kill -9 of two nodes at once, both started again
    KillTwo,
    /// all nodes started at the same moment, again and again
    StartTogether,
    /// the clock of one node jumps an hour ahead, and back
    ClockAhead,
    /// the clock of one node jumps an hour back, and ahead again
    ClockBehind,
    /// one node cannot open any more files or connections
    FdLimit,
    /// one node gets so little memory that the kernel kills it
    MemoryLimit,
    /// the disk of one node's audit file is full
    DiskFull,
    /// one more node joins, another leaves
    AddRemove,
    /// two sites: sign-ins measured without delay between them, then with that of --line
    SlowLine,
    /// two sites: the line between them cut, people go on at both
    CutLine,
    /// two sites: the one with the active proxy lost, people go on at the other
    LoseActive,
    /// two sites: the one with the passive proxy lost
    LosePassive,
}

impl Nemesis {
    /// Name on the command line and in reports, and what it does.
    pub fn name_and_help(self) -> (String, String) {
        let value = self.to_possible_value().unwrap_or_default();
        let says = value.get_help().map(ToString::to_string);
        (value.get_name().to_owned(), says.unwrap_or_default())
    }

    /// Name on the command line and in reports.
    pub fn name(self) -> String {
        self.name_and_help().0
    }

    /// The smallest number of nodes for this fault.
    pub fn nodes_min(self) -> usize {
        match self {
            Self::KillTwo | Self::Split | Self::CutPair => 3,
            _ if self.has_sites() => 4,
            _ => 2,
        }
    }

    /// Whether valid tickets may be refused: half of the nodes or more are gone at once, or no
    /// connected group has a majority. Refusals are counted nevertheless.
    pub fn may_refuse(self, nodes: usize) -> bool {
        match self {
            Self::KillTwo | Self::StartTogether => nodes <= 4,
            _ => nodes <= 2,
        }
    }

    /// How many of a hundred requests through nginx may fail; `None` when they are only counted.
    pub fn failed_percent_max(self) -> Option<u64> {
        match self {
            Self::RollingRestart | Self::RollingUpgrade | Self::AddRemove | Self::DiskFull => {
                Some(0)
            }
            Self::SlowLossy => Some(1),
            _ if self.has_sites() => Some(0),
            _ => None,
        }
    }

    /// Whether nginx reads a new configuration: it then closes idle connections to clients, which
    /// may be sending at that moment. A browser repeats the request, the load generator does not.
    pub fn reloads_front(self) -> bool {
        self == Self::AddRemove
    }

    /// Whether it needs one more host: for a new node, or for the second proxy.
    pub fn needs_spare_host(self) -> bool {
        matches!(self, Self::AddRemove | Self::NewNodeFirewall) || self.has_sites()
    }

    /// Whether all nodes lose their memory at once.
    pub fn forgets(self) -> bool {
        self == Self::StartTogether
    }

    /// The nodes that it affects: while the fault lasts, a race with one of these may end without an
    /// accepted request.
    pub fn touches(self, nodes: usize) -> Vec<usize> {
        match self {
            Self::SlowLossy | Self::DiskFull | Self::SlowLine | Self::NewNodeFirewall => Vec::new(),
            Self::RollingRestart
            | Self::RollingUpgrade
            | Self::StartTogether
            | Self::CutLine
            | Self::LoseActive
            | Self::LosePassive => (0..nodes).collect(),
            Self::KillTwo | Self::CutPair => vec![inject::VICTIM, inject::second_victim(nodes)],
            Self::Split => inject::minority(nodes).collect(),
            _ => vec![inject::VICTIM],
        }
    }

    /// Whether the affected nodes are as before when it is over: members with their sessions.
    pub fn restores(self) -> bool {
        !matches!(self, Self::AddRemove | Self::StartTogether)
    }

    /// Whether frames must have been lost.
    pub fn breaks_network(self) -> bool {
        matches!(
            self,
            Self::Isolate
                | Self::OneWay
                | Self::Split
                | Self::CutPair
                | Self::RestartCut
                | Self::NewNodeFirewall
                | Self::PowerOff
                | Self::SlowLossy
                | Self::Flap
                | Self::CutLine
                | Self::LoseActive
                | Self::LosePassive
        )
    }
}
