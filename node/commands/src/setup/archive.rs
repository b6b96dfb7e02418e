//! Builds tar archives in memory, so that no unpacked secrets are written to the operator's disk.
//!
//! The output is uncompressed ustar without links. All entries are accessible only to their owner.

use anyhow::anyhow;
use castor_proto::time::WallMs;
use tar::{EntryType, Header};

/// Builds an archive with a single top-level directory.
pub(super) struct TarBuilder {
    folder: String,
    mtime: u64,
    builder: tar::Builder<Vec<u8>>,
}

impl TarBuilder {
    /// Starts an archive with the directory `folder`.
    ///
    /// # Errors
    ///
    /// Fails if the name is too long.
    pub(super) fn new(folder: &str, now_ms: WallMs) -> anyhow::Result<Self> {
        let mut archive = Self {
            folder: folder.to_owned(),
            mtime: now_ms.as_secs(),
            builder: tar::Builder::new(Vec::new()),
        };
        archive.add_entry("", &[], 0o700, EntryType::Directory)?;
        Ok(archive)
    }

    /// Adds a file with mode 0600.
    ///
    /// # Errors
    ///
    /// Fails if the path is too long.
    pub(super) fn add_file(&mut self, path: &str, content: &[u8]) -> anyhow::Result<()> {
        self.add_entry(path, content, 0o600, EntryType::Regular)
    }

    /// Adds a file with mode 0700.
    ///
    /// # Errors
    ///
    /// Fails if the path is too long.
    pub(super) fn add_executable(&mut self, path: &str, content: &[u8]) -> anyhow::Result<()> {
        self.add_entry(path, content, 0o700, EntryType::Regular)
    }

    pub(super) fn finish(self) -> anyhow::Result<Vec<u8>> {
        Ok(self.builder.into_inner()?)
    }

    fn add_entry(
        &mut self,
        path: &str,
        content: &[u8],
        mode: u32,
        entry_type: EntryType,
    ) -> anyhow::Result<()> {
        let path = format!("{}/{path}", self.folder);
        let mut header = Header::new_ustar();
        header.set_path(&path).map_err(|_| {
            anyhow!("{path}: the name is too long for an archive; use a shorter one")
        })?;
        header.set_entry_type(entry_type);
        header.set_mode(mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(content.len() as u64);
        header.set_mtime(self.mtime);
        header.set_cksum();
        Ok(self.builder.append(&header, content)?)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::fs::PermissionsExt as _;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn system_tar_unpacks_archive_with_modes() {
        let dir = tempfile::tempdir().unwrap();
        let long = format!("services/{}.json", "a".repeat(95));
        let mut archive = TarBuilder::new("cas1", WallMs::from_millis(1_795_000_000_000)).unwrap();
        archive.add_executable("install", b"#!/bin/sh\n").unwrap();
        archive.add_file(&long, &[b'x'; 700]).unwrap();
        assert!(archive.add_file(&"b".repeat(120), b"").is_err());
        let mut tar = Command::new("tar")
            .args(["-xf", "-"])
            .current_dir(dir.path())
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        let bytes = archive.finish().unwrap();
        tar.stdin.take().unwrap().write_all(&bytes).unwrap();
        assert!(tar.wait().unwrap().success());
        for (path, mode, size) in [
            ("", 0o700, None),
            ("install", 0o700, Some(10)),
            (&*long, 0o600, Some(700)),
        ] {
            let metadata = dir.path().join("cas1").join(path).metadata().unwrap();
            assert_eq!(metadata.permissions().mode() & 0o777, mode, "{path}");
            assert!(size.is_none_or(|size| size == metadata.len()), "{path}");
        }
    }
}
