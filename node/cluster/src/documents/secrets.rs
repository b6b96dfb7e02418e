//! Secrets among the documents: sealed on every disk and in every message, plain only for the code that uses them.
//!
//! A data key seals them. It is a document itself, wrapped by the current key of the cluster's key ring, so a change of the
//! ring writes one small document anew and no secret. Promises: a secret opens only as the document that it was written for;
//! a node that has opened a data key once can wrap it anew, whatever the ring has forgotten since; two nodes that make a data
//! key at the same time both open everything, and seal with the same one as soon as they have met.

use std::sync::{Arc, PoisonError, RwLock};

use castor_documents::{DocumentId, DocumentVersion, VersionSet};
use castor_proto::error::{SealError, SealedValueError};
use castor_proto::seal::aead::SealedValue;
use castor_proto::seal::{ClusterKey, KeyEntry, KeyId, KeyPurpose, KeyRing, KeyRole};
use zeroize::Zeroizing;

use castor_util::clock::Rng;

/// The kind of the data keys; the key is the public id.
pub(super) const DATA_KEY: &str = "data-key";
/// The kind of the private keys that sign SAML answers.
pub const SAML_KEY: &str = "saml-key";
/// The kind of the private keys that sign tokens of OpenID Connect.
pub const OIDC_KEY: &str = "oidc-key";
/// The kind of SAML metadata that was fetched.
pub const SAML_METADATA: &str = "saml-metadata";
/// The kind of what proves a second factor.
pub const SECOND_FACTOR: &str = "second-factor";

/// The kind of what people allow applications to learn.
pub const CONSENT: &str = "consent";

/// A rotated data key is dated this far ahead, so that all nodes have it before any encrypts with it. Milliseconds.
pub(super) const ACTIVATION_DELAY_MS: u64 = 1_000;

/// The kinds of documents that are secrets.
const SECRET_KINDS: [&str; 4] = [SAML_KEY, OIDC_KEY, SECOND_FACTOR, CONSENT];

/// Whether documents of this kind are sealed.
pub fn is_secret(kind: &str) -> bool {
    SECRET_KINDS.contains(&kind)
}

/// Whether documents of this kind only open others.
pub fn is_data_key(kind: &str) -> bool {
    kind == DATA_KEY
}

/// What a secret belongs to. Names have no control characters, so no two documents have the same.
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

/// The document of a data key.
fn data_key_id(key: &ClusterKey) -> DocumentId {
    DocumentId::new(DATA_KEY, key.id().to_string())
}

fn unwrap_key(ring: &KeyRing, version: &DocumentVersion) -> Option<ClusterKey> {
    let line = open(ring, version.id(), version.content()?).ok()?;
    let key = KeyRing::parse(&line).ok()?.current().key().clone();
    (data_key_id(&key) == *version.id()).then_some(key)
}

/// The data keys that this node has opened.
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

    /// Opens the data keys among these versions that the ring opens. Returns those that are new here.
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

    /// Makes a data key.
    pub(super) fn generate_key(&self, now_ms: u64, rng: &Rng) -> ClusterKey {
        let id = KeyId(u32::from_le_bytes(rng.bytes()));
        ClusterKey::new(id, Zeroizing::new(rng.bytes()), now_ms)
    }

    pub(super) fn newest_date(&self) -> Option<u64> {
        Some(self.keys()?.current().key().created())
    }

    /// Seals a secret with the newest active key.
    pub(super) fn seal(
        &self,
        id: &DocumentId,
        plain: &str,
        now_ms: u64,
        rng: &Rng,
    ) -> Result<String, String> {
        let keys = self.keys().ok_or("this node has no key for secrets")?;
        let is_pending = |entry: &&KeyEntry| {
            (now_ms + 1..=now_ms + 2 * ACTIVATION_DELAY_MS).contains(&entry.key().created())
        };
        let active = keys
            .iter()
            .find(|entry| !is_pending(entry))
            .and_then(|entry| build_ring(vec![clone_key(entry)]));
        seal(active.as_ref().unwrap_or(&keys), id, plain, rng).map_err(|error| error.to_string())
    }

    /// Opens a secret.
    pub(super) fn open(
        &self,
        id: &DocumentId,
        sealed: &str,
    ) -> Result<Zeroizing<String>, SealedValueError> {
        let keys = self.keys().ok_or(SealedValueError::UnknownKey)?;
        open(&keys, id, sealed)
    }

    /// The data keys among these versions that are wrapped by a key that `is_wanted`, as far as this node has opened them.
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

/// The key of the cluster's ring that wraps a data key.
pub(super) fn wrapping_key_id(sealed: &str) -> Option<KeyId> {
    SealedValue::from_text(sealed)
        .ok()
        .map(|sealed| sealed.key())
}

/// The document that has a data key, wrapped by the current key of a ring.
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

/// A ring that lists the newest key first. Releases before 0.3 seal with the oldest.
fn build_ring(mut keys: Vec<ClusterKey>) -> Option<KeyRing> {
    keys.sort_by_key(|key| (std::cmp::Reverse(key.created()), key.id()));
    let mut keys = keys.into_iter();
    let ring = KeyRing::new(None, keys.next()?, None).ok()?;
    Some(ring.with_old(keys))
}

/// How many secrets among these versions do not open with this ring.
pub fn count_undecryptable(versions: &[DocumentVersion], ring: &KeyRing) -> usize {
    let vault = DataKeyVault::default();
    vault.load(versions.iter(), ring);
    let is_undecryptable = |version: &&DocumentVersion| {
        let (id, content) = (version.id(), version.content());
        is_secret(&id.kind) && content.is_some_and(|sealed| vault.open(id, sealed).is_err())
    };
    versions.iter().filter(is_undecryptable).count()
}

#[cfg(test)]
mod tests;
