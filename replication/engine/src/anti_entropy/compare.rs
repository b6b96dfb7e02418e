//! Compares the tickets of two nodes and repairs differences (rule 19).
//!
//! The digests lead to exactly those entries that differ, so every missing entry is found. Entries go both
//! ways in messages of limited size before the comparison goes on.

use castor_proto::delta::Entry;
use castor_proto::ids::Member;
use castor_proto::message::PeerMessage;
use castor_proto::rounds::{Digested, DigestsWanted};
use castor_proto::ticket::TicketKey;

use crate::anti_entropy::descent::{Descent, Difference};
use crate::anti_entropy::losses::Positions;
use crate::config::Micros;
use crate::membership::peers::{Gossip, Peer};
use crate::timers::Timer;
use crate::{Engine, Event, MS, stats};

/// How long to wait for an answer before the comparison is given up.
const STEP_TIMEOUT: Micros = 3_000 * MS;

/// Pause between two comparisons with neighbours of a node that cannot be reached.
const DETOUR: Micros = 1_000 * MS;

/// Most entries that one message asks for.
const ENTRIES_PER_STEP: usize = 512;

/// A comparison with one peer.
pub(crate) struct CompareOp {
    descent: Descent,
    wanted: Vec<TicketKey>,
    asked: Vec<TicketKey>,
    give: Vec<TicketKey>,
    received: u64,
    sent: u64,
    /// The gap in this node's stream that the comparison closes.
    gap: Option<u64>,
    /// How many gaps the peer's stream had left when the comparison began. It closes them.
    gaps_of_peer: u64,
    /// How far the peer had the streams of lost members, if the comparison is only for them (rule 27).
    places: Option<Positions>,
}

impl CompareOp {
    fn new(descent: Descent) -> Self {
        Self {
            descent,
            wanted: Vec::new(),
            asked: Vec::new(),
            give: Vec::new(),
            received: 0,
            sent: 0,
            gap: None,
            gaps_of_peer: 0,
            places: None,
        }
    }

    /// Notes that these entries must be fetched, sent, or both.
    fn exchange(&mut self, found: Vec<Difference>) {
        for differs in found {
            if differs.theirs != 0 {
                self.wanted.push(differs.key);
            }
            if differs.mine != 0 {
                self.give.push(differs.key);
            }
        }
    }
}

impl Engine {
    /// Compares with every peer, now or as soon as it can be reached: after the bootstrap, or the loss of a stream
    /// with an open gap.
    pub(crate) fn repair_after_break(&mut self) {
        self.note_disturbance();
        let peers: Vec<Member> = self.peers.iter().map(|peer| peer.member.clone()).collect();
        for peer in peers {
            self.repair_with(&peer);
        }
    }

    /// While a living node cannot be reached from here, its changes do not arrive. This node then compares
    /// itself with one neighbour a second instead.
    pub(crate) fn repair_around_a_cut(&mut self) {
        let cut_off = |peer: &Peer| {
            peer.gossip == Gossip::Alive && !peer.fenced && !(peer.link && peer.inbound.started)
        };
        let due = self.now.mono >= self.next_detour && self.bootstrap.is_done();
        if !due || !self.peers.iter().any(cut_off) {
            return;
        }
        self.next_detour = self.now.mono + DETOUR;
        let near: Vec<Member> = self
            .peers
            .iter()
            .filter(|peer| peer.is_reachable() && peer.inbound.started && peer.serves())
            .map(|peer| peer.member.clone())
            .collect();
        let at = self.random.u64() as usize % near.len().max(1);
        if let Some(peer) = near.get(at) {
            self.repair_with(&peer.clone());
        }
    }

    /// Compares with this peer now, or as soon as it can be reached and serves. A comparison under way may
    /// have passed the missing entry already, so another one follows. A peer that bootstraps is left out:
    /// it fetches everything at its own pace and compares itself before it is ready (rule 20).
    pub(crate) fn repair_with(&mut self, peer: &Member) {
        self.note_disturbance();
        if let Some(peer) = self.peers.exact_mut(peer) {
            peer.repair_due = true;
        }
        self.repair_if_due(peer);
    }

    pub(crate) fn repair_if_due(&mut self, peer: &Member) {
        let due = |peer: &Peer| peer.repair_due && peer.is_reachable() && peer.serves();
        if self.bootstrap.is_done() && self.peers.exact(peer).is_some_and(due) {
            self.compare_with(peer);
        }
    }

    /// Sends a peer the changes that its stream has skipped. The peer compares itself too, but does not
    /// report what it has. Only a comparison by this node shows that the gap is closed (rule 18).
    pub(crate) fn repair_gap(&mut self, peer: &Member) {
        let lacks = |known: &Peer| known.out.gap.is_some() && known.serves();
        if self.peers.exact(peer).is_some_and(lacks) {
            self.repair_with(peer);
        }
    }

    /// A comparison has ended. It closes the gaps that were open when it started.
    fn close_gaps(&mut self, op: &CompareOp) {
        if let Some(peer) = self.peers.exact_mut(&op.descent.peer) {
            peer.out.gap.take_if(|gap| Some(gap.number) == op.gap);
            peer.inbound.closed = peer.inbound.closed.max(op.gaps_of_peer);
        }
    }

    /// Starts a comparison with this peer, unless one is under way.
    pub(crate) fn compare_with(&mut self, peer: &Member) {
        if self.is_comparing(peer) {
            return;
        }
        let gap = self.peers.exact_mut(peer).and_then(|peer| {
            peer.repair_due = false;
            peer.out.gap.map(|gap| gap.number)
        });
        // What a gap has skipped, or what a bootstrapping node lacks, may be in any bucket. So nothing is left out
        // here. If the clocks differ, some tickets that one of them calls ended are sent in vain, and
        // refused.
        let whole = gap.is_some() || !self.bootstrap.is_done();
        let first = if whole {
            self.hash_tree().cutoff().bucket()
        } else {
            self.hash_tree().first_with(peer)
        };
        let mut op = CompareOp::new(Descent::new(peer.clone(), first, whole));
        op.gap = gap;
        op.gaps_of_peer = self.peers.exact(peer).map_or(0, |peer| peer.inbound.gaps);
        self.compare_begin(op);
    }

    /// Fetches what a peer has more of the streams of lost members (rule 27).
    pub(crate) fn catch_up_with(&mut self, peer: &Member, places: Positions) {
        let mut op = CompareOp::new(Descent::deferred(
            peer.clone(),
            self.hash_tree().first_with(peer),
        ));
        op.places = Some(places);
        self.compare_begin(op);
    }

    /// Whether such a comparison is under way with a peer that still answers.
    pub(crate) fn is_catching_up(&self) -> bool {
        let answers = |peer: &Peer| peer.is_reachable() && !peer.suspect;
        self.compares.iter().any(|(_, op)| {
            op.places.is_some() && self.peers.exact(&op.descent.peer).is_some_and(answers)
        })
    }

    fn compare_begin(&mut self, op: CompareOp) {
        stats::count(&self.stats.comparisons);
        let asked = op.descent.begin();
        self.compare_ask(op, asked);
    }

    /// Exchanges the entries that a digest round found to differ. Does nothing while a comparison with this
    /// peer is under way, which finds them too.
    pub(crate) fn repair_entries(
        &mut self,
        peer: &Member,
        wanted: Vec<TicketKey>,
        give: Vec<TicketKey>,
    ) {
        if !self.is_comparing(peer) {
            let mut op = CompareOp::new(Descent::new(peer.clone(), 0, false));
            op.wanted = wanted;
            op.give = give;
            self.compare_next(op);
        }
    }

    /// Whether the maintained digests match the store. Searches the whole store, so use it only in tests.
    pub fn digests_are_true(&self) -> bool {
        self.indexed.digests_are_true()
    }

    /// Whether a comparison with this peer is under way.
    pub fn is_comparing(&self, peer: &Member) -> bool {
        self.compares.iter().any(|(_, op)| op.descent.peer == *peer)
    }

    /// Whether any comparison is under way.
    pub(crate) fn compares(&self) -> bool {
        self.compares.len() > 0
    }

    fn compare_ask(&mut self, op: CompareOp, asked: DigestsWanted) {
        let peer = op.descent.peer.clone();
        let rpc = self.compare_wait(op);
        self.send(&peer, PeerMessage::RoundRequest { rpc, asked });
    }

    /// Keeps the comparison under a new number for each step, so that a late or repeated answer is not taken
    /// for the expected one.
    fn compare_wait(&mut self, op: CompareOp) -> u64 {
        let number = self.numbers.next();
        self.timers
            .set(self.now.mono + STEP_TIMEOUT, Timer::Compare(number));
        self.compares.put(number, op);
        number
    }

    pub(crate) fn on_compare_timeout(&mut self, number: u64) {
        if let Some(op) = self.compares.remove(number) {
            self.repair_with(&op.descent.peer);
        }
    }

    /// Goes on after the wait for changes in flight.
    pub(crate) fn resume_comparison(&mut self, number: u64) {
        if let Some(op) = self.compares.remove(number) {
            self.compare_next(op);
        }
    }

    /// Processes an answer. Returns it if no comparison has asked for it.
    pub(crate) fn on_compare_reply(
        &mut self,
        from: &Member,
        rpc: u64,
        told: Digested,
    ) -> Option<Digested> {
        let Some(mut op) = self.compares.remove_if(rpc, |op| op.descent.peer == *from) else {
            return Some(told);
        };
        let mut found = Vec::new();
        if !self.descend(&mut op.descent, told, &mut found) {
            // The timer asks again later.
            self.compare_wait(op);
            return None;
        }
        op.exchange(found);
        self.compare_next(op);
        None
    }

    /// Continues with the deepest level that has work left.
    fn compare_next(&mut self, mut op: CompareOp) {
        let peer = op.descent.peer.clone();
        if let Some(asked) = op.descent.before_wait() {
            return self.compare_ask(op, asked);
        }
        let mut found = Vec::new();
        if let Some(until) = self.hash_tree().settle(&mut op.descent, &mut found) {
            let number = self.compare_wait(op);
            return self.timers.set(until, Timer::CompareOn(number));
        }
        op.exchange(found);
        if !op.wanted.is_empty() {
            let at = op.wanted.len().saturating_sub(ENTRIES_PER_STEP);
            op.asked = op.wanted.split_off(at);
            let keys = op.asked.clone();
            let number = self.compare_wait(op);
            return self.send(&peer, PeerMessage::EntriesRequest { rpc: number, keys });
        }
        if !op.give.is_empty() {
            let (entries, covered) =
                self.store
                    .entries_within(&op.give, ENTRIES_PER_STEP, self.config.batch_bytes);
            op.give.drain(..covered);
            op.sent += entries.len() as u64;
            let rpc = self.compare_wait(op);
            let covered = covered as u64;
            return self.send(
                &peer,
                PeerMessage::Entries {
                    rpc,
                    entries,
                    covered,
                },
            );
        }
        if let Some(asked) = op.descent.next(&mut { usize::MAX }) {
            return self.compare_ask(op, asked);
        }
        let (received, sent) = (op.received, op.sent);
        self.close_gaps(&op);
        if received + sent > 0 {
            self.event(Event::Repaired {
                peer: peer.clone(),
                received,
                sent,
            });
        }
        match &op.places {
            // Only now: a comparison may break off, and then this node must still know what it lacks.
            Some(places) => self.losses.reach(places),
            None => self.on_compared(&peer),
        }
        self.repair_if_due(&peer);
    }

    // ---- the asked side -----------------------------------------------------------------------

    pub(crate) fn on_entries_request(&mut self, from: &Member, rpc: u64, keys: &[TicketKey]) {
        let (entries, covered) =
            self.store
                .entries_within(keys, ENTRIES_PER_STEP, self.config.batch_bytes);
        let covered = covered as u64;
        self.send(
            from,
            PeerMessage::Entries {
                rpc,
                entries,
                covered,
            },
        );
    }

    pub(crate) fn on_entries(&mut self, from: &Member, rpc: u64, entries: &[Entry], covered: u64) {
        for entry in entries {
            let joined = self.apply(entry);
            stats::add(&self.stats.repaired, u64::from(joined.changed));
            if joined.changed {
                self.note_disturbance();
            }
            if joined.newly_destroyed {
                self.record_repaired_logout(entry);
            }
        }
        let asked = |op: &CompareOp| op.descent.peer == *from && !op.asked.is_empty();
        let Some(mut op) = self.compares.remove_if(rpc, asked) else {
            return self.send(from, PeerMessage::EntriesTaken { rpc });
        };
        let covered = usize::try_from(covered).unwrap_or(usize::MAX);
        let covered = covered.min(op.asked.len());
        if covered == 0 {
            // An answer that covers no key would make this node ask for the same keys for ever.
            return self.compares.put(rpc, op);
        }
        op.received += entries.len() as u64;
        op.wanted.extend(op.asked.split_off(covered));
        op.asked.clear();
        self.compare_next(op);
    }

    pub(crate) fn on_entries_taken(&mut self, from: &Member, rpc: u64) {
        let gave = |op: &CompareOp| op.descent.peer == *from && op.asked.is_empty();
        if let Some(op) = self.compares.remove_if(rpc, gave) {
            self.compare_next(op);
        }
    }
}
