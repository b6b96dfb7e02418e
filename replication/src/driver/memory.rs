//! An in-memory transport for tests and examples, which connects nodes in one process. Every
//! message is still encoded and decoded, and links can be cut.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use castor_proto::codec;
use castor_proto::ids::Member;
use castor_proto::message::{PeerMessage, Phase};
use tokio::sync::mpsc;

use super::transport::{NetEvent, Transport};
use crate::engine::{HostClock, UpgradeState};

/// Messages on their way to one node; further ones are lost, as on a network.
const INBOX_CAPACITY: usize = 4096;

#[derive(Default)]
struct Hub {
    inboxes: BTreeMap<Member, mpsc::Sender<NetEvent>>,
    cut: Vec<(Member, Member)>,
    clocks: BTreeMap<Member, HostClock>,
}

/// An in-memory network between the nodes of one process.
#[derive(Clone, Default)]
pub struct MemoryNet {
    hub: Arc<Mutex<Hub>>,
}

impl std::fmt::Debug for MemoryNet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MemoryNet")
    }
}

/// One node's end of a [`MemoryNet`].
pub struct MemoryTransport {
    net: MemoryNet,
    me: Member,
}

impl MemoryNet {
    /// Adds a node and links it with all others.
    pub fn join(&self, me: &Member) -> (MemoryTransport, mpsc::Receiver<NetEvent>) {
        let (inbox, events) = mpsc::channel(INBOX_CAPACITY);
        if let Ok(mut hub) = self.hub.lock() {
            for (other, other_inbox) in &hub.inboxes {
                other_inbox.try_send(NetEvent::LinkUp(me.clone())).ok();
                inbox.try_send(NetEvent::LinkUp(other.clone())).ok();
            }
            hub.inboxes.insert(me.clone(), inbox);
        }
        (
            MemoryTransport {
                net: self.clone(),
                me: me.clone(),
            },
            events,
        )
    }

    /// Disconnects a node abruptly.
    pub fn leave(&self, member: &Member) {
        if let Ok(mut hub) = self.hub.lock() {
            hub.inboxes.remove(member);
            for inbox in hub.inboxes.values() {
                inbox.try_send(NetEvent::LinkDown(member.clone())).ok();
            }
        }
    }

    /// Returns the clock state that a node would publish by gossip.
    pub fn published_clock(&self, member: &Member) -> Option<HostClock> {
        self.hub.lock().ok()?.clocks.get(member).copied()
    }

    /// Cuts the link between two nodes, both ways.
    pub fn cut(&self, a: &Member, b: &Member) {
        if let Ok(mut hub) = self.hub.lock() {
            hub.cut.push((a.clone(), b.clone()));
            hub.cut.push((b.clone(), a.clone()));
            deliver(&hub, a, NetEvent::LinkDown(b.clone()));
            deliver(&hub, b, NetEvent::LinkDown(a.clone()));
        }
    }

    /// Restores the link between two nodes.
    pub fn heal(&self, a: &Member, b: &Member) {
        if let Ok(mut hub) = self.hub.lock() {
            let is_link = |pair: &(Member, Member)| {
                (pair.0 == *a && pair.1 == *b) || (pair.0 == *b && pair.1 == *a)
            };
            hub.cut.retain(|pair| !is_link(pair));
            deliver(&hub, a, NetEvent::LinkUp(b.clone()));
            deliver(&hub, b, NetEvent::LinkUp(a.clone()));
        }
    }
}

fn deliver(hub: &Hub, to: &Member, event: NetEvent) {
    if let Some(inbox) = hub.inboxes.get(to) {
        inbox.try_send(event).ok();
    }
}

impl Transport for MemoryTransport {
    fn report_rejection(&mut self, _: &Member, _: &'static str) {}

    // Not needed here: the engine's own heartbeats carry the phase.
    fn set_phase(&mut self, _: Phase) {}

    fn set_clock(&mut self, clock: HostClock) {
        if let Ok(mut hub) = self.net.hub.lock() {
            hub.clocks.insert(self.me.clone(), clock);
        }
    }

    fn set_upgrade(&mut self, _: UpgradeState) {}

    fn announce_removal(&mut self, member: &Member) {
        let Ok(hub) = self.net.hub.lock() else { return };
        for other in hub.inboxes.keys().filter(|other| **other != self.me) {
            deliver(&hub, other, NetEvent::Removed(member.clone()));
        }
    }

    fn send(&mut self, to: &Member, messages: Vec<PeerMessage>) {
        let bytes = codec::encode(&messages);
        let Ok(messages) = codec::decode::<Vec<PeerMessage>>(&bytes) else {
            return;
        };
        let Ok(hub) = self.net.hub.lock() else { return };
        if !hub.cut.contains(&(self.me.clone(), to.clone())) {
            deliver(&hub, to, NetEvent::Messages(self.me.clone(), messages));
        }
    }
}
