//! What a node has measured, and what it may use of its machine. Nodes send this to each other.

use serde::{Deserialize, Serialize};

use super::HistoryStatus;

/// Milliseconds of an hour.
pub const HOUR_MS: u64 = 3_600_000;
/// How many hours a node keeps: 90 days.
pub const MAX_HISTORY_HOURS: u32 = 90 * 24;

/// The peaks of one node in one hour. Each figure has its own busiest minute.
///
/// As JSON and on the disk it is a row of numbers in this order; a later release may add some at the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<u32>", into = "Vec<u32>")]
pub struct HourlyPeaks {
    /// Hours since the Unix epoch.
    pub hour: u32,
    /// Nodes that served, this one included.
    pub nodes: u32,
    /// Sessions that began here in a minute.
    pub logins: u32,
    /// Service and proxy tickets that this node issued in a minute.
    pub tickets: u32,
    /// Sessions of the whole cluster.
    pub sessions: u32,
    /// Thousandths of a processor that the process used over a minute.
    pub cpu: u32,
    /// The same for password hashes alone.
    pub password_cpu: u32,
    /// Resident memory in MiB.
    pub memory: u32,
    /// MiB of all tickets, as the node estimates them; 0 if not measured.
    pub ticket_memory: u32,
    /// The rates of the cluster, if every node that neither drained nor started was as busy as this one. They stay the same
    /// while the node carries the load of one that restarts. In the order of [`HourlyPeaks::rates`]; `u32::MAX` if not measured.
    pub cluster_rates: [u32; 4],
}

impl HourlyPeaks {
    /// The number of the hour in which a date lies.
    pub fn hour_number(date_ms: u64) -> u32 {
        u32::try_from(date_ms / HOUR_MS).unwrap_or(u32::MAX)
    }

    /// Sign-ins, tickets, processor and passwords: the figures that nodes divide between them.
    pub fn rates(&self) -> [u32; 4] {
        [self.logins, self.tickets, self.cpu, self.password_cpu]
    }

    /// The greater of each figure.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let pairs = Vec::from(self).into_iter().zip(Vec::from(other));
        Self::from(
            pairs
                .map(|(ours, other)| ours.max(other))
                .collect::<Vec<_>>(),
        )
    }
}

impl From<Vec<u32>> for HourlyPeaks {
    fn from(row: Vec<u32>) -> Self {
        let field = |column: usize| row.get(column).copied().unwrap_or_default();
        Self {
            hour: field(0),
            nodes: field(1),
            logins: field(2),
            tickets: field(3),
            sessions: field(4),
            cpu: field(5),
            password_cpu: field(6),
            memory: field(7),
            ticket_memory: field(8),
            cluster_rates: [9, 10, 11, 12].map(|field| row.get(field).copied().unwrap_or(u32::MAX)),
        }
    }
}

impl From<HourlyPeaks> for Vec<u32> {
    fn from(peaks: HourlyPeaks) -> Self {
        let columns = [
            peaks.hour,
            peaks.nodes,
            peaks.logins,
            peaks.tickets,
            peaks.sessions,
            peaks.cpu,
            peaks.password_cpu,
            peaks.memory,
            peaks.ticket_memory,
        ];
        columns.into_iter().chain(peaks.cluster_rates).collect()
    }
}

/// A limit of a machine or of a control group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceLimit {
    /// Nodes that name the same id share the amount.
    pub id: String,
    pub amount: u32,
}

/// What a node may use. The tightest limit of each list counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineLimits {
    /// The same for all nodes under one kernel.
    pub id: String,
    /// In thousandths of a processor.
    pub processors: Vec<ResourceLimit>,
    /// In MiB.
    pub memory: Vec<ResourceLimit>,
    /// `node.threads`.
    pub request_threads: Option<usize>,
    /// `authn.password.threads`.
    pub password_threads: Option<usize>,
}

/// The answer of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LoadHistory {
    pub node: String,
    pub machine: MachineLimits,
    pub hours: Vec<HourlyPeaks>,
    /// Why the node cannot keep its peaks over a restart.
    pub problem: Option<String>,
}

/// A member of the cluster.
#[derive(Clone, Debug)]
pub struct NodeUsage {
    pub name: String,
    pub zone: Option<String>,
    /// Its answer, or why there is none.
    pub history: Result<LoadHistory, HistoryStatus>,
}

/// Everything that the advice rests on.
#[derive(Clone, Debug, Default)]
pub struct ClusterUsage {
    /// Milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// All members, also dead ones.
    pub nodes: Vec<NodeUsage>,
    /// `tickets.max_sessions`.
    pub max_sessions: usize,
    /// Most bytes of all tickets together.
    pub max_ticket_bytes: u64,
    /// `factors.voters`.
    pub voters: Vec<String>,
    /// `cluster.view_size`.
    pub view_size: usize,
}

impl NodeUsage {
    /// Its hours of the last 90 days. Those of the future are from a clock that was wrong.
    pub(super) fn recent_hours(&self, now: u32) -> impl Iterator<Item = &HourlyPeaks> {
        let hours = self.history.iter().flat_map(|history| &history.hours);
        hours.filter(move |peaks| peaks.hour <= now && now - peaks.hour < MAX_HISTORY_HOURS)
    }
}
