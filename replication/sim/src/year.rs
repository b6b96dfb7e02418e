//! Simulates a year of cluster time, and can resume after an interruption. The state file has the
//! next seed. It is replaced atomically, and covers only the contiguous range of finished seeds.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

use anyhow::Context;
use serde_json::{Value, json};

use crate::parallel::{self, BatchLimits};
use crate::progress::{ProgressDisplay, print_result};
use crate::report::{DAY, format_violation, has_enough_activity};
use crate::run::{self, SeedOutcome};
use crate::world::SimTrace;

/// These seeds are far from those of the daily tests.
const FIRST_SEED: u64 = 1_000_000;

const YEAR: u64 = 365 * DAY;

/// How much of the year is done.
#[derive(Debug, Clone, PartialEq, Eq)]
struct YearState {
    next_seed: u64,
    time: u64,
    operations: u64,
    faults: u64,
}

impl YearState {
    fn load(file: &Path) -> anyhow::Result<Self> {
        let mut state = Self {
            next_seed: FIRST_SEED,
            time: 0,
            operations: 0,
            faults: 0,
        };
        if !file.exists() {
            return Ok(state);
        }
        let text = std::fs::read_to_string(file)?;
        let value: Value = serde_json::from_str(&text)?;
        let number = |error_context: &str| value.get(error_context).and_then(Value::as_u64);
        let fields = ["next_seed", "simulated_us", "operations", "faults"].map(number);
        let [Some(next), Some(time), Some(operations), Some(faults)] = fields else {
            anyhow::bail!("not a state that castor-sim has written");
        };
        state.next_seed = next;
        state.time = time;
        state.operations = operations;
        state.faults = faults;
        Ok(state)
    }

    fn save(&self, file: &Path) -> anyhow::Result<()> {
        let value = json!({
            "next_seed": self.next_seed,
            "simulated_us": self.time,
            "operations": self.operations,
            "faults": self.faults,
        });
        let temporary = file.with_extension("new");
        std::fs::write(&temporary, format!("{value:#}\n"))?;
        std::fs::rename(&temporary, file)?;
        Ok(())
    }

    fn summary(&self) -> String {
        format!(
            "{:.2} of 365 cluster-days, {} operations, {} faults; next seed {}",
            self.time as f64 / DAY as f64,
            self.operations,
            self.faults,
            self.next_seed
        )
    }
}

/// Continues the year until it is over, an invariant is broken, the deadline passes, or a signal
/// arrives. Returns whether all invariants held and there was enough activity.
///
/// # Errors
/// Fails if the state file cannot be read, parsed or written.
pub(crate) fn run(
    file: &Path,
    jobs: usize,
    deadline: Option<Instant>,
    stop: &AtomicBool,
) -> anyhow::Result<bool> {
    let error_context = || format!("state file {}", file.display());
    let mut state = YearState::load(file).with_context(error_context)?;
    // Fail early if the file is not writable.
    state.save(file).with_context(error_context)?;
    let first = state.next_seed;
    let mut progress = ProgressDisplay::new(None);
    let mut out_of_order: BTreeMap<u64, SeedOutcome> = BTreeMap::new();
    let mut failed_outcome = None;
    let mut save_error = None;
    let limits = BatchLimits {
        jobs,
        deadline,
        stop,
    };
    if state.time >= YEAR {
        stop.store(true, Relaxed);
    }
    parallel::run(
        &limits,
        |index| Some(first + index),
        |seed| parallel::catch_panic(seed, |seed| run::run(seed, SimTrace::default())),
        |outcome| {
            out_of_order.insert(outcome.seed, outcome);
            while let Some(outcome) = out_of_order.remove(&state.next_seed) {
                if outcome.violation.is_some() {
                    stop.store(true, Relaxed);
                    failed_outcome = failed_outcome.take().or(Some(outcome));
                    return;
                }
                state.next_seed += 1;
                state.time += outcome.time;
                state.operations += outcome.operations;
                state.faults += outcome.faults.values().sum::<u64>();
            }
            save_error = save_error.take().or(state.save(file).err());
            if state.time >= YEAR || save_error.is_some() {
                stop.store(true, Relaxed);
            }
            progress.tick(|| state.summary());
        },
    );
    progress.finish();
    if let Some(save_error) = save_error {
        return Err(save_error).with_context(error_context);
    }
    if let Some(outcome) = &failed_outcome {
        format_violation(outcome)
            .iter()
            .for_each(|line| print_result(line));
    }
    print_result(&state.summary());
    let is_significant = has_enough_activity(state.time, state.operations, state.faults);
    if !is_significant {
        print_result("too little happened for these days to count");
    }
    Ok(failed_outcome.is_none() && is_significant)
}

#[test]
fn state_round_trips() {
    let folder = std::env::temp_dir().join(format!("castor-sim-year-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let file = folder.join("state.json");
    assert_eq!(YearState::load(&file).unwrap().next_seed, FIRST_SEED);
    let state = YearState {
        next_seed: FIRST_SEED + 7,
        time: 3,
        operations: 2,
        faults: 1,
    };
    state.save(&file).unwrap();
    assert_eq!(YearState::load(&file).unwrap(), state);
    std::fs::write(&file, "{}").unwrap();
    assert!(YearState::load(&file).is_err());
    std::fs::remove_dir_all(&folder).unwrap();
}
