//! Tests the judge with a small CAS server: it must find each mistake that the server makes on
//! purpose, and pass a correct server.
//!
//! Promises: each mistake is found by the rule meant for it. Does not: test Castor itself.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    unreachable_pub
)]

mod benches;
mod check;
mod cli;
mod fake_cas;
mod faults;
mod load;
mod oracle;
mod report;
mod setup;
mod side_by_side;
mod swarm;
mod swarm_cli;
