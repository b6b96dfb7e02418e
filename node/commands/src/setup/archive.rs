//! Tar archives of files in memory, so that no secret lies unpacked on the disk of whoever makes them.
//!
//! Promises: any `tar` unpacks them, with modes fit for what is inside: files are private, those of [`Archive::program`] can be
//! run. Does not: compress, or know links.

use anyhow::bail;

const BLOCK: usize = 512;
/// Longest path in the header of a file.
const NAME_MAX: usize = 100;
const PREFIX_MAX: usize = 155;

/// An archive with everything in one folder.
pub(super) struct Archive {
    folder: String,
    now_seconds: u64,
    bytes: Vec<u8>,
}

impl Archive {
    /// An archive whose files are in `folder`.
    ///
    /// # Errors
    /// When the name is too long.
    pub(super) fn new(folder: &str, now_ms: u64) -> anyhow::Result<Self> {
        let mut archive = Self {
            folder: folder.to_owned(),
            now_seconds: now_ms / 1000,
            bytes: Vec::new(),
        };
        archive.entry("", &[], 0o700, b'5')?;
        Ok(archive)
    }

    /// Adds a file that only its owner can read.
    ///
    /// # Errors
    /// When its path is too long.
    pub(super) fn file(&mut self, path: &str, content: &[u8]) -> anyhow::Result<()> {
        self.entry(path, content, 0o600, b'0')
    }

    /// Adds a file to be run.
    ///
    /// # Errors
    /// When its path is too long.
    pub(super) fn program(&mut self, path: &str, content: &[u8]) -> anyhow::Result<()> {
        self.entry(path, content, 0o700, b'0')
    }

    /// The whole archive.
    pub(super) fn finish(mut self) -> Vec<u8> {
        // Two empty blocks end it.
        self.bytes.resize(self.bytes.len() + 2 * BLOCK, 0);
        self.bytes
    }

    fn entry(&mut self, path: &str, content: &[u8], mode: u32, kind: u8) -> anyhow::Result<()> {
        let path = format!("{}/{path}", self.folder);
        let Some((prefix, name)) = split(&path) else {
            bail!("{path}: the name is too long for an archive; use a shorter one");
        };
        let mut header = [0_u8; BLOCK];
        let mut put = |at: usize, bytes: &[u8]| {
            header[at..at + bytes.len()].copy_from_slice(bytes);
        };
        put(0, name.as_bytes());
        put(100, format!("{mode:07o}").as_bytes());
        // Owner and group: root.
        put(108, b"0000000");
        put(116, b"0000000");
        put(124, format!("{:011o}", content.len()).as_bytes());
        put(136, format!("{:011o}", self.now_seconds).as_bytes());
        // The sum is taken with blanks in its own place.
        put(148, b"        ");
        put(156, &[kind]);
        put(257, b"ustar\x0000");
        put(345, prefix.as_bytes());
        let sum: u32 = header.iter().copied().map(u32::from).sum();
        header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
        self.bytes.extend_from_slice(&header);
        self.bytes.extend_from_slice(content);
        let whole = self.bytes.len().next_multiple_of(BLOCK);
        self.bytes.resize(whole, 0);
        Ok(())
    }
}

/// A path in the two fields that a header has for it.
fn split(path: &str) -> Option<(&str, &str)> {
    if path.len() <= NAME_MAX {
        return Some(("", path));
    }
    let mut slashes = path.match_indices('/');
    slashes.find_map(|(at, _)| {
        let (prefix, name) = (&path[..at], &path[at + 1..]);
        (prefix.len() <= PREFIX_MAX && name.len() <= NAME_MAX && !name.is_empty())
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
    fn tar_unpacks_it_with_its_modes() {
        let dir = tempfile::tempdir().unwrap();
        let long = format!("services/{}.json", "a".repeat(95));
        let mut archive = Archive::new("cas1", 1_795_000_000_000).unwrap();
        archive.program("install", b"#!/bin/sh\n").unwrap();
        archive.file(&long, &[b'x'; 700]).unwrap();
        assert!(archive.file(&"b".repeat(120), b"").is_err());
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
            let found = dir.path().join("cas1").join(path).metadata().unwrap();
            assert_eq!(found.permissions().mode() & 0o777, mode, "{path}");
            assert!(size.is_none_or(|size| size == found.len()), "{path}");
        }
    }
}
