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

/// What a side file holds.
#[derive(Default)]
pub(crate) struct Contents {
    /// Those of the intact records.
    pub(crate) entries: Vec<Entry>,
    /// Why the rest cannot be read.
    pub(crate) error: Option<JournalError>,
    unreadable: Vec<u8>,
}

/// Reads as much as possible. A missing file is empty.
pub(crate) fn read(path: &Path, keys: &KnownKeys) -> Result<Contents, JournalError> {
    let bytes = match files::read_up_to(path, MAX_FILE_BYTES) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        read => read?,
    };

    let mut contents = Contents::default();
    let mut rest = bytes.as_slice();
    while let Some((length, after)) = rest.split_first_chunk()
        && let Some((record, after)) = after.split_at_checked(u32::from_le_bytes(*length) as usize)
    {
        let decoded = seal::open(record, CONTEXT, keys).and_then(|text| {
            codec::decode::<Vec<Entry>>(&text).map_err(|_| JournalError::UnknownFormat)
        });
        match decoded {
            Ok(entries) => contents.entries.extend(entries),
            Err(error) => {
                contents.unreadable.extend(length.iter().chain(record));
                // Other errors take precedence over damage, so that the engine reads again.
                if contents.error.is_none() || !error.is_damage() {
                    contents.error = Some(error);
                }
            }
        }
        rest = after;
    }

    // After a wrong length, any bytes pass for a key id. That key would never arrive.
    if !rest.is_empty() {
        contents.unreadable.extend(rest);
        contents.error = Some(JournalError::Damaged);
    }
    Ok(contents)
}

/// Adds the tombstones of the tickets that the store has never had, and the revocation records.
pub(crate) fn update(
    path: &Path,
    store: &TicketStore,
    now: TicketTime,
    keys: &KnownKeys,
    sealer: Sealer<'_>,
) -> Result<(), JournalError> {
    let mut contents = read(path, keys)?;
    let stored = contents.entries.into_iter();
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

    contents.entries = entries.into_values().collect();
    write(path, &contents, sealer)
}

/// Encrypts the file with the current key. Drops damage that the archive has recorded, because it
/// would make all later journals incomplete too.
pub(crate) fn reseal(
    path: &Path,
    is_damage_recorded: bool,
    keys: &KnownKeys,
    sealer: Sealer<'_>,
) -> Result<(), JournalError> {
    let mut contents = read(path, keys)?;

    if is_damage_recorded && contents.error.as_ref().is_some_and(JournalError::is_damage) {
        contents.unreadable.clear();
    } else if contents.entries.is_empty() {
        return Ok(());
    }
    write(path, &contents, sealer)
}

fn write(path: &Path, contents: &Contents, sealer: Sealer<'_>) -> Result<(), JournalError> {
    let mut bytes = Vec::new();
    for chunk in contents.entries.chunks(ENTRIES_PER_RECORD) {
        let text = codec::encode(&chunk.to_vec());
        let record = seal::seal(text, CONTEXT, sealer.ring.current(), sealer.rng.bytes())?;
        bytes.extend((record.len() as u32).to_le_bytes());
        bytes.extend(record);
    }

    // Last, because a truncated record would hide those after it.
    bytes.extend(&contents.unreadable);
    Ok(files::replace(path, &bytes, PRIVATE)?)
}
