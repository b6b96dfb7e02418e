//! Simulates a population of CAS users, in order to reproduce published load tests.
//!
//! A [`scenario`] is either a [`population`] of users or a [`day`] with fixed event counts. User
//! behavior depends only on the scenario and the seed, except that a failed request ends a session
//! early. [`model`] can therefore predict the load without a server.
//!
//! [`run`] executes a scenario against a [`target`] after a [`preflight`] check, and [`record`]
//! turns the results into a run record. To find the maximum throughput, use [`mod@crate::bench`].

pub mod accounts;
pub mod addresses;
mod context;
pub mod counts;
pub mod curves;
pub mod day;
pub mod day_record;
pub mod drift;
pub mod gauge;
pub mod model;
pub mod population;
pub mod preflight;
pub mod record;
pub mod run;
pub mod scenario;
pub mod slices;
pub mod stats;
mod steps;
pub mod target;
mod user_task;
mod visits;

pub use context::EarlyStop;
