//! The thread that writes the audit log to its output, and keeps the recent events in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::time::Duration;

use prometheus::IntCounter;
use serde_json::Value;

use super::WriterMessage;
use super::line::action_and_time;
use super::recent::{EventBuffer, RingBuffer};
use super::refusal::RecentRefusal;
use super::remote::UnsentEvents;
use super::sink::AuditSink;

pub(super) struct AuditWriter {
    pub(super) sink: AuditSink,
    pub(super) reopen: Arc<AtomicBool>,
    pub(super) dropped: IntCounter,
    /// The output failed, and no line is known to have arrived since.
    pub(super) failing: bool,
    /// A line was accepted since the last failure, but may still be in a buffer.
    pub(super) written: bool,
    pub(super) recent: EventBuffer,
    pub(super) refusals: RingBuffer<RecentRefusal>,
    pub(super) releases: RingBuffer<RecentRefusal>,
    /// Receives the undelivered events of the previous output when it ends.
    pub(super) handover: Option<Receiver<UnsentEvents>>,
}

/// How often a failed output is retried while no events arrive.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// After a write, the thread sleeps this long to batch further lines. Waking it for each event
/// would cost more than the event itself.
const BATCH_DELAY: Duration = Duration::from_millis(10);

/// How long a new output waits for the previous one to end.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);

impl AuditWriter {
    /// Waits briefly for the previous output to end, so that events stay in order.
    pub(super) fn await_handover(&mut self) {
        let received = self
            .handover
            .as_ref()
            .map(|handover| handover.recv_timeout(HANDOVER_TIMEOUT));
        self.write_handover(received);
    }

    fn write_handover(&mut self, received: Option<Result<UnsentEvents, RecvTimeoutError>>) {
        let lines = match received {
            None | Some(Err(RecvTimeoutError::Timeout)) => return,
            Some(Err(RecvTimeoutError::Disconnected)) => Vec::new(),
            Some(Ok(unsent)) => unsent.into_events(),
        };
        self.handover = None;
        for json in lines {
            let event: Value = serde_json::from_str(&json).unwrap_or_default();
            let (action, when) = action_and_time(&event);
            self.write(action, &json, when);
        }
    }

    /// Writes until the audit log is closed or reconfigured.
    pub(super) fn run(&mut self, queue: &Receiver<WriterMessage>) {
        let mut busy = false;
        loop {
            let message = match queue.try_recv() {
                Ok(message) => message,
                Err(TryRecvError::Empty) => {
                    let received = self
                        .handover
                        .as_ref()
                        .map(|handover| handover.recv_timeout(Duration::ZERO));
                    self.write_handover(received);
                    self.flush();
                    if std::mem::take(&mut busy) {
                        std::thread::park_timeout(BATCH_DELAY);
                        continue;
                    }
                    // Everything is written, so block unless a retry or a handover is pending.
                    let next = if self.failing || self.handover.is_some() {
                        queue.recv_timeout(RETRY_INTERVAL)
                    } else {
                        queue.recv().map_err(|_| RecvTimeoutError::Disconnected)
                    };
                    match next {
                        Ok(message) => message,
                        Err(RecvTimeoutError::Timeout) => continue,
                        Err(RecvTimeoutError::Disconnected) => return,
                    }
                }
                Err(TryRecvError::Disconnected) => return self.flush(),
            };
            if self.reopen.swap(false, Ordering::AcqRel)
                && let Err(error) = self.sink.reopen()
            {
                self.record_failure(&error);
            }
            match message {
                WriterMessage::Line {
                    action,
                    json,
                    when,
                    refusal,
                } => {
                    busy = true;
                    self.write(action.name(), &json, when);
                    self.recent.push(action, when, json);
                    match refusal {
                        Some(entry) if entry.details.decisions.is_empty() => {
                            self.refusals.push(*entry)
                        }
                        Some(entry) => self.releases.push(*entry),
                        None => {}
                    }
                }
                WriterMessage::Reopen => {}
                WriterMessage::Flush(done) => {
                    self.flush();
                    self.sink.persist_pending();
                    let _ = done.send(());
                }
            }
        }
    }

    pub(super) fn write(&mut self, action: &str, json: &str, when: jiff::Timestamp) {
        match self.sink.write(action, json, when) {
            Ok(()) => self.written = true,
            Err(error) => {
                self.dropped.inc();
                self.record_failure(&error);
            }
        }
    }

    pub(super) fn flush(&mut self) {
        match self.sink.flush() {
            // Only a successful flush proves recovery, because a buffered write does not detect a
            // full disk.
            Ok(()) if self.failing && self.written => {
                tracing::info!("audit events are written again");
                self.failing = false;
            }
            Ok(()) => {}
            Err(error) => self.record_failure(&error),
        }
    }

    /// Marks the output as failing, and logs the first error.
    fn record_failure(&mut self, error: &std::io::Error) {
        self.written = false;
        if !self.failing {
            // Log reference: listeners/audit | The disk is full, or the collector is unreachable | Free some space.
            // `castor_audit_dropped_total` counts the lost events
            tracing::error!(%error, "audit events are lost: the output fails");
            self.failing = true;
        }
    }
}
