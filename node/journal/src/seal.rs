//! Encrypts records. A record is the ciphertext, the tag, the nonce and the key id.

use std::sync::Arc;

use castor_proto::seal::aead::{NONCE_BYTES, Nonce, TAG_BYTES, open_in_place, seal_in_place};
use castor_proto::seal::{KeyEntry, KeyId, KeyPurpose, KeyRing};
use zeroize::Zeroizing;

use crate::JournalError;

/// The keys that open records. Gossip may remove a key from the node's ring while the journal still
/// needs it.
#[derive(Default)]
pub(crate) struct KnownKeys(Vec<Arc<KeyRing>>);

impl KnownKeys {
    pub(crate) fn add(&mut self, ring: &Arc<KeyRing>) {
        if ring.iter().any(|key| self.find(key.id()).is_none()) {
            self.0.push(Arc::clone(ring));
        }
    }

    fn find(&self, id: KeyId) -> Option<&KeyEntry> {
        self.0.iter().find_map(|ring| ring.get(id))
    }
}

/// `context` binds the record to its place, so that it cannot be moved or copied.
pub(crate) fn seal(
    mut text: Vec<u8>,
    context: &[u8],
    key: &KeyEntry,
    nonce: Nonce,
) -> Result<Vec<u8>, JournalError> {
    if text.is_empty() {
        return Err(std::io::Error::other("a record is too large").into());
    }

    let tag = seal_in_place(key.subkey(KeyPurpose::Snapshot), &nonce, context, &mut text);
    let tag = tag.map_err(std::io::Error::other)?;

    let trailer = [&tag[..], &nonce, &key.id().0.to_le_bytes()].concat();
    text.reserve_exact(trailer.len());
    text.extend(trailer);
    Ok(text)
}

/// Returns the plaintext of a record.
pub(crate) fn open(
    record: &[u8],
    context: &[u8],
    keys: &KnownKeys,
) -> Result<Zeroizing<Vec<u8>>, JournalError> {
    let (rest, key_id) = split_last::<4>(record)?;
    let (rest, nonce) = split_last::<NONCE_BYTES>(rest)?;
    let (ciphertext, tag) = split_last::<TAG_BYTES>(rest)?;
    let key_id = KeyId(u32::from_le_bytes(*key_id));

    let decrypt = |key: &KeyEntry| {
        let mut text = Zeroizing::new(ciphertext.to_vec());
        let subkey = key.subkey(KeyPurpose::Snapshot);
        open_in_place(subkey, nonce, context, &mut text, tag).then_some(text)
    };
    if let Some(key) = keys.find(key_id) {
        return decrypt(key).ok_or(JournalError::Damaged);
    }

    // The id is not authenticated. If it is damaged, the journal would wait for that key forever.
    let mut all_keys = keys.0.iter().flat_map(|ring| ring.iter());
    all_keys
        .find_map(decrypt)
        .ok_or(JournalError::UnknownKey(key_id))
}

fn split_last<const N: usize>(bytes: &[u8]) -> Result<(&[u8], &[u8; N]), JournalError> {
    bytes.split_last_chunk().ok_or(JournalError::Damaged)
}
