//! Confines a panic to the component in which it happened.
//!
//! A component that is a single future runs under [`catch_panic`], and its caller restarts it. The
//! network's tasks share QUIC's locks. After a panic under one of them, every task that takes the
//! lock panics too, some while unwinding, which aborts the process. These tasks therefore share a
//! [`PanicFuse`]: the first panic halts all of them, and the whole network is restarted.

use std::any::Any;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::clock;

const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// A component that ran for this long is not in a crash loop.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(60);

/// A caught panic.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum PanicError {
    #[error("panic: {0}")]
    Message(String),
    /// The payload is not a string.
    #[error("panic: without a word")]
    Opaque,
}

impl PanicError {
    fn from_payload(payload: &(dyn Any + Send)) -> Self {
        let text = payload.downcast_ref::<&str>().copied();
        let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
        text.map_or(Self::Opaque, |text| Self::Message(text.to_owned()))
    }
}

/// Runs a future to completion.
///
/// # Errors
/// The future panicked.
pub(super) async fn catch_panic<T>(future: impl Future<Output = T>) -> Result<T, PanicError> {
    let mut future = pin!(future);
    poll_fn(|cx| poll_catching(future.as_mut(), cx)).await
}

fn poll_catching<F: Future>(
    future: Pin<&mut F>,
    cx: &mut Context<'_>,
) -> Poll<Result<F::Output, PanicError>> {
    match catch_unwind(AssertUnwindSafe(|| future.poll(cx))) {
        Ok(poll) => poll.map(Ok),
        Err(panic) => Poll::Ready(Err(PanicError::from_payload(&*panic))),
    }
}

/// Blown by the first panic among the futures that it guards; from then on none of them runs any
/// more.
#[derive(Clone, Debug, Default)]
pub(super) struct PanicFuse(watch::Sender<Option<String>>);

impl PanicFuse {
    /// Wraps a future so that it stays pending forever once the fuse is blown.
    pub(super) fn guard<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        let fuse = self.0.clone();
        async move {
            let mut future = pin!(future);
            poll_fn(|cx| {
                if fuse.borrow().is_some() {
                    return Poll::Pending;
                }
                match poll_catching(future.as_mut(), cx) {
                    Poll::Ready(Ok(output)) => Poll::Ready(output),
                    Poll::Ready(Err(panic)) => {
                        fuse.send_replace(Some(panic.to_string()));
                        Poll::Pending
                    }
                    Poll::Pending => Poll::Pending,
                }
            })
            .await
        }
    }

    /// Spawns a guarded task.
    pub(super) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.guard(future));
    }

    /// Blows the fuse without a panic.
    pub(super) fn blow(&self, reason: String) {
        self.0.send_replace(Some(reason));
    }

    /// Returns when the fuse is blown, with the message of the panic.
    pub(super) async fn blown(&self) -> String {
        let mut blown = self.0.subscribe();
        let message = blown.wait_for(Option::is_some).await;
        // `self` holds the sender, so this never fails.
        message
            .ok()
            .and_then(|message| message.clone())
            .unwrap_or_default()
    }
}

/// Exponential backoff between the restarts of a failing component.
#[derive(Debug, Default)]
pub(super) struct RestartBackoff(Duration);

impl RestartBackoff {
    /// Returns the delay after a run that began at `started_at`.
    pub(super) fn next_delay(&mut self, started_at: Instant) -> Duration {
        let is_crash_loop = clock::instant().duration_since(started_at) < BACKOFF_RESET_AFTER;
        self.0 = if is_crash_loop {
            self.0 * 2
        } else {
            MIN_BACKOFF
        };
        self.0 = self.0.clamp(MIN_BACKOFF, MAX_BACKOFF);
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_is_reported_and_halts_guarded_tasks() {
        assert_eq!(catch_panic(async { 7 }).await, Ok(7));
        let panicked = catch_panic(async { panic!("of {}", "glass") }).await;
        assert_eq!(
            panicked,
            Err::<(), _>(PanicError::Message("of glass".to_owned()))
        );

        let fuse = PanicFuse::default();
        assert_eq!(fuse.guard(async { 7 }).await, 7);
        let (tx, rx) = tokio::sync::oneshot::channel();
        let mut other = tokio::spawn(fuse.guard(async move { rx.await.unwrap() }));
        fuse.spawn(async { panic!("first") });
        assert_eq!(fuse.blown().await, "panic: first");
        tx.send(7).unwrap();
        let soon = tokio::time::timeout(Duration::from_millis(20), &mut other);
        assert!(soon.await.is_err(), "the task kept running after the panic");
        other.abort();
    }

    #[tokio::test(start_paused = true)]
    async fn backoff_grows_and_resets_after_long_run() {
        let mut backoff = RestartBackoff::default();
        let started_at = clock::instant();
        let delays: Vec<u128> = (0..10)
            .map(|_| backoff.next_delay(started_at).as_millis())
            .collect();
        assert_eq!(delays[..4], [100, 200, 400, 800]);
        assert_eq!(delays[9], 30_000);
        tokio::time::advance(BACKOFF_RESET_AFTER).await;
        assert_eq!(backoff.next_delay(started_at), MIN_BACKOFF);
    }
}
