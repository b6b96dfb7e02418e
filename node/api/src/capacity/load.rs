//! The load of the whole cluster, hour by hour, from the peaks of its nodes.
//!
//! The busiest minutes of the nodes differ, so a sum of their peaks is an upper bound. Only peaks of the same hour are added.
//! A restart inflates that sum, because the others carry more meanwhile. [`HourlyPeaks::cluster_rates`] is a second upper bound, which
//! an uneven load inflates instead. The lower one counts.

use std::collections::BTreeMap;

use super::{HourlyPeaks, NodeUsage};

/// Busy processors.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CpuUsage {
    pub(super) total: f64,
    pub(super) passwords: f64,
    pub(super) requests: f64,
}

/// The peaks of the cluster in some time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClusterLoad {
    pub(super) logins: f64,
    pub(super) tickets: f64,
    pub(super) sessions: f64,
    pub(super) cpu: CpuUsage,
    /// Of the largest node.
    pub(super) memory: f64,
    pub(super) ticket_memory: f64,
}

/// The load of each hour that some node has measured, by how many hours ago it was.
pub(super) fn hourly_load(nodes: &[NodeUsage], now: u32) -> BTreeMap<u32, ClusterLoad> {
    let mut hours: BTreeMap<u32, Vec<&HourlyPeaks>> = BTreeMap::new();
    for hour in nodes.iter().flat_map(|node| node.recent_hours(now)) {
        hours.entry(now - hour.hour).or_default().push(hour);
    }
    let hours = hours.into_iter();
    hours
        .map(|(age, peaks)| (age, ClusterLoad::from_node_peaks(&peaks)))
        .collect()
}

impl ClusterLoad {
    fn from_node_peaks(peaks: &[&HourlyPeaks]) -> Self {
        let max = |field: fn(&HourlyPeaks) -> u32| {
            peaks
                .iter()
                .map(|hour| field(hour))
                .max()
                .unwrap_or_default()
        };
        // A node that served then may be dead, replaced or removed by now. It counts like the mean of the others.
        let scale = (f64::from(max(|hour| hour.nodes)) / peaks.len() as f64).max(1.0);
        let sum = |field: &dyn Fn(&HourlyPeaks) -> u32| {
            peaks.iter().map(|hour| f64::from(field(hour))).sum::<f64>() * scale
        };
        let [logins, tickets, cpu, passwords] = std::array::from_fn(|index| {
            let bound = peaks.iter().map(|hour| hour.cluster_rates[index]).max();
            sum(&|hour| hour.rates()[index]).min(bound.unwrap_or_default().into())
        });
        let requests = sum(&|hour| hour.cpu.saturating_sub(hour.password_cpu));
        let inflation = sum(&|hour| hour.cpu).max(1.0) / cpu.max(1.0);
        Self {
            logins,
            tickets,
            // Every node holds all sessions.
            sessions: max(|hour| hour.sessions).into(),
            memory: max(|hour| hour.memory).into(),
            ticket_memory: max(|hour| hour.ticket_memory).into(),
            cpu: CpuUsage {
                total: cpu / 1000.0,
                passwords: passwords / 1000.0,
                requests: requests / inflation / 1000.0,
            },
        }
    }

    /// The greatest value of each figure.
    pub(super) fn peak<'a>(loads: impl IntoIterator<Item = &'a Self>) -> Self {
        loads.into_iter().fold(Self::default(), |max, load| Self {
            logins: max.logins.max(load.logins),
            tickets: max.tickets.max(load.tickets),
            sessions: max.sessions.max(load.sessions),
            memory: max.memory.max(load.memory),
            ticket_memory: max.ticket_memory.max(load.ticket_memory),
            cpu: CpuUsage {
                total: max.cpu.total.max(load.cpu.total),
                passwords: max.cpu.passwords.max(load.cpu.passwords),
                requests: max.cpu.requests.max(load.cpu.requests),
            },
        })
    }
}

impl CpuUsage {
    pub(super) fn scale(self, factor: f64) -> Self {
        Self {
            total: self.total * factor,
            passwords: self.passwords * factor,
            requests: self.requests * factor,
        }
    }

    /// The same load in a cluster of `nodes` and one more. Nodes share the passwords, but each handles every session: all
    /// else grows with the root of their number, as `make bench-growth` measures.
    pub(super) fn with_extra_node(self, nodes: usize) -> Self {
        let overhead = self.requests * ((1.0 + 1.0 / nodes.max(1) as f64).sqrt() - 1.0);
        Self {
            total: self.total + overhead,
            requests: self.requests + overhead,
            ..self
        }
    }
}
