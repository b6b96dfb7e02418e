//! Mutation testing. For each planted defect, seeds are run until one violates the invariant that
//! the defect is expected to break.
//!
//! A violation of a different invariant is not enough, because it would hide that the rule itself
//! is unchecked. If no seed within the budget finds a defect, the workload or the invariants have a
//! gap, and the check fails.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use castor_mutants::Mutant;

use crate::invariants::NAMES;
use crate::outages;
use crate::parallel::{self, BatchLimits};
use crate::plan::{PERIOD, contention_seed};
use crate::progress::{ProgressDisplay, print_result, print_status};
use crate::run::{self, SeedOutcome, StopOn};
use crate::world::SimTrace;

/// For each defect the invariant that it must break, and a seed that shows this.
const MUTANT_CASES: &str = include_str!("../mutants.txt");

/// A line of `mutants.txt`.
#[derive(Debug, Clone, Copy)]
struct MutantCase {
    mutant: Mutant,
    /// The invariant that it must break.
    invariant: &'static str,
    seed: Option<u64>,
}

impl MutantCase {
    /// Returns the first seed of the profile that can find the defect.
    fn first_seed(self) -> u64 {
        let needs_journal = outages::INVARIANTS.contains(&self.invariant);
        if needs_journal {
            outages::SEEDS.start
        } else {
            0
        }
    }
}

/// Lists the defects that a scenario test finds, rather than an invariant.
pub fn list_scenario_defects() -> impl Iterator<Item = &'static str> {
    let lines = MUTANT_CASES.lines();
    lines.filter_map(|line| line.strip_suffix(" scenario"))
}

pub(crate) fn by_name(name: &str) -> Option<Mutant> {
    let mut all = Mutant::ALL.iter().copied();
    all.find(|mutant| mutant.name == name)
}

fn find_invariant(name: &str) -> Option<&'static str> {
    NAMES
        .into_iter()
        .chain(outages::INVARIANTS)
        .find(|known| *known == name)
}

/// Parses the mutant's name, the invariant, and an optional seed.
fn parse_case(line: &str) -> Option<MutantCase> {
    let mut fields = line.split_whitespace();
    Some(MutantCase {
        mutant: by_name(fields.next()?)?,
        invariant: find_invariant(fields.next()?)?,
        seed: fields.next().and_then(|seed| seed.parse().ok()),
    })
}

fn find_case(mutant: Mutant) -> Option<MutantCase> {
    let mut lines = MUTANT_CASES.lines().filter_map(parse_case);
    lines.find(|case| case.mutant == mutant)
}

/// Runs a seed with a defect in every engine.
pub(crate) fn run_mutant(mutant: Mutant, seed: u64, trace: SimTrace) -> SeedOutcome {
    let stop_on = find_case(mutant).map(|case| StopOn::Invariant(case.invariant));
    run_with(Some(mutant), seed, trace, stop_on.unwrap_or_default())
}

fn run_with(mutant: Option<Mutant>, seed: u64, trace: SimTrace, stop_on: StopOn) -> SeedOutcome {
    let run = || run::run_seed(seed, trace, stop_on);
    match mutant {
        Some(mutant) => mutant.plant(run),
        None => run(),
    }
}

fn run_guarded(mutant: Mutant, seed: u64, stop_on: StopOn) -> SeedOutcome {
    parallel::catch_panic(seed, |seed| {
        run_with(Some(mutant), seed, SimTrace::default(), stop_on)
    })
}

/// Returns the mutants to test, or `None` if one of them is not in `mutants.txt`.
fn select_cases(only: Option<&str>) -> Option<Vec<MutantCase>> {
    let all = Mutant::ALL.iter().map(|mutant| mutant.name);
    let all = all.filter(|name| list_scenario_defects().all(|other| other != *name));
    let names = only.map_or_else(|| all.collect(), |name| vec![name]);
    let find = |name| {
        let found = by_name(name).and_then(find_case);
        if found.is_none() {
            print_status(&format!("castor-sim: mutants.txt has no defect {name}"));
        }
        found
    };
    names.into_iter().map(find).collect()
}

/// Plants all defects, first with the known seeds, and then, if such a seed no longer finds its defect, with
/// one seed after another. Returns whether all were found; `None` if no defect has this name.
pub(crate) fn check(jobs: usize, budget: u64, only: Option<&str>) -> Option<bool> {
    let cases = select_cases(only)?;
    let mut found = run_known_seeds(&cases, jobs);
    for case in &cases {
        let name = case.mutant.name;
        let outcome = found.remove(name);
        if let Some(outcome) = outcome.or_else(|| search_seeds(*case, jobs, budget)) {
            print_result(&format_kill(*case, &outcome));
            found.insert(name, outcome);
        } else {
            let description = case.mutant.story;
            print_result(&format!("{name:20} SURVIVED {budget} seeds: {description}"));
        }
    }
    let (killed, all) = (found.len(), cases.len());
    print_result(&format!("{killed} of {all} mutants killed"));
    Some(killed == all)
}

fn format_kill(case: MutantCase, outcome: &SeedOutcome) -> String {
    let others = outcome
        .all_violations
        .iter()
        .map(|violation| violation.invariant);
    let others: Vec<&str> = others.filter(|name| *name != case.invariant).collect();
    let others = if others.is_empty() {
        String::new()
    } else {
        format!(", after {}", others.join(", "))
    };
    format!(
        "{:20} seed {:<5} {}{others}: {}",
        case.mutant.name, outcome.seed, case.invariant, case.mutant.story,
    )
}

fn has_killed(case: &MutantCase, outcome: &SeedOutcome) -> bool {
    let broken = outcome.violation.as_ref();
    broken.is_some_and(|violation| violation.invariant == case.invariant)
}

/// Runs the known seeds of all defects in parallel.
fn run_known_seeds(cases: &[MutantCase], jobs: usize) -> BTreeMap<&'static str, SeedOutcome> {
    let stop = AtomicBool::new(false);
    let limits = BatchLimits {
        jobs,
        deadline: None,
        stop: &stop,
    };
    let work: Vec<(MutantCase, u64)> = cases
        .iter()
        .filter_map(|case| Some((*case, case.seed?)))
        .collect();
    let mut found = BTreeMap::new();
    parallel::run(
        &limits,
        |index| work.get(usize::try_from(index).ok()?).copied(),
        |(case, seed)| {
            (
                case,
                run_guarded(case.mutant, seed, StopOn::Invariant(case.invariant)),
            )
        },
        |(case, outcome)| {
            if has_killed(&case, &outcome) {
                found.insert(case.mutant.name, outcome);
            }
        },
    );
    found
}

/// Tries up to `budget` seeds, and returns the outcome of the first that kills the mutant.
fn search_seeds(case: MutantCase, jobs: usize, budget: u64) -> Option<SeedOutcome> {
    let stop = AtomicBool::new(false);
    let limits = BatchLimits {
        jobs,
        deadline: None,
        stop: &stop,
    };
    let name = case.mutant.name;
    let mut progress = ProgressDisplay::new(Some(budget));
    let mut tried = 0;
    let mut found: Option<SeedOutcome> = None;
    parallel::run(
        &limits,
        // Half of the seeds are of the kind that found it last, and a quarter of a kind in which votes compete.
        |index| {
            (index < budget).then(|| match index % 4 {
                _ if case.first_seed() > 0 => case.first_seed() + index,
                1 => index / 4,
                3 => contention_seed(index / 4),
                _ => case.seed.unwrap_or(0) % PERIOD + index / 2 * PERIOD,
            })
        },
        |seed| run_guarded(case.mutant, seed, StopOn::Invariant(case.invariant)),
        |outcome| {
            tried += 1;
            progress.tick(|| format!("{name}: {tried} seeds"));
            if has_killed(&case, &outcome) {
                stop.store(true, Relaxed);
                found = found.take().or(Some(outcome));
            }
        },
    );
    progress.finish();
    if let Some(outcome) = &found {
        let (invariant, seed) = (case.invariant, outcome.seed);
        print_status(&format!("for mutants.txt: {name} {invariant} {seed}"));
    }
    found
}

/// Prints how often each mutant violates each invariant in the first `seeds` seeds, with every run
/// going to its end. Also prints, per invariant, the mutants for which it was the only one violated
/// in some seed.
pub(crate) fn print_table(jobs: usize, seeds: u64, only: Option<&str>) -> Option<bool> {
    let cases = select_cases(only)?;
    let stop = AtomicBool::new(false);
    let limits = BatchLimits {
        jobs,
        deadline: None,
        stop: &stop,
    };
    let mut sole_detector: BTreeMap<&str, BTreeMap<&str, u64>> = BTreeMap::new();
    for case in &cases {
        let name = case.mutant.name;
        let mut broken: BTreeMap<&str, u64> = BTreeMap::new();
        parallel::run(
            &limits,
            |index| (index < seeds).then_some(case.first_seed() + index),
            |seed| run_guarded(case.mutant, seed, StopOn::Never),
            |outcome| {
                for violation in &outcome.all_violations {
                    *broken.entry(violation.invariant).or_default() += 1;
                }
                if let [only] = &outcome.all_violations[..] {
                    let seeds = sole_detector.entry(only.invariant).or_default();
                    *seeds.entry(name).or_default() += 1;
                }
            },
        );
        let counts: Vec<String> = broken.iter().map(|(i, n)| format!("{i} {n}")).collect();
        print_result(&format!("{name:20} {}", counts.join(", ")));
    }
    for name in NAMES {
        let mutants = sole_detector.get(name).into_iter().flatten();
        let mutants: Vec<String> = mutants.map(|(m, n)| format!("{m} {n}")).collect();
        print_result(&format!("{name} alone finds: {}", mutants.join(", ")));
    }
    Some(NAMES.iter().all(|name| sole_detector.contains_key(name)))
}

#[test]
fn every_mutant_has_unique_name_description_and_invariant() {
    let names: std::collections::BTreeSet<&str> = Mutant::ALL.iter().map(|m| m.name).collect();
    assert_eq!(names.len(), Mutant::ALL.len());
    assert!(Mutant::ALL.iter().all(|m| m.story.len() > 10));

    let lines = MUTANT_CASES.lines().filter(|line| !line.starts_with('#'));
    assert_eq!(lines.clone().count(), names.len());

    let cases = lines.filter_map(parse_case).map(|case| case.mutant.name);
    assert_eq!(names, cases.chain(list_scenario_defects()).collect());
}
