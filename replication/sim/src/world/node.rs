//! One simulated process: the replication engine with its store.

use std::collections::BTreeMap;
use std::sync::Arc;

use castor_engine::{
    Engine, Event, GossipMember, HostClock, Input, Notice, Now, Output, Reply, Stats, Store,
};
use castor_proto::ids::{Member, NodeName};
use castor_proto::message::PeerMessage;
use castor_proto::version::{self, WireVersion};

use super::Life;

/// A running process.
pub struct Node {
    /// The replication engine.
    pub engine: Engine,
    /// The store that request handlers read.
    pub store: Arc<Store>,
    /// Its counters.
    pub stats: Arc<Stats>,
    /// Name and incarnation.
    pub member: Member,
    /// Events that it has reported.
    pub events: Vec<Event>,
    /// The number of this process start.
    pub life: Life,
    /// When it started.
    pub started: u64,
    /// For each change of its own stream, the highest sequence after it, and when it was made, by its own
    /// clock.
    pub made: Vec<(u64, u64)>,
    /// Time of its latest input, by its own clock.
    pub handled: u64,
    /// The number of its latest question for digests to each peer.
    pub questions: BTreeMap<Member, u64>,
    /// The number of its running round of voter reconfiguration, and the replies so far.
    pub(super) voter_round: Option<(u64, castor_engine::VoterReplies)>,
    /// The newest wire version that it speaks.
    pub wire: WireVersion,
    /// What it tells the others about its time.
    pub(super) clock: Option<HostClock>,
    /// Its latest notice.
    pub(super) notice: Option<Notice>,
    /// The notices that gossip has last brought it.
    pub(super) notices: Vec<(NodeName, Notice)>,
    /// The members that gossip has last told it.
    pub(super) heard: Vec<GossipMember>,
    pub(super) mail: Vec<(Member, PeerMessage)>,
    pub(super) answers: Vec<(u64, Reply)>,
    pub(super) told: usize,
    pub(super) wake: u64,
}

impl Node {
    pub(super) fn new(engine: Engine, store: Arc<Store>, stats: Arc<Stats>, life: Life) -> Self {
        let member = engine.status().me;
        Self {
            engine,
            store,
            stats,
            member,
            events: Vec::new(),
            life,
            started: 0,
            made: Vec::new(),
            handled: 0,
            questions: BTreeMap::new(),
            voter_round: None,
            wire: version::CURRENT,
            clock: None,
            notice: None,
            notices: Vec::new(),
            heard: Vec::new(),
            mail: Vec::new(),
            answers: Vec::new(),
            told: 0,
            wake: u64::MAX,
        }
    }

    pub(super) fn handle(&mut self, clock: Now, input: Input) {
        self.handled = clock.mono;
        self.engine.handle(clock, input);
        while let Some(output) = self.engine.poll() {
            match output {
                Output::Send(to, message) => {
                    if let PeerMessage::RoundRequest { rpc, .. } = message {
                        self.questions.insert(to.clone(), rpc);
                    }
                    self.mail.push((to, message));
                }
                Output::Reply(number, reply) => self.answers.push((number, reply)),
                Output::Event(event) => self.events.push(event),
            }
        }
        let head = self.engine.stream_head();
        if self.made.last().map_or(0, |(seq, _)| *seq) != head {
            self.made.push((head, clock.mono));
        }
    }

    /// When a change of its own stream was made, by its own clock.
    pub fn made_at(&self, seq: u64) -> Option<u64> {
        let at = self.made.partition_point(|(upto, _)| *upto < seq);
        self.made.get(at).map(|(_, mono)| *mono)
    }

    /// Removes and returns the reported events, so that a long run does not collect them.
    pub fn forget_events(&mut self) -> Vec<Event> {
        self.told = 0;
        std::mem::take(&mut self.events)
    }
}
