//! The answer of `GET /admin/v1/capacity`. A share is a fraction of the limit: 1 means that it is reached.

use castor_util::clock;
use serde::{Deserialize, Serialize};

/// Whether the cluster has the right size, and why.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CapacityAdvice {
    /// The number of nodes, a loss at the peak, and what runs out first.
    pub sentences: Vec<String>,
    /// What the advice rests on.
    pub basis: Vec<String>,
    pub verdict: SizingVerdict,
    /// Whether an operator should do something within weeks.
    pub needs_action: bool,
    /// With `add` the zone of the new node, with `remove` the node that can go.
    #[serde(rename = "which")]
    pub target: Option<String>,
    /// With `add` and `remove`: the share of the processors after the worst loss, once that is done.
    #[serde(rename = "share_afterwards")]
    pub utilization_after: Option<f64>,
    /// The loss of the node that would be missed most; absent if there is only one.
    pub node_loss: Option<FailureImpact>,
    /// The same for zones, if there are several.
    pub zone_loss: Option<FailureImpact>,
    /// The same for machines with several nodes, if there are such and others.
    pub machine_loss: Option<FailureImpact>,
    /// Whether there are several nodes, and all share one machine.
    pub is_one_machine: bool,
    /// The zone without which too few voters are left.
    #[serde(rename = "zone_of_voters")]
    pub quorum_critical_zone: Option<String>,
    /// Whether there is enough history for a trend.
    pub has_trend: bool,
    /// The figures that can run out: the first to do so, or else the nearest to its limit, comes first.
    pub forecasts: Vec<CapacityForecast>,
    pub peaks: Vec<MetricPeak>,
    /// Hours of the last 90 days of which some node has peaks.
    pub hours: usize,
    /// The greatest share of the processors on each day since the first, the last 24 hours last.
    pub days: Vec<f64>,
    pub nodes: Vec<NodePeaks>,
}

/// What to do about the number of nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SizingVerdict {
    /// The number is right.
    Keep,
    /// There are fewer than three.
    TooFew,
    /// One more is right.
    Add,
    /// One less is enough.
    Remove,
    /// The nodes have processors that their threads cannot use.
    MoreThreads,
    /// The processors are short, and one node more does not mend that.
    MoreProcessors,
    /// Nothing is short so far, but the history is too short to tell.
    TooEarly,
    /// A verdict of a later release.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Something that is measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CapacityMetric {
    /// In a minute, of all nodes.
    SignIns,
    /// In a minute, of all nodes.
    Tickets,
    Sessions,
    /// Busy processors of all nodes.
    Processor,
    /// MiB of one node.
    Memory,
    /// MiB of all tickets together.
    TicketMemory,
    /// A figure of a later release.
    #[default]
    #[serde(other)]
    Unknown,
}

impl CapacityMetric {
    /// Its name in JSON, in metrics and in the keys of texts.
    pub fn name(self) -> &'static str {
        match self {
            Self::SignIns => "sign_ins",
            Self::Tickets => "tickets",
            Self::Sessions => "sessions",
            Self::Processor => "processor",
            Self::Memory => "memory",
            Self::TicketMemory => "ticket_memory",
            Self::Unknown => "unknown",
        }
    }
}

/// What the loss of some nodes would do at the peak.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FailureImpact {
    /// The node, the zone, or the nodes of the machine.
    #[serde(rename = "of")]
    pub failure_domain: String,
    /// The share of their processors that the other nodes would need.
    #[serde(rename = "share")]
    pub utilization: f64,
}

/// When a figure reaches its limit.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CapacityForecast {
    #[serde(rename = "figure")]
    pub metric: CapacityMetric,
    /// At the peak; for the processors, after the worst loss.
    #[serde(rename = "share")]
    pub utilization: f64,
    /// 0 if a peak has reached 95 % of the limit. Absent if no trend leads there within a year.
    pub days_left: Option<u32>,
}

/// The greatest value of a figure.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MetricPeak {
    #[serde(rename = "figure")]
    pub metric: CapacityMetric,
    pub peak: f64,
    /// When its hour began, in milliseconds since the Unix epoch; absent if nothing was counted.
    pub at_ms: Option<u64>,
    /// For sign-ins and tickets an estimate, which is absent if the load was too light for one.
    pub limit: Option<f64>,
    #[serde(rename = "share")]
    pub utilization: Option<f64>,
}

impl MetricPeak {
    /// When its hour began, in UTC: `2026-10-12 09:00`.
    pub fn format_hour(&self) -> Option<String> {
        let start = clock::timestamp(self.at_ms?);
        Some(start.strftime("%Y-%m-%d %H:%M").to_string())
    }
}

/// What one node has contributed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodePeaks {
    pub node: String,
    pub zone: Option<String>,
    pub source: HistoryStatus,
    /// Hours of which it has peaks.
    pub hours: usize,
    /// Processors that it used at its own peak, and those that it has.
    pub processor: Option<f64>,
    pub processor_limit: Option<f64>,
    /// The same for memory, in MiB.
    pub memory: Option<f64>,
    pub memory_limit: Option<f64>,
    /// Why it cannot keep its peaks over a restart.
    pub problem: Option<String>,
}

/// Where the figures of a node come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HistoryStatus {
    /// It has told them.
    Measured,
    /// It serves, but does not know the question.
    OlderRelease,
    /// It is dead, or did not answer.
    #[default]
    #[serde(other)]
    NoAnswer,
}
