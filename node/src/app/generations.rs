//! Keeps the ends of [generations](castor_services::generations) in a document, so that they outlast a restart and reach
//! the nodes that did not see the change.

use std::sync::Arc;
use std::time::Duration;

use castor_documents::Id;
use tokio::time::timeout;

use castor_cluster::documents::{Change, Documents, GENERATIONS, Seen};
use castor_services::Registry;
use castor_services::generations::Ends;
use castor_util::clock::Rng;

/// Longest time until a node writes what it has seen. All nodes see a change at once, so each waits for a random part of it.
const DELAY_MAX: Duration = Duration::from_secs(3);

fn document_id() -> Id {
    Id::new(GENERATIONS, "services")
}

/// Refuses a document that this release cannot read.
pub(super) fn judge(changes: &[Change]) -> Result<Vec<String>, String> {
    for content in changes
        .iter()
        .filter_map(|change| change.content.as_deref())
    {
        serde_json::from_str::<Ends>(content).map_err(|error| error.to_string())?;
    }
    Ok(Vec::new())
}

/// Adds the stored ends to those of this node. Returns the change that stores what only this node knows.
pub(super) fn merge(documents: &Documents, services: &Registry) -> Option<Change> {
    let id = document_id();
    let latest = documents.versions().read().latest(&id).cloned();
    let stored = latest
        .as_ref()
        .and_then(|version| serde_json::from_str::<Ends>(version.content()?).ok())
        .unwrap_or_default();
    services.generations.merge(&stored);
    let own = services.generations.ends();
    (*own != stored).then(|| Change {
        id,
        content: Some(serde_json::json!(*own).to_string()),
        seen: latest.map_or(Seen::Nothing, |version| {
            Seen::Version(version.stamp().clone())
        }),
    })
}

/// Does both as long as the node runs. A node of release 0.1 refuses the document, so it is written after the upgrade.
pub(super) async fn follow(documents: Documents, services: Arc<Registry>, rng: Rng) {
    let mut changes = documents.changes();
    documents.caught_up().await;
    loop {
        let [share] = rng.bytes();
        let delay = DELAY_MAX.mul_f32(f32::from(share.max(32)) / 255.0);
        let merging = async {
            while changes.changed().await.is_ok() {
                merge(&documents, &services);
            }
        };
        if timeout(delay, merging).await.is_ok() {
            return;
        }
        if let Some(change) = merge(&documents, &services)
            && let Err(error) = documents.change(vec![change], "castor").await
        {
            tracing::debug!(%error, "the revocation of a service's tokens is not stored yet");
        }
    }
}
