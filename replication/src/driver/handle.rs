//! The interface through which requests use replication.
//!
//! Reads go straight to the store. Everything else goes through a bounded queue to the event loop,
//! and fails immediately if the queue is full. Only the recording of a failed login waits for
//! space, so that an attacker cannot evade throttling by keeping the node busy.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use castor_engine::{VoterAction, VoterInput};
use castor_proto::delta::{Entry, ServiceKey, ServiceUse};
use castor_proto::failures::FailureKey;
use castor_proto::ids::{ClaimId, NodeName};
use castor_proto::message::Phase;
use castor_proto::seal::keyring::{KeyPurpose, KeyRing};
use castor_proto::ticket::{InlineTags, TicketBody, TicketId, TicketKey, TicketKind};
use castor_proto::time::{TicketTime, WallMs};
use castor_proto::voters::VoterRecord;
use tokio::sync::{mpsc, oneshot, watch};

use super::board::{GossipBoard, GossipNotes};
use super::clock::Clock;
use super::journal::{JournalJob, JournalMetrics};
use super::metrics::ReplicationMetrics;
use super::reachability_metrics::ReachabilityMetrics;
use crate::engine::{
    AcceptorSet, AtomicServingState, ClaimOutcome, Command, CreateTicketError, Created, Destroyed,
    EngineStatus, EngineTuning, Issued, MemberRemoval, NewReusableTicket, NewSingleUseTicket,
    OneTimeToken, PAUSE_THRESHOLD, Reachability, Reply, Stats, StoredTicket, TicketStore,
    TokenRotation, VoteReport,
};

/// Whether this node serves requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    /// The node bootstraps from its peers.
    Bootstrapping,
    /// The node serves requests.
    Ready,
    /// The node finishes its open work.
    Draining,
    /// The node is bootstrapped but does not serve: its clock is out of bounds, its gossip has
    /// stopped, it was fenced, it drains after a pause and has not caught up yet, or its event loop
    /// is late, for example after the process was suspended.
    Unready,
}

/// Why a request could not be served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReplicationError {
    /// The node is overloaded. Retry later or at another node.
    #[error("too many requests are under way on this node")]
    Busy,
    /// Replication has stopped; the process is about to exit.
    #[error("replication has stopped")]
    Stopped,
    /// The event loop sent the wrong kind of reply, which is a bug.
    #[error("replication's reply does not match the request; please report this")]
    Unexpected,
    /// The engine refused to create the ticket.
    #[error(transparent)]
    Denied(#[from] CreateTicketError),
}

/// A request in the queue of the event loop.
pub(super) struct Job {
    pub(super) request: EngineRequest,
    pub(super) reply_tx: oneshot::Sender<Reply>,
}

/// A command, or a claim whose hints are not resolved yet.
pub(super) enum EngineRequest {
    Command(Command),
    Claim(TicketKey, InlineTags, ClaimId),
}

/// State that handles read without going through the event loop.
pub(super) struct PublishedState {
    pub(super) node: NodeName,
    pub(super) serving_state: AtomicServingState,
    pub(super) keyring: ArcSwap<KeyRing>,
    pub(super) max_lifetime_ms: AtomicU64,
    pub(super) board: Arc<GossipBoard>,
    /// Set while the server lacks something that it needs to handle requests.
    pub(super) readiness_blocked: watch::Sender<bool>,
    /// What an operator should correct on this machine.
    pub(super) advice: OnceLock<String>,
    pub(super) reachability: ArcSwap<Reachability>,
    pub(super) reach_metrics: ReachabilityMetrics,
    pub(super) has_journal: bool,
    pub(super) journal_metrics: JournalMetrics,
    pub(super) late_restore: watch::Sender<crate::engine::LateRestoreStatus>,
    pub(super) journal_jobs: Mutex<Option<mpsc::Receiver<JournalJob>>>,
}

/// A handle to this node's replication. It is cheap to clone.
#[derive(Clone)]
pub struct ReplicationHandle {
    pub(super) jobs: mpsc::Sender<Job>,
    pub(super) store: Arc<TicketStore>,
    pub(super) stats: Arc<Stats>,
    pub(super) shared: Arc<PublishedState>,
    pub(super) clock: Clock,
    pub(super) metrics: Arc<ReplicationMetrics>,
    pub(super) progress: watch::Receiver<NodeMilestones>,
    pub(super) logouts: logout_deliveries::Receiver,
    pub(super) keyring_tx: mpsc::Sender<Arc<KeyRing>>,
    pub(super) tuning: watch::Sender<Option<EngineTuning>>,
}

/// Lifecycle milestones that other tasks can wait for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeMilestones {
    /// The node has bootstrapped once.
    pub bootstrapped: bool,
    /// The drain has finished.
    pub drained: bool,
    /// The process must exit, and why.
    pub fatal: Option<String>,
}

/// Sessions whose logout requests this node must send, because the logout owner died or the session
/// expired.
pub mod logout_deliveries {
    use std::sync::Arc;

    use castor_proto::delta::Entry;
    use tokio::sync::{Mutex, mpsc};

    /// A shared receiver that one consumer can use at a time.
    pub type Receiver = Arc<Mutex<mpsc::Receiver<Entry>>>;
}

impl std::fmt::Debug for ReplicationHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ReplicationHandle({})", self.shared.node)
    }
}

impl ReplicationHandle {
    /// This node's name.
    pub fn node(&self) -> &NodeName {
        &self.shared.node
    }

    /// Returns advice for the operator on a problem with this machine, if any.
    pub fn receive_buffer_advice(&self) -> Option<&str> {
        self.shared.advice.get().map(String::as_str)
    }

    /// Returns the current ticket time (rule 10), which is independent of the host's clock.
    pub fn now(&self) -> TicketTime {
        self.store.ticket_time(self.clock.mono())
    }

    /// Converts ticket time to the wall time that users and services see.
    pub fn to_wall_time(&self, time: TicketTime) -> WallMs {
        self.store.to_wall_time(time)
    }

    /// Returns the current wall time of the cluster.
    pub fn wall_now(&self) -> WallMs {
        self.to_wall_time(self.now())
    }

    /// Whether requests may be served.
    pub fn readiness(&self) -> Readiness {
        // After the whole process was suspended, a request may run before the event loop does.
        let state = self.shared.serving_state.get();
        if self.clock.mono().saturating_sub(state.updated_at) >= PAUSE_THRESHOLD {
            return Readiness::Unready;
        }
        match state.phase {
            Phase::Empty | Phase::Bootstrapping => Readiness::Bootstrapping,
            _ if *self.shared.readiness_blocked.borrow() => Readiness::Bootstrapping,
            Phase::Ready | Phase::Draining if !state.serving => Readiness::Unready,
            Phase::Draining => Readiness::Draining,
            Phase::Ready => Readiness::Ready,
        }
    }

    /// Returns this node's reachability, which is at most 250 ms old.
    pub fn reachability(&self) -> Arc<Reachability> {
        self.shared.reachability.load_full()
    }

    /// Keeps the node unready, even after the bootstrap, while the server lacks something that it
    /// needs to handle requests.
    pub fn block_readiness(&self, blocked: bool) {
        self.shared.readiness_blocked.send_replace(blocked);
    }

    /// Returns the value set by [`Self::block_readiness`].
    pub fn is_readiness_blocked(&self) -> bool {
        *self.shared.readiness_blocked.borrow()
    }

    /// Waits up to `limit` for the node to become ready, and returns whether it is.
    pub async fn ready_within(&self, limit: Duration) -> bool {
        let mut changes = self.progress();
        let mut blocked = self.shared.readiness_blocked.subscribe();
        let ready = async {
            // These fail only if replication has stopped.
            let _ = blocked.wait_for(|blocked| !blocked).await;
            let _ = changes
                .wait_for(|_| self.readiness() == Readiness::Ready)
                .await;
        };
        // Return the current state, whether or not the wait timed out.
        drop(tokio::time::timeout(limit, ready).await);
        self.readiness() == Readiness::Ready
    }

    /// Returns the current key ring.
    pub fn keyring(&self) -> Arc<KeyRing> {
        self.shared.keyring.load_full()
    }

    /// Returns the maximum lifetime of any session.
    pub fn max_lifetime_ms(&self) -> u64 {
        self.shared.max_lifetime_ms.load(Relaxed)
    }

    /// Returns the gossiped notes of all live nodes, including this one.
    pub fn notes(&self) -> BTreeMap<NodeName, GossipNotes> {
        let mut notes = self.board().peer_notes().borrow().clone();
        notes.insert(
            self.node().clone(),
            self.board().own_notes().borrow().clone(),
        );
        notes
    }

    /// Returns the board on which this node publishes its notes.
    pub fn board(&self) -> &GossipBoard {
        &self.shared.board
    }

    /// The tickets of this node, for reading.
    pub fn store(&self) -> &Arc<TicketStore> {
        &self.store
    }

    /// The clock of this node.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Counters since the process start.
    pub fn stats(&self) -> &Arc<Stats> {
        &self.stats
    }

    /// Reads a reusable ticket from the local store, without querying peers.
    pub fn find(&self, id: &TicketId) -> Option<StoredTicket> {
        self.store.find(&id.key())
    }

    /// Creates a session or proxy-granting ticket. Returns when all required peers have
    /// acknowledged it, or after one second (rule 16).
    ///
    /// # Errors
    /// Fails if this node is not in service or is full, or if the root session has ended.
    pub async fn create(&self, ticket: NewReusableTicket) -> Result<Created, ReplicationError> {
        match self.execute(Command::Create(Box::new(ticket))).await? {
            Reply::Created(result) => Ok(result?),
            other => Err(unexpected_reply(&other)),
        }
    }

    /// Issues a single-use ticket; returns when a majority of its view holds it (rule 3).
    ///
    /// # Errors
    /// Fails if this node is not in service or is full, or if the session has ended.
    pub async fn issue(&self, ticket: NewSingleUseTicket) -> Result<Issued, ReplicationError> {
        match self.execute(Command::Issue(ticket)).await? {
            Reply::Issued(result) => Ok(result?),
            other => Err(unexpected_reply(&other)),
        }
    }

    /// Creates a session and issues its first ticket in one round trip. Leave the ticket's
    /// ancestors empty. Returns when both are replicated as for [`Self::create`] and
    /// [`Self::issue`]. The session remains even if the ticket is denied.
    ///
    /// # Errors
    /// Same as [`Self::create`].
    pub async fn log_in(
        &self,
        session: NewReusableTicket,
        ticket: NewSingleUseTicket,
    ) -> Result<(Created, Result<Issued, CreateTicketError>), ReplicationError> {
        let command = Command::Login(Box::new((session, ticket)));
        match self.execute(command).await? {
            Reply::SignedIn(result) => Ok(result?),
            other => Err(unexpected_reply(&other)),
        }
    }

    /// Consumes a single-use ticket (rules 4 to 8). An id that was not made with this cluster's
    /// keys is unknown, and no peer is asked.
    pub async fn claim(&self, id: &TicketId, claim: ClaimId) -> ClaimOutcome {
        if !id.kind().is_some_and(TicketKind::is_single_use) || !self.is_authentic(id) {
            self.stats.claims_unknown.fetch_add(1, Relaxed);
            return ClaimOutcome::Unknown;
        }
        let request = EngineRequest::Claim(id.key(), id.copy_tags(), claim);
        self.submit_claim(request).await
    }

    /// Consumes a TOTP code or another one-time token (rule 23).
    pub async fn use_once(
        &self,
        token: OneTimeToken,
        acceptors: AcceptorSet,
        claim: ClaimId,
    ) -> ClaimOutcome {
        let command = Command::UseOnce {
            token,
            acceptors,
            claim,
        };
        self.submit_claim(EngineRequest::Command(command)).await
    }

    /// The report for a voter that has restarted (rule 41); `None` if there is none yet.
    pub async fn report_votes(&self, to: NodeName) -> Option<VoteReport> {
        match self.execute(Command::ReportVotes(to)).await {
            Ok(Reply::VoteReport(report)) => report.map(|report| *report),
            _ => None,
        }
    }

    /// Takes a step of voter reconfiguration (rule 43); `None` if replication does not answer.
    pub async fn step_voters(&self, input: VoterInput) -> Option<(VoterRecord, VoterAction)> {
        match self.execute(Command::Voters(Box::new(input))).await {
            Ok(Reply::Voters(output)) => Some(*output),
            _ => None,
        }
    }

    /// Applies another voter's report.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn recover_votes(
        &self,
        from: NodeName,
        report: VoteReport,
    ) -> Result<(), ReplicationError> {
        let command = Command::RecoverVotes(from, Box::new(report));
        self.execute(command).await.map(|_| ())
    }

    /// Lets this node become ready although it was refused or has not reached the expected majority
    /// (rule 40).
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn start_alone(&self) -> Result<(), ReplicationError> {
        self.execute(Command::StartAlone).await.map(|_| ())
    }

    /// Rotates the refresh token with the number `presented` (rule 37). If it was replaced long
    /// ago, the grant is destroyed, and the inner `Err` is returned once all peers have
    /// acknowledged that, or after one second.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn refresh(
        &self,
        key: TicketKey,
        presented: u64,
    ) -> Result<Result<TokenRotation, Destroyed>, ReplicationError> {
        let command = Command::Refresh { key, presented };
        match self.execute(command).await? {
            Reply::Refreshed(refreshed) => Ok(Ok(refreshed)),
            Reply::Destroyed(destroyed) => Ok(Err(destroyed)),
            other => Err(unexpected_reply(&other)),
        }
    }

    async fn submit_claim(&self, request: EngineRequest) -> ClaimOutcome {
        let started_at = self.clock.mono();
        let reply = self.submit(request).await;
        self.metrics.observe_claim(self.clock.mono() - started_at);
        match reply {
            Ok(Reply::Claimed(outcome)) => outcome,
            _ => ClaimOutcome::NoQuorum,
        }
    }

    /// Returns the body of a service or proxy ticket, used or not, if this node still has it. It is
    /// deleted a few seconds after its expiry.
    pub async fn peek(&self, id: &TicketId) -> Option<Arc<TicketBody>> {
        if !self.is_authentic(id) {
            return None;
        }
        match self.execute(Command::Peek(id.key())).await {
            Ok(Reply::Peeked(body)) => body,
            _ => None,
        }
    }

    /// Records that logout requests were sent to these services (rule 15b).
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn record_logouts_sent(
        &self,
        key: TicketKey,
        services: Vec<(ServiceKey, TicketTime)>,
    ) -> Result<(), ReplicationError> {
        self.execute(Command::LogoutsSent { key, services })
            .await
            .map(|_| ())
    }

    /// Adds visited services to a session. The change is replicated asynchronously.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn adopt_services(
        &self,
        key: TicketKey,
        services: Vec<(ServiceKey, ServiceUse)>,
    ) -> Result<(), ReplicationError> {
        self.execute(Command::AdoptServices { key, services })
            .await
            .map(|_| ())
    }

    /// Records a use of a session or grant. The change is replicated asynchronously.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn touch(&self, key: TicketKey) -> Result<(), ReplicationError> {
        self.execute(Command::Touch(key)).await.map(|_| ())
    }

    /// Counts a failed login against these keys, locally at once and on the peers asynchronously
    /// (rule 25). [`TicketStore::failures`] has the counters. Waits up to `wait` if the queue is
    /// full.
    ///
    /// # Errors
    /// Fails if the queue stays full or replication has stopped.
    pub async fn record_failure(
        &self,
        keys: Vec<FailureKey>,
        wait: Duration,
    ) -> Result<(), ReplicationError> {
        let (reply_tx, reply) = oneshot::channel();
        let job = Job {
            request: EngineRequest::Command(Command::RecordFailure(keys)),
            reply_tx,
        };
        self.jobs
            .send_timeout(job, wait)
            .await
            .map_err(|error| match error {
                mpsc::error::SendTimeoutError::Timeout(_) => ReplicationError::Busy,
                mpsc::error::SendTimeoutError::Closed(_) => ReplicationError::Stopped,
            })?;
        await_reply(reply).await.map(|_| ())
    }

    /// Resets the counters of these keys on all nodes.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn clear_failures(&self, keys: Vec<FailureKey>) -> Result<(), ReplicationError> {
        self.execute(Command::ClearFailures(keys)).await.map(|_| ())
    }

    /// Returns the status of this node and its peers.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn status(&self) -> Result<EngineStatus, ReplicationError> {
        match self.execute(Command::Status).await? {
            Reply::Status(status) => Ok(*status),
            other => Err(unexpected_reply(&other)),
        }
    }

    /// Starts draining. [`Self::progress`] signals when the drain has finished.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn drain(&self) -> Result<(), ReplicationError> {
        self.execute(Command::Drain).await.map(|_| ())
    }

    /// Cancels a drain and returns to service.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn resume(&self) -> Result<(), ReplicationError> {
        self.execute(Command::Resume).await.map(|_| ())
    }

    /// Removes a node that is permanently gone, here and on every node that is reachable while this
    /// one runs.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn remove_member(&self, node: NodeName) -> Result<MemberRemoval, ReplicationError> {
        match self.execute(Command::Remove(node)).await? {
            Reply::Removal(removal) => Ok(removal),
            other => Err(unexpected_reply(&other)),
        }
    }

    /// Finishes the upgrade, after which no node can be rolled back. Returns the nodes that are not
    /// upgraded yet; if there are any, nothing has changed.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn finish_upgrade(&self) -> Result<Vec<NodeName>, ReplicationError> {
        match self.execute(Command::FinishUpgrade).await? {
            Reply::Upgrade { behind } => Ok(behind),
            other => Err(unexpected_reply(&other)),
        }
    }

    /// Restores entries that were saved while all nodes were stopped. `done` marks the last batch,
    /// after which a waiting node starts.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn restore(&self, entries: Vec<Entry>, done: bool) -> Result<(), ReplicationError> {
        self.execute(Command::Restore { entries, done })
            .await
            .map(|_| ())
    }

    /// Switches to this key ring for tickets and links. Data sealed with the ring's older keys can
    /// still be opened.
    ///
    /// # Errors
    /// Fails if replication has stopped.
    pub async fn set_keyring(&self, ring: Arc<KeyRing>) -> Result<(), ReplicationError> {
        self.keyring_tx
            .send(ring)
            .await
            .map_err(|_| ReplicationError::Stopped)
    }

    /// Applies changed settings to every request that starts afterwards.
    pub fn tune(&self, tuning: EngineTuning) {
        let max_lifetime = &self.shared.max_lifetime_ms;
        max_lifetime.fetch_max(tuning.max_lifetime_ms, Relaxed);
        self.tuning.send_replace(Some(tuning));
    }

    /// Subscribes to the node's lifecycle milestones.
    pub fn progress(&self) -> watch::Receiver<NodeMilestones> {
        self.progress.clone()
    }

    /// Waits for the next session whose logout requests this node must send (rule 15b). Cancel
    /// safe.
    pub async fn next_logout_delivery(&self) -> Option<Entry> {
        self.logouts.lock().await.recv().await
    }

    /// Updates all gauges before a scrape.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn refresh_metrics(&self) -> Result<(), ReplicationError> {
        let status = self.status().await?;
        self.metrics.refresh(&status, &self.stats, &self.store);
        let seeds = self.board().unreachable_seeds();
        self.shared.reach_metrics.refresh(&status, &seeds);
        self.shared.journal_metrics.refresh(status.journal.as_ref());
        Ok(())
    }

    /// Whether the id was made with a key of this cluster.
    pub fn is_authentic(&self, id: &TicketId) -> bool {
        let ring = self.shared.keyring.load();
        ring.iter()
            .any(|key| id.is_genuine(key.subkey(KeyPurpose::TicketCheck)))
    }

    pub(super) fn execute(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<Reply, ReplicationError>> {
        self.submit(EngineRequest::Command(command))
    }

    async fn submit(&self, request: EngineRequest) -> Result<Reply, ReplicationError> {
        let (reply_tx, reply) = oneshot::channel();
        self.jobs
            .try_send(Job { request, reply_tx })
            .map_err(|error| match error {
                mpsc::error::TrySendError::Full(_) => ReplicationError::Busy,
                mpsc::error::TrySendError::Closed(_) => ReplicationError::Stopped,
            })?;
        await_reply(reply).await
    }
}

pub(super) fn unexpected_reply(reply: &Reply) -> ReplicationError {
    let kind = std::mem::discriminant(reply);
    // Log reference: cluster/oversize
    tracing::error!(?kind, "reply does not match the request");
    ReplicationError::Unexpected
}

async fn await_reply(reply: oneshot::Receiver<Reply>) -> Result<Reply, ReplicationError> {
    match reply.await {
        Ok(Reply::Busy) => Err(ReplicationError::Busy),
        Ok(reply) => Ok(reply),
        Err(_) => Err(ReplicationError::Stopped),
    }
}
