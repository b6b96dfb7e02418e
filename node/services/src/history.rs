//! The definitions of a folder as they were last read, for what is gone or cannot be read now.
//!
//! A mount that is not there, or a copy that failed, looks like a folder from which somebody has deleted definitions. Promises: a
//! deleted definition counts at once, and stays out of force; when many go, or all of them, the last good ones of those stay in
//! force until each is back or an operator confirms that they were removed.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::time::Instant;

use super::RegisteredService;
use castor_util::clock::timer_now;
use castor_util::mass_removal::{REMOVAL_WINDOW, is_plausible_removal};

/// Definitions by the file that has them.
pub(super) type DefinitionsByPath = HashMap<PathBuf, Arc<RegisteredService>>;

/// What a folder had.
#[derive(Debug, Default)]
pub(super) struct FolderHistory {
    /// Its definitions, as they were last read without a mistake, and the stored ones beside them.
    pub(super) definitions: DefinitionsByPath,
    /// The files as they were last parsed.
    pub(super) cache: super::file::ParseCache,
    /// The files that are gone, and whose definitions are still in force.
    missing: BTreeSet<PathBuf>,
    /// When a definition went, with its id, for [`REMOVAL_WINDOW`].
    recently_removed: HashMap<PathBuf, (Instant, i64)>,
    /// Device and number of the folder. Another one is there when a mount has come or gone.
    folder_id: Option<(u64, u64)>,
}

/// Definitions that are gone from their folder, and still in force.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MissingDefinitions {
    /// Their files.
    pub files: Vec<PathBuf>,
    /// How many definitions the folder had.
    pub total: usize,
}

impl FolderHistory {
    /// Whether something is known about a folder.
    pub(super) fn has_definitions_in(&self, folder: &Path) -> bool {
        self.definitions.keys().any(|path| path.starts_with(folder))
    }

    /// Takes out what is below a folder that cannot be read. What was missing before is so still.
    pub(super) fn take_below(&mut self, folder: &Path) -> Vec<(PathBuf, Arc<RegisteredService>)> {
        let missing = &self.missing;
        let is_below = |path: &Path| path.starts_with(folder) && !missing.contains(path);
        self.definitions
            .extract_if(|path, _| is_below(path))
            .collect()
    }

    /// Adds definitions that an earlier process had, and that are gone. Those among `missing` were in force without a file.
    pub(super) fn restore(&mut self, removed: DefinitionsByPath, missing: BTreeSet<PathBuf>) {
        if !removed.is_empty() {
            let missing = missing.into_iter();
            self.missing
                .extend(missing.filter(|path| removed.contains_key(path)));
            self.definitions.extend(removed);
            // Nobody knows whether this is the same folder.
            self.folder_id = None;
        }
    }

    /// Adds definitions that are gone to those that were `read`, if they stay in force.
    pub(super) fn retain_missing(&mut self, folder: &Path, loaded: &mut DefinitionsByPath) {
        let folder_id = std::fs::metadata(folder).ok();
        let folder_id = folder_id.map(|folder_id| (folder_id.dev(), folder_id.ino()));
        let is_same_folder = std::mem::replace(&mut self.folder_id, folder_id) == folder_id;
        // Whoever moves a definition to another file, or to the cluster, removes nothing.
        let ids: HashSet<i64> = loaded.values().map(|service| service.id).collect();
        let is_removed = |path: &Path, id: i64| !loaded.contains_key(path) && !ids.contains(&id);
        let in_folder = self.definitions.iter();
        let in_folder = in_folder.filter(|(path, _)| path.starts_with(folder));
        let total = in_folder.clone().count();
        let removed = in_folder.filter(|(path, service)| is_removed(path, service.id));
        let removed = removed.map(|(path, service)| (path.clone(), Arc::clone(service)));
        let (mut missing, newly_removed): (DefinitionsByPath, DefinitionsByPath) =
            removed.partition(|(path, _)| self.missing.contains(path));
        // What went one after the other counts together.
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

    /// Forgets the definitions that are gone. What goes next has nothing to do with them.
    pub(super) fn forget_missing(&mut self) {
        self.recently_removed.clear();
        for path in std::mem::take(&mut self.missing) {
            self.definitions.remove(&path);
        }
    }
}
