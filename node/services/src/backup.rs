//! Backs up the definitions folder in `node.state_folder`.
//!
//! If a node starts while the folder is empty or incomplete, because of a missing mount or a failed
//! copy, it takes the remaining definitions from the backup. The backup also lists the files that
//! were already missing, so that a restart does not change how they are treated. It is not meant to
//! be edited, and deleting it loses only this protection.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use super::definition::DefinitionStatus;
use super::file::{
    DefinitionLoadError, LoadedDefinitions, list_definitions, load_with_history, parse_file,
};
use super::history::{DefinitionsByPath, FolderHistory, MissingDefinitions};
use super::names::ConfiguredNames;
use super::stored::{StoredDefinition, StoredDefinitions};
use castor_util::files::{self, PRIVATE};

/// The name of the backup folder in `node.state_folder`.
pub const BACKUP_FOLDER: &str = "definitions";
/// Lists the missing files. Each name is terminated by a zero byte.
const MISSING_LIST_FILE: &str = ".missing";
const MAX_COPY_THREADS: usize = 16;

/// Loads a folder as a running node sees it, including missing definitions that are still active.
/// Also returns the missing definitions, or the error from reading their list. Blocks, and writes
/// nothing.
///
/// # Errors
/// See [`file::load`](super::file::load).
pub fn load_with_backup(
    folder: &Path,
    backup_root: &Path,
    stored: Vec<StoredDefinition>,
    names: &ConfiguredNames,
) -> Result<(LoadedDefinitions, io::Result<MissingDefinitions>), DefinitionLoadError> {
    let (backup, mut history) = (
        DefinitionBackup::new(folder, backup_root),
        FolderHistory::default(),
    );
    let missing = backup.read_missing_list();
    if let Ok(missing) = &missing
        && !missing.is_empty()
    {
        let mut removed = backup.load_removed(&DefinitionsByPath::new());
        removed.retain(|path, _| missing.contains(path));
        history.restore(removed, missing.clone());
    }
    let mut stored_set = StoredDefinitions::default();
    stored_set.set(stored);
    let loaded = load_with_history(folder, &mut stored_set, &mut history, names)?;
    Ok((loaded, missing.map(|_| history.missing(folder))))
}

/// The backup of one definitions folder.
#[derive(Clone, Debug)]
pub(super) struct DefinitionBackup {
    source: PathBuf,
    path: PathBuf,
}

impl DefinitionBackup {
    /// Each source folder has its own backup, so that the definitions of one are never considered
    /// missing from another.
    pub(super) fn new(folder: &Path, backup_root: &Path) -> Self {
        let name = blake3::hash(folder.as_os_str().as_encoded_bytes()).to_hex();
        Self {
            source: folder.to_owned(),
            path: backup_root.join(&name[..16]),
        }
    }

    /// Loads the backed-up definitions that are not in `loaded`. Blocking.
    pub(super) fn load_removed(&self, loaded: &DefinitionsByPath) -> DefinitionsByPath {
        let files = list_definitions(&self.path).unwrap_or_default().into_iter();
        let removed = files.filter_map(|copy| {
            let original = self.source.join(copy.strip_prefix(&self.path).ok()?);
            if loaded.contains_key(&original) {
                return None;
            }
            let service = parse_file(copy).service?;
            (service.status == DefinitionStatus::Valid).then_some((original, service))
        });
        removed.collect()
    }

    /// Returns the files that were missing but still active at the previous process's last load.
    /// Blocking.
    pub(super) fn read_missing_list(&self) -> io::Result<BTreeSet<PathBuf>> {
        let names = match std::fs::read(self.path.join(MISSING_LIST_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            result => result?,
        };
        let names = names.split(|byte| *byte == 0);
        let names = names.filter(|name| !name.is_empty());
        let names = names.map(|name| self.source.join(OsStr::from_bytes(name)));
        Ok(names.collect())
    }

    /// Copies changed files, and deletes the copies of definitions that are no longer active.
    /// Blocking.
    pub(super) fn write(&self, history: &FolderHistory) {
        let sync_result = self.sync_files(&history.definitions);
        // Write the list even if a copy failed, because the other definitions depend on it.
        let list_result = self.write_missing_list(&history.missing(&self.source).files);
        if let Err(error) = sync_result.and(list_result) {
            tracing::warn!(place = %self.path.display(), %error, "cannot save the list of missing definitions, so this node will lose it at a restart");
        }
    }

    fn write_missing_list(&self, missing: &[PathBuf]) -> io::Result<()> {
        let relative = missing
            .iter()
            .filter_map(|path| path.strip_prefix(&self.source).ok());
        let names = relative.flat_map(|name| [name.as_os_str().as_bytes(), b"\0"]);
        let names = names.collect::<Vec<_>>().concat();
        let list = self.path.join(MISSING_LIST_FILE);
        if std::fs::read(&list).unwrap_or_default() == names {
            return Ok(());
        }
        files::replace(&list, &names, PRIVATE)
    }

    fn sync_files(&self, loaded: &DefinitionsByPath) -> io::Result<()> {
        let mut dir_builder = std::fs::DirBuilder::new();
        dir_builder.recursive(true).mode(0o700);
        dir_builder.create(&self.path)?;
        let active = loaded.keys();
        let active = active.filter_map(|original| original.strip_prefix(&self.source).ok());
        let active: BTreeSet<PathBuf> = active.map(|name| self.path.join(name)).collect();
        for copy in list_definitions(&self.path).unwrap_or_default() {
            if !active.contains(&copy) {
                std::fs::remove_file(copy)?;
            }
        }

        let mut outdated = Vec::new();
        for (original, service) in loaded {
            let Ok(name) = original.strip_prefix(&self.source) else {
                continue;
            };
            let copy = self.path.join(name);
            // Keep the last valid copy of a file that is invalid or missing.
            if service.status == DefinitionStatus::Valid
                && let Ok(metadata) = std::fs::metadata(original)
                && !std::fs::metadata(&copy).is_ok_and(|copy| is_up_to_date(&copy, &metadata))
            {
                dir_builder.create(copy.parent().unwrap_or(&self.path))?;
                outdated.push((original.clone(), copy));
            }
        }

        copy_concurrently(&outdated)
    }
}

/// Copies each original to its backup. Each copy waits for the disk twice, and concurrent ones
/// share these waits, which matters at the first start with thousands of files.
fn copy_concurrently(pairs: &[(PathBuf, PathBuf)]) -> io::Result<()> {
    let copy_all = |pairs: &[(PathBuf, PathBuf)]| {
        pairs
            .iter()
            .try_for_each(|(original, copy)| copy_file(original, copy))
    };

    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for chunk in pairs.chunks(pairs.len().div_ceil(MAX_COPY_THREADS).max(1)) {
            threads.push(std::thread::Builder::new().spawn_scoped(scope, move || copy_all(chunk))?);
        }

        for thread in threads {
            thread
                .join()
                .map_err(|_| io::Error::other("copying was interrupted"))??;
        }
        Ok(())
    })
}

/// Copies a file atomically. A truncated copy of a YAML definition could be valid, but lack its
/// access rules.
fn copy_file(original: &Path, copy: &Path) -> io::Result<()> {
    let modified = std::fs::metadata(original)?.modified()?;
    files::replace(copy, &std::fs::read(original)?, PRIVATE)?;
    File::open(copy)?.set_modified(modified)
}

fn is_up_to_date(copy: &Metadata, original: &Metadata) -> bool {
    copy.len() == original.len() && copy.modified().ok() == original.modified().ok()
}
