//! Queries all nodes for data that is not replicated, such as their recent refusals and audit
//! events.

use std::time::Duration;

use castor_proto::ids::NodeName;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::AdminError;
use castor_cluster::peer_query::PeerQueries;
use castor_replication::driver::ReplicationHandle;

const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the responses of the peers, and the names of those that did not respond.
pub(super) async fn query_peers<A: DeserializeOwned + Send + 'static>(
    handle: &ReplicationHandle,
    peer_queries: &PeerQueries,
    topic: &'static str,
    query: &(impl Serialize + Clone + Send + Sync + 'static),
) -> Result<(Vec<A>, Vec<NodeName>), AdminError> {
    let status = handle.status().await.map_err(AdminError::Replication)?;
    let mut unresponsive: Vec<NodeName> = status.peers.into_iter().map(|peer| peer.node).collect();
    let mut responses = Vec::new();
    let results = peer_queries
        .query_all::<A>(topic, query, QUERY_TIMEOUT)
        .await;
    for (node, response) in results {
        if let Ok(response) = response {
            responses.push(response);
            unresponsive.retain(|other| *other != node);
        }
    }
    unresponsive.sort();
    unresponsive.dedup();
    Ok((responses, unresponsive))
}
