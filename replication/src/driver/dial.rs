//! Dials peers, with one long-lived task per address.
//!
//! A task connects, exchanges the hello ([`super::hello`]), and runs the link ([`super::link`])
//! until it breaks. It redials immediately after a stable link or an incoming connection from the
//! peer. Otherwise it backs off from 50 ms to 500 ms, so a returning peer is noticed within a
//! second. If a node has several addresses, only one task at a time sends it a hello; the others
//! wait until that link is gone.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use castor_proto::hello::HelloRefusal;
use castor_proto::ids::NodeName;
use castor_proto::message::Phase;
use castor_proto::version::{MIN_UNRESTRICTED, VersionRange};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, timeout};

use super::clock;
use super::hello::{self, DialError, FatalNetworkError};
use super::link;
use super::peers::EstablishedLink;
use super::shared::NetworkState;
use super::transport::NetEvent;

const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// Pause after a refusal that only an operator can resolve.
const REFUSED_PAUSE: Duration = Duration::from_secs(2);
/// How long a new node keeps looking for a peer that accepts it before a permanent refusal is
/// fatal.
const REFUSAL_GRACE: Duration = Duration::from_secs(1);
/// After a link that lasted less than this, the next attempt backs off.
const STABLE_LINK_AGE: Duration = Duration::from_secs(1);
/// How often this node's own address is redialed, in case another node has taken it over.
const OWN_ADDRESS_PAUSE: Duration = Duration::from_secs(30);

/// Spawns a dialer for each address received.
pub(super) async fn dial_loop(
    shared: Arc<NetworkState>,
    mut addresses: mpsc::Receiver<SocketAddr>,
) {
    loop {
        let address = tokio::select! {
            () = shared.stopping() => return,
            Some(address) = addresses.recv() => address,
        };
        let dialer = Dialer {
            shared: Arc::clone(&shared),
            address,
            wake: shared.registry().dialer_waker(&address),
            backoff: MIN_BACKOFF,
            refused_since: None,
            heard_at: clock::instant(),
            last_problem: None,
        };
        shared.fuse.spawn(dialer.run());
    }
}

/// The exclusive right to send a hello to a node. It is held until the resulting link ends.
struct HelloPermit {
    shared: Arc<NetworkState>,
    node: NodeName,
}

impl Drop for HelloPermit {
    fn drop(&mut self) {
        self.shared.registry().release_hello_permit(&self.node);
    }
}

struct Dialer {
    shared: Arc<NetworkState>,
    address: SocketAddr,
    backoff: Duration,
    refused_since: Option<Instant>,
    /// When this address last responded or had a link.
    heard_at: Instant,
    /// The last logged problem, so that it is not repeated for every attempt.
    last_problem: Option<String>,
    /// Notified when a peer at this address connects to this node.
    wake: Arc<Notify>,
}

impl Dialer {
    async fn run(mut self) {
        self.shared.known_addresses.insert(self.address);
        while !self.shared.is_stopping() {
            match self.attempt().await {
                Ok((established, permit)) => {
                    self.on_connected();
                    let started_at = clock::instant();
                    link::run(&self.shared, established).await;
                    drop(permit);
                    self.heard_at = clock::instant();
                    if started_at.elapsed() >= STABLE_LINK_AGE {
                        self.backoff = MIN_BACKOFF;
                    } else {
                        let pause = self.next_backoff();
                        self.pause(pause).await;
                    }
                    continue;
                }
                Err(failure) => {
                    let responded =
                        !matches!(failure, DialError::Unreachable | DialError::Interrupted);
                    self.on_failure(failure).await;
                    if responded {
                        self.heard_at = clock::instant();
                    }
                }
            }
            let forget_after = self.shared.config.forget_after;
            let now = clock::instant();
            // Mark the seed as silent before the engine forgets the member, so that it is counted
            // as absent throughout (rule 38).
            if now.duration_since(self.heard_at) > self.shared.config.gossip.forget_after / 2 {
                self.shared.registry().mark_silent(self.address);
            }
            if self
                .shared
                .registry()
                .expire_address(&self.address, now, forget_after)
            {
                break;
            }
        }
        self.shared.known_addresses.remove(&self.address);
    }

    fn on_connected(&mut self) {
        self.refused_since = None;
        self.last_problem = None;
    }

    /// Logs and counts a failed attempt, then waits before the next one.
    async fn on_failure(&mut self, failure: DialError) {
        let pause = match failure {
            DialError::Unreachable => {
                self.refused_since = None;
                self.next_backoff()
            }
            DialError::Tls(error) => {
                self.shared.metrics.record_rejection("tls");
                self.record_refusal(format!("refused in the TLS handshake: {error}"));
                REFUSED_PAUSE
            }
            DialError::Protocol(problem) => {
                self.shared.metrics.record_rejection("hello");
                self.record_refusal(format!("does not speak properly: {problem}"));
                REFUSED_PAUSE
            }
            DialError::Refused(refusal) => self.on_refused(refusal).await,
            DialError::AlreadyLinked(node) => {
                self.wait_while_linked(&node).await;
                MIN_BACKOFF
            }
            DialError::CallbackRequested(node) => {
                let pause = self.next_backoff();
                if timeout(pause, self.wait_until_linked(&node)).await.is_err() {
                    if pause >= MAX_BACKOFF {
                        let own = self.shared.advertise();
                        self.record_refusal(format!("answers, and does not call back at {own}"));
                    }
                    return;
                }
                self.wait_while_linked(&node).await;
                self.backoff = MIN_BACKOFF;
                // The other end dials as soon as it can.
                MIN_BACKOFF
            }
            DialError::Banned => {
                self.shared.metrics.record_rejection("hello");
                self.log_problem("is banned here".to_owned());
                // Startup does not wait for a banned seed.
                self.shared.registry().mark_responded(self.address);
                REFUSED_PAUSE
            }
            DialError::NameConflict => {
                self.shared.metrics.record_rejection("name_in_use");
                self.log_problem("has the name of another process, which answers".to_owned());
                MAX_BACKOFF
            }
            DialError::Interrupted | DialError::Stopping => return,
        };
        self.pause(pause).await;
    }

    async fn wait_until_linked(&self, node: &NodeName) {
        let mut changes = self.shared.registry().watch_links();
        // Not `wait_for`: it would take the registry's lock while it holds its own, and the code that
        // counts links takes them in the opposite order. The same holds below.
        loop {
            let linked = self.shared.registry().has_link(node);
            if linked || changes.changed().await.is_err() {
                break;
            }
        }
    }

    /// Waits while `node` is linked or another task holds its permit.
    async fn wait_while_linked(&self, node: &NodeName) {
        let mut changes = self.shared.registry().watch_links();
        let link_lost = async {
            loop {
                let taken = self.shared.registry().is_taken(node, self.address);
                if !taken || changes.changed().await.is_err() {
                    break;
                }
            }
        };
        tokio::select! {
            () = self.shared.stopping() => {}
            () = link_lost => {}
        }
    }

    async fn pause(&self, pause: Duration) {
        tokio::select! {
            () = self.shared.stopping() => {}
            () = self.wake.notified() => {}
            () = sleep(pause) => {}
        }
    }

    fn next_backoff(&mut self) -> Duration {
        let pause = self.backoff;
        self.backoff = (pause * 2).min(MAX_BACKOFF);
        pause
    }

    /// A refusal proves that a node exists, so this one must not start a second cluster (rule 40).
    fn record_refusal(&mut self, reason: String) {
        self.shared
            .registry()
            .mark_refused(self.address, reason.clone());
        self.log_problem(reason);
    }

    fn log_problem(&mut self, problem: String) {
        if self.last_problem.as_ref() != Some(&problem) {
            // Log reference: cluster/refused | Two nodes do not accept each other | Look up [the problem](#cluster-connection-errors). If
            // unknown hosts can reach the port, block them
            tracing::warn!(address = %self.address, problem, "no link to peer");
            self.last_problem = Some(problem);
        }
    }

    async fn on_refused(&mut self, refusal: HelloRefusal) -> Duration {
        if refusal == HelloRefusal::SelfConnection {
            // The address is an alias of this node, which does not count as a seed's response.
            // Neither does any other refusal: that process belongs to a cluster, which this node
            // must not create a second time.
            self.shared.registry().mark_own(self.address);
            return OWN_ADDRESS_PAUSE;
        }
        let own = self.shared.wire_versions();
        if let HelloRefusal::NoCommonVersion(other) = refusal {
            return self.on_version_mismatch(own, other).await;
        }
        self.record_refusal(format!("hello refused: {refusal}"));
        match refusal {
            HelloRefusal::NoCommonKey => {
                // If two nodes without a common key start at the same time, only one of them exits.
                let has_lower_address = self.shared.advertise() < self.address;
                let grace = if has_lower_address {
                    4 * REFUSAL_GRACE
                } else {
                    2 * REFUSAL_GRACE
                };
                self.on_permanent_refusal(FatalNetworkError::NoCommonKey, grace)
                    .await
            }
            HelloRefusal::Banned if own.max < MIN_UNRESTRICTED.number() => {
                self.report_fatal(FatalNetworkError::Outdated).await
            }
            HelloRefusal::Banned => self.report_fatal(FatalNetworkError::Banned).await,
            HelloRefusal::NameInUse { address } => {
                let since = *self.refused_since.get_or_insert_with(clock::instant);
                if since.elapsed() >= self.shared.config.name_conflict_timeout {
                    self.report_fatal(FatalNetworkError::NameInUse { address })
                        .await;
                }
                MAX_BACKOFF
            }
            _ => REFUSED_PAUSE,
        }
    }

    async fn on_version_mismatch(&mut self, own: VersionRange, other: VersionRange) -> Duration {
        let reason = FatalNetworkError::NoCommonVersion { own, other };
        self.record_refusal(format!("hello refused: {reason}"));
        // If two such nodes start at the same time, only the older release exits.
        let grace = if own.max < other.min {
            REFUSAL_GRACE
        } else {
            2 * REFUSAL_GRACE
        };
        self.on_permanent_refusal(reason, grace).await
    }

    /// Makes a new node without links exit, since it would otherwise start an empty cluster next to
    /// the one that holds the sessions. A node that has served or has another peer keeps running,
    /// and assumes that the other side is misconfigured.
    async fn on_permanent_refusal(
        &mut self,
        reason: FatalNetworkError,
        grace: Duration,
    ) -> Duration {
        if !self.is_new() {
            return REFUSED_PAUSE;
        }
        let since = *self.refused_since.get_or_insert_with(clock::instant);
        if since.elapsed() >= grace && self.shared.registry().links().is_empty() {
            self.report_fatal(reason).await;
        }
        MAX_BACKOFF
    }

    /// Whether this node has not served any request yet.
    fn is_new(&self) -> bool {
        matches!(
            *self.shared.phase.borrow(),
            Phase::Empty | Phase::Bootstrapping
        )
    }

    async fn report_fatal(&self, reason: FatalNetworkError) -> Duration {
        self.shared.emit(NetEvent::Fatal(reason.to_string())).await;
        REFUSED_PAUSE
    }

    async fn attempt(&self) -> Result<(EstablishedLink, Option<HelloPermit>), DialError> {
        let established = async {
            // Discard a wakeup from before this attempt.
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                () = std::future::ready(()) => {}
            }
            let dialed = tokio::select! {
                biased;
                dialed = hello::connect(&self.shared, self.address) => dialed?,
                () = self.wake.notified() => return Err(DialError::Interrupted),
            };
            let node = dialed.node(&self.shared.cluster);
            // Send no hello to a banned node. It could make this node exit by refusing it as
            // banned.
            let banned = |node: &NodeName| dialed.is_banned(&self.shared, node);
            if node.as_ref().is_some_and(banned) {
                return Err(DialError::Banned);
            }
            let permit = node.map(|node| self.acquire_permit(node)).transpose()?;
            let established = hello::exchange(&self.shared, dialed, None).await?;
            Ok((established, permit))
        };
        tokio::select! {
            biased;
            () = self.shared.stopping() => Err(DialError::Stopping),
            established = established => established,
        }
    }

    fn acquire_permit(&self, node: NodeName) -> Result<HelloPermit, DialError> {
        if !self.shared.registry().acquire_hello_permit(&node) {
            return Err(DialError::AlreadyLinked(node));
        }
        let shared = Arc::clone(&self.shared);
        Ok(HelloPermit { shared, node })
    }
}
