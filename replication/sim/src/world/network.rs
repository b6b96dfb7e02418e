//! The simulated network: delays and losses, links, and gossip.

use std::collections::BTreeSet;

use castor_engine::{GossipMember, Input, SeedStatus};
use castor_proto::codec;
use castor_proto::ids::Member;
use castor_proto::message::{Lane, PeerMessage, VoteRequest};
use castor_proto::version::{self, WireVersion};

use super::trace::describe;
use super::{LinkChange, MS, ObservedMessage, ProcessId, SimEvent, World};

/// Gossip declares a process dead after this time without a message.
const GOSSIP_TIMEOUT: u64 = 1_500 * MS;

/// The delay, loss and duplication of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NetworkProfile {
    /// The minimum and maximum delay, in microseconds.
    pub delay: (u64, u64),
    /// How many of 1,000 messages are lost.
    pub loss: u64,
    /// How many of 1,000 messages are delivered twice.
    pub duplicated: u64,
    /// How many of 1,000 messages get an extra delay, long enough for a competing ballot to finish.
    pub late: u64,
}

const MAX_EXTRA_DELAY: u64 = 400 * MS;

/// The loss rate of decisions during a vote storm. It is high so that competing claims keep
/// running.
const DECISION_LOSS_PER_MILLE: u64 = 800;

/// A quiet local network.
pub const RELIABLE_NETWORK: NetworkProfile = NetworkProfile {
    delay: (100, 300),
    loss: 0,
    duplicated: 0,
    late: 0,
};

/// One message in twenty is lost, one in twenty is duplicated, and most are reordered.
pub const LOSSY_NETWORK: NetworkProfile = NetworkProfile {
    delay: (100, 30_000),
    loss: 50,
    duplicated: 50,
    late: 0,
};

fn is_consensus_message(message: &PeerMessage) -> bool {
    use PeerMessage::{Answer, Ask, ClaimReply, ClaimRequest, Decided};
    matches!(
        message,
        Ask { .. } | Answer { .. } | Decided { .. } | ClaimRequest { .. } | ClaimReply { .. }
    )
}

/// Concentrates the loss on the messages that would end a race, so that ballots start easily and
/// each wins part of the view.
fn vote_loss(message: &PeerMessage, loss: u64) -> u64 {
    match message {
        PeerMessage::Decided { .. } => loss.max(DECISION_LOSS_PER_MILLE),
        PeerMessage::Ask {
            ask: VoteRequest::Open(_) | VoteRequest::Accept(..),
            ..
        }
        | PeerMessage::ClaimRequest { .. } => loss,
        _ => loss / 4,
    }
}

/// The process that sent a message.
#[derive(Clone)]
pub(super) struct Sender {
    process: ProcessId,
    member: Member,
}

impl World {
    /// Whether messages get from `a` to `b`.
    pub fn linked(&self, a: usize, b: usize) -> bool {
        !self.cut.contains(&(a, b))
    }

    fn negotiated_wire(&self, a: usize, b: usize) -> WireVersion {
        let nodes = [a, b].map(|i| self.nodes[i].as_ref());
        let newest = nodes.iter().flatten().map(|node| node.wire);
        newest.min().unwrap_or(version::CURRENT)
    }

    pub(super) fn is_connected(&self, a: usize, b: usize) -> bool {
        self.linked(a, b) && self.linked(b, a)
    }

    pub(super) fn post(&mut self, from: usize, to: &Member, message: PeerMessage) {
        self.observe_stream_start(from, to, &message);
        self.observe_deltas(from, &message);
        let is_recipient =
            |node: &Option<super::SimNode>| node.as_ref().is_some_and(|n| n.member == *to);
        let Some(index) = self.nodes.iter().position(is_recipient) else {
            return;
        };
        assert!(
            self.node(index).has_journal
                || !matches!(message, PeerMessage::Journal(_) | PeerMessage::Archive(_)),
            "a node without a journal may be unable to decode a journal report"
        );
        assert!(
            self.negotiated_wire(from, index) >= WireVersion::V4
                || !matches!(message, PeerMessage::ClaimRequest { .. }),
            "an older node cannot decode a forwarded claim"
        );

        let path_profile = self.degraded_paths.get(&(from, index));
        let vote_profile = self
            .vote_network
            .as_ref()
            .filter(|_| is_consensus_message(&message));
        let lane_profile = match message.lane() {
            Lane::Bulk => self.bulk_network.as_ref(),
            Lane::Stream => self.stream_network.as_ref(),
            Lane::Fast => None,
        };
        let mut profile = *vote_profile
            .or(path_profile)
            .or(lane_profile)
            .unwrap_or(&self.network);
        if vote_profile.is_some() {
            profile.loss = vote_loss(&message, profile.loss);
        }
        if !self.linked(from, index) || self.random_below(1_000) < profile.loss {
            return;
        }
        let bytes = codec::encode(&vec![message]);
        let duplicated = self.random_below(1_000) < profile.duplicated;
        let (Some(sender), Some(receiver)) = (&self.nodes[from], &self.nodes[index]) else {
            return;
        };
        let process = receiver.process;
        let from = Sender {
            process: sender.process,
            member: sender.member.clone(),
        };
        if duplicated {
            self.schedule_delivery(from.clone(), index, bytes.clone(), process, profile);
        }
        self.schedule_delivery(from, index, bytes, process, profile);
    }

    fn schedule_delivery(
        &mut self,
        from: Sender,
        to: usize,
        bytes: Vec<u8>,
        process: ProcessId,
        profile: NetworkProfile,
    ) {
        let (low, high) = profile.delay;
        let mut due = self.now + low + self.random_below(high - low + 1);
        if profile.late > 0 && self.random_below(1_000) < profile.late {
            due += self.random_below(MAX_EXTRA_DELAY);
        }
        let deliver = SimEvent::Deliver {
            from,
            to,
            bytes,
            process,
        };
        self.schedule(due, deliver);
    }

    #[expect(
        clippy::expect_used,
        reason = "a decoding failure is a bug in the codec"
    )]
    pub(super) fn deliver(&mut self, from: &Sender, to: usize, bytes: &[u8]) {
        self.trace
            .hash_event(&[self.now, to as u64, from.process], String::new);
        self.trace.hash_bytes(bytes);
        for message in
            codec::decode::<Vec<PeerMessage>>(bytes).expect("an encoded message can be decoded")
        {
            assert!(
                message.is_valid(),
                "an engine sends only messages within the limits"
            );
            self.trace.log(self.now, || {
                format!("{:?} to {to}: {}", from.member, describe(&message))
            });
            self.delivered += 1;
            self.observe_delivery(from, to, &message);
            self.input(to, Input::Message(from.member.clone(), message));
        }
    }

    fn observe_delivery(&mut self, from: &Sender, to: usize, message: &PeerMessage) {
        let Some(node) = &self.nodes[to] else {
            return;
        };
        let (peer, origin) = (from.process, node.process);
        match message {
            _ if !self.recording => {}
            PeerMessage::DeltasAck { applied, .. } => {
                self.observed.push(ObservedMessage::Acknowledged {
                    origin,
                    peer,
                    upto: *applied,
                })
            }
            PeerMessage::Subscribe { have, .. } => {
                self.observed.push(ObservedMessage::Subscribed {
                    origin,
                    peer,
                    have: *have,
                })
            }
            PeerMessage::RoundReply { .. } if node.engine.is_comparing(&from.member) => {
                self.observed
                    .push(ObservedMessage::Compared { origin, peer });
            }
            _ => {}
        }
    }

    /// A node measures lag from the start that it confirmed, even if the confirmation is lost or
    /// the peer is gone. An unsolicited `StreamStart` announces a gap.
    fn observe_stream_start(&mut self, from: usize, to: &Member, message: &PeerMessage) {
        let origin = self.nodes[from].as_ref().map(|node| node.process);
        if let (true, PeerMessage::StreamStart { nonce, next, .. }) = (self.recording, message)
            && let (Some(origin), Some(peer)) = (origin, self.process_of(to))
        {
            let next = Some(*next).filter(|_| *nonce != 0);
            self.observed
                .push(ObservedMessage::Started { origin, peer, next });
        }
    }

    fn observe_deltas(&mut self, from: usize, message: &PeerMessage) {
        if let (true, PeerMessage::Deltas { first, entries, .. }) = (self.recording, message)
            && let Some(origin) = &self.nodes[from]
        {
            let stream = self.streams.entry(origin.process).or_default();
            for (seq, change) in (*first..).zip(entries.iter()) {
                stream.entry(seq).or_insert_with(|| change.clone());
            }
        }
    }

    // ---- links --------------------------------------------------------------------------------

    pub(super) fn schedule_link_change(
        &mut self,
        index: usize,
        to: usize,
        change: LinkChange,
        delay: u64,
    ) {
        if let Some(node) = &self.nodes[index] {
            let process = node.process;
            let link = SimEvent::Link {
                node: index,
                to,
                change,
                process,
            };
            self.schedule(self.now + delay, link);
        }
    }

    pub(super) fn relink(&mut self, index: usize, to: usize) {
        if index != to && self.nodes[to].is_some() && self.is_connected(index, to) {
            let delay = self.random_below(200 * MS);
            self.schedule_link_change(index, to, LinkChange::Up, delay);
        }
    }

    pub(super) fn change_link(&mut self, index: usize, to: usize, change: LinkChange) {
        let paused_until = self.frozen.get(&to).map(|(_, until)| *until);
        if let (LinkChange::Up, Some(until)) =
            (change, paused_until.filter(|until| *until > self.now))
        {
            // A paused process cannot respond to the hello yet.
            let delay = until - self.now + self.random_below(100 * MS);
            return self.schedule_link_change(index, to, change, delay);
        }
        let other = self.nodes[to].as_ref();
        if matches!(change, LinkChange::Break(process) if other.is_some_and(|node| node.process != process))
        {
            return;
        }
        let member = other.map(|node| node.member.clone());
        match (member, change) {
            (Some(member), LinkChange::Up) if self.is_connected(index, to) => {
                if let Some(node) = &self.nodes[index] {
                    self.links_up.insert((index, to, node.process));
                }
                self.input(index, Input::LinkUp(member.clone()));
                let wire = self.negotiated_wire(index, to);
                self.input(index, Input::WireNegotiated(member, wire));
                self.report_seeds(index);
            }
            (Some(member), LinkChange::Break(_)) => self.input(index, Input::LinkDown(member)),
            (Some(member), LinkChange::Down) if !self.is_connected(index, to) => {
                self.input(index, Input::LinkDown(member));
            }
            (None, LinkChange::Down | LinkChange::Break(_)) => {
                let peers = self.nodes[index]
                    .as_ref()
                    .map(|node| node.engine.status().peers);
                let gone = peers
                    .into_iter()
                    .flatten()
                    .find(|peer| peer.node == Self::name(to));
                if let Some(member) = gone.and_then(|peer| peer.member) {
                    self.input(index, Input::LinkDown(member));
                }
            }
            _ => {}
        }
    }

    /// How many other nodes have answered since this one started.
    pub fn count_reached(&self, index: usize) -> usize {
        let process = self.nodes[index].as_ref().map_or(0, |node| node.process);
        let all = 0..self.nodes.len();
        all.filter(|to| self.links_up.contains(&(index, *to, process)))
            .count()
    }

    /// Reports to a node how many seeds have not responded since it started.
    pub(super) fn report_seeds(&mut self, index: usize) {
        let nodes = self.nodes.len() - 1;
        let silent = nodes - self.count_reached(index);
        let seeds = SeedStatus {
            nodes,
            silent,
            refused: if self.silent_seeds_refuse { silent } else { 0 },
            resolving: false,
        };
        self.input(index, Input::Seeds(seeds));
    }

    // ---- gossip -------------------------------------------------------------------------------

    pub(super) fn schedule_gossip(&mut self, delay: u64) {
        for index in 0..self.nodes.len() {
            let jitter = self.random_below(200 * MS);
            self.schedule(
                self.now + delay + jitter,
                SimEvent::Gossip {
                    node: index,
                    alone: false,
                },
            );
        }
    }

    /// Delivers the member list to a node. A peer is alive if its messages can arrive over any
    /// path.
    pub(super) fn gossip(&mut self, index: usize, alone: bool) {
        if alone {
            return self.deliver_members(index, Vec::new());
        }
        let mut reached = BTreeSet::from([index]);
        let mut frontier = vec![index];
        while let Some(a) = frontier.pop() {
            for b in 0..self.nodes.len() {
                if self.is_alive_to_gossip(b) && self.linked(b, a) && reached.insert(b) {
                    frontier.push(b);
                }
            }
        }
        reached.remove(&index);
        let members = reached
            .into_iter()
            .filter_map(|i| Some((i, self.nodes[i].as_ref()?)))
            .map(|(i, node)| GossipMember {
                member: node.member.clone(),
                alive: true,
                clock: node.clock,
                zone: self.zones[i].clone(),
                wire: Some(node.wire.number()),
                upgrade: node.store.upgrade(),
                has_journal: node.has_journal,
                has_archive: node.has_journal,
            })
            .collect();
        self.deliver_members(index, members);
    }

    fn deliver_members(&mut self, index: usize, members: Vec<GossipMember>) {
        if let Some(node) = self.nodes[index].as_mut() {
            node.members.clone_from(&members);
        }
        self.input(index, Input::Gossip(members));
        self.gossip_notices(index);
    }

    /// Delivers the peers' current clock and upgrade states to a node, without changing its member
    /// list.
    pub(super) fn gossip_clocks(&mut self, index: usize) {
        let last = self.nodes[index].as_ref().map(|node| node.members.clone());
        let mut members = last.unwrap_or_default();
        for member in &mut members {
            let source = self
                .running()
                .find(|(_, node)| node.member == member.member);
            if let Some((_, node)) = source {
                (member.clock, member.upgrade) = (node.clock, node.store.upgrade());
            }
        }
        if !members.is_empty() {
            self.deliver_members(index, members);
        }
    }

    fn is_alive_to_gossip(&self, i: usize) -> bool {
        let silent =
            |(since, until): &(u64, u64)| *until > self.now && self.now - since > GOSSIP_TIMEOUT;
        let is_visible = self.nodes[i].is_some() && self.hidden_from_gossip != Some(i);
        is_visible && !self.frozen.get(&i).is_some_and(silent)
    }
}
