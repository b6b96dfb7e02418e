//! Spreads an operator's removal of a member by gossip.
//!
//! The node on which the removal was made publishes the removed incarnation for as long as a dead
//! node would be remembered. Every node that it meets in that time receives the removal, even one
//! that was down. The removal of a live incarnation has no effect and is withdrawn. A node
//! publishes at most [`MAX_MEMBERS`] removals, dropping the oldest first.

use std::collections::BTreeSet;

use castor_proto::ids::{Incarnation, Member, NodeName};
use castor_proto::limits::MAX_MEMBERS;
use chitchat::NodeState;

const KEY_PREFIX: &str = "removed.";

/// The removals that this node publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PublishedRemovals(Vec<Member>);

impl PublishedRemovals {
    /// Adds a removal. When there are too many, the oldest is dropped, which the other nodes have
    /// had the most time to read.
    pub(super) fn add(&mut self, member: &Member) {
        self.0.retain(|removed| removed.node != member.node);
        self.0.push(member.clone());
        let excess = self.0.len().saturating_sub(MAX_MEMBERS);
        self.0.drain(..excess);
    }

    /// Withdraws the removals of incarnations that are alive; returns whether there were any.
    pub(super) fn withdraw<'a>(&mut self, alive: impl Iterator<Item = &'a Member>) -> bool {
        let before = self.0.len();
        for member in alive {
            self.0.retain(|removed| removed != member);
        }
        self.0.len() != before
    }

    pub(super) fn contains(&self, member: &Member) -> bool {
        self.0.contains(member)
    }

    /// Makes the published keys match this list.
    pub(super) fn publish(&self, state: &mut NodeState) {
        let published = state.iter_prefix(KEY_PREFIX);
        let published: Vec<String> = published.map(|(key, _)| key.to_owned()).collect();
        let is_listed = |node: NodeName| self.0.iter().any(|member| member.node == node);
        let is_current = |key: &str| parse_key(key).is_some_and(is_listed);
        for key in published.iter().filter(|key| !is_current(key)) {
            state.delete(key);
        }
        for Member { node, incarnation } in &self.0 {
            state.set_with_ttl(format!("{KEY_PREFIX}{node}"), incarnation);
        }
    }
}

/// Reads the removals that other nodes publish, at most `MAX_MEMBERS` from each.
pub(super) fn read_all<'a>(states: impl Iterator<Item = &'a NodeState>) -> BTreeSet<Member> {
    let pairs = states.flat_map(|state| state.iter_prefix(KEY_PREFIX).take(MAX_MEMBERS));
    let members = pairs.filter_map(|(key, entry)| {
        Some(Member {
            node: parse_key(key)?,
            incarnation: Incarnation::parse(&entry.value)?,
        })
    });
    members.collect()
}

fn parse_key(key: &str) -> Option<NodeName> {
    NodeName::parse(key.strip_prefix(KEY_PREFIX)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(node: &str, incarnation: u8) -> Member {
        Member {
            node: NodeName::parse(node).unwrap(),
            incarnation: Incarnation([incarnation; 16]),
        }
    }

    #[test]
    fn removals_are_readable_until_withdrawn() {
        let (a, b) = (member("n-a", 1), member("n-b", 2));
        let mut state = NodeState::for_test();
        state.set("phase", "ready");
        let mut removals = PublishedRemovals::default();
        removals.add(&a);
        removals.add(&b);
        removals.publish(&mut state);
        let both = BTreeSet::from([a.clone(), b.clone()]);
        assert_eq!(read_all(std::iter::once(&state)), both);

        let later = member("n-a", 9);
        assert!(
            !removals.withdraw(std::iter::once(&later)),
            "another incarnation"
        );
        assert!(removals.withdraw(std::iter::once(&a)));
        removals.publish(&mut state);
        assert_eq!(read_all(std::iter::once(&state)), BTreeSet::from([b]));
        assert_eq!(state.get("phase"), Some("ready"));
    }

    #[test]
    fn malformed_removals_are_ignored() {
        let mut state = NodeState::for_test();
        state.set("removed.", "00");
        state.set("removed.n.1", "0".repeat(32));
        state.set("removed.n1", "zz");
        assert_eq!(read_all(std::iter::once(&state)), BTreeSet::new());
    }

    #[test]
    fn removals_are_limited_to_cluster_size() {
        let mut removals = PublishedRemovals::default();
        for number in 0..2 * MAX_MEMBERS {
            removals.add(&member(&format!("n{number}"), 1));
        }
        removals.add(&member("n0", 7));
        assert_eq!(removals.0.len(), MAX_MEMBERS);
        assert!(removals.contains(&member("n0", 7)));
        let last = format!("n{}", 2 * MAX_MEMBERS - 1);
        assert!(
            removals.contains(&member(&last, 1)),
            "the newest removal is kept"
        );
    }
}
