//! Opens and creates journals, and tells a damaged one from one that only cannot be read now.

use castor_proto::ids::NodeName;
use castor_proto::journal::JournalHeader;
use castor_proto::seal::KeyId;
use castor_replication::engine::{JournalSection, StoredJournal};

use super::Journal;
use crate::archive::Archive;
use crate::database::{Database, Table};
use crate::folder::find_file;
use crate::manifest::{BlockRanges, Manifest, ManifestRecord};
use crate::records::{Owner, Place, Records};
use crate::seal::KnownKeys;
use crate::stamp::Stamp;
use crate::{JournalError, JournalFolder};

/// How many blocks are tried at each end of a table. In another node's journal, none authenticates.
const MAX_PROBED_BLOCKS: usize = 16;

impl Journal {
    /// Opens the journal with this stamp. It changes no file.
    ///
    /// # Errors
    /// If the error [is damage](JournalError::is_damage), nothing in the journal is of use.
    pub(crate) fn open(
        folder: &JournalFolder,
        stamp: &Stamp,
        node: &NodeName,
        keys: &KnownKeys,
    ) -> Result<(Self, StoredJournal), JournalError> {
        let stamp = stamp.read()?;
        find_file(&folder.database_path())?.ok_or(JournalError::Damaged)?;
        let database = Database::open(folder)?;

        // Either copy of the id may be damaged.
        let recorded = Owner::read(&database)?;
        let recorded_id = recorded.as_ref().map(|owner| owner.journal);
        let owner = Owner {
            node: node.clone(),
            journal: stamp.journal.or(recorded_id).ok_or(JournalError::Damaged)?,
        };
        let mut records = Records { database, owner };
        let mut manifest = records.read::<ManifestRecord>(Place::Manifest, keys);
        if let (Err(JournalError::Damaged), Some(id)) = (&manifest, recorded_id) {
            records.owner.journal = id;
            manifest = records.read(Place::Manifest, keys);
        }

        let is_stamped = stamp.journal == Some(records.owner.journal);
        let (mut journal, stored) = match manifest {
            Ok(record) => Self::load(records, record, stamp.commit.filter(|_| is_stamped), keys)?,
            Err(error) if error.is_damage() => Self::salvage(records, recorded, keys)?,
            Err(error) => return Err(error),
        };

        journal.records.database.keep_log()?;
        journal.inherited_starts = Some(journal.manifest.blocks.starts());
        journal.has_gap = !stored.is_complete;
        Ok((journal, stored))
    }

    fn load(
        records: Records,
        record: ManifestRecord,
        stamped_commit: Option<u64>,
        keys: &KnownKeys,
    ) -> Result<(Self, StoredJournal), JournalError> {
        let (manifest, header) = Manifest::from_record(record);
        if !header.is_valid() {
            return Err(JournalError::UnknownFormat);
        }
        let (archived_blocks, archive) = Archive::read(&records, manifest.commit, keys)?.unzip();

        let stored = StoredJournal {
            header,
            has_lost_archive: archive.is_none() && has_orphaned_sessions(&records, &manifest, keys),
            archive,
            has_entries: !manifest.blocks.is_empty(),
            is_complete: stamped_commit.is_some_and(|commit| commit <= manifest.commit),
        };
        let journal = Self {
            archive: archived_blocks.unwrap_or_default(),
            ..Self::new(records, manifest)
        };
        Ok((journal, stored))
    }

    /// Offers the revocations of a journal whose manifest is missing or fails authentication.
    fn salvage(
        records: Records,
        recorded: Option<Owner>,
        keys: &KnownKeys,
    ) -> Result<(Self, StoredJournal), JournalError> {
        let Some(revocations) = find_authentic_blocks(&records, JournalSection::Revocations, keys)?
        else {
            return Err(explain_lost_manifest(&records, recorded, keys)?);
        };

        // Their key is unknown, so they count as having an old one.
        let manifest = Manifest::new(BlockRanges([revocations, 0..0]), KeyId(0));
        let stored = StoredJournal {
            header: JournalHeader::default(),
            archive: None,
            has_lost_archive: false,
            has_entries: true,
            is_complete: false,
        };
        Ok((Self::new(records, manifest), stored))
    }

    /// Initializes the files of [`JournalFolder::create_files`]. The first write makes them valid.
    /// `has_gap` is whether they replace a journal that this process has lost.
    pub(crate) fn create(
        folder: &JournalFolder,
        owner: Owner,
        key: KeyId,
        has_gap: bool,
    ) -> Result<Self, JournalError> {
        let database = Database::create(folder)?;
        let manifest = Manifest::new(BlockRanges::default(), key);
        Ok(Self {
            has_gap,
            ..Self::new(Records { database, owner }, manifest)
        })
    }

    /// Checks that a database without a stamp is outdated. A later release may need no stamp.
    pub(crate) fn check_unstamped(folder: &JournalFolder) -> Result<(), JournalError> {
        match Database::open(folder) {
            Err(error @ JournalError::UnknownFormat) => Err(error),
            _ => Ok(()),
        }
    }
}

/// Returns the range from the first to the last block that authenticates.
fn find_authentic_blocks(
    records: &Records,
    section: JournalSection,
    keys: &KnownKeys,
) -> Result<Option<std::ops::Range<i64>>, JournalError> {
    let numbers = records.database.list(Table::Blocks(section))?;
    let find_first = |numbers: &mut dyn Iterator<Item = &i64>| {
        for &number in numbers.take(MAX_PROBED_BLOCKS) {
            match records.decrypt(Place::Block(section, number), keys) {
                Ok(_) => return Ok(Some(number)),
                Err(error @ (JournalError::Database(_) | JournalError::Io(_))) => {
                    return Err(error);
                }
                Err(_) => {}
            }
        }
        Ok(None)
    };

    let first = find_first(&mut numbers.iter())?;
    let last = find_first(&mut numbers.iter().rev())?;
    let bounds = first.or(last).zip(last.or(first));
    Ok(bounds.map(|(first, last)| first..last + 1))
}

/// Decides whether a journal without a usable manifest is damaged, or belongs to another node.
///
/// Other files in the state folder prove nothing, because a renamed node rewrites them.
fn explain_lost_manifest(
    records: &Records,
    recorded: Option<Owner>,
    keys: &KnownKeys,
) -> Result<JournalError, JournalError> {
    if find_authentic_blocks(records, JournalSection::Sessions, keys)?.is_some() {
        return Ok(JournalError::Damaged);
    }

    let (table, number) = Place::Manifest.row();
    Ok(match recorded {
        Some(owner) if owner.node == records.owner.node => JournalError::Damaged,
        Some(owner) => JournalError::OtherNode(owner.node),
        None if records.database.get(table, number)?.is_some() => JournalError::UnknownNode,
        None => JournalError::Damaged,
    })
}

/// Returns whether the record of the archive is damaged, and sessions are left that it may have
/// listed. Release 0.3 leaves that record intact, or has none.
fn has_orphaned_sessions(records: &Records, manifest: &Manifest, keys: &KnownKeys) -> bool {
    let (table, number) = Place::Archive.row();
    let is_damaged = matches!(records.database.get(table, number), Ok(Some(_)))
        && matches!(
            records.decrypt(Place::Archive, keys),
            Err(JournalError::Damaged)
        );
    if !is_damaged {
        return false;
    }

    let [_, current] = &manifest.blocks.0;
    let stored = records
        .database
        .list(Table::Blocks(JournalSection::Sessions));
    !stored.is_ok_and(|stored| stored.iter().all(|number| current.contains(number)))
}
