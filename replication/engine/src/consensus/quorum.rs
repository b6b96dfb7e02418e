//! Chooses which members of a view are asked first (rule 48).
//!
//! A step needs only a majority, so the other members are asked only after a delay or a refusal.
//! The choice affects the cost and the latency, but never which answers count.

use castor_proto::ids::Member;

use crate::Engine;
use crate::config::{MS, Micros};

/// The longest wait for the first members before the others are asked too.
const MAX_HEDGE_DELAY: Micros = 250 * MS;

/// A smaller difference between two round trips may be scheduling noise.
const RTT_TOLERANCE: Micros = 2 * MS;

impl Engine {
    /// Keeps the `needed` members that should be asked first, and returns the others. If too few of
    /// them are responsive, it keeps all.
    pub(crate) fn split_off_reserve(
        &self,
        members: &mut Vec<Member>,
        needed: usize,
    ) -> Vec<Member> {
        let find_responsive = |member: &Member| {
            let peer = self.peers.by_member(member)?;
            (peer.is_eligible() && !peer.is_late).then_some(peer)
        };
        let responsive = || members.iter().filter_map(find_responsive);
        if responsive().count() < needed {
            return Vec::new();
        }

        // The order of the view spreads the load evenly, so only a clearly slower member moves back.
        let fastest = responsive().map(|peer| peer.srtt + 2 * peer.rttvar).min();
        let good_rtt = fastest.unwrap_or(0) + RTT_TOLERANCE;
        members.sort_by_key(|member| {
            find_responsive(member).map_or(Micros::MAX, |peer| peer.srtt.max(good_rtt))
        });
        members.split_off(needed)
    }

    /// Returns how long to wait for these members before the reserve is asked.
    pub(crate) fn hedge_delay(&self, asked: &[Member]) -> Micros {
        let timeout = self.peers.timeout_for(asked, self.config.claim_timeout);
        timeout.min(MAX_HEDGE_DELAY)
    }
}
