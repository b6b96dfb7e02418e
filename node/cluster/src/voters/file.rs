//! The file `voters` in the state folder: a line with the format and the node's name, and then the encoded [`VoterRecord`].

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use castor_proto::codec;
use castor_proto::ids::NodeName;
use castor_proto::voters::{VoterHistory, VoterRecord, VoterSet};
use castor_util::files;

const HEADER_PREFIX: &str = "castor-voters-v1 ";
const MAX_FILE_BYTES: u64 = 8 << 10;

/// The voter file exists, but this release cannot read it.
#[derive(Debug, thiserror::Error)]
#[error("{} cannot be read: {reason}. Restore access to it, or make it empty so that this node copies the voter list from its peers", path.display())]
pub struct VoterFileError {
    path: PathBuf,
    reason: String,
}

/// A node's record and its file.
#[derive(Clone, Debug)]
pub struct VoterFile {
    path: PathBuf,
    header: String,
    pub(super) record: VoterRecord,
    /// Whether `record` has been written to disk.
    pub(super) is_stored: bool,
}

impl VoterFile {
    /// Reads or creates the record. Call this before opening the documents, because documents
    /// without a record indicate an upgrade.
    ///
    /// # Errors
    /// See [`VoterFileError`].
    pub fn open(folder: &Path, node: &NodeName) -> Result<Self, VoterFileError> {
        let path = folder.join("voters");
        let unreadable = |reason: String| VoterFileError {
            path: path.clone(),
            reason,
        };
        let mut file = Self {
            path: path.clone(),
            header: format!("{HEADER_PREFIX}{node}\n"),
            record: VoterRecord::default(),
            is_stored: false,
        };
        match files::read_whole(&path, MAX_FILE_BYTES) {
            Ok(bytes) => match bytes.strip_prefix(file.header.as_bytes()) {
                Some(encoded) => {
                    file.record =
                        codec::decode(encoded).map_err(|error| unreadable(error.to_string()))?;
                    file.is_stored = true;
                }
                // An operator emptied the file, or it has another node's Paxos state because the
                // host was cloned or renamed.
                None if bytes.is_empty() || bytes.starts_with(HEADER_PREFIX.as_bytes()) => {}
                None => {
                    return Err(unreadable(
                        "it is damaged, or from a later release".to_owned(),
                    ));
                }
            },
            Err(error)
                if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                return Err(unreadable(error.to_string()));
            }
            Err(_) if folder.join("documents").exists() => {
                file.record.history = VoterHistory::Complete
            }
            // Ignore a write error here, because the next write reports it.
            Err(_) => file.is_stored = file.write().is_ok(),
        }
        Ok(file)
    }

    /// Returns the stored voters.
    pub fn names(&self) -> Option<VoterSet> {
        self.record.list.as_ref().map(|list| list.names.clone())
    }

    pub(super) fn write(&self) -> anyhow::Result<()> {
        let folder = self.path.parent().unwrap_or(Path::new("."));
        std::fs::create_dir_all(folder)?;
        files::write(
            &self.path,
            &[self.header.as_bytes(), &codec::encode(&self.record)].concat(),
            files::PRIVATE,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(folder: &Path, name: &str) -> Result<VoterFile, VoterFileError> {
        VoterFile::open(folder, &NodeName::parse(name).unwrap())
    }

    #[test]
    fn version_1_file_needs_matching_name_and_full_record() {
        let folder = tempfile::tempdir().unwrap();
        let (folder, path) = (folder.path(), folder.path().join("voters"));
        let bytes = b"castor-voters-v1 a\n\x01\x00\x07\x02\x01a\x01b\x00\x01\x03\x09\x01\x03\x09\x00\x08\x01\x01b\x00";
        std::fs::write(&path, bytes).unwrap();
        let file = open(folder, "a").unwrap();
        assert_eq!(file.names().unwrap().to_string(), "a, b");
        assert_eq!(file.record.accepted.as_ref().unwrap().1.epoch, 8);
        file.write().unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), bytes);
        assert_eq!(open(folder, "b").unwrap().record, VoterRecord::default());

        std::fs::write(&path, &bytes[..30]).unwrap();
        assert!(open(folder, "a").is_err());
        assert_eq!(std::fs::read(&path).unwrap(), bytes[..30]);
    }

    #[test]
    fn documents_without_record_indicate_upgrade() {
        let (new, old) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        open(new.path(), "a").unwrap();
        for (folder, history) in [(new, VoterHistory::Unknown), (old, VoterHistory::Complete)] {
            std::fs::create_dir(folder.path().join("documents")).unwrap();
            assert_eq!(open(folder.path(), "a").unwrap().record.history, history);
        }
    }
}
