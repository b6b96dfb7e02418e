//! The file `last-commit`, which records how many commits the node has made to its documents.
//!
//! SQLite silently ignores a missing write-ahead log, and everything in it after a damaged frame.
//! The database counts its commits too, so comparing the two numbers reveals such a loss. The name
//! does not begin with `documents`, so that copying `documents*` does not replace this file.
//!
//! Version 1 is one line: `castor-last-commit-v1`, the number, and a checksum of the two. Before the
//! first commit, the word `new` or `expected` stands for the number.

use std::io;
use std::path::Path;

use castor_util::files;

const FILE_NAME: &str = "last-commit";
const HEADER: &str = "castor-last-commit-v1";
const MAX_FILE_BYTES: u64 = 256;

/// The contents of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastCommit {
    /// The node has not committed, and knows of no documents.
    New,
    /// The node has not committed, but knows that there were documents.
    Expected,
    Number(u64),
}

impl LastCommit {
    pub(super) fn number(self) -> Option<u64> {
        match self {
            Self::Number(number) => Some(number),
            Self::New | Self::Expected => None,
        }
    }
}

/// Returns `None` if the file is missing, damaged or unreadable.
pub(super) fn read(folder: &Path) -> Option<LastCommit> {
    let bytes = files::read_whole(&folder.join(FILE_NAME), MAX_FILE_BYTES).ok()?;
    let text = String::from_utf8(bytes).ok()?;

    let last_commit = match text.split(' ').nth(1)? {
        "new" => LastCommit::New,
        "expected" => LastCommit::Expected,
        number => LastCommit::Number(number.parse().ok()?),
    };
    (text == format_line(last_commit)).then_some(last_commit)
}

/// Returns whether there is such a file, even if it cannot be read.
pub(super) fn exists(folder: &Path) -> bool {
    folder.join(FILE_NAME).symlink_metadata().is_ok()
}

pub(super) fn write(folder: &Path, last_commit: LastCommit) -> io::Result<()> {
    let line = format_line(last_commit);
    files::replace(&folder.join(FILE_NAME), line.as_bytes(), files::PRIVATE)
}

fn format_line(last_commit: LastCommit) -> String {
    let fields = match last_commit {
        LastCommit::New => format!("{HEADER} new"),
        LastCommit::Expected => format!("{HEADER} expected"),
        LastCommit::Number(number) => format!("{HEADER} {number}"),
    };

    let checksum = blake3::hash(fields.as_bytes()).to_hex();
    format!("{fields} {}\n", &checksum[..16])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_stays_readable_and_a_changed_number_does_not() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE_NAME);
        let line = "castor-last-commit-v1 42 02482e3cff40de3f\n";

        write(folder.path(), LastCommit::Number(42)).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), line);
        assert_eq!(read(folder.path()), Some(LastCommit::Number(42)));

        std::fs::write(&path, line.replace(" 42 ", " 40 ")).unwrap();
        assert_eq!(read(folder.path()), None);
    }
}
