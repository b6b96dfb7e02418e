//! An in-memory network for tests, which connects the nodes of one process.
//!
//! It carries the engine's messages, peer queries, gossip notes and membership. Every message is
//! still encoded and decoded. There is no failure detector: links and members change only when the
//! test says so, and then at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use castor_proto::codec;
use castor_proto::ids::{Member, NodeName};
use castor_proto::limits::MAX_DECODE_BYTES;
use castor_proto::message::{PeerMessage, Phase};
use castor_proto::version::WireVersion;
use tokio::sync::{mpsc, oneshot, watch};

use super::board::{GossipBoard, GossipNotes, IncomingQuery};
use super::inbox::EngineInbox;
use super::queries::PeerQueryError;
use super::transport::{NetEvent, Transport};
use super::{Clock, DriverStartError, EventLoopParts, ReplicationHandle};
use crate::engine::{GossipMember, HostClock, SeedStatus, UpgradeState};

/// Events on their way to one node; further ones are lost, as on a network.
const INBOX_CAPACITY: usize = 4096;

/// An in-memory network between the nodes of one process.
#[derive(Clone, Default)]
pub struct MemoryNet {
    hub: watch::Sender<Hub>,
}

impl std::fmt::Debug for MemoryNet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MemoryNet")
    }
}

impl MemoryNet {
    /// Spawns a node's replication, which runs until `stopping` completes and then drops `ended`.
    pub(super) fn spawn(
        &self,
        mut parts: EventLoopParts,
        clock: Clock,
        stopping: oneshot::Receiver<()>,
        ended: oneshot::Sender<()>,
    ) -> Result<(ReplicationHandle, MemoryTransport), DriverStartError> {
        let silent = parts.silent_seeds;
        parts.silent_seeds += self.hub.borrow().nodes.len();
        let seeds = SeedStatus {
            silent,
            ..SeedStatus::undialed(parts.silent_seeds)
        };

        let (handle, mut inbox) = EngineInbox::open(parts, clock)?;
        let engine = inbox.build_engine()?;
        let (transport, events) = self.join(&inbox);
        self.hub
            .borrow()
            .deliver(&transport.me, NetEvent::Seeds(seeds));

        let own_end = transport.clone();
        let own_notes = inbox.shared.board.own_notes();
        tokio::spawn(async move {
            tokio::select! {
                _ = inbox.serve(engine, own_end.clone(), events) => {}
                () = own_end.net.spread_notes(own_notes) => {}
                _ = stopping => {}
            }

            own_end.net.leave(&own_end.me);
            drop(ended);
        });
        Ok((handle, transport))
    }

    /// Ends a node's replication abruptly. The other nodes know at once that it is dead.
    pub fn leave(&self, member: &Member) {
        self.hub.send_modify(|hub| {
            if hub.nodes.remove(member).is_none() {
                return;
            }

            for node in hub.nodes.values() {
                node.deliver(NetEvent::LinkDown(member.clone()));
            }
            hub.gossip();
        });
    }

    /// Cuts the link between two nodes, both ways. Each still takes the other for alive, and keeps
    /// the notes that it has received.
    pub fn cut(&self, a: &Member, b: &Member) {
        self.hub.send_modify(|hub| {
            for (from, to) in [(a, b), (b, a)] {
                hub.cut.insert((from.clone(), to.clone()));
                hub.deliver(to, NetEvent::LinkDown(from.clone()));
            }
        });
    }

    /// Restores the link between two nodes.
    pub fn heal(&self, a: &Member, b: &Member) {
        self.hub.send_modify(|hub| {
            for (from, to) in [(a, b), (b, a)] {
                hub.cut.remove(&(from.clone(), to.clone()));
            }
            hub.link(a, b);
            hub.gossip();
        });
    }

    /// Adds the node of this inbox, and links it with all others.
    pub(super) fn join(&self, inbox: &EngineInbox) -> (MemoryTransport, mpsc::Receiver<NetEvent>) {
        let config = &inbox.config;
        let (events_tx, events) = mpsc::channel(INBOX_CAPACITY);
        let node = HubNode {
            events: events_tx,
            board: Arc::clone(&inbox.shared.board),
            wire: config.wire,
            published: GossipMember {
                member: config.me.clone(),
                alive: true,
                clock: None,
                zone: config.zone.clone(),
                wire: Some(config.wire.number()),
                upgrade: UpgradeState::None,
                has_journal: config.has_journal,
                has_archive: config.has_journal,
            },
            peers: BTreeMap::new(),
        };

        self.hub.send_modify(|hub| {
            hub.nodes.insert(config.me.clone(), node);
            for other in hub.nodes.keys().filter(|other| **other != config.me) {
                hub.link(&config.me, other);
            }
            hub.gossip();
        });

        let transport = MemoryTransport {
            net: self.clone(),
            me: config.me.clone(),
        };
        (transport, events)
    }

    async fn spread_notes(&self, mut own_notes: watch::Receiver<GossipNotes>) {
        while own_notes.changed().await.is_ok() {
            self.hub.send_modify(Hub::gossip);
        }
    }
}

/// One node's end of a [`MemoryNet`].
#[derive(Clone)]
pub(super) struct MemoryTransport {
    net: MemoryNet,
    me: Member,
}

impl MemoryTransport {
    /// Sends a query to another node. It fails at once if the link is cut in the meantime.
    pub(super) async fn query(
        &self,
        node: &NodeName,
        query: &[u8],
        limit: Duration,
    ) -> Result<Vec<u8>, PeerQueryError> {
        let (peer, response) = self.submit_query(node, query)?;

        let mut hub = self.net.hub.subscribe();
        let link_down = async { drop(hub.wait_for(|hub| !hub.is_linked(&self.me, &peer)).await) };
        let exchange = async {
            tokio::select! {
                biased;
                () = link_down => None,
                response = response => response.ok(),
            }
        };

        let response = tokio::time::timeout(limit, exchange).await;
        response
            .map_err(|_| PeerQueryError::Timeout)?
            .filter(|response| response.len() <= MAX_DECODE_BYTES)
            .ok_or(PeerQueryError::Refused)
    }

    fn submit_query(
        &self,
        node: &NodeName,
        query: &[u8],
    ) -> Result<(Member, oneshot::Receiver<Vec<u8>>), PeerQueryError> {
        let hub = self.net.hub.borrow();
        let (peer, peer_node) = hub
            .nodes
            .iter()
            .find(|(peer, _)| peer.node == *node && hub.is_linked(&self.me, peer))
            .ok_or(PeerQueryError::NoLink)?;
        if query.len() > MAX_DECODE_BYTES {
            return Err(PeerQueryError::TooLarge);
        }

        let (reply, response) = oneshot::channel();
        let query = IncomingQuery {
            from: self.me.node.clone(),
            payload: query.to_vec(),
            reply,
        };
        let queued = peer_node.board.query_sender().try_send(query);
        queued.map_err(|_| PeerQueryError::Refused)?;
        Ok((peer.clone(), response))
    }

    /// Changes what gossip says about this node.
    fn publish(&self, change: impl FnOnce(&mut GossipMember)) {
        self.net.hub.send_modify(|hub| {
            if let Some(node) = hub.nodes.get_mut(&self.me) {
                change(&mut node.published);
            }
            hub.gossip();
        });
    }
}

impl Transport for MemoryTransport {
    fn report_rejection(&mut self, _: &Member, _: &'static str) {}

    // Not needed here: the engine's own heartbeats carry the phase.
    fn set_phase(&mut self, _: Phase) {}

    fn set_clock(&mut self, clock: HostClock) {
        self.publish(|published| published.clock = Some(clock));
    }

    fn set_upgrade(&mut self, upgrade: UpgradeState) {
        self.publish(|published| published.upgrade = upgrade);
    }

    fn announce_removal(&mut self, member: &Member) {
        let hub = self.net.hub.borrow();
        for peer in hub.nodes.keys() {
            if hub.is_linked(&self.me, peer) {
                hub.deliver(peer, NetEvent::Removed(member.clone()));
            }
        }
    }

    fn send(&mut self, to: &Member, messages: Vec<PeerMessage>) {
        let bytes = codec::encode(&messages);
        let Ok(messages) = codec::decode::<Vec<PeerMessage>>(&bytes) else {
            return;
        };

        let hub = self.net.hub.borrow();
        if hub.is_linked(&self.me, to) {
            hub.deliver(to, NetEvent::Messages(self.me.clone(), messages));
        }
    }
}

/// The running nodes, and the links between them.
#[derive(Default)]
struct Hub {
    nodes: BTreeMap<Member, HubNode>,
    /// Has each cut link in both directions.
    cut: BTreeSet<(Member, Member)>,
}

impl Hub {
    fn is_linked(&self, a: &Member, b: &Member) -> bool {
        let are_running = self.nodes.contains_key(a) && self.nodes.contains_key(b);
        a != b && are_running && !self.cut.contains(&(a.clone(), b.clone()))
    }

    fn deliver(&self, to: &Member, event: NetEvent) {
        if let Some(node) = self.nodes.get(to) {
            node.deliver(event);
        }
    }

    /// Reports a new link to both of its ends.
    fn link(&self, a: &Member, b: &Member) {
        let Some((first, second)) = self.nodes.get(a).zip(self.nodes.get(b)) else {
            return;
        };

        let wire = first.wire.min(second.wire);
        for (node, peer) in [(first, b), (second, a)] {
            node.deliver(NetEvent::LinkUp(peer.clone()));
            node.deliver(NetEvent::WireNegotiated(peer.clone(), wire));
        }
    }

    /// Tells every node what its linked peers publish, and which nodes are dead.
    fn gossip(&mut self) {
        let members: Vec<Member> = self.nodes.keys().cloned().collect();
        for member in &members {
            let peers = self.collect_gossip(member);
            if let Some(node) = self.nodes.get_mut(member) {
                node.update_peers(peers);
            }
        }
    }

    fn collect_gossip(&self, receiver: &Member) -> BTreeMap<NodeName, PeerGossip> {
        let known = self.nodes.get(receiver).map(|node| node.peers.clone());
        let mut peers = known.unwrap_or_default();
        for peer in peers.values_mut() {
            peer.state.alive = self.nodes.contains_key(&peer.state.member);
        }

        for (member, node) in &self.nodes {
            if self.is_linked(receiver, member) {
                let gossip = PeerGossip {
                    state: node.published.clone(),
                    notes: node.board.own_notes().borrow().clone(),
                };
                peers.insert(member.node.clone(), gossip);
            }
        }
        peers
    }
}

/// A running node, as the network sees it.
struct HubNode {
    events: mpsc::Sender<NetEvent>,
    board: Arc<GossipBoard>,
    /// The newest wire version that it speaks.
    wire: WireVersion,
    published: GossipMember,
    /// What it has last heard from each peer.
    peers: BTreeMap<NodeName, PeerGossip>,
}

impl HubNode {
    fn deliver(&self, event: NetEvent) {
        self.events.try_send(event).ok();
    }

    fn update_peers(&mut self, peers: BTreeMap<NodeName, PeerGossip>) {
        let live = peers.iter().filter(|(_, peer)| peer.state.alive);
        let notes = live.map(|(node, peer)| (node.clone(), peer.notes.clone()));
        self.board.set_peer_notes(notes.collect());

        let states = || peers.values().map(|peer| &peer.state);
        if !states().eq(self.peers.values().map(|peer| &peer.state)) {
            self.deliver(NetEvent::Gossip(states().cloned().collect()));
        }
        self.peers = peers;
    }
}

/// What gossip has told a node about a peer.
#[derive(Clone)]
struct PeerGossip {
    state: GossipMember,
    notes: GossipNotes,
}

#[cfg(test)]
mod tests {
    use castor_proto::seal::{ClusterKey, KeyId, KeyRing};
    use castor_proto::time::WallMs;

    use super::*;
    use crate::driver::{Cluster, fresh_incarnation};

    /// Longer than any test, so that only the network can end a query.
    const NO_LIMIT: Duration = Duration::from_secs(3_600);

    fn start(net: &MemoryNet, name: &str) -> (Cluster, Member) {
        let me = Member {
            node: NodeName::parse(name).unwrap(),
            incarnation: fresh_incarnation().unwrap(),
        };
        let key = ClusterKey::new(KeyId(1), [1; 32].into(), WallMs::ZERO);
        let parts = EventLoopParts {
            node: me.node.clone(),
            incarnation: me.incarnation,
            keyring: Arc::new(KeyRing::new(None, key, None).unwrap()),
            silent_seeds: 0,
            registry: prometheus::Registry::new(),
            tune: Box::new(|_| {}),
            digest_key: [0; 32],
            board: Arc::default(),
        };
        (
            Cluster::run_in_memory(net, parts, Clock::new()).unwrap(),
            me,
        )
    }

    #[tokio::test]
    async fn queries_need_a_link_until_they_are_answered() {
        let net = MemoryNet::default();
        let (client, a) = start(&net, "a");
        let (server, b) = start(&net, "b");
        let mut incoming = server.handle().board().take_queries().unwrap();
        let ask = || client.network().query(&b.node, b"ping", NO_LIMIT);

        let (response, _unanswered) = tokio::join!(ask(), async {
            let query = incoming.recv().await;
            net.cut(&a, &b);
            query
        });
        assert_eq!(response, Err(PeerQueryError::Refused));
        assert_eq!(ask().await, Err(PeerQueryError::NoLink));

        net.heal(&a, &b);
        let (response, ()) = tokio::join!(ask(), async {
            let query = incoming.recv().await.unwrap();
            assert_eq!(query.from, a.node);
            query.reply.send(query.payload).unwrap();
        });
        assert_eq!(response.unwrap(), b"ping");
    }

    #[tokio::test]
    async fn notes_wait_for_a_link_and_end_with_their_node() {
        let net = MemoryNet::default();
        let (writer, a) = start(&net, "a");
        let (cut_off, b) = start(&net, "b");
        let (linked, _) = start(&net, "c");
        let has_note = |peers: &BTreeMap<NodeName, GossipNotes>| {
            let notes = peers.get(&a.node);
            notes.is_some_and(|notes| notes.contains_key("test.key"))
        };

        net.cut(&a, &b);
        let notes = GossipNotes::from([("key".to_owned(), "1".to_owned())]);
        writer.handle().board().publish("test", &notes).unwrap();
        let mut received = linked.handle().board().peer_notes();
        received.wait_for(has_note).await.unwrap();
        let delayed = cut_off.handle().board().peer_notes();
        assert!(!has_note(&delayed.borrow()));

        net.heal(&a, &b);
        assert!(has_note(&delayed.borrow()));

        net.leave(&a);
        assert!(!delayed.borrow().contains_key(&a.node));
    }
}
