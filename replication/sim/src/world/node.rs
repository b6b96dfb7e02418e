//! One simulated process: the replication engine with its store.

use std::collections::BTreeMap;
use std::sync::Arc;

use castor_engine::{
    Engine, EngineEvent, GossipMember, HostClock, Input, JournalRequest, NodeNotice, Now, Output,
    Reply, Stats, TicketStore,
};
use castor_proto::ids::{Member, NodeName};
use castor_proto::message::PeerMessage;
use castor_proto::version::{self, WireVersion};

use super::ProcessId;

/// A running process.
pub struct SimNode {
    /// The replication engine.
    pub engine: Engine,
    /// The store that request handlers read.
    pub store: Arc<TicketStore>,
    /// Its counters.
    pub stats: Arc<Stats>,
    /// Name and incarnation.
    pub member: Member,
    /// Events that it has reported.
    pub events: Vec<EngineEvent>,
    /// Identifies this process. It changes at each restart.
    pub process: ProcessId,
    /// When it started.
    pub started_at: u64,
    /// Each head that its stream has had, with the monotonic time at which it was reached.
    pub head_history: Vec<(u64, u64)>,
    /// Time of its latest input, by its own clock.
    pub last_input_at: u64,
    /// The id of its latest digest request to each peer.
    pub last_digest_rpc: BTreeMap<Member, u64>,
    /// The number of its running round of voter reconfiguration, and the replies so far.
    pub(super) voter_round: Option<(u64, castor_engine::VoterReplies)>,
    /// The newest wire version that it speaks.
    pub wire: WireVersion,
    /// Whether it keeps a journal.
    pub has_journal: bool,
    /// Whether this engine or an earlier one in the process has finished a bootstrap.
    pub(super) has_served: bool,
    pub(super) io: Vec<JournalRequest>,
    /// Its published clock state.
    pub(super) clock: Option<HostClock>,
    /// Its latest notice.
    pub(super) notice: Option<NodeNotice>,
    /// The notices that gossip last delivered to it.
    pub(super) notices: Vec<(NodeName, NodeNotice)>,
    /// The member list that gossip last delivered to it.
    pub(super) members: Vec<GossipMember>,
    pub(super) outbox: Vec<(Member, PeerMessage)>,
    pub(super) replies: Vec<(u64, Reply)>,
    pub(super) processed_events: usize,
    pub(super) wake_at: u64,
}

impl SimNode {
    pub(super) fn new(
        engine: Engine,
        store: Arc<TicketStore>,
        stats: Arc<Stats>,
        process: ProcessId,
    ) -> Self {
        let member = engine.status().me;
        Self {
            has_journal: engine.journal_status().is_some(),
            has_served: false,
            io: Vec::new(),
            engine,
            store,
            stats,
            member,
            events: Vec::new(),
            process,
            started_at: 0,
            head_history: Vec::new(),
            last_input_at: 0,
            last_digest_rpc: BTreeMap::new(),
            voter_round: None,
            wire: version::CURRENT,
            clock: None,
            notice: None,
            notices: Vec::new(),
            members: Vec::new(),
            outbox: Vec::new(),
            replies: Vec::new(),
            processed_events: 0,
            wake_at: u64::MAX,
        }
    }

    pub(super) fn handle(&mut self, clock: Now, input: Input) {
        self.last_input_at = clock.mono;
        self.engine.handle(clock, input);
        while let Some(output) = self.engine.poll() {
            match output {
                Output::Send(to, message) => {
                    if let PeerMessage::RoundRequest { rpc, .. } = message {
                        self.last_digest_rpc.insert(to.clone(), rpc);
                    }
                    self.outbox.push((to, message));
                }
                Output::Reply(id, reply) => self.replies.push((id, reply)),
                Output::Event(event) => self.events.push(event),
                Output::Journal(request) => self.io.push(*request),
            }
        }
        let head = self.engine.stream_head();
        if self.head_history.last().map_or(0, |(seq, _)| *seq) != head {
            self.head_history.push((head, clock.mono));
        }
    }

    /// When a change of its own stream was made, by its own clock.
    pub fn delta_created_at(&self, seq: u64) -> Option<u64> {
        let index = self.head_history.partition_point(|(upto, _)| *upto < seq);
        self.head_history.get(index).map(|(_, mono)| *mono)
    }

    /// Removes and returns the reported events, so that they do not accumulate in a long run.
    pub fn take_events(&mut self) -> Vec<EngineEvent> {
        self.processed_events = 0;
        std::mem::take(&mut self.events)
    }
}
