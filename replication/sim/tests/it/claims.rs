//! A model of one ticket that only a majority of its view stores, and of two requests that forward
//! their claims to the issuer (rules 47 and 48).
//!
//! Each request may also run a fallback ballot at any time, as it does after a timeout. A vote is
//! never withdrawn, since its message may arrive late. One member may die and restart.

use stateright::{Checker, Model, Property};

const MEMBERS: usize = 3;
const MAJORITY: u32 = 2;
const ISSUER: usize = 0;

const ONE_WINNER: &str = "one winner";
const SURVIVES: &str = "a search finds the ticket";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    MajorityStores,
    SearchHearsAll,
    IssuerAwaitsMajority,
    ReplyNamesWinner,
}

/// The model without one condition.
struct ClaimModel(Option<Condition>);

#[derive(Clone, Default, Debug, PartialEq, Eq, Hash)]
struct State {
    acceptors: [Acceptor; MEMBERS],
    /// The member that has lost its memory. Its successor answers searches, but does not vote.
    restarted: Option<usize>,
    /// One bit for each member that has acknowledged the ticket.
    stored: u8,
    /// Ballot 0, and the fallback ballot of each request.
    ballots: [Ballot; 3],
    is_forwarded: [bool; 2],
}

#[derive(Clone, Copy, Default, Debug, PartialEq, Eq, Hash)]
struct Acceptor {
    has_body: bool,
    promised: usize,
    /// The ballot and the request.
    accepted: Option<(usize, usize)>,
}

#[derive(Clone, Copy, Default, Debug, PartialEq, Eq, Hash)]
struct Ballot {
    promises: u8,
    highest: Option<(usize, usize)>,
    value: Option<usize>,
    votes: u8,
}

#[derive(Clone, Debug, PartialEq)]
enum Action {
    Store(usize),
    Restart(usize),
    Forward { request: usize },
    Prepare { ballot: usize, member: usize },
    Accept { ballot: usize, member: usize },
}

impl ClaimModel {
    fn quorum(&self, condition: Condition) -> u32 {
        if self.0 == Some(condition) {
            1
        } else {
            MAJORITY
        }
    }

    fn is_issued(&self, state: &State) -> bool {
        state.stored.count_ones() >= self.quorum(Condition::MajorityStores)
    }

    fn is_found(&self, state: &State) -> bool {
        let holders = state.acceptors.iter().filter(|it| it.has_body).count();
        holders > usize::from(self.0 == Some(Condition::SearchHearsAll))
    }

    fn may_win(&self, state: &State, request: usize) -> bool {
        let first = &state.ballots[0];
        let wins_at_issuer = state.is_forwarded[request]
            && first.votes.count_ones() >= self.quorum(Condition::IssuerAwaitsMajority)
            && (first.value == Some(request) || self.0 == Some(Condition::ReplyNamesWinner));

        let is_chosen =
            |it: &Ballot| it.value == Some(request) && it.votes.count_ones() >= MAJORITY;
        wins_at_issuer || state.ballots.iter().any(is_chosen)
    }
}

impl Model for ClaimModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        Vec::from_iter(self.next_state(&State::default(), Action::Store(ISSUER)))
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for member in (0..MEMBERS).filter(|member| state.restarted != Some(*member)) {
            actions.push(Action::Store(member));
            if state.restarted.is_none() {
                actions.push(Action::Restart(member));
            }
            if !self.is_issued(state) {
                continue;
            }

            if member == ISSUER {
                actions.extend((0..2).map(|request| Action::Forward { request }));
            }
            for ballot in state.acceptors[member].promised..state.ballots.len() {
                if state.ballots[ballot].value.is_some() {
                    actions.push(Action::Accept { ballot, member });
                } else if ballot > 0 {
                    actions.push(Action::Prepare { ballot, member });
                }
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();

        match action {
            Action::Store(member) => {
                next.acceptors[member].has_body = true;
                next.stored |= 1 << member;
            }
            Action::Restart(member) => {
                next.acceptors[member] = Acceptor::default();
                next.restarted = Some(member);
            }
            Action::Forward { request } => {
                next.is_forwarded[request] = true;
                next.ballots[0].value.get_or_insert(request);
            }
            Action::Prepare { ballot, member } => {
                let acceptor = &mut next.acceptors[member];
                acceptor.has_body = true;
                acceptor.promised = ballot;

                let attempt = &mut next.ballots[ballot];
                attempt.promises |= 1 << member;
                attempt.highest = attempt.highest.max(acceptor.accepted);
                if attempt.promises.count_ones() >= MAJORITY {
                    attempt.value = Some(attempt.highest.map_or(ballot - 1, |(_, value)| value));
                }
            }
            Action::Accept { ballot, member } => {
                next.ballots[ballot].votes |= 1 << member;
                next.acceptors[member] = Acceptor {
                    has_body: true,
                    promised: ballot,
                    accepted: Some((ballot, state.ballots[ballot].value?)),
                };
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_WINNER, |model: &Self, state: &State| {
                !(model.may_win(state, 0) && model.may_win(state, 1))
            }),
            Property::always(SURVIVES, |model: &Self, state: &State| {
                !model.is_issued(state) || model.is_found(state)
            }),
        ]
    }
}

#[test]
fn ticket_has_one_winner_and_survives_any_member() {
    let checker = ClaimModel(None).checker().spawn_bfs().join();

    checker.assert_properties();
}

#[test]
fn each_claim_condition_is_necessary() {
    for (condition, property) in [
        (Condition::MajorityStores, SURVIVES),
        (Condition::SearchHearsAll, SURVIVES),
        (Condition::IssuerAwaitsMajority, ONE_WINNER),
        (Condition::ReplyNamesWinner, ONE_WINNER),
    ] {
        let checker = ClaimModel(Some(condition)).checker().spawn_bfs().join();

        assert!(checker.discovery(property).is_some(), "{condition:?}");
    }
}
