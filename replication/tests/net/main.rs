//! Tests the network over real UDP on loopback: links, refusals, failures, certificates.
//!
//! Each node has a runtime of its own, so that it can be killed or frozen like a process.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
#![expect(
    clippy::disallowed_methods,
    reason = "these tests use real sockets, so they need the real clock"
)]

mod failures;
mod fixture;
mod links;
mod pairs;
mod raw_peer;
mod refusals;
