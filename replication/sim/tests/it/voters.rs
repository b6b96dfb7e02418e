//! A model of voting on a one-time code while nodes restart, lose a disk and change the voter list
//! (rules 23, 43 and 44).
//!
//! It has one code and two attempts. Votes and the choice of the next list are atomic, because both
//! are ordinary Paxos. A vote is never withdrawn, since its message may arrive late. Removing any
//! condition must allow two winners.

use stateright::{Checker, Model, Property};

const NODES: usize = 3;
const EPOCHS: usize = 3;
const ONE_WINNER: &str = "one winner";

/// A set of nodes, one bit for each.
type NodeSet = u8;

#[derive(Clone, Copy, Debug, PartialEq)]
enum VotingCondition {
    /// A process that started after the code became usable does not vote on it.
    AbstainAfterRestart,
    /// A process that adopts a list without a handover does not vote on a code that is already
    /// usable.
    AbstainAfterAdoption,
    /// A voter that has accepted a successor does not vote.
    AcceptorStops,
    /// A stopped voter does not resume voting after a restart.
    StopIsStored,
    /// A list takes effect only after a majority of its predecessor has stopped.
    MajorityStops,
    /// The new voters refuse codes that the stopped majority may have accepted.
    CodesAreHandedOver,
    /// A voter with an empty disk first hears from a member of every majority.
    EmptyDiskRecovers,
}

/// The rules, with at most one condition left out.
struct VoterModel(Option<VotingCondition>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
struct VoterState {
    epoch: usize,
    is_stopped: bool,
    has_lost_disk: bool,
    /// The voter has voted in this epoch, or cannot rule out that the code is used.
    refuses: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
struct State {
    is_usable: bool,
    /// Each list in effect so far, and whether its handover excludes the code.
    lists: Vec<(NodeSet, bool)>,
    nodes: [VoterState; NODES],
    /// The processes that have run since the latest list was chosen.
    witnesses: NodeSet,
    /// For each epoch, who has voted for which attempt.
    votes: [[NodeSet; 2]; EPOCHS],
    any_disk_lost: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum Action {
    Begin,
    Stop(usize),
    Choose(NodeSet),
    Adopt(usize),
    Restart(usize),
    /// The node then gets the list of this epoch from a peer.
    LoseDisk(usize, usize),
    RecoverHistory(usize),
    Vote(usize, usize),
}

fn is_majority(subset: NodeSet, voters: NodeSet) -> bool {
    2 * (subset & voters).count_ones() > voters.count_ones()
}

impl State {
    fn has_won(&self, attempt: usize) -> bool {
        self.lists
            .iter()
            .zip(&self.votes)
            .any(|((voters, _), votes)| is_majority(votes[attempt], *voters))
    }

    /// Returns the voters of `epoch` that are currently in that epoch, have a complete record, and
    /// satisfy `condition`.
    fn select(&self, epoch: usize, condition: impl Fn(VoterState) -> bool) -> NodeSet {
        let matches =
            |node: VoterState| node.epoch == epoch && !node.has_lost_disk && condition(node);
        (0..NODES)
            .filter(|index| matches(self.nodes[*index]))
            .map(|index| 1 << index)
            .sum::<NodeSet>()
            & self.lists[epoch].0
    }
}

impl VoterModel {
    fn has(&self, condition: VotingCondition) -> bool {
        self.0 != Some(condition)
    }

    fn restart(&self, state: &mut State, index: usize) {
        state.nodes[index].refuses =
            state.is_usable && self.has(VotingCondition::AbstainAfterRestart);
        state.nodes[index].is_stopped &= self.has(VotingCondition::StopIsStored);
        state.witnesses &= !(1 << index);
    }
}

impl Model for VoterModel {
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
        if last + 1 < EPOCHS && (has_stopped || !self.has(VotingCondition::MajorityStops)) {
            actions.extend([0b001, 0b010, 0b111].map(Action::Choose));
        }
        for (index, node) in state.nodes.iter().enumerate() {
            actions.push(Action::Restart(index));
            actions.extend((node.epoch < last).then_some(Action::Adopt(index)));
            if !state.any_disk_lost && !state.is_usable {
                actions.extend((0..=last).map(|epoch| Action::LoseDisk(index, epoch)));
            }
            let voting = state.select(node.epoch, |node| {
                !node.is_stopped || !self.has(VotingCondition::AcceptorStops)
            });
            let has_overlap = 2 * voting.count_ones() >= state.lists[node.epoch].0.count_ones();
            if node.has_lost_disk && (has_overlap || !self.has(VotingCondition::EmptyDiskRecovers))
            {
                actions.push(Action::RecoverHistory(index));
            }
            if voting >> index & 1 == 1 {
                actions.push(Action::Stop(index));
                if state.is_usable && !node.refuses {
                    actions.extend([0, 1].map(|attempt| Action::Vote(index, attempt)));
                }
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let (mut next, last) = (state.clone(), state.lists.len() - 1);
        match action {
            Action::Begin => next.is_usable = true,
            Action::Stop(index) => next.nodes[index].is_stopped = true,
            Action::Choose(list) => {
                let may_be_used = state.select(last, |node| node.is_stopped && node.refuses) != 0;
                next.lists.push((
                    list,
                    may_be_used && self.has(VotingCondition::CodesAreHandedOver),
                ));
                next.witnesses = list;
            }
            Action::Adopt(index) => {
                let is_witness = state.witnesses >> index & 1 == 1;
                next.nodes[index] = VoterState {
                    epoch: last,
                    is_stopped: false,
                    has_lost_disk: state.nodes[index].has_lost_disk && !is_witness,
                    refuses: if is_witness {
                        state.lists[last].1
                    } else {
                        state.is_usable && self.has(VotingCondition::AbstainAfterAdoption)
                    },
                };
            }
            Action::Restart(index) => self.restart(&mut next, index),
            Action::LoseDisk(index, epoch) => {
                next.nodes[index] = VoterState {
                    epoch,
                    has_lost_disk: true,
                    ..VoterState::default()
                };
                next.any_disk_lost = true;
                self.restart(&mut next, index);
            }
            Action::RecoverHistory(index) => next.nodes[index].has_lost_disk = false,
            Action::Vote(index, attempt) => {
                next.nodes[index].refuses = true;
                next.votes[state.nodes[index].epoch][attempt] |= 1 << index;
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

fn find_two_winners(omitted: Option<VotingCondition>) -> Option<Vec<Action>> {
    let checker = VoterModel(omitted).checker().threads(2).spawn_bfs().join();
    Some(checker.discovery(ONE_WINNER)?.into_actions())
}

#[test]
fn code_has_one_winner_across_restarts_and_list_changes() {
    assert_eq!(find_two_winners(None), None);
}

#[test]
fn each_voting_condition_is_necessary() {
    for condition in [
        VotingCondition::AbstainAfterRestart,
        VotingCondition::AbstainAfterAdoption,
        VotingCondition::AcceptorStops,
        VotingCondition::StopIsStored,
        VotingCondition::MajorityStops,
        VotingCondition::CodesAreHandedOver,
        VotingCondition::EmptyDiskRecovers,
    ] {
        assert!(find_two_winners(Some(condition)).is_some(), "{condition:?}");
    }
}
