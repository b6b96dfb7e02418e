//! Finds the definitions that may cover a URL, without trying all of them.
//!
//! Every pattern except the widest has literals of which at least one must occur in a URL: a host
//! name, a path. One pass over the URL looks for the literals of all definitions at once, in upper
//! or lower case. Only definitions with a literal that was found are tried, and those without
//! literals. For each definition, the index uses the literals that it shares with the fewest other
//! definitions, so that a thousand definitions take no longer than ten.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use aho_corasick::{AhoCorasick, AhoCorasickBuilder, AhoCorasickKind, MatchKind};

use super::definition::RegisteredService;
use super::pattern::LiteralSet;

/// The literals of a set of definitions. Definitions are named by their position.
#[derive(Debug, Default)]
pub(super) struct LiteralIndex {
    automaton: Option<AhoCorasick>,
    /// For each literal, the definitions that need it.
    owners: Vec<Vec<u32>>,
    /// Definitions that have to be tried for every URL.
    unindexed: Vec<u32>,
}

impl LiteralIndex {
    /// `ordered` has the definitions in the order in which they are tried.
    pub(super) fn new(ordered: &[Arc<RegisteredService>]) -> Self {
        let sets: Vec<Cow<'_, [LiteralSet]>> =
            ordered.iter().map(|s| s.required_literals()).collect();
        let counts = count_literals(&sets);
        let mut literals: HashMap<&[u8], Vec<u32>> = HashMap::new();
        let mut unindexed = Vec::new();
        for (position, sets) in (0_u32..).zip(&sets) {
            match sets.iter().min_by_key(|set| cost(set, &counts)) {
                Some(set) => {
                    for literal in set {
                        literals.entry(literal).or_default().push(position);
                    }
                }
                None => unindexed.push(position),
            }
        }
        let mut literals: Vec<(&[u8], Vec<u32>)> = literals.into_iter().collect();
        literals.sort_unstable();
        match build_automaton(literals.iter().map(|(literal, _)| *literal)) {
            Some(automaton) => Self {
                automaton: Some(automaton),
                owners: literals.into_iter().map(|(_, owners)| owners).collect(),
                unindexed,
            },
            // Too many literals for one automaton: all definitions are tried.
            None => Self {
                automaton: None,
                owners: Vec::new(),
                unindexed: (0_u32..)
                    .zip(ordered)
                    .map(|(position, _)| position)
                    .collect(),
            },
        }
    }

    /// Positions of the definitions that may cover a URL, in order.
    pub(super) fn candidates(&self, url: &str) -> Vec<u32> {
        let mut positions = self.unindexed.clone();
        if let Some(automaton) = &self.automaton {
            for hit in automaton.find_overlapping_iter(url) {
                let owners = self.owners.get(hit.pattern().as_usize());
                positions.extend(owners.into_iter().flatten());
            }
        }
        positions.sort_unstable();
        positions.dedup();
        positions
    }
}

fn build_automaton<'l>(literals: impl Iterator<Item = &'l [u8]>) -> Option<AhoCorasick> {
    AhoCorasickBuilder::new()
        .ascii_case_insensitive(true)
        .match_kind(MatchKind::Standard)
        // With a table of all transitions it would be a quarter faster, but fourteen times as
        // large.
        .kind(Some(AhoCorasickKind::ContiguousNFA))
        .build(literals)
        .ok()
}

/// For each literal, the number of definitions that could use it.
fn count_literals<'s>(sets: &'s [Cow<'_, [LiteralSet]>]) -> HashMap<&'s [u8], usize> {
    let mut counts: HashMap<&[u8], usize> = HashMap::new();
    for sets in sets {
        let mut distinct: Vec<&[u8]> = sets.iter().flatten().map(Vec::as_slice).collect();
        distinct.sort_unstable();
        distinct.dedup();
        for literal in distinct {
            *counts.entry(literal).or_default() += 1;
        }
    }
    counts
}

/// Lower is better. Prefers literals that few definitions share, then long ones, then small sets.
fn cost(
    set: &LiteralSet,
    counts: &HashMap<&[u8], usize>,
) -> (usize, std::cmp::Reverse<usize>, usize) {
    let count = |literal: &Vec<u8>| counts.get(literal.as_slice()).copied().unwrap_or(0);
    let max_count = set.iter().map(count).max().unwrap_or(0);
    let shortest = set.iter().map(Vec::len).min().unwrap_or(0);
    (max_count, std::cmp::Reverse(shortest), set.len())
}
