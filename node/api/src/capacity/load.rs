//! The load of the whole cluster, hour by hour, from the peaks of its nodes.
//!
//! The busiest minutes of the nodes differ, so a sum of their peaks is an upper bound. Only peaks of the same hour are added.
//! A restart inflates that sum, because the others carry more meanwhile. [`Hour::cluster_rates`] is a second upper bound, which
//! an uneven load inflates instead. The lower one counts.

use std::collections::BTreeMap;

use super::{Hour, Node};

/// Busy processors.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Work {
    pub(super) all: f64,
    pub(super) passwords: f64,
    pub(super) requests: f64,
}

/// The peaks of the cluster in some time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    pub(super) sign_ins: f64,
    pub(super) tickets: f64,
    pub(super) sessions: f64,
    pub(super) work: Work,
    /// Of the largest node.
    pub(super) memory: f64,
    pub(super) ticket_memory: f64,
}

/// The load of each hour that some node has measured, by how many hours ago it was.
pub(super) fn by_age(nodes: &[Node], now: u32) -> BTreeMap<u32, Load> {
    let mut hours: BTreeMap<u32, Vec<&Hour>> = BTreeMap::new();
    for one in nodes.iter().flat_map(|node| node.hours(now)) {
        hours.entry(now - one.hour).or_default().push(one);
    }
    let hours = hours.into_iter();
    hours.map(|(age, all)| (age, Load::of(&all))).collect()
}

impl Load {
    fn of(all: &[&Hour]) -> Self {
        let most = |of: fn(&Hour) -> u32| all.iter().map(|one| of(one)).max().unwrap_or_default();
        // A node that served then may be dead, replaced or removed by now. It counts like the mean of the others.
        let scale = (f64::from(most(|one| one.nodes)) / all.len() as f64).max(1.0);
        let sum = |of: &dyn Fn(&Hour) -> u32| {
            all.iter().map(|one| f64::from(of(one))).sum::<f64>() * scale
        };
        let [sign_ins, tickets, processor, passwords] = std::array::from_fn(|at| {
            let bound = all.iter().map(|one| one.cluster_rates[at]).max();
            sum(&|one| one.rates()[at]).min(bound.unwrap_or_default().into())
        });
        let requests = sum(&|one| one.processor.saturating_sub(one.passwords));
        let inflation = sum(&|one| one.processor).max(1.0) / processor.max(1.0);
        Self {
            sign_ins,
            tickets,
            // Every node holds all sessions.
            sessions: most(|one| one.sessions).into(),
            memory: most(|one| one.memory).into(),
            ticket_memory: most(|one| one.ticket_memory).into(),
            work: Work {
                all: processor / 1000.0,
                passwords: passwords / 1000.0,
                requests: requests / inflation / 1000.0,
            },
        }
    }

    /// The greatest value of each figure.
    pub(super) fn peak<'a>(all: impl IntoIterator<Item = &'a Self>) -> Self {
        all.into_iter().fold(Self::default(), |most, one| Self {
            sign_ins: most.sign_ins.max(one.sign_ins),
            tickets: most.tickets.max(one.tickets),
            sessions: most.sessions.max(one.sessions),
            memory: most.memory.max(one.memory),
            ticket_memory: most.ticket_memory.max(one.ticket_memory),
            work: Work {
                all: most.work.all.max(one.work.all),
                passwords: most.work.passwords.max(one.work.passwords),
                requests: most.work.requests.max(one.work.requests),
            },
        })
    }
}

impl Work {
    pub(super) fn times(self, factor: f64) -> Self {
        Self {
            all: self.all * factor,
            passwords: self.passwords * factor,
            requests: self.requests * factor,
        }
    }

    /// The same load in a cluster of `nodes` and one more. Nodes share the passwords, but each handles every session: all
    /// else grows with the root of their number, as `make bench-growth` measures.
    pub(super) fn with_one_more(self, nodes: usize) -> Self {
        let more = self.requests * ((1.0 + 1.0 / nodes.max(1) as f64).sqrt() - 1.0);
        Self {
            all: self.all + more,
            requests: self.requests + more,
            ..self
        }
    }
}
