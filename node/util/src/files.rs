//! Bounded reads, and atomic writes with explicit permissions.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write as _};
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
/// Fails on any I/O error, or with [`io::ErrorKind::FileTooLarge`] if the file exceeds the limit.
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
    io::Error::new(io::ErrorKind::FileTooLarge, message)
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

/// Writes a file atomically, by renaming a temporary file in the same folder.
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
    let display = path.display();
    let Some(name) = path.file_name() else {
        bail!("{display} is not the name of a file");
    };
    let mut temp_name = std::ffi::OsString::from(".");
    temp_name.push(name);
    temp_name.push(format!(".{}", std::process::id()));
    let temp_path = path.with_file_name(temp_name);
    // A crash may have left this file, because in a container every run has the same pid.
    let _ = std::fs::remove_file(&temp_path);
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&temp_path)
        .with_context(|| format!("cannot write {display}"))?;
    let group_result = group.map_or(Ok(()), |_| {
        std::os::unix::fs::fchown(&file, None, group)?;
        file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(mode))
    });
    let written = group_result
        .and_then(|()| file.write_all(bytes))
        .and_then(|()| file.sync_all())
        .and_then(|()| std::fs::rename(&temp_path, path));
    if written.is_err() {
        let _ = std::fs::remove_file(&temp_path);
    }
    written.with_context(|| format!("cannot write {display}"))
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
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
    }
}
