//! Everything that a seed determines: size, limits, clocks, and the kinds and frequency of faults.

use castor_engine::Config;

use crate::random::Random;
use crate::world::{CALM, MS, Weather};

/// The kind of fault that dominates a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flavour {
    /// Some of everything.
    Mixed,
    /// Processes die and restart quickly.
    Restarts,
    /// Links are cut, in one or both directions.
    Cuts,
    /// Messages are lost, repeated and late.
    Storms,
    /// Processes are stopped and continue later.
    Stops,
    /// Clocks of hosts step, also while a process starts.
    Clocks,
    /// The cluster is larger than a view, votes are lost, repeated and late, and most tickets have competing
    /// claims.
    Contention,
    /// Processes die and restart, and fill slowly while the other nodes change.
    Filling,
    /// The nodes are at two sites. The line between them is cut, and a whole site is lost.
    Sites,
    /// People use one-time codes, while voters start again and their list changes.
    Codes,
    /// Applications refresh their tokens, while answers get lost and nodes do not reach each other.
    Refresh,
    /// Thirty nodes. Processes die while their last changes have reached only some of the others.
    Thirty,
}

/// Everything that a seed determines before the run starts.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    /// Number of nodes.
    pub size: usize,
    /// How many of the nodes are at the first of two sites; 0 if no node has a zone.
    pub near: usize,
    /// The dominant kind of fault.
    pub flavour: Flavour,
    /// Length of the phase with faults, microseconds.
    pub length: u64,
    /// Mean pause between two requests, microseconds.
    pub operation_every: u64,
    /// Mean pause between two faults, microseconds.
    pub fault_every: u64,
    /// The network without faults.
    pub weather: Weather,
    /// The network for messages of the bulk lane, if different.
    pub bulk: Option<Weather>,
    /// The network for messages of the stream lane, if different.
    pub stream: Option<Weather>,
    /// The clock of each host minus true time, milliseconds.
    pub skew_ms: Vec<i64>,
    /// How much faster each node's clock runs, millionths.
    pub drift_ppm: Vec<i64>,
    /// The engine's limits.
    pub limits: Limits,
}

/// Limits of the engine, most of them far smaller than in production.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// K of rule 2.
    pub view_size: usize,
    /// Changes kept for peers that resume.
    pub ring_max: usize,
    /// Changes in a batch.
    pub batch_max: usize,
    /// Bytes in a message.
    pub batch_bytes: usize,
    /// Operations under way.
    pub ops_max: usize,
    /// Service and proxy tickets.
    pub single_use_max: usize,
    /// Sessions, and separately proxy-granting tickets.
    pub entries_max: usize,
    /// How long an idle session is kept after its limit, milliseconds.
    pub idle_grace_ms: u64,
}

impl Limits {
    fn draw(random: &mut Random) -> Self {
        let mut of = |choices: &[usize]| random.pick(choices).unwrap_or(1);
        let view_size = of(&[1, 3, 3, 3, 3, 5]);
        let ring_max = of(&[4, 16, 16, 64, 1_024, 65_536]);
        let batch_max = of(&[1, 3, 3, 16, 2_048]);
        let batch_bytes = of(&[500, 1_500, 1_500, 8_000, 256 << 10]);
        let ops_max = of(&[4, 16, 65_536, 65_536, 65_536]);
        let single_use_max = of(&[30, 200, 1_000_000, 1_000_000, 1_000_000]);
        let entries_max = of(&[40, 5_000_000, 5_000_000, 5_000_000]);
        let idle_grace_ms = of(&[1_000, 5_000, 600_000]) as u64;
        Self {
            view_size,
            ring_max,
            batch_max,
            batch_bytes,
            ops_max,
            single_use_max,
            entries_max,
            idle_grace_ms,
        }
    }

    /// No request is refused for a limit, and a view is smaller than the cluster.
    fn for_votes(self) -> Self {
        Self {
            view_size: 3,
            ops_max: 65_536,
            single_use_max: 1_000_000,
            entries_max: 5_000_000,
            ..self
        }
    }

    /// Writes them to a configuration.
    pub fn apply(&self, config: &mut Config) {
        config.view_size = self.view_size;
        config.ring_max = self.ring_max;
        config.batch_max = self.batch_max;
        config.batch_bytes = self.batch_bytes;
        config.ops_max = self.ops_max;
        config.single_use_max = self.single_use_max;
        config.entries_max = self.entries_max;
        config.idle_grace_ms = self.idle_grace_ms;
    }
}

/// Of this many successive seeds one has the flavour `Contention`, one has `Filling`, and one has slow
/// streams, always at the same place.
const PLACES: u64 = 8;
const CONTENTION_AT: u64 = 5;
const FILLING_AT: u64 = 2;
const SLOW_AT: u64 = 6;
/// Of twice as many one has the flavour `Sites`, at a place where no known seed is.
const SITES_AT: u64 = 7;
/// The same for `Codes`.
const CODES_AT: u64 = 12;
/// The same for `Refresh`.
const REFRESH_AT: u64 = 15;
/// The same for runs with `cluster.expect`, and for those whose silent seeds refuse.
const EXPECT_AT: u64 = 3;
const REFUSE_AT: u64 = 11;
/// Seeds that differ by a multiple of this have the same place in all these patterns.
pub const PERIOD: u64 = 8 * PLACES;
/// One in four of the seeds with `Codes`.
const KEEPS_VOTERS_AT: u64 = CODES_AT + 4 * PLACES;

/// The seeds from this one on have the flavour `Thirty`. No simulated year gets so far.
pub const THIRTY_FROM: u64 = 30_000_000_000;

/// The flavours of the other seeds.
const FLAVOURS: [Flavour; 8] = [
    Flavour::Mixed,
    Flavour::Mixed,
    Flavour::Mixed,
    Flavour::Restarts,
    Flavour::Cuts,
    Flavour::Storms,
    Flavour::Stops,
    Flavour::Clocks,
];

/// Networks without faults.
const WEATHERS: [Weather; 5] = [
    CALM,
    CALM,
    Weather {
        delay: (200, 3_000),
        ..CALM
    },
    Weather {
        delay: (2_000, 6_000),
        ..CALM
    },
    Weather {
        delay: (100, 10_000),
        loss: 5,
        doubled: 10,
        ..CALM
    },
];

/// The seeds of the flavour `Contention`, in order.
pub(crate) fn contended(at: u64) -> u64 {
    at * PLACES + CONTENTION_AT
}

impl Plan {
    /// The plan of a seed. The same seed always has the same plan.
    pub fn of(seed: u64) -> Self {
        if seed >= THIRTY_FROM {
            Self::of_thirty(seed)
        } else {
            Self::of_few(seed)
        }
    }

    /// Whether an empty node needs a majority of all nodes to start a cluster.
    pub fn expects_all(&self) -> bool {
        self.seed < THIRTY_FROM && self.seed % (2 * PLACES) == EXPECT_AT
    }

    /// Whether the list of voters stays, so that a restarted voter can recover its votes.
    pub fn keeps_voters(&self) -> bool {
        self.seed % PERIOD == KEEPS_VOTERS_AT
    }

    /// Whether a seed that has not answered counts as one that has refused.
    pub fn silent_seeds_refuse(&self) -> bool {
        self.seed < THIRTY_FROM && self.seed % (2 * PLACES) == REFUSE_AT
    }

    /// Short and dense, because a second of thirty nodes costs as much as two minutes of three.
    fn of_thirty(seed: u64) -> Self {
        let mut random = Random::new(seed, "plan");
        let size = 30;
        let late = Weather {
            delay: (1_000, 100_000),
            ..CALM
        };
        Self {
            seed,
            size,
            near: 0,
            flavour: Flavour::Thirty,
            length: 20_000 * MS,
            operation_every: random.between(15, 30) * MS,
            fault_every: random.between(1_000, 3_000) * MS,
            weather: random.pick(&WEATHERS).unwrap_or(CALM),
            bulk: None,
            stream: random.once_in(2).then_some(late),
            skew_ms: (0..size).map(|_| skew(&mut random)).collect(),
            drift_ppm: (0..size).map(|_| drift(&mut random)).collect(),
            limits: Limits {
                ring_max: random.pick(&[64, 65_536]).unwrap_or(64),
                batch_max: 2_048,
                batch_bytes: 256 << 10,
                ..Limits::draw(&mut random).for_votes()
            },
        }
    }

    fn of_few(seed: u64) -> Self {
        let mut random = Random::new(seed, "plan");
        let contention = seed % PLACES == CONTENTION_AT;
        let sites = seed % (2 * PLACES) == SITES_AT;
        let sizes: &[usize] = if contention || sites {
            &[4, 5, 5]
        } else {
            &[2, 3, 3, 3, 3, 4, 5]
        };
        let size = random.pick(sizes).unwrap_or(3);
        let mut flavour = random.pick(&FLAVOURS).unwrap_or(Flavour::Mixed);
        let mut weather = random.pick(&WEATHERS).unwrap_or(CALM);
        let mut limits = Limits::draw(&mut random.clone());
        let (mut bulk, mut stream) = (None, None);
        if sites {
            flavour = Flavour::Sites;
            limits.view_size = random.pick(&[3, 3, 5]).unwrap_or(3);
        }
        if contention {
            flavour = Flavour::Contention;
            limits = limits.for_votes();
            if random.once_in(3) {
                weather = Weather {
                    delay: (100, random.pick(&[1_000, 20_000, 60_000]).unwrap_or(1_000)),
                    loss: random.between(20, 200),
                    doubled: random.between(100, 900),
                    ..CALM
                };
            }
        } else if seed % PLACES == SLOW_AT {
            // Changes arrive late, but questions are answered at once.
            limits.batch_max = limits.batch_max.max(16);
            limits.batch_bytes = limits.batch_bytes.max(8_000);
            let delay = (1_000, 100_000);
            stream = Some(Weather { delay, ..CALM });
        } else if seed % PLACES == FILLING_AT {
            flavour = Flavour::Filling;
            let most = random.pick(&[20_000, 60_000]).unwrap_or(20_000);
            bulk = Some(Weather {
                delay: (1_000, most),
                ..CALM
            });
        }
        if seed % (2 * PLACES) == CODES_AT {
            flavour = Flavour::Codes;
            limits = limits.for_votes();
        }
        if seed % (2 * PLACES) == REFRESH_AT {
            flavour = Flavour::Refresh;
            limits = limits.for_votes();
        }
        Self {
            seed,
            size,
            near: if sites { 2 } else { 0 },
            flavour,
            length: random.between(60_000, 180_000) * MS,
            operation_every: random.between(30, 70) * MS,
            fault_every: random.between(1_500, 5_000) * MS,
            weather,
            bulk,
            stream,
            skew_ms: (0..size).map(|_| skew(&mut random)).collect(),
            drift_ppm: (0..size).map(|_| drift(&mut random)).collect(),
            limits,
        }
    }
}

fn skew(random: &mut Random) -> i64 {
    random.below(201) as i64 - 100
}

fn drift(random: &mut Random) -> i64 {
    random.below(1_001) as i64 - 500
}
