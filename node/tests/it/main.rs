//! Tests the CAS endpoints with the real router and real replication.
//!
//! `routes` has one file for each endpoint. The tests in `flows` use several endpoints and nodes. All nodes run in one
//! process, on a simulated network that encodes every message.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod accounts;
mod actuator;
mod answers;
#[path = "../common/mod.rs"]
mod common;
mod console;
mod factors;
mod flows;
mod gate;
mod oidc;
mod protocol;
mod routes;
mod saml;
mod upstream;
mod util;
