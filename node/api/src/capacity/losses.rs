//! How much of their processors some nodes need for a load, and how much when one of them, a zone or a machine is lost.
//!
//! A proxy gives each node the same load, so the weakest one sets the limit.

use std::collections::{BTreeMap, BTreeSet};

use super::load::Work;
use super::{Limit, Loss, Machine, Node, Source};

/// The hours that show how the proxies divide the load between zones.
const RECENT: u32 = 7 * 24;

/// A node that exists, or one that might be added.
#[derive(Clone, Copy, Debug)]
pub(super) struct Member<'a> {
    pub(super) name: &'a str,
    pub(super) zone: Option<&'a str>,
    /// If it is unknown, the node counts like the weakest of the others.
    pub(super) machine: Option<&'a Machine>,
}

/// The nodes of a cluster as it is, or as it might be.
#[derive(Clone, Debug)]
pub(super) struct Layout<'a> {
    pub(super) members: Vec<Member<'a>>,
    /// Whether the settings for threads count.
    pub(super) minds_threads: bool,
    /// The part of the load that each zone gets.
    parts: BTreeMap<&'a str, f64>,
}

impl<'a> Layout<'a> {
    pub(super) fn of(nodes: &'a [Node], now: u32) -> Self {
        let machine = |node: &'a Node| Some(&node.history.as_ref().ok()?.machine);
        let machines: Vec<&Machine> = nodes.iter().filter_map(machine).collect();
        // Where all that answer share a machine, as in a demo, the others will be there, too.
        let only = machines.get(1).copied();
        let only = only.filter(|only| machines.iter().all(|one| one.id == only.id));
        // A node that does not answer may be dead, and then it carries nothing.
        let there = nodes.iter();
        let there = there.filter(|node| !matches!(node.history, Err(Source::NoAnswer)));
        let members = there.map(|node| Member {
            name: &node.name,
            zone: node.zone.as_deref(),
            machine: machine(node).or(only),
        });
        Self {
            members: members.collect(),
            minds_threads: true,
            parts: parts(nodes, now),
        }
    }

    /// The same without some nodes.
    pub(super) fn without(&self, is_gone: impl Fn(&Member<'_>) -> bool) -> Self {
        let mut rest = self.clone();
        rest.members.retain(|member| !is_gone(member));
        rest
    }

    pub(super) fn zones(&self) -> BTreeSet<&'a str> {
        self.members.iter().filter_map(|one| one.zone).collect()
    }

    pub(super) fn is_one_machine(&self) -> bool {
        let all = self.members.len();
        all > 1 && self.machines().values().any(|names| names.len() == all)
    }

    /// The processors of one of these nodes.
    pub(super) fn processors(&self, machine: &Machine) -> Option<f64> {
        Some(self.allowance(machine, |machine| &machine.processors)? / 1000.0)
    }

    /// The memory of one of these nodes, in MiB.
    pub(super) fn memory(&self, machine: &Machine) -> Option<f64> {
        self.allowance(machine, |machine| &machine.memory)
    }

    /// The least that `of` gives for a node.
    pub(super) fn least(&self, of: impl Fn(&Machine) -> Option<f64>) -> Option<f64> {
        let all = self.members.iter().filter_map(|one| of(one.machine?));
        all.min_by(f64::total_cmp)
    }

    /// The share of their processors that all nodes need for this work.
    pub(super) fn share(&self, work: Work) -> f64 {
        self.share_of(self, work)
    }

    /// The same after the worst loss that leaves a node.
    pub(super) fn worst_share(&self, work: Work) -> f64 {
        let losses = [
            self.node_loss(work),
            self.zone_loss(work),
            self.machine_loss(work),
        ];
        let shares = losses.into_iter().flatten().map(|loss| loss.share);
        shares.fold(self.share(work), f64::max)
    }

    pub(super) fn node_loss(&self, work: Work) -> Option<Loss> {
        worst(self.members.iter().filter_map(|lost| {
            let rest = self.without(|one| one.name == lost.name);
            let loss = self.loss(lost.name, &rest, work)?;
            // A proxy may ask the nodes of its own zone for as long as one of them is left.
            let near = rest.without(|one| one.zone != lost.zone);
            let part = lost.zone.and_then(|zone| self.parts.get(zone));
            let near = part.and_then(|part| self.loss(lost.name, &near, work.times(*part)));
            worst(near.into_iter().chain([loss]))
        }))
    }

    pub(super) fn zone_loss(&self, work: Work) -> Option<Loss> {
        worst(
            self.zones().into_iter().filter_map(|zone| {
                self.loss(zone, &self.without(|one| one.zone == Some(zone)), work)
            }),
        )
    }

    pub(super) fn machine_loss(&self, work: Work) -> Option<Loss> {
        let shared = self.machines().into_values();
        worst(shared.filter(|names| names.len() > 1).filter_map(|names| {
            let rest = self.without(|one| names.contains(&one.name));
            self.loss(&names.join(", "), &rest, work)
        }))
    }

    fn loss(&self, of: &str, rest: &Self, work: Work) -> Option<Loss> {
        (!rest.members.is_empty()).then(|| Loss {
            of: of.to_owned(),
            share: self.share_of(rest, work),
        })
    }

    /// The share that `rest`, which are some of these nodes, need for this work.
    fn share_of(&self, rest: &Self, work: Work) -> f64 {
        let is_known = rest.members.iter().any(|one| one.machine.is_some());
        let like = if is_known { rest } else { self };
        let share = |busy: f64, threads: fn(&Machine) -> Option<usize>| {
            let each = like.least(|machine| {
                let threads = threads(machine).filter(|_| self.minds_threads);
                let threads = threads.map_or(f64::INFINITY, |threads| threads.max(1) as f64);
                Some(like.processors(machine)?.min(threads))
            });
            each.map_or(0.0, |each| busy / (each * rest.members.len() as f64))
        };
        // Replication has a thread of its own.
        let requests = |machine: &Machine| Some(machine.request_threads?.saturating_add(1));
        share(work.all, |_| None)
            .max(share(work.passwords, |machine| machine.password_threads))
            .max(share(work.requests, requests))
    }

    /// The tightest limit of a node, when each limit is divided among the nodes that share it.
    fn allowance(&self, machine: &Machine, of: fn(&Machine) -> &Vec<Limit>) -> Option<f64> {
        let parts = of(machine).iter().map(|limit| {
            let others = self.members.iter().filter_map(|one| one.machine);
            let sharing = others.filter(|other| of(other).iter().any(|one| one.id == limit.id));
            f64::from(limit.amount.max(1)) / sharing.count().max(1) as f64
        });
        parts.min_by(f64::total_cmp)
    }

    /// The names of the nodes on each machine.
    fn machines(&self) -> BTreeMap<&'a str, Vec<&'a str>> {
        let mut machines: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for one in &self.members {
            if let Some(machine) = one.machine {
                machines.entry(&machine.id).or_default().push(one.name);
            }
        }
        machines
    }
}

fn worst(losses: impl Iterator<Item = Loss>) -> Option<Loss> {
    losses.max_by(|one, other| one.share.total_cmp(&other.share))
}

/// The part of the recent work that each zone did; nothing unless every node has told of its own.
fn parts(nodes: &[Node], now: u32) -> BTreeMap<&str, f64> {
    let mut parts: BTreeMap<&str, f64> = BTreeMap::new();
    for node in nodes {
        let recent = node.hours(now).filter(|one| now - one.hour < RECENT);
        let (Some(zone), Some(most)) = (&node.zone, recent.map(|one| one.processor).max()) else {
            return BTreeMap::new();
        };
        *parts.entry(zone).or_default() += f64::from(most);
    }
    let all = parts.values().sum::<f64>().max(1.0);
    parts.values_mut().for_each(|part| *part /= all);
    parts
}
