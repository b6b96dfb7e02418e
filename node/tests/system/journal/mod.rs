//! Tests the session journal: what a crash of all nodes keeps, and what it must not bring back.
//!
//! SIGKILL leaves the page cache intact, so these tests do not cover the loss of unsynced writes.

mod disks;
mod fixture;
mod late_restores;
mod oauth;
mod pending;
mod restarts;
mod revocations;
mod sessions;
