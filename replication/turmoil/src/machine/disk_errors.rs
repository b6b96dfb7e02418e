//! Makes the file operations of a process fail, by replacing the C library's functions.

use std::cell::RefCell;
use std::ffi::{CStr, OsStr, c_char, c_int, c_void};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// Files about the real machine, which would differ between two runs of a seed.
const HIDDEN_FILES: [&[u8]; 5] = [
    b"/proc/self/stat",
    b"/proc/self/cgroup",
    b"/proc/meminfo",
    b"/proc/sys/",
    b"/sys/",
];

/// A fault of a disk that destroys nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskError {
    /// The files whose names start with this belong to another user.
    Unreadable(&'static str),
    /// No file can be created, and no database written.
    Full,
}

thread_local! {
    /// The root folder and the fault of the disk that the running process uses.
    static ACTIVE: RefCell<Option<(PathBuf, DiskError)>> = const { RefCell::new(None) };
}

/// Runs `work` while the disk at `root` has this fault.
pub fn with_error<T>(root: &Path, error: Option<DiskError>, work: impl FnOnce() -> T) -> T {
    ACTIVE.set(error.map(|error| (root.to_owned(), error)));
    let result = work();
    ACTIVE.set(None);
    result
}

/// Runs the simulator's own file operations, which must not fail.
pub fn suspend<T>(work: impl FnOnce() -> T) -> T {
    let active = ACTIVE.take();
    let result = work();
    ACTIVE.set(active);
    result
}

/// Reports an error as the C library does.
pub fn fail(code: c_int) -> c_int {
    // SAFETY: the location of `errno` is valid for the lifetime of the thread.
    unsafe { *libc::__errno_location() = code };
    -1
}

/// Returns the active fault, if `path` is on its disk.
fn find_error(path: impl FnOnce() -> Option<PathBuf>) -> Option<(DiskError, PathBuf)> {
    let (root, error) = ACTIVE.try_with(|active| active.borrow().clone()).ok()??;
    let path = path()?;

    let folder = path.parent()?.canonicalize().ok()?;
    folder.starts_with(root).then_some((error, path))
}

/// Replaces the C library's function of this name.
///
/// # Safety
/// As for the original: `path` is a C string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn open64(path: *const c_char, flags: c_int, mode: libc::mode_t) -> c_int {
    // SAFETY: the caller guarantees that `path` is a C string.
    let bytes = unsafe { CStr::from_ptr(path) }.to_bytes();

    let is_hidden = HIDDEN_FILES.iter().any(|prefix| bytes.starts_with(prefix));
    if is_hidden && super::clock::is_frozen() {
        return fail(libc::ENOENT);
    }

    match find_error(|| Some(OsStr::from_bytes(bytes).into())) {
        Some((DiskError::Unreadable(prefix), file)) if file.exists() => {
            let name = file.file_name().unwrap_or_default();
            if name.as_bytes().starts_with(prefix.as_bytes()) {
                return fail(libc::EACCES);
            }
        }
        Some((DiskError::Full, file)) if flags & libc::O_CREAT != 0 && !file.exists() => {
            return fail(libc::ENOSPC);
        }
        _ => {}
    }

    // SAFETY: the same arguments as the original's.
    unsafe { libc::syscall(libc::SYS_openat, libc::AT_FDCWD, path, flags, mode) as c_int }
}

/// Replaces the C library's function of this name, with which SQLite writes.
///
/// # Safety
/// As for the original: `buffer` has `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn pwrite64(
    descriptor: c_int,
    buffer: *const c_void,
    length: usize,
    offset: i64,
) -> isize {
    let path = || std::fs::read_link(format!("/proc/self/fd/{descriptor}")).ok();
    if let Some((DiskError::Full, _)) = find_error(path) {
        return fail(libc::ENOSPC) as isize;
    }

    // SAFETY: the same arguments as the original's.
    unsafe { libc::syscall(libc::SYS_pwrite64, descriptor, buffer, length, offset) as isize }
}

#[cfg(test)]
mod tests {
    use castor_documents::{DocumentStore, SqliteDisk};
    use castor_proto::time::WallMs;

    use super::*;

    #[test]
    fn errors_reach_sqlite_and_destroy_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().canonicalize().unwrap();
        let open = || {
            let disk = SqliteDisk::new(&root, "sim", WallMs::ZERO);
            DocumentStore::open(Box::new(disk), |_| 1).unwrap()
        };

        let create = || open().complete(Vec::new());
        assert!(with_error(&root, Some(DiskError::Full), create).is_err());
        create().unwrap();

        let unreadable = Some(DiskError::Unreadable("documents"));
        assert!(with_error(&root, unreadable, open).gap().is_some());
        assert_eq!(open().gap(), None);
    }
}
