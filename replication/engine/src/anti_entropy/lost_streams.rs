//! What a node does when it loses a peer (rule 27): it asks the others how far they had applied the stream of the lost one, and
//! compares only with one that had applied more.
//!
//! Guarantees: a node that names a position in a stream has every change up to there. Where no place is known, here or at a peer, the
//! two compare as after any break.

use std::collections::BTreeMap;

use crate::membership::peers::PeerTable;
use castor_proto::ids::Member;
use castor_proto::limits::MAX_MEMBERS;
use castor_proto::message::PeerMessage;
use castor_proto::rounds::{DigestQuery, ReplicationPosition};

use crate::anti_entropy::tree::RESPONSE_TIMEOUT;
use crate::config::Micros;
use crate::membership::peers::Peer;
use crate::ops::PendingOps;
use crate::timers::Timer;
use crate::{Engine, MS};

/// How long a lost member stays in the answers of this node.
const RETENTION: Micros = 60_000 * MS;

/// How long losses gather for one question. A cut takes many peers at once.
const QUERY_BATCH_DELAY: Micros = 20 * MS;

/// After this time a node asks again. Meanwhile a peer may have got a late batch, or the last one of another lost peer.
const REQUERY_DELAY: Micros = 1_500 * MS;

/// For some members, how far their streams are applied.
pub(crate) type LostPositions = Vec<(Member, u64)>;

#[derive(Default)]
pub(crate) struct LostStreams {
    /// The latest one last.
    lost: Vec<LostStream>,
    /// Lost members about which nobody has been asked yet.
    unqueried: Vec<Member>,
    queries: PendingOps<PositionQuery>,
    /// What each peer has answered, until this node has as much.
    peer_positions: BTreeMap<Member, LostPositions>,
}

struct LostStream {
    member: Member,
    lost_at: Micros,
    /// How far this node has its stream; `None` if a gap was open.
    applied: Option<u64>,
}

/// A question that waits for its answer.
struct PositionQuery {
    peer: Member,
    origins: Vec<Member>,
}

impl LostStreams {
    /// The members that were lost within the last minute and have not come back, the latest first.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.lost.iter().rev().map(|stream| &stream.member)
    }

    /// A comparison with a peer has ended, so this node has all that the peer had before it.
    pub(crate) fn advance_to(&mut self, positions: &LostPositions) {
        for (member, seq) in positions {
            if let Some(stream) = self.lost.iter_mut().find(|stream| stream.member == *member) {
                stream.applied = stream.applied.map(|local| local.max(*seq));
            }
        }
    }

    /// How far this node has every change of a member's stream; `None` if it cannot say.
    pub(crate) fn applied_position(&self, peers: &PeerTable, member: &Member) -> Option<u64> {
        let stream = self.lost.iter().find(|stream| stream.member == *member);
        let at_loss = stream.and_then(|stream| stream.applied);
        match peers.by_member(member) {
            Some(peer) => Some(peer.complete_position()?.max(at_loss.unwrap_or(0))),
            None => at_loss,
        }
    }

    /// How many changes of a lost member this node lacks up to a position.
    fn missing_deltas(&self, peers: &PeerTable, lost: &Member, seq: u64) -> u64 {
        let is_lost = self.members().any(|member| member == lost);
        let local = self.applied_position(peers, lost).filter(|_| is_lost);
        local.map_or(0, |local| seq.saturating_sub(local))
    }
}

/// Whether this peer can be asked about these members now.
fn can_query(peer: &Peer, origins: &[Member]) -> bool {
    peer.is_reachable() && peer.is_serving() && !origins.contains(&peer.member)
}

impl Engine {
    /// The stream of this peer has broken off: its link is down, gossip calls it dead, or a new incarnation is about to replace it.
    pub(crate) fn on_stream_lost(&mut self, member: &Member) {
        if self.peers.by_member(member).is_none() {
            return;
        }
        let applied = self.lost_streams.applied_position(&self.peers, member);
        let streams = &mut self.lost_streams;
        streams.lost.retain(|stream| stream.member != *member);
        if streams.lost.len() >= MAX_MEMBERS {
            streams.lost.remove(0);
        }
        streams.lost.push(LostStream {
            member: member.clone(),
            lost_at: self.now.mono,
            applied,
        });
        if streams.unqueried.is_empty() {
            self.timers
                .set(self.now.mono + QUERY_BATCH_DELAY, Timer::QueryPositions);
            self.timers
                .set(self.now.mono + REQUERY_DELAY, Timer::RequeryPositions);
        }
        if !streams.unqueried.contains(member) {
            streams.unqueried.push(member.clone());
        }
    }

    /// Asks every peer that can answer now. With the others this node compares when they can: by then they may have forgotten.
    pub(crate) fn query_positions(&mut self) {
        let origins = std::mem::take(&mut self.lost_streams.unqueried);
        let has_positions = origins.iter().all(|lost| {
            self.lost_streams
                .applied_position(&self.peers, lost)
                .is_some()
        });
        if !has_positions || !self.bootstrap.is_done() {
            return self.repair_with_all();
        }
        let peers = self.peers.iter();
        let unavailable = peers.filter(|peer| !can_query(peer, &origins));
        let unavailable: Vec<_> = unavailable.map(|peer| peer.member.clone()).collect();
        for peer in unavailable {
            self.repair_with(&peer);
        }
        self.send_position_queries(&origins);
    }

    /// Asks about all streams that are still lost, and whose position is known.
    pub(crate) fn requery_positions(&mut self) {
        let lost = self.lost_streams.members();
        let with_position = lost.filter(|lost| {
            self.lost_streams
                .applied_position(&self.peers, lost)
                .is_some()
        });
        let origins: Vec<_> = with_position.cloned().collect();
        if !origins.is_empty() && self.bootstrap.is_done() {
            self.send_position_queries(&origins);
        }
    }

    fn send_position_queries(&mut self, origins: &[Member]) {
        let peers = self.peers.iter().filter(|peer| can_query(peer, origins));
        let peers: Vec<_> = peers.map(|peer| peer.member.clone()).collect();
        for peer in peers {
            // Every answer has the position, and this is the smallest question.
            let (rpc, query) = (self.op_ids.next(), DigestQuery::States(Vec::new()));
            self.send(&peer, PeerMessage::RoundRequest { rpc, query });
            let origins = origins.to_vec();
            self.lost_streams
                .queries
                .insert(rpc, PositionQuery { peer, origins });
            self.timers
                .set(self.now.mono + RESPONSE_TIMEOUT, Timer::PositionQuery(rpc));
        }
    }

    pub(crate) fn on_position_timeout(&mut self, rpc: u64) {
        if let Some(query) = self.lost_streams.queries.remove(rpc) {
            self.repair_with(&query.peer);
        }
    }

    /// Processes an answer. Returns false if it is not that to an inquiry.
    pub(crate) fn on_position_reply(
        &mut self,
        from: &Member,
        rpc: u64,
        position: &ReplicationPosition,
    ) -> bool {
        let queries = &mut self.lost_streams.queries;
        let Some(query) = queries.remove_if(rpc, |query| query.peer == *from) else {
            return false;
        };
        for lost in query.origins {
            match position.applied(&lost) {
                Some(seq) => {
                    let positions = self
                        .lost_streams
                        .peer_positions
                        .entry(from.clone())
                        .or_default();
                    positions.retain(|(member, _)| *member != lost);
                    positions.push((lost, seq));
                }
                // An older release names no lost members, and no node names a stream with an open gap.
                None => self.repair_with(from),
            }
        }
        if self.lost_streams.queries.len() == 0 {
            self.catch_up();
        }
        true
    }

    /// Forgets losses that are old or over, and goes on where an answer or a comparison did not come to its end.
    pub(crate) fn check_lost_streams(&mut self) {
        let is_back = |peer: &Peer| peer.link && peer.inbound.started && !peer.is_presumed_dead();
        let (peers, now) = (&self.peers, self.now.mono);
        self.lost_streams.lost.retain(|stream| {
            now < stream.lost_at + RETENTION
                && !peers.by_member(&stream.member).is_some_and(is_back)
        });
        self.catch_up();
    }

    /// Compares with one of the peers that are furthest ahead. One at a time, because the first mostly brings everything.
    fn catch_up(&mut self) {
        let mut reports = std::mem::take(&mut self.lost_streams.peer_positions);
        reports.retain(|peer, positions| {
            positions.retain(|(lost, seq)| {
                self.lost_streams.missing_deltas(&self.peers, lost, *seq) > 0
            });
            !positions.is_empty() && self.peers.by_member(peer).is_some_and(Peer::is_reachable)
        });
        self.lost_streams.peer_positions = reports;
        if self.lost_streams.peer_positions.is_empty()
            || self.is_catching_up()
            || !self.bootstrap.is_done()
        {
            return;
        }
        let mut leads = Vec::new();
        for (peer, positions) in &self.lost_streams.peer_positions {
            if !self.is_comparing(peer) {
                let missing = positions
                    .iter()
                    .map(|(lost, seq)| self.lost_streams.missing_deltas(&self.peers, lost, *seq));
                // Chance decides among equals, so that not all nodes turn to the same one.
                let lead = missing.fold(0, u64::saturating_add);
                leads.push((lead, self.random.u64(), peer.clone()));
            }
        }
        if let Some((.., peer)) = leads.into_iter().max()
            && let Some(positions) = self.lost_streams.peer_positions.remove(&peer)
        {
            self.catch_up_with(&peer, positions);
        }
    }
}
