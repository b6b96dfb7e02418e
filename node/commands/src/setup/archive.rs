//! Builds tar archives in memory, so that no unpacked secrets are written to the operator's disk.
//!
//! The output is uncompressed ustar without links. All entries are accessible only to their owner.

use anyhow::bail;

const BLOCK_BYTES: usize = 512;
/// The size of the header's name field.
const MAX_NAME_BYTES: usize = 100;
const MAX_PREFIX_BYTES: usize = 155;

/// Builds an archive with a single top-level directory.
pub(super) struct TarBuilder {
    folder: String,
    mtime: u64,
    bytes: Vec<u8>,
}

impl TarBuilder {
    /// Starts an archive with the directory `folder`.
    ///
    /// # Errors
    ///
    /// Fails if the name is too long.
    pub(super) fn new(folder: &str, now_ms: u64) -> anyhow::Result<Self> {
        let mut archive = Self {
            folder: folder.to_owned(),
            mtime: now_ms / 1000,
            bytes: Vec::new(),
        };
        archive.add_entry("", &[], 0o700, b'5')?;
        Ok(archive)
    }

    /// Adds a file with mode 0600.
    ///
    /// # Errors
    ///
    /// Fails if the path is too long.
    pub(super) fn add_file(&mut self, path: &str, content: &[u8]) -> anyhow::Result<()> {
        self.add_entry(path, content, 0o600, b'0')
    }

    /// Adds a file with mode 0700.
    ///
    /// # Errors
    ///
    /// Fails if the path is too long.
    pub(super) fn add_executable(&mut self, path: &str, content: &[u8]) -> anyhow::Result<()> {
        self.add_entry(path, content, 0o700, b'0')
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        // Two zero blocks mark the end of the archive.
        self.bytes.resize(self.bytes.len() + 2 * BLOCK_BYTES, 0);
        self.bytes
    }

    fn add_entry(
        &mut self,
        path: &str,
        content: &[u8],
        mode: u32,
        type_flag: u8,
    ) -> anyhow::Result<()> {
        let path = format!("{}/{path}", self.folder);
        let Some((prefix, name)) = split_path(&path) else {
            bail!("{path}: the name is too long for an archive; use a shorter one");
        };
        let mut header = [0_u8; BLOCK_BYTES];
        let mut put = |offset: usize, bytes: &[u8]| {
            header[offset..offset + bytes.len()].copy_from_slice(bytes);
        };
        put(0, name.as_bytes());
        put(100, format!("{mode:07o}").as_bytes());
        // Owner and group: root.
        put(108, b"0000000");
        put(116, b"0000000");
        put(124, format!("{:011o}", content.len()).as_bytes());
        put(136, format!("{:011o}", self.mtime).as_bytes());
        // The checksum is computed with its own field filled with spaces.
        put(148, b"        ");
        put(156, &[type_flag]);
        put(257, b"ustar\x0000");
        put(345, prefix.as_bytes());
        let checksum: u32 = header.iter().copied().map(u32::from).sum();
        header[148..156].copy_from_slice(format!("{checksum:06o}\0 ").as_bytes());
        self.bytes.extend_from_slice(&header);
        self.bytes.extend_from_slice(content);
        let padded_len = self.bytes.len().next_multiple_of(BLOCK_BYTES);
        self.bytes.resize(padded_len, 0);
        Ok(())
    }
}

/// Splits a path into the header's prefix and name fields.
fn split_path(path: &str) -> Option<(&str, &str)> {
    if path.len() <= MAX_NAME_BYTES {
        return Some(("", path));
    }
    let mut slashes = path.match_indices('/');
    slashes.find_map(|(offset, _)| {
        let (prefix, name) = (&path[..offset], &path[offset + 1..]);
        (prefix.len() <= MAX_PREFIX_BYTES && name.len() <= MAX_NAME_BYTES && !name.is_empty())
            .then_some((prefix, name))
    })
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
        let mut archive = TarBuilder::new("cas1", 1_795_000_000_000).unwrap();
        archive.add_executable("install", b"#!/bin/sh\n").unwrap();
        archive.add_file(&long, &[b'x'; 700]).unwrap();
        assert!(archive.add_file(&"b".repeat(120), b"").is_err());
        let mut tar = Command::new("tar")
            .args(["-xf", "-"])
            .current_dir(dir.path())
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        let bytes = archive.finish();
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
