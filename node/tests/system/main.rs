//! Tests that need real processes: nodes started by `castor demo` behind a real nginx.
//!
//! Every test starts its own cluster in its own folder, and stops it afterwards. If nginx, Chromium or a client is
//! missing, the test fails instead of being skipped. A failed test prints the log of the processes. `make system` runs
//! these tests, `cargo test` alone does not. They do not measure load.

#![expect(
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod support;

mod applications;
mod attributes;
mod balancers;
mod clients;
mod clocks;
mod console;
mod directory;
mod doctor;
mod documents;
mod drain;
mod failures;
mod first_cluster;
mod hook;
mod journal;
mod keys;
mod lag;
mod masks;
mod monitoring;
mod own_names;
mod packages;
mod pages;
mod partitions;
mod passkeys;
mod password_sources;
mod passwords;
mod proxies;
mod proxying;
mod rejected_nodes;
mod reload;
mod shutdown;
mod sign_in;
mod single_logout;
mod single_use;
mod sql_queries;
mod startup_errors;
mod syslog;
mod throttle;
mod voters;
mod wire;
