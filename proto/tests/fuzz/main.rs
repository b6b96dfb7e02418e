//! Replays the kept inputs of every fuzz target: `proto/fuzz/corpus` and `proto/fuzz/regress`.
//!
//! The same assertions as under libFuzzer, without it. One test only: memory is counted for the
//! whole process.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// The targets are public for the crate that gives them to libFuzzer.
#![allow(unreachable_pub)]

use std::panic::catch_unwind;
use std::path::Path;

mod replay;
mod targets;

#[test]
fn stored_inputs_pass_every_target() {
    replay::all(&targets::ALL, Path::new(env!("CARGO_MANIFEST_DIR")));
    let over_limit = catch_unwind(|| targets::within(1_000, || vec![0u8; 2_000]));
    assert!(over_limit.is_err(), "the bound on memory is not checked");
}
