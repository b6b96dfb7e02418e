//! Calls peers: one task per address, for ever.
//!
//! A task connects, says hello ([`super::hello`]), runs the link ([`super::link`]) until it breaks, and calls again: at
//! once after a working link or when the peer itself has called, otherwise after a pause that doubles from 50 ms to 500
//! ms, so that a peer's return is noticed within a second. When a node has several addresses, only one task at a time
//! says hello to it; the others wait until its link is gone.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use castor_proto::hello::Refusal;
use castor_proto::ids::NodeName;
use castor_proto::message::Phase;
use castor_proto::version::{CURRENT, VersionRange};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, timeout};

use super::clock;
use super::hello::{self, Miss, NetFatal};
use super::link;
use super::peers::Up;
use super::shared::Shared;
use super::transport::NetEvent;

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// Pause after a refusal that only an operator can resolve.
const REFUSED_PAUSE: Duration = Duration::from_secs(2);
/// So long a new node looks for a peer that takes it before a refusal for its version ends it.
const ALONE: Duration = Duration::from_secs(1);
/// A link that lasted this long counts as working. After a shorter one the next call waits.
const STABLE: Duration = Duration::from_secs(1);
/// How often this node's own address is called again: another node may have it by then.
const OWN_PAUSE: Duration = Duration::from_secs(30);

/// Calls each of these addresses from now on.
pub(super) async fn call_all(shared: Arc<Shared>, mut addresses: mpsc::Receiver<SocketAddr>) {
    loop {
        let address = tokio::select! {
            () = shared.stopping() => return,
            Some(address) = addresses.recv() => address,
        };
        let caller = Caller {
            shared: Arc::clone(&shared),
            address,
            wake: shared.registry().wake(&address),
            backoff: BACKOFF_MIN,
            refused_since: None,
            heard_at: clock::instant(),
            complaint: None,
        };
        shared.fuse.spawn(caller.run());
    }
}

/// The right to say hello to a node: one task at a time has it, until the link that results from it
/// ends.
struct Greeting {
    shared: Arc<Shared>,
    node: NodeName,
}

impl Drop for Greeting {
    fn drop(&mut self) {
        self.shared.registry().greeted(&self.node);
    }
}

/// Calls one address.
struct Caller {
    shared: Arc<Shared>,
    address: SocketAddr,
    backoff: Duration,
    refused_since: Option<Instant>,
    /// When the last link or answer from this address ended.
    heard_at: Instant,
    /// The last logged problem, so that it is not repeated with every call.
    complaint: Option<String>,
    /// Notified when a peer at this address has called.
    wake: Arc<Notify>,
}

impl Caller {
    async fn run(mut self) {
        self.shared.known.insert(self.address);
        while !self.shared.is_stopping() {
            match self.attempt().await {
                Ok((up, greeting)) => {
                    self.answered();
                    let began = clock::instant();
                    link::run(&self.shared, up).await;
                    drop(greeting);
                    self.heard_at = clock::instant();
                    if began.elapsed() >= STABLE {
                        self.backoff = BACKOFF_MIN;
                    } else {
                        let pause = self.next_backoff();
                        self.pause(pause).await;
                    }
                    continue;
                }
                Err(miss) => {
                    let is_heard = !matches!(miss, Miss::Unreachable | Miss::Woken);
                    self.missed(miss).await;
                    if is_heard {
                        self.heard_at = clock::instant();
                    }
                }
            }
            let after = self.shared.config.forget_after;
            let now = clock::instant();
            // Before the engine forgets the member, so that a seed is missed without a gap (rule 38).
            if now.duration_since(self.heard_at) > self.shared.config.gossip.forget_after / 2 {
                self.shared.registry().fell_silent(self.address);
            }
            if self.shared.registry().forget(&self.address, now, after) {
                break;
            }
        }
        self.shared.known.remove(&self.address);
    }

    fn answered(&mut self) {
        self.refused_since = None;
        self.complaint = None;
    }

    /// Logs, counts, and waits before the next call.
    async fn missed(&mut self, miss: Miss) {
        let pause = match miss {
            Miss::Unreachable => {
                self.refused_since = None;
                self.next_backoff()
            }
            Miss::Tls(error) => {
                self.shared.metrics.rejected("tls");
                self.note_refusal(format!("refused in the TLS handshake: {error}"));
                REFUSED_PAUSE
            }
            Miss::Protocol(problem) => {
                self.shared.metrics.rejected("hello");
                self.note_refusal(format!("does not speak properly: {problem}"));
                REFUSED_PAUSE
            }
            Miss::Refused(refusal) => self.refused(refusal).await,
            Miss::Linked(node) => {
                self.while_linked(&node).await;
                BACKOFF_MIN
            }
            Miss::Knocked(node) => {
                let pause = self.next_backoff();
                if timeout(pause, self.until_linked(&node)).await.is_err() {
                    if pause >= BACKOFF_MAX {
                        let own = self.shared.advertise();
                        self.note_refusal(format!("answers, and does not call back at {own}"));
                    }
                    return;
                }
                self.while_linked(&node).await;
                self.backoff = BACKOFF_MIN;
                // The other end calls at once when it can.
                BACKOFF_MIN
            }
            Miss::Banned => {
                self.shared.metrics.rejected("hello");
                self.complain("is banned here".to_owned());
                // Nobody waits for a banned seed.
                self.shared.registry().answered(self.address);
                REFUSED_PAUSE
            }
            Miss::Impostor => {
                self.shared.metrics.rejected("name_in_use");
                self.complain("has the name of another process, which answers".to_owned());
                BACKOFF_MAX
            }
            Miss::Woken | Miss::Stopping => return,
        };
        self.pause(pause).await;
    }

    /// Waits until there is a link to this node.
    async fn until_linked(&self, node: &NodeName) {
        let mut changes = self.shared.registry().changes();
        // Not `wait_for`: it would take the registry's lock while it holds its own, and the code that
        // counts links takes them in the opposite order. The same holds below.
        loop {
            let linked = self.shared.registry().has_link(node);
            if linked || changes.changed().await.is_err() {
                break;
            }
        }
    }

    /// Waits while this node is linked, or another task says hello to it.
    async fn while_linked(&self, node: &NodeName) {
        let mut changes = self.shared.registry().changes();
        let until_it_breaks = async {
            loop {
                let taken = self.shared.registry().is_taken(node, self.address);
                if !taken || changes.changed().await.is_err() {
                    break;
                }
            }
        };
        tokio::select! {
            () = self.shared.stopping() => {}
            () = until_it_breaks => {}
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
        self.backoff = (pause * 2).min(BACKOFF_MAX);
        pause
    }

    /// A node is there, so this one must not start a cluster beside it (rule 40).
    fn note_refusal(&mut self, why: String) {
        self.shared.registry().refused(self.address, why.clone());
        self.complain(why);
    }

    fn complain(&mut self, problem: String) {
        if self.complaint.as_ref() != Some(&problem) {
            // Log reference: cluster/refused | Two nodes do not accept each other | Look up [the problem](#cluster-connection-errors). If
            // unknown hosts can reach the port, block them
            tracing::warn!(address = %self.address, problem, "no link to peer");
            self.complaint = Some(problem);
        }
    }

    async fn refused(&mut self, refusal: Refusal) -> Duration {
        if refusal == Refusal::Yourself {
            // This is this node's own address under another name, which does not count as an answer. Nor
            // does any other refusal: the process there belongs to a cluster, and this node must not found
            // that cluster again.
            self.shared.registry().is_ours(self.address);
            return OWN_PAUSE;
        }
        let own = self.shared.wire();
        if let Refusal::NoCommonVersion(other) = refusal {
            return self.apart(own, other).await;
        }
        self.note_refusal(format!("hello refused: {refusal}"));
        match refusal {
            Refusal::NoCommonKey => {
                // When two nodes without a common key start at the same moment, only one of them ends.
                let is_first = self.shared.advertise() < self.address;
                let patience = if is_first { 4 * ALONE } else { 2 * ALONE };
                self.stranded(NetFatal::NoCommonKey, patience).await
            }
            Refusal::Banned if own.max < CURRENT.number() => self.fatal(NetFatal::Behind).await,
            Refusal::Banned => self.fatal(NetFatal::Banned).await,
            Refusal::NameInUse { address } => {
                let since = *self.refused_since.get_or_insert_with(clock::instant);
                if since.elapsed() >= self.shared.config.name_patience {
                    self.fatal(NetFatal::NameInUse { address }).await;
                }
                BACKOFF_MAX
            }
            _ => REFUSED_PAUSE,
        }
    }

    /// Refused for its version.
    async fn apart(&mut self, own: VersionRange, other: VersionRange) -> Duration {
        let why = NetFatal::Apart { own, other };
        self.note_refusal(format!("hello refused: {why}"));
        // When two such nodes start at the same moment, only the older one ends.
        let patience = if own.max < other.min {
            ALONE
        } else {
            2 * ALONE
        };
        self.stranded(why, patience).await
    }

    /// Refused for something that lasts. Alone, this node would found an empty cluster beside the one that its users are signed
    /// in to. A node that has tickets or another peer continues: from its view, the other one is the stranger.
    async fn stranded(&mut self, why: NetFatal, patience: Duration) -> Duration {
        if !self.is_new() {
            return REFUSED_PAUSE;
        }
        let since = *self.refused_since.get_or_insert_with(clock::instant);
        if since.elapsed() >= patience && self.shared.registry().links().is_empty() {
            self.fatal(why).await;
        }
        BACKOFF_MAX
    }

    /// Whether this node has not served any request yet.
    fn is_new(&self) -> bool {
        matches!(
            *self.shared.phase.borrow(),
            Phase::Empty | Phase::Bootstrapping
        )
    }

    async fn fatal(&self, why: NetFatal) -> Duration {
        self.shared.emit(NetEvent::Fatal(why.to_string())).await;
        REFUSED_PAUSE
    }

    async fn attempt(&self) -> Result<(Up, Option<Greeting>), Miss> {
        let up = async {
            // A call that came before this one began does not count.
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                () = std::future::ready(()) => {}
            }
            let dialled = tokio::select! {
                biased;
                dialled = hello::connect(&self.shared, self.address) => dialled?,
                () = self.wake.notified() => return Err(Miss::Woken),
            };
            let node = dialled.node(&self.shared.cluster);
            // Its answer must not count: it could stop this node by calling it banned.
            let banned = |node: &NodeName| dialled.is_banned(&self.shared, node);
            if node.as_ref().is_some_and(banned) {
                return Err(Miss::Banned);
            }
            let greeting = node.map(|node| self.greet(node)).transpose()?;
            let up = hello::hello(&self.shared, dialled, None).await?;
            Ok((up, greeting))
        };
        tokio::select! {
            biased;
            () = self.shared.stopping() => Err(Miss::Stopping),
            up = up => up,
        }
    }

    fn greet(&self, node: NodeName) -> Result<Greeting, Miss> {
        if !self.shared.registry().greet(&node) {
            return Err(Miss::Linked(node));
        }
        let shared = Arc::clone(&self.shared);
        Ok(Greeting { shared, node })
    }
}
