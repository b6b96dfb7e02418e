//! What operators see of a node and steer: health, metrics, logs, audit, start and stop; and how it accepts connections
//! and calls others.
//!
//! - [`outbound`]: requests to applications
//! - [`server`]: accepts connections and limits their number, size and time
//!
//! `metrics`, `degraded`, `logging` and `audit` may be called from every module and call none
//! themselves.

pub mod audit;
pub mod capacity;
pub mod degraded;
pub mod drain;
pub mod health;
pub mod journal;
pub mod levels;
pub mod lifecycle;
mod log_fields;
pub mod log_queue;
pub mod logging;
pub mod metrics;
pub mod outbound;
pub mod reload;
pub mod replica;
pub mod server;
#[doc(hidden)]
pub mod testing;
pub mod voters;
