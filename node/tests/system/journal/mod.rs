//! Tests the session journal: what a crash of all nodes keeps, and what it must not bring back.
//!
//! SIGKILL leaves the page cache intact, so these tests do not cover the loss of unsynced writes.

mod disks;
mod fixture;
mod oauth;
mod restarts;
mod revocations;
mod sessions;
