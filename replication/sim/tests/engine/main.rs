//! Tests of the engine in a simulated network that really encodes every message.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    unreachable_pub
)]

/// The engine's source, optimized, with switches for planted defects. All are off unless a run asks for one.
extern crate castor_mutants as castor_engine;

mod bootstrap;
mod claim;
mod clocks;
mod codes;
mod failures;
mod limits;
mod logout;
mod losses;
mod mixed;
mod presence;
mod reachability;
mod refresh;
mod rounds;
mod slow;
mod stream;
mod upgrade;
mod values;
mod violations;
mod vote_recovery;
mod voters;
mod zones;
