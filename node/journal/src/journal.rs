//! An open journal: a log of blocks, each with the whole state of some entries.
//!
//! A row for each ticket would rewrite a page for every use of a session. So writes only append. A
//! compaction appends a copy of the store, a few shards with each write, and then drops the older
//! blocks.

use std::collections::HashSet;
use std::ops::{ControlFlow, Range, RangeInclusive};
use std::sync::Arc;

use castor_cluster::tickets::Marker;
use castor_proto::delta::Entry;
use castor_proto::ids::NodeName;
use castor_proto::journal::JournalHeader;
use castor_proto::seal::{KeyId, KeyRing};
use castor_proto::ticket::TicketKey;
use castor_proto::time::TicketTime;
use castor_replication::engine::{JournalSection, TicketStore, WriteOutcome, WriteScope};
use castor_util::clock::Rng;

use crate::database::{Database, Table};
use crate::folder::{CommitId, Stamp};
use crate::{JournalError, JournalFolder, seal};

const SECTIONS: [JournalSection; 2] = [JournalSection::Revocations, JournalSection::Sessions];

/// A block ends when its entries take this much memory.
const BLOCK_BYTES: usize = 256 << 10;
/// How much of the store one write copies, at least. A logout may have to wait for it.
const COPY_STEP_BYTES: u64 = 2 << 20;
/// A journal is compacted when it has twice the necessary size plus this.
const SLACK: Usage = Usage {
    bytes: 1 << 20,
    entries: 1_000,
};

/// What a write reads.
pub(crate) struct WriteSource<'a> {
    pub(crate) store: &'a TicketStore,
    pub(crate) ring: &'a KeyRing,
    pub(crate) rng: &'a Rng,
    pub(crate) now: TicketTime,
}

#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    bytes: u64,
    entries: u64,
}

/// Lists the valid blocks, so that none can be removed unnoticed.
struct Manifest {
    commit: CommitId,
    /// By section.
    blocks: [Range<i64>; 2],
    usage: Usage,
    /// The size after the last compaction.
    compacted_bytes: u64,
    /// The current key when that compaction began.
    oldest_key: KeyId,
}

/// The stored form of the manifest, with the header.
type ManifestRecord = (JournalHeader, [i64; 4], [u64; 4], u32);

impl Manifest {
    fn to_record(&self, header: JournalHeader) -> ManifestRecord {
        let [revocations, sessions] = &self.blocks;
        let blocks = [
            revocations.start,
            revocations.end,
            sessions.start,
            sessions.end,
        ];
        let counts = [
            self.commit.number,
            self.usage.bytes,
            self.usage.entries,
            self.compacted_bytes,
        ];
        (header, blocks, counts, self.oldest_key.0)
    }

    fn from_record(journal: [u8; 16], record: ManifestRecord) -> (Self, JournalHeader) {
        let (header, blocks, [number, bytes, entries, compacted_bytes], key) = record;
        let manifest = Self {
            commit: CommitId { journal, number },
            blocks: [blocks[0]..blocks[1], blocks[2]..blocks[3]],
            usage: Usage { bytes, entries },
            compacted_bytes,
            oldest_key: KeyId(key),
        };
        (manifest, header)
    }

    fn needs_compaction(&self, source: &WriteSource<'_>) -> bool {
        self.oldest_key != source.ring.current().id()
            || self.usage.bytes > 2 * self.compacted_bytes + SLACK.bytes
            || self.usage.entries > 2 * source.store.len() as u64 + SLACK.entries
    }

    fn end(&self) -> LogPosition {
        LogPosition {
            blocks: self.blocks.clone().map(|blocks| blocks.end),
            usage: self.usage,
        }
    }

    fn drop_before(&mut self, position: LogPosition) {
        for (blocks, first) in self.blocks.iter_mut().zip(position.blocks) {
            blocks.start = first;
        }
        self.usage.bytes -= position.usage.bytes;
        self.usage.entries -= position.usage.entries;
    }
}

#[derive(Clone, Copy)]
struct LogPosition {
    blocks: [i64; 2],
    usage: Usage,
}

/// A copy of the store in progress. After a restart it begins again.
struct Compaction {
    shards: RangeInclusive<u8>,
    start: LogPosition,
    key: KeyId,
}

/// After an error it must be deleted.
pub(crate) struct Journal {
    database: Database,
    manifest: Manifest,
    node: NodeName,
    /// The ring at the start. Gossip may remove a key before the blocks are read.
    initial_ring: Arc<KeyRing>,
    compaction: Option<Compaction>,
    is_complete: bool,
    has_garbage: bool,
    /// These two are set by the first write.
    stamp: Option<Stamp>,
    inodes: Option<Vec<u64>>,
}

fn record_context(node: &NodeName, journal: [u8; 16], table: Table, number: i64) -> Vec<u8> {
    let (journal, table) = (hex::encode(journal), table.name());
    format!("castor-journal-v1 {node} {journal} {table} {number}").into_bytes()
}

impl Journal {
    /// Returns `None` if there is no journal.
    pub(crate) fn open(
        folder: &JournalFolder,
        node: &NodeName,
        ring: Arc<KeyRing>,
    ) -> Result<Option<(Self, JournalHeader)>, JournalError> {
        if !folder.database_path().try_exists()? {
            return Ok(None);
        }
        let stamp = folder.read_stamp()?;
        let database = Database::open(&folder.database_path())?;
        let context = record_context(node, stamp.journal, Table::Manifest, 0);
        let record = seal::open(database.get(Table::Manifest, 0)?, &context, &ring)?;
        let (manifest, header) = Manifest::from_record(stamp.journal, record);
        if manifest.commit.number < stamp.number || !header.is_valid() {
            return Err(JournalError::Damaged);
        }
        Ok(Some((Self::new(database, manifest, node, ring), header)))
    }

    /// Replaces any existing journal with an empty one, which becomes valid with its first write.
    pub(crate) fn create(
        folder: &JournalFolder,
        node: &NodeName,
        ring: Arc<KeyRing>,
        rng: &Rng,
    ) -> Result<Self, JournalError> {
        folder.create_database()?;
        let database = Database::create(&folder.database_path())?;
        let manifest = Manifest {
            commit: CommitId {
                journal: rng.bytes(),
                number: 0,
            },
            blocks: [0..0, 0..0],
            usage: Usage::default(),
            compacted_bytes: 0,
            oldest_key: ring.current().id(),
        };
        Ok(Self::new(database, manifest, node, ring))
    }

    fn new(database: Database, manifest: Manifest, node: &NodeName, ring: Arc<KeyRing>) -> Self {
        Self {
            database,
            manifest,
            node: node.clone(),
            initial_ring: ring,
            compaction: None,
            is_complete: true,
            has_garbage: true,
            stamp: None,
            inodes: None,
        }
    }

    /// Passes the newest state of each entry to `consume`, in batches, with the percentage read.
    ///
    /// It reads backwards, so a damaged block cannot leave an entry in an older state.
    pub(crate) fn read(
        &self,
        section: JournalSection,
        mut consume: impl FnMut(Vec<Entry>, u8) -> ControlFlow<()>,
    ) -> Result<(), JournalError> {
        let (table, blocks) = (
            Table::Blocks(section),
            &self.manifest.blocks[section as usize],
        );
        let mut seen = HashSet::new();
        for number in blocks.clone().rev() {
            let record = self.database.get(table, number)?;
            let mut entries: Vec<Entry> =
                seal::open(record, &self.context(table, number), &self.initial_ring)?;
            entries.retain(|entry| seen.insert(entry.key));
            let percent = (blocks.end - number) * 100 / (blocks.end - blocks.start);
            if consume(entries, percent as u8).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Commits the header and the entries atomically and durably.
    pub(crate) fn write(
        &mut self,
        folder: &JournalFolder,
        header: JournalHeader,
        scope: WriteScope,
        source: &WriteSource<'_>,
    ) -> Result<WriteOutcome, JournalError> {
        self.database.begin()?;
        match scope {
            WriteScope::HeaderOnly => {}
            WriteScope::Changes(keys) => self.write_entries(keys, source)?,
            WriteScope::Rewrite(keys) => {
                self.manifest.drop_before(self.manifest.end());
                (self.is_complete, self.has_garbage) = (false, true);
                self.start_compaction(source);
                self.write_entries(keys, source)?;
            }
        }
        self.manifest.commit.number += 1;
        let context = self.context(Table::Manifest, 0);
        let record = seal::seal(
            &self.manifest.to_record(header),
            &context,
            source.ring,
            source.rng.bytes(),
        )?;
        self.database.put(Table::Manifest, 0, &record)?;
        self.database.commit()?;
        let commit = self.manifest.commit;
        let stamp = match self.stamp.take() {
            Some(stamp) => stamp,
            None if commit.number == 1 => folder.create_stamp(commit)?,
            None => folder.open_stamp()?,
        };
        let (inodes, bytes) = folder.inspect()?;
        if *self.inodes.get_or_insert_with(|| inodes.clone()) != inodes {
            return Err(JournalError::Removed);
        }
        self.stamp.insert(stamp).update(commit)?;
        Ok(WriteOutcome {
            is_complete: self.is_complete,
            has_more_work: self.compaction.is_some() || self.has_garbage,
            bytes,
        })
    }

    fn write_entries(
        &mut self,
        keys: Vec<TicketKey>,
        source: &WriteSource<'_>,
    ) -> Result<(), JournalError> {
        if self.has_garbage {
            self.collect_garbage()?;
        } else if self.compaction.is_none() && self.manifest.needs_compaction(source) {
            self.start_compaction(source);
        }
        let mut blocks = OpenBlocks::default();
        let changed_bytes = self.append(&mut blocks, keys, source)?;
        // A key may be in a block only once, because the reader takes its first state.
        self.flush(&mut blocks, source)?;
        let Some(mut compaction) = self.compaction.take() else {
            return Ok(());
        };
        // The copy must outpace the changes, or the journal would grow without limit.
        let mut budget = COPY_STEP_BYTES.max(2 * changed_bytes);
        while budget > 0
            && let Some(shard) = compaction.shards.next()
        {
            let copied = self.append(&mut blocks, source.store.keys_in(shard), source)?;
            budget = budget.saturating_sub(copied);
        }
        self.flush(&mut blocks, source)?;
        if compaction.shards.is_empty() {
            self.manifest.drop_before(compaction.start);
            self.manifest.compacted_bytes = self.manifest.usage.bytes;
            self.manifest.oldest_key = compaction.key;
            (self.is_complete, self.has_garbage) = (true, true);
        } else {
            self.compaction = Some(compaction);
        }
        Ok(())
    }

    fn start_compaction(&mut self, source: &WriteSource<'_>) {
        self.compaction = Some(Compaction {
            shards: 0..=u8::MAX,
            start: self.manifest.end(),
            key: source.ring.current().id(),
        });
    }

    fn collect_garbage(&mut self) -> Result<(), JournalError> {
        let mut has_more = false;
        for (section, blocks) in SECTIONS.into_iter().zip(&self.manifest.blocks) {
            has_more |= self
                .database
                .delete_before(Table::Blocks(section), blocks.start)?;
        }
        self.has_garbage = has_more || (self.compaction.is_none() && self.database.shrink()?);
        Ok(())
    }

    /// Adds the current state of these entries, and returns their size in memory.
    fn append(
        &mut self,
        blocks: &mut OpenBlocks,
        keys: Vec<TicketKey>,
        source: &WriteSource<'_>,
    ) -> Result<u64, JournalError> {
        let mut total = 0;
        let entries = keys.iter().filter_map(|key| source.store.entry(key));
        for entry in entries.filter(|entry| !Marker::matches(entry, source.now)) {
            let section = match entry.destroyed {
                Some(_) => JournalSection::Revocations,
                None => JournalSection::Sessions,
            };
            let weight = entry.weight();
            total += weight as u64;
            blocks.weight += weight;
            blocks.entries[section as usize].push(entry);
            if blocks.weight >= BLOCK_BYTES {
                self.flush(blocks, source)?;
            }
        }
        Ok(total)
    }

    fn flush(
        &mut self,
        blocks: &mut OpenBlocks,
        source: &WriteSource<'_>,
    ) -> Result<(), JournalError> {
        let blocks = SECTIONS.into_iter().zip(std::mem::take(blocks).entries);
        for (section, entries) in blocks.filter(|(_, entries)| !entries.is_empty()) {
            let (table, number) = (
                Table::Blocks(section),
                self.manifest.blocks[section as usize].end,
            );
            let record = seal::seal(
                &entries,
                &self.context(table, number),
                source.ring,
                source.rng.bytes(),
            )?;
            self.database.put(table, number, &record)?;
            self.manifest.blocks[section as usize].end += 1;
            self.manifest.usage.bytes += record.len() as u64;
            self.manifest.usage.entries += entries.len() as u64;
        }
        Ok(())
    }

    fn context(&self, table: Table, number: i64) -> Vec<u8> {
        record_context(&self.node, self.manifest.commit.journal, table, number)
    }
}

/// The entries for the next block of each section.
#[derive(Default)]
struct OpenBlocks {
    entries: [Vec<Entry>; 2],
    weight: usize,
}
