//! Versions of documents on a disk.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use crate::disk::{Disk, DiskContents, DiskError};
use crate::version::{DocumentId, DocumentVersion};
use crate::versions::{HistoryLimit, JoinOutcome, VersionSet};

/// Versions that others read while their store writes.
#[derive(Clone, Debug)]
pub struct SharedVersions(Arc<RwLock<VersionSet>>);

impl SharedVersions {
    /// All versions. Nobody waits here for the disk, only for a moment while memory changes.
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

/// Versions that are all on the disk.
pub struct DocumentStore {
    versions: SharedVersions,
    disk: Box<dyn Disk>,
    limits: HistoryLimit,
    /// Why nothing is written until the next start.
    write_error: Option<DiskError>,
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
    /// The documents that have another version in force.
    pub changed: BTreeSet<DocumentId>,
}

impl DocumentStore {
    /// Reads the disk.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn open(
        mut disk: Box<dyn Disk>,
        limits: HistoryLimit,
    ) -> Result<(Self, DiskContents), DiskError> {
        let mut loaded = disk.load()?;
        let mut versions = VersionSet::new(limits);
        for version in std::mem::take(&mut loaded.versions) {
            versions.join(version);
        }
        let write_error = loaded.read_only.clone();
        let store = Self {
            versions: SharedVersions(Arc::new(RwLock::new(versions))),
            disk,
            limits,
            write_error,
        };
        Ok((store, loaded))
    }

    /// Everything that is stored.
    pub fn versions(&self) -> &SharedVersions {
        &self.versions
    }

    /// Why nothing can be written.
    pub fn write_error(&self) -> Option<&DiskError> {
        self.write_error.as_ref()
    }

    /// Stores versions, all or none. When it returns, the disk has them.
    ///
    /// # Errors
    /// [`DiskError`]: nothing has changed.
    pub fn write(&mut self, versions: Vec<DocumentVersion>) -> Result<WriteResult, DiskError> {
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
                // The disk may have got the write after all.
                if self.write_error.is_some() || !written.new.iter().all(is_stored) {
                    return Err(error);
                }
            }
        }
        self.versions.join(&written.new);
        Ok(written)
    }

    /// Takes versions into memory when the disk takes none: they are gone at the next start.
    pub fn keep_in_memory(&mut self, versions: &[DocumentVersion]) {
        self.versions.join(versions);
    }

    /// What these versions would change, and which ones have to make room.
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
        // What came and went within this batch was never on the disk.
        let is_kept = |version: &DocumentVersion| !removed.contains(version);
        let new = std::mem::take(&mut written.new);
        written.new = new.into_iter().filter(is_kept).collect();
        removed.retain(|version| stored.history(version.id()).contains(version));
        drop(stored);
        (written, removed)
    }

    /// After a failed flush the kernel may take lost pages for written ones. So only a disk that gives back what is
    /// in memory is written again. A damaged store is set aside, and its successor gets everything from memory.
    fn recover(&mut self, error: &DiskError) {
        let mut reloaded = VersionSet::new(self.limits);
        let loaded = self.disk.load();
        let damaged = loaded
            .as_ref()
            .is_ok_and(|loaded| loaded.quarantined.is_some());
        if let Ok(DiskContents {
            quarantined: Some(aside),
            ..
        }) = &loaded
        {
            tracing::error!(aside = %aside.display(), "the document store was corrupt and is being rebuilt from memory");
        }
        let is_writable = loaded
            .as_ref()
            .is_ok_and(|loaded| loaded.read_only.is_none());
        for version in loaded.map(|loaded| loaded.versions).unwrap_or_default() {
            reloaded.join(version);
        }
        let versions = self.versions.read();
        let is_missing =
            |version: &&DocumentVersion| !reloaded.history(version.id()).contains(version);
        let missing: Vec<DocumentVersion> = versions.iter().filter(is_missing).cloned().collect();
        drop(versions);
        let is_complete = is_writable
            && (missing.is_empty() || damaged && self.disk.commit(&missing, &[]).is_ok());
        if is_complete {
            for version in missing {
                reloaded.join(version);
            }
            self.versions.replace(reloaded);
        } else {
            self.write_error = Some(error.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use proptest::prelude::*;

    use super::*;
    use crate::versions::tests::version;

    /// A disk in memory that fails when it is told to.
    #[derive(Clone, Default)]
    struct FaultyDisk(Arc<Mutex<(Vec<DocumentVersion>, Vec<Fault>)>>);

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Fault {
        Full,
        /// The write fails and is lost.
        Lost,
        /// The write fails, but is there.
        Persisted,
        /// The write fails, and the disk has lost something older.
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
            let open = || DocumentStore::open(Box::new(disk.clone()), |_| 100).unwrap().0;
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
        let (mut store, _) = DocumentStore::open(Box::new(disk.clone()), |_| 9).unwrap();
        store.write(vec![version(1, 1, 1, Some("a"))]).unwrap();
        disk.0.lock().unwrap().1 = vec![Fault::DataLoss];
        store.write(vec![version(1, 2, 1, Some("b"))]).unwrap_err();
        store.write(vec![version(1, 3, 1, Some("c"))]).unwrap_err();
        assert_eq!(
            store.versions().read().iter().count(),
            1,
            "memory still has it"
        );
    }

    /// A disk that is found damaged by its second write.
    #[derive(Clone, Default)]
    struct CorruptingDisk(Arc<Mutex<(Vec<DocumentVersion>, u32)>>);

    impl Disk for CorruptingDisk {
        fn load(&mut self) -> Result<DiskContents, DiskError> {
            let (stored, writes) = &*self.0.lock().unwrap();
            Ok(DiskContents {
                versions: stored.clone(),
                quarantined: (*writes == 2).then(|| "aside".into()),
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
    }

    #[test]
    fn corrupt_store_is_rebuilt_from_memory() {
        let disk = CorruptingDisk::default();
        let (mut store, _) = DocumentStore::open(Box::new(disk.clone()), |_| 9).unwrap();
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
        let (mut store, _) = DocumentStore::open(Box::new(disk.clone()), |_| 2).unwrap();
        let versions: Vec<DocumentVersion> =
            (1..=5).map(|ms| version(1, ms, 1, Some("a"))).collect();
        store.write(versions[..1].to_vec()).unwrap();
        let written = store.write(versions[1..].to_vec()).unwrap();
        assert_eq!(written.new, versions[3..]);
        assert_eq!(disk.0.lock().unwrap().0, versions[3..]);
    }
}
