//! The history of a run: every request with its target, time and answer, as one JSON object per
//! line.
//!
//! The modules: [`mod@line`] (one line, read and written), [`recorder`] (a queue and a file),
//! [`pseudonyms`] (the names of tickets in a file that may be kept).
//!
//! Promises: a call without an answer is `unknown`, never a failure; an incomplete history can be
//! recognised; its contents are not enough to use a ticket or a session. Does not: judge
//! ([`crate::check`]).

pub mod line;
mod pseudonyms;
pub mod recorder;

pub use line::{CallOp, CallOutcome, FaultPhase, HistoryHeader, HistoryLine, RecordedCall};
pub use recorder::{HistoryHandle, HistoryRecorder, PROXY_ENDPOINT, PendingCall, RecorderStats};
