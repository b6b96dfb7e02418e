//! Remembers the definitions of a folder, in case their files vanish or become unreadable.
//!
//! A missing mount or a failed copy looks the same as a deliberate deletion. Deleting a few
//! definitions takes effect immediately. If many or all of them vanish, their last valid versions
//! stay active until the files return or an operator confirms the removal.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::time::Instant;

use super::RegisteredService;
use castor_util::clock::timer_now;
use castor_util::mass_removal::{REMOVAL_WINDOW, is_plausible_removal};

pub(super) type DefinitionsByPath = HashMap<PathBuf, Arc<RegisteredService>>;

/// The state of a definitions folder at the previous load.
#[derive(Debug, Default)]
pub(super) struct FolderHistory {
    /// The last valid version of each definition, including those stored in the cluster.
    pub(super) definitions: DefinitionsByPath,
    pub(super) cache: super::file::ParseCache,
    /// Files that have vanished, but whose definitions are still active.
    missing: BTreeSet<PathBuf>,
    /// The removal time and id of each definition removed within [`REMOVAL_WINDOW`].
    recently_removed: HashMap<PathBuf, (Instant, i64)>,
    /// The folder's device and inode. They change when a file system is mounted or unmounted there.
    folder_id: Option<(u64, u64)>,
}

/// Definitions that have vanished from their folder but are still active.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MissingDefinitions {
    /// The missing files.
    pub files: Vec<PathBuf>,
    /// How many definitions the folder had.
    pub total: usize,
}

impl FolderHistory {
    pub(super) fn has_definitions_in(&self, folder: &Path) -> bool {
        self.definitions.keys().any(|path| path.starts_with(folder))
    }

    /// Removes and returns the definitions below an unreadable folder, except those that were
    /// already missing.
    pub(super) fn take_below(&mut self, folder: &Path) -> Vec<(PathBuf, Arc<RegisteredService>)> {
        let missing = &self.missing;
        let is_below = |path: &Path| path.starts_with(folder) && !missing.contains(path);
        self.definitions
            .extract_if(|path, _| is_below(path))
            .collect()
    }

    /// Adds definitions that a previous process had loaded and whose files are gone. Those in
    /// `missing` were already active without a file.
    pub(super) fn restore(&mut self, removed: DefinitionsByPath, missing: BTreeSet<PathBuf>) {
        if !removed.is_empty() {
            let missing = missing.into_iter();
            self.missing
                .extend(missing.filter(|path| removed.contains_key(path)));
            self.definitions.extend(removed);
            // The folder may have been replaced since then.
            self.folder_id = None;
        }
    }

    /// Extends `loaded` with the definitions that stay active although their files are gone.
    pub(super) fn retain_missing(&mut self, folder: &Path, loaded: &mut DefinitionsByPath) {
        let folder_id = std::fs::metadata(folder).ok();
        let folder_id = folder_id.map(|folder_id| (folder_id.dev(), folder_id.ino()));
        let is_same_folder = std::mem::replace(&mut self.folder_id, folder_id) == folder_id;
        // Moving a definition to another file, or into the cluster, is not a removal.
        let ids: HashSet<i64> = loaded.values().map(|service| service.id).collect();
        let is_removed = |path: &Path, id: i64| !loaded.contains_key(path) && !ids.contains(&id);
        let in_folder = self.definitions.iter();
        let in_folder = in_folder.filter(|(path, _)| path.starts_with(folder));
        let total = in_folder.clone().count();
        let removed = in_folder.filter(|(path, service)| is_removed(path, service.id));
        let removed = removed.map(|(path, service)| (path.clone(), Arc::clone(service)));
        let (mut missing, newly_removed): (DefinitionsByPath, DefinitionsByPath) =
            removed.partition(|(path, _)| self.missing.contains(path));
        // Removals in quick succession are counted together.
        self.recently_removed
            .retain(|path, (since, id)| since.elapsed() < REMOVAL_WINDOW && is_removed(path, *id));

        let (present, recent) = (total - missing.len(), self.recently_removed.len());
        let is_empty = !loaded.keys().any(|path| path.starts_with(folder));
        let is_single_deletion =
            newly_removed.len() == 1 && is_same_folder && missing.is_empty() && recent == 0;
        let now = timer_now();
        let removals = newly_removed
            .iter()
            .map(|(path, service)| (path.clone(), (now, service.id)));
        self.recently_removed.extend(removals);
        if is_empty && !is_single_deletion
            || !is_plausible_removal(newly_removed.len() + recent, present + recent)
        {
            missing.extend(newly_removed);
        }
        self.missing = missing.keys().cloned().collect();
        loaded.extend(missing);
    }

    pub(super) fn missing(&self, folder: &Path) -> MissingDefinitions {
        let in_folder = self
            .definitions
            .keys()
            .filter(|path| path.starts_with(folder));
        MissingDefinitions {
            files: self.missing.iter().cloned().collect(),
            total: in_folder.count(),
        }
    }

    /// Drops the missing definitions and resets the count of recent removals.
    pub(super) fn forget_missing(&mut self) {
        self.recently_removed.clear();
        for path in std::mem::take(&mut self.missing) {
            self.definitions.remove(&path);
        }
    }
}
