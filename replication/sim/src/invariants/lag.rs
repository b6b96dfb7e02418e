//! The lag that a node reports for a peer is the age of its oldest change that the peer has not acknowledged,
//! as computed from all messages. It ends when everything has healed.

use std::collections::BTreeMap;

use castor_engine::PeerStatus;
use castor_proto::message::Phase;

use super::{Invariant, Verdict};
use crate::ledger::Ledger;
use crate::plan::Plan;
use crate::world::{Life, Node, Seen, World};

pub(super) struct Lag {
    ring_max: u64,
    /// By (origin, peer).
    places: BTreeMap<(Life, Life), StreamPosition>,
}

/// How far a peer has come in the stream of an origin.
#[derive(Default)]
struct StreamPosition {
    /// The last change that it has acknowledged.
    has: u64,
    /// The stream has skipped changes that the peer lacks. Until they are repaired, only the engine knows how
    /// old the lag is.
    passed: bool,
    /// When the oldest of these changes was made. It is set until an answer in a comparison may have closed
    /// the gap; until then the lag must be at least as old.
    owed: Option<u64>,
    /// Where the stream started the last time.
    began: u64,
    /// Changes up to here have been compared since, whatever the peer has acknowledged.
    settled: u64,
}

impl StreamPosition {
    /// The stream goes on after skipped changes. A peer that has nothing at all gets them from others as
    /// well.
    fn pass_over(&mut self) {
        self.passed = true;
        if self.has > 0 {
            let oldest = self.has.max(self.settled) + 1;
            self.owed = Some(self.owed.unwrap_or(u64::MAX).min(oldest));
        }
    }
}

impl Lag {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            ring_max: plan.limits.ring_max as u64,
            places: BTreeMap::new(),
        }
    }

    /// The least and the greatest lag that fit what the peer has acknowledged.
    fn expected(
        &self,
        world: &World,
        i: usize,
        node: &Node,
        place: &StreamPosition,
    ) -> Option<(u64, u64)> {
        let head = node.engine.stream_head();
        let age = |seq| Some(world.mono(i).saturating_sub(node.made_at(seq)?));
        if let Some(owed) = place.owed {
            return Some((age(owed)?, u64::MAX));
        }
        if place.has >= head {
            return Some((0, 0));
        }
        let oldest_kept = (head + 1).saturating_sub(self.ring_max);
        let age = age(place.has + 1)?;
        // If the ring has dropped what the peer lacks, the engine keeps the start of the lag, which may be
        // that of older changes.
        let kept = place.has + 1 >= oldest_kept;
        Some((age, if kept { age } else { u64::MAX }))
    }

    fn judge(&mut self, world: &World, i: usize, node: &Node, peer: &PeerStatus) -> Verdict {
        let life = peer.member.as_ref().and_then(|peer| world.life_of(peer));
        let pair = life.map(|life| (node.life, life));
        let Some(place) = pair.and_then(|pair| self.places.get(&pair)) else {
            return Ok(());
        };
        let Some((least, most)) = self.expected(world, i, node, place) else {
            return Ok(());
        };
        // The engine's clock does not move between two inputs.
        let idle = world.mono(i).saturating_sub(node.handled);
        if peer.lag + idle < least || (peer.lag > most && !place.passed) {
            return Err(format!(
                "node {i} tells a lag of {} µs to {}, and it is {least} µs",
                peer.lag, peer.node
            ));
        }
        if peer.lag == 0
            && let Some(place) = pair.and_then(|pair| self.places.get_mut(&pair))
        {
            place.passed = false;
        }
        Ok(())
    }
}

/// A node that fills itself has no reported lag.
fn serves(peer: &PeerStatus) -> bool {
    matches!(peer.phase, Some(Phase::Ready | Phase::Draining))
}

impl Invariant for Lag {
    fn name(&self) -> &'static str {
        "lag"
    }

    fn delivered(&mut self, _: &World, seen: Seen) {
        match seen {
            Seen::Acknowledged { origin, peer, upto } => {
                if let Some(place) = self.places.get_mut(&(origin, peer)) {
                    place.has = upto.max(place.has);
                }
            }
            // Whatever was skipped before, the peer says again what it has.
            Seen::Subscribed { origin, peer, have } => {
                if let Some(place) = self.places.get_mut(&(origin, peer)) {
                    place.has = have;
                }
            }
            // Earlier changes are sent again, or repaired if the ring has dropped them.
            Seen::Started { origin, peer, next } => {
                let place = self.places.entry((origin, peer)).or_default();
                let has = next.map(|next| next.saturating_sub(1));
                if has.is_none_or(|has| has > place.has) {
                    place.pass_over();
                }
                place.has = has.unwrap_or(place.has);
                place.began = has.unwrap_or(place.began);
            }
            Seen::Compared { origin, peer } => {
                if let Some(place) = self.places.get_mut(&(origin, peer)) {
                    place.owed = None;
                    place.settled = place.began;
                }
            }
        }
    }

    fn looks(&mut self, world: &World, _: &Ledger) -> Verdict {
        for (i, node) in world.running().filter(|(i, _)| !world.is_frozen(*i)) {
            for peer in node.engine.status().peers.iter().filter(|p| serves(p)) {
                self.judge(world, i, node, peer)?;
            }
        }
        Ok(())
    }

    /// All changes reached all nodes long ago.
    fn healed(&mut self, world: &World, _: &Ledger) -> Verdict {
        for (i, node) in world.running() {
            let peers = node.engine.status().peers;
            if let Some(peer) = peers.iter().find(|peer| peer.lag > 0) {
                return Err(format!(
                    "node {i} tells a lag of {} µs to {} when everything has healed",
                    peer.lag, peer.node
                ));
            }
        }
        Ok(())
    }
}
