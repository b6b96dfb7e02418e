//! Writes a history on a background thread.
//!
//! No line is dropped. If the queue is full, callers block and the stall is counted. A write error
//! fails the run when the recorder is closed.
//!
//! A canceled call is recorded as unknown, and the process number of an unknown outcome is never
//! reused.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Instant;

use anyhow::Context;

use super::line::{CallOp, CallOutcome, FaultPhase, HistoryHeader, HistoryLine, RecordedCall};
use super::pseudonyms::Pseudonymizer;
use crate::cas::validation::Attributes;
use crate::clock;
use crate::cluster::ClusterInfo;
use crate::lock::lock;

pub const QUEUE_CAPACITY: usize = 65_536;
/// The name of the reverse proxy in a history.
pub const PROXY_ENDPOINT: &str = "front";

/// Records calls; the default records nothing. Cheap to clone.
#[derive(Clone, Default)]
pub struct HistoryHandle(Option<Arc<RecorderState>>);

struct RecorderState {
    start: Instant,
    queue: SyncSender<HistoryLine>,
    stalls: AtomicU64,
    sessions: AtomicU64,
    processes: Mutex<ProcessPool>,
    endpoints: BTreeMap<String, String>,
    pseudonyms: Pseudonymizer,
}

/// Process numbers; a free one may be used by the next call.
#[derive(Default)]
struct ProcessPool {
    next: u64,
    free: Vec<u64>,
}

/// A history that is being written.
pub struct HistoryRecorder {
    history: HistoryHandle,
    file: PathBuf,
    writer: JoinHandle<std::io::Result<u64>>,
}

/// Statistics of a closed history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecorderStats {
    /// Lines in the file.
    pub lines: u64,
    /// How often a caller had to wait for the queue.
    pub stalls: u64,
}

impl HistoryRecorder {
    /// Starts a history in `file`, replacing any existing file.
    ///
    /// # Errors
    /// Fails if the file cannot be created.
    pub fn create(
        file: &Path,
        cluster: &ClusterInfo,
        lifetimes: HistoryHeader,
    ) -> anyhow::Result<Self> {
        if let Some(folder) = file
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty())
        {
            std::fs::create_dir_all(folder)
                .with_context(|| format!("cannot make {}", folder.display()))?;
        }
        let output =
            File::create(file).with_context(|| format!("cannot write {}", file.display()))?;
        let (queue, lines) = sync_channel(QUEUE_CAPACITY);
        let mut endpoints =
            BTreeMap::from([(cluster.proxy_url.clone(), PROXY_ENDPOINT.to_owned())]);
        for node in &cluster.nodes {
            endpoints.insert(node.url.clone(), node.name.clone());
            endpoints.insert(node.ops_url.clone(), node.name.clone());
        }
        let mut header = lifetimes;
        header.endpoints = vec![PROXY_ENDPOINT.to_owned()];
        header
            .endpoints
            .extend(cluster.nodes.iter().map(|node| node.name.clone()));
        let writer = std::thread::Builder::new()
            .name("history".to_owned())
            .spawn(move || write_lines(BufWriter::new(output), HistoryLine::Header(header), &lines))
            .context("cannot start the writer of the history")?;
        Ok(Self {
            history: HistoryHandle(Some(Arc::new(RecorderState {
                start: clock::monotonic(),
                queue,
                stalls: AtomicU64::new(0),
                sessions: AtomicU64::new(0),
                processes: Mutex::default(),
                endpoints,
                pseudonyms: Pseudonymizer::default(),
            }))),
            file: file.to_owned(),
            writer,
        })
    }

    /// Returns a handle for recording calls.
    pub fn history(&self) -> HistoryHandle {
        self.history.clone()
    }

    /// Writes the end marker and flushes the file. Calls that end later are not recorded.
    ///
    /// # Errors
    /// Fails if any line could not be written.
    pub fn close(self) -> anyhow::Result<RecorderStats> {
        self.history.enqueue(HistoryLine::End);
        let stalls = self.history.0.as_ref();
        let stalls = stalls.map_or(0, |inner| inner.stalls.load(Ordering::Relaxed));
        let message = || format!("cannot write {}", self.file.display());
        match self.writer.join() {
            Ok(lines) => Ok(RecorderStats {
                lines: lines.with_context(message)?,
                stalls,
            }),
            Err(_) => anyhow::bail!("{}: the writer ended", message()),
        }
    }
}

fn write_lines(
    mut file: BufWriter<File>,
    header: HistoryLine,
    lines: &Receiver<HistoryLine>,
) -> std::io::Result<u64> {
    let mut line = header;
    for number in 1.. {
        let mut text = line.to_json(number)?;
        text.push('\n');
        file.write_all(text.as_bytes())?;
        if line == HistoryLine::End {
            file.flush()?;
            return Ok(number);
        }
        match lines.recv() {
            Ok(next) => line = next,
            Err(_) => break,
        }
    }
    file.flush()?;
    Err(std::io::Error::other("the history was not closed"))
}

impl HistoryHandle {
    /// Whether calls are recorded.
    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    fn now_micros(&self) -> u64 {
        let since = |inner: &Arc<RecorderState>| clock::since(inner.start);
        let time = self.0.as_ref().map(since).unwrap_or_default();
        u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
    }

    fn enqueue(&self, line: HistoryLine) {
        let Some(inner) = &self.0 else {
            return;
        };
        match inner.queue.try_send(line) {
            // If the writer has exited, `close` reports its error.
            Ok(()) | Err(TrySendError::Disconnected(_)) => {}
            Err(TrySendError::Full(line)) => {
                inner.stalls.fetch_add(1, Ordering::Relaxed);
                let _ = inner.queue.send(line);
            }
        }
    }

    /// Starts recording a call to the URL `base`.
    pub fn begin(&self, base: &str, op: impl FnOnce() -> CallOp) -> PendingCall {
        let Some(inner) = &self.0 else {
            return PendingCall(None);
        };
        // Any other URL is a proxy. A cluster may have several.
        let proxy = || PROXY_ENDPOINT.to_owned();
        let call = RecordedCall {
            process: inner.acquire_process(),
            endpoint: inner.endpoints.get(base).cloned().unwrap_or_else(proxy),
            op: op(),
            started: self.now_micros(),
            ended: None,
            outcome: CallOutcome::Unknown,
            attributes: None,
        };
        PendingCall(Some((self.clone(), call)))
    }

    /// Records the beginning or end of a fault.
    pub fn mark_fault(&self, name: &str, phase: FaultPhase) {
        self.enqueue(HistoryLine::Nemesis {
            name: name.to_owned(),
            phase,
            at: self.now_micros(),
        });
    }

    /// A name for a session that was just acknowledged.
    pub fn new_session(&self) -> String {
        let count = |inner: &Arc<RecorderState>| inner.sessions.fetch_add(1, Ordering::Relaxed) + 1;
        format!("s{}", self.0.as_ref().map_or(0, count))
    }

    pub fn ticket_pseudonym(&self, ticket: &str) -> String {
        let name = |inner: &Arc<RecorderState>| inner.pseudonyms.ticket(ticket);
        self.0.as_ref().map(name).unwrap_or_default()
    }

    pub fn attributes_digest(&self, attributes: &Attributes) -> Option<String> {
        let digest = |inner: &Arc<RecorderState>| inner.pseudonyms.attributes(attributes);
        self.0.as_ref().map(digest)
    }
}

impl RecorderState {
    fn acquire_process(&self) -> u64 {
        let mut processes = lock(&self.processes);
        processes.free.pop().unwrap_or_else(|| {
            processes.next += 1;
            processes.next
        })
    }
}

/// A call that has not ended; if it is dropped, its outcome is unknown.
#[must_use]
pub struct PendingCall(Option<(HistoryHandle, RecordedCall)>);

impl PendingCall {
    /// Records the outcome.
    pub fn end(self, outcome: impl FnOnce(&HistoryHandle) -> CallOutcome) {
        self.end_with(|history| (outcome(history), None));
    }

    /// Records the outcome and the digest of the released attributes.
    pub fn end_with(
        mut self,
        outcome: impl FnOnce(&HistoryHandle) -> (CallOutcome, Option<String>),
    ) {
        let Some((history, mut call)) = self.0.take() else {
            return;
        };
        let now = history.now_micros();
        (call.outcome, call.attributes) = outcome(&history);
        call.ended = (call.outcome != CallOutcome::Unknown).then_some(now);
        let freed_process = call.ended.map(|_| call.process);
        history.enqueue(HistoryLine::Call(call));
        // Only now may another call use this number, because its line must come later.
        if let (Some(inner), Some(process)) = (&history.0, freed_process) {
            lock(&inner.processes).free.push(process);
        }
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        if let Some((history, call)) = self.0.take() {
            history.enqueue(HistoryLine::Call(call));
        }
    }
}
