//! The registry of linked peers. Each node name has one entry with a link in each direction, which
//! may share a connection.
//!
//! A name belongs to one incarnation at a time. Another gets it only after the holder's links have
//! closed or it has failed a probe. The registry holds at most [`MAX_MEMBERS`] names.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use castor_proto::ids::{Member, NodeName};
use castor_proto::limits::MAX_MEMBERS;
use castor_proto::message::Lane;
use castor_proto::seal::{LinkSecret, NodeSigner, PublicKey, ReplayGuard};
use castor_proto::time::WallMs;
use castor_proto::version::WireVersion;
use quinn::Connection;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

use super::bans::BanList;
use super::clock;
use super::queue::LaneQueue;
use super::quic::CODE_REFUSED;
use super::restarts::RestartTracker;

/// The maximum number of addresses that are dialed.
pub(super) const MAX_ADDRESSES: usize = 4 * MAX_MEMBERS;

/// The node at the other end of a connection, according to the hello and the handshake.
#[derive(Clone)]
pub(super) struct PeerIdentity {
    pub(super) member: Member,
    pub(super) wire: WireVersion,
    /// Verifies the signatures of its envelopes.
    pub(super) key: PublicKey,
    pub(super) link: LinkSecret,
    pub(super) advertise: SocketAddr,
    /// The issue time of its certificate, if that came from a join token.
    pub(super) joined_at: Option<WallMs>,
}

/// A connection on which the hello has succeeded and this node may send.
pub(super) struct EstablishedLink {
    pub(super) connection: Connection,
    /// The address that was dialed, or else the one that the peer advertises.
    pub(super) address: SocketAddr,
    /// The key of the certificate that the peer has verified.
    pub(super) signer: Arc<NodeSigner>,
    pub(super) peer: PeerIdentity,
    pub(super) queues: [Arc<LaneQueue>; Lane::ALL.len()],
    /// Whether the peer opened the connection.
    pub(super) is_inbound: bool,
}

/// Moves a link to another connection.
pub(super) enum LinkCommand {
    /// Redial the peer at this address, because its certificate or address has changed.
    Renew(SocketAddr),
    /// Use the new connection that the peer has opened.
    Replace(Box<EstablishedLink>),
}

/// How many lanes of a connection were opened, and how many were read to their end; each stream of the fast
/// lane counts as one.
#[derive(Clone, Copy, Default)]
pub(super) struct LaneProgress {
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
pub(super) struct OutboundLink {
    pub(super) connection: Connection,
    pub(super) address: SocketAddr,
    pub(super) peer: PeerIdentity,
    /// The key of the certificate that the peer has verified.
    pub(super) signer: Arc<NodeSigner>,
    pub(super) queues: [Arc<LaneQueue>; Lane::ALL.len()],
    pub(super) gossip: mpsc::Sender<Vec<u8>>,
    /// Commands for the link's task.
    pub(super) commands: mpsc::Sender<LinkCommand>,
}

/// A peer's link to this node.
#[derive(Clone)]
pub(super) struct InboundLink {
    pub(super) connection: Connection,
    pub(super) progress: watch::Receiver<LaneProgress>,
}

/// One process of another node.
pub(super) struct PeerEntry {
    pub(super) member: Member,
    pub(super) advertise: SocketAddr,
    pub(super) outgoing: Option<OutboundLink>,
    /// Whether the event loop knows of the link.
    reported: bool,
    /// [`PeerIdentity::joined_at`] of its last link.
    joined_at: Option<WallMs>,
    pub(super) incoming: Option<InboundLink>,
    pub(super) replay_guard: Arc<Mutex<ReplayGuard>>,
}

impl PeerEntry {
    fn new(member: Member, advertise: SocketAddr) -> Self {
        Self {
            member,
            advertise,
            outgoing: None,
            reported: false,
            joined_at: None,
            incoming: None,
            replay_guard: Arc::default(),
        }
    }

    /// Connections that are still open.
    fn open_connections(&self) -> Vec<Connection> {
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

/// The process that currently holds a node name.
pub(super) struct NameHolder {
    pub(super) address: SocketAddr,
    pub(super) connections: Vec<Connection>,
}

struct DialTarget {
    mentioned_at: Instant,
    wake: Arc<Notify>,
}

/// The links to all peers, and the state of every dialed address.
pub(super) struct LinkRegistry {
    peers: BTreeMap<NodeName, PeerEntry>,
    banned: BanList,
    restarts: RestartTracker,
    /// Nodes for which a dialer holds the hello permit.
    hello_permits: BTreeSet<NodeName>,
    addresses: HashMap<SocketAddr, DialTarget>,
    /// Addresses where a hello was accepted.
    responded: HashSet<SocketAddr>,
    /// Addresses that have refused this node and have not accepted it since, with the reason.
    refusals: HashMap<SocketAddr, String>,
    /// Addresses that turned out to be this node's own.
    own_addresses: HashSet<SocketAddr>,
    /// How many outgoing links are up; also notified when something else about them changes.
    links: watch::Sender<usize>,
    /// The number of addresses that have responded. Also notified when a refusal is recorded.
    responses: watch::Sender<usize>,
}

impl Default for LinkRegistry {
    fn default() -> Self {
        Self {
            peers: BTreeMap::new(),
            banned: BanList::default(),
            restarts: RestartTracker::default(),
            hello_permits: BTreeSet::new(),
            addresses: HashMap::new(),
            responded: HashSet::new(),
            refusals: HashMap::new(),
            own_addresses: HashSet::new(),
            links: watch::channel(0).0,
            responses: watch::channel(0).0,
        }
    }
}

impl LinkRegistry {
    /// The queue of a lane to this process, and the wire version of the link.
    pub(super) fn queue(&self, to: &Member, lane: Lane) -> Option<(Arc<LaneQueue>, WireVersion)> {
        let peer = self.peers.get(&to.node).filter(|peer| peer.member == *to)?;
        let link = peer.outgoing.as_ref()?;
        Some((Arc::clone(&link.queues[lane as usize]), link.peer.wire))
    }

    pub(super) fn links(&self) -> Vec<LinkInfo> {
        let linked = self
            .peers
            .values()
            .filter_map(|peer| Some((peer, peer.outgoing.as_ref()?)));
        linked
            .map(|(peer, link)| LinkInfo {
                member: peer.member.clone(),
                address: link.address,
                wire: link.peer.wire,
                rtt: link.connection.rtt(),
            })
            .collect()
    }

    /// The gossip queue of the link to the process that advertises this address, or was reached at
    /// it.
    pub(super) fn gossip_queue(&self, address: &SocketAddr) -> Option<mpsc::Sender<Vec<u8>>> {
        let mut linked = self
            .peers
            .values()
            .filter_map(|peer| Some((peer, peer.outgoing.as_ref()?)));
        linked
            .find(|(peer, link)| peer.advertise == *address || link.address == *address)
            .map(|(_, link)| link.gossip.clone())
    }

    /// Reports the number of links that are up, and every change.
    pub(super) fn watch_links(&self) -> watch::Receiver<usize> {
        self.links.subscribe()
    }

    pub(super) fn has_link(&self, node: &NodeName) -> bool {
        let peer = self.peers.get(node).and_then(|peer| peer.outgoing.as_ref());
        peer.is_some_and(|link| link.connection.close_reason().is_none())
    }

    /// Acquires the right to send a hello to `node`. Returns false if it is linked or another task
    /// holds the permit.
    pub(super) fn acquire_hello_permit(&mut self, node: &NodeName) -> bool {
        !self.has_link(node) && self.hello_permits.insert(node.clone())
    }

    pub(super) fn release_hello_permit(&mut self, node: &NodeName) {
        self.hello_permits.remove(node);
        self.links.send_modify(|_| {});
    }

    /// Returns whether `node` is linked or another task holds its permit.
    ///
    /// Also marks `address` as responding, but only after the link has been reported, because the
    /// event loop must see the link before it sees that every seed has responded.
    pub(super) fn is_taken(&mut self, node: &NodeName, address: SocketAddr) -> bool {
        let linked = self.has_link(node);
        if linked && self.peers.get(node).is_some_and(|peer| peer.reported) {
            self.mark_responded(address);
        }
        linked || self.hello_permits.contains(node)
    }

    /// Records that the event loop knows of the link to this process.
    pub(super) fn mark_reported(&mut self, member: &Member) {
        let peer = self.peers.get_mut(&member.node);
        if let Some(peer) = peer.filter(|peer| peer.member == *member) {
            peer.reported = true;
            self.links.send_modify(|_| {});
        }
    }

    /// Returns the outbound link to the node's current incarnation.
    pub(super) fn link_to(&self, node: &NodeName) -> Option<OutboundLink> {
        self.peers.get(node)?.outgoing.clone()
    }

    /// Returns the outbound link to exactly this incarnation.
    pub(super) fn outgoing(&self, member: &Member) -> Option<OutboundLink> {
        let peer = self.peers.get(&member.node);
        peer.filter(|peer| peer.member == *member)?.outgoing.clone()
    }

    /// Records a callback request, and returns whether the peer's address has changed. Returns
    /// `None` if the registry is full.
    pub(super) fn record_callback_request(
        &mut self,
        member: &Member,
        advertise: SocketAddr,
    ) -> Option<bool> {
        let peer = self.entry(member, advertise)?;
        Some(std::mem::replace(&mut peer.advertise, advertise) != advertise)
    }

    /// Records an outbound link. Returns false if the registry is full.
    pub(super) fn link_up(
        &mut self,
        member: &Member,
        advertise: SocketAddr,
        link: OutboundLink,
    ) -> bool {
        let Some(peer) = self.entry(member, advertise) else {
            return false;
        };
        peer.joined_at = link.peer.joined_at;
        peer.outgoing = Some(link);
        self.publish_link_count();
        true
    }

    /// Removes the outbound link that uses `connection`. Returns false if the process has a newer
    /// link, and true otherwise, including when its entry was replaced or removed.
    pub(super) fn link_down(&mut self, member: &Member, connection: &Connection) -> bool {
        let peer = self.peers.get_mut(&member.node);
        let Some(peer) = peer.filter(|peer| peer.member == *member) else {
            return true;
        };
        let newer = |link: &OutboundLink| link.connection.stable_id() != connection.stable_id();
        if peer.outgoing.as_ref().is_some_and(newer) {
            return false;
        }
        peer.reported = false;
        if peer.outgoing.take().is_some() {
            self.publish_link_count();
        }
        true
    }

    /// Records an inbound link and returns the peer's replay guard, or `None` if the registry is
    /// full.
    pub(super) fn add_incoming(
        &mut self,
        member: &Member,
        advertise: SocketAddr,
        link: InboundLink,
    ) -> Option<Arc<Mutex<ReplayGuard>>> {
        let peer = self.entry(member, advertise)?;
        peer.advertise = advertise;
        peer.incoming = Some(link);
        Some(Arc::clone(&peer.replay_guard))
    }

    /// Returns the existing inbound link from `member`.
    pub(super) fn incoming(&self, member: &Member) -> Option<InboundLink> {
        let peer = self
            .peers
            .get(&member.node)
            .filter(|peer| peer.member == *member)?;
        peer.incoming.clone()
    }

    /// Returns whether `member` is still its node's current incarnation and is not banned.
    pub(super) fn is_current(&self, member: &Member) -> bool {
        let peer = self.peers.get(&member.node);
        !self.is_banned(member) && peer.is_some_and(|peer| peer.member == *member)
    }

    pub(super) fn remove_incoming(&mut self, member: &Member, connection: &Connection) {
        if let Some(peer) = self.peers.get_mut(&member.node) {
            let same = |link: &InboundLink| link.connection.stable_id() == connection.stable_id();
            if peer.incoming.as_ref().is_some_and(same) {
                peer.incoming = None;
            }
        }
    }

    /// Returns another incarnation of the same node that is still connected, if any.
    pub(super) fn name_holder(&self, member: &Member) -> Option<NameHolder> {
        let peer = self
            .peers
            .get(&member.node)
            .filter(|peer| peer.member != *member)?;
        let connections = peer.open_connections();
        if connections.is_empty() {
            return None;
        }
        Some(NameHolder {
            address: peer.advertise,
            connections,
        })
    }

    fn entry(&mut self, member: &Member, advertise: SocketAddr) -> Option<&mut PeerEntry> {
        if !self.peers.contains_key(&member.node) && self.peers.len() >= MAX_MEMBERS {
            let idle = self
                .peers
                .values()
                .find(|peer| peer.open_connections().is_empty());
            let idle = idle.map(|peer| peer.member.node.clone())?;
            self.forget_peer(&idle);
        }
        let previous = self.peers.get(&member.node);
        if let Some(previous) = previous.filter(|previous| previous.member != *member) {
            for connection in previous.open_connections() {
                connection.close(CODE_REFUSED, b"another process has this name");
            }
            self.forget_peer(&member.node);
            self.restarts.record(&member.node, clock::instant());
        }
        let new_entry = || PeerEntry::new(member.clone(), advertise);
        Some(
            self.peers
                .entry(member.node.clone())
                .or_insert_with(new_entry),
        )
    }

    /// Removes an entry with its link, and notifies the tasks that watch the links.
    fn forget_peer(&mut self, node: &NodeName) {
        let gone = self.peers.remove(node);
        if gone.is_some_and(|gone| gone.outgoing.is_some()) {
            self.publish_link_count();
        }
    }

    fn publish_link_count(&self) {
        let linked = self
            .peers
            .values()
            .filter(|peer| peer.outgoing.is_some())
            .count();
        self.links
            .send_if_modified(|links| std::mem::replace(links, linked) != linked);
    }

    pub(super) fn bans(&self) -> &BanList {
        &self.banned
    }

    /// Returns whether this process is banned. A process with a banned name is exempt only if it
    /// linked with a certificate issued after the ban.
    pub(super) fn is_banned(&self, member: &Member) -> bool {
        let peer = self
            .peers
            .get(&member.node)
            .filter(|peer| peer.member == *member);
        self.banned
            .refuses(&member.node, peer.and_then(|peer| peer.joined_at))
    }

    /// Returns the issue time of each peer certificate that came from a join token.
    pub(super) fn join_times(&self) -> BTreeMap<NodeName, WallMs> {
        let peers = self.peers.iter();
        peers
            .filter_map(|(node, peer)| Some((node.clone(), peer.joined_at?)))
            .collect()
    }

    pub(super) fn with_bans(banned: &BanList) -> Self {
        Self {
            banned: banned.clone(),
            ..Self::default()
        }
    }

    /// Replaces the ban list, and closes the connections of banned peers.
    pub(super) fn set_banned(&mut self, bans: &BanList) {
        self.banned.clone_from(bans);
        let banned = self
            .peers
            .values()
            .filter(|peer| self.is_banned(&peer.member));
        for connection in banned.flat_map(PeerEntry::open_connections) {
            connection.close(CODE_REFUSED, b"banned");
        }
    }

    /// Records that an address was mentioned. Returns true if it is new and needs a dialer.
    pub(super) fn track_address(&mut self, address: SocketAddr, now: Instant) -> bool {
        let full = self.addresses.len() >= MAX_ADDRESSES;
        match self.addresses.get_mut(&address) {
            Some(target) => {
                target.mentioned_at = now;
                false
            }
            None if full => false,
            None => {
                let target = DialTarget {
                    mentioned_at: now,
                    wake: Arc::default(),
                };
                self.addresses.insert(address, target);
                true
            }
        }
    }

    /// Returns the handle that wakes this address's dialer.
    pub(super) fn dialer_waker(&self, address: &SocketAddr) -> Arc<Notify> {
        self.addresses
            .get(address)
            .map(|target| Arc::clone(&target.wake))
            .unwrap_or_default()
    }

    pub(super) fn mark_own(&mut self, address: SocketAddr) {
        if self.addresses.contains_key(&address) && self.own_addresses.insert(address) {
            self.responded.remove(&address);
            self.refusals.remove(&address);
            self.responses.send_replace(self.responded.len());
        }
    }

    pub(super) fn is_own(&self, address: &SocketAddr) -> bool {
        self.own_addresses.contains(address)
    }

    /// Records that a hello was accepted at this address.
    pub(super) fn mark_responded(&mut self, address: SocketAddr) {
        self.own_addresses.remove(&address);
        let had_refused = self.refusals.remove(&address).is_some();
        let is_new = self.addresses.contains_key(&address) && self.responded.insert(address);
        if is_new || had_refused {
            self.responses.send_replace(self.responded.len());
        }
    }

    /// Records that the node at this address refuses to link. The record stays if the node goes
    /// silent, because its cluster may still exist.
    pub(super) fn mark_refused(&mut self, address: SocketAddr, reason: String) {
        if self.refusals.len() < MAX_ADDRESSES {
            self.refusals.insert(address, reason);
            self.responses.send_replace(self.responded.len());
        }
    }

    pub(super) fn refusal(&self, address: &SocketAddr) -> Option<&str> {
        self.refusals.get(address).map(String::as_str)
    }

    pub(super) fn refusing_addresses(&self) -> impl Iterator<Item = &SocketAddr> {
        self.refusals.keys()
    }

    /// Records that this address has been silent for a long time, unless its node has connected to
    /// this one instead.
    pub(super) fn mark_silent(&mut self, address: SocketAddr) {
        let is_linked = self.links().iter().any(|link| link.address == address);
        if !is_linked && self.responded.remove(&address) {
            self.responses.send_replace(self.responded.len());
        }
    }

    pub(super) fn has_responded(&self, address: &SocketAddr) -> bool {
        self.responded.contains(address)
    }

    pub(super) fn watch_responses(&self) -> watch::Receiver<usize> {
        self.responses.subscribe()
    }

    /// Forgets an address that no node has mentioned for too long. Returns whether it did.
    pub(super) fn expire_address(
        &mut self,
        address: &SocketAddr,
        now: Instant,
        max_age: Duration,
    ) -> bool {
        let is_stale = |target: &DialTarget| now.duration_since(target.mentioned_at) > max_age;
        let forgotten = self.addresses.get(address).is_none_or(is_stale);
        if forgotten {
            self.addresses.remove(address);
            self.responded.remove(address);
            self.own_addresses.remove(address);
        }
        forgotten
    }
}
