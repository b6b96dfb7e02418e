//! Versions of documents on a disk.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use crate::disk::{Disk, DiskError, Loaded};
use crate::version::{Id, Version};
use crate::versions::{Joined, Limits, Versions};

/// Versions that others read while their store writes.
#[derive(Clone, Debug)]
pub struct SharedVersions(Arc<RwLock<Versions>>);

impl SharedVersions {
    /// All versions. Nobody waits here for the disk, only for a moment while memory changes.
    pub fn read(&self) -> RwLockReadGuard<'_, Versions> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn replace(&self, versions: Versions) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = versions;
    }

    fn join(&self, versions: &[Version]) {
        let mut stored = self.0.write().unwrap_or_else(PoisonError::into_inner);
        for version in versions {
            stored.join(version.clone());
        }
    }
}

/// Versions that are all on the disk.
pub struct Store {
    versions: SharedVersions,
    disk: Box<dyn Disk>,
    limits: Limits,
    /// Why nothing is written until the next start.
    closed: Option<DiskError>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Store({} documents)", self.versions.read().len())
    }
}

/// What a write has changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// The new versions.
    pub new: Vec<Version>,
    /// The documents that have another version in force.
    pub changed: BTreeSet<Id>,
}

impl Store {
    /// Reads the disk.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn open(mut disk: Box<dyn Disk>, limits: Limits) -> Result<(Self, Loaded), DiskError> {
        let mut loaded = disk.load()?;
        let mut versions = Versions::new(limits);
        for version in std::mem::take(&mut loaded.versions) {
            versions.join(version);
        }
        let closed = loaded.read_only.clone();
        let store = Self {
            versions: SharedVersions(Arc::new(RwLock::new(versions))),
            disk,
            limits,
            closed,
        };
        Ok((store, loaded))
    }

    /// Everything that is stored.
    pub fn versions(&self) -> &SharedVersions {
        &self.versions
    }

    /// Why nothing can be written.
    pub fn closed(&self) -> Option<&DiskError> {
        self.closed.as_ref()
    }

    /// Stores versions, all or none. When it returns, the disk has them.
    ///
    /// # Errors
    /// [`DiskError`]: nothing has changed.
    pub fn write(&mut self, versions: Vec<Version>) -> Result<Written, DiskError> {
        if let Some(why) = &self.closed {
            return Err(why.clone());
        }
        let (written, removed) = self.plan(versions);
        if written.new.is_empty() {
            return Ok(written);
        }
        match self.disk.commit(&written.new, &removed) {
            Ok(()) => {}
            Err(error) if error.is_passing() => return Err(error),
            Err(error) => {
                self.recover(&error);
                let stored = self.versions.read();
                let is_there = |version: &Version| stored.history(version.id()).contains(version);
                // The disk may have got the write after all.
                if self.closed.is_some() || !written.new.iter().all(is_there) {
                    return Err(error);
                }
            }
        }
        self.versions.join(&written.new);
        Ok(written)
    }

    /// Takes versions into memory when the disk takes none: they are gone at the next start.
    pub fn remember(&mut self, versions: &[Version]) {
        self.versions.join(versions);
    }

    /// What these versions would change, and which ones have to make room.
    fn plan(&self, versions: Vec<Version>) -> (Written, Vec<Version>) {
        let stored = self.versions.read();
        let mut draft = Versions::new(self.limits);
        let ids: BTreeSet<Id> = versions
            .iter()
            .map(|version| version.id().clone())
            .collect();
        for version in ids.iter().flat_map(|id| stored.history(id)) {
            draft.join(version.clone());
        }
        let (mut written, mut removed) = (Written::default(), Vec::new());
        for version in versions {
            if let Joined::New { in_force, dropped } = draft.join(version.clone()) {
                if in_force {
                    written.changed.insert(version.id().clone());
                }
                written.new.push(version);
                removed.extend(dropped);
            }
        }
        // What came and went within this batch was never on the disk.
        let is_kept = |version: &Version| !removed.contains(version);
        let new = std::mem::take(&mut written.new);
        written.new = new.into_iter().filter(is_kept).collect();
        removed.retain(|version| stored.history(version.id()).contains(version));
        drop(stored);
        (written, removed)
    }

    /// After a failed flush the kernel may take lost pages for written ones. So only a disk that gives back what is
    /// in memory is written again. A damaged store is set aside, and its successor gets everything from memory.
    fn recover(&mut self, error: &DiskError) {
        let mut again = Versions::new(self.limits);
        let loaded = self.disk.load();
        let damaged = loaded.as_ref().is_ok_and(|loaded| loaded.damaged.is_some());
        if let Ok(Loaded {
            damaged: Some(aside),
            ..
        }) = &loaded
        {
            tracing::error!(aside = %aside.display(), "the document store was corrupt and is being rebuilt from memory");
        }
        let is_writable = loaded
            .as_ref()
            .is_ok_and(|loaded| loaded.read_only.is_none());
        for version in loaded.map(|loaded| loaded.versions).unwrap_or_default() {
            again.join(version);
        }
        let versions = self.versions.read();
        let lacks = |version: &&Version| !again.history(version.id()).contains(version);
        let missing: Vec<Version> = versions.iter().filter(lacks).cloned().collect();
        drop(versions);
        let is_whole = is_writable
            && (missing.is_empty() || damaged && self.disk.commit(&missing, &[]).is_ok());
        if is_whole {
            for version in missing {
                again.join(version);
            }
            self.versions.replace(again);
        } else {
            self.closed = Some(error.clone());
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
    struct Memory(Arc<Mutex<(Vec<Version>, Vec<Fault>)>>);

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Fault {
        Full,
        /// The write fails and is lost.
        Lost,
        /// The write fails, but is there.
        Kept,
        /// The write fails, and the disk has lost something older.
        Eaten,
    }

    impl Disk for Memory {
        fn load(&mut self) -> Result<Loaded, DiskError> {
            let versions = self.0.lock().unwrap().0.clone();
            Ok(Loaded {
                versions,
                ..Loaded::default()
            })
        }

        fn commit(&mut self, add: &[Version], remove: &[Version]) -> Result<(), DiskError> {
            let (kept, faults) = &mut *self.0.lock().unwrap();
            let fault = faults.pop();
            if matches!(fault, None | Some(Fault::Kept)) {
                kept.retain(|version| !remove.contains(version));
                kept.extend(add.iter().cloned());
            }
            match fault {
                None => Ok(()),
                Some(Fault::Full) => Err(DiskError::Full),
                Some(fault) => {
                    if fault == Fault::Eaten {
                        kept.pop();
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
            1 => Just(Some(Fault::Kept)),
        ]
    }

    proptest! {
        #[test]
        fn what_was_acknowledged_is_there_after_every_fault(
            writes in prop::collection::vec((0_u8..3, 0_u64..20, any_fault()), 0..40)
        ) {
            let disk = Memory::default();
            let open = || Store::open(Box::new(disk.clone()), |_| 100).unwrap().0;
            let (mut store, mut acknowledged) = (open(), Vec::new());
            for (key, ms, fault) in writes {
                disk.0.lock().unwrap().1 = fault.into_iter().collect();
                let new = version(key, ms, 1, Some("a"));
                match store.write(vec![new.clone()]) {
                    Ok(_) => acknowledged.push(new),
                    Err(_) => prop_assert!(fault.is_some()),
                }
                disk.0.lock().unwrap().1.clear();
                let again = open();
                prop_assert_eq!(again.versions().read().digest(), store.versions().read().digest());
                for version in &acknowledged {
                    prop_assert!(again.versions().read().history(version.id()).contains(version));
                }
            }
            prop_assert_eq!(store.closed(), None);
        }
    }

    #[test]
    fn a_disk_that_has_lost_something_is_written_no_more() {
        let disk = Memory::default();
        let (mut store, _) = Store::open(Box::new(disk.clone()), |_| 9).unwrap();
        store.write(vec![version(1, 1, 1, Some("a"))]).unwrap();
        disk.0.lock().unwrap().1 = vec![Fault::Eaten];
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
    struct Rotten(Arc<Mutex<(Vec<Version>, u32)>>);

    impl Disk for Rotten {
        fn load(&mut self) -> Result<Loaded, DiskError> {
            let (kept, writes) = &*self.0.lock().unwrap();
            Ok(Loaded {
                versions: kept.clone(),
                damaged: (*writes == 2).then(|| "aside".into()),
                ..Loaded::default()
            })
        }

        fn commit(&mut self, add: &[Version], _: &[Version]) -> Result<(), DiskError> {
            let (kept, writes) = &mut *self.0.lock().unwrap();
            *writes += 1;
            if *writes == 2 {
                kept.clear();
                return Err(DiskError::Failed("rotten".into()));
            }
            kept.extend(add.iter().cloned());
            Ok(())
        }
    }

    #[test]
    fn after_a_damage_the_new_store_has_what_memory_had() {
        let disk = Rotten::default();
        let (mut store, _) = Store::open(Box::new(disk.clone()), |_| 9).unwrap();
        let first = version(1, 1, 1, Some("a"));
        store.write(vec![first.clone()]).unwrap();
        store.write(vec![version(2, 1, 1, Some("b"))]).unwrap_err();
        assert_eq!(disk.0.lock().unwrap().0, [first]);
        store.write(vec![version(3, 1, 1, Some("c"))]).unwrap();
        assert_eq!(disk.0.lock().unwrap().0.len(), 2);
    }

    #[test]
    fn only_so_many_versions_are_kept() {
        let disk = Memory::default();
        let (mut store, _) = Store::open(Box::new(disk.clone()), |_| 2).unwrap();
        let all: Vec<Version> = (1..=5).map(|ms| version(1, ms, 1, Some("a"))).collect();
        store.write(all[..1].to_vec()).unwrap();
        let written = store.write(all[1..].to_vec()).unwrap();
        assert_eq!(written.new, all[3..]);
        assert_eq!(disk.0.lock().unwrap().0, all[3..]);
    }
}
