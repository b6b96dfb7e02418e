//! What a node has measured, and what it may use of its machine. Nodes send this to each other.

use serde::{Deserialize, Serialize};

use super::Source;

/// Milliseconds of an hour.
pub const HOUR_MS: u64 = 3_600_000;
/// How many hours a node keeps: 90 days.
pub const HOURS_MAX: u32 = 90 * 24;

/// The peaks of one node in one hour. Each figure has its own busiest minute.
///
/// As JSON and on the disk it is a row of numbers in this order; a later release may add some at the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<u32>", into = "Vec<u32>")]
pub struct Hour {
    /// Hours since the Unix epoch.
    pub hour: u32,
    /// Nodes that served, this one included.
    pub nodes: u32,
    /// Sessions that began here in a minute.
    pub sign_ins: u32,
    /// Service and proxy tickets that this node issued in a minute.
    pub tickets: u32,
    /// Sessions of the whole cluster.
    pub sessions: u32,
    /// Thousandths of a processor that the process used over a minute.
    pub processor: u32,
    /// The same for password hashes alone.
    pub passwords: u32,
    /// Resident memory in MiB.
    pub memory: u32,
    /// MiB of all tickets, as the node estimates them; 0 if not measured.
    pub ticket_memory: u32,
    /// The rates of the cluster, if every node that neither drained nor started was as busy as this one. They stay the same
    /// while the node carries the load of one that restarts. In the order of [`Hour::rates`]; `u32::MAX` if not measured.
    pub cluster_rates: [u32; 4],
}

impl Hour {
    /// The number of the hour in which a date lies.
    pub fn of(date_ms: u64) -> u32 {
        u32::try_from(date_ms / HOUR_MS).unwrap_or(u32::MAX)
    }

    /// Sign-ins, tickets, processor and passwords: the figures that nodes divide between them.
    pub fn rates(&self) -> [u32; 4] {
        [self.sign_ins, self.tickets, self.processor, self.passwords]
    }

    /// The greater of each figure.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        let pairs = Vec::from(self).into_iter().zip(Vec::from(other));
        Self::from(pairs.map(|(one, other)| one.max(other)).collect::<Vec<_>>())
    }
}

impl From<Vec<u32>> for Hour {
    fn from(row: Vec<u32>) -> Self {
        let at = |column: usize| row.get(column).copied().unwrap_or_default();
        Self {
            hour: at(0),
            nodes: at(1),
            sign_ins: at(2),
            tickets: at(3),
            sessions: at(4),
            processor: at(5),
            passwords: at(6),
            memory: at(7),
            ticket_memory: at(8),
            cluster_rates: [9, 10, 11, 12].map(|at| row.get(at).copied().unwrap_or(u32::MAX)),
        }
    }
}

impl From<Hour> for Vec<u32> {
    fn from(one: Hour) -> Self {
        let own = [
            one.hour,
            one.nodes,
            one.sign_ins,
            one.tickets,
            one.sessions,
            one.processor,
            one.passwords,
            one.memory,
            one.ticket_memory,
        ];
        own.into_iter().chain(one.cluster_rates).collect()
    }
}

/// A limit of a machine or of a control group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Limit {
    /// Nodes that name the same id share the amount.
    pub id: String,
    pub amount: u32,
}

/// What a node may use. The tightest limit of each list counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Machine {
    /// The same for all nodes under one kernel.
    pub id: String,
    /// In thousandths of a processor.
    pub processors: Vec<Limit>,
    /// In MiB.
    pub memory: Vec<Limit>,
    /// `node.threads`.
    pub request_threads: Option<usize>,
    /// `authn.password.threads`.
    pub password_threads: Option<usize>,
}

/// The answer of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    pub node: String,
    pub machine: Machine,
    pub hours: Vec<Hour>,
    /// Why the node cannot keep its peaks over a restart.
    pub problem: Option<String>,
}

/// A member of the cluster.
#[derive(Clone, Debug)]
pub struct Node {
    pub name: String,
    pub zone: Option<String>,
    /// Its answer, or why there is none.
    pub history: Result<History, Source>,
}

/// Everything that the advice rests on.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// Milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// All members, also dead ones.
    pub nodes: Vec<Node>,
    /// `tickets.max_sessions`.
    pub max_sessions: usize,
    /// Most bytes of all tickets together.
    pub max_ticket_bytes: u64,
    /// `factors.voters`.
    pub voters: Vec<String>,
    /// `cluster.view_size`.
    pub view_size: usize,
}

impl Node {
    /// Its hours of the last 90 days. Those of the future are from a clock that was wrong.
    pub(super) fn hours(&self, now: u32) -> impl Iterator<Item = &Hour> {
        let all = self.history.iter().flat_map(|history| &history.hours);
        all.filter(move |one| one.hour <= now && now - one.hour < HOURS_MAX)
    }
}
