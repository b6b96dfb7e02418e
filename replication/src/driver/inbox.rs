//! What outlives an incarnation: the queues that requests arrive in, and the tickets.
//!
//! When the engine has to start again in a running process, requests reach the next one through the same queues.
//! Promises: the next engine is a new incarnation, which has no vote in old views (rule 1); it keeps the tickets that
//! belong to sessions, so that nothing is lost that no other node has; and it fills itself from its peers before it
//! serves.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use castor_proto::delta::Entry;
use castor_proto::ids::{Incarnation, Member};
use castor_proto::message::Phase;
use castor_proto::seal::keyring::{KeyRing, Purpose};
use tokio::sync::{Mutex, mpsc, watch};

use super::clock::{Clock, entropy};
use super::handle::{Handle, Job, Progress, Shown};
use super::log;
use super::metrics::Metrics;
use super::reach_metrics::ReachMetrics;
use super::{Parts, StartError};
use crate::engine::{
    Config, Engine, NodeState, Reachability, Standing, Stats, Store, TicketKeys, Tuning,
};

/// Requests that wait for the event loop; further ones are refused.
const JOBS: usize = 8192;

/// Taken-over logouts that wait for a sender.
const DUTIES: usize = 1024;

/// Where requests reach the engine.
pub(super) struct Inbox {
    pub(super) jobs: mpsc::Receiver<Job>,
    pub(super) keyrings: mpsc::Receiver<Arc<KeyRing>>,
    tuned: watch::Receiver<Option<Tuning>>,
    pub(super) shared: Arc<Shown>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) clock: Clock,
    pub(super) progress: watch::Sender<Progress>,
    pub(super) duties: mpsc::Sender<Entry>,
    config: Config,
    store: Arc<Store>,
    stats: Arc<Stats>,
    silent_seeds: usize,
}

impl Inbox {
    /// Opens the queues; no engine reads them yet.
    pub(super) fn open(parts: Parts, clock: Clock) -> Result<(Handle, Self), StartError> {
        let me = Member {
            node: parts.node.clone(),
            incarnation: parts.incarnation,
        };
        let mut config = Config::new(me, parts.digest_key);
        (parts.tune)(&mut config);
        let metrics = Arc::new(Metrics::new(&parts.registry)?);
        let reach_metrics = ReachMetrics::new(&parts.registry, parts.node.as_str())?;
        metrics.limit_tickets(config.entries_max);
        let store = Arc::new(Store::new(parts.digest_key));
        let stats = Arc::new(Stats::default());
        let shared = Arc::new(Shown {
            node: parts.node,
            standing: Standing::new(clock.mono()),
            keyring: ArcSwap::new(parts.keyring),
            longest_life_ms: AtomicU64::new(config.longest_life_ms),
            board: parts.board,
            reachability: ArcSwap::default(),
            held_back: watch::channel(false).0,
            advice: OnceLock::new(),
            reach_metrics,
        });
        let (jobs, job_queue) = mpsc::channel(JOBS);
        let (new_keys, keyrings) = mpsc::channel(4);
        let (tuning, tuned) = watch::channel(None);
        let (progress, watching) = watch::channel(Progress::default());
        let (duties, duty_queue) = mpsc::channel(DUTIES);
        let handle = Handle {
            jobs,
            store: Arc::clone(&store),
            stats: Arc::clone(&stats),
            shared: Arc::clone(&shared),
            clock: clock.clone(),
            metrics: Arc::clone(&metrics),
            events: watching,
            duties: Arc::new(Mutex::new(duty_queue)),
            new_keys,
            tuning,
        };
        let inbox = Self {
            jobs: job_queue,
            keyrings,
            tuned,
            shared,
            metrics,
            clock,
            progress,
            duties,
            config,
            store,
            stats,
            silent_seeds: parts.silent_seeds,
        };
        Ok((handle, inbox))
    }

    /// Prepares for the next incarnation. Until that has filled itself, this node serves no
    /// requests.
    pub(super) fn leave_to(&mut self, next: Incarnation) {
        self.config.me.incarnation = next;
        // Whatever was kept has come already, or comes to an engine that has started.
        self.config.hold = false;
        self.config.first_start = false;
        self.config.may_start_alone |= self.progress.borrow().bootstrapped;
        self.shared.standing.set(NodeState {
            phase: Phase::Empty,
            serving: false,
            at: self.clock.mono(),
        });
        self.progress.send_modify(|_| {});
    }

    pub(super) fn show_reachability(&self, now: Reachability) {
        let now = Arc::new(now);
        let before = self.shared.reachability.swap(Arc::clone(&now));
        // A node that starts reaches nobody at first, and that is no news.
        let has_started = self.progress.borrow().bootstrapped;
        if has_started && (before.connectivity, before.primary) != (now.connectivity, now.primary) {
            log::reachability(&now);
        }
    }

    /// Settings that have changed since the last call.
    pub(super) fn tuned(&mut self) -> Option<Tuning> {
        // An error means that every handle is gone, and the event loop is about to end.
        if !self.tuned.has_changed().unwrap_or(false) {
            return None;
        }
        let tuning = self.tuned.borrow_and_update().clone()?;
        // The next incarnation starts with them.
        self.metrics.limit_tickets(tuning.entries_max);
        self.config.tune(tuning.clone());
        Some(tuning)
    }

    /// The engine of the present incarnation.
    pub(super) fn engine(&self) -> Result<Engine, StartError> {
        let mut seed = [0; 32];
        entropy(&mut seed)?;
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

/// The keys for ids made from now on.
pub(super) fn ticket_keys(ring: &KeyRing) -> TicketKeys {
    let current = ring.current();
    TicketKeys {
        key_id: current.id().0,
        check: *current.subkey(Purpose::TicketCheck),
        tag: *current.subkey(Purpose::NodeTag),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use castor_proto::ids::NodeName;
    use castor_proto::message::PeerMessage;
    use castor_proto::seal::{ClusterKey, KeyId};
    use castor_proto::ticket::{Payload, Principal, Tgt};

    use super::*;
    use crate::driver::contain::contained;
    use crate::driver::memory::MemoryNet;
    use crate::driver::transport::Transport;
    use crate::driver::{Readiness, RequestError, fresh_incarnation};
    use crate::engine::{Denied, HostClock, NewReusable, Upgrade};

    /// A network that does not survive a drain.
    struct Frail;

    impl Transport for Frail {
        fn refused(&mut self, _: &Member, _: &'static str) {}

        fn set_phase(&mut self, phase: Phase) {
            assert_ne!(phase, Phase::Draining, "it breaks");
        }

        fn set_clock(&mut self, _: HostClock) {}

        fn set_upgrade(&mut self, _: Upgrade) {}

        fn removed(&mut self, _: &Member) {}

        fn send(&mut self, _: &Member, _: Vec<PeerMessage>) {}
    }

    fn session() -> NewReusable {
        let principal = Principal {
            id: "ada".into(),
            attributes: Vec::new(),
        };
        NewReusable {
            id: None,
            life_ms: 28_800_000,
            idle_ms: 7_200_000,
            ancestors: Vec::new(),
            payload: Payload::Tgt(Tgt {
                principal,
                authenticated_at: 1,
                handler: "test".into(),
                remember_me: false,
                client_address: "192.0.2.7".into(),
            }),
            key_id: None,
            fields: Default::default(),
        }
    }

    #[tokio::test]
    async fn an_engine_that_panics_is_followed_by_another_one_with_its_sessions_and_settings() {
        let key = ClusterKey::new(KeyId(1), [1; 32].into(), 0);
        let longest_ms = 91 * 86_400_000;
        let parts = Parts {
            node: NodeName::parse("n1").unwrap(),
            incarnation: fresh_incarnation().unwrap(),
            keyring: Arc::new(KeyRing::new(None, key, None).unwrap()),
            silent_seeds: 0,
            registry: prometheus::Registry::new(),
            tune: Box::new(|_| {}),
            digest_key: [3; 32],
            board: Arc::default(),
        };
        let (handle, mut inbox) = Inbox::open(parts, Clock::new()).unwrap();
        let (_network, events) = mpsc::channel(1);
        let engine = inbox.engine().unwrap();
        let begin = async {
            assert!(handle.ready_within(Duration::from_secs(10)).await);
            let longest = handle.longest_life_ms();
            let one = Tuning {
                expect: 0,

                entries_max: 1,
                tell_expired: false,
                longest_life_ms: 1,
            };
            handle.tune(one);
            assert_eq!(handle.longest_life_ms(), longest, "older sessions live on");
            let created = handle.create(session()).await.unwrap();
            handle.drain().await.ok();
            created.body.id.clone()
        };
        let served = contained(inbox.serve(engine, Frail, events));
        let (served, first) = tokio::join!(served, begin);
        assert!(served.unwrap_err().contains("it breaks"));

        let next = fresh_incarnation().unwrap();
        inbox.leave_to(next);
        assert_eq!(handle.readiness(), Readiness::Bootstrapping);
        let me = Member {
            node: handle.node().clone(),
            incarnation: next,
        };
        let (transport, events) = MemoryNet::default().join(&me);
        let engine = inbox.engine().unwrap();
        let go_on = async {
            assert!(handle.ready_within(Duration::from_secs(10)).await);
            assert!(handle.find(&first).is_some(), "the session is there");
            let status = handle.status().await.unwrap();
            assert_eq!(status.me, me, "another incarnation");
            let full = Err(RequestError::Denied(Denied::Full));
            assert_eq!(handle.create(session()).await.map(drop), full);
            let more = Tuning {
                expect: 0,

                entries_max: 2,
                tell_expired: false,
                longest_life_ms: longest_ms,
            };
            handle.tune(more);
            assert_eq!(handle.longest_life_ms(), longest_ms);
            assert!(handle.create(session()).await.is_ok());
            assert_eq!(handle.store().sessions_of("ada").len(), 2);
        };
        tokio::select! {
            _ = inbox.serve(engine, transport, events) => panic!("it ended"),
            () = go_on => {}
        }
    }
}
