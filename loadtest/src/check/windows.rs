//! Tracks the time windows in which faults were active.
//!
//! A time bound is violated only if that much time passed without any fault. Faults are not
//! attributed to nodes, so each one suspends the bounds for all nodes.

use std::collections::BTreeMap;

use anyhow::bail;

use crate::history::FaultPhase;

/// The faults of a history.
#[derive(Debug, Default)]
pub struct FaultWindows {
    open: BTreeMap<String, u64>,
    spans: Vec<FaultSpan>,
    /// For each span, the latest end of all spans up to and including it.
    max_ends: Vec<u64>,
    /// The spans with overlaps merged.
    merged: Vec<(u64, u64)>,
}

#[derive(Debug)]
struct FaultSpan {
    name: String,
    started: u64,
    ended: u64,
}

impl FaultWindows {
    /// Records the start or end of a fault.
    ///
    /// # Errors
    /// Fails if a fault starts twice or ends without having started.
    pub fn add(&mut self, name: &str, phase: FaultPhase, at: u64) -> anyhow::Result<()> {
        match (phase, self.open.remove(name)) {
            (FaultPhase::Begin, None) => {
                self.open.insert(name.to_owned(), at);
                Ok(())
            }
            (FaultPhase::End, Some(started)) if started <= at => {
                self.spans.push(FaultSpan {
                    name: name.to_owned(),
                    started,
                    ended: at,
                });
                Ok(())
            }
            (FaultPhase::Begin, Some(_)) => bail!("{name:?} begins twice"),
            (FaultPhase::End, Some(_)) => bail!("{name:?} ends before it begins"),
            (FaultPhase::End, None) => bail!("{name:?} ends without having begun"),
        }
    }

    /// Sorts and merges the spans. Call this after the last line. A fault without an end lasts
    /// forever.
    pub fn close(&mut self) {
        for (name, started) in std::mem::take(&mut self.open) {
            self.spans.push(FaultSpan {
                name,
                started,
                ended: u64::MAX,
            });
        }
        self.spans.sort_by_key(|span| span.started);
        let mut max_end = 0;
        for span in &self.spans {
            max_end = max_end.max(span.ended);
            self.max_ends.push(max_end);
            match self.merged.last_mut() {
                Some(last) if last.1 >= span.started => last.1 = last.1.max(span.ended),
                _ => self.merged.push((span.started, span.ended)),
            }
        }
    }

    /// Returns the most recently started fault that was active at `at` or ended at most `grace`
    /// earlier.
    pub fn active_at(&self, at: u64, grace: u64) -> Option<&str> {
        let count = self.spans.partition_point(|span| span.started <= at);
        for (span, max_end) in self.spans.iter().zip(&self.max_ends).take(count).rev() {
            if span.ended.saturating_add(grace) >= at {
                return Some(&span.name);
            }
            if max_end.saturating_add(grace) < at {
                return None;
            }
        }
        None
    }

    /// Whether `from..to` contains a fault-free period longer than its bound: `normal` before the
    /// first fault, and `healed` after one.
    pub fn bound_elapsed(&self, from: u64, to: u64, normal: u64, healed: u64) -> bool {
        let (mut since, mut bound) = (from, normal);
        let first = self.merged.partition_point(|(_, ended)| *ended <= from);
        for (started, ended) in self.merged.iter().skip(first) {
            if *started >= to {
                break;
            }
            if started.saturating_sub(since) > bound {
                return true;
            }
            (since, bound) = (*ended, healed);
        }
        to.saturating_sub(since) > bound
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn windows(spans: &[(&str, u64, u64)]) -> FaultWindows {
        let mut windows = FaultWindows::default();
        for (name, started, ended) in spans {
            windows.add(name, FaultPhase::Begin, *started).unwrap();
            if *ended < u64::MAX {
                windows.add(name, FaultPhase::End, *ended).unwrap();
            }
        }
        windows.close();
        windows
    }

    #[test]
    fn most_recent_active_fault_is_reported() {
        let faults = windows(&[
            ("long", 10, 100),
            ("short", 20, 30),
            ("last", 200, u64::MAX),
        ]);
        assert_eq!(faults.active_at(9, 5), None);
        assert_eq!(faults.active_at(25, 5), Some("short"));
        assert_eq!(faults.active_at(35, 5), Some("short"));
        assert_eq!(faults.active_at(36, 5), Some("long"));
        assert_eq!(faults.active_at(106, 5), None);
        assert_eq!(faults.active_at(1_000_000, 5), Some("last"));
    }

    #[test]
    fn bound_elapses_only_without_faults() {
        let faults = windows(&[("cut", 100, 200), ("kill", 150, 220)]);
        assert!(!faults.bound_elapsed(50, 60, 10, 40));
        assert!(faults.bound_elapsed(50, 61, 10, 40));
        // The bound `normal` applies before the first fault, and `healed` after it.
        assert!(faults.bound_elapsed(80, 120, 10, 40));
        assert!(!faults.bound_elapsed(95, 260, 10, 40));
        assert!(faults.bound_elapsed(95, 261, 10, 40));
        assert!(!faults.bound_elapsed(110, 215, 10, 40));
    }

    #[test]
    fn begin_and_end_must_match() {
        let mut faults = FaultWindows::default();
        assert!(faults.add("cut", FaultPhase::End, 5).is_err());
        faults.add("cut", FaultPhase::Begin, 5).unwrap();
        assert!(faults.add("cut", FaultPhase::Begin, 6).is_err());
    }
}
