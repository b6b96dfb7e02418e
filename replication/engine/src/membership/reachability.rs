//! Determines which members this node reaches, and whether the reverse proxy should prefer it
//! (rules 38 and 39).
//!
//! A node cannot distinguish a partition from the failure of the other nodes, so nothing here stops
//! it from serving.

use castor_proto::ids::{Member, NodeName};
use castor_proto::message::Phase;

use crate::config::{MS, Micros};
use crate::membership::peers::{GossipLiveness, Peer};
use crate::{Engine, EngineEvent, PAUSE_THRESHOLD};

/// After this long, gossip would have declared a silent peer dead unless it is cut off from this
/// node only.
const PARTIAL_PARTITION_DELAY: Micros = 3_000 * MS;

/// How much of the cluster a node reaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Connectivity {
    /// Every member and every seed.
    #[default]
    Complete,
    /// More than half of the nodes, itself included.
    Majority,
    /// Half of the nodes or fewer.
    Minority,
    /// No other node, although there should be some.
    Isolated,
}

impl Connectivity {
    /// All states.
    pub const ALL: [Self; 4] = [
        Self::Complete,
        Self::Majority,
        Self::Minority,
        Self::Isolated,
    ];

    /// Its name in metrics and in the status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Complete => "complete",
            Self::Majority => "majority",
            Self::Minority => "minority",
            Self::Isolated => "isolated",
        }
    }
}

/// Whether the voters can decide about TOTP codes (rule 23).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MfaQuorum {
    /// No voters are configured.
    #[default]
    NoVoters,
    /// This node reaches a majority of the voters, and they can vote now.
    Present,
    /// Too few voters are reachable and able to vote.
    Lost,
}

/// What a node reaches at the moment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Reachability {
    /// How much of the cluster it reaches.
    pub connectivity: Connectivity,
    /// Whether the reverse proxy should prefer this node. If not, it is the last resort.
    pub primary: bool,
    /// Whether it reaches the MFA quorum.
    pub quorum: MfaQuorum,
    /// The ready nodes with the lowest names. All nodes on one side of a partition compute the same
    /// list (rule 42).
    pub live: Vec<Member>,
    /// The voter list.
    pub voters: crate::VoterStatus,
}

/// The state of the configured seeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SeedStatus {
    /// The number of other nodes that they resolve to.
    pub nodes: usize,
    /// How many of them have never answered.
    pub silent: usize,
    /// How many addresses have refused this node, and have not accepted it since.
    pub refused: usize,
    /// Whether the first DNS lookup of a name is still running.
    pub resolving: bool,
}

impl SeedStatus {
    /// Returns the state before any seed has been dialed.
    pub fn undialed(count: usize) -> Self {
        Self {
            nodes: count,
            silent: count,
            ..Self::default()
        }
    }
}

/// State that a node publishes by gossip for its peers' engines. Older releases publish none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeNotice {
    /// How many peers it knows.
    pub peers: usize,
    /// How many of them it reaches; 0 while it does not serve.
    pub reached: usize,
    /// Its [`Config::max_bytes`](crate::Config::max_bytes).
    pub max_bytes: u64,
    /// Digest of its list of voters.
    pub voters: u64,
    /// The step after which it knows the votes of all its incarnations (rule 41).
    pub horizon: u64,
}

impl Engine {
    /// Emits this node's notice if it has changed.
    pub(crate) fn update_notice(&mut self) {
        let notice = NodeNotice {
            peers: self.peers.iter().count(),
            reached: self.reached_peers().filter(|_| self.in_service()).count(),
            // A node with too little memory to finish its bootstrap must not limit the others.
            max_bytes: if self.in_service() {
                self.config.max_bytes
            } else {
                crate::DEFAULT_MAX_BYTES
            },
            voters: self.config.voters.digest(),
            horizon: self.horizon(),
        };
        if self.notice.replace(notice) != Some(notice) {
            self.emit(EngineEvent::Notice(notice));
        }
    }

    pub(crate) fn on_notices(&mut self, notices: Vec<(NodeName, NodeNotice)>) {
        self.notices = notices.into_iter().collect();
        self.update_peer_horizons();
    }

    /// Returns whether a message from the peer arrived recently. The link state is too slow, since
    /// it outlasts a partition by seconds, and `suspect` flaps with every late response.
    pub(crate) fn reaches(&self, peer: &Peer) -> bool {
        peer.is_reachable() && self.now.mono < peer.heard_at + PAUSE_THRESHOLD
    }

    pub(crate) fn reached_peers(&self) -> impl Iterator<Item = &Peer> {
        self.peers.iter().filter(|peer| self.reaches(peer))
    }

    /// Returns the estimated size of the cluster, including this node.
    pub(crate) fn cluster_size(&self) -> usize {
        let linked = self.peers.iter().filter(|peer| peer.is_linked).count();
        let from_seeds = match self.seeds.silent {
            0 => 0,
            _ => self.seeds.nodes.max(linked + self.seeds.refused),
        };
        1 + self.peers.iter().count().max(from_seeds)
    }

    /// Counts the nodes that may be running where this node cannot reach them: dead members, silent
    /// seeds, and members that only a peer remembers (rule 38).
    pub(crate) fn count_absent(&self) -> usize {
        let members = || self.peers.iter().filter(|peer| !peer.fenced);
        let dead = members().filter(|peer| !peer.must_acknowledge() && !peer.is_linked);
        let unlinked = members().filter(|peer| !peer.is_linked).count();
        let remembered = self.notices.values().map(|notice| notice.peers).max();
        let unknown = remembered.unwrap_or(0);
        let unknown = unknown.saturating_sub(self.peers.iter().count());
        dead.count() + unknown.max(self.seeds.silent.saturating_sub(unlinked))
    }

    /// Emits this node's reachability if it has changed.
    pub(crate) fn update_reachability(&mut self) {
        let (reached, size) = (self.reached_peers().count() + 1, self.cluster_size());
        let connectivity = match reached {
            _ if reached == size && self.seeds.silent == 0 => Connectivity::Complete,
            1 => Connectivity::Isolated,
            _ if 2 * reached > size => Connectivity::Majority,
            _ => Connectivity::Minority,
        };
        let is_preferred_side = 2 * reached > size || (2 * reached == size && self.wins_tie());
        let ready = |peer: &&Peer| peer.phase == Some(Phase::Ready);
        let live = self.reached_peers().filter(ready).map(|peer| &peer.member);
        let mut live: Vec<Member> = live.chain([&self.config.me]).cloned().collect();
        live.sort();
        // A view has an odd number of members.
        live.truncate(if live.len() < 3 { 1 } else { 3 });
        let current = Reachability {
            connectivity,
            primary: is_preferred_side && !self.is_outranked(),
            quorum: self.quorum(),
            voters: self.voter_status(),
            live,
        };
        if current != self.reachability {
            self.reachability = current.clone();
            self.emit(EngineEvent::Reachability(current));
        }
    }

    /// Breaks the tie between two halves: more voters win, then the lowest node name. A node with
    /// silent seeds loses, because it does not know the names in the other half.
    fn wins_tie(&self) -> bool {
        let me = &self.config.me.node;
        let is_on_this_side = |node: &NodeName| {
            node == me || self.peers.get(node).is_some_and(|peer| self.reaches(peer))
        };
        let voters = &self.config.voters;
        let local_voters = voters.iter().filter(|node| is_on_this_side(node)).count();
        let names = self.peers.iter().map(|peer| &peer.member.node);
        let has_lowest_name = names.chain([me]).min().is_some_and(is_on_this_side);
        self.seeds.silent == 0 && (2 * local_voters, has_lowest_name) > (voters.len(), false)
    }

    /// If two nodes are cut off only from each other, the one that reaches fewer nodes yields, or
    /// on a tie the one with the higher name. The preferred nodes therefore all reach each other.
    fn is_outranked(&self) -> bool {
        let own_reached = self.reached_peers().count();
        let reached_by = |peer: &Peer| {
            self.notices
                .get(&peer.member.node)
                .map(|notice| notice.reached)
        };
        let outranks = |peer: &Peer| {
            let has_lower_name = peer.member.node < self.config.me.node;
            peer.gossip == GossipLiveness::Alive
                && self.now.mono >= peer.heard_at + PARTIAL_PARTITION_DELAY
                && reached_by(peer)
                    .is_some_and(|reached| (reached, has_lower_name) > (own_reached, false))
        };
        self.reached_peers()
            .any(|peer| reached_by(peer) > Some(own_reached))
            && self.peers.iter().any(outranks)
    }
}
