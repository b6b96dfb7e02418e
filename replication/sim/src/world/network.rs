//! The simulated network: delays and losses, links, and gossip.

use std::collections::BTreeSet;

use castor_engine::{GossipMember, Input, Seeds};
use castor_proto::codec;
use castor_proto::ids::Member;
use castor_proto::message::{Ask, Lane, PeerMessage};
use castor_proto::version::{self, WireVersion};

use super::story::describe;
use super::{Change, Happening, Life, MS, Seen, World};

/// Gossip declares a process dead after this time without a message.
const GIVEN_UP: u64 = 1_500 * MS;

/// How messages travel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Weather {
    /// Least and greatest delay, microseconds.
    pub delay: (u64, u64),
    /// How many of 1,000 messages are lost.
    pub loss: u64,
    /// How many of 1,000 messages are delivered twice.
    pub doubled: u64,
    /// How many of 1,000 messages come even later, when the attempt of a rival is over.
    pub late: u64,
}

/// The longest additional delay of such a message.
const LATE: u64 = 400 * MS;

/// How many of 1,000 messages about a decision are lost while votes are disturbed, so that nothing stops a
/// rival.
const WORD_LOST: u64 = 800;

/// A quiet local network.
pub const CALM: Weather = Weather {
    delay: (100, 300),
    loss: 0,
    doubled: 0,
    late: 0,
};

/// One message in twenty is lost, one in twenty is repeated, and most are overtaken.
pub const STORM: Weather = Weather {
    delay: (100, 30_000),
    loss: 50,
    doubled: 50,
    late: 0,
};

/// Questions, votes and decisions about single-use tickets.
fn is_about_votes(message: &PeerMessage) -> bool {
    use PeerMessage::{Answer, Ask, Decided};
    matches!(message, Ask { .. } | Answer { .. } | Decided { .. })
}

/// Loses mostly the messages that would end a race. So attempts start easily, and each wins a part of the
/// view.
fn vote_loss(message: &PeerMessage, loss: u64) -> u64 {
    match message {
        PeerMessage::Decided { .. } => loss.max(WORD_LOST),
        PeerMessage::Ask {
            ask: Ask::Open(_) | Ask::Accept(..),
            ..
        } => loss,
        _ => loss / 4,
    }
}

impl World {
    /// Whether messages get from `a` to `b`.
    pub fn linked(&self, a: usize, b: usize) -> bool {
        !self.cut.contains(&(a, b))
    }

    /// The wire version that two nodes agree on.
    fn spoken(&self, a: usize, b: usize) -> WireVersion {
        let nodes = [a, b].map(|i| self.nodes[i].as_ref());
        let newest = nodes.iter().flatten().map(|node| node.wire);
        newest.min().unwrap_or(version::CURRENT)
    }

    pub(super) fn passes(&self, a: usize, b: usize) -> bool {
        self.linked(a, b) && self.linked(b, a)
    }

    pub(super) fn post(&mut self, from: usize, to: &Member, message: PeerMessage) {
        self.witness_start(from, to, &message);
        self.witness_changes(from, &message);
        let is_there = |node: &Option<super::Node>| node.as_ref().is_some_and(|n| n.member == *to);
        let Some(index) = self.nodes.iter().position(is_there) else {
            return;
        };
        let way = self.rough.get(&(from, index));
        let votes = self.votes.as_ref().filter(|_| is_about_votes(&message));
        let lane = match message.lane() {
            Lane::Bulk => self.bulk.as_ref(),
            Lane::Stream => self.stream.as_ref(),
            Lane::Fast => None,
        };
        let mut weather = *votes.or(way).or(lane).unwrap_or(&self.weather);
        if votes.is_some() {
            weather.loss = vote_loss(&message, weather.loss);
        }
        if !self.linked(from, index) || self.below(1_000) < weather.loss {
            return;
        }
        let bytes = codec::encode(&vec![message]);
        let doubled = self.below(1_000) < weather.doubled;
        let (Some(sender), Some(receiver)) = (&self.nodes[from], &self.nodes[index]) else {
            return;
        };
        let (life, from) = (receiver.life, (sender.life, sender.member.clone()));
        if doubled {
            self.send_off(from.clone(), index, bytes.clone(), life, weather);
        }
        self.send_off(from, index, bytes, life, weather);
    }

    fn send_off(
        &mut self,
        from: (Life, Member),
        to: usize,
        bytes: Vec<u8>,
        life: Life,
        weather: Weather,
    ) {
        let (low, high) = weather.delay;
        let mut at = self.now + low + self.below(high - low + 1);
        if weather.late > 0 && self.below(1_000) < weather.late {
            at += self.below(LATE);
        }
        let deliver = Happening::Deliver {
            from,
            to,
            bytes,
            life,
        };
        self.schedule(at, deliver);
    }

    #[expect(
        clippy::expect_used,
        reason = "what was encoded decodes, or the wire is broken"
    )]
    pub(super) fn deliver(&mut self, from: &(Life, Member), to: usize, bytes: &[u8]) {
        self.story.note(&[self.now, to as u64, from.0], String::new);
        self.story.bytes(bytes);
        for message in codec::decode::<Vec<PeerMessage>>(bytes).expect("what was encoded decodes") {
            assert!(
                message.check(),
                "an engine sends only messages within the limits"
            );
            self.story.line(self.now, || {
                format!("{:?} to {to}: {}", from.1, describe(&message))
            });
            self.delivered += 1;
            self.witness(from, to, &message);
            self.input(to, Input::Message(from.1.clone(), message));
        }
    }

    fn witness(&mut self, (peer, from): &(Life, Member), to: usize, message: &PeerMessage) {
        let Some(node) = &self.nodes[to] else {
            return;
        };
        let (peer, origin) = (*peer, node.life);
        match message {
            _ if !self.watched => {}
            PeerMessage::DeltasAck { applied, .. } => self.seen.push(Seen::Acknowledged {
                origin,
                peer,
                upto: *applied,
            }),
            PeerMessage::Subscribe { have, .. } => self.seen.push(Seen::Subscribed {
                origin,
                peer,
                have: *have,
            }),
            PeerMessage::RoundReply { .. } if node.engine.is_comparing(from) => {
                self.seen.push(Seen::Compared { origin, peer });
            }
            _ => {}
        }
    }

    /// A node that answers a subscription counts from there, even if the answer does not arrive or the peer
    /// no longer runs. An answer without a question reports a gap.
    fn witness_start(&mut self, from: usize, to: &Member, message: &PeerMessage) {
        let origin = self.nodes[from].as_ref().map(|node| node.life);
        if let (true, PeerMessage::StreamStart { nonce, next, .. }) = (self.watched, message)
            && let (Some(origin), Some(peer)) = (origin, self.life_of(to))
        {
            let next = Some(*next).filter(|_| *nonce != 0);
            self.seen.push(Seen::Started { origin, peer, next });
        }
    }

    fn witness_changes(&mut self, from: usize, message: &PeerMessage) {
        if let (true, PeerMessage::Deltas { first, entries, .. }) = (self.watched, message)
            && let Some(origin) = &self.nodes[from]
        {
            let stream = self.streams.entry(origin.life).or_default();
            for (seq, change) in (*first..).zip(entries.iter()) {
                stream.entry(seq).or_insert_with(|| change.clone());
            }
        }
    }

    // ---- links --------------------------------------------------------------------------------

    pub(super) fn link_later(&mut self, at: usize, to: usize, change: Change, after: u64) {
        if let Some(node) = &self.nodes[at] {
            let life = node.life;
            let link = Happening::Link {
                at,
                to,
                change,
                life,
            };
            self.schedule(self.now + after, link);
        }
    }

    pub(super) fn relink(&mut self, at: usize, to: usize) {
        if at != to && self.nodes[to].is_some() && self.passes(at, to) {
            let after = self.below(200 * MS);
            self.link_later(at, to, Change::Up, after);
        }
    }

    pub(super) fn change_link(&mut self, at: usize, to: usize, change: Change) {
        let asleep = self.frozen.get(&to).map(|(_, until)| *until);
        if let (Change::Up, Some(until)) = (change, asleep.filter(|until| *until > self.now)) {
            // No node answers its hello yet.
            let after = until - self.now + self.below(100 * MS);
            return self.link_later(at, to, change, after);
        }
        let other = self.nodes[to].as_ref();
        if matches!(change, Change::Break(life) if other.is_some_and(|node| node.life != life)) {
            return;
        }
        let member = other.map(|node| node.member.clone());
        match (member, change) {
            (Some(member), Change::Up) if self.passes(at, to) => {
                if let Some(node) = &self.nodes[at] {
                    self.up.insert((at, to, node.life));
                }
                self.input(at, Input::LinkUp(member.clone()));
                let spoken = self.spoken(at, to);
                self.input(at, Input::Speaks(member, spoken));
                self.count_seeds(at);
            }
            (Some(member), Change::Break(_)) => self.input(at, Input::LinkDown(member)),
            (Some(member), Change::Down) if !self.passes(at, to) => {
                self.input(at, Input::LinkDown(member));
            }
            (None, Change::Down | Change::Break(_)) => {
                let known = self.nodes[at]
                    .as_ref()
                    .map(|node| node.engine.status().peers);
                let gone = known
                    .into_iter()
                    .flatten()
                    .find(|peer| peer.node == Self::name(to));
                if let Some(member) = gone.and_then(|peer| peer.member) {
                    self.input(at, Input::LinkDown(member));
                }
            }
            _ => {}
        }
    }

    /// How many other nodes have answered since this one started.
    pub fn count_met(&self, at: usize) -> usize {
        let life = self.nodes[at].as_ref().map_or(0, |node| node.life);
        let all = 0..self.nodes.len();
        all.filter(|to| self.up.contains(&(at, *to, life))).count()
    }

    /// Tells a node how many seeds have not answered since it started.
    pub(super) fn count_seeds(&mut self, at: usize) {
        let nodes = self.nodes.len() - 1;
        let silent = nodes - self.count_met(at);
        let seeds = Seeds {
            nodes,
            silent,
            refused: if self.silent_seeds_refuse { silent } else { 0 },
            resolving: false,
        };
        self.input(at, Input::Seeds(seeds));
    }

    // ---- gossip -------------------------------------------------------------------------------

    pub(super) fn regossip(&mut self, after: u64) {
        for at in 0..self.nodes.len() {
            let jitter = self.below(200 * MS);
            self.schedule(
                self.now + after + jitter,
                Happening::Gossip { at, alone: false },
            );
        }
    }

    /// What gossip tells a node about the others. A node is alive if its messages arrive by any way.
    pub(super) fn gossip(&mut self, at: usize, alone: bool) {
        if alone {
            return self.picture(at, Vec::new());
        }
        let mut reached = BTreeSet::from([at]);
        let mut fresh = vec![at];
        while let Some(a) = fresh.pop() {
            for b in 0..self.nodes.len() {
                if self.is_heard(b) && self.linked(b, a) && reached.insert(b) {
                    fresh.push(b);
                }
            }
        }
        reached.remove(&at);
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
            })
            .collect();
        self.picture(at, members);
    }

    fn picture(&mut self, at: usize, members: Vec<GossipMember>) {
        if let Some(node) = self.nodes[at].as_mut() {
            node.heard.clone_from(&members);
        }
        self.input(at, Input::Gossip(members));
        self.gossip_notices(at);
    }

    /// What gossip tells a node when others have news about their time or the upgrade. The list of nodes
    /// stays the same.
    pub(super) fn gossip_clocks(&mut self, at: usize) {
        let heard = self.nodes[at].as_ref().map(|node| node.heard.clone());
        let mut members = heard.unwrap_or_default();
        for member in &mut members {
            let says = self
                .running()
                .find(|(_, node)| node.member == member.member);
            if let Some((_, node)) = says {
                (member.clock, member.upgrade) = (node.clock, node.store.upgrade());
            }
        }
        if !members.is_empty() {
            self.picture(at, members);
        }
    }

    fn is_heard(&self, i: usize) -> bool {
        let silent = |(since, until): &(u64, u64)| *until > self.now && self.now - since > GIVEN_UP;
        let known = self.nodes[i].is_some() && self.unmet != Some(i);
        known && !self.frozen.get(&i).is_some_and(silent)
    }
}
