//! The state that outlives an incarnation: the request queues and the ticket store.
//!
//! When the engine restarts within a process, requests reach the new engine through the same
//! queues. It is a new incarnation, with no vote in old views (rule 1). It keeps the sessions, so
//! that none is lost that only this node had, and bootstraps from its peers before it serves.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use castor_proto::delta::Entry;
use castor_proto::ids::{Incarnation, Member};
use castor_proto::message::Phase;
use castor_proto::seal::keyring::{KeyPurpose, KeyRing};
use tokio::sync::{Mutex, mpsc, watch};

use super::clock::{Clock, fill_random};
use super::handle::{Job, NodeMilestones, PublishedState, ReplicationHandle};
use super::journal::{self, JournalJob, JournalMetrics};
use super::log;
use super::metrics::ReplicationMetrics;
use super::reachability_metrics::ReachabilityMetrics;
use super::{DriverStartError, EventLoopParts};
use crate::engine::{
    AtomicServingState, Config, Engine, EngineTuning, Reachability, ServingState, Stats,
    TicketKeys, TicketStore,
};

/// Requests that wait for the event loop; further ones are refused.
const MAX_QUEUED_JOBS: usize = 8192;

/// The maximum number of sessions that wait for their logout requests to be sent.
const MAX_QUEUED_LOGOUTS: usize = 1024;

/// The event loop's side of the request queues.
pub(super) struct EngineInbox {
    pub(super) jobs: mpsc::Receiver<Job>,
    pub(super) keyrings: mpsc::Receiver<Arc<KeyRing>>,
    tuning_rx: watch::Receiver<Option<EngineTuning>>,
    pub(super) shared: Arc<PublishedState>,
    pub(super) metrics: Arc<ReplicationMetrics>,
    pub(super) clock: Clock,
    pub(super) progress: watch::Sender<NodeMilestones>,
    pub(super) logouts: mpsc::Sender<Entry>,
    pub(super) journal_jobs: mpsc::Sender<JournalJob>,
    pub(super) config: Config,
    store: Arc<TicketStore>,
    stats: Arc<Stats>,
    silent_seeds: usize,
}

impl EngineInbox {
    /// Opens the queues; no engine reads them yet.
    pub(super) fn open(
        parts: EventLoopParts,
        clock: Clock,
    ) -> Result<(ReplicationHandle, Self), DriverStartError> {
        let me = Member {
            node: parts.node.clone(),
            incarnation: parts.incarnation,
        };
        let mut config = Config::new(me, parts.digest_key);
        (parts.tune)(&mut config);
        let metrics = Arc::new(ReplicationMetrics::new(&parts.registry)?);
        let reach_metrics = ReachabilityMetrics::new(&parts.registry, parts.node.as_str())?;
        metrics.set_ticket_limit(config.max_entries);
        let store = Arc::new(TicketStore::new(parts.digest_key));
        let stats = Arc::new(Stats::default());
        let (journal_jobs, journal_queue) = mpsc::channel(journal::MAX_QUEUED_REQUESTS);
        let shared = Arc::new(PublishedState {
            node: parts.node,
            serving_state: AtomicServingState::new(clock.mono()),
            keyring: ArcSwap::new(parts.keyring),
            max_lifetime_ms: AtomicU64::new(config.max_lifetime_ms),
            board: parts.board,
            reachability: ArcSwap::default(),
            readiness_blocked: watch::channel(false).0,
            advice: OnceLock::new(),
            reach_metrics,
            has_journal: config.has_journal,
            journal_metrics: JournalMetrics::new(&parts.registry)?,
            late_restore: watch::Sender::default(),
            journal_jobs: Some(journal_queue).into(),
        });
        let (jobs, job_queue) = mpsc::channel(MAX_QUEUED_JOBS);
        let (keyring_tx, keyrings) = mpsc::channel(4);
        let (tuning, tuning_rx) = watch::channel(None);
        let (progress, progress_rx) = watch::channel(NodeMilestones::default());
        let (logouts, logout_queue) = mpsc::channel(MAX_QUEUED_LOGOUTS);
        let handle = ReplicationHandle {
            jobs,
            store: Arc::clone(&store),
            stats: Arc::clone(&stats),
            shared: Arc::clone(&shared),
            clock: clock.clone(),
            metrics: Arc::clone(&metrics),
            progress: progress_rx,
            logouts: Arc::new(Mutex::new(logout_queue)),
            keyring_tx,
            tuning,
        };
        let inbox = Self {
            jobs: job_queue,
            keyrings,
            tuning_rx,
            shared,
            metrics,
            clock,
            progress,
            logouts,
            journal_jobs,
            config,
            store,
            stats,
            silent_seeds: parts.silent_seeds,
        };
        Ok((handle, inbox))
    }

    /// Prepares for the next incarnation. The node serves no requests until that has bootstrapped.
    pub(super) fn prepare_restart(&mut self, next: Incarnation) {
        self.config.me.incarnation = next;
        // Saved entries have either been restored already, or will be restored into the running
        // engine.
        self.config.wait_for_restore = false;
        self.config.first_start = false;
        self.config.may_start_alone |= self.progress.borrow().bootstrapped;
        self.shared.serving_state.set(ServingState {
            phase: Phase::Empty,
            serving: false,
            updated_at: self.clock.mono(),
        });
        self.progress.send_modify(|_| {});
    }

    pub(super) fn publish_reachability(&self, current: Reachability) {
        let current = Arc::new(current);
        let before = self.shared.reachability.swap(Arc::clone(&current));
        // A starting node is expected to reach no peers, so do not log that.
        let has_started = self.progress.borrow().bootstrapped;
        if has_started
            && (before.connectivity, before.primary) != (current.connectivity, current.primary)
        {
            log::log_reachability(&current);
        }
    }

    /// Settings that have changed since the last call.
    pub(super) fn take_tuning(&mut self) -> Option<EngineTuning> {
        // An error means that every handle is gone, and the event loop is about to end.
        if !self.tuning_rx.has_changed().unwrap_or(false) {
            return None;
        }
        let tuning = self.tuning_rx.borrow_and_update().clone()?;
        // Keep the settings for the next incarnation.
        self.metrics.set_ticket_limit(tuning.max_entries);
        self.config.tune(tuning.clone());
        Some(tuning)
    }

    pub(super) fn build_engine(&self) -> Result<Engine, DriverStartError> {
        let mut seed = [0; 32];
        fill_random(&mut seed)?;
        Ok(Engine::new(
            self.config.clone(),
            ticket_keys(&self.shared.keyring.load()),
            Arc::clone(&self.store),
            Arc::clone(&self.stats),
            &seed,
            self.silent_seeds,
            self.clock.now(),
        ))
    }
}

/// Returns the keys for generating new ticket ids.
pub(super) fn ticket_keys(ring: &KeyRing) -> TicketKeys {
    let current = ring.current();
    TicketKeys {
        key_id: current.id().0,
        check: *current.subkey(KeyPurpose::TicketCheck),
        tag: *current.subkey(KeyPurpose::NodeTag),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use castor_proto::ids::NodeName;
    use castor_proto::message::PeerMessage;
    use castor_proto::seal::{ClusterKey, KeyId};
    use castor_proto::ticket::{Payload, Principal, Tgt};
    use castor_proto::time::{TicketTime, WallMs};

    use super::*;
    use crate::driver::memory::MemoryNet;
    use crate::driver::panic_guard::catch_panic;
    use crate::driver::transport::Transport;
    use crate::driver::{Readiness, ReplicationError, fresh_incarnation};
    use crate::engine::{CreateTicketError, HostClock, NewReusableTicket, UpgradeState};

    /// A transport that panics when the node starts draining.
    struct PanickingTransport;

    impl Transport for PanickingTransport {
        fn report_rejection(&mut self, _: &Member, _: &'static str) {}

        fn set_phase(&mut self, phase: Phase) {
            assert_ne!(phase, Phase::Draining, "it breaks");
        }

        fn set_clock(&mut self, _: HostClock) {}

        fn set_upgrade(&mut self, _: UpgradeState) {}

        fn announce_removal(&mut self, _: &Member) {}

        fn send(&mut self, _: &Member, _: Vec<PeerMessage>) {}
    }

    fn session() -> NewReusableTicket {
        let principal = Principal {
            id: "ada".into(),
            attributes: Vec::new(),
        };
        NewReusableTicket {
            id: None,
            lifetime_ms: 28_800_000,
            idle_ms: 7_200_000,
            ancestors: Vec::new(),
            payload: Payload::Tgt(Tgt {
                principal,
                authenticated_at: TicketTime::from_millis(1),
                handler: "test".into(),
                remember_me: false,
                client_address: "192.0.2.7".into(),
            }),
            key_id: None,
            fields: Default::default(),
        }
    }

    #[tokio::test]
    async fn restarted_engine_keeps_sessions_and_settings() {
        let key = ClusterKey::new(KeyId(1), [1; 32].into(), WallMs::ZERO);
        let raised_lifetime_ms = 91 * 86_400_000;
        let parts = EventLoopParts {
            node: NodeName::parse("n1").unwrap(),
            incarnation: fresh_incarnation().unwrap(),
            keyring: Arc::new(KeyRing::new(None, key, None).unwrap()),
            silent_seeds: 0,
            registry: prometheus::Registry::new(),
            tune: Box::new(|_| {}),
            digest_key: [3; 32],
            board: Arc::default(),
        };
        let (handle, mut inbox) = EngineInbox::open(parts, Clock::new()).unwrap();
        let (_network, events) = mpsc::channel(1);
        let engine = inbox.build_engine().unwrap();
        let before_panic = async {
            assert!(handle.ready_within(Duration::from_secs(10)).await);
            let initial_lifetime_ms = handle.max_lifetime_ms();
            let limit_one = EngineTuning {
                expected_nodes: 0,

                max_entries: 1,
                logout_on_expiry: false,
                max_lifetime_ms: 1,
            };
            handle.tune(limit_one);
            assert_eq!(
                handle.max_lifetime_ms(),
                initial_lifetime_ms,
                "the maximum lifetime never decreases"
            );
            let created = handle.create(session()).await.unwrap();
            handle.drain().await.ok();
            created.body.id.clone()
        };
        let served = catch_panic(inbox.serve(engine, PanickingTransport, events));
        let (served, first) = tokio::join!(served, before_panic);
        assert!(served.unwrap_err().to_string().contains("it breaks"));

        let next = fresh_incarnation().unwrap();
        inbox.prepare_restart(next);
        assert_eq!(handle.readiness(), Readiness::Bootstrapping);
        let me = Member {
            node: handle.node().clone(),
            incarnation: next,
        };
        let (transport, events) = MemoryNet::default().join(&inbox);
        let engine = inbox.build_engine().unwrap();
        let after_restart = async {
            assert!(handle.ready_within(Duration::from_secs(10)).await);
            assert!(
                handle.find(&first).is_some(),
                "the session survives the restart"
            );
            let status = handle.status().await.unwrap();
            assert_eq!(status.me, me, "the engine has the new incarnation");
            let full = Err(ReplicationError::Denied(CreateTicketError::Full));
            assert_eq!(handle.create(session()).await.map(drop), full);
            let limit_two = EngineTuning {
                expected_nodes: 0,

                max_entries: 2,
                logout_on_expiry: false,
                max_lifetime_ms: raised_lifetime_ms,
            };
            handle.tune(limit_two);
            assert_eq!(handle.max_lifetime_ms(), raised_lifetime_ms);
            assert!(handle.create(session()).await.is_ok());
            assert_eq!(handle.store().sessions_of("ada").len(), 2);
        };
        tokio::select! {
            _ = inbox.serve(engine, transport, events) => panic!("the event loop exited"),
            () = after_restart => {}
        }
    }
}
