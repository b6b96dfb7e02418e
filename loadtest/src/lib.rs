//! Produces load and faults for a CAS cluster and judges its answers, using only HTTP and signals.
//!
//! The rooms: [`cluster`] (what runs where), [`server`] (which one is asked), [`http`] (client), [`cas`] (what a server says),
//! [`virtual_user`] (who asks), [`verify`] (right or which mistake), [`mod@bench`] (measurements on a healthy
//! cluster), [`faults`] (the same while processes die), [`history`] (what was asked and answered),
//! [`check`] (whether a history keeps the promises), [`site`] (hosts, switch, nodes and nginx of its
//! own), [`nemesis`] (what is done to a site), `logins` (OIDC, SAML and MFA), [`impact`] (what users notice of a fault),
//! [`run`] (the record of a run), [`report`] (what
//! it looks like), [`swarm`] (a population of users), [`trials`] (published load tests with it),
//! [`side_by_side`] (two servers before a switch), [`ownership`] (who may be loaded), [`cli`] (arguments).
//!
//! Promises: shares no code with the server, so that no mistake can hide on both sides. Does not:
//! need anything from the server except its pages, its answers and `cluster.json`.

pub mod bench;
pub mod cas;
pub mod check;
pub mod cli;
pub mod clock;
pub mod cluster;
mod concurrent;
pub mod environment;
pub mod faults;
pub mod harness;
pub mod histogram;
pub mod history;
pub mod http;
pub mod impact;
pub mod issued;
mod lock;
mod logins;
mod metrics;
pub mod nemesis;
pub mod ownership;
pub mod probes;
pub mod process;
pub mod progress;
pub mod report;
pub mod rng;
pub mod run;
pub mod schedule;
pub mod server;
pub mod side_by_side;
pub mod site;
pub mod stop;
pub mod swarm;
mod totp;
pub mod trials;
pub mod verify;
pub mod virtual_user;
