//! Queues audit events for a collector, and sends them over TCP or TLS from a separate thread.
//!
//! The caller never blocks, and events arrive in order. They wait in memory while the collector is
//! down, and in a spool file while the node is stopped. TCP does not reveal what the collector has
//! read, so after a broken connection the latest events are sent again with their original
//! `sequenceId` (RFC 5424).

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use prometheus::IntGauge;
use serde_json::Value;

use super::connection::{ACK_TIMEOUT, Collector, CollectorConnection};
use castor_util::clock::monotonic;
use castor_util::panics::PanicRelay;

/// After an orderly close, events older than this are considered stored: a process that exits with
/// unread data resets the connection instead.
const RESEND_WINDOW_AFTER_CLOSE: Duration = Duration::from_secs(5);
/// After any other failure, events older than this are known to have arrived.
const RESEND_WINDOW: Duration = ACK_TIMEOUT.saturating_mul(2);
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// How often an idle connection is checked while its last events may still be lost.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(1);
const MAX_BATCH_BYTES: usize = 64 << 10;
/// Larger than the spool file of a full queue.
const MAX_SPOOL_BYTES: u64 = 1 << 30;
const MAX_SEQUENCE_ID: u32 = i32::MAX as u32;

#[derive(Clone)]
struct SequencedEvent {
    sequence: u32,
    json: Arc<str>,
}

#[derive(Default)]
struct QueueState {
    pending: VecDeque<SequencedEvent>,
    /// Recently sent events, which may have to be sent again.
    sent: VecDeque<(Instant, SequencedEvent)>,
    last_sequence: u32,
    is_connected: bool,
    /// When to stop even if events are still pending.
    stop_deadline: Option<Instant>,
    has_stopped: bool,
}

struct SendQueue {
    state: Mutex<QueueState>,
    changed: Condvar,
    capacity: usize,
    gauge: IntGauge,
    /// Holds the events of an earlier process until they are sent.
    spool: Option<PathBuf>,
}

/// The events that an output had not delivered when it ended.
#[derive(Default)]
pub(super) struct UnsentEvents {
    pub(super) events: Vec<String>,
    /// The spool file that may also hold them. If the node is stopping, the next process reads it.
    pub(super) spool: Option<PathBuf>,
}

impl UnsentEvents {
    /// Returns the events for the next output. Removes the spool file, so that the next process
    /// does not send them again.
    pub(super) fn into_events(self) -> Vec<String> {
        let _ = self.spool.as_deref().map(remove_spool);
        self.events
    }
}

/// The output to one collector.
pub(super) struct RemoteSink(Arc<SendQueue>);

impl RemoteSink {
    /// Starts the sender thread, which first sends the `spooled` events of an earlier process.
    /// Events that are pending at shutdown go to the spool file.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub(super) fn start(
        collector: Collector,
        capacity: usize,
        gauge: IntGauge,
        spool: Option<PathBuf>,
        spooled: &[String],
        panics: PanicRelay,
    ) -> io::Result<Self> {
        let queue = Arc::new(SendQueue {
            state: Mutex::default(),
            changed: Condvar::new(),
            capacity,
            gauge,
            spool,
        });
        let remote = Self(Arc::clone(&queue));
        for json in spooled {
            queue.enqueue(&mut queue.lock(), json);
        }
        std::thread::Builder::new()
            .name("audit-send".to_owned())
            .spawn(move || panics.restart_on_panic(|| queue.run(&collector)))?;
        Ok(remote)
    }

    /// Queues an event. Never blocks.
    ///
    /// # Errors
    /// Fails if the queue is full.
    pub(super) fn push(&self, json: &str) -> io::Result<()> {
        let mut state = self.0.lock();
        if state.pending.len() >= self.0.capacity {
            return Err(io::Error::other("audit.queue is full"));
        }
        self.0.enqueue(&mut state, json);
        drop(state);
        self.0.changed.notify_all();
        Ok(())
    }

    /// Waits up to `timeout` for the queue to drain, and spools the rest for the next process.
    pub(super) fn flush_or_spool(&self, timeout: Duration) {
        let deadline = monotonic() + timeout;
        let mut state = self.0.lock();
        while state.is_connected && !state.pending.is_empty() {
            let remaining = deadline.saturating_duration_since(monotonic());
            if remaining.is_zero() {
                break;
            }
            state = self.0.wait(state, remaining);
        }
        let lines: Vec<Arc<str>> = state
            .pending
            .iter()
            .map(|event| event.json.clone())
            .collect();
        drop(state);
        let Some(file) = &self.0.spool else { return };
        let saved = if lines.is_empty() {
            remove_spool(file)
        } else {
            write_spool(file, &lines)
        };
        if let Err(error) = saved {
            let path = file.display();
            tracing::error!(%path, %error, "queued audit events cannot be saved for the restart");
        }
    }

    /// Stops the sender within `timeout`, and returns the undelivered events.
    pub(super) fn finish(&self, timeout: Duration) -> UnsentEvents {
        let deadline = monotonic() + timeout;
        let mut state = self.0.lock();
        state.stop_deadline = Some(deadline);
        self.0.changed.notify_all();
        while !state.has_stopped {
            let remaining = deadline.saturating_duration_since(monotonic());
            if remaining.is_zero() {
                break;
            }
            state = self.0.wait(state, remaining);
        }
        let remaining = state.pending.drain(..);
        let events = remaining.map(|event| event.json.to_string()).collect();
        self.0.update_gauge(&state);
        let spool = self.0.spool.clone();
        UnsentEvents { events, spool }
    }
}

impl Drop for RemoteSink {
    fn drop(&mut self) {
        self.0.lock().stop_deadline = Some(monotonic());
        self.0.changed.notify_all();
    }
}

impl SendQueue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        // No update can panic halfway, so the state is consistent even if the lock is poisoned.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(
        &self,
        state: MutexGuard<'a, QueueState>,
        timeout: Duration,
    ) -> MutexGuard<'a, QueueState> {
        let waited = self.changed.wait_timeout(state, timeout);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }

    fn enqueue(&self, state: &mut QueueState, json: &str) {
        state.last_sequence = state.last_sequence % MAX_SEQUENCE_ID + 1;
        let (sequence, json) = (state.last_sequence, Arc::from(json));
        state.pending.push_back(SequencedEvent { sequence, json });
        self.update_gauge(state);
    }

    fn update_gauge(&self, state: &QueueState) {
        let pending = i64::try_from(state.pending.len()).unwrap_or(i64::MAX);
        self.gauge.set(pending);
    }

    fn run(&self, collector: &Collector) {
        // A previous run that panicked has lost its connection.
        self.requeue_unconfirmed(false);

        let mut connection: Option<CollectorConnection> = None;
        let mut is_down = false;
        while let Some(batch) = self.next_batch() {
            let Some(stream) = &mut connection else {
                match collector.connect() {
                    Ok(stream) => {
                        if std::mem::take(&mut is_down) {
                            tracing::info!(collector = %collector, "audit events are sent again");
                        }
                        self.lock().is_connected = true;
                        connection = Some(stream);
                    }
                    Err(error) => {
                        if !std::mem::replace(&mut is_down, true) {
                            tracing::error!(collector = %collector, %error, "audit events wait for their collector");
                        }
                        self.wait_to_reconnect();
                    }
                }
                continue;
            };
            let frames: Vec<u8> = (batch.iter())
                .flat_map(|event| collector.frame(event.sequence, &event.json))
                .collect();
            match stream.check_alive().and_then(|()| stream.write(&frames)) {
                Ok(()) => self.mark_sent(batch.len()),
                Err(error) => {
                    tracing::warn!(collector = %collector, %error, "the connection for audit events broke");
                    connection = None;
                    self.requeue_unconfirmed(error.kind() == io::ErrorKind::UnexpectedEof);
                }
            }
        }
        self.lock().has_stopped = true;
        self.changed.notify_all();
    }

    /// Waits for events. Returns an empty batch when a liveness check is due, and `None` when the
    /// sender should stop.
    fn next_batch(&self) -> Option<Vec<SequencedEvent>> {
        let mut state = self.lock();
        loop {
            let now = monotonic();
            let should_stop = |deadline: Instant| {
                now >= deadline || state.pending.is_empty() || !state.is_connected
            };
            if state.stop_deadline.is_some_and(should_stop) {
                return None;
            }
            if !state.pending.is_empty() {
                let mut bytes = 0;
                let batch = state.pending.iter().take_while(|event| {
                    let is_first = bytes == 0;
                    bytes += event.json.len();
                    is_first || bytes <= MAX_BATCH_BYTES
                });
                return Some(batch.cloned().collect());
            }
            let is_old = |(sent_at, _): &(Instant, SequencedEvent)| {
                now.duration_since(*sent_at) > RESEND_WINDOW
            };
            while state.sent.front().is_some_and(is_old) {
                state.sent.pop_front();
            }
            if state.sent.is_empty() {
                let woken = self.changed.wait(state);
                state = woken.unwrap_or_else(PoisonError::into_inner);
                continue;
            }
            state = self.wait(state, LIVENESS_INTERVAL);
            if state.pending.is_empty() && state.stop_deadline.is_none() {
                return Some(Vec::new());
            }
        }
    }

    /// Sleeps before the next connection attempt, unless the sender should stop.
    fn wait_to_reconnect(&self) {
        let deadline = monotonic() + RECONNECT_DELAY;
        let mut state = self.lock();
        loop {
            let remaining = deadline.saturating_duration_since(monotonic());
            if remaining.is_zero() || state.stop_deadline.is_some() {
                return;
            }
            state = self.wait(state, remaining);
        }
    }

    fn mark_sent(&self, count: usize) {
        let now = monotonic();
        let mut state = self.lock();
        let count = count.min(state.pending.len());
        let delivered: Vec<SequencedEvent> = state.pending.drain(..count).collect();
        state
            .sent
            .extend(delivered.into_iter().map(|event| (now, event)));
        let surplus = state.sent.len().saturating_sub(self.capacity);
        state.sent.drain(..surplus);
        self.update_gauge(&state);
        let is_done = state.pending.is_empty() && count > 0;
        drop(state);
        self.changed.notify_all();
        if let Some(file) = self
            .spool
            .as_deref()
            .filter(|file| is_done && file.exists())
        {
            // If the removal fails, some events are merely sent twice.
            let _ = remove_spool(file);
        }
    }

    /// Moves the events that may have been lost back to the front of the queue.
    fn requeue_unconfirmed(&self, was_closed: bool) {
        let now = monotonic();
        let window = if was_closed {
            RESEND_WINDOW_AFTER_CLOSE
        } else {
            RESEND_WINDOW
        };
        let mut state = self.lock();
        state.is_connected = false;
        while let Some((sent_at, event)) = state.sent.pop_back() {
            if now.duration_since(sent_at) <= window {
                state.pending.push_front(event);
            }
        }
        self.update_gauge(&state);
        drop(state);
        self.changed.notify_all();
    }
}

/// Reads the events that a previous process has spooled.
pub(super) fn read_spool(file: &Path) -> Vec<String> {
    use std::io::Read as _;
    let mut text = String::new();
    let result = std::fs::File::open(file)
        .and_then(|file| file.take(MAX_SPOOL_BYTES).read_to_string(&mut text));
    match result {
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

fn write_spool(file: &Path, lines: &[Arc<str>]) -> io::Result<()> {
    let text: String = lines.iter().flat_map(|line| [line, "\n"]).collect();
    castor_util::files::replace(file, text.as_bytes(), castor_util::files::PRIVATE)
}

fn remove_spool(file: &Path) -> io::Result<()> {
    match std::fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
