//! Reads a section of the current entries, or of an archived journal.

use std::collections::HashSet;
use std::ops::ControlFlow;

use castor_proto::delta::Entry;
use castor_proto::ids::Incarnation;
use castor_proto::ticket::TicketKey;
use castor_replication::engine::{JournalResponse, JournalSection};

use super::Journal;
use crate::JournalError;
use crate::manifest::{BlockRanges, MIN_BLOCK_COST};
use crate::records::Place;
use crate::seal::KnownKeys;

/// How much of an archived journal one request reads. A logout may have to wait for it.
const READ_STEP_BYTES: u64 = 1 << 20;

/// The progress of a read. It goes backwards, so that a damaged block cannot leave a session in an
/// older state.
pub(crate) struct Cursor {
    /// `None` for the current entries.
    writer: Option<Incarnation>,
    section: JournalSection,
    /// The blocks from this number on have been read.
    end: i64,
    seen: HashSet<TicketKey>,
    /// Why a block of revocations was skipped.
    error: Option<JournalError>,
}

impl Cursor {
    pub(crate) fn new(writer: Option<Incarnation>, section: JournalSection) -> Self {
        Self {
            writer,
            section,
            end: i64::MAX,
            seen: HashSet::new(),
            error: None,
        }
    }

    /// Revocations can only end access, so all readable ones come before the error.
    pub(crate) fn skip_block(&mut self, error: JournalError) -> Result<(), JournalError> {
        match error {
            _ if self.section == JournalSection::Sessions => return Err(error),
            JournalError::Damaged | JournalError::Corrupt(_) => {
                self.error.get_or_insert(error);
            }
            // These take precedence, so that the engine reads again.
            JournalError::UnknownKey(_) | JournalError::UnknownFormat => self.error = Some(error),
            _ => return Err(error),
        }
        Ok(())
    }
}

impl Journal {
    /// Sends the newest state of each entry, in batches. Returns the cursor if there is more to read.
    pub(crate) fn read(
        &self,
        mut cursor: Cursor,
        keys: &KnownKeys,
        mut send: impl FnMut(JournalResponse) -> ControlFlow<()>,
    ) -> Result<Option<Cursor>, JournalError> {
        let blocks = self.find_blocks(cursor.writer);
        let blocks = blocks.ok_or(JournalError::Damaged)?.section(cursor.section);

        let mut bytes = 0;
        for number in (blocks.start..blocks.end.min(cursor.end)).rev() {
            if bytes >= READ_STEP_BYTES && cursor.writer.is_some() {
                return Ok(Some(cursor));
            }
            cursor.end = number;
            bytes += MIN_BLOCK_COST;

            let place = Place::Block(cursor.section, number);
            let mut entries: Vec<Entry> = match self.records.read(place, keys) {
                Ok(entries) => entries,
                Err(error) => {
                    cursor.skip_block(error)?;
                    continue;
                }
            };
            bytes += entries.iter().map(Entry::weight).sum::<usize>() as u64;

            entries.retain(|entry| cursor.seen.insert(entry.key));
            let percent = ((blocks.end - number) * 100 / (blocks.end - blocks.start)) as u8;
            if send(JournalResponse::Entries { entries, percent }).is_break() {
                break;
            }
        }
        cursor.error.map_or(Ok(None), Err)
    }

    fn find_blocks(&self, writer: Option<Incarnation>) -> Option<&BlockRanges> {
        match writer {
            Some(writer) if !self.refers_to_inherited(writer) => self.archive.find_blocks(writer),
            _ => Some(&self.manifest.blocks),
        }
    }
}
