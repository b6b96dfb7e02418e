//! Stores the end times of [service generations](castor_services::generations) in a document, so
//! that they survive a restart and reach nodes that missed the change.

use std::sync::Arc;
use std::time::Duration;

use castor_documents::DocumentId;
use tokio::time::timeout;

use castor_cluster::documents::{DocumentChange, Documents, GENERATIONS, Precondition};
use castor_services::ServiceRegistry;
use castor_services::generations::GenerationEnds;
use castor_util::clock::Rng;

/// All nodes observe a change at the same time, so each waits a random part of this before writing.
const MAX_WRITE_DELAY: Duration = Duration::from_secs(3);

fn document_id() -> DocumentId {
    DocumentId::new(GENERATIONS, "services")
}

/// Merges the stored end times into the registry. Returns a change if this node has times that are
/// not stored yet.
pub(super) fn merge(documents: &Documents, services: &ServiceRegistry) -> Option<DocumentChange> {
    let id = document_id();
    let latest = documents.versions().read().latest(&id).cloned();
    let stored = latest
        .as_ref()
        .and_then(|version| serde_json::from_str::<GenerationEnds>(version.content()?).ok())
        .unwrap_or_default();
    services.generations.merge(&stored);
    let local = services.generations.ends();
    (*local != stored).then(|| DocumentChange {
        id,
        content: Some(serde_json::json!(*local).to_string()),
        precondition: latest.map_or(Precondition::Absent, |version| {
            Precondition::Version(version.stamp().clone())
        }),
    })
}

/// Keeps the registry and the document in sync. Release 0.1 rejects the document, so it is written
/// only after an upgrade.
pub(super) async fn run(documents: Documents, services: Arc<ServiceRegistry>, rng: Rng) {
    let mut changes = documents.subscribe();
    documents.wait_until_caught_up().await;
    loop {
        let [jitter] = rng.bytes();
        let delay = MAX_WRITE_DELAY.mul_f32(f32::from(jitter.max(32)) / 255.0);
        let merging = async {
            while changes.changed().await.is_ok() {
                merge(&documents, &services);
            }
        };
        if timeout(delay, merging).await.is_ok() {
            return;
        }
        if let Some(change) = merge(&documents, &services)
            && let Err(error) = documents.commit(vec![change], "castor").await
        {
            tracing::debug!(%error, "the revocation of a service's tokens is not stored yet");
        }
    }
}
