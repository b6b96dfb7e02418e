//! Tests of the engine on a simulated network that encodes and decodes every message.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    unreachable_pub
)]

/// An optimized build of the engine with switches for planted defects. They are off unless a run
/// enables one.
extern crate castor_mutants as castor_engine;

mod bootstrap;
mod claim;
mod clocks;
mod codes;
mod cold_start;
mod drain;
mod failures;
mod journal;
mod limits;
mod logout;
mod losses;
mod mixed;
mod pauses;
mod planted;
mod presence;
mod reachability;
mod refresh;
mod rounds;
mod scale;
mod slow;
mod starvation;
mod stream;
mod upgrade;
mod values;
mod violations;
mod vote_recovery;
mod voters;
mod zones;
