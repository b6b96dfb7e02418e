//! Digest rounds (rule 19): once a second this node asks a ready peer, chosen at random, for its digests, and
//! goes down to the tickets that differ.
//!
//! Most differences are changes in flight. So the node waits for them before it goes down into a shard,
//! and looks at a ticket again two seconds later. If it still differs, it is repaired.
//!
//! It counts as a divergence if nothing explains it: both entries are
//! unchanged, each node has applied everything that the other had applied at the first look, the clocks
//! agree, and neither node has seen a break, a death or a repair for a while.
//!
//! Limits: one first look and one recheck at a time, [`WALKS_PER_SECOND`] shards searched in a second,
//! and at most [`limits::DIGEST_KEYS_MAX`] suspected tickets for each peer. A later round, which starts at
//! another shard, finds the rest.

use std::collections::BTreeMap;

use castor_proto::ids::Member;
use castor_proto::limits;
use castor_proto::message::{PeerMessage, Phase};
use castor_proto::rounds::{Digested, DigestsWanted, Position};

use crate::anti_entropy::descent::{Descent, Difference};
use crate::anti_entropy::tree::ANSWER_TIMEOUT;
use crate::config::Micros;
use crate::membership::peers::Peer;
use crate::timers::Timer;
use crate::{Engine, Event, MS, stats};

/// Time between the starts of two rounds.
const INTERVAL: Micros = 1_000 * MS;

/// Time between the first look and the recheck.
const RECHECK_AFTER: Micros = 2_000 * MS;

/// Most shards whose tickets are searched in a second. A question for buckets counts as one.
const WALKS_PER_SECOND: usize = 32;

/// The rounds that this node makes.
#[derive(Default)]
pub(crate) struct Rounds {
    look: Option<Look>,
    second: Option<Recheck>,
    suspected: BTreeMap<Member, Suspicion>,
    /// How many shards may still be searched in this second.
    left: usize,
    /// The next shard whose digests are computed anew.
    recount: u8,
}

/// A question that waits for its answer.
struct Awaited {
    rpc: u64,
    since: Micros,
}

/// The first look at a peer.
struct Look {
    descent: Descent,
    began: Micros,
    /// Absent while the round waits for changes in flight, or for the next second.
    awaited: Option<Awaited>,
    /// How far the peer had applied each stream: the highest of all answers.
    theirs: Vec<(Member, u64)>,
    suspects: Vec<Difference>,
}

/// Tickets that differ, for the recheck.
struct Suspicion {
    began: Micros,
    seen: Micros,
    mine: Vec<(Member, u64)>,
    theirs: Vec<(Member, u64)>,
    suspects: Vec<Difference>,
}

struct Recheck {
    peer: Member,
    awaited: Awaited,
    suspicion: Suspicion,
}

impl Rounds {
    pub(crate) fn next_recount(&mut self) -> u8 {
        self.recount = self.recount.wrapping_add(1);
        self.recount
    }
}

impl Engine {
    /// Runs once a second.
    pub(crate) fn start_round(&mut self) {
        self.timers.set(self.now.mono + INTERVAL, Timer::Round);
        self.recount_a_shard();
        let late = self.now.mono.saturating_sub(ANSWER_TIMEOUT);
        let overdue = |awaited: &Awaited| awaited.since <= late;
        let rounds = &mut self.rounds;
        rounds.left = WALKS_PER_SECOND;
        rounds.second.take_if(|second| overdue(&second.awaited));
        let answers = |look: &Look| !look.awaited.as_ref().is_some_and(overdue);
        let peers = &self.peers;
        let reachable = |peer: &Member| peers.exact(peer).is_some_and(Peer::is_reachable);
        rounds.look = rounds
            .look
            .take()
            .filter(|look| answers(look) && reachable(&look.descent.peer));
        rounds.suspected.retain(|peer, _| reachable(peer));
        if !self.bootstrap.is_done() || self.fenced {
            return;
        }
        self.start_recheck();
        if self.rounds.look.is_some() {
            self.resume_round();
        } else {
            self.start_look();
        }
    }

    /// Continues a first look that waits for no answer.
    pub(crate) fn resume_round(&mut self) {
        if let Some(look) = self.rounds.look.take_if(|look| look.awaited.is_none()) {
            self.continue_look(look);
        }
    }

    /// Starts a round with a ready peer that has no suspected tickets.
    fn start_look(&mut self) {
        let fit = |peer: &&Peer| {
            peer.is_reachable()
                && !peer.suspect
                && peer.inbound.started
                && peer.phase == Some(Phase::Ready)
                && !self.rounds.suspected.contains_key(&peer.member)
        };
        let fit = self.peers.iter().filter(fit);
        let fit: Vec<Member> = fit.map(|peer| peer.member.clone()).collect();
        if fit.is_empty() {
            return;
        }
        let at = self.random.u64() as usize % fit.len();
        if let Some(peer) = fit.into_iter().nth(at) {
            let first = self.hash_tree().first_with(&peer);
            let look = Look {
                descent: Descent::deferred(peer, first),
                began: self.now.mono,
                awaited: None,
                theirs: Vec::new(),
                suspects: Vec::new(),
            };
            let asked = look.descent.begin();
            self.continue_look_with(look, asked);
        }
    }

    fn continue_look_with(&mut self, mut look: Look, asked: DigestsWanted) {
        look.awaited = Some(self.ask_for_round(&look.descent.peer, asked));
        self.rounds.look = Some(look);
    }

    fn ask_for_round(&mut self, peer: &Member, asked: DigestsWanted) -> Awaited {
        let rpc = self.numbers.next();
        self.send(peer, PeerMessage::RoundRequest { rpc, asked });
        let since = self.now.mono;
        Awaited { rpc, since }
    }

    pub(crate) fn on_look_reply(
        &mut self,
        from: &Member,
        rpc: u64,
        position: Position,
        told: Digested,
    ) {
        let pairs = |awaited: &Awaited| awaited.rpc == rpc;
        let second = |second: &mut Recheck| second.peer == *from && pairs(&second.awaited);
        if let Some(second) = self.rounds.second.take_if(second) {
            if let Digested::States(theirs) = told {
                self.on_recheck_reply(second, &position, &theirs);
            }
            return;
        }
        let mine = |look: &mut Look| {
            look.descent.peer == *from && look.awaited.as_ref().is_some_and(pairs)
        };
        let Some(mut look) = self.rounds.look.take_if(mine) else {
            return;
        };
        look.awaited = None;
        furthest(&mut look.theirs, position.vector);
        // The answer does not fit the question, so the round ends.
        if self.descend(&mut look.descent, told, &mut look.suspects) {
            self.continue_look(look);
        }
    }

    /// Continues as far as the limit for this second allows.
    fn continue_look(&mut self, mut look: Look) {
        if let Some(asked) = look.descent.before_wait() {
            return self.continue_look_with(look, asked);
        }
        if let Some(until) = self
            .hash_tree()
            .settle(&mut look.descent, &mut look.suspects)
        {
            self.rounds.look = Some(look);
            return self.timers.set(until, Timer::RoundOn);
        }
        look.suspects.truncate(limits::DIGEST_KEYS_MAX);
        if look.descent.is_over() || look.suspects.len() >= limits::DIGEST_KEYS_MAX {
            return self.finish_look(look);
        }
        match look.descent.next(&mut self.rounds.left) {
            Some(asked) => self.continue_look_with(look, asked),
            None => self.rounds.look = Some(look),
        }
    }

    fn finish_look(&mut self, look: Look) {
        stats::count(&self.stats.rounds);
        if look.suspects.is_empty() {
            return;
        }
        let suspicion = Suspicion {
            began: look.began,
            seen: self.now.mono,
            mine: self.position().vector,
            theirs: look.theirs,
            suspects: look.suspects,
        };
        self.rounds.suspected.insert(look.descent.peer, suspicion);
    }

    /// Takes the recheck at the tickets of one peer that differed two seconds ago.
    fn start_recheck(&mut self) {
        if self.rounds.second.is_some() {
            return;
        }
        let due = self.now.mono.saturating_sub(RECHECK_AFTER);
        let mut suspected = self.rounds.suspected.iter();
        let Some((peer, _)) = suspected.find(|(_, suspicion)| suspicion.seen <= due) else {
            return;
        };
        let peer = peer.clone();
        let Some(suspicion) = self.rounds.suspected.remove(&peer) else {
            return;
        };
        let keys = suspicion.suspects.iter().map(|suspect| suspect.key);
        let awaited = self.ask_for_round(&peer, DigestsWanted::States(keys.collect()));
        self.rounds.second = Some(Recheck {
            peer,
            awaited,
            suspicion,
        });
    }

    fn on_recheck_reply(&mut self, second: Recheck, position: &Position, theirs: &[u128]) {
        let (peer, suspicion) = (second.peer, second.suspicion);
        if theirs.len() != suspicion.suspects.len() {
            return;
        }
        let unexplained = self.is_unexplained(&peer, &suspicion, position);
        let (mut wanted, mut give) = (Vec::new(), Vec::new());
        let mut diverged = Vec::new();
        for (suspect, theirs) in suspicion.suspects.iter().zip(theirs) {
            let mine = self.hash_tree().settled_digest(&suspect.key);
            // A ticket that changes on both nodes is in use. A later round looks at it when it rests.
            let in_use = mine != suspect.mine && *theirs != suspect.theirs;
            if mine == *theirs || in_use || self.hash_tree().is_ending(&suspect.key, &peer) {
                continue;
            }
            stats::count(&self.stats.round_repairs);
            if unexplained && (mine, *theirs) == (suspect.mine, suspect.theirs) {
                diverged.push(suspect.key);
            }
            if *theirs != 0 {
                wanted.push(suspect.key);
            }
            if mine != 0 {
                give.push(suspect.key);
            }
        }
        if let Some(first) = diverged.first() {
            self.event(Event::Diverged {
                peer: peer.clone(),
                entries: diverged.len() as u64,
                first: *first,
            });
            stats::add(&self.stats.diverged, diverged.len() as u64);
        }
        if !wanted.is_empty() || !give.is_empty() {
            self.repair_entries(&peer, wanted, give);
        }
    }

    /// Whether nothing explains a difference that both looks have found.
    fn is_unexplained(&self, peer: &Member, first: &Suspicion, theirs: &Position) -> bool {
        let age = self.now.mono.saturating_sub(first.began);
        let quiet = age.max(self.config.quiet);
        let both_quiet = self.quiet_for() >= quiet && theirs.quiet_ms >= quiet.div_ceil(MS);
        let offset = self.clock.offset(&peer.node);
        let same_clock = offset.is_some_and(|by| by.unsigned_abs() <= self.config.tolerance_ms);
        let mine = self.position();
        let caught_up = |now: &Position, then: &[(Member, u64)]| {
            let reached = |(origin, at): &(Member, u64)| now.of(origin) >= Some(*at);
            then.iter().all(reached)
        };
        both_quiet
            && same_clock
            && caught_up(&mine, &first.theirs)
            && caught_up(theirs, &first.mine)
    }

    /// Computes the digests of one shard anew, a shard a second. If they are wrong, no round would find what
    /// they hide.
    pub(crate) fn recount_a_shard(&mut self) {
        let shard = self.rounds.next_recount();
        if !self.indexed.recount(shard, self.ticket_time()) {
            stats::count(&self.stats.digests_mended);
            self.event(Event::DigestsMended { shard });
        }
    }
}

/// Merges two vectors and keeps the higher sequence of each member.
fn furthest(vector: &mut Vec<(Member, u64)>, news: Vec<(Member, u64)>) {
    for (member, at) in news {
        match vector.iter_mut().find(|(known, _)| *known == member) {
            Some((_, known)) => *known = at.max(*known),
            None => vector.push((member, at)),
        }
    }
}
