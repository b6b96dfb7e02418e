//! Temporary directories for benchmarks.
//!
//! A benchmark works in a new subdirectory of the requested directory, so cleanup never deletes
//! existing files.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

/// Creation fails once killed runs have left this many directories behind.
const MAX_LEFTOVER_DIRS: u32 = 1_000;

/// A directory that is removed on drop, along with its parent if that is then empty.
#[derive(Debug)]
pub struct ScratchDir {
    parent: PathBuf,
    path: PathBuf,
}

impl ScratchDir {
    /// Creates `<name>-<number>` in `parent`, creating `parent` if needed.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn create(parent: &Path, name: &str) -> anyhow::Result<Self> {
        std::fs::create_dir_all(parent).with_context(|| parent.display().to_string())?;
        for number in 1..=MAX_LEFTOVER_DIRS {
            let path = parent.join(format!("{name}-{number}"));
            match std::fs::create_dir(&path) {
                Ok(()) => {
                    let parent = parent.to_owned();
                    return Ok(Self { parent, path });
                }
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error).with_context(|| path.display().to_string()),
            }
        }
        bail!("{} has too many old folders: remove them", parent.display())
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.path);
        // Succeeds only if the parent is empty.
        let _ = std::fs::remove_dir(&self.parent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_files_are_preserved() {
        let outer = tempfile::tempdir().unwrap();
        let parent = outer.path().join("mine");
        std::fs::create_dir_all(parent.join("a-1")).unwrap();
        std::fs::write(parent.join("a-1/letter"), "dear").unwrap();
        let scratch = ScratchDir::create(&parent, "a").unwrap();
        assert_eq!(scratch.path(), parent.join("a-2"));
        std::fs::write(scratch.path().join("file"), "").unwrap();
        drop(scratch);
        assert!(parent.join("a-1/letter").exists() && !parent.join("a-2").exists());
        let other = outer.path().join("other");
        drop(ScratchDir::create(&other, "a").unwrap());
        assert!(!other.exists());
    }
}
