//! Computes the CPU utilization of a cluster, both intact and after the failure of a node, a zone
//! or a machine.
//!
//! The load balancer gives each node the same load, so the weakest node sets the limit.

use std::collections::{BTreeMap, BTreeSet};

use super::load::CpuUsage;
use super::{FailureImpact, HistoryStatus, MachineLimits, NodeUsage, ResourceLimit};

/// The period over which each zone's share of the load is measured.
const RECENT_HOURS: u32 = 7 * 24;

/// A node that exists, or one that might be added.
#[derive(Clone, Copy, Debug)]
pub(super) struct TopologyNode<'a> {
    pub(super) name: &'a str,
    pub(super) zone: Option<&'a str>,
    /// If this is unknown, the node is assumed to equal the weakest of the others.
    pub(super) machine: Option<&'a MachineLimits>,
}

/// The nodes of an actual or hypothetical cluster.
#[derive(Clone, Debug)]
pub(super) struct ClusterTopology<'a> {
    pub(super) members: Vec<TopologyNode<'a>>,
    pub(super) apply_thread_limits: bool,
    /// The fraction of the load that each zone receives.
    zone_shares: BTreeMap<&'a str, f64>,
}

impl<'a> ClusterTopology<'a> {
    pub(super) fn new(nodes: &'a [NodeUsage], now: u32) -> Self {
        let machine = |node: &'a NodeUsage| Some(&node.history.as_ref().ok()?.machine);
        let machines: Vec<&MachineLimits> = nodes.iter().filter_map(machine).collect();
        // If all responding nodes share a machine, as in a demo, assume that the others do too.
        let shared_machine = machines.get(1).copied();
        let shared_machine = shared_machine
            .filter(|shared_machine| machines.iter().all(|other| other.id == shared_machine.id));
        // An unresponsive node may be dead, so assume that it carries no load.
        let live_nodes = nodes.iter();
        let live_nodes =
            live_nodes.filter(|node| !matches!(node.history, Err(HistoryStatus::NoAnswer)));
        let members = live_nodes.map(|node| TopologyNode {
            name: &node.name,
            zone: node.zone.as_deref(),
            machine: machine(node).or(shared_machine),
        });
        Self {
            members: members.collect(),
            apply_thread_limits: true,
            zone_shares: zone_shares(nodes, now),
        }
    }

    pub(super) fn without(&self, is_removed: impl Fn(&TopologyNode<'_>) -> bool) -> Self {
        let mut remaining = self.clone();
        remaining.members.retain(|member| !is_removed(member));
        remaining
    }

    pub(super) fn zones(&self) -> BTreeSet<&'a str> {
        self.members
            .iter()
            .filter_map(|member| member.zone)
            .collect()
    }

    pub(super) fn is_one_machine(&self) -> bool {
        let node_count = self.members.len();
        node_count > 1
            && self
                .machines()
                .values()
                .any(|names| names.len() == node_count)
    }

    pub(super) fn cpus_per_node(&self, machine: &MachineLimits) -> Option<f64> {
        Some(self.effective_limit(machine, |machine| &machine.processors)? / 1000.0)
    }

    /// Returns the memory available to a node, in MiB.
    pub(super) fn memory_per_node(&self, machine: &MachineLimits) -> Option<f64> {
        self.effective_limit(machine, |machine| &machine.memory)
    }

    /// Returns the minimum of `value` over all nodes with known limits.
    pub(super) fn min_per_node(
        &self,
        value: impl Fn(&MachineLimits) -> Option<f64>,
    ) -> Option<f64> {
        let values = self
            .members
            .iter()
            .filter_map(|member| value(member.machine?));
        values.min_by(f64::total_cmp)
    }

    /// Returns the CPU utilization when all nodes are up.
    pub(super) fn utilization(&self, cpu: CpuUsage) -> f64 {
        self.remaining_utilization(self, cpu)
    }

    /// Returns the CPU utilization after the worst failure that at least one node survives.
    pub(super) fn worst_utilization(&self, cpu: CpuUsage) -> f64 {
        let losses = [
            self.node_loss(cpu),
            self.zone_loss(cpu),
            self.machine_loss(cpu),
        ];
        let utilizations = losses.into_iter().flatten().map(|loss| loss.utilization);
        utilizations.fold(self.utilization(cpu), f64::max)
    }

    pub(super) fn node_loss(&self, cpu: CpuUsage) -> Option<FailureImpact> {
        worst_impact(self.members.iter().filter_map(|lost| {
            let remaining = self.without(|member| member.name == lost.name);
            let loss = self.failure_impact(lost.name, &remaining, cpu)?;
            // A load balancer may keep requests within its zone as long as a node is left there.
            let in_zone = remaining.without(|member| member.zone != lost.zone);
            let zone_share = lost.zone.and_then(|zone| self.zone_shares.get(zone));
            let in_zone = zone_share.and_then(|zone_share| {
                self.failure_impact(lost.name, &in_zone, cpu.scale(*zone_share))
            });
            worst_impact(in_zone.into_iter().chain([loss]))
        }))
    }

    pub(super) fn zone_loss(&self, cpu: CpuUsage) -> Option<FailureImpact> {
        worst_impact(self.zones().into_iter().filter_map(|zone| {
            self.failure_impact(zone, &self.without(|member| member.zone == Some(zone)), cpu)
        }))
    }

    pub(super) fn machine_loss(&self, cpu: CpuUsage) -> Option<FailureImpact> {
        let shared = self.machines().into_values();
        worst_impact(shared.filter(|names| names.len() > 1).filter_map(|names| {
            let remaining = self.without(|member| names.contains(&member.name));
            self.failure_impact(&names.join(", "), &remaining, cpu)
        }))
    }

    fn failure_impact(
        &self,
        domain: &str,
        remaining: &Self,
        cpu: CpuUsage,
    ) -> Option<FailureImpact> {
        (!remaining.members.is_empty()).then(|| FailureImpact {
            failure_domain: domain.to_owned(),
            utilization: self.remaining_utilization(remaining, cpu),
        })
    }

    /// Returns the CPU utilization if only the `remaining` nodes carry the load.
    fn remaining_utilization(&self, remaining: &Self, cpu: CpuUsage) -> f64 {
        let is_known = remaining
            .members
            .iter()
            .any(|member| member.machine.is_some());
        let reference = if is_known { remaining } else { self };
        let utilization = |usage: f64, threads: fn(&MachineLimits) -> Option<usize>| {
            let per_node = reference.min_per_node(|machine| {
                let threads = threads(machine).filter(|_| self.apply_thread_limits);
                let threads = threads.map_or(f64::INFINITY, |threads| threads.max(1) as f64);
                Some(reference.cpus_per_node(machine)?.min(threads))
            });
            per_node.map_or(0.0, |per_node| {
                usage / (per_node * remaining.members.len() as f64)
            })
        };
        // Replication has a thread of its own.
        let requests = |machine: &MachineLimits| Some(machine.request_threads?.saturating_add(1));
        utilization(cpu.total, |_| None)
            .max(utilization(cpu.passwords, |machine| {
                machine.password_threads
            }))
            .max(utilization(cpu.requests, requests))
    }

    /// Returns the tightest limit of a node, after dividing each limit among the nodes that share
    /// it.
    fn effective_limit(
        &self,
        machine: &MachineLimits,
        limits: fn(&MachineLimits) -> &Vec<ResourceLimit>,
    ) -> Option<f64> {
        let shares = limits(machine).iter().map(|limit| {
            let others = self
                .members
                .iter()
                .filter_map(|candidate| candidate.machine);
            let sharing = others.filter(|other| {
                limits(other)
                    .iter()
                    .any(|candidate| candidate.id == limit.id)
            });
            f64::from(limit.amount.max(1)) / sharing.count().max(1) as f64
        });
        shares.min_by(f64::total_cmp)
    }

    /// Returns the names of the nodes on each machine.
    fn machines(&self) -> BTreeMap<&'a str, Vec<&'a str>> {
        let mut machines: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for member in &self.members {
            if let Some(machine) = member.machine {
                machines.entry(&machine.id).or_default().push(member.name);
            }
        }
        machines
    }
}

fn worst_impact(losses: impl Iterator<Item = FailureImpact>) -> Option<FailureImpact> {
    losses.max_by(|a, b| a.utilization.total_cmp(&b.utilization))
}

/// Returns each zone's fraction of the recent CPU usage. The map is empty unless every node has a
/// zone and recent peaks.
fn zone_shares(nodes: &[NodeUsage], now: u32) -> BTreeMap<&str, f64> {
    let mut shares: BTreeMap<&str, f64> = BTreeMap::new();
    for node in nodes {
        let recent = node
            .recent_hours(now)
            .filter(|peaks| now - peaks.hour < RECENT_HOURS);
        let (Some(zone), Some(peak)) = (&node.zone, recent.map(|peaks| peaks.cpu).max()) else {
            return BTreeMap::new();
        };
        *shares.entry(zone).or_default() += f64::from(peak);
    }
    let total = shares.values().sum::<f64>().max(1.0);
    shares.values_mut().for_each(|share| *share /= total);
    shares
}
