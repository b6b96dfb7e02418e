//! Bounded reads, and atomic, durable writes with explicit permissions.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context as _, bail};

/// Mode of a file with a secret.
pub const PRIVATE: u32 = 0o600;
/// Mode of a file that everyone may read.
pub const PUBLIC: u32 = 0o644;

/// Reads at most `max_bytes + 1` bytes, so that the caller can detect and report an oversized file.
///
/// # Errors
/// Fails if the file cannot be read.
pub fn read_up_to(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let file = File::open(path)?;
    file.take(max_bytes + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads a file. An oversized one is rejected before it is read.
///
/// # Errors
/// Fails on any I/O error, or with [`ErrorKind::FileTooLarge`] if the file exceeds the limit.
pub fn read_whole(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    if file.metadata()?.len() > max_bytes {
        return Err(too_large(max_bytes));
    }
    read_stream(file, max_bytes)
}

/// Reads input of unknown length, such as a pipe, up to a limit.
///
/// # Errors
/// See [`read_whole`].
pub fn read_stream(input: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(max_bytes + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes {
        return Err(too_large(max_bytes));
    }
    Ok(bytes)
}

fn too_large(max_bytes: u64) -> io::Error {
    let message = match max_bytes >> 20 {
        0 => format!("larger than {max_bytes} bytes"),
        mebibytes => format!("larger than {mebibytes} MiB"),
    };
    io::Error::new(ErrorKind::FileTooLarge, message)
}

/// Fails if one of `paths` exists, unless `force` is set.
pub fn ensure_absent(paths: &[&Path], force: bool) -> anyhow::Result<()> {
    for path in paths {
        if !force && path.symlink_metadata().is_ok() {
            bail!("{} exists; --force replaces it", path.display());
        }
    }
    Ok(())
}

/// Replaces a file atomically and durably. After a power failure, the file has either its old or
/// its new contents, and it has the new ones if this function has returned.
///
/// # Errors
/// Fails on any I/O error.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    replace_with_group(path, bytes, mode, None)
}

/// Like [`replace`], but the error names the file.
pub fn write(path: &Path, bytes: &[u8], mode: u32) -> anyhow::Result<()> {
    write_for_group(path, bytes, mode, None)
}

/// Like [`write`](fn@write). With a `group`, the file gets that group and exactly `mode`,
/// regardless of the umask.
pub fn write_for_group(
    path: &Path,
    bytes: &[u8],
    mode: u32,
    group: Option<u32>,
) -> anyhow::Result<()> {
    replace_with_group(path, bytes, mode, group)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Renames a file within its folder, and syncs the folder. The caller must have synced the file.
///
/// # Errors
/// Fails on any I/O error.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::rename(from, to)?;

    let folder = to.parent().filter(|folder| *folder != Path::new(""));
    let synced = File::open(folder.unwrap_or(Path::new("."))).and_then(|folder| folder.sync_all());
    match synced {
        // A write-only folder cannot be opened, and some network file systems cannot sync a folder.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::PermissionDenied | ErrorKind::InvalidInput | ErrorKind::Unsupported
            ) =>
        {
            Ok(())
        }
        synced => synced,
    }
}

fn replace_with_group(path: &Path, bytes: &[u8], mode: u32, group: Option<u32>) -> io::Result<()> {
    let Some(name) = path.file_name() else {
        let message = "this is not the name of a file";
        return Err(io::Error::new(ErrorKind::InvalidInput, message));
    };
    let mut temp_name = std::ffi::OsString::from(".");
    temp_name.push(name);
    temp_name.push(format!(".{}", std::process::id()));
    let temp_path = path.with_file_name(temp_name);

    // A crash may have left this file, because in a container every run has the same pid.
    let _ = std::fs::remove_file(&temp_path);
    let written = create(&temp_path, bytes, mode, group).and_then(|()| rename(&temp_path, path));
    if written.is_err() {
        let _ = std::fs::remove_file(&temp_path);
    }
    written
}

fn create(path: &Path, bytes: &[u8], mode: u32, group: Option<u32>) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path)?;
    if group.is_some() {
        std::os::unix::fs::fchown(&file, None, group)?;
        file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(mode))?;
    }

    file.write_all(bytes)?;
    file.sync_all()
}

/// Returns the name of the local user with this uid. Only `/etc/passwd` is read, because a
/// directory lookup could block.
pub fn find_user_name(uid: u32) -> Option<String> {
    let passwd = std::fs::read_to_string("/etc/passwd").ok()?;

    passwd.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(uid)).then(|| name.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_input_is_rejected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(1 << 20).unwrap();
        assert_eq!(read_whole(file.path(), 1 << 20).unwrap().len(), 1 << 20);
        file.as_file().set_len((1 << 20) + 1).unwrap();
        let error = read_whole(file.path(), 1 << 20).unwrap_err();
        assert_eq!(error.to_string(), "larger than 1 MiB");
        let error = read_stream(io::repeat(0), 10).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::FileTooLarge);
    }
}
