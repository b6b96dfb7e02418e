//! Closes connections whose client is too slow.
//!
//! hyper has a single timer for both the wait between requests and the request head, so it would
//! close a proxy's idle connections as early as incomplete heads. Here an idle connection may wait
//! for `idle`, a head must be complete within `head`, and a client that stops reading is
//! disconnected after `stall`. No read timer runs while a request is being handled, because the
//! server limits that time itself.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use castor_util::clock;

#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionTimeouts {
    pub(super) idle: Duration,
    pub(super) head: Duration,
    pub(super) stall: Duration,
}

/// State that the connection and its service share.
#[derive(Clone, Debug, Default)]
pub(super) struct ConnectionState(Arc<ConnectionFlags>);

/// Why a connection ended abnormally.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CloseReason {
    Starting,
    TlsHandshake,
    TlsTimeout,
    IdleTimeout,
    HeaderTimeout,
    WriteTimeout,
    Malformed,
    Incomplete,
    Io,
}

impl CloseReason {
    /// Returns the value of the metric's `reason` label.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::TlsHandshake => "tls_handshake",
            Self::TlsTimeout => "tls_timeout",
            Self::IdleTimeout => "idle_timeout",
            Self::HeaderTimeout => "header_timeout",
            Self::WriteTimeout => "write_timeout",
            Self::Malformed => "malformed",
            Self::Incomplete => "incomplete",
            Self::Io => "io",
        }
    }
}

#[derive(Debug, Default)]
struct ConnectionFlags {
    busy: AtomicBool,
    timed_out: OnceLock<CloseReason>,
}

impl ConnectionState {
    /// Marks the connection as busy with a request until the guard is dropped.
    pub(super) fn mark_busy(&self) -> BusyGuard {
        self.0.busy.store(true, Ordering::Relaxed);
        BusyGuard(self.clone())
    }

    /// Returns the limit that was exceeded, if any.
    pub(super) fn timed_out(&self) -> Option<CloseReason> {
        self.0.timed_out.get().copied()
    }

    fn is_busy(&self) -> bool {
        self.0.busy.load(Ordering::Relaxed)
    }

    fn timeout_error(&self, reason: CloseReason) -> io::Error {
        // Keeps the first reason, if there are several.
        let _ = self.0.timed_out.set(reason);
        io::ErrorKind::TimedOut.into()
    }
}

pub(super) struct BusyGuard(ConnectionState);

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.0.0.busy.store(false, Ordering::Relaxed);
    }
}

/// What the connection waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadPhase {
    Idle,
    Head,
    Busy,
}

/// A stream with deadlines.
pub(super) struct TimeoutStream<S> {
    inner: S,
    shared: ConnectionState,
    timeouts: ConnectionTimeouts,
    phase: ReadPhase,
    read_deadline: LazyDeadline,
    write_deadline: LazyDeadline,
}

impl<S> TimeoutStream<S> {
    pub(super) fn new(inner: S, timeouts: ConnectionTimeouts, shared: ConnectionState) -> Self {
        let mut read_deadline = LazyDeadline::default();
        // A new connection has to send a request at once.
        read_deadline.set(timeouts.head);
        Self {
            inner,
            shared,
            timeouts,
            phase: ReadPhase::Head,
            read_deadline,
            write_deadline: LazyDeadline::default(),
        }
    }

    /// Updates the phase if the service has started or finished a request.
    fn update_phase(&mut self) {
        match (self.phase, self.shared.is_busy()) {
            (ReadPhase::Idle | ReadPhase::Head, true) => {
                self.phase = ReadPhase::Busy;
                self.read_deadline.clear();
            }
            (ReadPhase::Busy, false) => {
                self.phase = ReadPhase::Idle;
                self.read_deadline.set(self.timeouts.idle);
            }
            (ReadPhase::Busy, true) | (ReadPhase::Idle | ReadPhase::Head, false) => {}
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TimeoutStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        this.update_phase();
        let polled = Pin::new(&mut this.inner).poll_read(cx, buf);
        // Most heads arrive in one piece, so the clock is read only if one does not.
        if polled.is_pending() && this.phase == ReadPhase::Head && !this.read_deadline.is_set() {
            this.read_deadline.set(this.timeouts.head);
        }
        match polled {
            Poll::Ready(result) => {
                if this.phase == ReadPhase::Idle {
                    this.phase = ReadPhase::Head;
                    this.read_deadline.clear();
                }
                Poll::Ready(result)
            }
            Poll::Pending if this.read_deadline.poll_expired(cx) => {
                let reason = match this.phase {
                    ReadPhase::Idle => CloseReason::IdleTimeout,
                    ReadPhase::Head | ReadPhase::Busy => CloseReason::HeaderTimeout,
                };
                Poll::Ready(Err(this.shared.timeout_error(reason)))
            }
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<S: AsyncWrite + Unpin> TimeoutStream<S> {
    fn poll_write_with<T>(
        &mut self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.update_phase();
        if self.phase == ReadPhase::Idle {
            // hyper does not read again after a response, because its waker is still registered
            // with the socket. The timer therefore has to start here. When it fires, hyper reads
            // and gets the error.
            self.read_deadline.poll_expired(cx);
        }
        match write(Pin::new(&mut self.inner), cx) {
            Poll::Ready(result) => {
                self.write_deadline.clear();
                Poll::Ready(result)
            }
            Poll::Pending => {
                if !self.write_deadline.is_set() {
                    self.write_deadline.set(self.timeouts.stall);
                }
                if self.write_deadline.poll_expired(cx) {
                    return Poll::Ready(Err(self.shared.timeout_error(CloseReason::WriteTimeout)));
                }
                Poll::Pending
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TimeoutStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_with(cx, |inner, cx| inner.poll_write(cx, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_write_with(cx, |inner, cx| inner.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_write_with(cx, |inner, cx| inner.poll_shutdown(cx))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_with(cx, |inner, cx| inner.poll_write_vectored(cx, parts))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}

/// A deadline that is cheap to move. The timer is set only while a task waits for it. If it fires before the deadline,
/// it is set again.
#[derive(Default)]
struct LazyDeadline {
    deadline: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl LazyDeadline {
    fn set(&mut self, after: Duration) {
        self.deadline = Some(clock::timer_now() + after);
    }

    fn clear(&mut self) {
        self.deadline = None;
    }

    fn is_set(&self) -> bool {
        self.deadline.is_some()
    }

    /// Returns whether the deadline has passed. If not, the task is woken when it does.
    fn poll_expired(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(deadline) = self.deadline else {
            return false;
        };
        let timer = self
            .timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        if timer.deadline() > deadline {
            timer.as_mut().reset(deadline);
        }
        while timer.as_mut().poll(cx).is_ready() {
            if timer.deadline() >= deadline {
                return true;
            }
            timer.as_mut().reset(deadline);
        }
        false
    }
}
