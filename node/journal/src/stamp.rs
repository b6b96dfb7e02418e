//! The stamp, a file with the id of the journal and the number of its last commit.
//!
//! SQLite takes a damaged log for an unwritten one, and the number tells them apart. A stamp without
//! a number says that the journal has missed a write. Release 0.3 deletes such a journal.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::FileExt as _;

use castor_util::files;

const PREFIX: &str = "castor-journal-v1";
/// The length of the prefix, a space and the id.
const INVALID_BYTES: u64 = PREFIX.len() as u64 + 1 + 32;
const MAX_BYTES: u64 = 128;

/// The random id of a journal's database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct JournalId(pub(crate) [u8; 16]);

impl JournalId {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        Some(Self(hex::decode(text).ok()?.try_into().ok()?))
    }
}

impl std::fmt::Display for JournalId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// The fields of a stamp that are present and well-formed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StampFields {
    pub(crate) journal: Option<JournalId>,
    pub(crate) commit: Option<u64>,
}

/// The file stays open, so that it can be written when the process is out of file descriptors, or
/// when another folder has taken the place of its own.
pub(crate) struct Stamp {
    file: File,
    /// Whether the disk is known to have a valid stamp.
    is_synced: bool,
}

impl Stamp {
    pub(crate) fn new(file: File) -> Self {
        Self {
            file,
            is_synced: false,
        }
    }

    pub(crate) fn metadata(&self) -> io::Result<Metadata> {
        self.file.metadata()
    }

    pub(crate) fn read(&self) -> io::Result<StampFields> {
        io::Seek::rewind(&mut &self.file)?;
        let bytes = match files::read_stream(&self.file, MAX_BYTES) {
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Vec::new(),
            read => read?,
        };

        let text = String::from_utf8_lossy(&bytes);
        let mut words = text.split_ascii_whitespace();
        if words.next() != Some(PREFIX) {
            return Ok(StampFields::default());
        }
        Ok(StampFields {
            journal: words.next().and_then(JournalId::parse),
            commit: words.next().and_then(|number| number.parse().ok()),
        })
    }

    /// Records a durable commit, without its number if the journal is incomplete. A valid stamp may
    /// lag, so only the first is synced.
    pub(crate) fn update(&mut self, journal: JournalId, commit: Option<u64>) -> io::Result<()> {
        let text = match commit {
            Some(number) => format!("{PREFIX} {journal} {number:020}\n"),
            None => format!("{PREFIX} {journal}"),
        };
        self.file.write_all_at(text.as_bytes(), 0)?;

        if !self.is_synced {
            self.file.set_len(text.len() as u64)?;
            self.file.sync_all()?;
            self.is_synced = commit.is_some();
        }
        Ok(())
    }

    /// Durably removes the number. Truncating needs no free space, even on a file system that copies
    /// on write.
    pub(crate) fn invalidate(&mut self) -> io::Result<()> {
        self.is_synced = false;
        if self.metadata()?.len() > INVALID_BYTES {
            self.file.set_len(INVALID_BYTES)?;
        }
        self.file.sync_all()
    }
}
