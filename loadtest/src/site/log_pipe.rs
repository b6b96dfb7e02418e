//! A pipe for the output of a node, whose reader can stall like a stuck log collector.
//!
//! What is read is appended to the node's log file. It is a named pipe, so that the node gets its
//! own blocking descriptor, while this side never blocks.

use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use rustix::fs::{CWD, Mode, OFlags, mkfifoat, open};
use tokio::task::JoinSet;

use crate::clock;
use crate::lock::lock;

const READ_INTERVAL: Duration = Duration::from_millis(20);

/// A named pipe and its reader, which ends when this is dropped.
pub(crate) struct LogPipe {
    path: PathBuf,
    reader: Arc<Mutex<PipeReader>>,
    _task: JoinSet<()>,
}

struct PipeReader {
    pipe: File,
    log: File,
    is_stalled: bool,
}

impl LogPipe {
    /// Creates a pipe beside the file `log`, and starts to copy from the pipe to the file.
    pub(super) fn create(log: &Path) -> anyhow::Result<Self> {
        let path = log.with_extension("pipe");
        mkfifoat(CWD, &path, Mode::RUSR | Mode::WUSR)
            .with_context(|| format!("cannot make {}", path.display()))?;
        let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let reader = Arc::new(Mutex::new(PipeReader {
            pipe: open(&path, flags, Mode::empty())?.into(),
            log: File::create(log)?,
            is_stalled: false,
        }));
        let (mut task, shared) = (JoinSet::new(), Arc::clone(&reader));
        task.spawn(async move {
            loop {
                clock::sleep(READ_INTERVAL).await;
                let mut reader = lock(&shared);
                if !reader.is_stalled {
                    reader.drain();
                }
            }
        });
        Ok(Self {
            path,
            reader,
            _task: task,
        })
    }

    pub(super) fn path(&self) -> PathBuf {
        self.path.clone()
    }

    /// Stops reading and fills the pipe, so that the node's next write blocks however light the load is.
    pub(crate) fn stall(&self) -> anyhow::Result<()> {
        let mut reader = lock(&self.reader);
        reader.is_stalled = true;
        // Whole pages leave no room for a short line.
        let page = format!("{}\n", " ".repeat(rustix::param::page_size() - 1));
        loop {
            match reader.pipe.write(page.as_bytes()) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error).context("cannot fill the pipe"),
            }
        }
    }

    /// Empties the pipe once.
    pub(crate) fn drain(&self) {
        lock(&self.reader).drain();
    }

    /// Resumes reading after a stall.
    pub(crate) fn resume(&self) {
        lock(&self.reader).is_stalled = false;
    }
}

impl PipeReader {
    fn drain(&mut self) {
        // The copy always ends with an error: `WouldBlock`, when the pipe is empty.
        let _ = std::io::copy(&mut self.pipe, &mut self.log);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn stalled_pipe_blocks_until_drained() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("castor.log");
        let pipe = LogPipe::create(&log).unwrap();
        let flags = OFlags::WRONLY | OFlags::NONBLOCK;
        let mut node = File::from(open(pipe.path(), flags, Mode::empty()).unwrap());
        node.write_all(b"first\n").unwrap();

        pipe.stall().unwrap();
        assert_eq!(node.write(b"x").unwrap_err().kind(), ErrorKind::WouldBlock);
        pipe.drain();

        node.write_all(b"second\n").unwrap();
        assert!(std::fs::read_to_string(log).unwrap().starts_with("first\n"));
    }
}
