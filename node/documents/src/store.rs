//! Keeps the versions in memory consistent with those on disk.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use crate::disk::{Disk, DiskError, StoreGap};
use crate::version::{DocumentId, DocumentVersion};
use crate::versions::{HistoryLimit, JoinOutcome, VersionSet};

/// A shared handle for reading the versions of a store.
#[derive(Clone, Debug)]
pub struct SharedVersions(Arc<RwLock<VersionSet>>);

impl SharedVersions {
    /// Locks the versions for reading. Writers never hold the lock during disk I/O.
    pub fn read(&self) -> RwLockReadGuard<'_, VersionSet> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn replace(&self, versions: VersionSet) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = versions;
    }

    fn join(&self, versions: &[DocumentVersion]) {
        let mut stored = self.0.write().unwrap_or_else(PoisonError::into_inner);
        for version in versions {
            stored.join(version.clone());
        }
    }
}

/// A set of versions that is backed by a disk.
pub struct DocumentStore {
    versions: SharedVersions,
    disk: Box<dyn Disk>,
    limits: HistoryLimit,
    /// If set, the store is read-only until the next start.
    write_error: Option<DiskError>,
    /// If set, the versions are only in memory until [`Self::complete`].
    gap: Option<StoreGap>,
    /// Where a faulty store was moved.
    quarantined: Option<PathBuf>,
}

impl std::fmt::Debug for DocumentStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "DocumentStore({} documents)", self.versions.read().len())
    }
}

/// What a write has changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct WriteResult {
    /// The new versions.
    pub new: Vec<DocumentVersion>,
    /// The documents whose latest version changed.
    pub changed: BTreeSet<DocumentId>,
}

impl DocumentStore {
    /// Loads all versions from disk.
    ///
    /// # Errors
    /// See [`DiskError`].
    pub fn open(mut disk: Box<dyn Disk>, limits: HistoryLimit) -> Result<Self, DiskError> {
        let loaded = disk.load()?;
        let mut versions = VersionSet::new(limits);
        for version in loaded.versions {
            versions.join(version);
        }

        Ok(Self {
            versions: SharedVersions(Arc::new(RwLock::new(versions))),
            disk,
            limits,
            write_error: loaded.read_only,
            gap: loaded.gap,
            quarantined: None,
        })
    }

    /// Returns the stored versions.
    pub fn versions(&self) -> &SharedVersions {
        &self.versions
    }

    /// Returns why the store is read-only, if it is.
    pub fn write_error(&self) -> Option<&DiskError> {
        self.write_error.as_ref()
    }

    /// Returns why the store may lack versions, if it may.
    pub fn gap(&self) -> Option<&StoreGap> {
        self.gap.as_ref()
    }

    /// Returns where a faulty store was moved since the start, if one was.
    pub fn quarantined(&self) -> Option<&PathBuf> {
        self.quarantined.as_ref()
    }

    /// Writes the versions in memory and `versions` to a new store on disk, which closes the gap.
    ///
    /// # Errors
    /// See [`DiskError`]. Nothing changes in memory on error.
    pub fn complete(&mut self, versions: Vec<DocumentVersion>) -> Result<(), DiskError> {
        if let Some(error) = &self.write_error {
            return Err(error.clone());
        }

        self.rebuild(versions)?;
        self.gap = None;
        Ok(())
    }

    /// Declares the versions in memory complete, although `error` keeps them from the disk. The
    /// store is read-only until the next start, which finds the gap again.
    pub fn complete_in_memory(&mut self, error: DiskError) {
        self.gap = None;
        self.write_error = Some(error);
    }

    /// Closes the store at a clean stop.
    ///
    /// # Errors
    /// See [`Disk::close`].
    pub fn close(&mut self) -> Result<(), DiskError> {
        // After a failed write, the files are better left for the next start to examine.
        if self.write_error.is_some() {
            return Ok(());
        }

        // A failed write would otherwise reopen the disk.
        self.write_error = Some(DiskError::Closed);
        self.disk.close()
    }

    /// Stores versions atomically and durably. While the store has a gap, they are only collected
    /// in memory, so that a partial copy never looks like a complete one.
    ///
    /// # Errors
    /// See [`DiskError`]. Nothing changes on error.
    pub fn write(&mut self, versions: Vec<DocumentVersion>) -> Result<WriteResult, DiskError> {
        if self.gap.is_some() {
            let (written, _) = self.plan(versions);
            self.versions.join(&written.new);
            return Ok(written);
        }
        if let Some(error) = &self.write_error {
            return Err(error.clone());
        }

        let (written, removed) = self.plan(versions);
        if written.new.is_empty() {
            return Ok(written);
        }
        match self.disk.commit(&written.new, &removed) {
            Ok(()) => {}
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => {
                self.recover(&error);
                let stored = self.versions.read();
                let is_stored =
                    |version: &DocumentVersion| stored.history(version.id()).contains(version);
                // The write may have reached the disk despite the error.
                if self.write_error.is_some() || !written.new.iter().all(is_stored) {
                    return Err(error);
                }
            }
        }
        self.versions.join(&written.new);
        Ok(written)
    }

    /// Adds versions without persisting them, for a store that is read-only.
    pub fn keep_in_memory(&mut self, versions: &[DocumentVersion]) {
        self.versions.join(versions);
    }

    /// Returns the effect of writing `versions`, and the old versions to prune.
    fn plan(&self, versions: Vec<DocumentVersion>) -> (WriteResult, Vec<DocumentVersion>) {
        let stored = self.versions.read();
        let mut draft = VersionSet::new(self.limits);
        let ids: BTreeSet<DocumentId> = versions
            .iter()
            .map(|version| version.id().clone())
            .collect();
        for version in ids.iter().flat_map(|id| stored.history(id)) {
            draft.join(version.clone());
        }
        let (mut written, mut removed) = (WriteResult::default(), Vec::new());
        for version in versions {
            if let JoinOutcome::New { is_latest, pruned } = draft.join(version.clone()) {
                if is_latest {
                    written.changed.insert(version.id().clone());
                }
                written.new.push(version);
                removed.extend(pruned);
            }
        }
        // A version that is added and pruned in the same batch never reaches the disk.
        let is_kept = |version: &DocumentVersion| !removed.contains(version);
        let new = std::mem::take(&mut written.new);
        written.new = new.into_iter().filter(is_kept).collect();
        removed.retain(|version| stored.history(version.id()).contains(version));
        drop(stored);
        (written, removed)
    }

    /// Reloads the disk after a failed write. The kernel may mark lost pages as clean after a
    /// failed flush, so writes resume only if the disk still has everything in memory. A corrupt
    /// store is quarantined and rebuilt from memory.
    fn recover(&mut self, error: &DiskError) {
        let loaded = self.disk.load().ok();
        let is_recovered = match loaded.filter(|loaded| loaded.read_only.is_none()) {
            Some(loaded) if matches!(loaded.gap, Some(StoreGap::Damaged(_))) => {
                tracing::error!(
                    "the store of definitions, settings and keys was corrupt and is being rebuilt from memory"
                );
                self.rebuild(Vec::new()).is_ok()
            }
            Some(loaded) if loaded.gap.is_none() => self.adopt_if_complete(loaded.versions),
            _ => false,
        };

        if !is_recovered {
            self.write_error = Some(error.clone());
        }
    }

    /// Replaces the versions in memory with `on_disk`, unless that lacks one of them.
    fn adopt_if_complete(&mut self, on_disk: Vec<DocumentVersion>) -> bool {
        let mut reloaded = VersionSet::new(self.limits);
        for version in on_disk {
            reloaded.join(version);
        }

        let is_on_disk =
            |version: &DocumentVersion| reloaded.history(version.id()).contains(version);
        let is_complete = self.versions.read().iter().all(is_on_disk);
        if is_complete {
            self.versions.replace(reloaded);
        }
        is_complete
    }

    fn rebuild(&mut self, added: Vec<DocumentVersion>) -> Result<(), DiskError> {
        let mut joined = self.versions.read().clone();
        for version in added {
            joined.join(version);
        }

        let versions: Vec<DocumentVersion> = joined.iter().cloned().collect();
        if let Some(path) = self.disk.rebuild(&versions)? {
            self.quarantined = Some(path);
        }
        self.versions.replace(joined);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use proptest::prelude::*;

    use super::*;
    use crate::disk::DiskContents;
    use crate::versions::tests::version;

    /// An in-memory disk with injectable faults.
    #[derive(Clone, Default)]
    struct FaultyDisk(Arc<Mutex<(Vec<DocumentVersion>, Vec<Fault>)>>);

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Fault {
        Full,
        /// The write fails and is lost.
        Lost,
        /// The write fails, but is persisted.
        Persisted,
        /// The write fails, and an older version is lost too.
        DataLoss,
    }

    impl Disk for FaultyDisk {
        fn load(&mut self) -> Result<DiskContents, DiskError> {
            let versions = self.0.lock().unwrap().0.clone();
            Ok(DiskContents {
                versions,
                ..DiskContents::default()
            })
        }

        fn commit(
            &mut self,
            add: &[DocumentVersion],
            remove: &[DocumentVersion],
        ) -> Result<(), DiskError> {
            let (stored, faults) = &mut *self.0.lock().unwrap();
            let fault = faults.pop();
            if matches!(fault, None | Some(Fault::Persisted)) {
                stored.retain(|version| !remove.contains(version));
                stored.extend(add.iter().cloned());
            }
            match fault {
                None => Ok(()),
                Some(Fault::Full) => Err(DiskError::Full),
                Some(fault) => {
                    if fault == Fault::DataLoss {
                        stored.pop();
                    }
                    Err(DiskError::Failed("a test".into()))
                }
            }
        }

        fn rebuild(&mut self, versions: &[DocumentVersion]) -> Result<Option<PathBuf>, DiskError> {
            self.0.lock().unwrap().0 = versions.to_vec();
            Ok(None)
        }

        fn close(&mut self) -> Result<(), DiskError> {
            Ok(())
        }
    }

    fn any_fault() -> impl Strategy<Value = Option<Fault>> {
        prop_oneof![
            4 => Just(None),
            1 => Just(Some(Fault::Full)),
            1 => Just(Some(Fault::Lost)),
            1 => Just(Some(Fault::Persisted)),
        ]
    }

    proptest! {
        #[test]
        fn acknowledged_writes_survive_faults(
            writes in prop::collection::vec((0_u8..3, 0_u64..20, any_fault()), 0..40)
        ) {
            let disk = FaultyDisk::default();
            let open = || DocumentStore::open(Box::new(disk.clone()), |_| 100).unwrap();
            let (mut store, mut acknowledged) = (open(), Vec::new());
            for (key, ms, fault) in writes {
                disk.0.lock().unwrap().1 = fault.into_iter().collect();
                let new = version(key, ms, 1, Some("a"));
                match store.write(vec![new.clone()]) {
                    Ok(_) => acknowledged.push(new),
                    Err(_) => prop_assert!(fault.is_some()),
                }
                disk.0.lock().unwrap().1.clear();
                let reloaded = open();
                prop_assert_eq!(reloaded.versions().read().digest(), store.versions().read().digest());
                for version in &acknowledged {
                    prop_assert!(reloaded.versions().read().history(version.id()).contains(version));
                }
            }
            prop_assert_eq!(store.write_error(), None);
        }
    }

    #[test]
    fn store_becomes_read_only_after_data_loss() {
        let disk = FaultyDisk::default();
        let mut store = DocumentStore::open(Box::new(disk.clone()), |_| 9).unwrap();
        store.write(vec![version(1, 1, 1, Some("a"))]).unwrap();
        disk.0.lock().unwrap().1 = vec![Fault::DataLoss];
        store.write(vec![version(1, 2, 1, Some("b"))]).unwrap_err();
        store.write(vec![version(1, 3, 1, Some("c"))]).unwrap_err();
        assert_eq!(
            store.versions().read().iter().count(),
            1,
            "the lost version is still in memory"
        );
    }

    /// A disk that becomes corrupt at its second write.
    #[derive(Clone, Default)]
    struct CorruptingDisk(Arc<Mutex<(Vec<DocumentVersion>, u32)>>);

    impl Disk for CorruptingDisk {
        fn load(&mut self) -> Result<DiskContents, DiskError> {
            let (stored, writes) = &*self.0.lock().unwrap();
            Ok(DiskContents {
                versions: stored.clone(),
                gap: (*writes == 2).then(|| StoreGap::Damaged("documents".into())),
                ..DiskContents::default()
            })
        }

        fn commit(
            &mut self,
            add: &[DocumentVersion],
            _: &[DocumentVersion],
        ) -> Result<(), DiskError> {
            let (stored, writes) = &mut *self.0.lock().unwrap();
            *writes += 1;
            if *writes == 2 {
                stored.clear();
                return Err(DiskError::Failed("rotten".into()));
            }
            stored.extend(add.iter().cloned());
            Ok(())
        }

        fn rebuild(&mut self, versions: &[DocumentVersion]) -> Result<Option<PathBuf>, DiskError> {
            self.commit(versions, &[])?;
            Ok(Some("aside".into()))
        }

        fn close(&mut self) -> Result<(), DiskError> {
            Ok(())
        }
    }

    #[test]
    fn corrupt_store_is_rebuilt_from_memory() {
        let disk = CorruptingDisk::default();
        let mut store = DocumentStore::open(Box::new(disk.clone()), |_| 9).unwrap();
        let first = version(1, 1, 1, Some("a"));
        store.write(vec![first.clone()]).unwrap();
        store.write(vec![version(2, 1, 1, Some("b"))]).unwrap_err();
        assert_eq!(disk.0.lock().unwrap().0, [first]);
        store.write(vec![version(3, 1, 1, Some("c"))]).unwrap();
        assert_eq!(disk.0.lock().unwrap().0.len(), 2);
    }

    #[test]
    fn history_is_pruned_to_limit() {
        let disk = FaultyDisk::default();
        let mut store = DocumentStore::open(Box::new(disk.clone()), |_| 2).unwrap();
        let versions: Vec<DocumentVersion> =
            (1..=5).map(|ms| version(1, ms, 1, Some("a"))).collect();
        store.write(versions[..1].to_vec()).unwrap();
        let written = store.write(versions[1..].to_vec()).unwrap();
        assert_eq!(written.new, versions[3..]);
        assert_eq!(disk.0.lock().unwrap().0, versions[3..]);
    }
}
