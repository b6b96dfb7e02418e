//! The host of voter reconfiguration: a disk for each node, and rounds of requests that may be late or lost.

use std::collections::BTreeSet;

use castor_engine::{Command, Input, Reply, VoterAction, VoterEvent, VoterInput, VoterReplies};
use castor_proto::voters::VoterRequest;

use super::notices::OWN_COMMAND;
use super::{Happening, Life, MS, World};

const POLL_INTERVAL: u64 = 400 * MS;

/// An event of a round.
pub(super) enum VoterHappening {
    Poll,
    /// A request arrives from this process, in its round with this number.
    Request((usize, Life, u64), Box<VoterRequest>),
    RoundEnds(u64),
}

impl World {
    /// Runs `castor voters recover` on a node.
    pub fn recover_voters(&mut self, at: usize) {
        self.advance_voters(at, VoterEvent::Recover);
    }

    pub(super) fn schedule_voters(&mut self, at: usize, after: u64, what: VoterHappening) {
        if let Some(life) = self.nodes[at].as_ref().map(|node| node.life) {
            self.schedule(self.now + after, Happening::Voters { at, life, what });
        }
    }

    pub(super) fn on_voter_happening(&mut self, at: usize, what: VoterHappening) {
        match what {
            VoterHappening::Poll => {
                self.schedule_voters(at, POLL_INTERVAL, VoterHappening::Poll);
                if self.node(at).voter_round.is_none() && self.node(at).engine.is_serving() {
                    self.advance_voters(at, VoterEvent::Poll);
                }
            }
            VoterHappening::Request((from, life, number), request) => {
                if let VoterAction::Reply(reply) =
                    self.step_voters(at, VoterEvent::Request(*request))
                    && self.lives_at(from, life)
                    && self.carries_voter_message(at, from)
                    && let Some((round, replies)) = self.nodes[from]
                        .as_mut()
                        .and_then(|node| node.voter_round.as_mut())
                    && *round == number
                {
                    replies.insert(Self::name(at), *reply);
                }
            }
            VoterHappening::RoundEnds(number) => {
                let round = self.nodes[at]
                    .as_mut()
                    .and_then(|node| node.voter_round.take_if(|(round, _)| *round == number));
                if let Some((_, replies)) = round {
                    let legacy = self
                        .running()
                        .filter(|(i, _)| self.voter_disks[*i].is_none() && self.passes(at, *i));
                    let legacy: BTreeSet<_> = legacy.map(|(i, _)| Self::name(i)).collect();
                    self.advance_voters(at, VoterEvent::Replies { replies, legacy });
                }
            }
        }
    }

    fn advance_voters(&mut self, at: usize, event: VoterEvent) {
        let life = self.node(at).life;
        let VoterAction::Send(names, request) = self.step_voters(at, event) else {
            return;
        };
        let number = self.serial;
        let Some(node) = self.nodes[at].as_mut().filter(|node| node.life == life) else {
            return;
        };
        node.voter_round = Some((number, VoterReplies::new()));
        let length = MS + self.below(self.voter_round_max);
        for to in (0..self.size()).filter(|to| names.contains(&Self::name(*to))) {
            if self.carries_voter_message(at, to) {
                let is_late = self.votes.is_some() && self.below(8) == 0;
                let after = self.below(if is_late { 10_000 * MS } else { length });
                self.schedule_voters(
                    to,
                    after,
                    VoterHappening::Request((at, life, number), request.clone()),
                );
            }
        }
        self.schedule_voters(at, length, VoterHappening::RoundEnds(number));
    }

    fn carries_voter_message(&mut self, from: usize, to: usize) -> bool {
        let loss = self.votes.unwrap_or(self.weather).loss;
        from == to || (!self.cut.contains(&(from, to)) && self.below(1_000) >= loss)
    }

    fn step_voters(&mut self, at: usize, event: VoterEvent) -> VoterAction {
        let Some(record) = self.voter_disks[at].clone() else {
            return VoterAction::None;
        };
        let input = VoterInput {
            record,
            target: self.voters[at].iter().cloned().collect(),
            event,
        };
        self.input(
            at,
            Input::Command(OWN_COMMAND, Command::Voters(Box::new(input))),
        );
        let Some(Reply::Voters(output)) = self.replies.remove(&OWN_COMMAND) else {
            return VoterAction::None;
        };
        self.voter_disks[at] = Some(output.0);
        output.1
    }
}
