//! Keeps events for a collector, and sends them over TCP or TLS from a thread of its own.
//!
//! Promises: the caller never waits; events wait here while the collector is away, and in a file while the node is stopped; they
//! arrive in order. TCP does not tell what a collector has read. So when a connection breaks, the latest events are sent again,
//! with the numbers (`sequenceId`, RFC 5424) that they had before.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use prometheus::IntGauge;
use serde_json::Value;

use super::link::{Link, Peer, SILENCE};
use castor_util::clock::monotonic;

/// An event sent this long before the collector closed the connection was read and stored: a program that ends with unread
/// data resets the connection instead.
const STORED: Duration = Duration::from_secs(5);
/// An event sent this long before a connection was lost has arrived at the collector.
const ARRIVED: Duration = SILENCE.saturating_mul(2);
/// Time between two attempts to connect.
const PAUSE: Duration = Duration::from_secs(1);
/// How often an idle connection is looked at while its last events may still be lost.
const LOOK: Duration = Duration::from_secs(1);
/// Most bytes that are written at once.
const BATCH_BYTES: usize = 64 << 10;
/// Largest file of waiting events that is read: a full queue has less.
const FILE_MAX: u64 = 1 << 30;
/// Largest `sequenceId`.
const NUMBER_MAX: u32 = i32::MAX as u32;

/// An event with its number.
#[derive(Clone)]
struct Numbered {
    number: u32,
    json: Arc<str>,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Numbered>,
    /// Events that were sent a moment ago.
    sent: VecDeque<(Instant, Numbered)>,
    last: u32,
    is_connected: bool,
    /// When to stop even if events are left.
    end: Option<Instant>,
    has_ended: bool,
}

struct Queue {
    state: Mutex<State>,
    changed: Condvar,
    most: usize,
    gauge: IntGauge,
    /// Events of an earlier process, until they are sent.
    file: Option<PathBuf>,
}

/// The events that an output has not written when it ends.
#[derive(Default)]
pub(super) struct Unsent {
    pub(super) events: Vec<String>,
    /// The file that may hold them, too. If the node is stopping, the next process reads it.
    pub(super) spool: Option<PathBuf>,
}

impl Unsent {
    /// Hands the events to the next output. The spool file goes, or the next process would send them again.
    pub(super) fn take(self) -> Vec<String> {
        let _ = self.spool.as_deref().map(remove);
        self.events
    }
}

/// The events for one collector.
pub(super) struct Remote(Arc<Queue>);

impl Remote {
    /// Starts to send, first what an earlier process has `left`. What waits when the node stops goes into `file`.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub(super) fn start(
        peer: Peer,
        most: usize,
        gauge: IntGauge,
        (file, left): (Option<PathBuf>, &[String]),
    ) -> io::Result<Self> {
        let queue = Arc::new(Queue {
            state: Mutex::default(),
            changed: Condvar::new(),
            most,
            gauge,
            file,
        });
        let remote = Self(Arc::clone(&queue));
        for json in left {
            queue.enter(&mut queue.lock(), json);
        }
        std::thread::Builder::new()
            .name("audit-send".to_owned())
            .spawn(move || queue.run(&peer))?;
        Ok(remote)
    }

    /// Takes an event; never waits.
    ///
    /// # Errors
    /// Too many events wait already.
    pub(super) fn push(&self, json: &str) -> io::Result<()> {
        let mut state = self.0.lock();
        if state.waiting.len() >= self.0.most {
            return Err(io::Error::other("audit.queue is full"));
        }
        self.0.enter(&mut state, json);
        drop(state);
        self.0.changed.notify_all();
        Ok(())
    }

    /// Waits a moment until everything is sent, and writes the rest into the file for the next process.
    pub(super) fn settle(&self, patience: Duration) {
        let end = monotonic() + patience;
        let mut state = self.0.lock();
        while state.is_connected && !state.waiting.is_empty() {
            let left = end.saturating_duration_since(monotonic());
            if left.is_zero() {
                break;
            }
            state = self.0.wait(state, left);
        }
        let lines: Vec<Arc<str>> = state.waiting.iter().map(|one| one.json.clone()).collect();
        drop(state);
        let Some(file) = &self.0.file else { return };
        let kept = match lines.is_empty() {
            true => remove(file),
            false => write(file, &lines),
        };
        if let Err(error) = kept {
            let path = file.display();
            tracing::error!(%path, %error, "queued audit events cannot be saved for the restart");
        }
    }

    /// Stops after at most `patience`, and returns the events that are left.
    pub(super) fn finish(&self, patience: Duration) -> Unsent {
        let end = monotonic() + patience;
        let mut state = self.0.lock();
        state.end = Some(end);
        self.0.changed.notify_all();
        while !state.has_ended {
            let left = end.saturating_duration_since(monotonic());
            if left.is_zero() {
                break;
            }
            state = self.0.wait(state, left);
        }
        let left = state.waiting.drain(..);
        let events = left.map(|one| one.json.to_string()).collect();
        self.0.show(&state);
        let spool = self.0.file.clone();
        Unsent { events, spool }
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        self.0.lock().end = Some(monotonic());
        self.0.changed.notify_all();
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Each change is complete before anything can fail.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>, limit: Duration) -> MutexGuard<'a, State> {
        let waited = self.changed.wait_timeout(state, limit);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }

    fn enter(&self, state: &mut State, json: &str) {
        state.last = state.last % NUMBER_MAX + 1;
        let (number, json) = (state.last, Arc::from(json));
        state.waiting.push_back(Numbered { number, json });
        self.show(state);
    }

    fn show(&self, state: &State) {
        let waiting = i64::try_from(state.waiting.len()).unwrap_or(i64::MAX);
        self.gauge.set(waiting);
    }

    fn run(&self, peer: &Peer) {
        let mut link: Option<Link> = None;
        let mut is_away = false;
        while let Some(batch) = self.next() {
            let Some(open) = &mut link else {
                match peer.connect() {
                    Ok(open) => {
                        if std::mem::take(&mut is_away) {
                            tracing::info!(collector = %peer, "audit events are sent again");
                        }
                        self.lock().is_connected = true;
                        link = Some(open);
                    }
                    Err(error) => {
                        if !std::mem::replace(&mut is_away, true) {
                            tracing::error!(collector = %peer, %error, "audit events wait for their collector");
                        }
                        self.pause();
                    }
                }
                continue;
            };
            let frames: Vec<u8> = (batch.iter())
                .flat_map(|one| peer.frame(one.number, &one.json))
                .collect();
            match open.look().and_then(|()| open.write(&frames)) {
                Ok(()) => self.note_sent(batch.len()),
                Err(error) => {
                    tracing::warn!(collector = %peer, %error, "the connection for audit events broke");
                    link = None;
                    self.take_back(error.kind() == io::ErrorKind::UnexpectedEof);
                }
            }
        }
        self.lock().has_ended = true;
        self.changed.notify_all();
    }

    /// Waits for events. An empty batch says that the connection should be looked at; `None` that it is time to stop.
    fn next(&self) -> Option<Vec<Numbered>> {
        let mut state = self.lock();
        loop {
            let now = monotonic();
            let is_over =
                |end: Instant| now >= end || state.waiting.is_empty() || !state.is_connected;
            if state.end.is_some_and(is_over) {
                return None;
            }
            if !state.waiting.is_empty() {
                let mut bytes = 0;
                let fits = state.waiting.iter().take_while(|one| {
                    let is_first = bytes == 0;
                    bytes += one.json.len();
                    is_first || bytes <= BATCH_BYTES
                });
                return Some(fits.cloned().collect());
            }
            let is_old = |(when, _): &(Instant, Numbered)| now.duration_since(*when) > ARRIVED;
            while state.sent.front().is_some_and(is_old) {
                state.sent.pop_front();
            }
            if state.sent.is_empty() {
                let woken = self.changed.wait(state);
                state = woken.unwrap_or_else(PoisonError::into_inner);
                continue;
            }
            state = self.wait(state, LOOK);
            if state.waiting.is_empty() && state.end.is_none() {
                return Some(Vec::new());
            }
        }
    }

    /// Waits before another attempt, unless it is time to stop.
    fn pause(&self) {
        let end = monotonic() + PAUSE;
        let mut state = self.lock();
        loop {
            let left = end.saturating_duration_since(monotonic());
            if left.is_zero() || state.end.is_some() {
                return;
            }
            state = self.wait(state, left);
        }
    }

    fn note_sent(&self, count: usize) {
        let now = monotonic();
        let mut state = self.lock();
        let count = count.min(state.waiting.len());
        let done: Vec<Numbered> = state.waiting.drain(..count).collect();
        state.sent.extend(done.into_iter().map(|one| (now, one)));
        let surplus = state.sent.len().saturating_sub(self.most);
        state.sent.drain(..surplus);
        self.show(&state);
        let is_done = state.waiting.is_empty() && count > 0;
        drop(state);
        self.changed.notify_all();
        if let Some(file) = self.file.as_deref().filter(|file| is_done && file.exists()) {
            // A file that stays would only bring events twice.
            let _ = remove(file);
        }
    }

    /// Puts the events that may be lost in front of those that wait.
    fn take_back(&self, was_closed: bool) {
        let now = monotonic();
        let unsure = if was_closed { STORED } else { ARRIVED };
        let mut state = self.lock();
        state.is_connected = false;
        while let Some((when, one)) = state.sent.pop_back() {
            if now.duration_since(when) <= unsure {
                state.waiting.push_front(one);
            }
        }
        self.show(&state);
        drop(state);
        self.changed.notify_all();
    }
}

/// The events that an earlier process has left.
pub(super) fn left_in(file: &Path) -> Vec<String> {
    use std::io::Read as _;
    let mut text = String::new();
    let read =
        std::fs::File::open(file).and_then(|file| file.take(FILE_MAX).read_to_string(&mut text));
    match read {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => {
            let path = file.display();
            tracing::error!(%path, %error, "audit events of an earlier process cannot be read");
        }
    }
    let is_event = |line: &&str| serde_json::from_str::<Value>(line).is_ok();
    text.lines().filter(is_event).map(str::to_owned).collect()
}

fn write(file: &Path, lines: &[Arc<str>]) -> io::Result<()> {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    let next = file.with_extension("new");
    let mut options = std::fs::OpenOptions::new();
    let options = options.create(true).write(true).truncate(true).mode(0o600);
    let mut out = io::BufWriter::new(options.open(&next)?);
    for line in lines {
        writeln!(out, "{line}")?;
    }
    out.into_inner()
        .map_err(|error| error.into_error())?
        .sync_all()?;
    std::fs::rename(next, file)
}

fn remove(file: &Path) -> io::Result<()> {
    match std::fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
