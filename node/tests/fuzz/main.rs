//! Replays the stored inputs of every fuzz target: `node/fuzz/corpus` and `node/fuzz/regress`.
//!
//! The assertions are the same as under libFuzzer. There is only one test, because memory is counted for the whole
//! process.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// The targets are public for the crate that runs them under libFuzzer.
#![allow(unreachable_pub)]

use std::panic::catch_unwind;
use std::path::Path;

mod oversized_xml;
#[path = "../../../proto/tests/fuzz/replay.rs"]
mod replay;
mod targets;

#[test]
fn stored_inputs_pass_every_target() {
    replay::all(&targets::ALL, Path::new(env!("CARGO_MANIFEST_DIR")));
    oversized_xml::assert_rejected_cheaply();
    let over_limit = catch_unwind(|| targets::with_memory_limit(1_000, || vec![0u8; 2_000]));
    assert!(over_limit.is_err(), "the memory limit is not enforced");
}
