//! Encrypts records. A record is the ciphertext, the tag, the nonce and the key id.

use castor_proto::codec::{self, Decode, Encode};
use castor_proto::seal::aead::{NONCE_BYTES, Nonce, TAG_BYTES, open_in_place, seal_in_place};
use castor_proto::seal::{KeyId, KeyPurpose, KeyRing};
use zeroize::Zeroizing;

use crate::JournalError;

/// `context` binds the record to its place, so that it cannot be moved or copied.
pub(crate) fn seal(
    value: &impl Encode,
    context: &[u8],
    ring: &KeyRing,
    nonce: Nonce,
) -> Result<Vec<u8>, JournalError> {
    let (key, mut record) = (ring.current(), codec::encode(value));
    if record.is_empty() {
        return Err(std::io::Error::other("a record is too large").into());
    }
    let tag = seal_in_place(
        key.subkey(KeyPurpose::Snapshot),
        &nonce,
        context,
        &mut record,
    );
    let tag = tag.map_err(std::io::Error::other)?;
    let trailer = [&tag[..], &nonce, &key.id().0.to_le_bytes()].concat();
    record.reserve_exact(trailer.len());
    record.extend(trailer);
    Ok(record)
}

pub(crate) fn open<T: Decode>(
    record: Vec<u8>,
    context: &[u8],
    ring: &KeyRing,
) -> Result<T, JournalError> {
    let mut record = Zeroizing::new(record);
    let (rest, key_id) = split_last::<4>(&mut record)?;
    let (rest, nonce) = split_last::<NONCE_BYTES>(rest)?;
    let (text, tag) = split_last::<TAG_BYTES>(rest)?;
    let key_id = KeyId(u32::from_le_bytes(key_id));
    let key = ring.get(key_id).ok_or(JournalError::UnknownKey(key_id))?;
    if !open_in_place(
        key.subkey(KeyPurpose::Snapshot),
        &nonce,
        context,
        text,
        &tag,
    ) {
        return Err(JournalError::Damaged);
    }
    codec::decode(text).map_err(|_| JournalError::Damaged)
}

fn split_last<const N: usize>(bytes: &mut [u8]) -> Result<(&mut [u8], [u8; N]), JournalError> {
    let (rest, last) = bytes.split_last_chunk_mut().ok_or(JournalError::Damaged)?;
    Ok((rest, *last))
}
