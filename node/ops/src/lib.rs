//! The operational parts of a node: health, metrics, logging, capacity, background tasks, startup
//! and shutdown.

pub mod capacity;
pub mod degraded;
pub mod drain;
pub mod health;
pub mod journal;
pub mod levels;
pub mod lifecycle;
mod log_fields;
pub mod log_queue;
mod log_targets;
pub mod logging;
pub mod metrics;
pub mod reload;
pub mod replica;
pub mod session_journal;
pub mod tasks;
#[doc(hidden)]
pub mod testing;
pub mod voters;
