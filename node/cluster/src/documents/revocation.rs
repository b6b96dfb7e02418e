//! Adds the revocation of a service's tokens to the versions of its definition.
//!
//! A node may never see the disabled state: it can be busy, stopped or partitioned until the next version arrives. It cannot get
//! a later version without the revocation, so the old tokens stay invalid there, too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use castor_documents::{DocumentId, DocumentVersion, VersionSet};
use castor_proto::time::TicketTime;

use super::{DocumentChange, DocumentChangeError, Documents, SERVICE};

/// An upper bound for the difference between the ticket times of two healthy nodes. The engine
/// corrects any difference above 600 ms.
const CLOCK_SKEW_MS: u64 = 1_000;

/// A change of a definition that revokes the service's tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceTransition {
    /// The service is disabled or deleted.
    Disable,
    /// A disabled or deleted service is enabled again.
    Reenable,
}

/// A change of an existing or deleted service.
#[derive(Debug)]
pub struct ServiceEdit {
    /// The version that it replaces.
    pub previous: DocumentVersion,
    /// The new definition; `None` deletes the service.
    pub content: Option<String>,
}

/// The transitions in a set of changes.
pub type ServiceTransitions = BTreeMap<DocumentId, ServiceTransition>;

/// Finds the transitions among edits. It may block.
pub type TransitionCheck = Arc<dyn Fn(&[ServiceEdit]) -> ServiceTransitions + Send + Sync>;

/// Lists the latest revocation of each service, with the key of the service.
pub fn list_revocations(versions: &VersionSet) -> impl Iterator<Item = (&str, TicketTime)> {
    let ids = versions
        .by_kind_with_deleted(SERVICE)
        .map(DocumentVersion::id);
    ids.filter_map(|id| Some((id.key.as_str(), find_revocation(versions, id)?)))
}

/// Returns a service's latest revocation. Searches the history, because the revoking version may
/// have lost to a concurrent one. Earlier epochs are left out, because a restore may have copied
/// them from another cluster.
fn find_revocation(versions: &VersionSet, id: &DocumentId) -> Option<TicketTime> {
    let epoch = versions.latest(id)?.stamp().epoch;
    let history = versions.history(id).iter();
    let in_epoch = history.filter(|version| version.stamp().epoch == epoch);
    in_epoch.filter_map(DocumentVersion::revokes_until).max()
}

impl Documents {
    /// Waits like [`Self::prepare_transitions`], but before the write lock is taken, because logins
    /// need that lock for consents and second factors.
    pub(super) async fn delay_reenabling(
        &self,
        changes: &[DocumentChange],
    ) -> Result<(), DocumentChangeError> {
        let mut edits = self.list_edits(changes);
        edits.retain(|edit| !self.remaining_delay(&edit.previous).is_zero());
        self.classify_and_wait(edits).await.map(drop)
    }

    /// Finds the transitions, and waits until each service to enable has been disabled for twice the clock skew.
    pub(super) async fn prepare_transitions(
        &self,
        changes: &[DocumentChange],
    ) -> Result<ServiceTransitions, DocumentChangeError> {
        self.classify_and_wait(self.list_edits(changes)).await
    }

    /// Adds revocations to new versions. Each version also inherits the latest revocation in its
    /// history, because old versions are pruned.
    ///
    /// Tokens carry the ticket time of the node that issued them. A revocation must be later than
    /// every old token and earlier than every new one by any node's clock, so it is offset from the
    /// transition by the maximum clock skew.
    pub(super) fn add_revocations(
        &self,
        mut versions: Vec<DocumentVersion>,
        transitions: &ServiceTransitions,
    ) -> Result<Vec<DocumentVersion>, DocumentChangeError> {
        let (stored, now) = (self.0.versions.read(), self.0.handle.now());
        for version in &mut versions {
            let transition = transitions.get(version.id());
            let revocation = transition.map(|transition| match transition {
                ServiceTransition::Disable => now.saturating_add(CLOCK_SKEW_MS),
                ServiceTransition::Reenable => now.saturating_sub(CLOCK_SKEW_MS),
            });
            if let Some(until) = revocation.max(find_revocation(&stored, version.id())) {
                *version = version.with_revocation(until)?;
            }
        }
        Ok(versions)
    }

    fn list_edits(&self, changes: &[DocumentChange]) -> Vec<ServiceEdit> {
        let versions = self.0.versions.read();
        let to_edit = |change: &DocumentChange| {
            let previous = versions.latest(&change.id)?;
            (previous.content() != change.content.as_deref()).then(|| ServiceEdit {
                previous: previous.clone(),
                content: change.content.clone(),
            })
        };
        let services = changes.iter().filter(|change| change.id.kind == SERVICE);
        services.filter_map(to_edit).collect()
    }

    fn remaining_delay(&self, disabling: &DocumentVersion) -> Duration {
        let disabled_ms = self.0.handle.wall_now().millis_since(disabling.stamp().ms);
        Duration::from_millis((2 * CLOCK_SKEW_MS).saturating_sub(disabled_ms))
    }

    async fn classify_and_wait(
        &self,
        edits: Vec<ServiceEdit>,
    ) -> Result<ServiceTransitions, DocumentChangeError> {
        if edits.is_empty() {
            return Ok(ServiceTransitions::new());
        }
        let check = Arc::clone(&self.0.transition_check);
        // An import can have thousands of definitions, which the check parses.
        let checked = castor_util::blocking::spawn(move || (check(&edits), edits)).await;
        let (transitions, edits) =
            checked.map_err(|error| DocumentChangeError::Rejected(error.to_string()))?;
        let delays = edits
            .iter()
            .filter(|edit| {
                transitions.get(edit.previous.id()) == Some(&ServiceTransition::Reenable)
            })
            .map(|edit| self.remaining_delay(&edit.previous));
        tokio::time::sleep(delays.max().unwrap_or_default()).await;
        Ok(transitions)
    }
}
