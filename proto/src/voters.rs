//! The voter list, what a node stores about it, and the messages that change it (rule 43).
//!
//! These types are stored on disk and sent between nodes, so their fields and variants must not be
//! reordered.

use crate::codec::{SchemaRead, SchemaWrite};
use crate::ids::{Ballot, Member, NodeName};
use crate::limits::MAX_VIEW_SIZE;
use crate::time::WallMs;

/// A set of voter names, sorted and without duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct VoterSet(Vec<NodeName>);

impl VoterSet {
    /// Returns whether a majority of the voters meet `condition`.
    pub fn has_majority(&self, condition: impl Fn(&NodeName) -> bool) -> bool {
        2 * self.0.iter().filter(|name| condition(name)).count() > self.0.len()
    }

    /// Returns the voters that meet `condition`.
    #[must_use]
    pub fn select(&self, condition: impl Fn(&NodeName) -> bool) -> Self {
        self.0
            .iter()
            .filter(|name| condition(name))
            .cloned()
            .collect()
    }

    /// Returns the digest that nodes announce, which is the same in every release.
    pub fn digest(&self) -> u64 {
        let mut hasher = blake3::Hasher::new();
        for name in &self.0 {
            hasher.update(name.as_str().as_bytes()).update(b"/");
        }
        let mut digest = [0; 8];
        hasher.finalize_xof().fill(&mut digest);
        u64::from_le_bytes(digest)
    }

    /// Checks the size, order and names of a set, which may come from the wire.
    pub fn is_valid(&self) -> bool {
        (1..=MAX_VIEW_SIZE).contains(&self.0.len())
            && self.0.is_sorted_by(|a, b| a < b)
            && self.0.iter().all(NodeName::is_valid)
    }
}

impl FromIterator<NodeName> for VoterSet {
    fn from_iter<I: IntoIterator<Item = NodeName>>(names: I) -> Self {
        let mut names = Vec::from_iter(names);
        names.sort();
        names.dedup();
        Self(names)
    }
}

impl std::ops::Deref for VoterSet {
    type Target = [NodeName];

    fn deref(&self) -> &[NodeName] {
        &self.0
    }
}

impl std::fmt::Display for VoterSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(
            &self
                .0
                .iter()
                .map(NodeName::as_str)
                .collect::<Vec<_>>()
                .join(", "),
        )
    }
}

/// The voters of one epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct VoterList {
    /// The number of forced recoveries. A forced list supersedes anything that the lost majority
    /// decided.
    pub recoveries: u64,
    /// 0 for the first list of a cluster.
    pub epoch: u64,
    /// The voters.
    pub names: VoterSet,
    /// The processes that were running when the list was proposed, and so cannot have lost any
    /// votes of this epoch.
    pub witnesses: Vec<Member>,
}

impl VoterList {
    /// Returns a key that identifies and orders lists. When a standalone node joins a cluster, both
    /// may have an initial list, and the longer one wins.
    pub fn rank(&self) -> (u64, u64, usize, &VoterSet) {
        (self.recoveries, self.epoch, self.names.len(), &self.names)
    }

    /// Formats the rank as text.
    pub fn id(&self) -> String {
        format!(
            "{}.{}.{:x}",
            self.recoveries,
            self.epoch,
            self.names.digest()
        )
    }
}

/// Whether a node's record contains every promise ever made under its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum VoterHistory {
    /// The state folder was empty, and an earlier one may have been lost.
    #[default]
    Unknown,
    /// The record is complete. This includes the state of a release before 0.3, which made no
    /// promises.
    Complete,
}

/// The voter state that each node persists.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct VoterRecord {
    /// The latest list that the node knows.
    pub list: Option<VoterList>,
    /// Whether the two fields below can be trusted.
    pub history: VoterHistory,
    /// The highest ballot for the successor of `list`.
    pub promised: Ballot,
    /// The successor that this voter has accepted. It never votes under `list` again.
    pub accepted: Option<(Ballot, VoterList)>,
}

impl VoterRecord {
    /// Returns whether this record is complete and belongs to `list`.
    pub fn is_acceptor_of(&self, list: &VoterList) -> bool {
        self.history == VoterHistory::Complete
            && self.list.as_ref().map(VoterList::rank) == Some(list.rank())
    }
}

/// The used one-time codes and values that the voters of one epoch hand over to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct UsedCodes {
    /// The lists are complete for all time steps after this one.
    pub horizon: u64,
    /// The latest time step of a code, and the latest expiry of a value, whose votes have been
    /// deleted.
    pub deleted: (u64, WallMs),
    /// Credential and time step.
    pub codes: Vec<(u128, u64)>,
    /// Digest, earliest use and expiry.
    pub values: Vec<(u128, WallMs, WallMs)>,
}

/// A request about the voter list.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct VoterRequest {
    /// The sender's list, which the receiver adopts if it is later than its own.
    pub list: Option<VoterList>,
    /// The requested step.
    pub step: VoterStep,
}

/// The steps of a voter change, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum VoterStep {
    /// Only requests the receiver's state.
    #[default]
    Poll,
    /// Phase 1 of Paxos.
    Prepare(Ballot),
    /// Phase 2: stop voting, and report the used codes.
    Accept(Ballot, VoterList),
    /// Prepare to vote under the chosen successor.
    Transfer {
        /// The successor.
        next: VoterList,
        /// A majority of the old voters, whose MFA records the receiver copies before it replies.
        sources: VoterSet,
        /// The used codes that they reported.
        used: UsedCodes,
    },
}

/// The role that a process can take in a voter change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum VoterPhase {
    /// It cannot become a voter yet.
    Starting,
    /// It can propose a change, and become a voter.
    Ready,
    /// Its configured target list is ignored.
    Draining,
}

/// The reply to every [`VoterRequest`].
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct VoterReply {
    /// The process that replies.
    pub member: Member,
    /// Its phase.
    pub phase: VoterPhase,
    /// Its record after the request.
    pub record: VoterRecord,
    /// Its `factors.voters`.
    pub target: VoterSet,
    /// Present if it has just accepted a successor.
    pub used: Option<UsedCodes>,
}
