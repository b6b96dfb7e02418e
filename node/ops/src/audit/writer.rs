//! The thread that writes the record to its output, and keeps the newest events in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::time::Duration;

use prometheus::IntCounter;
use serde_json::Value;

use super::Message;
use super::line::head;
use super::recent::{Recent, RecentEvent};
use super::refusal::RecentRefusal;
use super::remote::Unsent;
use super::sink::Sink;

pub(super) struct Writer {
    pub(super) sink: Sink,
    pub(super) reopen: Arc<AtomicBool>,
    pub(super) dropped: IntCounter,
    /// The output failed, and no line is known to have arrived since.
    pub(super) failing: bool,
    /// A line was accepted since the last failure, but may still be in a buffer.
    pub(super) written: bool,
    pub(super) recent: Recent<RecentEvent>,
    pub(super) refusals: Recent<RecentRefusal>,
    pub(super) releases: Recent<RecentRefusal>,
    /// Gets what an earlier output could not write, at its end.
    pub(super) before: Option<Receiver<Unsent>>,
}

/// How often a failed output is tried again when no event comes.
const TRY_AGAIN: Duration = Duration::from_millis(200);

/// After writing, the thread lets further lines gather for this long. It then need not be woken for
/// each event, which costs more than the event itself, and it writes many lines at once.
const GATHER: Duration = Duration::from_millis(10);

/// How long a new output waits for the end of the earlier one.
const HANDOVER: Duration = Duration::from_secs(5);

impl Writer {
    /// Waits a moment for the end of the earlier output, so that events stay in order.
    pub(super) fn take_over(&mut self) {
        let left = self
            .before
            .as_ref()
            .map(|before| before.recv_timeout(HANDOVER));
        self.continue_with(left);
    }

    fn continue_with(&mut self, left: Option<Result<Unsent, RecvTimeoutError>>) {
        let lines = match left {
            None | Some(Err(RecvTimeoutError::Timeout)) => return,
            Some(Err(RecvTimeoutError::Disconnected)) => Vec::new(),
            Some(Ok(unsent)) => unsent.take(),
        };
        self.before = None;
        for json in lines {
            let event: Value = serde_json::from_str(&json).unwrap_or_default();
            let (action, when) = head(&event);
            self.write(action, &json, when);
        }
    }

    /// Writes until the record is closed or gets another output. Returns the events that could not be written.
    pub(super) fn run(mut self, queue: &Receiver<Message>) -> Unsent {
        let mut busy = false;
        loop {
            let message = match queue.try_recv() {
                Ok(message) => message,
                Err(TryRecvError::Empty) => {
                    let left = self
                        .before
                        .as_ref()
                        .map(|before| before.recv_timeout(Duration::ZERO));
                    self.continue_with(left);
                    self.flush();
                    if std::mem::take(&mut busy) {
                        std::thread::park_timeout(GATHER);
                        continue;
                    }
                    // No line is left to be written, unless the output fails.
                    let next = if self.failing || self.before.is_some() {
                        queue.recv_timeout(TRY_AGAIN)
                    } else {
                        queue.recv().map_err(|_| RecvTimeoutError::Disconnected)
                    };
                    match next {
                        Ok(message) => message,
                        Err(RecvTimeoutError::Timeout) => continue,
                        Err(RecvTimeoutError::Disconnected) => return self.sink.finish(),
                    }
                }
                Err(TryRecvError::Disconnected) => {
                    self.flush();
                    return self.sink.finish();
                }
            };
            if self.reopen.swap(false, Ordering::AcqRel)
                && let Err(error) = self.sink.reopen()
            {
                self.failed(&error);
            }
            match message {
                Message::Line {
                    action,
                    json,
                    when,
                    refused,
                } => {
                    busy = true;
                    self.write(action.name(), &json, when);
                    self.recent.keep(RecentEvent { when, json });
                    match refused {
                        Some(one) if one.why.decisions.is_empty() => self.refusals.keep(*one),
                        Some(one) => self.releases.keep(*one),
                        None => {}
                    }
                }
                Message::Reopen => {}
                Message::Flush(done) => {
                    self.flush();
                    self.sink.settle();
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
                self.failed(&error);
            }
        }
    }

    pub(super) fn flush(&mut self) {
        match self.sink.flush() {
            // Only now has a line arrived: a full disk shows only when the buffer is written out.
            Ok(()) if self.failing && self.written => {
                tracing::info!("audit events are written again");
                self.failing = false;
            }
            Ok(()) => {}
            Err(error) => self.failed(&error),
        }
    }

    /// Logs once that the output fails.
    fn failed(&mut self, error: &std::io::Error) {
        self.written = false;
        if !self.failing {
            // Log reference: listeners/audit | The disk is full, or the collector is unreachable | Free some space.
            // `castor_audit_dropped_total` counts the lost events
            tracing::error!(%error, "audit events are lost: the output fails");
            self.failing = true;
        }
    }
}
