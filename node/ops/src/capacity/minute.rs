//! Turns readings of counters into what happened in the last minute. Only monotonic time counts here.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use castor_api::capacity::Hour;

const MINUTE: Duration = Duration::from_secs(60);
/// Readings that are closer than this are not remembered, which limits their number.
const APART: Duration = Duration::from_secs(5);

/// The counters at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) at: Instant,
    /// Nodes that may be serving, this one included.
    pub(super) nodes: u32,
    pub(super) sign_ins: f64,
    pub(super) tickets: f64,
    /// Seconds of processor time.
    pub(super) processor: f64,
    pub(super) passwords: f64,
}

/// The readings of the last minute, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Minute(VecDeque<Reading>);

impl Minute {
    /// Counts what happens after this reading.
    pub(super) fn starting_with(first: Reading) -> Self {
        Self([first].into())
    }

    /// The rates of the minute that ends with this reading.
    pub(super) fn until(&mut self, now: Reading) -> Hour {
        let age = |then: &Reading| now.at.saturating_duration_since(then.at);
        while self.0.get(1).is_some_and(|next| age(next) >= MINUTE) {
            self.0.pop_front();
        }
        if self.0.back().is_none_or(|last| age(last) >= APART) {
            self.0.push_back(now);
        }
        let then = self.0.front().unwrap_or(&now);
        // The first seconds after a start do not stand for a whole minute.
        let seconds = age(then).max(MINUTE).as_secs_f64();
        let rate = |of: fn(&Reading) -> f64, unit: f64| {
            let steps = self.0.iter().zip(self.0.iter().skip(1).chain([&now]));
            let of_all =
                steps.map(|(from, to)| (of(to) - of(from)) * f64::from(from.nodes.max(to.nodes)));
            [of(&now) - of(then), of_all.sum()].map(|count| (count * unit / seconds).round() as u32)
        };
        let rates = [
            rate(|one| one.sign_ins, 60.0),
            rate(|one| one.tickets, 60.0),
            rate(|one| one.processor, 1000.0),
            rate(|one| one.passwords, 1000.0),
        ];
        let [sign_ins, tickets, processor, passwords] = rates.map(|[own, _]| own);
        Hour {
            sign_ins,
            tickets,
            processor,
            passwords,
            cluster_rates: rates.map(|[_, of_all]| of_all),
            ..Hour::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_that_of_a_whole_minute() {
        let start = castor_util::clock::monotonic();
        let mut minute = Minute::default();
        for (second, count, tickets, processor) in [
            (0, 500.0, 0, 0),
            (10, 530.0, 30, 500),
            (60, 560.0, 60, 1_000),
            (70, 560.0, 30, 500),
            // The process has stood still for ten minutes.
            (670, 660.0, 10, 167),
        ] {
            let rates = minute.until(Reading {
                at: start + Duration::from_secs(second),
                nodes: 3,
                sign_ins: 0.0,
                tickets: count,
                processor: count,
                passwords: 0.0,
            });
            assert_eq!(
                (rates.tickets, rates.processor),
                (tickets, processor),
                "{second}"
            );
        }
    }

    #[test]
    fn the_rate_of_the_cluster_is_about_the_same_while_a_node_is_away_and_never_less() {
        let start = castor_util::clock::monotonic();
        // The burst comes right after the node is back.
        for (burst, own, cluster) in [(600.0, 1_800, 3_900), (6_600.0, 3_700, 9_600)] {
            let (mut minute, mut peak, mut tickets) = (Minute::default(), Hour::default(), 0.0);
            for step in 0..40 {
                let nodes = if (10..25).contains(&step) { 2 } else { 3 };
                tickets += if step == 25 { burst } else { 600.0 } / f64::from(nodes);
                peak = peak.join(minute.until(Reading {
                    at: start + Duration::from_secs(10 * step),
                    nodes,
                    sign_ins: 0.0,
                    tickets,
                    processor: 0.0,
                    passwords: 0.0,
                }));
            }
            assert_eq!(peak.rates(), [0, own, 0, 0]);
            assert_eq!(peak.cluster_rates, [0, cluster, 0, 0]);
        }
    }
}
