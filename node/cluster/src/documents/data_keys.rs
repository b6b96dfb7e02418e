//! Creates, stores and rotates the data keys, which encrypt secret documents.

use std::time::Duration;

use castor_proto::seal::{ClusterKey, KeyId, KeyRing};
use castor_proto::time::WallMs;
use castor_util::boxed;
use zeroize::Zeroizing;

use super::secrets::{self, ACTIVATION_DELAY_MS, DATA_KEY, is_secret};
use super::{DocumentChange, DocumentChangeError, Documents, LocalDocuments, Precondition};

impl LocalDocuments {
    /// Returns the ids of the cluster keys that wrap the stored data keys.
    pub(crate) fn wrapping_keys(&self) -> Vec<KeyId> {
        self.versions()
            .read()
            .by_kind(DATA_KEY)
            .filter_map(|version| secrets::wrapping_key_id(version.content()?))
            .collect()
    }
}

impl Documents {
    /// Adds a data key, wrapped by the current key of `ring`, and returns its id once it is active.
    /// Does nothing if there are no secrets, or the newest data key was created after
    /// `exposed_until`. Older keys are kept for existing secrets and backups.
    #[boxed]
    pub(crate) async fn rotate_data_key(
        &self,
        ring: &KeyRing,
        exposed_until: WallMs,
    ) -> Result<Option<KeyId>, DocumentChangeError> {
        let Some(newest) = self
            .0
            .vault
            .newest_created_at()
            .filter(|date| date.saturating_sub(ACTIVATION_DELAY_MS) <= exposed_until)
        else {
            return Ok(None);
        };
        let active_at =
            (self.0.handle.wall_now() + ACTIVATION_DELAY_MS).max(newest.saturating_add(1));
        let key = self.0.vault.generate_key(active_at, &self.0.rng);
        self.store_data_keys(std::slice::from_ref(&key), ring)
            .await?;
        tokio::time::sleep(Duration::from_millis(
            ACTIVATION_DELAY_MS + ACTIVATION_DELAY_MS / 4,
        ))
        .await;
        Ok(Some(key.id()))
    }

    /// Seals the content of secret documents. Creates the first data key if there is none.
    pub(super) async fn seal_secrets(
        &self,
        mut changes: Vec<DocumentChange>,
    ) -> Result<Vec<DocumentChange>, DocumentChangeError> {
        let is_secret = |change: &DocumentChange| is_secret(&change.id.kind);
        if self.0.vault.is_empty() && changes.iter().any(is_secret) {
            let key = self
                .0
                .vault
                .generate_key(self.0.handle.wall_now(), &self.0.rng);
            let ring = self.0.handle.keyring();
            self.store_data_keys(&[key], &ring).await?;
        }
        for change in changes.iter_mut().filter(|change| is_secret(change)) {
            if let Some(plain) = change.content.take().map(Zeroizing::new) {
                let sealed =
                    self.0
                        .vault
                        .seal(&change.id, &plain, self.0.handle.wall_now(), &self.0.rng);
                change.content = Some(sealed.map_err(DocumentChangeError::rejected)?);
            }
        }
        Ok(changes)
    }

    /// Wraps data keys with the current key of `ring`, and stores them on all nodes.
    pub(super) async fn store_data_keys(
        &self,
        keys: &[ClusterKey],
        ring: &KeyRing,
    ) -> Result<(), DocumentChangeError> {
        let wrap = |key: &ClusterKey| {
            let wrapped = secrets::wrap_key(key, ring, &self.0.rng);
            let (id, content) =
                wrapped.map_err(|error| DocumentChangeError::Rejected(error.to_string()))?;
            Ok(DocumentChange {
                id,
                content: Some(content),
                precondition: Precondition::Any,
            })
        };
        let changes: Result<Vec<DocumentChange>, DocumentChangeError> =
            keys.iter().map(wrap).collect();
        let versions = self.new_versions(changes?, self.0.handle.node().as_str())?;
        let written = self.write(versions).await?;
        self.0.vault.load(written.new.iter(), ring);
        // Peers copy the keys of an incomplete store together with the rest.
        if self.is_complete() {
            self.replicate(&written.new).await;
        }
        Ok(())
    }

    /// Rewraps the data keys whose wrapping key `is_retiring`, using the current key of `ring`.
    ///
    /// # Errors
    /// Returns [`DocumentChangeError::Disk`] if they cannot be stored. The retiring key is then
    /// still needed.
    pub async fn rewrap_data_keys(
        &self,
        ring: &KeyRing,
        is_retiring: impl Fn(KeyId) -> bool,
    ) -> Result<(), DocumentChangeError> {
        let (newly_unwrapped, keys) = {
            let versions = self.0.versions.read();
            let newly_unwrapped = self.0.vault.load(versions.by_kind(DATA_KEY), ring);
            (
                newly_unwrapped,
                self.0.vault.wrapped_by(&versions, is_retiring),
            )
        };
        if !newly_unwrapped.is_empty() {
            // Notify subscribers, because more secrets can be decrypted now.
            self.0.changed.send_modify(|_| {});
        }
        if keys.is_empty() {
            return Ok(());
        }
        self.store_data_keys(&keys, ring).await
    }

    /// Unwraps any new data keys from disk or from peers.
    pub(super) fn load_data_keys(&self) {
        let versions = self.0.versions.read();
        let ring = self.0.handle.keyring();
        self.0.vault.load(versions.by_kind(DATA_KEY), &ring);
    }
}
