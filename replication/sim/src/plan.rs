//! Everything that a seed determines: size, limits, clocks, and the kinds and frequency of faults.

use castor_engine::Config;

use crate::random::SimRng;
use crate::world::{MS, NetworkProfile, RELIABLE_NETWORK};

/// The kind of fault that dominates a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultScenario {
    /// Some of everything.
    Mixed,
    /// Processes die and restart quickly.
    Restarts,
    /// Links are cut, in one or both directions.
    Cuts,
    /// Messages are lost, repeated and late.
    Storms,
    /// Processes are suspended and later resumed.
    Stops,
    /// Clocks of hosts step, also while a process starts.
    Clocks,
    /// The cluster is larger than a view, votes are lost, repeated and late, and most tickets have competing
    /// claims.
    Contention,
    /// Processes crash and restart, and bootstrap slowly while the other nodes keep changing.
    SlowBootstrap,
    /// The nodes are at two sites, which get partitioned or fail as a whole.
    Sites,
    /// Users present one-time codes while voters restart and their list changes.
    Codes,
    /// Clients refresh their tokens while responses are lost and nodes are partitioned.
    Refresh,
    /// Thirty nodes. Processes die while their last changes have reached only some of the others.
    Thirty,
}

/// Everything that a seed determines before the run starts.
#[derive(Debug, Clone)]
pub struct SimPlan {
    /// The seed.
    pub seed: u64,
    /// Number of nodes.
    pub size: usize,
    /// How many of the nodes are at the first of two sites; 0 if no node has a zone.
    pub first_site_size: usize,
    /// The dominant kind of fault.
    pub scenario: FaultScenario,
    /// Length of the phase with faults, microseconds.
    pub length: u64,
    /// Mean pause between two requests, microseconds.
    pub request_interval: u64,
    /// Mean pause between two faults, microseconds.
    pub fault_interval: u64,
    /// The network without faults.
    pub network: NetworkProfile,
    /// The network for messages of the bulk lane, if different.
    pub bulk: Option<NetworkProfile>,
    /// The network for messages of the stream lane, if different.
    pub stream: Option<NetworkProfile>,
    /// The clock of each host minus true time, milliseconds.
    pub skew_ms: Vec<i64>,
    /// How much faster each node's clock runs, in parts per million.
    pub drift_ppm: Vec<i64>,
    /// The engine's limits.
    pub limits: EngineLimits,
}

/// Limits of the engine, most of them far smaller than in production.
#[derive(Debug, Clone, Copy)]
pub struct EngineLimits {
    /// The target number of members in a view (K in rule 2).
    pub view_size: usize,
    /// Changes kept for peers that resume.
    pub max_log_deltas: usize,
    /// Changes in a batch.
    pub max_batch_deltas: usize,
    /// Bytes in a message.
    pub batch_bytes: usize,
    /// Concurrent operations.
    pub max_operations: usize,
    /// Service and proxy tickets.
    pub max_single_use: usize,
    /// Sessions, and separately proxy-granting tickets.
    pub max_entries: usize,
    /// How long an idle session is kept after its limit, milliseconds.
    pub idle_grace_ms: u64,
}

impl EngineLimits {
    fn draw(random: &mut SimRng) -> Self {
        let mut pick = |choices: &[usize]| random.pick(choices).unwrap_or(1);
        let view_size = pick(&[1, 3, 3, 3, 3, 5]);
        let max_log_deltas = pick(&[4, 16, 16, 64, 1_024, 65_536]);
        let max_batch_deltas = pick(&[1, 3, 3, 16, 2_048]);
        let batch_bytes = pick(&[500, 1_500, 1_500, 8_000, 256 << 10]);
        let max_operations = pick(&[4, 16, 65_536, 65_536, 65_536]);
        let max_single_use = pick(&[30, 200, 1_000_000, 1_000_000, 1_000_000]);
        let max_entries = pick(&[40, 5_000_000, 5_000_000, 5_000_000]);
        let idle_grace_ms = pick(&[1_000, 5_000, 600_000]) as u64;
        Self {
            view_size,
            max_log_deltas,
            max_batch_deltas,
            batch_bytes,
            max_operations,
            max_single_use,
            max_entries,
            idle_grace_ms,
        }
    }

    /// Raises the limits so that no request is refused, and fixes the view size at three.
    fn for_votes(self) -> Self {
        Self {
            view_size: 3,
            max_operations: 65_536,
            max_single_use: 1_000_000,
            max_entries: 5_000_000,
            ..self
        }
    }

    /// Applies the limits to an engine's configuration.
    pub fn apply(&self, config: &mut Config) {
        config.view_size = self.view_size;
        config.max_log_deltas = self.max_log_deltas;
        config.max_batch_deltas = self.max_batch_deltas;
        config.batch_bytes = self.batch_bytes;
        config.max_operations = self.max_operations;
        config.max_single_use = self.max_single_use;
        config.max_entries = self.max_entries;
        config.idle_grace_ms = self.idle_grace_ms;
    }
}

/// The seed modulo this number selects `Contention`, `SlowBootstrap` or slow streams.
const CYCLE: u64 = 8;
const CONTENTION_SLOT: u64 = 5;
const SLOW_BOOTSTRAP_SLOT: u64 = 2;
const SLOW_STREAM_SLOT: u64 = 6;
/// This and the following slots are modulo twice the cycle. No known seed has the slot of `Sites`.
const SITES_SLOT: u64 = 7;
const CODES_SLOT: u64 = 12;
const REFRESH_SLOT: u64 = 15;
/// The slots for runs with `cluster.expect`, and for runs whose silent seeds refuse.
const EXPECT_SLOT: u64 = 3;
const REFUSE_SLOT: u64 = 11;
/// Seeds that differ by a multiple of this have the same slots.
pub const PERIOD: u64 = 8 * CYCLE;
/// One in four of the seeds with `Codes`.
const KEEPS_VOTERS_SLOT: u64 = CODES_SLOT + 4 * CYCLE;

/// Seeds from this one on use the scenario `Thirty`. A simulated year never gets this far.
pub const FIRST_THIRTY_NODE_SEED: u64 = 30_000_000_000;

/// The scenarios of seeds that have no special slot.
const GENERAL_SCENARIOS: [FaultScenario; 8] = [
    FaultScenario::Mixed,
    FaultScenario::Mixed,
    FaultScenario::Mixed,
    FaultScenario::Restarts,
    FaultScenario::Cuts,
    FaultScenario::Storms,
    FaultScenario::Stops,
    FaultScenario::Clocks,
];

/// Networks without faults.
const BASE_NETWORKS: [NetworkProfile; 5] = [
    RELIABLE_NETWORK,
    RELIABLE_NETWORK,
    NetworkProfile {
        delay: (200, 3_000),
        ..RELIABLE_NETWORK
    },
    NetworkProfile {
        delay: (2_000, 6_000),
        ..RELIABLE_NETWORK
    },
    NetworkProfile {
        delay: (100, 10_000),
        loss: 5,
        duplicated: 10,
        ..RELIABLE_NETWORK
    },
];

/// Returns the `index`-th seed with the scenario `Contention`.
pub(crate) fn contention_seed(index: u64) -> u64 {
    index * CYCLE + CONTENTION_SLOT
}

impl SimPlan {
    /// The plan of a seed. The same seed always has the same plan.
    pub fn from_seed(seed: u64) -> Self {
        if seed >= FIRST_THIRTY_NODE_SEED {
            Self::thirty_nodes(seed)
        } else {
            Self::small_cluster(seed)
        }
    }

    /// Whether an empty node needs a majority of all nodes to start a cluster.
    pub fn expects_all(&self) -> bool {
        self.seed < FIRST_THIRTY_NODE_SEED && self.seed % (2 * CYCLE) == EXPECT_SLOT
    }

    /// Whether the voter list never changes, so that a restarted voter can recover its votes.
    pub fn keeps_voters(&self) -> bool {
        self.seed % PERIOD == KEEPS_VOTERS_SLOT
    }

    /// Whether silent seed nodes are reported to the engine as refusing.
    pub fn silent_seeds_refuse(&self) -> bool {
        self.seed < FIRST_THIRTY_NODE_SEED && self.seed % (2 * CYCLE) == REFUSE_SLOT
    }

    /// Builds a short plan with frequent faults, because simulating thirty nodes for a second costs
    /// as much as three nodes for two minutes.
    fn thirty_nodes(seed: u64) -> Self {
        let mut random = SimRng::new(seed, "plan");
        let size = 30;
        let late = NetworkProfile {
            delay: (1_000, 100_000),
            ..RELIABLE_NETWORK
        };
        Self {
            seed,
            size,
            first_site_size: 0,
            scenario: FaultScenario::Thirty,
            length: 20_000 * MS,
            request_interval: random.between(15, 30) * MS,
            fault_interval: random.between(1_000, 3_000) * MS,
            network: random.pick(&BASE_NETWORKS).unwrap_or(RELIABLE_NETWORK),
            bulk: None,
            stream: random.once_in(2).then_some(late),
            skew_ms: (0..size).map(|_| random_skew(&mut random)).collect(),
            drift_ppm: (0..size).map(|_| random_drift(&mut random)).collect(),
            limits: EngineLimits {
                max_log_deltas: random.pick(&[64, 65_536]).unwrap_or(64),
                max_batch_deltas: 2_048,
                batch_bytes: 256 << 10,
                ..EngineLimits::draw(&mut random).for_votes()
            },
        }
    }

    fn small_cluster(seed: u64) -> Self {
        let mut random = SimRng::new(seed, "plan");
        let contention = seed % CYCLE == CONTENTION_SLOT;
        let sites = seed % (2 * CYCLE) == SITES_SLOT;
        let sizes: &[usize] = if contention || sites {
            &[4, 5, 5]
        } else {
            &[2, 3, 3, 3, 3, 4, 5]
        };
        let size = random.pick(sizes).unwrap_or(3);
        let mut scenario = random
            .pick(&GENERAL_SCENARIOS)
            .unwrap_or(FaultScenario::Mixed);
        let mut network = random.pick(&BASE_NETWORKS).unwrap_or(RELIABLE_NETWORK);
        let mut limits = EngineLimits::draw(&mut random.clone());
        let (mut bulk, mut stream) = (None, None);
        if sites {
            scenario = FaultScenario::Sites;
            limits.view_size = random.pick(&[3, 3, 5]).unwrap_or(3);
        }
        if contention {
            scenario = FaultScenario::Contention;
            limits = limits.for_votes();
            if random.once_in(3) {
                network = NetworkProfile {
                    delay: (100, random.pick(&[1_000, 20_000, 60_000]).unwrap_or(1_000)),
                    loss: random.between(20, 200),
                    duplicated: random.between(100, 900),
                    ..RELIABLE_NETWORK
                };
            }
        } else if seed % CYCLE == SLOW_STREAM_SLOT {
            // Deltas arrive late, while the other lanes stay fast.
            limits.max_batch_deltas = limits.max_batch_deltas.max(16);
            limits.batch_bytes = limits.batch_bytes.max(8_000);
            let delay = (1_000, 100_000);
            stream = Some(NetworkProfile {
                delay,
                ..RELIABLE_NETWORK
            });
        } else if seed % CYCLE == SLOW_BOOTSTRAP_SLOT {
            scenario = FaultScenario::SlowBootstrap;
            let max_delay = random.pick(&[20_000, 60_000]).unwrap_or(20_000);
            bulk = Some(NetworkProfile {
                delay: (1_000, max_delay),
                ..RELIABLE_NETWORK
            });
        }
        if seed % (2 * CYCLE) == CODES_SLOT {
            scenario = FaultScenario::Codes;
            limits = limits.for_votes();
        }
        if seed % (2 * CYCLE) == REFRESH_SLOT {
            scenario = FaultScenario::Refresh;
            limits = limits.for_votes();
        }
        Self {
            seed,
            size,
            first_site_size: if sites { 2 } else { 0 },
            scenario,
            length: random.between(60_000, 180_000) * MS,
            request_interval: random.between(30, 70) * MS,
            fault_interval: random.between(1_500, 5_000) * MS,
            network,
            bulk,
            stream,
            skew_ms: (0..size).map(|_| random_skew(&mut random)).collect(),
            drift_ppm: (0..size).map(|_| random_drift(&mut random)).collect(),
            limits,
        }
    }
}

fn random_skew(random: &mut SimRng) -> i64 {
    random.below(201) as i64 - 100
}

fn random_drift(random: &mut SimRng) -> i64 {
    random.below(1_001) as i64 - 500
}
