//! Creates, stores and rotates the data keys, which encrypt the secrets among the documents.

use std::time::Duration;

use castor_proto::seal::{ClusterKey, KeyId, KeyRing};
use castor_util::boxed;
use zeroize::Zeroizing;

use super::secrets::{self, ACTIVATION_MS, DATA_KEY, is_secret};
use super::{Change, ChangeRefusal, Documents, Seen, Stored};

impl Stored {
    /// The keys of the cluster's ring that wrap the stored data keys.
    pub(crate) fn wrapping_keys(&self) -> Vec<KeyId> {
        self.versions()
            .read()
            .of_kind(DATA_KEY)
            .filter_map(|version| secrets::wrapping(version.content()?))
            .collect()
    }
}

impl Documents {
    /// Adds a data key, wrapped by the current key of `ring`, and returns it once it encrypts. Does nothing if there are no secrets,
    /// or if the newest data key is younger than `exposed_until`. Older keys stay, for existing secrets and for backups.
    #[boxed]
    pub(crate) async fn rotate_data_key(
        &self,
        ring: &KeyRing,
        exposed_until: u64,
    ) -> Result<Option<KeyId>, ChangeRefusal> {
        let Some(newest) = self
            .0
            .vault
            .newest_date()
            .filter(|date| date.saturating_sub(ACTIVATION_MS) <= exposed_until)
        else {
            return Ok(None);
        };
        let active_at = (self.0.handle.date_now() + ACTIVATION_MS).max(newest.saturating_add(1));
        let key = self.0.vault.make(active_at, &self.0.rng);
        self.keep_data_keys(std::slice::from_ref(&key), ring)
            .await?;
        tokio::time::sleep(Duration::from_millis(ACTIVATION_MS + ACTIVATION_MS / 4)).await;
        Ok(Some(key.id()))
    }

    /// Seals what is secret. The first secret of all makes the data key.
    pub(super) async fn seal(
        &self,
        mut changes: Vec<Change>,
    ) -> Result<Vec<Change>, ChangeRefusal> {
        let is_secret = |change: &Change| is_secret(&change.id.kind);
        if self.0.vault.is_empty() && changes.iter().any(is_secret) {
            let key = self.0.vault.make(self.0.handle.date_now(), &self.0.rng);
            let ring = self.0.handle.keyring();
            self.keep_data_keys(&[key], &ring).await?;
        }
        for change in changes.iter_mut().filter(|change| is_secret(change)) {
            if let Some(plain) = change.content.take().map(Zeroizing::new) {
                let sealed =
                    self.0
                        .vault
                        .seal(&change.id, &plain, self.0.handle.date_now(), &self.0.rng);
                change.content = Some(sealed.map_err(ChangeRefusal::Wrong)?);
            }
        }
        Ok(changes)
    }

    /// Stores data keys, wrapped by the current key of this ring, on all nodes.
    pub(super) async fn keep_data_keys(
        &self,
        keys: &[ClusterKey],
        ring: &KeyRing,
    ) -> Result<(), ChangeRefusal> {
        let wrap = |key: &ClusterKey| {
            let wrapped = secrets::wrap(key, ring, &self.0.rng);
            let (id, content) = wrapped.map_err(|error| ChangeRefusal::Wrong(error.to_string()))?;
            Ok(Change {
                id,
                content: Some(content),
                seen: Seen::Any,
            })
        };
        let changes: Result<Vec<Change>, ChangeRefusal> = keys.iter().map(wrap).collect();
        let versions = self.new_versions(changes?, self.0.handle.node().as_str())?;
        let written = self.write(versions).await?;
        self.0.vault.learn(written.new.iter(), ring);
        self.give(&written.new).await;
        Ok(())
    }

    /// Wraps the data keys anew whose wrapping key `is_leaving` the ring, or is no longer to be used. The current key of `ring`
    /// wraps them from now on.
    ///
    /// # Errors
    /// [`ChangeRefusal::Disk`]: a key that is leaving is still needed.
    pub async fn wrap_anew(
        &self,
        ring: &KeyRing,
        is_leaving: impl Fn(KeyId) -> bool,
    ) -> Result<(), ChangeRefusal> {
        let (new, keys) = {
            let versions = self.0.versions.read();
            let new = self.0.vault.learn(versions.of_kind(DATA_KEY), ring);
            (new, self.0.vault.wrapped_by(&versions, is_leaving))
        };
        if !new.is_empty() {
            // Whoever uses secrets can open them now.
            self.0.changed.send_modify(|_| {});
        }
        if keys.is_empty() {
            return Ok(());
        }
        self.keep_data_keys(&keys, ring).await
    }

    /// Opens the data keys that have come from the disk or from other nodes.
    pub(super) fn open_data_keys(&self) {
        let versions = self.0.versions.read();
        let ring = self.0.handle.keyring();
        self.0.vault.learn(versions.of_kind(DATA_KEY), &ring);
    }
}
