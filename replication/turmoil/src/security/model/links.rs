//! When two nodes have been linked: both ready, running, and able to reach each other.

use std::time::Duration;

use super::NODES;
use super::timeline::Time;

/// Two nodes that have been linked for this long have exchanged all that they know.
const SYNC_TIME: Duration = Duration::from_secs(10);

/// For each pair of nodes, whether they are linked. A node that serves is linked with itself.
pub type LinkMatrix = [[bool; NODES]; NODES];

/// The history of all links.
#[derive(Debug, Default)]
pub struct Links {
    /// The start and the end of each period in which a pair was linked.
    periods: [[Vec<(Time, Time)>; NODES]; NODES],
}

impl Links {
    /// Records the links from now on.
    pub fn set(&mut self, now: Time, matrix: LinkMatrix) {
        let pairs = self.periods.as_flattened_mut().iter_mut();

        for (periods, is_linked) in pairs.zip(matrix.as_flattened()) {
            let open = periods.last_mut().filter(|(_, end)| *end == Time::MAX);
            match (open, is_linked) {
                (Some((_, end)), false) => *end = now,
                (None, true) => periods.push((now, Time::MAX)),
                _ => {}
            }
        }
    }

    /// Returns whether a node has become ready between `from` and `to`.
    pub fn has_begun_to_serve(&self, node: usize, from: Time, to: Time) -> bool {
        let mut periods = self.periods[node][node].iter();
        periods.any(|(start, _)| (from..to).contains(start))
    }

    /// Returns whether two nodes were in sync at `from`, and stayed linked until `to`.
    pub fn stayed_in_sync(&self, a: usize, b: usize, from: Time, to: Time) -> bool {
        let mut periods = self.periods[a][b].iter();
        periods.any(|(start, end)| *start + SYNC_TIME <= from && to < *end)
    }

    /// Returns whether two nodes have exchanged all that they know between `from` and `to`.
    pub fn have_synced(&self, a: usize, b: usize, from: Time, to: Time) -> bool {
        let mut periods = self.periods[a][b].iter();
        periods.any(|(start, end)| from.max(*start) + SYNC_TIME <= to.min(*end))
    }
}
