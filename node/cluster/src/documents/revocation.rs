//! Adds a revocation to the version that enables a disabled or deleted service again.
//!
//! A node may never see the disabled state: it can be busy, stopped or partitioned until the next version arrives. It cannot get
//! the enabling version without the revocation, so the old tokens stay invalid there, too.

use std::sync::Arc;
use std::time::Duration;

use castor_documents::{Version, Versions};
use castor_proto::ids::TicketTime;

use super::{ChangeRefusal, Documents, SERVICE};

/// An upper bound for the difference between the ticket times of two healthy nodes. The engine corrects more than 600 ms.
const CLOCK_SKEW_MS: u64 = 1_000;

/// Decides whether the second version enables a service that the first one disables or deletes. It may block.
pub type ReenablingCheck = Arc<dyn Fn(&Version, &Version) -> bool + Send + Sync>;

/// Lists the revocations in the history of each service, with the key of the service.
///
/// Versions of earlier epochs are left out, because a restore may have copied them from another cluster.
pub fn list_revocations(versions: &Versions) -> impl Iterator<Item = (&str, TicketTime)> {
    versions.all_of_kind(SERVICE).filter_map(|latest| {
        let history = versions.history(latest.id()).iter();
        let own = history.filter(|version| version.stamp().epoch == latest.stamp().epoch);
        let until = own.filter_map(Version::revokes_until).max()?;
        Some((latest.id().key.as_str(), until))
    })
}

impl Documents {
    /// Sets the check for service definitions. Later calls have no effect.
    pub fn set_reenabling_check(&self, check: ReenablingCheck) {
        self.0.reenabling_check.get_or_init(|| check);
    }

    /// Adds a revocation to those of the new versions that need one.
    ///
    /// Tokens carry the ticket time of the node that issued them. The revocation must be later than every old token and earlier
    /// than every new one, by any node's clock. So this waits until the service has been disabled for twice the clock skew, and
    /// revokes up to one skew before the present.
    pub(super) async fn add_revocations(
        &self,
        mut versions: Vec<Version>,
    ) -> Result<Vec<Version>, ChangeRefusal> {
        let reenabling = self.find_reenabling(&versions).await?;
        let disabled_at = reenabling.iter().map(|(_, previous)| previous.stamp().ms);
        let Some(disabled_at) = disabled_at.max() else {
            return Ok(versions);
        };
        let disabled_ms = self.0.handle.date_now().saturating_sub(disabled_at);
        let wait_ms = (2 * CLOCK_SKEW_MS).saturating_sub(disabled_ms);
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;
        let until = self.0.handle.now().saturating_sub(CLOCK_SKEW_MS);
        for (index, _) in reenabling {
            versions[index] = versions[index].with_revocation(until)?;
        }
        Ok(versions)
    }

    /// Returns the index of each version that enables a service again, and the version that it replaces.
    async fn find_reenabling(
        &self,
        versions: &[Version],
    ) -> Result<Vec<(usize, Version)>, ChangeRefusal> {
        let mut edits = Vec::new();
        for (index, version) in versions.iter().enumerate() {
            if version.id().kind == SERVICE
                && let Some(previous) = self.0.versions.read().latest(version.id())
            {
                edits.push((index, previous.clone(), version.clone()));
            }
        }
        let check = self.0.reenabling_check.get();
        let Some(check) = check.filter(|_| !edits.is_empty()).cloned() else {
            return Ok(Vec::new());
        };
        // An import can have thousands of definitions, which the check parses.
        let checking = tokio::task::spawn_blocking(move || {
            let edits = edits.into_iter();
            edits
                .filter(|(_, previous, next)| check(previous, next))
                .map(|(index, previous, _)| (index, previous))
                .collect()
        });
        let found = checking.await;
        found.map_err(|error| ChangeRefusal::Wrong(error.to_string()))
    }
}
