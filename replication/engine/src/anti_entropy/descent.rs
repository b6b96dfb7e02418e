//! The descent through the digests of two nodes (rule 19): from shards to buckets to the tickets that
//! differ.
//!
//! The asking node says what it wants to know, and the other one sends its digests. Guarantees: answering
//! searches only few shards, so that no request waits long behind it. What an answer leaves out is asked for
//! next, so that every difference is found. Digest rounds go down at a limited speed, repairs as fast as they
//! can.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::anti_entropy::tree::HashTree;
use castor_proto::ids::Member;
use castor_proto::limits;
use castor_proto::rounds::{
    BucketDigests, BucketFrom, Digested, DigestsWanted, ShardFrom, TicketDigests,
};
use castor_proto::ticket::TicketKey;

use crate::Engine;
use crate::anti_entropy::answer::WALKS_MAX;
use crate::anti_entropy::digests::Cutoffs;
use crate::anti_entropy::recent::{IN_FLIGHT, Span};
use crate::config::Micros;

/// Shards whose buckets are asked for in one message.
const SHARDS_PER_STEP: usize = 64;

/// Most tickets in use that are asked about before the wait: 16 KiB each way.
const IN_USE_MAX: usize = 1_024;

/// How far a node has come on its descent.
pub(crate) struct Descent {
    pub(crate) peer: Member,
    /// The first bucket to compare.
    first: u32,
    /// Whether nothing is left out, however much the clocks differ.
    whole: bool,
    /// Whether it leaves out shards that differ only by changes in flight.
    deferred: bool,
    wait: Option<Wait>,
    shards: VecDeque<ShardFrom>,
    buckets: VecDeque<BucketFrom>,
    /// The shards that the current question is about.
    asked_shards: Vec<ShardFrom>,
    asked_buckets: Vec<BucketFrom>,
}

/// What a peer has said, while this node waits for the changes in flight.
struct Wait {
    until: Micros,
    /// Its digests of all shards.
    shards: Vec<u128>,
    /// Tickets that have just changed. Two changes of one may come in either order, so the peer may have a state that this node
    /// never has.
    in_use: Vec<TicketKey>,
    /// Its digests of these, from a moment after those of the shards; empty until it has answered.
    states: Vec<u128>,
}

impl Wait {
    fn lacks_states(&self) -> bool {
        self.states.len() != self.in_use.len()
    }
}

/// A ticket that differs, with its digest on both nodes; 0 where it is missing.
pub(crate) struct Difference {
    pub(crate) key: TicketKey,
    pub(crate) mine: u128,
    pub(crate) theirs: u128,
}

impl Descent {
    pub(crate) fn new(peer: Member, first: u32, whole: bool) -> Self {
        Self {
            peer,
            first,
            whole,
            deferred: false,
            wait: None,
            shards: VecDeque::new(),
            buckets: VecDeque::new(),
            asked_shards: Vec::new(),
            asked_buckets: Vec::new(),
        }
    }

    /// A descent that first waits for the changes in flight. It finds all that the peer has and this node lacks, but not
    /// what the peer lacks of the latest changes.
    pub(crate) fn deferred(peer: Member, first: u32) -> Self {
        Self {
            deferred: true,
            ..Self::new(peer, first, false)
        }
    }

    /// The first question.
    pub(crate) fn begin(&self) -> DigestsWanted {
        DigestsWanted::Shards(self.first)
    }

    /// The question that comes before the wait, if it is still open.
    pub(crate) fn before_wait(&self) -> Option<DigestsWanted> {
        let wait = self.wait.as_ref().filter(|wait| wait.lacks_states())?;
        Some(DigestsWanted::States(wait.in_use.clone()))
    }

    /// Whether there is nothing left to ask.
    pub(crate) fn is_over(&self) -> bool {
        self.buckets.is_empty() && self.shards.is_empty()
    }

    /// The next question, at the deepest level that has work left. Subtracts from `left` how many shards the
    /// answer must search; a question for buckets counts as one.
    pub(crate) fn next(&mut self, left: &mut usize) -> Option<DigestsWanted> {
        if *left == 0 || self.is_over() {
            return None;
        }
        if self.buckets.is_empty() {
            *left -= 1;
            let count = self.shards.len().min(SHARDS_PER_STEP);
            self.asked_shards = self.shards.drain(..count).collect();
            return Some(DigestsWanted::Buckets(self.asked_shards.clone()));
        }
        let most = WALKS_MAX.min(*left);
        let mut shards = BTreeSet::new();
        while self.asked_buckets.len() < limits::DIGEST_PARTS_MAX
            && let Some(part) = self.buckets.front()
            && (shards.contains(&part.shard) || shards.len() < most)
        {
            shards.insert(part.shard);
            self.asked_buckets.extend(self.buckets.pop_front());
        }
        *left -= shards.len();
        Some(DigestsWanted::Pairs(self.asked_buckets.clone()))
    }

    /// Compares the tickets in a part of a bucket, as far as the peer has sent them.
    fn compare(
        &mut self,
        mine: Vec<(TicketKey, u128)>,
        told: &TicketDigests,
        found: &mut Vec<Difference>,
    ) {
        let last = told.digests.last().map(|(key, _)| *key);
        let within = |key: &TicketKey| !told.more || last.is_some_and(|last| *key <= last);
        let mut mine: BTreeMap<TicketKey, u128> = mine.into_iter().collect();
        for (key, theirs) in &told.digests {
            let own = mine.remove(key).unwrap_or(0);
            if own != *theirs {
                found.push(Difference {
                    key: *key,
                    mine: own,
                    theirs: *theirs,
                });
            }
        }
        let lacked = mine.into_iter().filter(|(key, _)| within(key));
        found.extend(lacked.map(|(key, mine)| Difference {
            key,
            mine,
            theirs: 0,
        }));
        if told.more && last.is_some() {
            let rest = BucketFrom {
                after: last,
                ..told.of
            };
            self.buckets.push_back(rest);
        }
    }
}

impl Engine {
    /// Processes an answer and adds the differences to `found`. Returns false if it does not answer the question.
    pub(crate) fn descend(
        &mut self,
        descent: &mut Descent,
        told: Digested,
        found: &mut Vec<Difference>,
    ) -> bool {
        let is_first = matches!(told, Digested::Shards(..));
        let fits = self.hash_tree().descend(descent, told, found);
        if fits && is_first {
            // With limited work, each descent starts at another shard, so that none is left out for ever.
            let turn = self.random.u64() as usize % descent.shards.len().max(1);
            descent.shards.rotate_left(turn);
        }
        fits
    }
}

impl HashTree<'_> {
    fn descend(&self, descent: &mut Descent, told: Digested, found: &mut Vec<Difference>) -> bool {
        match told {
            Digested::Shards(first, theirs) => self.on_shard_digests(descent, first, theirs),
            Digested::Buckets(told) => self.on_bucket_digests(descent, told),
            Digested::Pairs(told) => self.on_ticket_digests(descent, told, found),
            Digested::States(states) => {
                let fits =
                    |wait: &&mut Wait| wait.lacks_states() && wait.in_use.len() == states.len();
                let wait = descent.wait.as_mut().filter(fits);
                wait.map(|wait| wait.states = states).is_some()
            }
        }
    }

    /// Until when the descent must still wait for changes in flight. After that, leaves out the shards that they explain.
    /// Tickets in use that were needed to explain a shard are added to `found`.
    pub(crate) fn settle(
        &self,
        descent: &mut Descent,
        found: &mut Vec<Difference>,
    ) -> Option<Micros> {
        let now = self.now.mono;
        let Some(wait) = descent.wait.take_if(|wait| wait.until <= now) else {
            return descent.wait.as_ref().map(|wait| wait.until);
        };
        let mut changes: BTreeMap<u8, Vec<u128>> = BTreeMap::new();
        for change in self.indexed.recent().changes(now) {
            let values = changes.entry(change.key.shard()).or_default();
            values.push(change.value);
        }
        let mut in_use: BTreeMap<u8, Vec<Difference>> = BTreeMap::new();
        for (key, theirs) in wait.in_use.into_iter().zip(wait.states) {
            let mine = self.settled_digest(&key);
            let differs = (mine != theirs).then_some(Difference { key, mine, theirs });
            in_use.entry(key.shard()).or_default().extend(differs);
        }
        let cutoffs = self.cutoffs_for(descent);
        descent.shards.retain(|ShardFrom { shard, .. }| {
            let theirs = wait.shards.get(usize::from(*shard)).copied().unwrap_or(0);
            let explains = |span| {
                self.indexed
                    .digests()
                    .explains(*shard, theirs, &cutoffs, &span)
            };
            let changes = changes.get(shard).into_iter().flatten().copied();
            if explains(Span::of(changes.clone())) {
                return false;
            }
            let tickets = in_use.remove(shard).unwrap_or_default();
            let values = tickets.iter().map(|ticket| ticket.mine ^ ticket.theirs);
            let is_explained = explains(Span::of(values.chain(changes)));
            if is_explained {
                found.extend(tickets);
            }
            !is_explained
        });
        None
    }

    /// The wait for the changes in flight in these shards, which are sorted.
    fn wait_for(&self, differing: &[u8], shards: Vec<u128>) -> Wait {
        let updates = self
            .indexed
            .recent()
            .changes(self.now.mono)
            .filter(|change| {
                change.is_update && differing.binary_search(&change.key.shard()).is_ok()
            });
        let in_use: BTreeSet<TicketKey> = updates.map(|change| change.key).collect();
        Wait {
            until: self.now.mono + IN_FLIGHT,
            shards,
            in_use: in_use.into_iter().take(IN_USE_MAX).collect(),
            states: Vec::new(),
        }
    }

    /// The cutoffs that may explain a difference. If the clocks differ and nothing may be left out, there are
    /// none: a ticket that the peer calls ended may be one that it never had.
    fn cutoffs_for(&self, descent: &Descent) -> Cutoffs {
        let apart = self.clock.offset(&descent.peer.node).unwrap_or(0);
        let is_apart = apart.unsigned_abs() > self.config.tolerance_ms;
        let offset = if descent.whole && is_apart { 0 } else { apart };
        self.cutoffs_around(offset, descent.first)
    }

    fn on_shard_digests(&self, descent: &mut Descent, first: u32, theirs: Vec<u128>) -> bool {
        let asked = descent.asked_shards.is_empty() && descent.asked_buckets.is_empty();
        if first < descent.first || !descent.is_over() || !asked {
            return false;
        }
        if !descent.whole {
            descent.first = first;
        }
        let first = descent.first;
        let cutoffs = self.cutoffs_for(descent);
        let shards = self.indexed.digests().differing_shards(&theirs, &cutoffs);
        if descent.deferred && !shards.is_empty() {
            descent.wait = Some(self.wait_for(&shards, theirs));
        }
        let from = |shard| ShardFrom {
            shard,
            bucket: first,
        };
        descent.shards = shards.into_iter().map(from).collect();
        true
    }

    fn on_bucket_digests(&self, descent: &mut Descent, told: Vec<BucketDigests>) -> bool {
        let mut asked = std::mem::take(&mut descent.asked_shards);
        let before = asked.len();
        let cutoffs = self.cutoffs_for(descent);
        for part in told {
            let Some(at) = asked.iter().position(|of| *of == part.of) else {
                return false;
            };
            asked.swap_remove(at);
            let shard = part.of.shard;
            let last = part.digests.last().map(|(bucket, _)| *bucket);
            let end = if part.more { last } else { None };
            let range = (part.of.bucket, end.unwrap_or(u32::MAX));
            let differ =
                self.indexed
                    .digests()
                    .differing_buckets(shard, range, &part.digests, &cutoffs);
            let of = |bucket| BucketFrom {
                shard,
                bucket,
                after: None,
            };
            descent.buckets.extend(differ.into_iter().map(of));
            if let Some(next) = last.filter(|_| part.more).and_then(|b| b.checked_add(1)) {
                let rest = ShardFrom {
                    shard,
                    bucket: next,
                };
                descent.shards.push_back(rest);
            }
        }
        let progress = asked.len() < before;
        descent.shards.extend(asked);
        progress
    }

    fn on_ticket_digests(
        &self,
        descent: &mut Descent,
        told: Vec<TicketDigests>,
        found: &mut Vec<Difference>,
    ) -> bool {
        let mut asked = std::mem::take(&mut descent.asked_buckets);
        let before = asked.len();
        let parts: Vec<BucketFrom> = told.iter().map(|part| part.of).collect();
        let mut mine = self.pairs_in(&parts);
        for part in told {
            let Some(at) = asked.iter().position(|of| *of == part.of) else {
                return false;
            };
            asked.swap_remove(at);
            if let Some(at) = mine.iter().position(|(of, _)| *of == part.of) {
                let (_, own) = mine.swap_remove(at);
                descent.compare(own, &part, found);
            }
        }
        let progress = asked.len() < before;
        descent.buckets.extend(asked);
        progress
    }
}
