//! Tests with running directories: real ones, and some that answer wrongly.
#![allow(clippy::unwrap_used, clippy::panic)]

mod active_directory;
mod failover;
mod invalid_responses;
mod password;
mod support;
