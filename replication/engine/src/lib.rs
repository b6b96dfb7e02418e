//! The replication engine: the rules of docs/internals/replication.md as a state machine without input and
//! output.
//!
//! Call [`Engine::handle`] with the time and one input, then [`Engine::poll`] until it returns nothing, then
//! wait until [`Engine::next_wake`] or the next input. Time, random numbers and messages are arguments, so
//! the same seed and inputs give the same outputs. Request handlers read [`Store`] directly and never wait
//! for the engine.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod acked;
mod acks;
mod answer;
mod apply;
mod claim;
mod clock;
mod codes;
mod compare;
mod compare_v2;
mod config;
mod create;
mod dates;
mod descent;
mod digests;
mod donate;
mod drain;
mod duties;
mod expiry;
mod facts;
mod failures;
mod fill;
mod find;
mod input;
mod issue;
mod keymap;
mod links;
mod lists;
mod logout;
mod losses;
mod ops;
mod output;
mod packed_id;
mod peers;
mod people;
mod quiet;
#[cfg(all(test, feature = "shuttle"))]
mod races;
mod random;
mod reachability;
mod recent;
mod record;
mod refresh;
mod restore;
mod rounds;
mod sign_in;
mod singles;
mod standing;
mod start_alone;
mod stats;
mod status;
mod store;
mod stream;
mod sync;
mod timers;
mod upgrade;
mod urls;
mod view;
mod violations;
mod vote_recovery;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use castor_proto::ids::{Member, NodeName, WallMs};
use castor_proto::message::{Lane, PeerMessage, Phase};
use castor_proto::rounds::{Digested, Position};

pub use codes::Deciders;
pub use config::{BYTES_MAX, Config, MS, Micros, Tuning};
pub use dates::{Dating, HostClock};
pub use failures::{Failures, Tally, WALK_EVERY};
pub use input::{Command, GossipMember, Input, NewReusable, NewSingleUse, Now, TicketKeys};
pub use output::{
    BootstrapStatus, ClaimOutcome, Created, Denied, Destroyed, Event, Issued, Output, PeerStatus,
    Refreshed, Removal, Reply, Status,
};
pub use reachability::{Connectivity, Notice, Quorum, Reachability, Seeds};
pub use singles::{Code, Once, Value};
pub use standing::{Stand, Standing};
pub use start_alone::StartBlocked;
pub use stats::Stats;
pub use store::{Gauges, Liveness, Store, Ticket};
pub use upgrade::Upgrade;
pub use violations::Violation;
pub use vote_recovery::VoteReport;

use timers::Timer;

/// If there was no input for this long, the whole process was stopped: a running driver gives one at least
/// every quarter of a second.
pub const PAUSE: Micros = 1_500 * MS;

/// One node's replication.
pub struct Engine {
    config: Config,
    now: Now,
    clock: clock::Clock,
    dates: dates::Dates,
    /// When this process took the ticket time.
    began: WallMs,
    store: Arc<Store>,
    stats: Arc<Stats>,
    random: random::Random,
    keys: TicketKeys,
    sequence: u64,
    phase: Phase,
    /// Whether this incarnation must exit (rule 1).
    fenced: bool,
    peers: peers::Peers,
    seeds: Seeds,
    /// When a slow DNS look-up of the seeds ended; 0 if there was none.
    resolved_at: Micros,
    /// The notices of the peers that gossip believes alive.
    notices: BTreeMap<NodeName, Notice>,
    notice: Option<Notice>,
    reachability: Reachability,
    votes: vote_recovery::VoteMemory,
    stream: stream::Stream,
    singles: singles::Singles,
    digests: digests::Digests,
    recent: recent::Recent,
    entry_expiry: expiry::ExpiryIndex,
    single_expiry: expiry::ExpiryIndex,
    numbers: ops::Numbers,
    issues: ops::Ops<issue::IssueOp>,
    claims: ops::Ops<Box<claim::ClaimOp>>,
    acks: ops::Ops<acked::AckOp>,
    finds: ops::Ops<find::FindOp>,
    compares: ops::Ops<compare::CompareOp>,
    parts: ops::Ops<fill::PartOp>,
    sign_ins: sign_in::SignIns,
    timers: timers::Timers,
    /// When the latest [`Timer::Pace`] is due.
    paced_until: Micros,
    /// What peers are told with the next message, or after a while.
    facts: facts::Facts,
    fill: fill::Fill,
    drain: drain::Drain,
    duties: duties::Duties,
    losses: losses::Losses,
    rounds: rounds::Rounds,
    walks: failures::Walks,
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
        for (kind, bytes) in self.singles.bodies() {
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
        mut config: Config,
        keys: TicketKeys,
        store: Arc<Store>,
        stats: Arc<Stats>,
        seed: &[u8; 32],
        silent_seeds: usize,
        now: Now,
    ) -> Self {
        let mut random = random::Random::new(seed);
        config.voters.sort();
        config.voters.dedup();
        let clock = clock::Clock::new(now, config.tolerance_ms, store.clock_base());
        store.set_clock_base(clock.base());
        let host = now.wall as i64 - clock.own(now) as i64;
        let tolerance_ms = config.tolerance_ms;
        let digests = digests::Digests::new(clock.own(now));
        let numbers = ops::Numbers::new(random.u64() >> 1);
        let mut engine = Self {
            stream: stream::Stream::new(config.ring_max),
            fill: fill::Fill::new(now.mono, config.hold),
            config,
            now,
            dates: dates::Dates::new(tolerance_ms, host),
            began: 0,
            clock,
            store,
            stats,
            random,
            keys,
            sequence: 0,
            phase: Phase::Empty,
            fenced: false,
            peers: peers::Peers::default(),
            seeds: Seeds::uncalled(silent_seeds),
            resolved_at: 0,
            notices: BTreeMap::new(),
            notice: None,
            reachability: Reachability::default(),
            votes: vote_recovery::VoteMemory::default(),
            singles: singles::Singles::default(),
            digests,
            recent: recent::Recent::default(),
            entry_expiry: expiry::ExpiryIndex::default(),
            single_expiry: expiry::ExpiryIndex::default(),
            numbers,
            issues: ops::Ops::default(),
            claims: ops::Ops::default(),
            acks: ops::Ops::default(),
            finds: ops::Ops::default(),
            compares: ops::Ops::default(),
            parts: ops::Ops::default(),
            sign_ins: sign_in::SignIns::default(),
            timers: timers::Timers::starting(now.mono),
            paced_until: 0,
            facts: facts::Facts::default(),
            drain: drain::Drain::default(),
            duties: duties::Duties::default(),
            losses: losses::Losses::default(),
            rounds: rounds::Rounds::default(),
            walks: failures::Walks::default(),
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
        self.index_held();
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
            self.fill_after_pause();
        }
        match input {
            Input::Command(number, command) => self.command(number, command),
            Input::Message(from, message) => self.message(&from, message),
            Input::LinkUp(member) => self.link_up(&member),
            Input::Violation(member, reason) => self.fence(&member, Violation::Envelope(reason)),
            Input::Speaks(member, wire) => self.link_speaks(&member, wire),
            Input::LinkDown(member) => self.link_down(&member),
            Input::Gossip(members) => self.gossip(&members),
            Input::Removed(member) => self.removed_elsewhere(member),
            Input::Seeds(seeds) => self.on_seeds(seeds),
            Input::Notices(notices) => self.on_notices(notices),
            Input::Keys(keys) => self.keys = keys,
            Input::Tuning(tuning) => self.tune(tuning),
            Input::Tick => {}
        }
        while let Some(timer) = self.timers.due(now.mono) {
            self.fire(timer);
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
    pub fn turned(&self) -> Micros {
        self.now.mono
    }

    /// Whether this node can finish requests that began on another one: it is ready as in
    /// [`Engine::is_ready`], or draining.
    pub fn is_serving(&self) -> bool {
        self.in_service() && self.clock.is_sound()
    }

    /// The phase of this node.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether this node takes requests: it is filled, not draining, and knows the ticket time.
    pub fn is_ready(&self) -> bool {
        self.phase == Phase::Ready && !self.fenced && self.clock.is_sound()
    }

    fn command(&mut self, number: u64, command: Command) {
        let crowded = self.operations() >= self.config.ops_max;
        if command.takes_operation() && crowded {
            stats::count(&self.stats.busy);
            return self.reply(number, Reply::Busy);
        }
        match command {
            Command::Create(new) => {
                self.create(number, *new);
            }
            Command::SignIn(new) => self.sign_in(number, *new),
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
            Command::Told { key, services } => self.mark_told(number, key, services),
            Command::Adopt { key, services } => self.adopt(number, key, services),
            Command::Touch(key) => self.touch(number, key),
            Command::Failed(keys) => {
                self.failed(&keys);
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

    fn message(&mut self, from: &Member, message: PeerMessage) {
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
            PeerMessage::Ping { sent, phase } => self.pinged(from, sent, phase),
            PeerMessage::Pong { sent, wall, phase } => self.ponged(from, sent, wall, phase),
            PeerMessage::Subscribe { nonce, have } => self.subscribed(from, nonce, have),
            PeerMessage::StreamStart { nonce, next, head } => {
                self.stream_started(from, nonce, next, head);
            }
            PeerMessage::Deltas {
                first,
                head,
                entries,
            } => self.deltas(from, first, head, &entries),
            PeerMessage::DeltasAck { applied, services } => self.acked(from, applied, services),
            PeerMessage::Store { rpc, body } => self.asked_to_store(from, rpc, &body),
            PeerMessage::Stored { rpc, refused } => self.stored(from, rpc, refused),
            PeerMessage::Ask {
                rpc,
                key,
                body,
                ask,
            } => self.asked(from, rpc, key, body, &ask),
            PeerMessage::Answer { rpc, vote } => self.answered(from, rpc, vote),
            PeerMessage::Decided {
                key,
                kind,
                hard_expiry,
                claim,
            } => {
                let own = self.own();
                self.learn_decided(key, kind, hard_expiry, claim, own);
            }
            PeerMessage::Find { rpc, key } => self.asked_to_find(from, rpc, &key),
            PeerMessage::Found { rpc, entry } => self.found(from, rpc, entry),
            PeerMessage::ShardRequest {
                rpc,
                shard,
                after,
                vector,
            } => {
                self.asked_for_shard(from, rpc, shard, after, &vector);
            }
            PeerMessage::ShardPart { rpc, entries, more } => {
                self.shard_part(from, rpc, entries, more);
            }
            PeerMessage::CompareRequest { rpc, mine } => self.asked_to_compare(from, rpc, mine),
            // This node no longer sends the question.
            PeerMessage::CompareReply { .. } => {}
            PeerMessage::EntriesRequest { rpc, keys } => self.asked_for_entries(from, rpc, &keys),
            PeerMessage::Entries {
                rpc,
                entries,
                covered,
            } => self.entries(from, rpc, &entries, covered),
            PeerMessage::EntriesTaken { rpc } => self.entries_taken(from, rpc),
            PeerMessage::Fenced => self.accused(from, Violation::Accuses),
            PeerMessage::RoundRequest { rpc, asked } => self.asked_for_round(from, rpc, &asked),
            PeerMessage::RoundReply {
                rpc,
                position,
                digests,
            } => self.round_reply(from, rpc, position, digests),
            PeerMessage::Failures { counters } => self.learn_failures(&counters),
        }
    }

    /// Inquiries, comparisons and digest rounds ask with the same message.
    fn round_reply(&mut self, from: &Member, rpc: u64, position: Position, digests: Digested) {
        if !self.inquired(from, rpc, &position)
            && let Some(digests) = self.compared(from, rpc, digests)
        {
            self.told_in_round(from, rpc, position, digests);
        }
    }

    fn fire(&mut self, timer: Timer) {
        match timer {
            Timer::Issue(number, attempt) => self.issue_timeout(number, attempt),
            Timer::Claim(number, step) => self.claim_timeout(number, step),
            Timer::Acks(number) => self.ack_timeout(number),
            Timer::Find(number) => self.find_timeout(number),
            Timer::Compare(number) => self.compare_timeout(number),
            Timer::CompareOn(number) => self.compare_on(number),
            Timer::Inquire => self.inquire(),
            Timer::InquireAgain => self.inquire_again(),
            Timer::Inquiry(number) => self.inquiry_timeout(number),
            Timer::Part(number) => self.part_timeout(number),
            Timer::Housekeeping => self.housekeeping(),
            Timer::Round => self.round(),
            Timer::RoundOn => self.round_on(),
            Timer::Expiry => self.expire(),
            Timer::Resend(node, seq) => self.resend(&node, seq),
            // What is due is sent when the outputs are read.
            Timer::Pace => {}
            Timer::Bootstrap => self.fill_step(),
            Timer::Drain => self.drain_step(),
        }
    }

    fn housekeeping(&mut self) {
        self.ping_due();
        self.tell_all();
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
    fn own(&self) -> WallMs {
        self.clock.own(self.now)
    }

    fn reply(&mut self, number: u64, reply: Reply) {
        if let Some(reply) = self.sign_ins.with(number, reply) {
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
            let facts = self.facts.of(to);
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
