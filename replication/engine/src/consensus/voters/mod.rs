//! Voter reconfiguration (rules 43 to 46), as in Stoppable Paxos (Lamport, Malkhi and Zhou, 2008).
//!
//! The voters of an epoch choose their successors by single-decree Paxos. A voter that accepts a successor stops voting, so two
//! lists never decide at the same time. The host stores the [`VoterRecord`], carries the requests and copies the MFA records.

mod acceptor;
mod first_list;
mod handover;
mod proposer;

use std::collections::{BTreeMap, BTreeSet};

use castor_proto::ids::NodeName;
use castor_proto::voters::{VoterList, VoterRecord, VoterReply, VoterRequest, VoterSet, VoterStep};

use crate::{Engine, MS, Micros, Reply};

/// Replies to a round are void after this time. A new process waits as long before it trusts what its peers have stored.
const ROUND_TIMEOUT: Micros = 3_000 * MS;

/// The replies to one request.
pub type VoterReplies = BTreeMap<NodeName, VoterReply>;

/// One step of the protocol. The host stores the resulting record before it sends the next input.
#[derive(Clone, Debug)]
pub struct VoterInput {
    /// The record that the last step returned, or the one loaded from disk.
    pub record: VoterRecord,
    /// `factors.voters`.
    pub target: VoterSet,
    /// The event to handle.
    pub event: VoterEvent,
}

/// An event that the host reports to the engine.
#[derive(Clone, Debug)]
pub enum VoterEvent {
    /// A request has arrived, possibly from this node.
    Request(VoterRequest),
    /// It is time to poll the peers.
    Poll,
    /// An operator forces a new list (rule 46).
    Recover,
    /// The round of the last [`VoterAction::Send`] has ended.
    Replies {
        /// The replies that arrived.
        replies: VoterReplies,
        /// The nodes whose release does not know the request.
        legacy: BTreeSet<NodeName>,
    },
}

/// An action that the host must perform.
#[derive(Clone, Debug)]
pub enum VoterAction {
    /// Nothing.
    None,
    /// Reply to the request. A reply to `Prepare` or `Accept` requires that the record is stored.
    Reply(Box<VoterReply>),
    /// Send a request to these nodes, and report their replies.
    Send(Vec<NodeName>, Box<VoterRequest>),
}

/// Why the current voter list cannot be changed to the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoterChangeBlocked {
    /// The nodes are configured with different targets. Maps each target to its nodes.
    TargetsDiffer(BTreeMap<VoterSet, Vec<NodeName>>),
    /// These members run a release before 0.3.
    Legacy(VoterSet),
    /// These nodes are needed, and are not ready.
    NotReady(VoterSet),
    /// These voters are unreachable or have lost their state, and the rest do not form a majority.
    NoQuorum(VoterSet),
    /// These nodes reply to polls but not to a proposal, for example because their disk is full.
    NotStored(VoterSet),
    /// A first list needs a majority of all nodes.
    Minority,
}

/// The voter list as a node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterStatus {
    /// The latest list that it knows.
    pub list: Option<VoterList>,
    /// Its `factors.voters`.
    pub target: VoterSet,
    /// Whether the node is certain that it has not accepted a successor to the list.
    pub is_in_force: bool,
    /// Whether a change has just begun or ended, so that a claim without a quorum is worth a retry.
    pub is_changing: bool,
    /// The result of the last poll.
    pub blocked: Option<VoterChangeBlocked>,
}

/// The volatile state of voter reconfiguration.
#[derive(Default)]
pub(crate) struct Reconfiguration {
    record: VoterRecord,
    target: VoterSet,
    started_at: Micros,
    round: Option<VoterRound>,
    /// What this node proposes unless a voter reports another successor.
    proposal: Option<VoterList>,
    /// The next list, and the step after which the transferred codes are complete.
    handover: Option<(VoterList, u64)>,
    /// Members that were last seen with a release before 0.3.
    legacy: BTreeSet<NodeName>,
    blocked: Option<VoterChangeBlocked>,
    /// The ballots of one epoch extend `changing_until` only once, or a change that keeps failing would hide a lost quorum.
    has_seen_ballot: bool,
    changing_until: Micros,
    /// `castor start-alone` was run.
    pub(crate) is_started_alone: bool,
}

struct VoterRound {
    request: VoterRequest,
    sent_at: Micros,
    is_recovery: bool,
}

impl Reconfiguration {
    pub(crate) fn new(started_at: Micros) -> Self {
        Self {
            started_at,
            ..Self::default()
        }
    }
}

impl Engine {
    pub(crate) fn on_voter_input(&mut self, command_id: u64, input: VoterInput) {
        self.config.has_fixed_voters = false;
        self.voters.record = input.record;
        self.voters.target = input.target;
        let names = self
            .voters
            .record
            .list
            .as_ref()
            .map_or(&self.voters.target, |list| &list.names);
        if *names != self.config.voters {
            self.switch_voters(names.clone());
        }
        let action = match input.event {
            VoterEvent::Request(request) => {
                VoterAction::Reply(Box::new(self.on_voter_request(request)))
            }
            VoterEvent::Poll => self.poll_voters(false),
            VoterEvent::Recover => self.poll_voters(true),
            VoterEvent::Replies { replies, legacy } => self
                .on_voter_replies(&replies, legacy)
                .unwrap_or(VoterAction::None),
        };
        // Publish the state before replying, because writers of MFA records must see that this
        // voter has stopped.
        self.update_reachability();
        self.update_notice();
        self.reply(
            command_id,
            Reply::Voters(Box::new((self.voters.record.clone(), action))),
        );
    }

    /// Returns whether this node may vote under its current list, provided that it is on the list.
    pub(crate) fn is_list_in_force(&self) -> bool {
        let record = &self.voters.record;
        let has_list = record
            .list
            .as_ref()
            .is_some_and(|list| record.is_acceptor_of(list));
        self.config.has_fixed_voters || (has_list && record.accepted.is_none())
    }

    pub(crate) fn are_voters_changing(&self) -> bool {
        self.now.mono < self.voters.changing_until
    }

    pub(crate) fn voter_status(&self) -> VoterStatus {
        let fixed = || VoterList {
            names: self.config.voters.clone(),
            ..VoterList::default()
        };
        VoterStatus {
            list: self
                .config
                .has_fixed_voters
                .then(fixed)
                .or_else(|| self.voters.record.list.clone()),
            target: self.voters.target.clone(),
            is_in_force: self.is_list_in_force(),
            is_changing: self.are_voters_changing(),
            blocked: self.voters.blocked.clone(),
        }
    }

    fn poll_voters(&mut self, is_recovery: bool) -> VoterAction {
        let peers = self.reached_peers().map(|peer| &peer.member.node);
        let nodes = peers.chain([&self.config.me.node]).cloned().collect();
        self.start_voter_round(nodes, VoterStep::Poll, is_recovery)
    }

    fn start_voter_round(
        &mut self,
        nodes: Vec<NodeName>,
        step: VoterStep,
        is_recovery: bool,
    ) -> VoterAction {
        let request = VoterRequest {
            list: self.voters.record.list.clone(),
            step,
        };
        self.voters.round = Some(VoterRound {
            request: request.clone(),
            sent_at: self.now.mono,
            is_recovery,
        });
        VoterAction::Send(nodes, Box::new(request))
    }
}
