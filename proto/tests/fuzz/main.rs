//! Replays the saved inputs in `proto/fuzz/corpus` and `proto/fuzz/regress` without libFuzzer.
//!
//! There is only one test, because memory use is measured for the whole process.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// The targets are public because the fuzz crate includes them.
#![allow(unreachable_pub)]

use std::panic::catch_unwind;
use std::path::Path;

mod replay;
mod targets;

#[test]
fn stored_inputs_pass_every_target() {
    replay::all(&targets::ALL, Path::new(env!("CARGO_MANIFEST_DIR")));
    let over_limit = catch_unwind(|| targets::with_memory_limit(1_000, || vec![0u8; 2_000]));
    assert!(over_limit.is_err(), "the memory limit is not enforced");
}
