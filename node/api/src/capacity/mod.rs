//! Whether a cluster has the right size: what the nodes have measured, and what `castor capacity` makes of it.
//!
//! [`judge()`] is a pure function from a [`ClusterUsage`] to an [`CapacityAdvice`]; [`phrases`] says the advice in sentences.

mod advice;
mod analysis;
mod history;
mod load;
pub mod phrases;
mod topology;
mod trend;

pub use advice::{
    CapacityAdvice, CapacityForecast, CapacityMetric, FailureImpact, HistoryStatus, MetricPeak,
    NodePeaks, SizingVerdict,
};
pub use analysis::evaluate;
pub use history::{
    ClusterUsage, HOUR_MS, HourlyPeaks, LoadHistory, MAX_HISTORY_HOURS, MachineLimits, NodeUsage,
    ResourceLimit,
};

#[cfg(test)]
mod tests;
