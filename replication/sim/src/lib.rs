//! A deterministic simulator that runs clusters of replication engines, without the driver, on one
//! event queue.
//!
//! [`world`] simulates time, network and processes; the engine's tests use it too. A [`plan`] holds
//! everything that a seed determines. [`nemesis`] injects faults, [`workload`] sends client
//! requests, [`ledger`] records what was acknowledged, and [`invariants`] check it. [`mod@run`]
//! puts them together. [`outages`] is a separate profile for the session journal.

/// The engine's source, optimized, with switches for planted defects. All are off unless a run asks for one.
extern crate castor_mutants as castor_engine;

pub mod cli;
mod clock;
pub mod invariants;
pub mod ledger;
pub mod mutants;
pub mod nemesis;
pub mod outages;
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
