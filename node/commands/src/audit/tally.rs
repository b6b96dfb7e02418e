//! Counts events by action, by node, and by time bucket, so that gaps in a node's log can be
//! detected.
//!
//! Memory use depends on the number of nodes and buckets, not on the number of lines. Lines may
//! come in any order.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

use anyhow::bail;
use castor_proto::ids::NodeName;
use serde::Deserialize;

use super::interval::ReportInterval;
use super::lines::AuditLine;
use castor_audit::AuditAction;

/// A cluster has at most 30 nodes, but their names change over the years.
const MAX_NODES: usize = 64;
const MAX_UNKNOWN_ACTIONS: usize = 20;
const MAX_ACTION_NAME_CHARS: usize = 64;
const MAX_BUCKETS: i64 = 10_000;
const MIN_BUCKET_MS: i64 = 60_000;
/// A gap is reported if the other nodes recorded at least this many events each, on average, during
/// it.
const MIN_GAP_EVENTS: u64 = 50;

/// The fields of an audit event that the report needs.
#[derive(Deserialize)]
struct EventFields<'a> {
    #[serde(borrow)]
    action: Cow<'a, str>,
    #[serde(borrow)]
    when: Cow<'a, str>,
    #[serde(borrow)]
    node: Cow<'a, str>,
}

/// The event counts of one node.
#[derive(Clone, Debug)]
pub(super) struct NodeTally {
    /// Events in the interval, in the order of [`AuditAction::ALL`].
    pub(super) counts: Vec<u64>,
    /// Events in the interval, unknown actions included.
    pub(super) events: u64,
    /// First and last event in the interval.
    pub(super) first_last_ms: Option<(i64, i64)>,
    buckets: Vec<u32>,
}

/// An interval in which a node recorded nothing although the others did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EventGap {
    pub(super) from_ms: i64,
    pub(super) to_ms: i64,
    pub(super) peer_events: u64,
}

/// All counts of a report.
#[derive(Debug)]
pub(super) struct AuditTally {
    pub(super) interval: ReportInterval,
    /// Events in the interval, in the order of [`AuditAction::ALL`].
    pub(super) totals: Vec<u64>,
    pub(super) nodes: BTreeMap<String, NodeTally>,
    /// Actions that this version does not know, in the interval.
    pub(super) unknown: BTreeMap<String, u64>,
    /// Events with unknown actions that did not fit into `unknown`.
    pub(super) unknown_overflow: u64,
    /// Lines that are not valid events.
    pub(super) malformed: u64,
    /// Events before or after the interval.
    pub(super) out_of_range: u64,
    /// Events in the interval from nodes that are not counted separately.
    pub(super) node_overflow: u64,
    action_indexes: HashMap<&'static str, usize>,
    bucket_ms: i64,
}

impl AuditTally {
    /// Creates an empty tally. The `expected` nodes are reported even if they have no events.
    pub(super) fn new(interval: ReportInterval, expected: &[String]) -> anyhow::Result<Self> {
        let bucket_ms = interval.length_ms().saturating_div_ceil(MAX_BUCKETS);
        let names = AuditAction::ALL.iter().enumerate();
        let mut tally = Self {
            interval,
            totals: vec![0; AuditAction::ALL.len()],
            nodes: BTreeMap::new(),
            unknown: BTreeMap::new(),
            unknown_overflow: 0,
            malformed: 0,
            out_of_range: 0,
            node_overflow: 0,
            action_indexes: names
                .map(|(index, (action, _))| (action.name(), index))
                .collect(),
            bucket_ms: bucket_ms.max(MIN_BUCKET_MS),
        };
        for name in expected {
            if NodeName::parse(name).is_err() {
                bail!("--node {name:?} is not a valid node name");
            }
            tally.node_entry(name);
        }
        Ok(tally)
    }

    pub(super) fn add_line(&mut self, line: AuditLine<'_>) {
        let AuditLine::Complete(text) = line else {
            self.malformed += 1;
            return;
        };
        if text.trim_ascii().is_empty() {
            return;
        }
        let record: Option<EventFields<'_>> = serde_json::from_slice(text).ok();
        let Some(record) = record.filter(|r| NodeName::parse(&r.node).is_ok()) else {
            self.malformed += 1;
            return;
        };
        match record.when.parse::<jiff::Timestamp>() {
            Ok(time) => self.add_event(&record, time.as_millisecond()),
            Err(_) => self.malformed += 1,
        }
    }

    fn add_event(&mut self, record: &EventFields<'_>, time_ms: i64) {
        let in_range = self.interval.contains(time_ms);
        let action = self.action_indexes.get(&*record.action).copied();
        let bucket = (time_ms - self.interval.from_ms) / self.bucket_ms;
        let node_tally = self.node_entry(&record.node);
        if !in_range {
            self.out_of_range += 1;
            return;
        }
        match node_tally {
            Some(node) => node.count_event(
                action,
                time_ms,
                usize::try_from(bucket).unwrap_or(usize::MAX),
            ),
            None => self.node_overflow += 1,
        }
        match action.and_then(|index| self.totals.get_mut(index)) {
            Some(total) => *total += 1,
            None => self.add_unknown_action(&record.action),
        }
    }

    fn add_unknown_action(&mut self, name: &str) {
        let name: String = name.chars().take(MAX_ACTION_NAME_CHARS).collect();
        if self.unknown.len() < MAX_UNKNOWN_ACTIONS || self.unknown.contains_key(&name) {
            *self.unknown.entry(name).or_default() += 1;
        } else {
            self.unknown_overflow += 1;
        }
    }

    /// Returns the tally of a node, creating it if needed, or `None` if there are too many nodes.
    fn node_entry(&mut self, name: &str) -> Option<&mut NodeTally> {
        if !self.nodes.contains_key(name) {
            if self.nodes.len() >= MAX_NODES {
                return None;
            }
            let bucket_count = self
                .interval
                .length_ms()
                .saturating_div_ceil(self.bucket_ms);
            let empty = NodeTally {
                counts: vec![0; AuditAction::ALL.len()],
                events: 0,
                first_last_ms: None,
                buckets: vec![0; usize::try_from(bucket_count).unwrap_or_default()],
            };
            self.nodes.insert(name.to_owned(), empty);
        }
        self.nodes.get_mut(name)
    }

    pub(super) fn total(&self, action: AuditAction) -> u64 {
        let index = self.action_indexes.get(action.name());
        index
            .and_then(|index| self.totals.get(*index))
            .copied()
            .unwrap_or(0)
    }

    /// Returns the number of events in the interval.
    pub(super) fn event_count(&self) -> u64 {
        let unknown: u64 = self.unknown.values().sum();
        self.totals.iter().sum::<u64>() + unknown + self.unknown_overflow
    }

    /// Returns the periods in which `node` recorded nothing while the other nodes were busy.
    pub(super) fn find_gaps(&self, node: &NodeTally) -> Vec<EventGap> {
        let active_nodes = self.nodes.values().filter(|n| n.events > 0).count();
        let peer_count = active_nodes.saturating_sub(1) as u64;
        let mut gaps = Vec::new();
        let mut open_gap: Option<(i64, u64)> = None;
        for (index, own_events) in node.buckets.iter().enumerate() {
            let peer_events: u64 = self
                .nodes
                .values()
                .filter_map(|n| n.buckets.get(index))
                .map(|c| u64::from(*c))
                .sum();
            let start = self.interval.from_ms
                + i64::try_from(index)
                    .unwrap_or(i64::MAX)
                    .saturating_mul(self.bucket_ms);
            if *own_events == 0 {
                let (since, so_far) = open_gap.unwrap_or((start, 0));
                open_gap = Some((since, so_far + peer_events));
            } else if let Some((since, peer_events)) = open_gap.take() {
                gaps.push(EventGap {
                    from_ms: since,
                    to_ms: start,
                    peer_events,
                });
            }
        }
        if let Some((since, peer_events)) = open_gap {
            gaps.push(EventGap {
                from_ms: since,
                to_ms: self.interval.to_ms,
                peer_events,
            });
        }
        gaps.retain(|s| peer_count > 0 && s.peer_events >= MIN_GAP_EVENTS * peer_count);
        gaps
    }
}

impl NodeTally {
    fn count_event(&mut self, action: Option<usize>, time_ms: i64, bucket: usize) {
        self.events += 1;
        if let Some(count) = action.and_then(|index| self.counts.get_mut(index)) {
            *count += 1;
        }
        if let Some(count) = self.buckets.get_mut(bucket) {
            *count = count.saturating_add(1);
        }
        let (first, last) = self.first_last_ms.unwrap_or((time_ms, time_ms));
        self.first_last_ms = Some((first.min(time_ms), last.max(time_ms)));
    }
}

/// Ceiling division, which is not yet stable for signed integers.
trait DivCeil {
    fn saturating_div_ceil(self, divisor: i64) -> i64;
}

impl DivCeil for i64 {
    fn saturating_div_ceil(self, divisor: i64) -> i64 {
        let divisor = divisor.max(1);
        self.saturating_add(divisor - 1) / divisor
    }
}
