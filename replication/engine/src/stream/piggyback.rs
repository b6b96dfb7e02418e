//! Piggybacks non-urgent messages on the next message to the same peer, at the latest at the
//! next tick.
//!
//! Every batch costs encryption, a packet, and a wakeup on both nodes, regardless of its content.
//! Until a delayed decision arrives, its receiver keeps voting on the ticket (rule 6), which is
//! safe and costs one more round trip.

use std::collections::BTreeMap;

use castor_proto::ids::Member;
use castor_proto::message::PeerMessage;

use crate::Output;

/// Messages that wait for another one to the same peer.
#[derive(Default)]
pub(crate) struct PiggybackQueue {
    waiting: BTreeMap<Member, Vec<PeerMessage>>,
}

impl PiggybackQueue {
    /// Removes and returns the messages for this peer.
    pub(crate) fn take_for(&mut self, peer: &Member) -> impl Iterator<Item = PeerMessage> {
        let waiting = self.waiting.get_mut(peer);
        waiting.into_iter().flat_map(|messages| messages.drain(..))
    }

    /// Keeps a message until the next one for this peer.
    pub(crate) fn push(&mut self, to: &Member, message: PeerMessage) {
        self.waiting.entry(to.clone()).or_default().push(message);
    }

    /// Removes all queued messages.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Output> {
        let waiting = std::mem::take(&mut self.waiting);
        waiting.into_iter().flat_map(|(to, messages)| {
            let send = move |message| Output::Send(to.clone(), message);
            messages.into_iter().map(send)
        })
    }
}
