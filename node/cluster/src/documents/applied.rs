//! Tracks which documents this node has applied, so that an operator's next command sees the previous one's change.

use std::time::Duration;

use super::name_ids::NAME_IDS;
use super::{CONSENT, Documents, GENERATIONS, SECOND_FACTOR};

/// How long to wait for a change to be applied. A large import can take longer, but is already
/// stored, so the command succeeds anyway.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The change is stored, but this node is still loading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the change is saved, but this node is still loading it")]
pub struct StillLoadingError;

impl Documents {
    /// Returns the digest of the documents that a node must apply. The other kinds change often,
    /// and are read on demand.
    pub fn configuration_digest(&self) -> u128 {
        let versions = self.0.versions.read();
        versions.digest_without(&[SECOND_FACTOR, CONSENT, NAME_IDS, GENERATIONS])
    }

    /// Records that the documents with this [`Self::configuration_digest`] have been applied.
    pub fn mark_applied(&self, digest: u128) {
        self.0.applied.send_replace(Some(digest));
    }

    /// Waits until this node has applied all stored documents.
    ///
    /// # Errors
    /// Returns [`StillLoadingError`] on timeout.
    pub async fn wait_until_applied(&self) -> Result<(), StillLoadingError> {
        let mut applied = self.0.applied.subscribe();
        let current = applied.wait_for(|digest| *digest == Some(self.configuration_digest()));
        let result = tokio::time::timeout(APPLY_TIMEOUT, current).await;
        result.map(drop).map_err(|_| StillLoadingError)
    }
}
