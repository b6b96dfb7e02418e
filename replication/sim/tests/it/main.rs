//! Tests that the simulator is deterministic, generates enough activity, and reports no violation
//! on a correct engine.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod archives;
mod claims;
#[path = "../../mutants/patch.rs"]
mod patch;
mod records;
mod voters;

use castor_sim::plan::SimPlan;
use castor_sim::report::SimSummary;
use castor_sim::run::{SeedOutcome, StopOn, run_plan};
use castor_sim::world::{MS, SimTrace};

/// Runs a seed with a short phase of faults.
fn run_short(seed: u64) -> SeedOutcome {
    let mut plan = SimPlan::from_seed(seed);
    plan.length = 15_000 * MS;
    run_plan(&plan, SimTrace::hashed(), StopOn::Any)
}

#[test]
fn same_seed_gives_the_same_run() {
    let mut hashes = Vec::new();
    for seed in 0..6 {
        let (first, second) = (run_short(seed), run_short(seed));
        assert!(first.hash.is_some());
        assert_eq!(first.hash, second.hash, "seed {seed}");
        assert_eq!(first.operations, second.operations, "seed {seed}");
        hashes.push(first.hash);
    }
    hashes.sort();
    hashes.dedup();
    assert_eq!(hashes.len(), 6, "different seeds must give different runs");
}

#[test]
fn same_seed_gives_the_same_run_with_journals() {
    for seed in castor_sim::outages::SEEDS.take(3) {
        let [first, second] = [(); 2].map(|()| castor_sim::run::run(seed, SimTrace::hashed()));
        assert_eq!(first.violation, None, "seed {seed}");
        assert_eq!(first.hash.unwrap(), second.hash.unwrap(), "seed {seed}");
    }
}

#[test]
fn threads_do_not_change_a_run() {
    let sequential: Vec<_> = (10..14).map(|seed| run_short(seed).hash).collect();
    let threads: Vec<_> = (10..14)
        .map(|seed| std::thread::spawn(move || run_short(seed).hash))
        .collect();
    let parallel: Vec<_> = threads.into_iter().map(|t| t.join().unwrap()).collect();
    assert_eq!(sequential, parallel);
}

#[test]
fn runs_do_enough_work_and_violate_no_invariant() {
    let mut totals = SimSummary::default();
    for seed in 100..108 {
        let outcome = run_short(seed);
        assert_eq!(outcome.violation, None, "seed {seed}");
        totals.add(outcome);
    }
    // In these short runs, the healing phase without requests is longer than the fault phase.
    assert!(totals.operations > 8 * 15 * 10, "{}", totals.operations);
    assert!(
        totals.successes * 5 > totals.operations,
        "{}",
        totals.successes
    );
}

#[test]
fn run_without_faults_violates_no_invariant() {
    let mut plan = SimPlan::from_seed(3);
    plan.fault_interval = 1_000_000_000 * MS;
    plan.length = 20_000 * MS;
    let outcome = run_plan(&plan, SimTrace::default(), StopOn::Any);
    assert_eq!(outcome.violation, None);
    assert!(outcome.faults.is_empty());
    assert!(outcome.successes * 3 > outcome.operations, "{outcome:?}");
}
