//! Inspects the global state of a world, which no single node can see.

use std::collections::{BTreeMap, BTreeSet};

use castor_proto::delta::Entry;
use castor_proto::ids::Member;
use castor_proto::message::Phase;
use castor_proto::ticket::TicketKey;

use super::{ProcessId, SimNode, World};

impl World {
    /// A running node.
    ///
    /// # Panics
    /// Panics if the node is not running.
    #[expect(
        clippy::expect_used,
        reason = "the caller guarantees that the node is running"
    )]
    pub fn node(&self, i: usize) -> &SimNode {
        self.nodes[i].as_ref().expect("the node is running")
    }

    /// All nodes that run, with their numbers.
    pub fn running(&self) -> impl Iterator<Item = (usize, &SimNode)> {
        let numbered = self.nodes.iter().enumerate();
        numbered.filter_map(|(i, node)| Some((i, node.as_ref()?)))
    }

    /// Returns the index and process id of each running node that matches `predicate`.
    pub fn processes_where(&self, predicate: impl Fn(&SimNode) -> bool) -> Vec<(usize, ProcessId)> {
        self.running()
            .filter(|(_, node)| predicate(node))
            .map(|(i, node)| (i, node.process))
            .collect()
    }

    /// Whether this process still runs.
    pub fn is_running(&self, process: ProcessId) -> bool {
        self.running().any(|(_, node)| node.process == process)
    }

    /// Returns the process id of a member.
    pub fn process_of(&self, member: &Member) -> Option<ProcessId> {
        self.process_ids.get(member).copied()
    }

    /// Returns whether a node is in the ready phase.
    pub fn is_ready(&self, i: usize) -> bool {
        self.nodes[i]
            .as_ref()
            .is_some_and(|node| node.engine.phase() == Phase::Ready)
    }

    /// Whether a process is stopped at this moment.
    pub fn is_frozen(&self, i: usize) -> bool {
        self.frozen
            .get(&i)
            .is_some_and(|(_, until)| *until > self.now)
    }

    /// Whether all running nodes have the same entries.
    pub fn converged(&self) -> bool {
        self.agree_on(|_| true)
    }

    /// Returns whether all running nodes have the same state for the entries that match `filter`.
    pub fn agree_on(&self, filter: impl Fn(&Entry) -> bool) -> bool {
        let state = |node: &SimNode| {
            let mut all = Vec::new();
            node.store.visit_all(&mut |entry| {
                if filter(&entry) {
                    all.push(entry);
                }
                true
            });
            all.sort_by_key(|entry| entry.key);
            all
        };
        let mut states = self.nodes.iter().flatten().map(state);
        let first = states.next();
        states.all(|state| Some(&state) == first.as_ref())
    }

    /// Describes where the nodes differ, for the message of a failed test.
    pub fn describe_differences(&self) -> String {
        let mut all: BTreeMap<TicketKey, Vec<String>> = BTreeMap::new();
        for (i, node) in self.running() {
            node.store.visit_all(&mut |entry| {
                let line = format!("node {i}: {entry:?}");
                all.entry(entry.key).or_default().push(line);
                true
            });
        }
        let state_of = |text: &String| text.split_once(": ").map(|(_, state)| state.to_owned());
        all.retain(|_, states| {
            states.len() < self.nodes.iter().flatten().count()
                || states.iter().map(state_of).collect::<BTreeSet<_>>().len() > 1
        });
        let digests_ok = self.running().map(|(_, node)| node.engine.verify_digests());
        let digests_ok: Vec<bool> = digests_ok.collect();
        let status = self.nodes.iter().flatten().map(|node| node.engine.status());
        let status: Vec<_> = status.collect();
        format!("{all:#?}\ndigests are true: {digests_ok:?}\n{status:#?}")
    }
}
