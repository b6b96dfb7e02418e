//! The engine's time limits and sizes, each with its unit and default.

use castor_proto::ids::{Member, NodeName, ZoneName};
use castor_proto::version::{self, WireVersion};
use castor_proto::voters::VoterSet;

/// Microseconds of the monotonic clock.
pub type Micros = u64;

/// One millisecond in the engine's unit of time.
pub const MS: Micros = 1_000;

/// Most bytes of all tickets together: 8 GiB.
pub const DEFAULT_MAX_BYTES: u64 = 8 << 30;

/// The settings of an engine.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node and this process start.
    pub me: Member,
    /// The zone of this node (rule 2). Default none.
    pub zone: Option<ZoneName>,
    /// K of rule 2: the wanted number of members in a view, 1, 3 or 5. Default 3.
    pub view_size: usize,
    /// The nodes that decide who uses a TOTP code (rule 23). Default none, so that no code can be used.
    pub voters: VoterSet,
    /// Whether `voters` are in force without a stored record, for a host that has no disk. Default true.
    pub has_fixed_voters: bool,
    /// Length of a step of TOTP codes, milliseconds. Default 30 s.
    pub step_ms: u64,
    /// How long a refresh token that was replaced still gets its successor (rule 37). Default 60 s.
    pub refresh_grace_ms: u64,
    /// No process of this node has run before, so there are no votes on codes that it could have forgotten. Default false.
    pub first_start: bool,
    /// Key of the digests of entries. The same on all nodes of the cluster, and never changed.
    pub digest_key: [u8; 32],
    /// How long a new session or a logout waits for acknowledgements (rules 15 and 16). Default 1 s.
    pub ack_timeout: Micros,
    /// Least and greatest time for a member to store a service or proxy ticket (rule 3): 150 ms to 1 s.
    pub store_timeout: (Micros, Micros),
    /// Least and greatest time for a member to answer in a claim (rule 7): 30 ms to 1 s.
    pub claim_timeout: (Micros, Micros),
    /// Least and greatest pause before a fallback ballot (rule 7): 5 ms to 40 ms.
    pub backoff: (Micros, Micros),
    /// Time limit of a whole claim (rule 7). Default 2 s.
    pub claim_deadline: Micros,
    /// Least and greatest time for other nodes to say whether they have a ticket (rule 8): 300 ms to 1 s.
    pub find_timeout: (Micros, Micros),
    /// Least and greatest time for other nodes to tell the last use of a session (rule 17): 200 ms to 1 s.
    pub idle_timeout: (Micros, Micros),
    /// How long the request that consumed a ticket gets the same answer again (rule 8). Default 5 s.
    pub replay_ms: u64,
    /// S of rule 10: tolerance between clocks. Default 2 s.
    pub tolerance_ms: u64,
    /// How long an idle session is kept after its idle limit (rule 17). Default 10 min.
    pub idle_grace_ms: u64,
    /// Whether services are told of sessions that expire (rule 15b). Default no.
    pub logout_on_expiry: bool,
    /// Longest life of a session in this cluster. A tombstone for a session that no node here knows is kept
    /// this long. Default 90 days.
    pub max_lifetime_ms: u64,
    /// How long an empty node waits for seeds that do not answer (rule 20). Default 5 s.
    pub bootstrap_wait: Micros,
    /// An empty node starts a cluster only with a majority of so many nodes (rule 40). Default 0.
    pub expected_nodes: usize,
    /// Whether this process has served before, or an operator has said that the other nodes are gone. Default false.
    pub may_start_alone: bool,
    /// Whether a node that finds nobody to bootstrap from waits for [`Command::Restore`](crate::Command::Restore) before
    /// it starts. Default no.
    pub wait_for_restore: bool,
    /// Time limit of a drain (rule 21). Default 15 s.
    pub drain_timeout: Micros,
    /// How long nothing may have happened that explains a difference, before a difference counts as a
    /// divergence (rule 19). Default 10 s.
    pub quiet_period: Micros,
    /// Newest wire version that this node uses with peers whose link has not agreed on another one. Default:
    /// the newest there is.
    pub wire: WireVersion,
    /// Interval of heartbeats on a link. Default 250 ms.
    pub ping_interval: Micros,
    /// How long a peer that is neither linked nor alive is remembered, with its lag. Default 24 h.
    pub forget_after: Micros,
    /// Shortest pause before unacknowledged changes are sent again. It grows with the measured round trips
    /// and doubles up to 2 s. Default 300 ms.
    pub resend_delay: Micros,
    /// Shortest pause between two batches to a peer while no request waits for them. Default 10 ms.
    pub batch_interval: Micros,
    /// Most changes that are kept for peers that resume. Default 65,536.
    pub max_log_deltas: usize,
    /// Most changes in one batch. Default 2,048, at most the wire's limit.
    pub max_batch_deltas: usize,
    /// Most bytes of entries in one message. Default 256 KiB.
    pub batch_bytes: usize,
    /// Most live sessions, and separately most live proxy-granting tickets. Beyond it, or when there are as
    /// many tombstones, new ones of that kind are refused. Default 5,000,000.
    pub max_entries: usize,
    /// Most bytes of all tickets together, as estimated. Beyond the lowest value in the cluster, new sessions
    /// are refused. Default [`DEFAULT_MAX_BYTES`].
    pub max_bytes: u64,
    /// Most service and proxy tickets. Default 1,000,000.
    pub max_single_use: usize,
    /// How long failed logins are counted (rule 25). Default 1 h.
    pub failure_retention_ms: u64,
    /// Most counters of failed logins. Beyond it the oldest are dropped. Default 100,000, about 11 MiB.
    pub max_failure_counters: usize,
    /// Most operations under way at once. Default 65,536.
    pub max_operations: usize,
}

/// The settings that a running engine takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineTuning {
    /// As [`Config::expected_nodes`].
    pub expected_nodes: usize,

    /// As [`Config::max_entries`].
    pub max_entries: usize,
    /// As [`Config::logout_on_expiry`].
    pub logout_on_expiry: bool,
    /// As [`Config::max_lifetime_ms`], which never becomes shorter in a running process: sessions that began earlier
    /// keep their life.
    pub max_lifetime_ms: u64,
}

impl Config {
    /// Takes changed settings.
    pub fn tune(&mut self, tuning: EngineTuning) {
        self.expected_nodes = tuning.expected_nodes;
        self.max_entries = tuning.max_entries;
        self.logout_on_expiry = tuning.logout_on_expiry;
        self.max_lifetime_ms = self.max_lifetime_ms.max(tuning.max_lifetime_ms);
    }

    /// The defaults, for one process start.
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
            store_timeout: (150 * MS, 1_000 * MS),
            claim_timeout: (30 * MS, 1_000 * MS),
            backoff: (5 * MS, 40 * MS),
            claim_deadline: 2_000 * MS,
            find_timeout: (300 * MS, 1_000 * MS),
            idle_timeout: (200 * MS, 1_000 * MS),
            replay_ms: 5_000,
            tolerance_ms: 2_000,
            idle_grace_ms: 600_000,
            logout_on_expiry: false,
            max_lifetime_ms: 90 * 86_400_000,
            bootstrap_wait: 5_000 * MS,
            expected_nodes: 0,
            may_start_alone: false,
            wait_for_restore: false,
            drain_timeout: 15_000 * MS,
            quiet_period: 10_000 * MS,
            wire: version::CURRENT,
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
