//! The registry of linked peers: one entry per node name, with the link in each direction; both may
//! be one connection.
//!
//! Promises: a name belongs to one incarnation at a time. Another one gets it only when the links of
//! the earlier one are closed, or its process no longer answers a probe. The registry holds at most
//! [`MEMBERS_MAX`] names.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use castor_proto::ids::WallMs;
use castor_proto::ids::{Member, NodeName};
use castor_proto::limits::MEMBERS_MAX;
use castor_proto::message::Lane;
use castor_proto::seal::{LinkSecret, NodeSigner, PublicKey, ReplayGuard};
use castor_proto::version::WireVersion;
use quinn::Connection;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

use super::bans::Bans;
use super::clock;
use super::queue::LaneQueue;
use super::quic::CODE_REFUSED;
use super::restarts::Restarts;

/// Most addresses that are called.
pub(super) const ADDRESSES_MAX: usize = 4 * MEMBERS_MAX;

/// The node at the other end of a connection, according to the hello and the handshake.
#[derive(Clone)]
pub(super) struct Party {
    pub(super) member: Member,
    pub(super) wire: WireVersion,
    /// Signs its envelopes.
    pub(super) key: PublicKey,
    pub(super) link: LinkSecret,
    pub(super) advertise: SocketAddr,
    /// When a join token made its certificate.
    pub(super) joined_at: Option<WallMs>,
}

/// A connection after the hello, on which this node speaks.
pub(super) struct Up {
    pub(super) connection: Connection,
    /// The address at which the peer was reached, or says that it can be reached.
    pub(super) address: SocketAddr,
    /// The key of the certificate that the peer has verified.
    pub(super) signer: Arc<NodeSigner>,
    pub(super) peer: Party,
    pub(super) queues: [Arc<LaneQueue>; Lane::ALL.len()],
    /// Whether the peer has made the connection.
    pub(super) called: bool,
}

/// Why a link continues on another connection.
pub(super) enum Turn {
    /// The peer has another certificate or another address: this node has to call it again, at this
    /// address.
    Renew(SocketAddr),
    /// The peer has called again.
    Moved(Box<Up>),
}

/// How many lanes of a connection were opened, and how many were read to their end; each stream of the fast
/// lane counts as one.
#[derive(Clone, Copy, Default)]
pub(super) struct Reading {
    pub(super) opened: usize,
    pub(super) ended: usize,
}

/// A link that is up.
#[derive(Clone, Debug)]
pub struct LinkInfo {
    /// Name and incarnation.
    pub member: Member,
    /// Where it was reached.
    pub address: SocketAddr,
    /// The agreed wire version.
    pub wire: WireVersion,
    /// QUIC's smoothed round trip.
    pub rtt: Duration,
}

/// This node's own link to a peer.
#[derive(Clone)]
pub(super) struct Outgoing {
    pub(super) connection: Connection,
    pub(super) address: SocketAddr,
    pub(super) peer: Party,
    /// The key of the certificate that the peer has verified.
    pub(super) signer: Arc<NodeSigner>,
    pub(super) queues: [Arc<LaneQueue>; Lane::ALL.len()],
    pub(super) gossip: mpsc::Sender<Vec<u8>>,
    /// Tells the link's task to continue on another connection.
    pub(super) turn: mpsc::Sender<Turn>,
}

/// A peer's link to this node.
#[derive(Clone)]
pub(super) struct Incoming {
    pub(super) connection: Connection,
    pub(super) reading: watch::Receiver<Reading>,
}

/// One process of another node.
pub(super) struct Peer {
    pub(super) member: Member,
    pub(super) advertise: SocketAddr,
    pub(super) outgoing: Option<Outgoing>,
    /// Whether the event loop knows of the link.
    reported: bool,
    /// [`Party::joined_at`] of its last link.
    joined_at: Option<WallMs>,
    pub(super) incoming: Option<Incoming>,
    pub(super) guard: Arc<Mutex<ReplayGuard>>,
}

impl Peer {
    fn new(member: Member, advertise: SocketAddr) -> Self {
        Self {
            member,
            advertise,
            outgoing: None,
            reported: false,
            joined_at: None,
            incoming: None,
            guard: Arc::default(),
        }
    }

    /// Connections that are still open.
    fn open(&self) -> Vec<Connection> {
        let outgoing = self.outgoing.iter().map(|link| &link.connection);
        let incoming = self.incoming.iter().map(|link| &link.connection);
        let mut open: Vec<Connection> = outgoing
            .chain(incoming)
            .filter(|link| link.close_reason().is_none())
            .cloned()
            .collect();
        open.dedup_by_key(|link| link.stable_id());
        open
    }
}

/// Another process that has the name at present.
pub(super) struct Incumbent {
    pub(super) address: SocketAddr,
    pub(super) connections: Vec<Connection>,
}

/// An address that is called.
struct Mention {
    last: Instant,
    wake: Arc<Notify>,
}

/// Everything known about peers and where they are.
pub(super) struct Registry {
    peers: BTreeMap<NodeName, Peer>,
    banned: Bans,
    restarts: Restarts,
    /// Nodes to which a task of this node says hello, or has made a link.
    greeted: BTreeSet<NodeName>,
    /// Addresses that are called, and when each was last mentioned by any node.
    addresses: HashMap<SocketAddr, Mention>,
    /// Addresses where a hello was accepted.
    answered: HashSet<SocketAddr>,
    /// Addresses that have refused this node and have not accepted it since, with the reason.
    refusals: HashMap<SocketAddr, String>,
    /// Addresses that turned out to be this node's own.
    own: HashSet<SocketAddr>,
    /// How many outgoing links are up; also notified when something else about them changes.
    links: watch::Sender<usize>,
    /// How many addresses have answered.
    answers: watch::Sender<usize>,
}

impl Default for Registry {
    fn default() -> Self {
        Self {
            peers: BTreeMap::new(),
            banned: Bans::default(),
            restarts: Restarts::default(),
            greeted: BTreeSet::new(),
            addresses: HashMap::new(),
            answered: HashSet::new(),
            refusals: HashMap::new(),
            own: HashSet::new(),
            links: watch::channel(0).0,
            answers: watch::channel(0).0,
        }
    }
}

impl Registry {
    /// The queue of a lane to this process, and the wire version of the link.
    pub(super) fn queue(&self, to: &Member, lane: Lane) -> Option<(Arc<LaneQueue>, WireVersion)> {
        let peer = self.peers.get(&to.node).filter(|peer| peer.member == *to)?;
        let link = peer.outgoing.as_ref()?;
        Some((Arc::clone(&link.queues[lane as usize]), link.peer.wire))
    }

    pub(super) fn links(&self) -> Vec<LinkInfo> {
        let up = self
            .peers
            .values()
            .filter_map(|peer| Some((peer, peer.outgoing.as_ref()?)));
        up.map(|(peer, link)| LinkInfo {
            member: peer.member.clone(),
            address: link.address,
            wire: link.peer.wire,
            rtt: link.connection.rtt(),
        })
        .collect()
    }

    /// The gossip queue of the link to the process that advertises this address, or was reached at
    /// it.
    pub(super) fn gossip_to(&self, address: &SocketAddr) -> Option<mpsc::Sender<Vec<u8>>> {
        let mut up = self
            .peers
            .values()
            .filter_map(|peer| Some((peer, peer.outgoing.as_ref()?)));
        up.find(|(peer, link)| peer.advertise == *address || link.address == *address)
            .map(|(_, link)| link.gossip.clone())
    }

    /// Reports the number of links that are up, and every change.
    pub(super) fn changes(&self) -> watch::Receiver<usize> {
        self.links.subscribe()
    }

    pub(super) fn has_link(&self, node: &NodeName) -> bool {
        let peer = self.peers.get(node).and_then(|peer| peer.outgoing.as_ref());
        peer.is_some_and(|link| link.connection.close_reason().is_none())
    }

    /// Takes the right to say hello to this node; `false` when it is linked, or another task has
    /// that right.
    pub(super) fn greet(&mut self, node: &NodeName) -> bool {
        !self.has_link(node) && self.greeted.insert(node.clone())
    }

    /// Returns that right.
    pub(super) fn greeted(&mut self, node: &NodeName) {
        self.greeted.remove(node);
        self.links.send_modify(|_| {});
    }

    /// Whether no other task may say hello to this node, which is at this address. The address counts as answered once
    /// the event loop knows of the link, and no sooner: the event loop must learn of the links before it learns that
    /// every seed has answered.
    pub(super) fn is_taken(&mut self, node: &NodeName, address: SocketAddr) -> bool {
        let linked = self.has_link(node);
        if linked && self.peers.get(node).is_some_and(|peer| peer.reported) {
            self.answered(address);
        }
        linked || self.greeted.contains(node)
    }

    /// Notes that the event loop knows of the link to this process.
    pub(super) fn reported(&mut self, member: &Member) {
        let peer = self.peers.get_mut(&member.node);
        if let Some(peer) = peer.filter(|peer| peer.member == *member) {
            peer.reported = true;
            self.links.send_modify(|_| {});
        }
    }

    /// The link to the process that has this name.
    pub(super) fn link_to(&self, node: &NodeName) -> Option<Outgoing> {
        self.peers.get(node)?.outgoing.clone()
    }

    /// The link to this process.
    pub(super) fn outgoing(&self, member: &Member) -> Option<Outgoing> {
        let peer = self.peers.get(&member.node);
        peer.filter(|peer| peer.member == *member)?.outgoing.clone()
    }

    /// Notes that this process wants to be called. `None` when there is no space for another name; otherwise whether
    /// its address has changed.
    pub(super) fn knocked(&mut self, member: &Member, advertise: SocketAddr) -> Option<bool> {
        let peer = self.entry(member, advertise)?;
        Some(std::mem::replace(&mut peer.advertise, advertise) != advertise)
    }

    /// Records a link that this node made. `false` when there is no space for another name.
    pub(super) fn link_up(&mut self, member: &Member, at: SocketAddr, link: Outgoing) -> bool {
        let Some(peer) = self.entry(member, at) else {
            return false;
        };
        peer.joined_at = link.peer.joined_at;
        peer.outgoing = Some(link);
        self.count_links();
        true
    }

    /// Forgets a link that this node made; the connection distinguishes it from a newer one.
    /// Returns whether this process is no longer linked: `false` only when it has a newer link. An
    /// entry that has passed to another process, or is gone, took the link with it.
    pub(super) fn link_down(&mut self, member: &Member, connection: &Connection) -> bool {
        let peer = self.peers.get_mut(&member.node);
        let Some(peer) = peer.filter(|peer| peer.member == *member) else {
            return true;
        };
        let newer = |link: &Outgoing| link.connection.stable_id() != connection.stable_id();
        if peer.outgoing.as_ref().is_some_and(newer) {
            return false;
        }
        peer.reported = false;
        if peer.outgoing.take().is_some() {
            self.count_links();
        }
        true
    }

    /// Records a link that a peer made, and returns its replay guard and the link that it replaces.
    pub(super) fn accepted(
        &mut self,
        member: &Member,
        advertise: SocketAddr,
        link: Incoming,
    ) -> Option<Arc<Mutex<ReplayGuard>>> {
        let peer = self.entry(member, advertise)?;
        peer.advertise = advertise;
        peer.incoming = Some(link);
        Some(Arc::clone(&peer.guard))
    }

    /// The link that this process has made to this node already.
    pub(super) fn incoming(&self, member: &Member) -> Option<Incoming> {
        let peer = self
            .peers
            .get(&member.node)
            .filter(|peer| peer.member == *member)?;
        peer.incoming.clone()
    }

    /// Whether this process still has its name here and is not banned.
    pub(super) fn is_welcome(&self, member: &Member) -> bool {
        let peer = self.peers.get(&member.node);
        !self.is_banned(member) && peer.is_some_and(|peer| peer.member == *member)
    }

    /// Forgets a link that a peer made.
    pub(super) fn left(&mut self, member: &Member, connection: &Connection) {
        if let Some(peer) = self.peers.get_mut(&member.node) {
            let same = |link: &Incoming| link.connection.stable_id() == connection.stable_id();
            if peer.incoming.as_ref().is_some_and(same) {
                peer.incoming = None;
            }
        }
    }

    /// The other process that has this name and is still linked.
    pub(super) fn incumbent(&self, member: &Member) -> Option<Incumbent> {
        let peer = self
            .peers
            .get(&member.node)
            .filter(|peer| peer.member != *member)?;
        let connections = peer.open();
        if connections.is_empty() {
            return None;
        }
        Some(Incumbent {
            address: peer.advertise,
            connections,
        })
    }

    fn entry(&mut self, member: &Member, advertise: SocketAddr) -> Option<&mut Peer> {
        if !self.peers.contains_key(&member.node) && self.peers.len() >= MEMBERS_MAX {
            let idle = self.peers.values().find(|peer| peer.open().is_empty());
            let idle = idle.map(|peer| peer.member.node.clone())?;
            self.forget_peer(&idle);
        }
        let earlier = self.peers.get(&member.node);
        if let Some(earlier) = earlier.filter(|earlier| earlier.member != *member) {
            for connection in earlier.open() {
                connection.close(CODE_REFUSED, b"another process has this name");
            }
            self.forget_peer(&member.node);
            self.restarts.note(&member.node, clock::instant());
        }
        let fresh = || Peer::new(member.clone(), advertise);
        Some(self.peers.entry(member.node.clone()).or_insert_with(fresh))
    }

    /// Removes an entry with its link, and tells the tasks that wait for links to end.
    fn forget_peer(&mut self, node: &NodeName) {
        let gone = self.peers.remove(node);
        if gone.is_some_and(|gone| gone.outgoing.is_some()) {
            self.count_links();
        }
    }

    fn count_links(&self) {
        let up = self
            .peers
            .values()
            .filter(|peer| peer.outgoing.is_some())
            .count();
        self.links
            .send_if_modified(|links| std::mem::replace(links, up) != up);
    }

    pub(super) fn bans(&self) -> &Bans {
        &self.banned
    }

    /// Whether this process is banned. Under a banned name, only one that has linked with a later certificate is not.
    pub(super) fn is_banned(&self, member: &Member) -> bool {
        let peer = self
            .peers
            .get(&member.node)
            .filter(|peer| peer.member == *member);
        self.banned
            .refuses(&member.node, peer.and_then(|peer| peer.joined_at))
    }

    /// The peers whose certificates a join token made, with the time.
    pub(super) fn joined(&self) -> BTreeMap<NodeName, WallMs> {
        let peers = self.peers.iter();
        peers
            .filter_map(|(node, peer)| Some((node.clone(), peer.joined_at?)))
            .collect()
    }

    /// A registry that refuses these nodes.
    pub(super) fn without(banned: &Bans) -> Self {
        Self {
            banned: banned.clone(),
            ..Self::default()
        }
    }

    /// Refuses these nodes, and no others, from now on.
    pub(super) fn set_banned(&mut self, bans: &Bans) {
        self.banned.clone_from(bans);
        let banned = self
            .peers
            .values()
            .filter(|peer| self.is_banned(&peer.member));
        for connection in banned.flat_map(Peer::open) {
            connection.close(CODE_REFUSED, b"banned");
        }
    }

    /// Notes that an address was mentioned. `true` when it has to be called from now on.
    pub(super) fn mention(&mut self, address: SocketAddr, now: Instant) -> bool {
        let full = self.addresses.len() >= ADDRESSES_MAX;
        match self.addresses.get_mut(&address) {
            Some(mention) => {
                mention.last = now;
                false
            }
            None if full => false,
            None => {
                let mention = Mention {
                    last: now,
                    wake: Arc::default(),
                };
                self.addresses.insert(address, mention);
                true
            }
        }
    }

    /// Wakes the task that calls this address, if there is one.
    pub(super) fn wake(&self, address: &SocketAddr) -> Arc<Notify> {
        self.addresses
            .get(address)
            .map(|mention| Arc::clone(&mention.wake))
            .unwrap_or_default()
    }

    /// Notes that this address is this node's own.
    pub(super) fn is_ours(&mut self, address: SocketAddr) {
        if self.addresses.contains_key(&address) && self.own.insert(address) {
            self.answered.remove(&address);
            self.refusals.remove(&address);
            self.answers.send_replace(self.answered.len());
        }
    }

    pub(super) fn is_own(&self, address: &SocketAddr) -> bool {
        self.own.contains(address)
    }

    /// Notes that a hello was accepted at this address.
    pub(super) fn answered(&mut self, address: SocketAddr) {
        self.own.remove(&address);
        let had_refused = self.refusals.remove(&address).is_some();
        let is_news = self.addresses.contains_key(&address) && self.answered.insert(address);
        if is_news || had_refused {
            self.answers.send_replace(self.answered.len());
        }
    }

    /// Notes that a node at this address does not link with this one. That stays true when it falls silent: its
    /// cluster may still be there.
    pub(super) fn refused(&mut self, address: SocketAddr, why: String) {
        if self.refusals.len() < ADDRESSES_MAX {
            self.refusals.insert(address, why);
            self.answers.send_replace(self.answered.len());
        }
    }

    pub(super) fn refusal(&self, address: &SocketAddr) -> Option<&str> {
        self.refusals.get(address).map(String::as_str)
    }

    pub(super) fn refusing(&self) -> impl Iterator<Item = &SocketAddr> {
        self.refusals.keys()
    }

    /// Notes that this address has been silent for long, unless its node has called this one instead.
    pub(super) fn fell_silent(&mut self, address: SocketAddr) {
        let is_linked = self.links().iter().any(|link| link.address == address);
        if !is_linked && self.answered.remove(&address) {
            self.answers.send_replace(self.answered.len());
        }
    }

    pub(super) fn has_answered(&self, address: &SocketAddr) -> bool {
        self.answered.contains(address)
    }

    /// Reports when another address has answered.
    pub(super) fn answers(&self) -> watch::Receiver<usize> {
        self.answers.subscribe()
    }

    /// Forgets an address that no node has mentioned for too long. Returns whether it did.
    pub(super) fn forget(&mut self, address: &SocketAddr, now: Instant, after: Duration) -> bool {
        let old = |mention: &Mention| now.duration_since(mention.last) > after;
        let forgotten = self.addresses.get(address).is_none_or(old);
        if forgotten {
            self.addresses.remove(address);
            self.answered.remove(address);
            self.own.remove(address);
        }
        forgotten
    }
}
