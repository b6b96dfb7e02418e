//! Handles Ctrl-C, so that an interrupted run still writes its record and report.
//!
//! The first SIGINT or SIGTERM sets a flag that the run must check. The second exits immediately.

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::progress::print_status;
use crate::run::RunCompletion;

/// Exit code after a second interrupt.
const INTERRUPTED_EXIT_CODE: i32 = 130;

/// Whether a run has to end. Cheap to clone; clones share the flag.
#[derive(Debug, Clone, Default)]
pub struct StopSignal(watch::Sender<bool>);

impl StopSignal {
    /// Creates a flag that only [`StopSignal::set`] sets.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a flag that SIGINT and SIGTERM also set. Call this once, inside an async runtime.
    ///
    /// # Errors
    /// Fails if the signal handlers cannot be installed.
    pub fn on_signals() -> std::io::Result<Self> {
        let stop = Self::new();
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let flag = stop.clone();
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                }
                if flag.is_set() {
                    print_status("interrupted twice: stopped without writing anything");
                    std::process::exit(INTERRUPTED_EXIT_CODE);
                }
                print_status(
                    "interrupted: ending the run and reporting what was measured so far. Press Ctrl-C again to stop \
                     at once",
                );
                flag.set();
            }
        });
        Ok(stop)
    }

    /// Ends the run.
    pub fn set(&self) {
        self.0.send_replace(true);
    }

    /// Whether the run has to end.
    pub fn is_set(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until the run has to end.
    pub async fn wait(&self) {
        let mut changes = self.0.subscribe();
        // The sender lives as long as `self`.
        let _ = changes.wait_for(|set| *set).await;
    }

    /// Returns the completion status for the run record.
    pub fn completion(&self) -> RunCompletion {
        if self.is_set() {
            RunCompletion::Interrupted
        } else {
            RunCompletion::Complete
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn set_wakes_current_and_later_waiters() {
        let stop = StopSignal::new();
        assert_eq!(stop.completion(), RunCompletion::Complete);
        let other = stop.clone();
        let ((), ()) = tokio::join!(stop.wait(), async move { other.set() });
        stop.wait().await;
        assert_eq!(stop.completion(), RunCompletion::Interrupted);
    }
}
