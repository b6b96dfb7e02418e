//! A new folder for a bench, inside the requested one, so that only files of the bench are deleted at the end.
//!
//! Promises: files that were there before are not touched; the outer folder is removed only when it
//! is empty. Does not: outlive the value; dropping it removes the folder.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

/// Number of folders left behind by killed programs from which on a new one is refused.
const MAX_LEFTOVER_DIRS: u32 = 1_000;

/// A new folder.
#[derive(Debug)]
pub struct ScratchDir {
    parent: PathBuf,
    path: PathBuf,
}

impl ScratchDir {
    /// Creates a new folder, named after `name`, in `within`, which is created when it is missing.
    ///
    /// # Errors
    /// When it cannot be made.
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

    /// Its path.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.path);
        // This works only when the outer folder is empty.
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
