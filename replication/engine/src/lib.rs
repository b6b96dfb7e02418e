//! The replication engine: the rules of docs/internals/replication.md as a state machine without input and
//! output.
//!
//! Call [`Engine::handle`] with the time and one input, then [`Engine::poll`] until it returns nothing, then
//! wait until [`Engine::next_wake`] or the next input. Time, random numbers and messages are arguments, so
//! the same seed and inputs give the same outputs. Request handlers read [`Store`] directly and never wait
//! for the engine.
//!
//! | folder | implements |
//! |---|---|
//! | [`store`] | the replicated state, a CRDT |
//! | [`stream`] | delta replication |
//! | [`consensus`] | Paxos, for single use |
//! | [`anti_entropy`] | repair with a hash tree |
//! | [`bootstrap`] | state transfer to an empty node |
//! | [`membership`] | failure detection, fencing and draining |
//! | [`clock`] | clock synchronisation |
//! | [`tickets`] | the operations that requests use |
//!
//! A handler of a message, a command or a timer is called `on_…`. The crate is internal to Castor and has no stable API.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod anti_entropy;
mod bootstrap;
mod clock;
mod config;
mod consensus;
mod input;
mod membership;
mod ops;
mod output;
#[cfg(all(test, feature = "shuttle"))]
mod races;
mod random;
mod stats;
mod status;
mod store;
mod stream;
mod tickets;
mod timers;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use castor_proto::ids::{Member, NodeName, TicketTime};
use castor_proto::message::{Lane, PeerMessage, Phase};
use castor_proto::rounds::{Digested, Position};

pub use bootstrap::start_alone::StartBlocked;
pub use clock::dates::{Dating, HostClock};
pub use config::{BYTES_MAX, Config, MS, Micros, Tuning};
pub use consensus::codes::Deciders;
pub use consensus::single_use::{Code, Once, Value};
pub use consensus::vote_recovery::VoteReport;
pub use consensus::voters::{
    ChangeBlocked, VoterAction, VoterEvent, VoterInput, VoterReplies, VoterStatus,
};
pub use input::{Command, GossipMember, Input, NewReusable, NewSingleUse, Now, TicketKeys};
pub use membership::reachability::{Connectivity, Notice, Quorum, Reachability, Seeds};
pub use membership::standing::{NodeState, Standing};
pub use membership::upgrade::Upgrade;
pub use membership::violations::Violation;
pub use output::{
    BootstrapStatus, ClaimOutcome, Created, Denied, Destroyed, Event, Issued, Output, PeerStatus,
    Refreshed, Removal, Reply, Status,
};
pub use stats::Stats;
pub use store::failures::{Failures, Tally, WALK_EVERY};
pub use store::map::{Gauges, Liveness, Store, Ticket};

use anti_entropy::compare::CompareOp;
use anti_entropy::losses::Losses;
use anti_entropy::rounds::Rounds;
use bootstrap::donor::Donor;
use bootstrap::fetch::Bootstrap;
use bootstrap::fetch::PartOp;
use clock::dates::Dates;
use clock::ticket_time::Clock;
use consensus::proposer::ClaimOp;
use consensus::single_use::SingleUseTickets;
use consensus::vote_recovery::VoteMemory;
use consensus::voters::Reconfiguration;
use membership::drain::Drain;
use membership::peers::Peers;
use store::failures::FailureGossip;
use store::indexed::IndexedStore;
use stream::awaiting_acks::AckOp;
use stream::log::Stream;
use stream::piggyback::Piggyback;
use tickets::find::FindOp;
use tickets::issue::IssueOp;
use tickets::login::Logins;
use tickets::logout_delivery::LogoutOwners;
use timers::Timer;

/// If there was no input for this long, the whole process was stopped: a running driver gives one at least
/// every quarter of a second.
pub const PAUSE: Micros = 1_500 * MS;

/// One node's replication.
pub struct Engine {
    config: Config,
    now: Now,
    clock: Clock,
    dates: Dates,
    /// When this process took the ticket time.
    began: TicketTime,
    store: Arc<Store>,
    indexed: IndexedStore,
    stats: Arc<Stats>,
    random: random::Random,
    keys: TicketKeys,
    sequence: u64,
    phase: Phase,
    /// Whether this incarnation must exit (rule 1).
    fenced: bool,
    peers: Peers,
    seeds: Seeds,
    /// When a slow DNS look-up of the seeds ended; 0 if there was none.
    resolved_at: Micros,
    /// The notices of the peers that gossip believes alive.
    notices: BTreeMap<NodeName, Notice>,
    notice: Option<Notice>,
    reachability: Reachability,
    votes: VoteMemory,
    voters: Reconfiguration,
    stream: Stream,
    single_use: SingleUseTickets,
    numbers: ops::Numbers,
    issues: ops::Ops<IssueOp>,
    claims: ops::Ops<Box<ClaimOp>>,
    acks: ops::Ops<AckOp>,
    finds: ops::Ops<FindOp>,
    compares: ops::Ops<CompareOp>,
    parts: ops::Ops<PartOp>,
    logins: Logins,
    timers: timers::Timers,
    /// When the latest [`Timer::Pace`] is due.
    paced_until: Micros,
    /// What peers are told with the next message, or after a while.
    piggyback: Piggyback,
    bootstrap: Bootstrap,
    donor: Donor,
    drain: Drain,
    logout_owners: LogoutOwners,
    losses: Losses,
    rounds: Rounds,
    failure_gossip: FailureGossip,
    /// Since when nothing has happened that explains a difference.
    quiet_since: Micros,
    /// The stamp of the latest heartbeat.
    pinged_at: Micros,
    /// The earliest time for the next comparison with a neighbour of a node that cannot be reached.
    next_detour: Micros,
    outputs: VecDeque<Output>,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Engine({:?}, {:?})", self.config.me, self.phase)
    }
}

/// The store may live longer than the engine, so the service and proxy tickets must not stay in its counts.
impl Drop for Engine {
    fn drop(&mut self) {
        for (kind, bytes) in self.single_use.bodies() {
            self.store.gauges().add(kind, -1, -bytes);
        }
    }
}

impl Engine {
    /// The engine of a node that has just started and knows only what is in the store.
    ///
    /// `seed` must be new for every process start. `silent_seeds` is the number of configured seeds that have
    /// not answered yet.
    pub fn new(
        config: Config,
        keys: TicketKeys,
        store: Arc<Store>,
        stats: Arc<Stats>,
        seed: &[u8; 32],
        silent_seeds: usize,
        now: Now,
    ) -> Self {
        let mut random = random::Random::new(seed);

        let clock = Clock::new(now, config.tolerance_ms, store.clock_base());
        store.set_clock_base(clock.base());
        let host = now.wall as i64 - clock.ticket_time(now) as i64;
        let tolerance_ms = config.tolerance_ms;
        let numbers = ops::Numbers::new(random.u64() >> 1);
        let mut engine = Self {
            stream: Stream::new(config.ring_max),
            bootstrap: Bootstrap::new(now.mono, config.hold),
            donor: Donor::default(),
            indexed: IndexedStore::new(Arc::clone(&store), &config, clock.ticket_time(now)),
            votes: VoteMemory::new(config.step_ms),
            voters: Reconfiguration::new(now.mono),
            config,
            now,
            dates: Dates::new(tolerance_ms, host),
            began: 0,
            clock,
            store,
            stats,
            random,
            keys,
            sequence: 0,
            phase: Phase::Empty,
            fenced: false,
            peers: Peers::default(),
            seeds: Seeds::uncalled(silent_seeds),
            resolved_at: 0,
            notices: BTreeMap::new(),
            notice: None,
            reachability: Reachability::default(),
            single_use: SingleUseTickets::new(tolerance_ms),
            numbers,
            issues: ops::Ops::default(),
            claims: ops::Ops::default(),
            acks: ops::Ops::default(),
            finds: ops::Ops::default(),
            compares: ops::Ops::default(),
            parts: ops::Ops::default(),
            logins: Logins::default(),
            timers: timers::Timers::starting(now.mono),
            paced_until: 0,
            piggyback: Piggyback::default(),
            drain: Drain::default(),
            logout_owners: LogoutOwners::default(),
            losses: Losses::default(),
            rounds: Rounds::default(),
            failure_gossip: FailureGossip::default(),
            quiet_since: now.mono,
            pinged_at: 0,
            next_detour: 0,
            outputs: VecDeque::new(),
        };
        engine.take_over_store();
        engine
    }

    /// An earlier incarnation in this process may have left tickets, and the state of the upgrade.
    fn take_over_store(&mut self) {
        self.indexed.rebuild();
        let upgrade = self.store.upgrade();
        if upgrade != Upgrade::None {
            self.event(Event::Upgrade(upgrade));
        }
    }

    /// Processes one input.
    pub fn handle(&mut self, now: Now, input: Input) {
        let silence = now.mono.saturating_sub(self.now.mono);
        self.now = now;
        if silence >= PAUSE {
            stats::count(&self.stats.pauses);
            self.event(Event::Paused { silence });
            self.bootstrap_after_pause();
        }
        match input {
            Input::Command(number, command) => self.on_command(number, command),
            Input::Message(from, message) => self.on_message(&from, message),
            Input::LinkUp(member) => self.on_link_up(&member),
            Input::Violation(member, reason) => self.fence(&member, Violation::Envelope(reason)),
            Input::Speaks(member, wire) => self.on_wire_version(&member, wire),
            Input::LinkDown(member) => self.on_link_down(&member),
            Input::Gossip(members) => self.on_gossip(&members),
            Input::Removed(member) => self.on_removed(member),
            Input::Seeds(seeds) => self.on_seeds(seeds),
            Input::Notices(notices) => self.on_notices(notices),
            Input::Keys(keys) => self.keys = keys,
            Input::Tuning(tuning) => self.config.tune(tuning),
            Input::Tick => {}
        }
        while let Some(timer) = self.timers.due(now.mono) {
            self.on_timer(timer);
        }
    }

    /// The next output, if any. Messages that gather for peers come when there is nothing else.
    pub fn poll(&mut self) -> Option<Output> {
        if self.outputs.is_empty() {
            self.pump();
        }
        self.poll_early()
    }

    /// The next output, if any, while more inputs follow at once. Messages for peers go on gathering.
    pub fn poll_early(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When to call [`Engine::handle`] with [`Input::Tick`] if there is no other input.
    pub fn next_wake(&self) -> Option<Micros> {
        self.timers.next()
    }

    /// How many service and proxy tickets are being issued and consumed here. 0 while a session or a logout
    /// waits for acknowledgements, which must not be delayed, and while this node leaves.
    pub fn tickets_under_way(&self) -> usize {
        if self.stream.is_awaited(0) || self.is_draining() {
            return 0;
        }
        self.issues.len() + self.claims.len()
    }

    /// Number of operations under way.
    fn operations(&self) -> usize {
        let asked = self.acks.len() + self.finds.len();
        self.issues.len() + self.claims.len() + asked + self.compares.len() + self.parts.len()
    }

    /// Monotonic time of the latest input.
    pub fn last_input_at(&self) -> Micros {
        self.now.mono
    }

    /// Whether this node can finish requests that began on another one: it is ready as in
    /// [`Engine::is_ready`], or draining.
    pub fn is_serving(&self) -> bool {
        self.in_service() && self.clock.is_synchronised()
    }

    /// The phase of this node.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether this node takes requests: it is bootstrapped, not draining, and knows the ticket time.
    pub fn is_ready(&self) -> bool {
        self.phase == Phase::Ready && !self.fenced && self.clock.is_synchronised()
    }

    fn on_command(&mut self, number: u64, command: Command) {
        let crowded = self.operations() >= self.config.ops_max;
        if command.takes_operation() && crowded {
            stats::count(&self.stats.busy);
            return self.reply(number, Reply::Busy);
        }
        match command {
            Command::Create(new) => {
                self.create(number, *new);
            }
            Command::SignIn(new) => self.log_in(number, *new),
            Command::Issue(new) => self.issue(number, *new),
            Command::Claim {
                key,
                hints,
                unresolved_hint,
                claim,
            } => {
                self.claim(number, key, hints, unresolved_hint, claim);
            }
            Command::UseOnce {
                once,
                deciders,
                claim,
            } => self.use_once(number, once, &deciders, claim),
            Command::ReportVotes(to) => self.report_votes(number, &to),
            Command::RecoverVotes(from, report) => {
                self.on_vote_report(from, *report);
                self.reply(number, Reply::Done);
            }
            Command::Voters(input) => self.on_voter_input(number, *input),
            Command::StartAlone => self.allow_start_alone(number),
            Command::Refresh { key, shown } => self.refresh(number, key, shown),
            Command::Recall(key) => {
                let body = self.claim_body(&key);
                self.reply(number, Reply::Recalled(body));
            }
            Command::Destroy {
                key,
                kind,
                hard_expiry,
                reason,
            } => {
                self.destroy(number, key, kind, hard_expiry, reason);
            }
            Command::Find { key, everyone } => self.find(number, key, everyone),
            Command::LogoutsSent { key, services } => {
                self.record_logouts_sent(number, key, services)
            }
            Command::Adopt { key, services } => self.adopt(number, key, services),
            Command::Touch(key) => self.touch(number, key),
            Command::Failed(keys) => {
                self.record_failure(&keys);
                self.reply(number, Reply::Done);
            }
            Command::Forgive(keys) => {
                self.forgive(&keys);
                self.reply(number, Reply::Done);
            }
            Command::Drain => self.start_drain(number),
            Command::Resume => self.resume(number),
            Command::Remove(node) => {
                let removal = self.remove_member(&node);
                self.reply(number, Reply::Removal(removal));
            }
            Command::FinishUpgrade => self.finish_upgrade(number),
            Command::Restore { entries, done } => self.restore(number, &entries, done),
            Command::Status => {
                let status = Box::new(self.status());
                self.reply(number, Reply::Status(status));
            }
        }
    }

    fn on_message(&mut self, from: &Member, message: PeerMessage) {
        if *from == self.config.me || self.fenced {
            return;
        }
        // The last messages of an earlier incarnation may arrive after the new one is known.
        let current = self.peers.get(&from.node);
        if current.is_some_and(|peer| peer.member != *from && peer.is_present()) {
            return self.report_violation(from, Violation::Stale);
        }
        let fresh = self.fresh_peer();
        let mono = self.now.mono;
        let peer = self.peers.admit(from, fresh);
        if peer.fenced {
            return;
        }
        peer.heard_at = mono;
        peer.suspect = false;
        self.dispatch(from, message);
    }

    fn dispatch(&mut self, from: &Member, message: PeerMessage) {
        match message {
            PeerMessage::Ping { sent, phase } => self.on_ping(from, sent, phase),
            PeerMessage::Pong { sent, wall, phase } => self.on_pong(from, sent, wall, phase),
            PeerMessage::Subscribe { nonce, have } => self.on_subscribe(from, nonce, have),
            PeerMessage::StreamStart { nonce, next, head } => {
                self.on_stream_start(from, nonce, next, head);
            }
            PeerMessage::Deltas {
                first,
                head,
                entries,
            } => self.on_deltas(from, first, head, &entries),
            PeerMessage::DeltasAck { applied, services } => {
                self.on_deltas_ack(from, applied, services)
            }
            PeerMessage::Store { rpc, body } => self.on_store(from, rpc, &body),
            PeerMessage::Stored { rpc, refused } => self.on_stored(from, rpc, refused),
            PeerMessage::Ask {
                rpc,
                key,
                body,
                ask,
            } => self.on_ask(from, rpc, key, body, &ask),
            PeerMessage::Answer { rpc, vote } => self.on_vote(from, rpc, vote),
            PeerMessage::Decided {
                key,
                kind,
                hard_expiry,
                claim,
            } => {
                let ticket_time = self.ticket_time();
                self.record_decision(key, kind, hard_expiry, claim, ticket_time);
            }
            PeerMessage::Find { rpc, key } => self.on_find(from, rpc, &key),
            PeerMessage::Found { rpc, entry } => self.on_found(from, rpc, entry),
            PeerMessage::ShardRequest {
                rpc,
                shard,
                after,
                vector,
            } => {
                self.on_shard_request(from, rpc, shard, after, &vector);
            }
            PeerMessage::ShardPart { rpc, entries, more } => {
                self.on_shard_part(from, rpc, entries, more);
            }
            PeerMessage::CompareRequest { rpc, mine } => self.on_compare_request(from, rpc, mine),
            // This node no longer sends the question.
            PeerMessage::CompareReply { .. } => {}
            PeerMessage::EntriesRequest { rpc, keys } => self.on_entries_request(from, rpc, &keys),
            PeerMessage::Entries {
                rpc,
                entries,
                covered,
            } => self.on_entries(from, rpc, &entries, covered),
            PeerMessage::EntriesTaken { rpc } => self.on_entries_taken(from, rpc),
            PeerMessage::Fenced => self.on_accusation(from, Violation::Accuses),
            PeerMessage::RoundRequest { rpc, asked } => self.on_round_request(from, rpc, &asked),
            PeerMessage::RoundReply {
                rpc,
                position,
                digests,
            } => self.on_round_reply(from, rpc, position, digests),
            PeerMessage::Failures { counters } => self.on_failures(&counters),
        }
    }

    /// Inquiries, comparisons and digest rounds ask with the same message.
    fn on_round_reply(&mut self, from: &Member, rpc: u64, position: Position, digests: Digested) {
        if !self.on_inquiry_reply(from, rpc, &position)
            && let Some(digests) = self.on_compare_reply(from, rpc, digests)
        {
            self.on_look_reply(from, rpc, position, digests);
        }
    }

    fn on_timer(&mut self, timer: Timer) {
        match timer {
            Timer::Issue(number, attempt) => self.on_issue_timeout(number, attempt),
            Timer::Claim(number, step) => self.on_claim_timeout(number, step),
            Timer::Acks(number) => self.on_ack_timeout(number),
            Timer::Find(number) => self.on_find_timeout(number),
            Timer::Compare(number) => self.on_compare_timeout(number),
            Timer::CompareOn(number) => self.resume_comparison(number),
            Timer::Inquire => self.inquire(),
            Timer::InquireAgain => self.inquire_again(),
            Timer::Inquiry(number) => self.on_inquiry_timeout(number),
            Timer::Part(number) => self.on_part_timeout(number),
            Timer::Housekeeping => self.housekeeping(),
            Timer::Round => self.start_round(),
            Timer::RoundOn => self.resume_round(),
            Timer::Expiry => self.expire(),
            Timer::Resend(node, seq) => self.resend(&node, seq),
            // What is due is sent when the outputs are read.
            Timer::Pace => {}
            Timer::Bootstrap => self.on_bootstrap_timer(),
            Timer::Drain => self.drain_step(),
        }
    }

    fn housekeeping(&mut self) {
        self.ping_due();
        self.outputs.extend(self.piggyback.drain());
        self.watch_clock();
        self.repair_around_a_cut();
        self.watch_losses();
        self.watch_quiet();
        self.watch_failures();
        self.watch_reachability();
        self.watch_notice();
        self.expire_marks();
        let again = self.now.mono + self.config.ping_interval;
        self.timers.set(again, Timer::Housekeeping);
    }

    fn expire(&mut self) {
        self.forget_expired();
        let pause = if self.expiry_is_due() {
            MS
        } else {
            self.config.ping_interval
        };
        self.timers.set(self.now.mono + pause, Timer::Expiry);
    }

    /// Ticket time (rule 10).
    fn ticket_time(&self) -> TicketTime {
        self.clock.ticket_time(self.now)
    }

    fn reply(&mut self, number: u64, reply: Reply) {
        if let Some(reply) = self.logins.with(number, reply) {
            self.outputs.push_back(Output::Reply(number, reply));
        }
    }

    fn event(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
    }

    fn send(&mut self, to: &Member, message: PeerMessage) {
        let takes_along = message.lane() == Lane::Fast;
        self.outputs.push_back(Output::Send(to.clone(), message));
        if takes_along {
            let facts = self.piggyback.of(to);
            let facts = facts.map(|fact| Output::Send(to.clone(), fact));
            self.outputs.extend(facts);
        }
    }

    fn set_phase(&mut self, phase: Phase) {
        if self.phase != phase {
            self.phase = phase;
            self.event(Event::Phase(phase));
            self.ping_all();
        }
    }
}
