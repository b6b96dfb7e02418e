//! A model of updates to a user's MFA record when any message may be lost.
//!
//! There are two updates, one of which is a reset. Versions are ordered by write time. Once the
//! reset is acknowledged, every later version must include it. Removing any condition of the
//! protocol must break this.
//!
//! The model does not cover two concurrent updates just after the author of a third has crashed
//! midway.

use stateright::{Checker, Model, Property};

const NODES: usize = 3;
const CHANGES: usize = 2;
const RESET: usize = 0;
const RESET_IS_DURABLE: &str = "an acknowledged reset is durable";

/// A bit set of nodes.
type NodeSet = u8;

/// The conditions of the protocol, which can be disabled individually.
#[derive(Clone, Copy, Debug)]
struct UpdateProtocol {
    /// An update starts from the latest version in a quorum.
    quorum_read: bool,
    /// Only one update in progress may succeed a given version.
    exclusive_claim: bool,
    /// A quorum has the new version before the update is acknowledged.
    quorum_write: bool,
}

const FULL_PROTOCOL: UpdateProtocol = UpdateProtocol {
    quorum_read: true,
    exclusive_claim: true,
    quorum_write: true,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
enum UpdatePhase {
    #[default]
    Idle,
    /// The node, the base version, and the update that had last claimed that version.
    Started(usize, usize, Option<usize>),
    Claimed(usize, usize),
    Written(usize),
    Acknowledged(usize),
    Aborted,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    /// Whether each version includes the reset.
    versions: Vec<bool>,
    /// The update that last claimed each version.
    claims: Vec<Option<usize>>,
    /// The version that each node has.
    nodes: [usize; NODES],
    changes: [UpdatePhase; CHANGES],
}

#[derive(Clone, Debug, PartialEq)]
enum Action {
    /// An update starts at a node, which reads the versions of a set of nodes.
    Begin(usize, usize, NodeSet),
    Claim(usize),
    Write(usize),
    Acknowledge(usize),
    Abort(usize),
    /// A node gets the version of another one.
    Replicate(usize, usize),
}

fn is_quorum(nodes: NodeSet) -> bool {
    2 * nodes.count_ones() as usize > NODES
}

impl State {
    fn is_finished(&self, change: usize) -> bool {
        matches!(
            self.changes[change],
            UpdatePhase::Acknowledged(_) | UpdatePhase::Aborted
        )
    }

    fn nodes_with(&self, version: usize) -> NodeSet {
        let has = |node: &usize| self.nodes[*node] >= version;
        (0..NODES).filter(has).map(|node| 1 << node).sum()
    }
}

impl Model for UpdateProtocol {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            versions: vec![false],
            claims: vec![None],
            nodes: [0; NODES],
            changes: Default::default(),
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (change, phase) in state.changes.iter().enumerate() {
            match *phase {
                UpdatePhase::Idle => {
                    for node in 0..NODES {
                        let includes_self = |read_set: &NodeSet| read_set >> node & 1 == 1;
                        let is_enough =
                            |read_set: &NodeSet| !self.quorum_read || is_quorum(*read_set);
                        let read_set = (1..1 << NODES).filter(includes_self).filter(is_enough);
                        actions
                            .extend(read_set.map(|read_set| Action::Begin(change, node, read_set)));
                    }
                }
                UpdatePhase::Started(_, base, claimed)
                    if claimed == state.claims[base] || !self.exclusive_claim =>
                {
                    actions.push(Action::Claim(change));
                }
                // The node checks that it still has the base version.
                UpdatePhase::Claimed(node, base) if state.nodes[node] == base => {
                    actions.push(Action::Write(change));
                }
                UpdatePhase::Written(version)
                    if !self.quorum_write || is_quorum(state.nodes_with(version)) =>
                {
                    actions.push(Action::Acknowledge(change));
                }
                _ => {}
            }
            if !state.is_finished(change) {
                actions.push(Action::Abort(change));
            }
        }
        let pairs = (0..NODES).flat_map(|from| (0..NODES).map(move |to| (from, to)));
        let transfers = pairs.filter(|(from, to)| state.nodes[*from] > state.nodes[*to]);
        actions.extend(transfers.map(|(from, to)| Action::Replicate(from, to)));
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Begin(change, node, read_set) => {
                let read_set = (0..NODES).filter(|other| read_set >> other & 1 == 1);
                let base = read_set.map(|other| state.nodes[other]).max()?;
                // The model assumes that a claim does not expire while its update is in progress.
                let claimed = state.claims[base].filter(|other| !state.is_finished(*other));
                if claimed.is_some() && self.exclusive_claim {
                    return None;
                }
                next.nodes[node] = base;
                next.changes[change] = UpdatePhase::Started(node, base, state.claims[base]);
            }
            Action::Claim(change) => {
                let UpdatePhase::Started(node, base, _) = state.changes[change] else {
                    return None;
                };
                next.claims[base] = Some(change);
                next.changes[change] = UpdatePhase::Claimed(node, base);
            }
            Action::Write(change) => {
                let UpdatePhase::Claimed(node, base) = state.changes[change] else {
                    return None;
                };
                let has_reset = state.versions[base] || change == RESET;
                next.nodes[node] = next.versions.len();
                next.changes[change] = UpdatePhase::Written(next.versions.len());
                next.versions.push(has_reset);
                next.claims.push(None);
            }
            Action::Acknowledge(change) => {
                let UpdatePhase::Written(version) = state.changes[change] else {
                    return None;
                };
                next.changes[change] = UpdatePhase::Acknowledged(version);
            }
            Action::Abort(change) => next.changes[change] = UpdatePhase::Aborted,
            Action::Replicate(from, to) => next.nodes[to] = state.nodes[from],
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let holds = |_: &Self, state: &State| match state.changes[RESET] {
            UpdatePhase::Acknowledged(reset) => {
                state.versions[reset..].iter().all(|has_reset| *has_reset)
            }
            _ => true,
        };
        vec![Property::always(RESET_IS_DURABLE, holds)]
    }
}

/// Returns a sequence of actions that undoes an acknowledged reset, if there is one.
fn find_lost_reset(protocol: UpdateProtocol) -> Option<Vec<Action>> {
    let checker = protocol.checker().threads(2).spawn_bfs().join();
    let path = checker.discovery(RESET_IS_DURABLE)?;
    Some(path.into_actions())
}

#[test]
fn acknowledged_reset_survives_message_loss() {
    assert_eq!(find_lost_reset(FULL_PROTOCOL), None);
}

#[test]
fn each_protocol_condition_is_necessary() {
    let mut weakened = [FULL_PROTOCOL; 3];
    weakened[0].quorum_read = false;
    weakened[1].exclusive_claim = false;
    weakened[2].quorum_write = false;
    for protocol in weakened {
        assert!(find_lost_reset(protocol).is_some(), "{protocol:?}");
    }
}
