//! The replication engine with defects that the simulator must find. Each defect leaves out a rule.
//!
//! `defects.txt` lists them. The build script adds them to a copy of the engine's source, each behind a
//! switch, and this crate compiles the copy. castor-engine itself has no defects, and only castor-sim may
//! depend on this crate.

// The copied tests would need the engine's development dependencies. Clippy builds them although the manifest
// excludes tests.
#![cfg(not(test))]
#![allow(
    warnings,
    clippy::all,
    reason = "the original engine is linted instead"
)]

/// A defect that can be switched on in the engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mutant {
    /// The name in `defects.txt`.
    pub name: &'static str,
    /// Describes the rule that the defect breaks.
    pub story: &'static str,
}

impl Mutant {
    /// All defects in `defects.txt`.
    pub const ALL: &'static [Self] = include!(concat!(env!("OUT_DIR"), "/all.rs"));

    /// Calls `run` with this defect in every engine of this thread.
    pub fn plant<R>(self, run: impl FnOnce() -> R) -> R {
        /// Removes the defect even if `run` panics.
        struct ResetGuard;
        impl Drop for ResetGuard {
            fn drop(&mut self) {
                ACTIVE_MUTANT.set("");
            }
        }
        ACTIVE_MUTANT.set(self.name);
        let _guard = ResetGuard;
        run()
    }
}

thread_local! {
    static ACTIVE_MUTANT: std::cell::Cell<&'static str> = const { std::cell::Cell::new("") };
}

fn planted(name: &str) -> bool {
    ACTIVE_MUTANT.get() == name
}

include!(concat!(env!("OUT_DIR"), "/engine/lib.rs"));
