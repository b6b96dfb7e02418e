//! Stores the session journal. The engine decides what to write and to restore; this crate performs
//! the I/O on a thread of its own, so that a bad disk blocks nothing else.
//!
//! `docs/internals/journal.md` describes the rules and the format.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod archive;
mod database;
mod error;
mod folder;
mod journal;
mod manifest;
mod records;
mod seal;
mod side_file;
mod stamp;
#[cfg(test)]
mod tests;
mod thread;
mod worker;

pub use error::JournalError;
pub use folder::JournalFolder;
pub use thread::spawn;
