//! Whether a cluster has the right size: what the nodes have measured, and what `castor capacity` makes of it.
//!
//! [`judge()`] is a pure function from a [`Cluster`] to an [`Advice`]; [`words`] says the advice in sentences.

mod advice;
mod history;
mod judge;
mod load;
mod losses;
mod trend;
pub mod words;

pub use advice::{Advice, Figure, Forecast, Loss, NodePeaks, Peak, Source, Verdict};
pub use history::{Cluster, HOUR_MS, HOURS_MAX, History, Hour, Limit, Machine, Node};
pub use judge::judge;

#[cfg(test)]
mod tests;
