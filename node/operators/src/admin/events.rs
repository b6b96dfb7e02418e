//! Counts the recent audit events of all nodes, as `castor audit report` does for audit files.

use std::collections::BTreeMap;

use castor_proto::ids::NodeName;
use castor_proto::time::WallMs;
use serde::{Deserialize, Serialize};

use super::peers::query_peers;
use super::{Admin, AdminError};
use castor_audit::{Audit, AuditAction, MAX_RECENT_EVENTS};
use castor_cluster::peer_query::PeerQueries;

const QUERY_TOPIC: &str = "events";
const HISTOGRAM_BUCKETS: usize = 60;

/// The recent audit events of one node.
#[derive(Debug, Default, Serialize, Deserialize)]
struct NodeEvents {
    /// The time and action of each event.
    events: Vec<(WallMs, String)>,
    /// Whether the buffer is full, so that older events may have been dropped.
    is_full: bool,
}

/// Event counts for the interval that the buffers of all nodes cover completely.
#[derive(Debug)]
pub(crate) struct AuditEventCounts {
    /// The time of the first event.
    pub(crate) from: WallMs,
    /// Counts by action: first the actions that every report lists, then any others that occurred.
    pub(crate) actions: Vec<(AuditAction, usize)>,
    /// Counts in equal time buckets, oldest first.
    pub(crate) histogram: [usize; HISTOGRAM_BUCKETS],
    /// The nodes that did not respond.
    pub(crate) unresponsive: Vec<NodeName>,
}

pub(super) fn serve_event_queries(audit: &Audit, queries: &PeerQueries) {
    let audit = audit.clone();
    queries.register(QUERY_TOPIC, move |_, (): ()| {
        let recent = local_events(&audit);
        async move { recent }
    });
}

fn local_events(audit: &Audit) -> NodeEvents {
    #[derive(Deserialize)]
    struct ActionField {
        action: String,
    }
    let buffered = audit.recent();
    let events = buffered.iter().filter_map(|event| {
        let line: ActionField = serde_json::from_str(&event.json).ok()?;
        let time = WallMs::from_millis(u64::try_from(event.when.as_millisecond()).ok()?);
        Some((time, line.action))
    });
    NodeEvents {
        events: events.collect(),
        is_full: buffered.len() >= MAX_RECENT_EVENTS,
    }
}

/// Counts the recent events of all nodes.
pub(crate) async fn count_events(admin: &Admin) -> Result<AuditEventCounts, AdminError> {
    let (mut nodes, unresponsive) = query_peers::<NodeEvents>(
        &admin.replication,
        admin.peer_queries.as_ref(),
        QUERY_TOPIC,
        &(),
    )
    .await?;
    nodes.push(local_events(&admin.audit));
    Ok(AuditEventCounts {
        unresponsive,
        ..aggregate(&nodes, admin.replication.wall_now())
    })
}

fn aggregate(nodes: &[NodeEvents], now: WallMs) -> AuditEventCounts {
    let oldest = |recent: &NodeEvents| recent.events.iter().map(|(time, _)| *time).min();
    let full = nodes.iter().filter(|recent| recent.is_full);
    // A node that has dropped events would make the earlier period look quiet.
    let from = full.filter_map(oldest).max();
    let from = from.or_else(|| nodes.iter().filter_map(oldest).min());
    let from = from.unwrap_or(now).min(now);
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let mut histogram = [0; HISTOGRAM_BUCKETS];
    let span_ms = now.millis_since(from).max(1);
    let events = nodes.iter().flat_map(|recent| &recent.events);
    for (time, action) in events.filter(|(time, _)| *time >= from) {
        *counts.entry(action).or_default() += 1;
        let bucket = time
            .millis_since(from)
            .saturating_mul(HISTOGRAM_BUCKETS as u64)
            / span_ms;
        let bucket = usize::try_from(bucket)
            .unwrap_or(HISTOGRAM_BUCKETS)
            .min(HISTOGRAM_BUCKETS - 1);
        if let Some(count) = histogram.get_mut(bucket) {
            *count += 1;
        }
    }
    let count = |action: AuditAction| counts.get(action.name()).copied().unwrap_or(0);
    let others = AuditAction::ALL.iter().map(|(action, _)| *action);
    let others =
        others.filter(|action| !AuditAction::REPORTED.contains(action) && count(*action) > 0);
    let actions = AuditAction::REPORTED.into_iter().chain(others);
    AuditEventCounts {
        from,
        actions: actions.map(|action| (action, count(action))).collect(),
        histogram,
        unresponsive: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_events(is_full: bool, events: &[(WallMs, AuditAction)]) -> NodeEvents {
        let events = events
            .iter()
            .map(|(time, action)| (*time, action.name().to_owned()));
        NodeEvents {
            events: events.collect(),
            is_full,
        }
    }

    #[test]
    fn counts_only_interval_covered_by_all_nodes() {
        let (created, drained) = (AuditAction::ServiceTicketCreated, AuditAction::NodeDrained);
        let truncated = node_events(
            true,
            &[
                (WallMs::from_millis(500), created),
                (WallMs::from_millis(400), drained),
            ],
        );
        let complete = node_events(
            false,
            &[
                (WallMs::from_millis(999), created),
                (WallMs::from_millis(100), created),
            ],
        );
        let counts = aggregate(&[truncated, complete], WallMs::from_millis(1_000));
        assert_eq!(counts.from, WallMs::from_millis(400));
        let nonzero: Vec<_> = counts
            .actions
            .iter()
            .filter(|(_, count)| *count > 0)
            .collect();
        assert_eq!(nonzero, [&(created, 2), &(drained, 1)]);
        assert_eq!(
            (
                counts.histogram[0],
                counts.histogram[10],
                counts.histogram[59]
            ),
            (1, 1, 1)
        );
    }
}
