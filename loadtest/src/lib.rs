//! Load generator and fault injector for CAS clusters.
//!
//! It shares no code with the server, so the same bug cannot hide on both sides. It uses only HTTP,
//! signals and `cluster.json`, and verifies every response.
//!
//! - Targets: [`cluster`] and [`server`] describe them, and [`ownership`] guards against loading a
//!   server by accident.
//! - Client: [`http`], the parsers in [`cas`], the virtual user in [`virtual_user`], and the
//!   response checks in [`verify`].
//! - Workloads: [`mod@bench`] for benchmarks, [`swarm`] for a user population, [`trials`] for
//!   published load tests, and `logins` for OIDC, SAML and MFA. [`side_by_side`] compares two
//!   servers before a migration.
//! - Faults: [`faults`] kills processes of a running cluster. [`nemesis`] injects faults into a
//!   [`site`], which has its own hosts, switch, nodes and nginx. [`impact`] measures the effect on
//!   users.
//! - Correctness: [`history`] records requests and responses, and [`check`] verifies the record.
//! - Output: [`run`] stores results, and [`report`] renders them.
//! - Commands: [`cli`].

pub mod bench;
pub mod cas;
pub mod check;
pub mod cli;
pub mod clock;
pub mod cluster;
mod concurrent;
mod crashes;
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
mod schedule;
pub mod server;
pub mod side_by_side;
pub mod site;
pub mod stop;
pub mod swarm;
mod totp;
pub mod trials;
pub mod verify;
pub mod virtual_user;
