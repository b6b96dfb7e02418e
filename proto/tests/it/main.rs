//! Integration tests of the wire format: golden files, a comparison with bincode, and the join
//! laws.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod differential;
mod golden;
mod laws;
mod samples;
