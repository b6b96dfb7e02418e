//! The event loop: feeds inputs to the engine and dispatches its outputs, in a fixed order and with
//! bounded work per turn.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use castor_proto::delta::Entry;
use castor_proto::ids::Member;
use castor_proto::message::PeerMessage;
use castor_proto::seal::keyring::KeyRing;
use tokio::sync::{mpsc, oneshot};

use super::handle::{EngineRequest, Job};
use super::inbox::{EngineInbox, ticket_keys};
use super::journal::JournalClient;
use super::node_tags::NodeTagCache;
use super::transport::{NetEvent, Transport};
use super::{log, notices};
use crate::engine::{
    Command, Engine, EngineEvent, HostClock, Input, LateRestoreStatus, Micros, Output,
    PAUSE_THRESHOLD, Reply, ServingState,
};

/// Keeps a flood of one kind of input from starving the others.
const MAX_INPUTS_PER_TURN: usize = 256;

/// Flushing after this many entries sends the next shard requests early, so a donor prepares
/// entries while this node applies earlier ones.
const MAX_ENTRIES_PER_TURN: usize = 1_024;

/// How long a turn keeps accepting new inputs before it flushes, in microseconds.
const COALESCE_WINDOW: u64 = 200;

/// The minimum interval between flushes under load, in microseconds. The runtime's timers have
/// millisecond resolution, so the actual pause is 1 to 2 ms.
const MIN_SEND_INTERVAL: u64 = 1_000;

/// Pacing starts at this many tickets in flight. Fewer gain nothing from batching.
const PACING_THRESHOLD: usize = 4;

/// Longest sleep in microseconds, so that a stopped clock source cannot stall the loop forever.
const MAX_SLEEP: Micros = 250_000;

struct EventLoop<'a, T> {
    engine: Engine,
    transport: T,
    events: mpsc::Receiver<NetEvent>,
    journal: JournalClient,
    inbox: &'a mut EngineInbox,
    waiting: BTreeMap<u64, oneshot::Sender<Reply>>,
    next_job: u64,
    tags: NodeTagCache,
    /// This turn's outputs other than replies, held until the flush.
    deferred: VecDeque<Output>,
    /// When something was last sent, monotonic microseconds.
    sent_at: Micros,
    /// Whether a request at another node waits for an acknowledgment from this turn.
    urgent: bool,
    published_clock: Option<HostClock>,
    must_restart: bool,
}

fn count_entries(event: &NetEvent) -> usize {
    let NetEvent::Messages(_, messages) = event else {
        return 0;
    };
    let entries = messages.iter().map(|message| match message {
        PeerMessage::Deltas { entries, .. } => entries.len(),
        PeerMessage::Entries { entries, .. }
        | PeerMessage::ShardPart {
            entries: Some(entries),
            ..
        } => entries.len(),
        _ => 0,
    });
    entries.sum()
}

/// Returns how long to delay the flush, if the last one was recent and many tickets are in flight.
/// Their messages then leave together, and the responses wake this node once.
///
/// There is no delay while a login or logout waits at another node (`urgent`). While one waits
/// here, or the node is draining, the engine reports no tickets in flight.
fn pacing_delay(urgent: bool, since_send: Micros, in_flight: usize) -> Option<Duration> {
    let wait = MIN_SEND_INTERVAL
        .checked_sub(since_send)
        .filter(|wait| *wait > 0);
    wait.filter(|_| !urgent && in_flight >= PACING_THRESHOLD)
        .map(Duration::from_micros)
}

/// Whether a request at the other node waits until this session or logout is acknowledged.
fn is_awaited(entries: &[Entry]) -> bool {
    let awaited = |entry: &Entry| entry.body.is_some() || entry.destroyed.is_some();
    entries.iter().any(awaited)
}

impl EngineInbox {
    /// Runs until all handles or the transport are gone, or the engine must restart. Returns true
    /// in the last case.
    pub(super) async fn serve<T: Transport>(
        &mut self,
        engine: Engine,
        transport: T,
        events: mpsc::Receiver<NetEvent>,
    ) -> bool {
        let event_loop = EventLoop {
            engine,
            transport,
            events,
            journal: JournalClient::new(self.journal_jobs.clone()),
            inbox: self,
            waiting: BTreeMap::new(),
            next_job: 0,
            tags: NodeTagCache::default(),
            deferred: VecDeque::new(),
            sent_at: 0,
            urgent: false,
            published_clock: None,
            must_restart: false,
        };
        event_loop.run().await
    }
}

impl<T: Transport> EventLoop<'_, T> {
    /// Runs the loop, and returns whether the engine must restart.
    async fn run(mut self) -> bool {
        let mut notes = self.inbox.shared.board.peer_notes();
        notes.mark_changed();
        let mut alarm = pin!(tokio::time::sleep(Duration::ZERO));
        let mut alarm_at = None;
        while !self.must_restart {
            // An early tick does no harm, and costs less than a new timer for every turn.
            let wake_at = self.engine.next_wake().unwrap_or(Micros::MAX);
            if alarm_at.is_none_or(|at| wake_at < at) {
                let now = self.inbox.clock.mono();
                let delay = wake_at.saturating_sub(now).min(MAX_SLEEP);
                alarm.set(tokio::time::sleep(Duration::from_micros(delay)));
                alarm_at = Some(now + delay);
            }
            tokio::select! {
                biased;
                event = self.events.recv() => match event {
                    Some(event) => self.handle_net_events(event),
                    None => break,
                },
                Some(ring) = self.inbox.keyrings.recv() => self.apply_keyring(ring),
                job = self.inbox.jobs.recv() => match job {
                    Some(job) => self.handle_jobs(job),
                    None => break,
                },
                Some(response) = self.journal.responses.recv() => self.input(Input::Journal(response)),
                Ok(()) = notes.changed() => {
                    let notices = notices::read_all(&notes.borrow_and_update());
                    self.input(Input::Notices(notices));
                }
                () = &mut alarm => {
                    alarm_at = None;
                    self.input(Input::Tick);
                }
            }
            // Keep network traffic from starving the other inputs.
            if let Ok(response) = self.journal.responses.try_recv() {
                self.input(Input::Journal(response));
            }
            if let Ok(job) = self.inbox.jobs.try_recv() {
                self.handle_jobs(job);
            }
            if let Ok(ring) = self.inbox.keyrings.try_recv() {
                self.apply_keyring(ring);
            }
            self.apply_tuning();
            self.pace().await;
            self.coalesce().await;
            self.flush();
        }
        self.must_restart
    }

    /// Sends the replies and pauses briefly if [`pacing_delay`] calls for it.
    async fn pace(&mut self) {
        let since_send = self.engine.last_input_at().saturating_sub(self.sent_at);
        if let Some(pause) = pacing_delay(self.urgent, since_send, self.engine.tickets_in_flight())
        {
            self.send_replies();
            tokio::time::sleep(pause).await;
        }
    }

    /// Sends replies and handles new inputs until none are left or the window ends. Sealing,
    /// signing and system calls cost nearly as much for one delta as for fifty, and a client often
    /// sends its next request right after a reply.
    async fn coalesce(&mut self) {
        let mut deadline = None;
        loop {
            self.send_replies();
            tokio::task::yield_now().await;
            let (event, job) = (self.events.try_recv().ok(), self.inbox.jobs.try_recv().ok());
            let received = event.is_some() || job.is_some();
            if let Some(event) = event {
                self.handle_net_events(event);
            }
            if let Some(job) = job {
                self.handle_jobs(job);
            }
            let now = self.engine.last_input_at();
            if !received || now >= *deadline.get_or_insert(now + COALESCE_WINDOW) {
                return;
            }
        }
    }

    /// Sends the replies, and defers other outputs to the end of the turn. A client may thus get
    /// its reply before an event of the same turn reaches the peers, which is harmless because
    /// nothing observes both.
    fn send_replies(&mut self) {
        self.publish_state();
        while let Some(output) = self.engine.poll_without_flush() {
            match output {
                Output::Reply(job, reply) => self.reply(job, reply),
                Output::Journal(request) => self.journal.submit(*request),
                // A logout reads this status to tell whether a restart could undo it.
                Output::Event(EngineEvent::LateRestore(status)) => {
                    self.publish_late_restore(&status)
                }
                Output::Send(..) | Output::Event(_) => self.deferred.push_back(output),
            }
        }
    }

    fn reply(&mut self, job: u64, reply: Reply) {
        if let Some(reply_tx) = self.waiting.remove(&job) {
            // The request may have been canceled. Its effect on the engine remains.
            reply_tx.send(reply).ok();
        }
    }

    fn input(&mut self, input: Input) {
        let now = self.inbox.clock.now();
        self.engine.handle(now, input);
    }

    fn handle_net_events(&mut self, first: NetEvent) {
        let mut entries = count_entries(&first);
        self.handle_net_event(first);
        for _ in 1..MAX_INPUTS_PER_TURN {
            let full = entries >= MAX_ENTRIES_PER_TURN;
            let next = (!full).then(|| self.events.try_recv().ok()).flatten();
            let Some(event) = next else {
                return;
            };
            entries += count_entries(&event);
            self.handle_net_event(event);
        }
    }

    fn handle_net_event(&mut self, event: NetEvent) {
        match event {
            NetEvent::LinkUp(member) => self.input(Input::LinkUp(member)),
            NetEvent::WireNegotiated(member, wire) => {
                self.input(Input::WireNegotiated(member, wire))
            }
            NetEvent::Violation(member, reason) => self.input(Input::Violation(member, reason)),
            NetEvent::LinkDown(member) => self.input(Input::LinkDown(member)),
            NetEvent::Gossip(members) => self.input(Input::Gossip(members)),
            NetEvent::Removed(member) => self.input(Input::Removed(member)),
            NetEvent::Seeds(seeds) => self.input(Input::Seeds(seeds)),
            NetEvent::Fatal(why) => self.report_fatal(why),
            NetEvent::Messages(from, messages) => self.handle_messages(&from, messages),
        }
    }

    /// Records why the process must exit. Only the first reason is kept, since the network reports
    /// it again with every retry.
    fn report_fatal(&self, why: String) {
        self.inbox.progress.send_if_modified(|progress| {
            let first = progress.fatal.is_none();
            if first {
                // Log reference: cluster/stopped | The node stops. The field `why` or `error` has the reason | See
                // [exit code 1](#exit-code-1)
                tracing::error!(why, "replication has failed");
                progress.fatal = Some(why);
            }
            first
        });
    }

    fn handle_messages(&mut self, from: &Member, messages: Vec<PeerMessage>) {
        for message in messages {
            if let PeerMessage::Deltas { entries, .. } = &message {
                self.inbox
                    .metrics
                    .record_deltas(from.node.as_str(), "received", entries.len());
                self.urgent |= is_awaited(entries);
            }
            self.input(Input::Message(from.clone(), message));
        }
    }

    fn apply_keyring(&mut self, ring: Arc<KeyRing>) {
        self.input(Input::Keys(ticket_keys(&ring)));
        self.tags = NodeTagCache::default();
        self.transport.set_ring(Arc::clone(&ring));
        self.inbox.shared.keyring.store(ring);
    }

    fn apply_tuning(&mut self) {
        if let Some(tuning) = self.inbox.take_tuning() {
            self.input(Input::Tuning(tuning));
        }
    }

    fn handle_jobs(&mut self, first: Job) {
        // A request that starts after a settings change must see the new settings.
        self.apply_tuning();
        self.handle_job(first);
        for _ in 1..MAX_INPUTS_PER_TURN {
            let Ok(job) = self.inbox.jobs.try_recv() else {
                return;
            };
            self.handle_job(job);
        }
    }

    fn handle_job(&mut self, Job { request, reply_tx }: Job) {
        // The caller may have given up already.
        if reply_tx.is_closed() {
            return;
        }
        self.next_job += 1;
        self.waiting.insert(self.next_job, reply_tx);
        let command = self.resolve(request);
        self.input(Input::Command(self.next_job, command));
    }

    fn resolve(&mut self, request: EngineRequest) -> Command {
        match request {
            EngineRequest::Command(command) => command,
            EngineRequest::Claim(key, tags, claim) => {
                let ring = self.inbox.shared.keyring.load();
                let known_nodes = || {
                    let mut names = self.engine.known_nodes();
                    names.push(self.inbox.shared.node.clone());
                    names
                };
                let (hints, unresolved_hint) = self.tags.resolve(&ring, &tags, known_nodes);
                Command::Claim {
                    key,
                    hints,
                    unresolved_hint,
                    claim,
                }
            }
        }
    }

    /// Must run before replies and events are sent, because the tasks that they wake read this
    /// state.
    fn publish_state(&mut self) {
        let before = self.inbox.shared.serving_state.get();
        let state = ServingState {
            phase: self.engine.phase(),
            serving: self.engine.is_serving(),
            updated_at: self.engine.last_input_at(),
        };
        self.inbox.shared.serving_state.set(state);
        if state.serving != before.serving
            || state.updated_at.saturating_sub(before.updated_at) >= PAUSE_THRESHOLD
        {
            self.inbox.progress.send_modify(|_| {});
        }
        if let Some(clock) = self.engine.host_clock()
            && self
                .published_clock
                .is_none_or(|published| clock.differs_from(&published))
        {
            self.published_clock = Some(clock);
            self.transport.set_clock(clock);
        }
    }

    fn flush(&mut self) {
        self.publish_state();
        let mut outgoing: BTreeMap<Member, Vec<PeerMessage>> = BTreeMap::new();
        while let Some(output) = self.deferred.pop_front().or_else(|| self.engine.poll()) {
            match output {
                Output::Send(to, message) => outgoing.entry(to).or_default().push(message),
                Output::Reply(job, reply) => self.reply(job, reply),
                Output::Journal(request) => self.journal.submit(*request),
                Output::Event(event) => self.handle_engine_event(event),
            }
        }
        self.urgent = false;
        if !outgoing.is_empty() {
            self.sent_at = self.engine.last_input_at();
        }
        for (to, messages) in outgoing {
            for message in &messages {
                if let PeerMessage::Deltas { entries, .. } = message {
                    self.inbox
                        .metrics
                        .record_deltas(to.node.as_str(), "sent", entries.len());
                }
            }
            self.transport.send(&to, messages);
        }
    }

    fn publish_late_restore(&self, status: &LateRestoreStatus) {
        let shared = &self.inbox.shared;
        let before = shared.late_restore.send_replace(status.clone());
        shared.journal_metrics.record_late_restore(&before, status);
        log::log_late_restore(&before, status);
    }

    fn handle_engine_event(&mut self, event: EngineEvent) {
        log::log_event(&event);
        match event {
            EngineEvent::Bootstrapped(_) => {
                self.inbox
                    .progress
                    .send_modify(|progress| progress.bootstrapped = true);
            }
            EngineEvent::LateRestore(status) => self.publish_late_restore(&status),
            EngineEvent::Phase(phase) => {
                self.transport.set_phase(phase);
                self.inbox
                    .progress
                    .send_modify(|progress| progress.drained = false);
            }
            EngineEvent::Upgrade(upgrade) => self.transport.set_upgrade(upgrade),
            EngineEvent::Notice(notice) => notices::publish(&self.inbox.shared.board, notice),
            EngineEvent::Reachability(reachability) => {
                self.inbox.publish_reachability(reachability)
            }
            EngineEvent::ClockOverruled => self.must_restart = true,
            EngineEvent::Drained => self
                .inbox
                .progress
                .send_modify(|progress| progress.drained = true),
            EngineEvent::Fenced => {
                self.report_fatal("this incarnation was fenced: start the node again".into());
            }
            EngineEvent::DeliverLogout { entry } => {
                if self.inbox.logouts.try_send(*entry).is_err() {
                    self.inbox.metrics.record_dropped_logout();
                    // Log reference: tickets/slo-queue
                    tracing::warn!("logout requests dropped: the queue is full");
                }
            }
            EngineEvent::Acknowledged { peer, ages } => {
                self.inbox.metrics.observe_acks(peer.as_str(), &ages)
            }
            EngineEvent::Repaired { peer, .. } => {
                self.inbox.metrics.record_repair(peer.node.as_str())
            }
            EngineEvent::Diverged { peer, entries, .. } => {
                self.inbox
                    .metrics
                    .record_divergence(peer.node.as_str(), entries);
            }
            EngineEvent::Removed {
                member,
                is_local: true,
            } => self.transport.announce_removal(&member),
            EngineEvent::Refused { peer, violation } => {
                self.transport.report_rejection(&peer, violation.reason())
            }
            EngineEvent::BootstrapProgress(_)
            | EngineEvent::Restore(_)
            | EngineEvent::StartBlocked(_)
            | EngineEvent::StartsWithoutNodes
            | EngineEvent::Removed {
                is_local: false, ..
            }
            | EngineEvent::FencedPeer { .. }
            | EngineEvent::DigestsRebuilt { .. }
            | EngineEvent::DecidedConflict(_)
            | EngineEvent::PartiallyReplicated { .. }
            | EngineEvent::Paused { .. }
            | EngineEvent::ClockStep { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {

    use castor_proto::delta::DestroyReason;
    use castor_proto::ids::NodeName;
    use castor_proto::seal::{ClusterKey, KeyId};
    use castor_proto::ticket::{TicketKey, TicketKind};
    use castor_proto::time::{TicketTime, WallMs};

    use super::*;
    use crate::driver::memory::MemoryNet;
    use crate::driver::{Clock, EventLoopParts, ReplicationHandle, fresh_incarnation};

    fn name(text: &str) -> NodeName {
        NodeName::parse(text).unwrap()
    }

    fn key(id: u32) -> ClusterKey {
        ClusterKey::new(KeyId(id), [id as u8; 32].into(), WallMs::ZERO)
    }

    #[test]
    fn paces_only_under_load_after_recent_send() {
        let micros = |count| Some(Duration::from_micros(count));
        assert_eq!(
            pacing_delay(false, 0, PACING_THRESHOLD),
            micros(MIN_SEND_INTERVAL)
        );
        assert_eq!(pacing_delay(false, MIN_SEND_INTERVAL - 1, 100), micros(1));
        assert_eq!(
            pacing_delay(false, MIN_SEND_INTERVAL, PACING_THRESHOLD),
            None,
            "the send interval has elapsed"
        );
        assert_eq!(
            pacing_delay(false, u64::MAX, PACING_THRESHOLD),
            None,
            "the last send was long ago"
        );
        assert_eq!(
            pacing_delay(false, 0, PACING_THRESHOLD - 1),
            None,
            "no pacing below the threshold"
        );
        assert_eq!(pacing_delay(false, 0, 0), None, "no tickets in flight");
        assert_eq!(
            pacing_delay(true, 0, 100),
            None,
            "a peer is waiting for an acknowledgment"
        );
        assert_eq!(PACING_THRESHOLD, 4);
    }

    #[test]
    fn only_logins_and_logouts_are_awaited() {
        let bottom = || {
            Entry::bottom(
                TicketKey([1; 16]),
                TicketKind::Tgt,
                TicketTime::from_millis(1),
            )
        };
        let session = Entry {
            body: Some([7].into()),
            ..bottom()
        };
        let logout = Entry {
            destroyed: Some(DestroyReason::Logout),
            ..bottom()
        };
        let used = Entry {
            last_used: TicketTime::from_millis(1),
            ..bottom()
        };
        assert!(!is_awaited(&[]) && !is_awaited(&[used.clone(), used.clone()]));
        assert!(is_awaited(&[used.clone(), session]));
        assert!(is_awaited(&[logout, used]));
    }

    /// Builds an event loop that receives only these network events.
    fn build(events: mpsc::Receiver<NetEvent>) -> (ReplicationHandle, impl Future<Output = ()>) {
        let parts = EventLoopParts {
            node: name("n1"),
            incarnation: fresh_incarnation().unwrap(),
            keyring: Arc::new(KeyRing::new(None, key(1), None).unwrap()),
            silent_seeds: 0,
            registry: prometheus::Registry::new(),
            tune: Box::new(|_| {}),
            digest_key: [0; 32],
            board: Arc::default(),
        };
        let (handle, mut inbox) = EngineInbox::open(parts, Clock::new()).unwrap();

        let engine = inbox.build_engine().unwrap();
        let (transport, _) = MemoryNet::default().join(&inbox);
        let run = async move {
            inbox.serve(engine, transport, events).await;
        };
        (handle, run)
    }

    #[tokio::test]
    async fn keyring_update_is_not_starved_by_network_events() {
        const WAITING: usize = 50 * MAX_INPUTS_PER_TURN;
        let (network, events) = mpsc::channel(WAITING);
        let (handle, event_loop) = build(events);
        for _ in 0..WAITING {
            network
                .try_send(NetEvent::Seeds(Default::default()))
                .unwrap();
        }
        let next = KeyRing::new(Some(key(1)), key(2), None).unwrap();
        handle.set_keyring(Arc::new(next)).await.unwrap();
        let keyring_applied = async {
            while handle.keyring().current().id() != KeyId(2) {
                tokio::task::yield_now().await;
            }
            WAITING - network.capacity()
        };
        let left = tokio::select! {
            left = keyring_applied => left,
            () = event_loop => 0,
        };
        assert!(
            left > WAITING / 2,
            "{left} of {WAITING} events were still queued"
        );
    }

    #[tokio::test]
    async fn first_fatal_reason_is_kept() {
        let (network, events) = mpsc::channel(4);
        let (handle, event_loop) = build(events);
        let mut progress = handle.progress.clone();
        let watch = async {
            network.send(NetEvent::Fatal("first".into())).await.unwrap();
            let published = progress.wait_for(|progress| progress.fatal.is_some());
            let first = published.await.unwrap().fatal.clone();
            network.send(NetEvent::Fatal("again".into())).await.unwrap();
            // The loop ends once it has drained the channel.
            drop(network);
            first
        };
        let ((), first) = tokio::join!(event_loop, watch);
        assert_eq!(first.as_deref(), Some("first"));
        let last = handle.progress.borrow().fatal.clone();
        assert_eq!(last.as_deref(), Some("first"));
    }
}
