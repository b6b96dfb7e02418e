//! Commits changes to a journal, together with one step of its compaction and cleanup.

use std::ops::RangeInclusive;

use castor_cluster::tickets::Marker;
use castor_proto::archive::JournalArchive;
use castor_proto::delta::Entry;
use castor_proto::journal::JournalHeader;
use castor_proto::seal::KeyId;
use castor_proto::ticket::TicketKey;
use castor_proto::time::TicketTime;
use castor_replication::engine::{JournalSection, TicketStore, WriteOutcome, WriteScope};

use super::Journal;
use crate::database::Table;
use crate::manifest::{LogPosition, SECTIONS};
use crate::records::{Place, Sealer};
use crate::seal::KnownKeys;
use crate::stamp::Stamp;
use crate::{JournalError, JournalFolder};

/// A block ends when its entries take this much memory.
const BLOCK_BYTES: usize = 256 << 10;
/// How much of the store one write copies, at least. A logout may have to wait for it.
const COPY_STEP_BYTES: u64 = 2 << 20;

/// What the engine wants written.
pub(crate) struct Commit {
    pub(crate) header: JournalHeader,
    pub(crate) archive: JournalArchive,
    pub(crate) scope: WriteScope,
}

/// What a write reads.
pub(crate) struct WriteSource<'a> {
    pub(crate) store: &'a TicketStore,
    pub(crate) now: TicketTime,
    pub(crate) keys: &'a KnownKeys,
    pub(crate) sealer: Sealer<'a>,
}

impl WriteSource<'_> {
    fn current_key(&self) -> KeyId {
        self.sealer.ring.current().id()
    }
}

/// A copy of the store in progress. After a restart it begins again.
pub(super) struct Compaction {
    shards: RangeInclusive<u8>,
    start: LogPosition,
    key: KeyId,
}

/// The entries for the next block of each section.
#[derive(Default)]
struct OpenBlocks {
    entries: [Vec<Entry>; 2],
    weight: usize,
}

impl Journal {
    /// Commits the header, the archive and the entries atomically and durably.
    pub(crate) fn write(
        &mut self,
        folder: &JournalFolder,
        stamp: &mut Stamp,
        commit: Commit,
        source: &WriteSource<'_>,
    ) -> Result<WriteOutcome, JournalError> {
        self.records.database.begin()?;
        let has_set_aside = self.update_archive(&commit.archive);
        let keeps_inherited = self.inherited_starts.is_some()
            && !has_set_aside
            && matches!(commit.scope, WriteScope::HeaderOnly);
        self.write_scope(commit.scope, source)?;

        // A stamp that is ahead of the database would be valid again after a few commits.
        let is_offered = commit.header.contents.is_some() || keeps_inherited;
        let is_valid = !(self.has_gap && is_offered);
        if !is_valid {
            stamp.invalidate()?;
        }

        self.manifest.commit += 1;
        let number = self.manifest.commit;
        let records = &self.records;
        let manifest = self.manifest.to_record(commit.header);
        records.write(Place::Manifest, &manifest, source.sealer)?;
        self.archive
            .write(records, number, commit.archive, source.sealer)?;
        records.write_owner()?;
        records.database.commit()?;

        let (files, bytes) = folder.inspect(stamp)?;
        if *self.files.get_or_insert_with(|| files.clone()) != files {
            return Err(JournalError::Removed);
        }
        stamp.update(records.owner.journal, is_valid.then_some(number))?;
        if !keeps_inherited {
            self.inherited_starts = None;
        }

        Ok(WriteOutcome {
            is_complete: !self.is_rewriting && !self.has_gap,
            has_more_work: self.compaction.is_some()
                || self.has_garbage
                || !self.archive.uses_only(source.current_key()),
            bytes,
        })
    }

    /// Drops the journals that are no longer kept. Returns whether it has set the inherited entries
    /// aside.
    fn update_archive(&mut self, archive: &JournalArchive) -> bool {
        self.has_garbage |= self.archive.retain(archive);

        let kept = archive.kept_writers();
        let Some(writer) = kept.filter(|kept| self.refers_to_inherited(*kept)).last() else {
            return false;
        };
        let blocks = self.manifest.blocks.clone();
        self.archive.add(writer, blocks, self.manifest.oldest_key);
        self.manifest.drop_all();
        self.has_gap = false;
        true
    }

    fn write_scope(
        &mut self,
        scope: WriteScope,
        source: &WriteSource<'_>,
    ) -> Result<(), JournalError> {
        let keys = match scope {
            WriteScope::HeaderOnly => return Ok(()),
            WriteScope::Changes(keys) => keys,
            WriteScope::Rewrite(keys) => {
                self.manifest.drop_all();
                self.is_rewriting = true;
                self.has_gap = false;
                self.has_garbage = true;
                self.start_compaction(source);
                keys
            }
        };

        if self.has_garbage {
            self.collect_garbage()?;
        } else if self.compaction.is_none() && self.needs_compaction(source) {
            self.start_compaction(source);
        }

        let mut blocks = OpenBlocks::default();
        let changed_bytes = self.append(&mut blocks, keys, source)?;
        // A key may be in a block only once, because the reader takes its first state.
        self.flush(&mut blocks, source)?;

        match self.compaction.take() {
            Some(compaction) => self.continue_compaction(compaction, changed_bytes, source),
            None => self
                .archive
                .reseal_some(&self.records, source.keys, source.sealer),
        }
    }

    fn needs_compaction(&self, source: &WriteSource<'_>) -> bool {
        self.has_gap
            || self.manifest.oldest_key != source.current_key()
            || self.manifest.is_oversized(source.store.len())
    }

    fn start_compaction(&mut self, source: &WriteSource<'_>) {
        self.compaction = Some(Compaction {
            shards: 0..=u8::MAX,
            start: self.manifest.end(),
            key: source.current_key(),
        });
    }

    fn continue_compaction(
        &mut self,
        mut compaction: Compaction,
        changed_bytes: u64,
        source: &WriteSource<'_>,
    ) -> Result<(), JournalError> {
        // The copy must outpace the changes, or the journal would grow without limit.
        let mut budget = COPY_STEP_BYTES.max(2 * changed_bytes);
        let mut blocks = OpenBlocks::default();
        while budget > 0
            && let Some(shard) = compaction.shards.next()
        {
            let copied = self.append(&mut blocks, source.store.keys_in(shard), source)?;
            budget = budget.saturating_sub(copied);
        }
        self.flush(&mut blocks, source)?;

        if compaction.shards.is_empty() {
            self.manifest
                .finish_compaction(compaction.start, compaction.key);
            self.is_rewriting = false;
            self.has_gap = false;
            self.has_garbage = true;
        } else {
            self.compaction = Some(compaction);
        }
        Ok(())
    }

    /// Deletes some of the blocks that are neither current nor archived.
    fn collect_garbage(&mut self) -> Result<(), JournalError> {
        let database = &self.records.database;
        let mut has_more = false;
        for section in SECTIONS {
            let kept = self.archive.all_blocks().chain([&self.manifest.blocks]);
            let kept = kept.map(|blocks| blocks.section(section));

            // Blocks follow the current ones only if the manifest was lost.
            let mut start = i64::MIN;
            for blocks in kept.chain(std::iter::once(i64::MAX..i64::MAX)) {
                if database.delete_some(Table::Blocks(section), start..blocks.start)? {
                    has_more = true;
                    break;
                }
                start = blocks.end;
            }
        }

        self.has_garbage = has_more || (self.compaction.is_none() && database.shrink()?);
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
            let place = Place::Block(section, self.manifest.blocks.section(section).end);
            let bytes = self.records.write(place, &entries, source.sealer)?;
            self.manifest.add_block(section, bytes, entries.len());
        }
        Ok(())
    }
}
