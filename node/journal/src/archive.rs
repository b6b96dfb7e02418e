//! The journals that are set aside. Their blocks stay where they were written.
//!
//! The archive has a record of its own, with the number of its commit. Release 0.3 neither reads nor
//! updates that record, so its first write makes it stale.

use castor_proto::archive::JournalArchive;
use castor_proto::ids::Incarnation;
use castor_proto::seal::KeyId;

use crate::JournalError;
use crate::manifest::{BlockRanges, MIN_BLOCK_COST, SECTIONS};
use crate::records::{Place, Records, Sealer};
use crate::seal::KnownKeys;

/// How much one write encrypts again. A logout may have to wait for it.
const RESEAL_STEP_BYTES: u64 = 2 << 20;

/// The commit, the engine's archive, and the writer, blocks and oldest key of each journal.
type ArchiveRecord = (u64, JournalArchive, Vec<(Incarnation, [i64; 4], u32)>);

#[derive(Default)]
pub(crate) struct Archive {
    /// The journals whose entries the last commit was told to keep. Those that were set aside in a
    /// database that has since been lost have no blocks.
    listed: Vec<Incarnation>,
    /// Oldest first.
    journals: Vec<ArchivedBlocks>,
}

struct ArchivedBlocks {
    writer: Incarnation,
    blocks: BlockRanges,
    /// The key of all blocks, unless it is older than the current one.
    oldest_key: KeyId,
    /// After a restart it begins again.
    resealing: Option<Resealing>,
}

struct Resealing {
    key: KeyId,
    remaining: BlockRanges,
}

impl Archive {
    /// Returns `None` unless this commit has written an archive and its record is intact.
    pub(crate) fn read(
        records: &Records,
        commit: u64,
        keys: &KnownKeys,
    ) -> Result<Option<(Self, JournalArchive)>, JournalError> {
        let (archive, journals) = match records.read::<ArchiveRecord>(Place::Archive, keys) {
            Ok((written_by, archive, journals)) if written_by == commit => (archive, journals),
            // The manifest of the same commit would have the same key.
            Ok(_) | Err(JournalError::UnknownKey(_)) => return Ok(None),
            Err(error) if error.is_damage() => return Ok(None),
            Err(error) => return Err(error),
        };
        if !archive.is_valid() {
            return Err(JournalError::UnknownFormat);
        }

        let journals = journals
            .into_iter()
            .map(|(writer, blocks, key)| ArchivedBlocks {
                writer,
                blocks: BlockRanges::from_record(blocks),
                oldest_key: KeyId(key),
                resealing: None,
            });
        let stored = Self {
            listed: archive.kept_writers().collect(),
            journals: journals.collect(),
        };
        Ok(Some((stored, archive)))
    }

    pub(crate) fn write(
        &mut self,
        records: &Records,
        commit: u64,
        archive: JournalArchive,
        sealer: Sealer<'_>,
    ) -> Result<(), JournalError> {
        self.listed = archive.kept_writers().collect();

        let journals = self.journals.iter().map(|journal| {
            let blocks = journal.blocks.to_record();
            (journal.writer, blocks, journal.oldest_key.0)
        });
        let record: ArchiveRecord = (commit, archive, journals.collect());
        records.write(Place::Archive, &record, sealer).map(drop)
    }

    pub(crate) fn is_listed(&self, writer: Incarnation) -> bool {
        self.listed.contains(&writer)
    }

    pub(crate) fn find_blocks(&self, writer: Incarnation) -> Option<&BlockRanges> {
        let mut journals = self.journals.iter();
        Some(&journals.find(|journal| journal.writer == writer)?.blocks)
    }

    /// Returns the blocks of all journals, in ascending order.
    pub(crate) fn all_blocks(&self) -> impl Iterator<Item = &BlockRanges> {
        self.journals.iter().map(|journal| &journal.blocks)
    }

    pub(crate) fn add(&mut self, writer: Incarnation, blocks: BlockRanges, oldest_key: KeyId) {
        self.journals.push(ArchivedBlocks {
            writer,
            blocks,
            oldest_key,
            resealing: None,
        });
    }

    /// Drops the journals that `archive` does not keep, and returns whether there were any.
    pub(crate) fn retain(&mut self, archive: &JournalArchive) -> bool {
        let count = self.journals.len();
        self.journals
            .retain(|journal| archive.kept_writers().any(|kept| kept == journal.writer));
        self.journals.len() < count
    }

    pub(crate) fn uses_only(&self, key: KeyId) -> bool {
        let is_done =
            |journal: &ArchivedBlocks| journal.oldest_key == key && journal.resealing.is_none();
        self.journals.iter().all(is_done)
    }

    /// Encrypts some blocks with the current key, so that the former one can be removed.
    pub(crate) fn reseal_some(
        &mut self,
        records: &Records,
        keys: &KnownKeys,
        sealer: Sealer<'_>,
    ) -> Result<(), JournalError> {
        let key = sealer.ring.current().id();
        let is_due = |journal: &&mut ArchivedBlocks| {
            journal.oldest_key != key || journal.resealing.is_some()
        };
        let Some(journal) = self.journals.iter_mut().find(is_due) else {
            return Ok(());
        };
        let resealing = journal.resealing.get_or_insert_with(|| Resealing {
            key,
            remaining: journal.blocks.clone(),
        });

        let mut budget = RESEAL_STEP_BYTES;
        for (section, numbers) in SECTIONS.into_iter().zip(&mut resealing.remaining.0) {
            while budget > 0
                && let Some(number) = numbers.next()
            {
                let bytes = match records.reseal(Place::Block(section, number), keys, sealer) {
                    // The reader reports these blocks.
                    Err(JournalError::Damaged | JournalError::UnknownKey(_)) => 0,
                    resealed => resealed?,
                };
                budget = budget.saturating_sub(bytes + MIN_BLOCK_COST);
            }
        }

        if resealing.remaining.is_empty() {
            journal.oldest_key = resealing.key;
            journal.resealing = None;
        }
        Ok(())
    }
}
