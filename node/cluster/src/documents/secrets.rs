//! Envelope encryption for secret documents, which are sealed on disk and in transit.
//!
//! Secrets are sealed with a data key. That key is itself a document, wrapped by the cluster's
//! current key, so a key rotation rewrites only this small document. Each ciphertext is bound to
//! its document id.
//!
//! A node that has unwrapped a data key can rewrap it even after the wrapping key is removed. If
//! two nodes create data keys concurrently, both keys stay valid, and the nodes converge on one for
//! sealing.

use std::sync::{Arc, PoisonError, RwLock};

use castor_documents::{DocumentId, DocumentVersion, VersionSet};
use castor_proto::error::{SealError, SealedValueError};
use castor_proto::seal::aead::SealedValue;
use castor_proto::seal::{ClusterKey, KeyEntry, KeyId, KeyPurpose, KeyRing, KeyRole};
use castor_proto::time::WallMs;
use zeroize::Zeroizing;

use castor_util::clock::Rng;

/// The document kind for data keys, keyed by their public id.
pub(super) const DATA_KEY: &str = "data-key";
/// The document kind for SAML signing keys.
pub const SAML_KEY: &str = "saml-key";
/// The document kind for OIDC signing keys.
pub const OIDC_KEY: &str = "oidc-key";
/// The document kind for fetched SAML metadata.
pub const SAML_METADATA: &str = "saml-metadata";
/// The document kind for MFA records.
pub const SECOND_FACTOR: &str = "second-factor";

/// The document kind for users' consent to attribute release.
pub const CONSENT: &str = "consent";

/// A rotated data key is dated this far ahead, so that all nodes have it before any encrypts with
/// it.
pub(super) const ACTIVATION_DELAY_MS: u64 = 1_000;

const SECRET_KINDS: [&str; 4] = [SAML_KEY, OIDC_KEY, SECOND_FACTOR, CONSENT];

/// Returns whether documents of this kind are sealed.
pub fn is_secret(kind: &str) -> bool {
    SECRET_KINDS.contains(&kind)
}

/// Returns whether documents of this kind are data keys.
pub fn is_data_key(kind: &str) -> bool {
    kind == DATA_KEY
}

/// Returns the associated data for a document. It is unambiguous, because names contain no control
/// characters.
fn sealing_context(id: &DocumentId) -> Vec<u8> {
    [id.kind.as_bytes(), b"\0", id.key.as_bytes()].concat()
}

fn seal(ring: &KeyRing, id: &DocumentId, plain: &str, rng: &Rng) -> Result<String, SealError> {
    let (context, plain) = (sealing_context(id), plain.as_bytes());
    let sealed = SealedValue::seal(ring, KeyPurpose::Document, &context, rng.bytes(), plain)?;
    Ok(sealed.to_text())
}

fn open(
    ring: &KeyRing,
    id: &DocumentId,
    sealed: &str,
) -> Result<Zeroizing<String>, SealedValueError> {
    let sealed = SealedValue::from_text(sealed)?;
    let opened = sealed.open(ring, KeyPurpose::Document, &sealing_context(id))?;
    let text = std::str::from_utf8(&opened.plaintext).map_err(|_| SealedValueError::Malformed)?;
    Ok(Zeroizing::new(text.to_owned()))
}

fn data_key_id(key: &ClusterKey) -> DocumentId {
    DocumentId::new(DATA_KEY, key.id().to_string())
}

fn unwrap_key(ring: &KeyRing, version: &DocumentVersion) -> Option<ClusterKey> {
    let line = open(ring, version.id(), version.content()?).ok()?;
    let key = KeyRing::parse(&line).ok()?.current().key().clone();
    (data_key_id(&key) == *version.id()).then_some(key)
}

/// Why a secret cannot be sealed.
#[derive(Debug, thiserror::Error)]
pub(super) enum VaultError {
    #[error("this node has no key for secrets")]
    NoDataKey,
    #[error(transparent)]
    Seal(SealError),
}

/// The data keys that this node has unwrapped.
#[derive(Default)]
pub(super) struct DataKeyVault(RwLock<Option<Arc<KeyRing>>>);

impl DataKeyVault {
    fn keys(&self) -> Option<Arc<KeyRing>> {
        let keys = self.0.read().unwrap_or_else(PoisonError::into_inner);
        keys.clone()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys().is_none()
    }

    /// Unwraps the data keys among `versions` that `ring` can decrypt, and returns the new ones.
    pub(super) fn load<'a>(
        &self,
        versions: impl Iterator<Item = &'a DocumentVersion>,
        ring: &KeyRing,
    ) -> Vec<ClusterKey> {
        let mut keys = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let existing: Vec<ClusterKey> = keys
            .iter()
            .flat_map(|keys| keys.iter())
            .map(clone_key)
            .collect();
        let is_new = |version: &&DocumentVersion| {
            let id = version.id();
            id.kind == DATA_KEY && !existing.iter().any(|key| id.key == key.id().to_string())
        };
        let mut new: Vec<ClusterKey> = versions
            .filter(is_new)
            .filter_map(|version| unwrap_key(ring, version))
            .collect();
        new.sort_by_key(ClusterKey::id);
        new.dedup_by_key(|key| key.id());
        if !new.is_empty() {
            *keys = build_ring([existing, new.clone()].concat()).map(Arc::new);
        }
        new
    }

    pub(super) fn generate_key(&self, now_ms: WallMs, rng: &Rng) -> ClusterKey {
        let id = KeyId(u32::from_le_bytes(rng.bytes()));
        ClusterKey::new(id, Zeroizing::new(rng.bytes()), now_ms)
    }

    pub(super) fn newest_created_at(&self) -> Option<WallMs> {
        Some(self.keys()?.current().key().created())
    }

    /// Seals a secret with the newest active key.
    pub(super) fn seal(
        &self,
        id: &DocumentId,
        plain: &str,
        now_ms: WallMs,
        rng: &Rng,
    ) -> Result<String, VaultError> {
        let keys = self.keys().ok_or(VaultError::NoDataKey)?;
        let is_pending = |entry: &&KeyEntry| {
            (now_ms + 1..=now_ms + 2 * ACTIVATION_DELAY_MS).contains(&entry.key().created())
        };
        let active = keys
            .iter()
            .find(|entry| !is_pending(entry))
            .and_then(|entry| build_ring(vec![clone_key(entry)]));
        seal(active.as_ref().unwrap_or(&keys), id, plain, rng).map_err(VaultError::Seal)
    }

    pub(super) fn open(
        &self,
        id: &DocumentId,
        sealed: &str,
    ) -> Result<Zeroizing<String>, SealedValueError> {
        let keys = self.keys().ok_or(SealedValueError::UnknownKey)?;
        open(&keys, id, sealed)
    }

    /// Counts the secrets whose data key this node has not unwrapped.
    pub(super) fn count_undecryptable(&self, versions: &VersionSet) -> usize {
        let keys = self.keys();
        let has_key = |id: KeyId| keys.as_ref().is_some_and(|keys| keys.get(id).is_some());
        let is_unwrapped = |version: &DocumentVersion| {
            let mut unwrapped = keys.iter().flat_map(|keys| keys.iter());
            unwrapped.any(|entry| data_key_id(entry.key()) == *version.id())
        };

        // This runs after every change, so the usual case must not read every secret.
        if keys.is_some() && versions.by_kind(DATA_KEY).all(is_unwrapped) {
            return 0;
        }

        let secrets = SECRET_KINDS.iter().flat_map(|kind| versions.by_kind(kind));
        let key_ids = secrets.map(|version| wrapping_key_id(&version.content_uncached()?));
        key_ids.filter(|id| !id.is_some_and(has_key)).count()
    }

    /// Returns the unwrapped data keys whose wrapping key `matches`, or that have no readable
    /// stored version.
    pub(super) fn wrapped_by(
        &self,
        versions: &VersionSet,
        matches: impl Fn(KeyId) -> bool,
    ) -> Vec<ClusterKey> {
        let Some(keys) = self.keys() else {
            return Vec::new();
        };
        let is_wrapped = |key: &ClusterKey| {
            let content = versions
                .latest(&data_key_id(key))
                .and_then(DocumentVersion::content);
            content.is_none_or(|sealed| wrapping_key_id(sealed).is_none_or(&matches))
        };
        keys.iter().map(clone_key).filter(is_wrapped).collect()
    }
}

pub(super) fn wrapping_key_id(sealed: &str) -> Option<KeyId> {
    SealedValue::from_text(sealed)
        .ok()
        .map(|sealed| sealed.key())
}

/// Wraps a data key with the current key of `ring`, and returns its document id and content.
pub(super) fn wrap_key(
    key: &ClusterKey,
    ring: &KeyRing,
    rng: &Rng,
) -> Result<(DocumentId, String), SealError> {
    let id = data_key_id(key);
    let sealed = seal(ring, &id, &key.format_line(KeyRole::Current), rng)?;
    Ok((id, sealed))
}

fn clone_key(entry: &KeyEntry) -> ClusterKey {
    entry.key().clone()
}

/// Builds a ring with the newest key first. Releases before 0.3 seal with the oldest.
fn build_ring(mut keys: Vec<ClusterKey>) -> Option<KeyRing> {
    keys.sort_by_key(|key| (std::cmp::Reverse(key.created()), key.id()));
    let mut keys = keys.into_iter();
    let ring = KeyRing::new(None, keys.next()?, None).ok()?;
    Some(ring.with_old(keys))
}

/// Decrypts the documents of a backup, without importing its data keys.
pub struct BackupDecryptor(DataKeyVault);

impl std::fmt::Debug for BackupDecryptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("BackupDecryptor")
    }
}

impl BackupDecryptor {
    /// Unwraps the data keys among `versions` with the backup's key ring.
    pub fn new(versions: &[DocumentVersion], ring: Option<&KeyRing>) -> Self {
        let vault = DataKeyVault::default();
        if let Some(ring) = ring {
            vault.load(versions.iter(), ring);
        }
        Self(vault)
    }

    /// Returns the content of a version, or `None` for a deletion.
    ///
    /// # Errors
    /// Fails for a secret that is damaged, or whose data key the backup lacks.
    pub fn plaintext(
        &self,
        version: &DocumentVersion,
    ) -> Result<Option<Zeroizing<String>>, SealedValueError> {
        match version.content() {
            Some(sealed) if is_secret(&version.id().kind) => {
                self.0.open(version.id(), sealed).map(Some)
            }
            content => Ok(content.map(|plain| Zeroizing::new(plain.to_owned()))),
        }
    }
}

#[cfg(test)]
mod tests;
