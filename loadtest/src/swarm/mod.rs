//! A population of users at a CAS server, to repeat published load tests.
//!
//! The rooms: [`scenario`] (what a population is like), [`population`] (one user, as a state machine),
//! [`model`] (what comes of it without a server), [`day`] (a day with given counts of events), [`counts`] (what happened, minute by minute);
//! [`target`] (whom they talk to), [`accounts`] and [`addresses`] (as whom and from where), [`preflight`] (what is
//! looked at before anybody hatches), [`gauge`]
//! (what the nodes use), [`slices`] (what is looked at every few seconds); [`run`] (a whole run), [`mod@seen`] (what users saw), [`record`],
//! [`day_record`], [`curves`] and [`drift`] (what is written about it).
//!
//! Promises: the behaviour of users depends only on scenario and seed; answers decide only whether a life
//! continues. Does not: look for the highest rate ([`mod@crate::bench`]).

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
