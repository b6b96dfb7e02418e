//! Lets a request with side effects finish after its client has disconnected.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::response::Response;
use tokio::runtime::Handle;
use tracing::Instrument as _;

use super::in_flight::InFlightPermit;

/// Spawns its future as a task if it is dropped early, which happens when the client disconnects.
pub(super) struct RunToCompletion(Option<Pin<Box<dyn Future<Output = Response> + Send>>>);

impl RunToCompletion {
    pub(super) fn new(
        permit: InFlightPermit,
        future: impl Future<Output = Response> + Send + 'static,
    ) -> Self {
        Self(Some(Box::pin(async move {
            let _permit = permit;
            future.await
        })))
    }
}

impl Future for RunToCompletion {
    type Output = Response;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Response> {
        // The future is missing only if it panicked.
        let Some(mut future) = self.0.take() else {
            return Poll::Pending;
        };
        let polled = future.as_mut().poll(context);
        if polled.is_pending() {
            self.0 = Some(future);
        }
        polled
    }
}

impl Drop for RunToCompletion {
    fn drop(&mut self) {
        // Without a runtime the program is about to exit.
        if let (Some(future), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn(future.in_current_span());
        }
    }
}
