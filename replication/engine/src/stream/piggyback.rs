//! Piggybacks non-urgent messages on the next message to the same peer, at the latest on a
//! heartbeat.
//!
//! Every batch costs encryption, a packet, and a wakeup on both nodes, regardless of its content.
//! Until a delayed decision arrives, its receiver keeps voting on the ticket (rule 6), which is
//! safe and costs one more round trip.

use castor_proto::ids::Member;
use castor_proto::message::PeerMessage;

use crate::Output;

/// Messages that wait for another one to the same peer.
#[derive(Default)]
pub(crate) struct PiggybackQueue {
    waiting: Vec<(Member, PeerMessage)>,
}

impl PiggybackQueue {
    /// Removes and returns the messages for this peer.
    pub(crate) fn take_for(&mut self, peer: &Member) -> impl Iterator<Item = PeerMessage> {
        let is_for = move |(to, _): &mut (Member, PeerMessage)| to == peer;
        self.waiting
            .extract_if(.., is_for)
            .map(|(_, message)| message)
    }

    /// Keeps a message until the next one for this peer.
    pub(crate) fn push(&mut self, to: &Member, message: PeerMessage) {
        self.waiting.push((to.clone(), message));
    }

    /// Removes all queued messages. After a round of heartbeats, these are the ones for peers that
    /// did not get one.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Output> {
        self.waiting
            .drain(..)
            .map(|(to, message)| Output::Send(to, message))
    }
}
