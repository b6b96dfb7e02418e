//! Messages that nobody waits for are piggybacked on the next message to the same peer, at the latest on a heartbeat.
//!
//! A batch costs its encryption, a packet, and a wake-up on both nodes, whatever it contains. Until a decision
//! arrives, its receiver votes on the ticket (rule 6). That is correct and costs one more round trip.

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

    /// All messages that wait. After the heartbeats these are the ones for peers without a link.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Output> {
        self.waiting
            .drain(..)
            .map(|(to, message)| Output::Send(to, message))
    }
}
