//! The disk of a machine, which loses unsynced writes when the power fails.
//!
//! A node writes real files, through SQLite and the standard library. This program replaces the C
//! library's `fsync`, which then records what has become durable: the contents of a file, or the
//! entries of a folder. As POSIX allows, a new or renamed file is durable only when its folder is.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::c_int;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// The state of every disk, by its root folder. It is global, because a node may sync on any thread.
static DISKS: Mutex<Vec<(PathBuf, Arc<Mutex<DurableState>>)>> = Mutex::new(Vec::new());

thread_local! {
    static IS_POWER_OFF: Cell<bool> = const { Cell::new(false) };
}

type Inode = u64;

/// The contents of all files of a disk, by relative path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskImage(pub BTreeMap<PathBuf, Vec<u8>>);

/// A folder whose durable state is tracked.
pub struct Disk {
    root: PathBuf,
    durable: Arc<Mutex<DurableState>>,
}

#[derive(Default)]
struct DurableState {
    entries: BTreeMap<PathBuf, Inode>,
    files: BTreeMap<Inode, TrackedFile>,
    /// The number of syncs that succeed before the power fails.
    syncs_left: Option<usize>,
    crash_image: Option<DiskImage>,
}

struct TrackedFile {
    /// Keeps the contents readable after an unlink, and the inode number from being reused.
    handle: File,
    synced: Vec<u8>,
}

impl Disk {
    /// Creates an empty disk at `root`.
    pub fn create(root: &Path) -> io::Result<Self> {
        fs::create_dir_all(root)?;
        let disk = Self {
            root: root.canonicalize()?,
            durable: Arc::default(),
        };

        let mut disks = DISKS.lock().expect("not poisoned");
        disks.push((disk.root.clone(), Arc::clone(&disk.durable)));
        Ok(disk)
    }

    /// Returns the folder.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the files as a running system sees them.
    pub fn read(&self) -> io::Result<DiskImage> {
        self.read_after_power_failure(&mut || true)
    }

    /// Returns the files as they would be after a power failure. `survives` decides for each
    /// unsynced folder entry, and for each file's unsynced contents, whether they reached the disk.
    pub fn read_after_power_failure(
        &self,
        survives: &mut dyn FnMut() -> bool,
    ) -> io::Result<DiskImage> {
        let mut durable = self.durable.lock().expect("not poisoned");
        durable.build_image(&self.root, survives)
    }

    /// Lets the power fail when a sync begins, after letting this many pass.
    pub fn fail_during_sync(&self, syncs: usize) {
        self.durable.lock().expect("not poisoned").syncs_left = Some(syncs);
    }

    /// Returns the files as they were when the power failed during a sync, if it has.
    pub fn take_crash_image(&self) -> Option<DiskImage> {
        IS_POWER_OFF.set(false);
        self.durable
            .lock()
            .expect("not poisoned")
            .crash_image
            .take()
    }

    /// Replaces all files with new, durable ones. Locks on the old files no longer apply.
    pub fn write(&self, image: &DiskImage) -> io::Result<()> {
        let mut durable = self.durable.lock().expect("not poisoned");
        *durable = DurableState::default();
        fs::remove_dir_all(&self.root)?;
        fs::create_dir(&self.root)?;

        for (relative, contents) in &image.0 {
            let path = self.root.join(relative);
            fs::create_dir_all(path.parent().unwrap_or(&self.root))?;
            fs::write(&path, contents)?;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;

            let inode = durable.sync_file(&path)?;
            durable.entries.insert(path, inode);
        }
        Ok(())
    }
}

/// Returns whether the running process has lost its power. It runs until the end of the tick, but
/// nobody may hear from it.
pub fn is_power_off() -> bool {
    IS_POWER_OFF.get()
}

/// Lets half of the unsynced writes survive.
pub fn toss_coin() -> bool {
    super::random::below(2) == 0
}

impl DurableState {
    fn build_image(
        &mut self,
        root: &Path,
        survives: &mut dyn FnMut() -> bool,
    ) -> io::Result<DiskImage> {
        let mut current = BTreeMap::new();
        for path in list_files(root)? {
            current.insert(path.clone(), self.track(&path)?);
        }

        let mut image = DiskImage::default();
        let paths: BTreeSet<_> = current.keys().chain(self.entries.keys()).collect();
        for path in paths {
            let entries = if survives() { &current } else { &self.entries };
            let Some(file) = entries.get(path).map(|inode| &self.files[inode]) else {
                continue;
            };

            let contents = if survives() {
                read_contents(&file.handle)?
            } else {
                file.synced.clone()
            };
            let relative = path.strip_prefix(root).map_err(io::Error::other)?;
            image.0.insert(relative.to_owned(), contents);
        }
        Ok(image)
    }

    fn track(&mut self, path: &Path) -> io::Result<Inode> {
        let inode = fs::metadata(path)?.ino();
        if let std::collections::btree_map::Entry::Vacant(entry) = self.files.entry(inode) {
            entry.insert(TrackedFile {
                handle: File::open(path)?,
                synced: Vec::new(),
            });
        }
        Ok(inode)
    }

    fn sync_file(&mut self, path: &Path) -> io::Result<Inode> {
        let inode = self.track(path)?;
        let file = self.files.get_mut(&inode).expect("the file is tracked");
        file.synced = read_contents(&file.handle)?;
        Ok(inode)
    }

    fn sync_folder(&mut self, folder: &Path) -> io::Result<()> {
        self.entries.retain(|path, _| path.parent() != Some(folder));
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            // Another thread may have renamed the file meanwhile.
            if path.is_file()
                && let Ok(inode) = self.track(&path)
            {
                self.entries.insert(path, inode);
            }
        }

        let is_linked = |file: &TrackedFile| file.handle.metadata().is_ok_and(|m| m.nlink() > 0);
        let durable: BTreeSet<Inode> = self.entries.values().copied().collect();
        self.files
            .retain(|inode, file| durable.contains(inode) || is_linked(file));
        Ok(())
    }
}

fn list_files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(list_files(&path)?);
        } else {
            files.push(path);
        }
    }
    Ok(files)
}

fn read_contents(file: &File) -> io::Result<Vec<u8>> {
    let mut contents = vec![0; file.metadata()?.len() as usize];
    file.read_exact_at(&mut contents, 0)?;
    Ok(contents)
}

fn record_sync(descriptor: c_int) -> io::Result<()> {
    let link = PathBuf::from(format!("/proc/self/fd/{descriptor}"));
    let path = fs::read_link(&link)?;

    let disks = DISKS.lock().expect("not poisoned");
    let Some((root, durable)) = disks.iter().find(|(root, _)| path.starts_with(root)) else {
        return Ok(());
    };
    let mut durable = durable.lock().expect("not poisoned");

    // Other threads have no seed, and their syncs are not counted.
    if let Some(left) = durable.syncs_left.filter(|_| super::clock::is_frozen()) {
        durable.syncs_left = left.checked_sub(1);
        if left == 0 {
            durable.crash_image = Some(durable.build_image(root, &mut toss_coin)?);
            IS_POWER_OFF.set(true);
        }
    }

    if link.is_dir() {
        durable.sync_folder(&path)
    } else {
        durable.sync_file(&link).map(drop)
    }
}

/// Replaces the C library's function of this name. Nothing is written to the real disk.
#[unsafe(no_mangle)]
pub extern "C" fn fsync(descriptor: c_int) -> c_int {
    match super::disk_errors::suspend(|| record_sync(descriptor)) {
        Ok(()) => 0,
        Err(_) => super::disk_errors::fail(libc::EIO),
    }
}

/// Replaces the C library's function of this name.
#[unsafe(no_mangle)]
pub extern "C" fn fdatasync(descriptor: c_int) -> c_int {
    fsync(descriptor)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn surviving_text(disk: &Disk, name: &str) -> Option<String> {
        let mut image = disk.read_after_power_failure(&mut || false).unwrap();
        let contents = image.0.remove(Path::new(name))?;
        Some(String::from_utf8(contents).unwrap())
    }

    #[test]
    fn power_failure_keeps_only_synced_contents_and_entries() {
        let folder = tempfile::tempdir().unwrap();
        let disk = Disk::create(folder.path()).unwrap();
        let sync = |name: &str| File::open(disk.root().join(name)).unwrap().sync_all();

        fs::write(disk.root().join("keys"), "old").unwrap();
        sync("keys").unwrap();
        assert_eq!(surviving_text(&disk, "keys"), None);
        sync(".").unwrap();
        assert_eq!(surviving_text(&disk, "keys").unwrap(), "old");

        fs::write(disk.root().join("next"), "new").unwrap();
        fs::rename(disk.root().join("next"), disk.root().join("keys")).unwrap();
        assert_eq!(surviving_text(&disk, "keys").unwrap(), "old");
        assert_eq!(disk.read().unwrap().0[Path::new("keys")], b"new");

        sync(".").unwrap();
        assert_eq!(surviving_text(&disk, "keys").unwrap(), "");
        sync("keys").unwrap();
        assert_eq!(surviving_text(&disk, "keys").unwrap(), "new");
    }
}
