//! What a node does when it loses a peer (rule 27): it asks the others how far they had applied the stream of the lost one, and
//! compares only with one that had applied more.
//!
//! Guarantees: a node that names a position in a stream has every change up to there. Where no place is known, here or at a peer, the
//! two compare as after any break.

use std::collections::BTreeMap;

use crate::membership::peers::Peers;
use castor_proto::ids::Member;
use castor_proto::limits::MEMBERS_MAX;
use castor_proto::message::PeerMessage;
use castor_proto::rounds::{DigestsWanted, Position};

use crate::anti_entropy::tree::ANSWER_TIMEOUT;
use crate::config::Micros;
use crate::membership::peers::Peer;
use crate::ops::Ops;
use crate::timers::Timer;
use crate::{Engine, MS};

/// How long a lost member stays in the answers of this node.
const LISTED: Micros = 60_000 * MS;

/// How long losses gather for one question. A cut takes many peers at once.
const GATHER: Micros = 20 * MS;

/// After this time a node asks again. Meanwhile a peer may have got a late batch, or the last one of another lost peer.
const AGAIN: Micros = 1_500 * MS;

/// For some members, how far their streams are applied.
pub(crate) type Positions = Vec<(Member, u64)>;

#[derive(Default)]
pub(crate) struct Losses {
    /// The latest one last.
    lost: Vec<Loss>,
    /// Lost members about which nobody has been asked yet.
    unasked: Vec<Member>,
    inquiries: Ops<Inquiry>,
    /// What each peer has answered, until this node has as much.
    answers: BTreeMap<Member, Positions>,
}

struct Loss {
    member: Member,
    at: Micros,
    /// How far this node has its stream; `None` if a gap was open.
    applied: Option<u64>,
}

/// A question that waits for its answer.
struct Inquiry {
    peer: Member,
    about: Vec<Member>,
}

impl Losses {
    /// The members that were lost within the last minute and have not come back, the latest first.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.lost.iter().rev().map(|loss| &loss.member)
    }

    /// A comparison with a peer has ended, so this node has all that the peer had before it.
    pub(crate) fn reach(&mut self, positions: &Positions) {
        for (member, place) in positions {
            if let Some(loss) = self.lost.iter_mut().find(|loss| loss.member == *member) {
                loss.applied = loss.applied.map(|own| own.max(*place));
            }
        }
    }

    /// How far this node has every change of a member's stream; `None` if it cannot say.
    pub(crate) fn applied_of(&self, peers: &Peers, member: &Member) -> Option<u64> {
        let loss = self.lost.iter().find(|loss| loss.member == *member);
        let before = loss.and_then(|loss| loss.applied);
        match peers.exact(member) {
            Some(peer) => Some(peer.complete_to()?.max(before.unwrap_or(0))),
            None => before,
        }
    }

    /// How many changes of a lost member this node lacks up to a position.
    fn lacks(&self, peers: &Peers, lost: &Member, place: u64) -> u64 {
        let is_lost = self.members().any(|member| member == lost);
        let own = self.applied_of(peers, lost).filter(|_| is_lost);
        own.map_or(0, |own| place.saturating_sub(own))
    }
}

/// Whether this peer can be asked about these members now.
fn answers(peer: &Peer, about: &[Member]) -> bool {
    peer.is_reachable() && peer.serves() && !about.contains(&peer.member)
}

impl Engine {
    /// The stream of this peer has broken off: its link is down, gossip calls it dead, or a new incarnation is about to replace it.
    pub(crate) fn on_stream_lost(&mut self, member: &Member) {
        if self.peers.exact(member).is_none() {
            return;
        }
        let applied = self.losses.applied_of(&self.peers, member);
        let losses = &mut self.losses;
        losses.lost.retain(|loss| loss.member != *member);
        if losses.lost.len() >= MEMBERS_MAX {
            losses.lost.remove(0);
        }
        losses.lost.push(Loss {
            member: member.clone(),
            at: self.now.mono,
            applied,
        });
        if losses.unasked.is_empty() {
            self.timers.set(self.now.mono + GATHER, Timer::Inquire);
            self.timers.set(self.now.mono + AGAIN, Timer::InquireAgain);
        }
        if !losses.unasked.contains(member) {
            losses.unasked.push(member.clone());
        }
    }

    /// Asks every peer that can answer now. With the others this node compares when they can: by then they may have forgotten.
    pub(crate) fn inquire(&mut self) {
        let about = std::mem::take(&mut self.losses.unasked);
        let knows = about
            .iter()
            .all(|lost| self.losses.applied_of(&self.peers, lost).is_some());
        if !knows || !self.bootstrap.is_done() {
            return self.repair_after_break();
        }
        let peers = self.peers.iter();
        let silent = peers.filter(|peer| !answers(peer, &about));
        let silent: Vec<_> = silent.map(|peer| peer.member.clone()).collect();
        for peer in silent {
            self.repair_with(&peer);
        }
        self.ask_about(&about);
    }

    /// Asks about all streams that are still lost, and whose position is known.
    pub(crate) fn inquire_again(&mut self) {
        let lost = self.losses.members();
        let known = lost.filter(|lost| self.losses.applied_of(&self.peers, lost).is_some());
        let about: Vec<_> = known.cloned().collect();
        if !about.is_empty() && self.bootstrap.is_done() {
            self.ask_about(&about);
        }
    }

    fn ask_about(&mut self, about: &[Member]) {
        let peers = self.peers.iter().filter(|peer| answers(peer, about));
        let peers: Vec<_> = peers.map(|peer| peer.member.clone()).collect();
        for peer in peers {
            // Every answer has the position, and this is the smallest question.
            let (rpc, asked) = (self.numbers.next(), DigestsWanted::States(Vec::new()));
            self.send(&peer, PeerMessage::RoundRequest { rpc, asked });
            let about = about.to_vec();
            self.losses.inquiries.put(rpc, Inquiry { peer, about });
            self.timers
                .set(self.now.mono + ANSWER_TIMEOUT, Timer::Inquiry(rpc));
        }
    }

    pub(crate) fn on_inquiry_timeout(&mut self, rpc: u64) {
        if let Some(inquiry) = self.losses.inquiries.remove(rpc) {
            self.repair_with(&inquiry.peer);
        }
    }

    /// Processes an answer. Returns false if it is not that to an inquiry.
    pub(crate) fn on_inquiry_reply(
        &mut self,
        from: &Member,
        rpc: u64,
        position: &Position,
    ) -> bool {
        let inquiries = &mut self.losses.inquiries;
        let Some(inquiry) = inquiries.remove_if(rpc, |inquiry| inquiry.peer == *from) else {
            return false;
        };
        for lost in inquiry.about {
            match position.of(&lost) {
                Some(place) => {
                    let positions = self.losses.answers.entry(from.clone()).or_default();
                    positions.retain(|(member, _)| *member != lost);
                    positions.push((lost, place));
                }
                // An older release names no lost members, and no node names a stream with an open gap.
                None => self.repair_with(from),
            }
        }
        if self.losses.inquiries.len() == 0 {
            self.catch_up();
        }
        true
    }

    /// Forgets losses that are old or over, and goes on where an answer or a comparison did not come to its end.
    pub(crate) fn watch_losses(&mut self) {
        let is_back = |peer: &Peer| peer.link && peer.inbound.started && !peer.is_given_up();
        let (peers, now) = (&self.peers, self.now.mono);
        self.losses.lost.retain(|loss| {
            now < loss.at + LISTED && !peers.exact(&loss.member).is_some_and(is_back)
        });
        self.catch_up();
    }

    /// Compares with one of the peers that are furthest ahead. One at a time, because the first mostly brings everything.
    fn catch_up(&mut self) {
        let mut answers = std::mem::take(&mut self.losses.answers);
        answers.retain(|peer, positions| {
            positions.retain(|(lost, place)| self.losses.lacks(&self.peers, lost, *place) > 0);
            !positions.is_empty() && self.peers.exact(peer).is_some_and(Peer::is_reachable)
        });
        self.losses.answers = answers;
        if self.losses.answers.is_empty() || self.is_catching_up() || !self.bootstrap.is_done() {
            return;
        }
        let mut leads = Vec::new();
        for (peer, positions) in &self.losses.answers {
            if !self.is_comparing(peer) {
                let lacks = positions
                    .iter()
                    .map(|(lost, at)| self.losses.lacks(&self.peers, lost, *at));
                // Chance decides among equals, so that not all nodes turn to the same one.
                let lead = lacks.fold(0, u64::saturating_add);
                leads.push((lead, self.random.u64(), peer.clone()));
            }
        }
        if let Some((.., peer)) = leads.into_iter().max()
            && let Some(positions) = self.losses.answers.remove(&peer)
        {
            self.catch_up_with(&peer, positions);
        }
    }
}
