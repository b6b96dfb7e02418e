//! Runs work that blocks, such as disk I/O or parsing a large file.
//!
//! A server gives such work to other threads. A deterministic simulation cannot, because the
//! operating system would decide when the work ends.

use std::cell::Cell;
use std::time::Duration;

use tokio::task::JoinHandle;

thread_local! {
    static SIMULATED_DELAY: Cell<Option<fn() -> Duration>> = const { Cell::new(None) };
}

/// Keeps the blocking work of this thread on this thread. Each piece of work runs when the time
/// that `delay` returns has passed.
pub fn simulate(delay: fn() -> Duration) {
    SIMULATED_DELAY.set(Some(delay));
}

/// Returns whether this thread runs a simulation. A component with threads of its own must then do
/// without them.
pub fn is_simulated() -> bool {
    SIMULATED_DELAY.get().is_some()
}

/// Runs blocking work and returns its result. If the work panics, so does the caller.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match crate::panics::propagate(spawn(work).await) {
        Some(output) => output,
        // The runtime is shutting down, and is about to drop the caller.
        None => std::future::pending().await,
    }
}

/// Starts blocking work. It runs to its end even if the handle is dropped.
pub fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    // Boxing the closure instantiates Tokio's task once for each result type, not for each caller.
    spawn_boxed(Box::new(work))
}

fn spawn_boxed<T: Send + 'static>(work: Box<dyn FnOnce() -> T + Send>) -> JoinHandle<T> {
    let Some(delay) = SIMULATED_DELAY.get() else {
        return tokio::task::spawn_blocking(work);
    };

    let delay = delay();
    tokio::spawn(async move {
        tokio::time::sleep(delay).await;
        work()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::timer_now;

    #[tokio::test]
    async fn panic_of_the_work_reaches_the_caller() {
        let caller = tokio::spawn(run::<()>(|| panic!("the work fails")));

        assert!(caller.await.unwrap_err().is_panic());
    }

    #[tokio::test(start_paused = true)]
    async fn simulated_work_stays_on_the_thread_and_takes_simulated_time() {
        let current_thread = || std::thread::current().id();
        assert_ne!(spawn(current_thread).await.unwrap(), current_thread());

        simulate(|| Duration::from_secs(7));
        let started = timer_now();
        assert_eq!(spawn(current_thread).await.unwrap(), current_thread());
        assert_eq!(started.elapsed().as_secs(), 7);
    }
}
