//! Counters for the peer port. The help texts name the unit and say when to worry.

use castor_proto::message::Lane;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

/// Counters of the links; cheap to clone.
#[derive(Clone, Debug)]
pub struct LinkMetrics {
    rejected: IntCounterVec,
    bytes: IntCounterVec,
    batches: IntCounterVec,
    queue_full: IntCounterVec,
    oversize: IntCounterVec,
    gossip_dropped: IntCounter,
    restarts: IntCounterVec,
    links: IntGaugeVec,
    receive_buffer: IntGauge,
}

impl LinkMetrics {
    /// Registers the counters.
    ///
    /// # Errors
    /// Fails if a metric is already registered.
    pub fn register(registry: &Registry) -> prometheus::Result<Self> {
        let counter = |name: &str, help: &str, labels: &[&str]| {
            let counter = IntCounterVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(counter.clone()))?;
            prometheus::Result::Ok(counter)
        };
        let rejected = counter(
            "castor_replication_rejected_total",
            "Messages rejected at the peer port, by reason.",
            &["reason"],
        )?;
        let bytes = counter(
            "castor_replication_bytes_total",
            "Bytes in the encrypted batches.",
            &["peer", "direction"],
        )?;
        let batches = counter(
            "castor_replication_batches_total",
            "Encrypted batches, which grow under load.",
            &["peer", "direction"],
        )?;
        let queue_full = counter(
            "castor_replication_queue_full_total",
            "Messages dropped by a full queue; anti-entropy repairs this.",
            &["peer", "lane"],
        )?;
        let oversize = counter(
            "castor_replication_oversize_total",
            "Messages too large to send. Must stay 0.",
            &["peer", "lane"],
        )?;
        let restarts = counter(
            "castor_replication_restarts_total",
            "Restarts of `gossip` or `engine` after a fault. Must stay 0.",
            &["part"],
        )?;
        let gossip_dropped = IntCounter::new(
            "castor_replication_gossip_dropped_total",
            "Gossip messages dropped by a full queue; gossip resends them.",
        )?;
        registry.register(Box::new(gossip_dropped.clone()))?;
        let links = IntGaugeVec::new(
            Opts::new(
                "castor_replication_links",
                "Peer connections, `in` and `out`; a bidirectional one appears in both.",
            ),
            &["direction"],
        )?;
        registry.register(Box::new(links.clone()))?;
        let receive_buffer = IntGauge::new(
            "castor_replication_receive_buffer_bytes",
            "Receive buffer of the peer port. Raise it if it is below 4194304.",
        )?;
        registry.register(Box::new(receive_buffer.clone()))?;
        let metrics = Self {
            rejected,
            bytes,
            batches,
            queue_full,
            oversize,
            gossip_dropped,
            restarts,
            links,
            receive_buffer,
        };
        metrics.init_series();
        Ok(metrics)
    }

    /// Creates every series at the start.
    fn init_series(&self) {
        for reason in REASONS {
            self.rejected.with_label_values(&[reason]).inc_by(0);
        }
        for part in ["gossip", "engine"] {
            self.restarts.with_label_values(&[part]).inc_by(0);
        }
        self.reset_links();
    }

    /// Sets the link gauges to zero, as at the start of the network.
    pub fn reset_links(&self) {
        for direction in ["in", "out"] {
            self.links.with_label_values(&[direction]).set(0);
        }
    }

    /// Sets the size of the receive buffer of the peer port.
    pub(super) fn set_receive_buffer(&self, bytes: usize) {
        self.receive_buffer.set(bytes as i64);
    }

    /// Counts a restart of `gossip` or `engine`.
    pub fn record_restart(&self, part: &str) {
        self.restarts.with_label_values(&[part]).inc();
    }

    /// Returns how often a component has been restarted.
    #[must_use]
    pub fn restarts(&self, part: &str) -> u64 {
        self.restarts.with_label_values(&[part]).get()
    }

    /// Counts a rejected connection or message.
    pub fn record_rejection(&self, reason: &str) {
        self.rejected.with_label_values(&[reason]).inc();
    }

    /// Returns the number of rejections for this reason.
    #[must_use]
    pub fn rejected_count(&self, reason: &str) -> u64 {
        self.rejected.with_label_values(&[reason]).get()
    }

    /// The counters of batches exchanged with a peer; `direction` is `sent` or `received`.
    #[must_use]
    pub fn traffic(&self, peer: &str, direction: &str) -> TrafficCounters {
        TrafficCounters {
            bytes: self.bytes.with_label_values(&[peer, direction]),
            batches: self.batches.with_label_values(&[peer, direction]),
        }
    }

    /// The counter of messages that found a lane's queue full.
    #[must_use]
    pub fn queue_full(&self, peer: &str, lane: &str) -> IntCounter {
        self.queue_full.with_label_values(&[peer, lane])
    }

    /// The counter of messages too large for any batch.
    #[must_use]
    pub fn oversize(&self, peer: &str, lane: &str) -> IntCounter {
        self.oversize.with_label_values(&[peer, lane])
    }

    /// Counts a dropped gossip message.
    pub fn record_gossip_drop(&self) {
        self.gossip_dropped.inc();
    }

    /// Records that a link came up (+1) or went down (-1).
    pub fn adjust_links(&self, direction: &str, change: i64) {
        self.links.with_label_values(&[direction]).add(change);
    }
}

/// Counters of batches in one direction of one link.
#[derive(Clone, Debug)]
pub struct TrafficCounters {
    bytes: IntCounter,
    batches: IntCounter,
}

impl TrafficCounters {
    /// Counts a batch with this sealed size.
    pub fn record_batch(&self, bytes: usize) {
        self.bytes.inc_by(bytes as u64);
        self.batches.inc();
    }
}

/// Every reason, so that each series exists from the start and a rate can be computed.
const REASONS: [&str; 30] = [
    "truncated",
    "oversize",
    "frame",
    "version",
    "cluster",
    "sender",
    "receiver",
    "replay",
    "unknown_key",
    "signature",
    "aead",
    "decode",
    "limit",
    "stale",
    "backwards",
    "beyond_head",
    "expired",
    "view",
    "ahead",
    "accuses",
    "tls",
    "hello",
    "banned",
    "name_in_use",
    "gossip",
    "stream",
    "junk",
    "busy",
    "timeout",
    "crowded",
];

/// The name of a lane in metrics and logs.
pub(super) fn lane_name(lane: Lane) -> &'static str {
    match lane {
        Lane::Fast => "fast",
        Lane::Stream => "stream",
        Lane::Bulk => "bulk",
    }
}
