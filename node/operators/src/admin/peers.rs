//! Asks all nodes for what each of them knows alone: refusals and audit events since its start.

use std::time::Duration;

use castor_proto::ids::NodeName;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Admin, AdminError};
use castor_cluster::peer_query::PeerQueries;

/// How long a node may take.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

impl Admin {
    /// Asks the other nodes, and answers them.
    #[must_use]
    pub fn with_peer_queries(mut self, queries: Option<PeerQueries>) -> Self {
        if let Some(queries) = &queries {
            self.serve_refusal_queries(queries);
            self.serve_event_queries(queries);
        }
        self.peer_queries = queries;
        self
    }

    /// The answers of the other nodes, and the names of those that gave none.
    pub(super) async fn query_peers<A: DeserializeOwned + Send + 'static>(
        &self,
        topic: &'static str,
        query: &(impl Serialize + Clone + Send + Sync + 'static),
    ) -> Result<(Vec<A>, Vec<NodeName>), AdminError> {
        let status = self
            .handle
            .status()
            .await
            .map_err(AdminError::Replication)?;
        let mut unresponsive: Vec<NodeName> =
            status.peers.into_iter().map(|peer| peer.node).collect();
        let mut responses = Vec::new();
        if let Some(queries) = &self.peer_queries {
            let results = queries.query_all::<A>(topic, query, QUERY_TIMEOUT).await;
            for (node, response) in results {
                if let Ok(response) = response {
                    responses.push(response);
                    unresponsive.retain(|other| *other != node);
                }
            }
        }
        unresponsive.sort();
        unresponsive.dedup();
        Ok((responses, unresponsive))
    }
}
