//! Tests of the engine's requests, with real files and a real store.

mod archive;
mod entries;
mod failed_writes;
mod fixture;
mod opening;
mod side_file;
