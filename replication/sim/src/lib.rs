//! Simulated clusters: the replication engine without its driver, in one queue of events.
//!
//! [`world`] has time, network and processes, and judges nothing; the tests of the engine use it too. A
//! [`plan`] has everything that a seed determines. [`nemesis`] causes faults, [`workload`] makes the requests
//! of people, [`ledger`] records what they were promised, and [`invariants`] judge it. [`mod@run`] puts them
//! together.

/// The engine's source, optimized, with switches for planted defects. All are off unless a run asks for one.
extern crate castor_mutants as castor_engine;

pub mod cli;
mod clock;
pub mod invariants;
pub mod ledger;
mod mutants;
pub mod nemesis;
pub mod parallel;
pub mod plan;
mod progress;
pub mod random;
pub mod report;
pub mod run;
mod seeds;
pub mod workload;
pub mod world;
mod year;
