//! Measures the CPU time of groups of processes. Processes that have exited contribute nothing.

use std::time::Duration;

use crate::process;

/// Name of this process in tables.
pub const GENERATOR_GROUP: &str = "generator";

/// Processes whose CPU time is reported together.
#[derive(Debug, Clone, Default)]
pub struct ProcessGroup {
    /// Name in tables.
    pub name: String,
    pub pids: Vec<u32>,
}

impl ProcessGroup {
    /// Creates a group, ignoring process ids of 0.
    pub fn new(name: &str, pids: impl IntoIterator<Item = u32>) -> Self {
        Self {
            name: name.to_owned(),
            pids: pids.into_iter().filter(|pid| *pid > 0).collect(),
        }
    }

    /// The process with this id and its children, such as nginx and its workers.
    pub fn with_children(name: &str, pid: u32) -> Self {
        let file = format!("/proc/{pid}/task/{pid}/children");
        let children = std::fs::read_to_string(file).unwrap_or_default();
        let children = children.split_whitespace().filter_map(|c| c.parse().ok());
        Self::new(name, std::iter::once(pid).chain(children))
    }

    /// Returns the total user and system time so far.
    pub fn cpu_time(&self) -> Duration {
        let usage = self.pids.iter().filter_map(|pid| process::read_usage(*pid));
        Duration::from_secs_f64(usage.map(|usage| usage.cpu_s).sum())
    }
}

/// Returns a group that contains only this process.
pub fn generator_group() -> ProcessGroup {
    ProcessGroup::new(GENERATOR_GROUP, [std::process::id()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_process_has_no_cpu_time() {
        assert_eq!(
            ProcessGroup::new("gone", [u32::MAX]).cpu_time(),
            Duration::ZERO
        );
    }
}
