//! Questions of one node to the others, as JSON.
//!
//! A module registers what it answers, by subject. Every node tells by gossip which subjects it knows, so a node of an older
//! release is not asked. Promises: one subject never waits for another; a question has a time limit; whoever asks all nodes
//! learns which of them did not answer.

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
use tokio::task::JoinSet;

/// The part of the application that writes the notes.
const GOSSIP_PREFIX: &str = "answers";
/// Within this time gossip tells what a node answers.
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

/// Asks other nodes, and answers them; cheap to clone.
#[derive(Clone)]
pub struct PeerQueries {
    handle: ReplicationHandle,
    links: Option<Arc<NetworkHandle>>,
    handlers: Arc<RwLock<HashMap<&'static str, QueryHandler>>>,
}

impl std::fmt::Debug for PeerQueries {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PeerQueries")
    }
}

impl PeerQueries {
    /// Asks through this node's links; a node without a network reaches nobody. Register the subjects that it answers with
    /// [`Self::answer`], then call [`Self::start`].
    pub fn new(handle: ReplicationHandle, links: Option<Arc<NetworkHandle>>) -> Self {
        Self {
            handle,
            links,
            handlers: Arc::default(),
        }
    }

    /// Begins to answer, also what has been asked since the start.
    pub fn start(&self) {
        if let Some(mut incoming) = self.handle.board().take_queries() {
            let handlers = Arc::clone(&self.handlers);
            tokio::spawn(async move {
                while let Some(query) = incoming.recv().await {
                    // In a task of its own: an answer may take long.
                    tokio::spawn(dispatch(Arc::clone(&handlers), query));
                }
            });
        }
    }

    /// Answers all questions about a subject from now on. A question that does not have the form `Q` gets no answer.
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

    /// The other nodes that are alive and know this subject.
    pub fn peers_supporting(&self, topic: &str) -> Vec<NodeName> {
        let peer_notes = self.handle.board().peer_notes();
        let supports = |notes: &GossipNotes| {
            notes_in_namespace(notes, GOSSIP_PREFIX).any(|(name, _)| name == topic)
        };
        let peer_notes = peer_notes.borrow();
        let supporting = peer_notes.iter().filter(|(_, notes)| supports(notes));
        supporting.map(|(node, _)| node.clone()).collect()
    }

    /// Asks one node.
    ///
    /// # Errors
    /// [`PeerQueryError`].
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
        let links = self.links.as_ref().ok_or(PeerQueryError::NoLink)?;
        let response = links.query(node, &envelope, timeout).await?;
        serde_json::from_slice(&response).map_err(|_| PeerQueryError::Refused)
    }

    /// The other nodes that serve and can be reached, also those that have not told yet what they know.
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

    /// All other members, in any state.
    pub async fn peers(&self) -> Vec<NodeName> {
        let status = self.handle.status().await;
        let peers = status.map(|status| status.peers).unwrap_or_default();
        peers.into_iter().map(|peer| peer.node).collect()
    }

    /// Those of [`Self::reachable_peers`] that do not know this subject. Waits a moment for gossip, because one may have just started.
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
        // Whoever is left after this time is of an older release.
        let _ = tokio::time::timeout(GOSSIP_DELAY, wait).await;
        outdated
    }

    /// Asks several nodes at the same time.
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

    /// Asks all other nodes that know the subject.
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
        // The other node may have given up.
        drop(query.reply.send(response));
    }
}
