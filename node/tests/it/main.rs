//! Tests whole nodes through their routers.
//!
//! `routes` has one file for each endpoint. The tests in `flows` use several endpoints and nodes. All nodes run in one
//! process, on an in-memory network that encodes every message.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod accounts;
mod actuator;
mod admin_api;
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
mod tasks;
mod upstream;
mod util;
