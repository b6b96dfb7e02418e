//! Records every request of a run with its target, times and outcome, as one JSON object per line.
//!
//! A call without a response is recorded as `unknown`, not as a failure. An end marker reveals
//! truncated files. Tickets and sessions appear under pseudonyms, so a history contains no
//! credentials. [`crate::check`] verifies histories.

pub mod line;
mod pseudonyms;
pub mod recorder;

pub use line::{CallOp, CallOutcome, FaultPhase, HistoryHeader, HistoryLine, RecordedCall};
pub use recorder::{HistoryHandle, HistoryRecorder, PROXY_ENDPOINT, PendingCall, RecorderStats};
