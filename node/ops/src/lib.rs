//! The operational parts of a node: health, metrics, logging, audit, startup and shutdown, and its
//! HTTP server and client.
//!
//! - [`outbound`]: sends requests to services
//! - [`server`]: accepts connections and limits their number, size and duration
//!
//! `metrics`, `degraded`, `logging` and `audit` may be called from every module, and call no other
//! module themselves.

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
