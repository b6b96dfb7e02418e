//! JSON queries between nodes.
//!
//! Modules register a handler for each topic. Every node gossips the topics that it supports, so
//! that older releases are not queried. Queries run concurrently, each has a timeout, and a query
//! to several nodes returns a result for each.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use castor_proto::ids::NodeName;
use castor_replication::driver::{
    GossipNotes, IncomingQuery, NetworkHandle, PeerQueryError, ReplicationHandle,
    member_state_label, notes_in_namespace,
};
use castor_replication::engine::PeerStatus;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;

const GOSSIP_PREFIX: &str = "answers";
/// How long gossip may take to announce a peer's topics.
const GOSSIP_DELAY: Duration = Duration::from_secs(1);

type ResponseFuture = std::pin::Pin<Box<dyn Future<Output = Option<Vec<u8>>> + Send>>;
type QueryHandler = Arc<dyn Fn(NodeName, Box<RawValue>) -> ResponseFuture + Send + Sync>;

#[derive(Serialize, Deserialize)]
struct QueryEnvelope<'a> {
    #[serde(rename = "about")]
    topic: &'a str,
    #[serde(rename = "question", borrow)]
    query: &'a RawValue,
}

/// Sends queries to peers and handles theirs. Cheap to clone.
#[derive(Clone)]
pub struct PeerQueries {
    handle: ReplicationHandle,
    links: Arc<NetworkHandle>,
    /// The queue outlives a run of [`Self::serve`], so that a restart loses no query.
    incoming: Arc<Mutex<Option<mpsc::Receiver<IncomingQuery>>>>,
    handlers: Arc<RwLock<HashMap<&'static str, QueryHandler>>>,
}

impl std::fmt::Debug for PeerQueries {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PeerQueries")
    }
}

impl PeerQueries {
    /// Creates the client. Register handlers with [`Self::register`], and then run [`Self::serve`].
    pub fn new(handle: ReplicationHandle, links: Arc<NetworkHandle>) -> Self {
        Self {
            incoming: Arc::new(Mutex::new(handle.board().take_queries())),
            handle,
            links,
            handlers: Arc::default(),
        }
    }

    /// Handles the queries of the peers, including those queued since startup. Only the first client
    /// of a replica receives them.
    pub async fn serve(self) {
        let mut incoming = self.incoming.lock().await;
        let Some(incoming) = incoming.as_mut() else {
            return;
        };

        while let Some(query) = incoming.recv().await {
            // Use a separate task, because a handler may be slow.
            tokio::spawn(dispatch(Arc::clone(&self.handlers), query));
        }
    }

    /// Registers the handler for a topic. A query that does not deserialize as `Q` gets no
    /// response.
    pub fn register<Q, A, F>(
        &self,
        topic: &'static str,
        handler: impl Fn(NodeName, Q) -> F + Send + Sync + 'static,
    ) where
        Q: DeserializeOwned,
        A: Serialize,
        F: Future<Output = A> + Send + 'static,
    {
        let handler: QueryHandler = Arc::new(move |from, query| {
            let pending = serde_json::from_str(query.get()).map(|query| handler(from, query));
            Box::pin(async move { serde_json::to_vec(&pending.ok()?.await).ok() })
        });
        let mut handlers = self
            .handlers
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        handlers.insert(topic, handler);
        let notes: GossipNotes = handlers
            .keys()
            .map(|topic| ((*topic).to_owned(), "1".to_owned()))
            .collect();
        if let Err(error) = self.handle.board().publish(GOSSIP_PREFIX, &notes) {
            tracing::error!(%error, "cannot announce this node's supported queries to its peers");
        }
    }

    /// Returns the live peers that support a topic.
    pub fn peers_supporting(&self, topic: &str) -> Vec<NodeName> {
        let peer_notes = self.handle.board().peer_notes();
        let supports = |notes: &GossipNotes| {
            notes_in_namespace(notes, GOSSIP_PREFIX).any(|(name, _)| name == topic)
        };
        let peer_notes = peer_notes.borrow();
        let supporting = peer_notes.iter().filter(|(_, notes)| supports(notes));
        supporting.map(|(node, _)| node.clone()).collect()
    }

    /// Sends a query to one peer.
    ///
    /// # Errors
    /// See [`PeerQueryError`].
    pub async fn query<A: DeserializeOwned>(
        &self,
        node: &NodeName,
        topic: &str,
        query: &impl Serialize,
        timeout: Duration,
    ) -> Result<A, PeerQueryError> {
        let query = serde_json::value::to_raw_value(query).map_err(|_| PeerQueryError::TooLarge)?;
        let envelope = QueryEnvelope {
            topic,
            query: &query,
        };
        let envelope = serde_json::to_vec(&envelope).map_err(|_| PeerQueryError::TooLarge)?;
        let response = self.links.query(node, &envelope, timeout).await?;
        serde_json::from_slice(&response).map_err(|_| PeerQueryError::Refused)
    }

    /// Returns the linked peers that are ready or draining, even if they have not announced their
    /// topics yet.
    pub async fn reachable_peers(&self) -> Vec<NodeName> {
        let status = self.handle.status().await;
        let peers = status.map(|status| status.peers).unwrap_or_default();
        let serves = |peer: &PeerStatus| {
            peer.link
                && matches!(
                    member_state_label(peer.phase, peer.present),
                    "ready" | "draining"
                )
        };
        peers
            .into_iter()
            .filter(serves)
            .map(|peer| peer.node)
            .collect()
    }

    /// Returns all other members, in any state.
    pub async fn peers(&self) -> Vec<NodeName> {
        let status = self.handle.status().await;
        let peers = status.map(|status| status.peers).unwrap_or_default();
        peers.into_iter().map(|peer| peer.node).collect()
    }

    /// Returns the reachable peers that do not support a topic. Waits briefly for gossip, in case
    /// one has just started.
    pub async fn peers_lacking(&self, topic: &str) -> Vec<NodeName> {
        let mut gossip = self.handle.board().peer_notes();
        let mut outdated = self.reachable_peers().await;
        let wait = async {
            loop {
                let supporting = self.peers_supporting(topic);
                outdated.retain(|node| !supporting.contains(node));
                if outdated.is_empty() || gossip.changed().await.is_err() {
                    break;
                }
            }
        };
        // Any peer that remains after the delay runs an older release.
        let _ = tokio::time::timeout(GOSSIP_DELAY, wait).await;
        outdated
    }

    /// Queries several peers concurrently.
    pub async fn query_each<A: DeserializeOwned + Send + 'static>(
        &self,
        nodes: Vec<NodeName>,
        topic: &'static str,
        query: &(impl Serialize + Clone + Send + Sync + 'static),
        timeout: Duration,
    ) -> BTreeMap<NodeName, Result<A, PeerQueryError>> {
        let mut tasks = JoinSet::new();
        for node in nodes {
            let (this, query) = (self.clone(), query.clone());
            tasks.spawn(async move {
                let response = this.query(&node, topic, &query, timeout).await;
                (node, response)
            });
        }
        tasks.join_all().await.into_iter().collect()
    }

    /// Queries all peers that support the topic.
    pub async fn query_all<A: DeserializeOwned + Send + 'static>(
        &self,
        topic: &'static str,
        query: &(impl Serialize + Clone + Send + Sync + 'static),
        timeout: Duration,
    ) -> BTreeMap<NodeName, Result<A, PeerQueryError>> {
        self.query_each(self.peers_supporting(topic), topic, query, timeout)
            .await
    }
}

async fn dispatch(
    handlers: Arc<RwLock<HashMap<&'static str, QueryHandler>>>,
    query: IncomingQuery,
) {
    let Ok(envelope) = serde_json::from_slice::<QueryEnvelope<'_>>(&query.payload) else {
        return;
    };
    let pending = {
        let handlers = handlers.read().unwrap_or_else(PoisonError::into_inner);
        let handler = handlers.get(envelope.topic);
        handler.map(|handler| handler(query.from, envelope.query.to_owned()))
    };
    if let Some(pending) = pending
        && let Some(response) = pending.await
    {
        // The peer may have timed out.
        drop(query.reply.send(response));
    }
}
