//! A model of who may vote on a one-time code while nodes restart, lose a disk and change their list (rules 23, 43 and 44).
//!
//! It has one code and two attempts. A vote is a plain grant, and the successor of a list is simply given, because both are
//! ordinary Paxos. A vote stays given, as its message may arrive late. Without any one condition, there must be two winners.

use stateright::{Checker, Model, Property};

const NODES: usize = 3;
const EPOCHS: usize = 3;
const ONE_WINNER: &str = "one winner";

/// A set of nodes, one bit for each.
type Nodes = u8;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Condition {
    /// A process that started after the code became usable does not vote on it.
    RestartIsSilent,
    /// The same for one that adopts a list without a handover.
    AdoptionIsSilent,
    /// A voter that has accepted a successor does not vote.
    AcceptorStops,
    /// It still does not after a restart.
    StopIsStored,
    /// A list takes effect only after a majority of its predecessor has stopped.
    MajorityStops,
    /// The new voters refuse what that majority may have accepted.
    CodesAreHandedOver,
    /// A voter with an empty disk first hears from a member of every majority.
    EmptyDiskAsks,
}

/// The rules, with at most one condition left out.
struct Without(Option<Condition>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
struct Node {
    epoch: usize,
    is_stopped: bool,
    has_lost_disk: bool,
    /// It has voted in this epoch, or cannot rule out that the code is used.
    refuses: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
struct State {
    is_usable: bool,
    /// Each list in effect so far, and whether its handover excludes the code.
    lists: Vec<(Nodes, bool)>,
    nodes: [Node; NODES],
    /// The processes that have run since the latest list was chosen.
    witnesses: Nodes,
    /// For each epoch, who has voted for which attempt.
    votes: [[Nodes; 2]; EPOCHS],
    is_a_disk_lost: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum Action {
    Begin,
    Stop(usize),
    Choose(Nodes),
    Adopt(usize),
    Restart(usize),
    /// The node then gets the list of this epoch from a peer.
    LoseDisk(usize, usize),
    RecoverHistory(usize),
    Vote(usize, usize),
}

fn is_majority(some: Nodes, all: Nodes) -> bool {
    2 * (some & all).count_ones() > all.count_ones()
}

impl State {
    fn has_won(&self, attempt: usize) -> bool {
        self.lists
            .iter()
            .zip(&self.votes)
            .any(|((all, _), votes)| is_majority(votes[attempt], *all))
    }

    /// The voters of an epoch that are in it with a complete record, and meet a condition.
    fn select(&self, epoch: usize, condition: impl Fn(Node) -> bool) -> Nodes {
        let matches = |node: Node| node.epoch == epoch && !node.has_lost_disk && condition(node);
        (0..NODES)
            .filter(|at| matches(self.nodes[*at]))
            .map(|at| 1 << at)
            .sum::<Nodes>()
            & self.lists[epoch].0
    }
}

impl Without {
    fn has(&self, condition: Condition) -> bool {
        self.0 != Some(condition)
    }

    fn restart(&self, state: &mut State, at: usize) {
        state.nodes[at].refuses = state.is_usable && self.has(Condition::RestartIsSilent);
        state.nodes[at].is_stopped &= self.has(Condition::StopIsStored);
        state.witnesses &= !(1 << at);
    }
}

impl Model for Without {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        [0b001, 0b111]
            .map(|list| State {
                lists: vec![(list, false)],
                ..State::default()
            })
            .into()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.push(Action::Begin);
        let last = state.lists.len() - 1;
        let has_stopped = is_majority(
            state.select(last, |node| node.is_stopped),
            state.lists[last].0,
        );
        if last + 1 < EPOCHS && (has_stopped || !self.has(Condition::MajorityStops)) {
            actions.extend([0b001, 0b010, 0b111].map(Action::Choose));
        }
        for (at, node) in state.nodes.iter().enumerate() {
            actions.push(Action::Restart(at));
            actions.extend((node.epoch < last).then_some(Action::Adopt(at)));
            if !state.is_a_disk_lost && !state.is_usable {
                actions.extend((0..=last).map(|epoch| Action::LoseDisk(at, epoch)));
            }
            let voting = state.select(node.epoch, |node| {
                !node.is_stopped || !self.has(Condition::AcceptorStops)
            });
            let has_overlap = 2 * voting.count_ones() >= state.lists[node.epoch].0.count_ones();
            if node.has_lost_disk && (has_overlap || !self.has(Condition::EmptyDiskAsks)) {
                actions.push(Action::RecoverHistory(at));
            }
            if voting >> at & 1 == 1 {
                actions.push(Action::Stop(at));
                if state.is_usable && !node.refuses {
                    actions.extend([0, 1].map(|attempt| Action::Vote(at, attempt)));
                }
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let (mut next, last) = (state.clone(), state.lists.len() - 1);
        match action {
            Action::Begin => next.is_usable = true,
            Action::Stop(at) => next.nodes[at].is_stopped = true,
            Action::Choose(list) => {
                let may_be_used = state.select(last, |node| node.is_stopped && node.refuses) != 0;
                next.lists
                    .push((list, may_be_used && self.has(Condition::CodesAreHandedOver)));
                next.witnesses = list;
            }
            Action::Adopt(at) => {
                let is_witness = state.witnesses >> at & 1 == 1;
                next.nodes[at] = Node {
                    epoch: last,
                    is_stopped: false,
                    has_lost_disk: state.nodes[at].has_lost_disk && !is_witness,
                    refuses: if is_witness {
                        state.lists[last].1
                    } else {
                        state.is_usable && self.has(Condition::AdoptionIsSilent)
                    },
                };
            }
            Action::Restart(at) => self.restart(&mut next, at),
            Action::LoseDisk(at, epoch) => {
                next.nodes[at] = Node {
                    epoch,
                    has_lost_disk: true,
                    ..Node::default()
                };
                next.is_a_disk_lost = true;
                self.restart(&mut next, at);
            }
            Action::RecoverHistory(at) => next.nodes[at].has_lost_disk = false,
            Action::Vote(at, attempt) => {
                next.nodes[at].refuses = true;
                next.votes[state.nodes[at].epoch][attempt] |= 1 << at;
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(ONE_WINNER, |_: &Self, state: &State| {
            !(state.has_won(0) && state.has_won(1))
        })]
    }
}

fn find_two_winners(left_out: Option<Condition>) -> Option<Vec<Action>> {
    let checker = Without(left_out).checker().threads(2).spawn_bfs().join();
    Some(checker.discovery(ONE_WINNER)?.into_actions())
}

#[test]
fn a_code_has_one_winner_whoever_restarts_and_however_the_list_changes() {
    assert_eq!(find_two_winners(None), None);
}

#[test]
fn each_condition_on_voters_is_needed() {
    for condition in [
        Condition::RestartIsSilent,
        Condition::AdoptionIsSilent,
        Condition::AcceptorStops,
        Condition::StopIsStored,
        Condition::MajorityStops,
        Condition::CodesAreHandedOver,
        Condition::EmptyDiskAsks,
    ] {
        assert!(find_two_winners(Some(condition)).is_some(), "{condition:?}");
    }
}
