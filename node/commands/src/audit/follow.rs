//! Follows a growing file across rotation and truncation.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use notify::{RecommendedWatcher, RecursiveMode, Watcher as _};

use super::lines::MAX_LINE_BYTES;

/// How far back from the end of the file to search for the initial lines.
const MAX_LOOKBACK_BYTES: u64 = 1 << 20;
/// How often the file is checked in the absence of notifications.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A file and the position up to which it was read.
#[derive(Debug)]
pub(super) struct FileFollower {
    path: PathBuf,
    file: File,
    offset: u64,
    /// The beginning of a line whose end has not been written yet.
    partial_line: Vec<u8>,
    /// Set while the rest of an overlong line is being skipped.
    skipping_line: bool,
}

impl FileFollower {
    /// Starts `lines` lines before the end.
    pub(super) fn open(path: &Path, lines: usize) -> io::Result<Self> {
        let mut file = File::open(path)?;
        let length = file.metadata()?.len();
        let tail_start = length.saturating_sub(MAX_LOOKBACK_BYTES);
        file.seek(SeekFrom::Start(tail_start))?;
        let mut tail = Vec::new();
        (&mut file)
            .take(length - tail_start)
            .read_to_end(&mut tail)?;
        let start = tail_start + last_lines_offset(&tail, lines, tail_start > 0) as u64;
        file.seek(SeekFrom::Start(start))?;
        Ok(Self {
            path: path.to_owned(),
            file,
            offset: start,
            partial_line: Vec::new(),
            skipping_line: false,
        })
    }

    /// Calls `on_line` for every new complete line.
    pub(super) fn poll(
        &mut self,
        on_line: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        // Checked first, so that lines written to the old file before the new one exists are not
        // missed.
        let replacement = self.open_replacement()?;
        self.drain(on_line)?;
        if let Some(file) = replacement {
            // The old file does not grow any more, so its last line is complete.
            if !self.partial_line.is_empty() {
                on_line(&std::mem::take(&mut self.partial_line))?;
            }
            self.switch_to(file);
            self.drain(on_line)?;
        }
        Ok(())
    }

    /// Opens the path again if the file has been rotated or truncated.
    fn open_replacement(&self) -> io::Result<Option<File>> {
        let file = match File::open(&self.path) {
            Ok(file) => file,
            // During rotation, the path briefly does not exist.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let (current, on_disk) = (self.file.metadata()?, file.metadata()?);
        let is_same_file = (current.dev(), current.ino()) == (on_disk.dev(), on_disk.ino());
        Ok((!is_same_file || on_disk.len() < self.offset).then_some(file))
    }

    fn switch_to(&mut self, file: File) {
        self.file = file;
        self.offset = 0;
        self.partial_line.clear();
        self.skipping_line = false;
    }

    fn drain(&mut self, on_line: &mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let mut buffer = [0; 16 * 1024];
        loop {
            let count = match self.file.read(&mut buffer) {
                Ok(0) => return Ok(()),
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            self.offset += count as u64;
            for chunk in buffer
                .get(..count)
                .unwrap_or_default()
                .split_inclusive(|b| *b == b'\n')
            {
                self.push_chunk(chunk, on_line)?;
            }
        }
    }

    fn push_chunk(
        &mut self,
        chunk: &[u8],
        on_line: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let line_end = chunk.strip_suffix(b"\n");
        if !self.skipping_line {
            self.partial_line
                .extend_from_slice(line_end.unwrap_or(chunk));
            if self.partial_line.len() > MAX_LINE_BYTES {
                self.partial_line.clear();
                self.skipping_line = true;
            }
        }
        if line_end.is_some() {
            let line = std::mem::take(&mut self.partial_line);
            if !std::mem::take(&mut self.skipping_line) && !line.is_empty() {
                on_line(&line)?;
            }
        }
        Ok(())
    }
}

/// Returns the offset of the last `lines` complete lines in `tail`. If `is_truncated`, the first
/// line is treated as incomplete.
fn last_lines_offset(tail: &[u8], lines: usize, is_truncated: bool) -> usize {
    let complete_len = tail
        .iter()
        .rposition(|b| *b == b'\n')
        .map_or(0, |index| index + 1);
    if lines == 0 {
        return complete_len;
    }
    let ends = tail
        .iter()
        .enumerate()
        .take(complete_len)
        .filter(|(_, b)| **b == b'\n');
    let ends: Vec<usize> = ends.map(|(index, _)| index + 1).collect();
    // The requested lines start at the end of the preceding line.
    match ends.len().checked_sub(lines + 1) {
        Some(index) => ends.get(index).copied().unwrap_or(complete_len),
        None if is_truncated => ends.first().copied().unwrap_or(complete_len),
        None => 0,
    }
}

pub(super) struct DirectoryWatcher {
    changed: Receiver<()>,
    /// Keeps the channel open when there is no watcher.
    _sender: SyncSender<()>,
    _watcher: Option<RecommendedWatcher>,
}

/// Falls back to polling if the system does not support notifications.
pub(super) fn watch_parent_directory(path: &Path) -> DirectoryWatcher {
    let (idle_sender, changed) = sync_channel(1);
    let sender = idle_sender.clone();
    let watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        // Opening the file to read it is not a change.
        if event.is_ok_and(|event| !event.kind.is_access()) {
            // When the channel is full, the file will be checked anyway.
            let _ = sender.try_send(());
        }
    });
    let folder = match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    };
    let watcher = watcher.ok().and_then(|mut watcher| {
        let watched = watcher.watch(folder, RecursiveMode::NonRecursive);
        watched.is_ok().then_some(watcher)
    });
    DirectoryWatcher {
        changed,
        _sender: idle_sender,
        _watcher: watcher,
    }
}

impl DirectoryWatcher {
    /// Waits up to one second for a change.
    pub(super) fn wait(&self) {
        // The caller checks the file after a timeout too.
        let _ = self.changed.recv_timeout(POLL_INTERVAL);
    }
}
