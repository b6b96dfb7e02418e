//! The file `last-commit`, which records how many commits the node has made to its documents.
//!
//! SQLite silently ignores a missing write-ahead log, and everything in it after a damaged frame.
//! The database counts its commits too, so comparing the two numbers reveals such a loss. The name
//! does not begin with `documents`, so that copying `documents*` does not replace this file.
//!
//! Version 1 is one line: `castor-last-commit-v1`, the number, and a checksum of the two.

use std::io;
use std::path::Path;

use castor_util::files;

const FILE_NAME: &str = "last-commit";
const HEADER: &str = "castor-last-commit-v1";
const MAX_FILE_BYTES: u64 = 256;

/// Returns the recorded number, or `None` if the file is missing, damaged or unreadable.
pub(super) fn read(folder: &Path) -> Option<u64> {
    let bytes = files::read_whole(&folder.join(FILE_NAME), MAX_FILE_BYTES).ok()?;
    let text = String::from_utf8(bytes).ok()?;
    let commits = text.split(' ').nth(1)?.parse().ok()?;

    (text == format_line(commits)).then_some(commits)
}

/// Returns whether there is such a file, even if it cannot be read.
pub(super) fn exists(folder: &Path) -> bool {
    folder.join(FILE_NAME).symlink_metadata().is_ok()
}

pub(super) fn write(folder: &Path, commits: u64) -> io::Result<()> {
    let line = format_line(commits);
    files::replace(&folder.join(FILE_NAME), line.as_bytes(), files::PRIVATE)
}

fn format_line(commits: u64) -> String {
    let fields = format!("{HEADER} {commits}");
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

        write(folder.path(), 42).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), line);
        assert_eq!(read(folder.path()), Some(42));

        std::fs::write(&path, line.replace(" 42 ", " 40 ")).unwrap();
        assert_eq!(read(folder.path()), None);
    }
}
