//! Records the logins, refusals and replication lag of the last hour, and merges the records of all
//! nodes for the console.
//!
//! A node samples existing counters, so requests pay nothing. The record is kept only in memory. A
//! node's lag is measured by its peers, and is therefore known even while the node is down.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use castor_audit::{Audit, AuditAction};
use castor_cluster::peer_query::PeerQueries;
use castor_proto::time::WallMs;
use castor_replication::driver::{Readiness, ReplicationHandle, member_state_label};
use serde::{Deserialize, Serialize};

/// The resolution of the record.
pub(crate) const STEP_MS: u64 = 60_000;
/// A node is reported as lagging from this lag on.
pub(crate) const MIN_NOTABLE_LAG_MS: u64 = 1_000;
const MAX_MINUTES: u64 = 60;
/// The charts of a cluster that has just started are this short, so that its few values are legible.
const MIN_MINUTES: u64 = 15;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const QUERY_TOPIC: &str = "activity";
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Lag in milliseconds by node name. A node whose lag is unknown is absent.
pub(crate) type LagByNode = BTreeMap<String, u64>;

/// The activity of a node or of the cluster in one minute.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MinuteActivity {
    pub(crate) logins: u64,
    pub(crate) refusals: u64,
    pub(crate) peak_lag: LagByNode,
}

/// The last hour of all nodes that responded.
#[derive(Debug)]
pub(crate) struct ClusterActivity {
    /// The start of the first minute.
    pub(crate) start: WallMs,
    /// Oldest first; `None` if no node has recorded the minute.
    pub(crate) minutes: Vec<Option<MinuteActivity>>,
    pub(crate) current_lag: LagByNode,
    /// The nodes whose record begins later than that of the others.
    pub(crate) restarted: Vec<String>,
    /// The nodes whose release keeps no record.
    pub(crate) outdated: Vec<String>,
    pub(crate) unresponsive: Vec<String>,
}

/// Records the activity of this node; cheap to clone.
#[derive(Clone, Debug)]
pub struct ActivityRecorder {
    replication: ReplicationHandle,
    audit: Audit,
    peer_queries: PeerQueries,
    record: Arc<Mutex<NodeActivity>>,
}

/// The record of one node, which is also its response to a peer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct NodeActivity {
    /// By minutes since the Unix epoch.
    minutes: BTreeMap<u64, MinuteActivity>,
    latest: ActivitySample,
}

/// The counters since the node started, and the lag of its peers at one moment.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct ActivitySample {
    logins: u64,
    refusals: u64,
    lag: LagByNode,
}

impl ActivityRecorder {
    /// Creates a recorder that exchanges its record with the peers.
    pub(super) fn new(
        replication: &ReplicationHandle,
        audit: &Audit,
        queries: &PeerQueries,
    ) -> Self {
        let recorder = Self {
            replication: replication.clone(),
            audit: audit.clone(),
            peer_queries: queries.clone(),
            record: Arc::default(),
        };

        let served = recorder.clone();
        queries.register(QUERY_TOPIC, move |_, (): ()| {
            let recorder = served.clone();
            async move { recorder.report().await }
        });
        recorder
    }

    /// Takes samples until the task is aborted.
    pub async fn run(self) {
        loop {
            self.sample().await;
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Queries all nodes, and merges their records.
    pub(crate) async fn collect(&self) -> ClusterActivity {
        let queries = &self.peer_queries;
        let reachable = queries.reachable_peers().await;
        let mut responses = queries.query_all(QUERY_TOPIC, &(), QUERY_TIMEOUT).await;
        let mut peers = queries.peers().await;
        peers.sort();
        peers.dedup();

        let mut records = BTreeMap::new();
        let mut outdated = Vec::new();
        let mut unresponsive = Vec::new();
        for peer in peers {
            match responses.remove(&peer) {
                Some(Ok(record)) => drop(records.insert(peer.to_string(), record)),
                None if reachable.contains(&peer) => outdated.push(peer.to_string()),
                _ => unresponsive.push(peer.to_string()),
            }
        }

        let minute = self.current_minute();
        records.insert(self.replication.node().to_string(), self.report().await);
        ClusterActivity {
            outdated,
            unresponsive,
            ..merge_records(&records, minute)
        }
    }

    async fn report(&self) -> NodeActivity {
        self.sample().await;
        self.lock().clone()
    }

    async fn sample(&self) {
        // The node may not know the cluster's time yet.
        if self.replication.readiness() == Readiness::Bootstrapping {
            return;
        }
        let status = self.replication.status().await;
        let peers = status.map(|status| status.peers).unwrap_or_default();
        // The engine also reports 0 for a peer that is starting, or down while nothing is written.
        let measured = peers.iter().filter(|peer| {
            let state = member_state_label(peer.phase, peer.present);
            peer.lag > 0 || matches!(state, "ready" | "draining")
        });
        let lag = measured.map(|peer| (peer.node.to_string(), peer.lag / 1_000));
        // Read the counters under the lock, so that concurrent samples are added in order.
        let mut record = self.lock();
        let sample = ActivitySample {
            logins: self.audit.count(AuditAction::TicketGrantingTicketCreated),
            refusals: self.audit.refusal_count(),
            lag: lag.collect(),
        };
        record.add(self.current_minute(), sample);
    }

    fn current_minute(&self) -> u64 {
        self.replication.wall_now().as_millis() / STEP_MS
    }

    fn lock(&self) -> MutexGuard<'_, NodeActivity> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NodeActivity {
    fn add(&mut self, minute: u64, sample: ActivitySample) {
        // The clock may also have been set back.
        self.minutes
            .retain(|other, _| other.abs_diff(minute) < MAX_MINUTES);
        let entry = self.minutes.entry(minute).or_default();
        entry.logins += sample.logins.saturating_sub(self.latest.logins);
        entry.refusals += sample.refusals.saturating_sub(self.latest.refusals);
        raise_lag(&mut entry.peak_lag, &sample.lag);
        self.latest = sample;
    }
}

fn merge_records(records: &BTreeMap<String, NodeActivity>, last_minute: u64) -> ClusterActivity {
    let begin = |record: &NodeActivity| *record.minutes.keys().next().unwrap_or(&last_minute);
    let earliest = records.values().map(begin).min().unwrap_or_default();
    let age = last_minute.saturating_sub(earliest);
    let first_minute = last_minute.saturating_sub(age.clamp(MIN_MINUTES - 1, MAX_MINUTES - 1));
    let minutes = (first_minute..=last_minute).map(|minute| {
        let mut total = MinuteActivity::default();
        let mut observers = BTreeMap::new();
        for (node, record) in records {
            if let Some(activity) = record.minutes.get(&minute) {
                total.logins = total.logins.saturating_add(activity.logins);
                total.refusals = total.refusals.saturating_add(activity.refusals);
                observers.insert(node, &activity.peak_lag);
            }
        }
        total.peak_lag = merge_lag(&observers);
        (!observers.is_empty()).then_some(total)
    });
    // Nodes that start together may do so in adjacent minutes.
    let restarted = (records.iter()).filter(|(_, record)| begin(record) - earliest > 1);
    let current = (records.iter()).map(|(node, record)| (node, &record.latest.lag));
    ClusterActivity {
        start: WallMs::from_millis(first_minute * STEP_MS),
        minutes: minutes.collect(),
        current_lag: merge_lag(&current.collect()),
        restarted: restarted.map(|(node, _)| node.clone()).collect(),
        outdated: Vec::new(),
        unresponsive: Vec::new(),
    }
}

/// Returns the highest lag that any observer has measured for each node.
///
/// To a node that is cut off, most of the cluster seems to lag. Its measurements are ignored if a
/// well-connected node reports that node as lagging, so that only the cause stands out.
fn merge_lag(observers: &BTreeMap<&String, &LagByNode>) -> LagByNode {
    let is_notable = |lag_ms: &u64| *lag_ms >= MIN_NOTABLE_LAG_MS;
    let (cut_off, connected): (Vec<_>, Vec<_>) = observers.iter().partition(|(_, lag)| {
        let lagging = lag.values().filter(|lag_ms| is_notable(lag_ms));
        2 * lagging.count() > lag.len() + 1
    });
    let mut confirmed = LagByNode::new();
    for (_, lag) in connected {
        raise_lag(&mut confirmed, lag);
    }
    let mut merged = confirmed.clone();
    for (observer, lag) in cut_off {
        if !confirmed.get(*observer).is_some_and(is_notable) {
            raise_lag(&mut merged, lag);
        }
    }
    merged
}

fn raise_lag(peaks: &mut LagByNode, lag: &LagByNode) {
    for (node, lag_ms) in lag {
        let peak = peaks.entry(node.clone()).or_default();
        *peak = (*peak).max(*lag_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(nodes: &[(&str, u64)]) -> LagByNode {
        let nodes = nodes.iter();
        nodes.map(|(node, ms)| ((*node).to_owned(), *ms)).collect()
    }

    fn sample(logins: u64, peers: &[(&str, u64)]) -> ActivitySample {
        ActivitySample {
            logins,
            refusals: 0,
            lag: lag(peers),
        }
    }

    #[test]
    fn counts_are_summed_and_unrecorded_minutes_stay_unknown() {
        let (mut a, mut b) = (NodeActivity::default(), NodeActivity::default());
        a.add(40, sample(1, &[]));
        a.add(98, sample(1, &[]));
        a.add(100, sample(3, &[("b", 70)]));
        a.add(100, sample(4, &[("b", 2)]));
        b.add(100, sample(5, &[]));
        assert_eq!(a.minutes.len(), 2);
        let merged = merge_records(&[("a".to_owned(), a), ("b".to_owned(), b)].into(), 100);
        let logins = merged.minutes[12..].iter();
        let logins: Vec<_> = logins.map(|minute| Some(minute.as_ref()?.logins)).collect();
        assert_eq!(logins, [Some(0), None, Some(8)]);
        let last = merged.minutes[14].as_ref().unwrap();
        assert_eq!(last.peak_lag, lag(&[("b", 70)]));
        assert_eq!(merged.current_lag, lag(&[("b", 2)]));
        assert_eq!(merged.restarted, ["b"]);
    }

    #[test]
    fn partition_is_attributed_to_the_isolated_node() {
        let [a, b, c] = ["a", "b", "c"].map(str::to_owned);
        let (busy, idle) = (lag(&[("b", 1), ("c", 9_000)]), lag(&[("a", 0), ("c", 0)]));
        let isolated = lag(&[("a", 8_000), ("b", 8_000)]);
        let merged = merge_lag(&[(&a, &busy), (&b, &idle), (&c, &isolated)].into());
        assert_eq!(merged, lag(&[("a", 0), ("b", 1), ("c", 9_000)]));
        // Without a second opinion, the other two may really be down.
        assert_eq!(merge_lag(&[(&c, &isolated)].into()), isolated);
    }
}
