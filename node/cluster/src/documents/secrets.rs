//! Secrets among the documents: sealed on every disk and in every message, plain only for the code that uses them.
//!
//! A data key seals them. It is a document itself, wrapped by the current key of the cluster's key ring, so a change of the
//! ring writes one small document anew and no secret. Promises: a secret opens only as the document that it was written for;
//! a node that has opened a data key once can wrap it anew, whatever the ring has forgotten since; two nodes that make a data
//! key at the same time both open everything, and seal with the same one as soon as they have met.

use std::sync::{Arc, PoisonError, RwLock};

use castor_documents::{Id, Version, Versions};
use castor_proto::error::{SealError, ValueError};
use castor_proto::seal::aead::SealedValue;
use castor_proto::seal::{ClusterKey, KeyEntry, KeyId, KeyRing, KeyRole, Purpose};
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
pub(super) const ACTIVATION_MS: u64 = 1_000;

/// The kinds of documents that are secrets.
const SECRETS: [&str; 4] = [SAML_KEY, OIDC_KEY, SECOND_FACTOR, CONSENT];

/// Whether documents of this kind are sealed.
pub fn is_secret(kind: &str) -> bool {
    SECRETS.contains(&kind)
}

/// Whether documents of this kind only open others.
pub fn is_data_key(kind: &str) -> bool {
    kind == DATA_KEY
}

/// What a secret belongs to. Names have no control characters, so no two documents have the same.
fn context(id: &Id) -> Vec<u8> {
    [id.kind.as_bytes(), b"\0", id.key.as_bytes()].concat()
}

fn seal(ring: &KeyRing, id: &Id, plain: &str, rng: &Rng) -> Result<String, SealError> {
    let (context, plain) = (context(id), plain.as_bytes());
    let sealed = SealedValue::seal(ring, Purpose::Document, &context, rng.bytes(), plain)?;
    Ok(sealed.to_text())
}

fn open(ring: &KeyRing, id: &Id, sealed: &str) -> Result<Zeroizing<String>, ValueError> {
    let sealed = SealedValue::from_text(sealed)?;
    let opened = sealed.open(ring, Purpose::Document, &context(id))?;
    let text = std::str::from_utf8(&opened.plaintext).map_err(|_| ValueError::Malformed)?;
    Ok(Zeroizing::new(text.to_owned()))
}

/// The document of a data key.
fn place(key: &ClusterKey) -> Id {
    Id::new(DATA_KEY, key.id().to_string())
}

fn unwrap(ring: &KeyRing, version: &Version) -> Option<ClusterKey> {
    let line = open(ring, version.id(), version.content()?).ok()?;
    let key = KeyRing::parse(&line).ok()?.current().key().clone();
    (place(&key) == *version.id()).then_some(key)
}

/// The data keys that this node has opened.
#[derive(Default)]
pub(super) struct Vault(RwLock<Option<Arc<KeyRing>>>);

impl Vault {
    fn keys(&self) -> Option<Arc<KeyRing>> {
        let keys = self.0.read().unwrap_or_else(PoisonError::into_inner);
        keys.clone()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys().is_none()
    }

    /// Opens the data keys among these versions that the ring opens. Returns those that are new here.
    pub(super) fn learn<'a>(
        &self,
        versions: impl Iterator<Item = &'a Version>,
        ring: &KeyRing,
    ) -> Vec<ClusterKey> {
        let mut keys = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let known: Vec<ClusterKey> = keys.iter().flat_map(|keys| keys.iter()).map(key).collect();
        let is_new = |version: &&Version| {
            let id = version.id();
            id.kind == DATA_KEY && !known.iter().any(|key| id.key == key.id().to_string())
        };
        let mut new: Vec<ClusterKey> = versions
            .filter(is_new)
            .filter_map(|version| unwrap(ring, version))
            .collect();
        new.sort_by_key(ClusterKey::id);
        new.dedup_by_key(|key| key.id());
        if !new.is_empty() {
            *keys = ring_of([known, new.clone()].concat()).map(Arc::new);
        }
        new
    }

    /// Makes a data key.
    pub(super) fn make(&self, now_ms: u64, rng: &Rng) -> ClusterKey {
        let id = KeyId(u32::from_le_bytes(rng.bytes()));
        ClusterKey::new(id, Zeroizing::new(rng.bytes()), now_ms)
    }

    pub(super) fn newest_date(&self) -> Option<u64> {
        Some(self.keys()?.current().key().created())
    }

    /// Seals a secret with the newest active key.
    pub(super) fn seal(
        &self,
        id: &Id,
        plain: &str,
        now_ms: u64,
        rng: &Rng,
    ) -> Result<String, String> {
        let keys = self.keys().ok_or("this node has no key for secrets")?;
        let is_pending = |entry: &&KeyEntry| {
            (now_ms + 1..=now_ms + 2 * ACTIVATION_MS).contains(&entry.key().created())
        };
        let active = keys
            .iter()
            .find(|entry| !is_pending(entry))
            .and_then(|entry| ring_of(vec![key(entry)]));
        seal(active.as_ref().unwrap_or(&keys), id, plain, rng).map_err(|error| error.to_string())
    }

    /// Opens a secret.
    pub(super) fn open(&self, id: &Id, sealed: &str) -> Result<Zeroizing<String>, ValueError> {
        let keys = self.keys().ok_or(ValueError::UnknownKey)?;
        open(&keys, id, sealed)
    }

    /// The data keys among these versions that are wrapped by a key that `is_wanted`, as far as this node has opened them.
    pub(super) fn wrapped_by(
        &self,
        versions: &Versions,
        is_wanted: impl Fn(KeyId) -> bool,
    ) -> Vec<ClusterKey> {
        let Some(keys) = self.keys() else {
            return Vec::new();
        };
        let is_wrapped = |key: &ClusterKey| {
            let content = versions.latest(&place(key)).and_then(Version::content);
            content.is_none_or(|sealed| wrapping(sealed).is_none_or(&is_wanted))
        };
        keys.iter().map(key).filter(is_wrapped).collect()
    }
}

/// The key of the cluster's ring that wraps a data key.
pub(super) fn wrapping(sealed: &str) -> Option<KeyId> {
    SealedValue::from_text(sealed)
        .ok()
        .map(|sealed| sealed.key())
}

/// The document that has a data key, wrapped by the current key of a ring.
pub(super) fn wrap(key: &ClusterKey, ring: &KeyRing, rng: &Rng) -> Result<(Id, String), SealError> {
    let id = place(key);
    let sealed = seal(ring, &id, &key.format_line(KeyRole::Current), rng)?;
    Ok((id, sealed))
}

fn key(entry: &KeyEntry) -> ClusterKey {
    entry.key().clone()
}

/// A ring that lists the newest key first. Releases before 0.3 seal with the oldest.
fn ring_of(mut keys: Vec<ClusterKey>) -> Option<KeyRing> {
    keys.sort_by_key(|key| (std::cmp::Reverse(key.created()), key.id()));
    let mut keys = keys.into_iter();
    let ring = KeyRing::new(None, keys.next()?, None).ok()?;
    Some(ring.with_old(keys))
}

/// How many secrets among these versions do not open with this ring.
pub fn unopened(versions: &[Version], ring: &KeyRing) -> usize {
    let vault = Vault::default();
    vault.learn(versions.iter(), ring);
    let is_closed = |version: &&Version| {
        let (id, content) = (version.id(), version.content());
        is_secret(&id.kind) && content.is_some_and(|sealed| vault.open(id, sealed).is_err())
    };
    versions.iter().filter(is_closed).count()
}

#[cfg(test)]
mod tests;
