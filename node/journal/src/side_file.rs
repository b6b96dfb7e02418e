//! Keeps revocations in a file of their own while the journal cannot be opened. Otherwise a restart
//! after the repair would restore the sessions that were ended meanwhile.
//!
//! The format `castor-journal-revocations-v1` is a sequence of records, each after its length in four
//! bytes. It is not bound to the node's name, because a wrong name may be what needs the repair.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use castor_cluster::tickets::Marker;
use castor_proto::codec;
use castor_proto::delta::Entry;
use castor_proto::time::TicketTime;
use castor_replication::engine::TicketStore;
use castor_util::files::{self, PRIVATE};

use crate::JournalError;
use crate::records::Sealer;
use crate::seal::{self, KnownKeys};

const CONTEXT: &[u8] = b"castor-journal-revocations-v1";

const MAX_FILE_BYTES: u64 = 64 << 20;
const ENTRIES_PER_RECORD: usize = 64;

/// Returns the entries of the records that are intact.
pub(crate) fn read(path: &Path, keys: &KnownKeys) -> Result<Vec<Entry>, JournalError> {
    let bytes = match files::read_up_to(path, MAX_FILE_BYTES) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        read => read?,
    };

    let mut entries = Vec::new();
    let mut rest = bytes.as_slice();
    while let Some((length, after)) = rest.split_first_chunk()
        && let Some((record, after)) = after.split_at_checked(u32::from_le_bytes(*length) as usize)
    {
        let text = seal::open(record, CONTEXT, keys).ok();
        let decoded = text.and_then(|text| codec::decode::<Vec<Entry>>(&text).ok());
        entries.extend(decoded.into_iter().flatten());
        rest = after;
    }
    Ok(entries)
}

/// Adds the tombstones of the tickets that the store has never had, and the revocation records.
pub(crate) fn update(
    path: &Path,
    store: &TicketStore,
    now: TicketTime,
    keys: &KnownKeys,
    sealer: Sealer<'_>,
) -> Result<(), JournalError> {
    let stored = read(path, keys)?.into_iter();
    let mut entries: BTreeMap<_, _> = stored.map(|entry| (entry.key, entry)).collect();

    let mut is_changed = false;
    let all_keys = (0..=u8::MAX).flat_map(|shard| store.keys_in(shard));
    let ended = all_keys.filter(|key| store.is_destroyed(key) && !store.has_body(key));
    for entry in ended.filter_map(|key| store.entry(&key)) {
        if let Some(known) = entries.get_mut(&entry.key) {
            is_changed |= known.join(&entry).changed;
        } else if !Marker::matches(&entry, now) {
            entries.insert(entry.key, entry);
            is_changed = true;
        }
    }
    if !is_changed {
        return Ok(());
    }

    let entries: Vec<Entry> = entries.into_values().collect();
    let mut bytes = Vec::new();
    for chunk in entries.chunks(ENTRIES_PER_RECORD) {
        let text = codec::encode(&chunk.to_vec());
        let record = seal::seal(text, CONTEXT, sealer.ring.current(), sealer.rng.bytes())?;
        bytes.extend((record.len() as u32).to_le_bytes());
        bytes.extend(record);
    }
    Ok(files::replace(path, &bytes, PRIVATE)?)
}
