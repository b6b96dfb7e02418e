//! Adds gossip rounds to the library's slow ones while there is news to spread (rule 50).

use std::time::Duration;

/// The time between two checks of the members, and between two extra rounds.
pub(super) const ROUND_INTERVAL: Duration = Duration::from_millis(250);

/// The peers of one round.
const FANOUT: usize = 3;

/// Every node that learns of a change passes it on in this many rounds.
const ROUNDS_PER_CHANGE: usize = 3;

/// Chooses the peers for the extra rounds.
pub(super) struct ExtraRounds {
    remaining: usize,
    cursor: usize,
}

impl ExtraRounds {
    /// `seed` must differ between the nodes, or they would all choose the same peers.
    pub(super) fn new(seed: u8) -> Self {
        Self {
            remaining: 0,
            cursor: seed.into(),
        }
    }

    pub(super) fn request(&mut self) {
        self.remaining = ROUNDS_PER_CHANGE;
    }

    /// Returns the peers to gossip with now. Without news, these are only silent ones. Even they wait
    /// for their turn, or all nodes would gossip with a starved one at once.
    pub(super) fn next_targets<T>(
        &mut self,
        mut linked: Vec<T>,
        is_silent: impl Fn(&T) -> bool,
    ) -> Vec<T> {
        self.cursor = self.cursor.wrapping_add(FANOUT);
        let first = self.cursor.checked_rem(linked.len()).unwrap_or(0);
        linked.rotate_left(first);
        linked.truncate(FANOUT);

        if self.remaining == 0 {
            linked.retain(is_silent);
        }
        self.remaining = self.remaining.saturating_sub(1);
        linked
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_goes_to_different_peers_and_then_only_silent_ones_are_asked() {
        let linked: Vec<u8> = (1..=9).collect();
        let mut rounds = ExtraRounds::new(200);
        rounds.request();

        for expected in [&linked[..], &[4]] {
            let mut targets: Vec<u8> = (0..ROUNDS_PER_CHANGE)
                .flat_map(|_| rounds.next_targets(linked.clone(), |peer| *peer == 4))
                .collect();

            targets.sort_unstable();
            assert_eq!(targets, expected);
        }
    }
}
