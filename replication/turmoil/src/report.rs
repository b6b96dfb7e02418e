//! The result of a run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What a run has done and found.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunReport {
    pub simulated_seconds: u64,
    /// The digests of all events and of all bytes between the nodes.
    pub digest: String,
    /// How often something has happened, by name.
    pub counts: BTreeMap<String, u64>,
    /// The broken promises, each with its history.
    pub violations: Vec<String>,
}

impl RunReport {
    /// Adds to a count.
    pub fn count(&mut self, name: &str, amount: u64) {
        *self.counts.entry(name.to_owned()).or_default() += amount;
    }

    /// Prints the counts, one per line.
    pub fn print_counts(&self) {
        for (name, count) in &self.counts {
            println!("{count:>10} {name}");
        }
    }
}
