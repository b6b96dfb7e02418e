//! Creates, stores and rotates the data keys, which encrypt the secrets among the documents.

use std::time::Duration;

use castor_proto::seal::{ClusterKey, KeyId, KeyRing};
use castor_util::boxed;
use zeroize::Zeroizing;

use super::secrets::{self, ACTIVATION_DELAY_MS, DATA_KEY, is_secret};
use super::{DocumentChange, DocumentChangeError, Documents, LocalDocuments, Precondition};

impl LocalDocuments {
    /// The keys of the cluster's ring that wrap the stored data keys.
    pub(crate) fn wrapping_keys(&self) -> Vec<KeyId> {
        self.versions()
            .read()
            .by_kind(DATA_KEY)
            .filter_map(|version| secrets::wrapping_key_id(version.content()?))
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
    ) -> Result<Option<KeyId>, DocumentChangeError> {
        let Some(newest) = self
            .0
            .vault
            .newest_date()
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

    /// Seals what is secret. The first secret of all makes the data key.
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
                change.content = Some(sealed.map_err(DocumentChangeError::Rejected)?);
            }
        }
        Ok(changes)
    }

    /// Stores data keys, wrapped by the current key of this ring, on all nodes.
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
        self.replicate(&written.new).await;
        Ok(())
    }

    /// Wraps the data keys anew whose wrapping key `is_leaving` the ring, or is no longer to be used. The current key of `ring`
    /// wraps them from now on.
    ///
    /// # Errors
    /// [`DocumentChangeError::Disk`]: a key that is leaving is still needed.
    pub async fn rewrap_data_keys(
        &self,
        ring: &KeyRing,
        is_retiring: impl Fn(KeyId) -> bool,
    ) -> Result<(), DocumentChangeError> {
        let (new, keys) = {
            let versions = self.0.versions.read();
            let new = self.0.vault.load(versions.by_kind(DATA_KEY), ring);
            (new, self.0.vault.wrapped_by(&versions, is_retiring))
        };
        if !new.is_empty() {
            // Whoever uses secrets can open them now.
            self.0.changed.send_modify(|_| {});
        }
        if keys.is_empty() {
            return Ok(());
        }
        self.store_data_keys(&keys, ring).await
    }

    /// Opens the data keys that have come from the disk or from other nodes.
    pub(super) fn load_data_keys(&self) {
        let versions = self.0.versions.read();
        let ring = self.0.handle.keyring();
        self.0.vault.load(versions.by_kind(DATA_KEY), &ring);
    }
}
