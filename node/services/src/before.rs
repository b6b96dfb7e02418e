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
use castor_util::lists::{AT_ONCE, are_few};

/// Definitions by the file that has them.
pub(super) type KnownDefinitions = HashMap<PathBuf, Arc<RegisteredService>>;

/// What a folder had.
#[derive(Debug, Default)]
pub(super) struct Before {
    /// Its definitions, as they were last read without a mistake, and the stored ones beside them.
    pub(super) known: KnownDefinitions,
    /// The files as they were last parsed.
    pub(super) cache: super::file::Cache,
    /// The files that are gone, and whose definitions are still in force.
    missing: BTreeSet<PathBuf>,
    /// When a definition went, with its id, for [`AT_ONCE`].
    lately: HashMap<PathBuf, (Instant, i64)>,
    /// Device and number of the folder. Another one is there when a mount has come or gone.
    place: Option<(u64, u64)>,
}

/// Definitions that are gone from their folder, and still in force.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// Their files.
    pub files: Vec<PathBuf>,
    /// How many definitions the folder had.
    pub of: usize,
}

impl Before {
    /// Whether something is known about a folder.
    pub(super) fn knows(&self, folder: &Path) -> bool {
        self.known.keys().any(|path| path.starts_with(folder))
    }

    /// Takes out what is below a folder that cannot be read. What was missing before is so still.
    pub(super) fn below(&mut self, folder: &Path) -> Vec<(PathBuf, Arc<RegisteredService>)> {
        let missing = &self.missing;
        let is_below = |path: &Path| path.starts_with(folder) && !missing.contains(path);
        self.known.extract_if(|path, _| is_below(path)).collect()
    }

    /// Adds definitions that an earlier process had, and that are gone. Those among `missing` were in force without a file.
    pub(super) fn remember(&mut self, gone: KnownDefinitions, missing: BTreeSet<PathBuf>) {
        if !gone.is_empty() {
            let missing = missing.into_iter();
            self.missing
                .extend(missing.filter(|path| gone.contains_key(path)));
            self.known.extend(gone);
            // Nobody knows whether this is the same folder.
            self.place = None;
        }
    }

    /// Adds definitions that are gone to those that were `read`, if they stay in force.
    pub(super) fn keep(&mut self, folder: &Path, read: &mut KnownDefinitions) {
        let place = std::fs::metadata(folder).ok();
        let place = place.map(|place| (place.dev(), place.ino()));
        let is_same_place = std::mem::replace(&mut self.place, place) == place;
        // Whoever moves a definition to another file, or to the cluster, removes nothing.
        let ids: HashSet<i64> = read.values().map(|service| service.id).collect();
        let is_gone = |path: &Path, id: i64| !read.contains_key(path) && !ids.contains(&id);
        let in_folder = self.known.iter();
        let in_folder = in_folder.filter(|(path, _)| path.starts_with(folder));
        let of = in_folder.clone().count();
        let gone = in_folder.filter(|(path, one)| is_gone(path, one.id));
        let gone = gone.map(|(path, one)| (path.clone(), Arc::clone(one)));
        let (mut missing, new): (KnownDefinitions, KnownDefinitions) =
            gone.partition(|(path, _)| self.missing.contains(path));
        // What went one after the other counts together.
        self.lately
            .retain(|path, (since, id)| since.elapsed() < AT_ONCE && is_gone(path, *id));

        let (others, lately) = (of - missing.len(), self.lately.len());
        let is_empty = !read.keys().any(|path| path.starts_with(folder));
        let is_only_one = new.len() == 1 && is_same_place && missing.is_empty() && lately == 0;
        let now = timer_now();
        let went = new.iter().map(|(path, one)| (path.clone(), (now, one.id)));
        self.lately.extend(went);
        if is_empty && !is_only_one || !are_few(new.len() + lately, others + lately) {
            missing.extend(new);
        }
        self.missing = missing.keys().cloned().collect();
        read.extend(missing);
    }

    pub(super) fn missing(&self, folder: &Path) -> Missing {
        let in_folder = self.known.keys().filter(|path| path.starts_with(folder));
        Missing {
            files: self.missing.iter().cloned().collect(),
            of: in_folder.count(),
        }
    }

    /// Forgets the definitions that are gone. What goes next has nothing to do with them.
    pub(super) fn forget_missing(&mut self) {
        self.lately.clear();
        for path in std::mem::take(&mut self.missing) {
            self.known.remove(&path);
        }
    }
}
