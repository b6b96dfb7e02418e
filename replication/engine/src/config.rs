//! The engine's time limits and sizes, each with its unit and default.

use castor_proto::ids::{Member, NodeName, ZoneName};
use castor_proto::version::{self, WireVersion};
use castor_proto::voters::VoterSet;

/// Microseconds of the monotonic clock.
pub type Micros = u64;

/// One millisecond in the engine's unit of time.
pub const MS: Micros = 1_000;

/// The shortest and the longest duration of a timeout or backoff.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DelayBounds {
    pub low: Micros,
    pub high: Micros,
}

impl DelayBounds {
    pub const fn new(low: Micros, high: Micros) -> Self {
        Self { low, high }
    }
}

/// The default limit on the total size of all tickets: 8 GiB.
pub const DEFAULT_MAX_BYTES: u64 = 8 << 30;

/// The settings of an engine.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's name and incarnation.
    pub me: Member,
    /// The zone of this node (rule 2). Default none.
    pub zone: Option<ZoneName>,
    /// The target number of members in a view (K in rule 2): 1, 3 or 5. Default 3.
    pub view_size: usize,
    /// The nodes that decide who uses a TOTP code (rule 23). Default none, so that no code can be used.
    pub voters: VoterSet,
    /// Whether `voters` are in force without a stored record, for a host that has no disk. Default true.
    pub has_fixed_voters: bool,
    /// The length of a TOTP time step. Default 30 s.
    pub step_ms: u64,
    /// How long a rotated refresh token can still be exchanged for its successor (rule 37). Default
    /// 60 s.
    pub refresh_grace_ms: u64,
    /// Whether this node runs for the first time, and so cannot have forgotten any votes on codes.
    /// Default false.
    pub first_start: bool,
    /// The hash key for entry digests. The same on all nodes of the cluster, and never changed.
    pub digest_key: [u8; 32],
    /// How long a new session or a logout waits for acknowledgments (rules 15 and 16). Default 1 s.
    pub ack_timeout: Micros,
    /// Bounds of the timeout for a member to store a service or proxy ticket (rule 3): 150 ms to 1
    /// s.
    pub store_timeout: DelayBounds,
    /// Bounds of the timeout for a member's vote on a claim (rule 7): 30 ms to 1 s.
    pub claim_timeout: DelayBounds,
    /// Bounds of the delay before a fallback ballot (rule 7): 5 ms to 40 ms.
    pub backoff: DelayBounds,
    /// Time limit of a whole claim (rule 7). Default 2 s.
    pub claim_deadline: Micros,
    /// Bounds of the timeout for looking up a ticket at other nodes (rule 8): 300 ms to 1 s.
    pub find_timeout: DelayBounds,
    /// Bounds of the timeout for querying other nodes for a session's last use (rule 17): 200 ms to
    /// 1 s.
    pub idle_timeout: DelayBounds,
    /// How long a retry of the request that consumed a ticket gets the same response (rule 8).
    /// Default 5 s.
    pub replay_ms: u64,
    /// The tolerated clock skew (S in rule 10). Default 2 s.
    pub tolerance_ms: u64,
    /// How long an idle session is kept after its idle limit (rule 17). Default 10 min.
    pub idle_grace_ms: u64,
    /// Whether services get a logout request when a session expires (rule 15b). Default false.
    pub logout_on_expiry: bool,
    /// The maximum session lifetime in this cluster. The tombstone of an unknown session is kept
    /// this long. Default 90 days.
    pub max_lifetime_ms: u64,
    /// How long an empty node waits for unresponsive seeds (rule 20). Default 5 s.
    pub bootstrap_wait: Micros,
    /// An empty node starts a cluster only with a majority of this many nodes (rule 40). Default 0.
    pub expected_nodes: usize,
    /// Whether this process has served before, or an operator has confirmed that the other nodes
    /// are gone. Default false.
    pub may_start_alone: bool,
    /// Whether a node without a donor waits for [`Command::Restore`](crate::Command::Restore)
    /// before it starts. Default false.
    pub wait_for_restore: bool,
    /// Whether the host stores a journal. Default false.
    pub has_journal: bool,
    /// How long a restore waits for missing journals or the correct time. Default 60 s.
    pub restore_wait: Micros,
    /// How long it waits for missing journals once a majority of the members is back. Default 8 s.
    pub majority_restore_wait: Micros,
    /// Time limit of a drain (rule 21). Default 15 s.
    pub drain_timeout: Micros,
    /// How long after the last disturbance a difference is reported as a divergence (rule 19).
    /// Default 10 s.
    pub quiet_period: Micros,
    /// The wire version for peers whose link has not negotiated one. Defaults to the current
    /// version.
    pub wire: WireVersion,
    /// Interval of session uses, and of the heartbeats between ready nodes (rule 49). Default 400 ms.
    pub tick_interval: Micros,
    /// Interval of all other heartbeats, and of housekeeping. Default 250 ms.
    pub ping_interval: Micros,
    /// How long a peer that is neither linked nor alive is remembered, with its lag. Default 24 h.
    pub forget_after: Micros,
    /// The minimum delay before unacknowledged deltas are resent. It grows with the measured round
    /// trip, and doubles up to 2 s. Default 300 ms.
    pub resend_delay: Micros,
    /// The minimum interval between batches to a peer while no request waits for them. Default 10
    /// ms.
    pub batch_interval: Micros,
    /// The maximum number of deltas kept for peers that resume a stream. Default 65,536.
    pub max_log_deltas: usize,
    /// The maximum number of deltas per batch. Default 2,048; must not exceed the wire format's
    /// limit.
    pub max_batch_deltas: usize,
    /// The maximum size of the entries in one message. Default 256 KiB.
    pub batch_bytes: usize,
    /// The maximum number of live sessions, and separately of live proxy-granting tickets. New
    /// tickets of a kind are refused at this limit, or when there are as many tombstones. Default
    /// 5,000,000.
    pub max_entries: usize,
    /// The limit on the estimated total size of all tickets. New sessions are refused above the
    /// lowest limit in the cluster. Default [`DEFAULT_MAX_BYTES`].
    pub max_bytes: u64,
    /// The maximum number of service and proxy tickets. Default 1,000,000.
    pub max_single_use: usize,
    /// How long failed logins are counted (rule 25). Default 1 h.
    pub failure_retention_ms: u64,
    /// The maximum number of failed-login counters. The oldest are evicted first. Default 100,000,
    /// about 11 MiB.
    pub max_failure_counters: usize,
    /// The maximum number of concurrent operations. Default 65,536.
    pub max_operations: usize,
}

/// The settings that can change while the engine runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineTuning {
    /// See [`Config::expected_nodes`].
    pub expected_nodes: usize,

    /// See [`Config::max_entries`].
    pub max_entries: usize,
    /// See [`Config::logout_on_expiry`].
    pub logout_on_expiry: bool,
    /// See [`Config::max_lifetime_ms`]. It never decreases in a running process, because existing
    /// sessions keep their lifetime.
    pub max_lifetime_ms: u64,
}

impl Config {
    /// Applies changed settings.
    pub fn tune(&mut self, tuning: EngineTuning) {
        self.expected_nodes = tuning.expected_nodes;
        self.max_entries = tuning.max_entries;
        self.logout_on_expiry = tuning.logout_on_expiry;
        self.max_lifetime_ms = self.max_lifetime_ms.max(tuning.max_lifetime_ms);
    }

    /// Returns the default settings for the member `me`.
    pub fn new(me: Member, digest_key: [u8; 32]) -> Self {
        Self {
            me,
            zone: None,
            view_size: 3,
            voters: VoterSet::default(),
            has_fixed_voters: true,
            step_ms: 30_000,
            refresh_grace_ms: 60_000,
            first_start: false,
            digest_key,
            ack_timeout: 1_000 * MS,
            store_timeout: DelayBounds::new(150 * MS, 1_000 * MS),
            claim_timeout: DelayBounds::new(30 * MS, 1_000 * MS),
            backoff: DelayBounds::new(5 * MS, 40 * MS),
            claim_deadline: 2_000 * MS,
            find_timeout: DelayBounds::new(300 * MS, 1_000 * MS),
            idle_timeout: DelayBounds::new(200 * MS, 1_000 * MS),
            replay_ms: 5_000,
            tolerance_ms: 2_000,
            idle_grace_ms: 600_000,
            logout_on_expiry: false,
            max_lifetime_ms: 90 * 86_400_000,
            bootstrap_wait: 5_000 * MS,
            expected_nodes: 0,
            may_start_alone: false,
            wait_for_restore: false,
            has_journal: false,
            restore_wait: 60_000 * MS,
            majority_restore_wait: 8_000 * MS,
            drain_timeout: 15_000 * MS,
            quiet_period: 10_000 * MS,
            wire: version::CURRENT,
            tick_interval: 400 * MS,
            ping_interval: 250 * MS,
            forget_after: 86_400_000 * MS,
            resend_delay: 300 * MS,
            batch_interval: 10 * MS,
            max_log_deltas: 65_536,
            max_batch_deltas: 2_048,
            batch_bytes: 256 * 1024,
            max_entries: 5_000_000,
            max_bytes: DEFAULT_MAX_BYTES,
            max_single_use: 1_000_000,
            failure_retention_ms: 3_600_000,
            max_failure_counters: 100_000,
            max_operations: 65_536,
        }
    }

    pub(crate) fn is_voter(&self, node: &NodeName) -> bool {
        self.voters.contains(node)
    }
}
