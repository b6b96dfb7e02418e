//! Produces load and faults for a CAS cluster and judges its answers, using only HTTP and signals.
//!
//! The rooms: [`cluster`] (what runs where), [`server`] (which one is asked), [`http`] (client), [`cas`] (what a server says),
//! [`person`] (who asks), [`judge`] (right or which mistake), [`mod@bench`] (measurements on a healthy
//! cluster), [`faults`] (the same while processes die), [`history`] (what was asked and answered),
//! [`check`] (whether a history keeps the promises), [`site`] (hosts, switch, nodes and nginx of its
//! own), [`nemesis`] (what is done to a site), `logins` (OIDC, SAML and MFA), [`impact`] (what users notice of a fault),
//! [`run`] (the record of a run), [`report`] (what
//! it looks like), [`swarm`] (a population of users), [`trials`] (published load tests with it),
//! [`beside`] (two servers before a switch), [`whose`] (who may be loaded), [`cli`] (arguments).
//!
//! Promises: shares no code with the server, so that no mistake can hide on both sides. Does not:
//! need anything from the server except its pages, its answers and `cluster.json`.

pub mod bench;
pub mod beside;
pub mod cas;
pub mod check;
pub mod cli;
pub mod clock;
pub mod cluster;
mod crowd;
pub mod environment;
pub mod faults;
pub mod histogram;
pub mod history;
pub mod http;
pub mod impact;
pub mod issued;
pub mod judge;
pub mod lab;
mod lock;
mod logins;
mod metrics;
pub mod nemesis;
pub mod person;
pub mod probes;
pub mod process;
pub mod progress;
pub mod report;
pub mod rng;
pub mod run;
pub mod schedule;
pub mod server;
pub mod site;
pub mod stop;
pub mod swarm;
mod totp;
pub mod trials;
pub mod whose;
