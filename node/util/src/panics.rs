//! Passes a panic from another thread or task to the task that is responsible for the work.
//!
//! The supervisor of a node sees only the panics of its own tasks.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinError;

/// Keeps a thread that panics at once from using a whole CPU.
const RESTART_PAUSE: Duration = Duration::from_millis(100);

/// Catches the panics of a component's threads, and repeats them in a task. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct PanicRelay(Arc<RelayInner>);

#[derive(Debug, Default)]
struct RelayInner {
    latest_message: Mutex<String>,
    caught: Notify,
}

impl PanicRelay {
    /// Runs `work`. Returns `None` if it panics.
    pub fn catch<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        match catch_unwind(AssertUnwindSafe(work)) {
            Ok(output) => Some(output),
            Err(payload) => {
                *self.lock() = message(&*payload).to_owned();
                self.0.caught.notify_one();
                None
            }
        }
    }

    /// Runs the main function of a thread, and runs it again after each panic.
    pub fn restart_on_panic<T>(&self, mut work: impl FnMut() -> T) -> T {
        loop {
            if let Some(output) = self.catch(&mut work) {
                return output;
            }
            std::thread::park_timeout(RESTART_PAUSE);
        }
    }

    /// Waits until a panic has been caught, and then panics with its message. Panics that were
    /// caught while no task waited are repeated as one.
    pub async fn forward(self) {
        self.0.caught.notified().await;

        let message = self.lock().clone();
        resume_unwind(Box::new(message));
    }

    fn lock(&self) -> MutexGuard<'_, String> {
        let message = self.0.latest_message.lock();
        message.unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the output of a task, or `None` if it was aborted. If the task panicked, so does the
/// caller.
pub fn propagate<T>(joined: Result<T, JoinError>) -> Option<T> {
    match joined.map_err(JoinError::try_into_panic) {
        Ok(output) => Some(output),
        Err(Ok(payload)) => resume_unwind(payload),
        Err(Err(_)) => None,
    }
}

/// Returns the message of a panic.
pub fn message(payload: &(dyn Any + Send)) -> &str {
    let literal = payload.downcast_ref::<&str>().copied();
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    literal.or(formatted).unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn thread_is_restarted_and_its_panic_reaches_the_task() {
        let relay = PanicRelay::default();
        let mut runs = 0;

        let output = relay.restart_on_panic(|| {
            runs += 1;
            assert!(runs > 1, "run {runs} fails");
            runs
        });

        let payload = tokio::spawn(relay.forward())
            .await
            .unwrap_err()
            .into_panic();
        assert_eq!((output, message(&*payload)), (2, "run 1 fails"));
    }
}
