//! The host of voter reconfiguration: a disk for each node, and rounds of requests that may be late or lost.

use std::collections::BTreeSet;

use castor_engine::{Command, Input, Reply, VoterAction, VoterEvent, VoterInput, VoterReplies};
use castor_proto::voters::VoterRequest;

use super::notices::INTERNAL_COMMAND_ID;
use super::{MS, ProcessId, SimEvent, World};

const POLL_INTERVAL: u64 = 400 * MS;

/// An event of a round.
pub(super) enum VoterRoundEvent {
    Poll,
    /// A request arrives, with the sender's node index, process id and round id.
    Request((usize, ProcessId, u64), Box<VoterRequest>),
    RoundEnds(u64),
}

impl World {
    /// Runs `castor voters recover` on a node.
    pub fn recover_voters(&mut self, index: usize) {
        self.advance_voters(index, VoterEvent::Recover);
    }

    pub(super) fn schedule_voters(&mut self, index: usize, delay: u64, event: VoterRoundEvent) {
        if let Some(process) = self.nodes[index].as_ref().map(|node| node.process) {
            self.schedule(
                self.now + delay,
                SimEvent::Voters {
                    node: index,
                    process,
                    event,
                },
            );
        }
    }

    pub(super) fn on_voter_event(&mut self, index: usize, event: VoterRoundEvent) {
        match event {
            VoterRoundEvent::Poll => {
                self.schedule_voters(index, POLL_INTERVAL, VoterRoundEvent::Poll);
                if self.node(index).voter_round.is_none() && self.node(index).engine.is_serving() {
                    self.advance_voters(index, VoterEvent::Poll);
                }
            }
            VoterRoundEvent::Request((from, process, round_id), request) => {
                if let VoterAction::Reply(reply) =
                    self.step_voters(index, VoterEvent::Request(*request))
                    && self.is_running_at(from, process)
                    && self.delivers_voter_message(index, from)
                    && let Some((round, replies)) = self.nodes[from]
                        .as_mut()
                        .and_then(|node| node.voter_round.as_mut())
                    && *round == round_id
                {
                    replies.insert(Self::name(index), *reply);
                }
            }
            VoterRoundEvent::RoundEnds(round_id) => {
                let round = self.nodes[index]
                    .as_mut()
                    .and_then(|node| node.voter_round.take_if(|(round, _)| *round == round_id));
                if let Some((_, replies)) = round {
                    let legacy = self.running().filter(|(i, _)| {
                        self.voter_disks[*i].is_none() && self.is_connected(index, *i)
                    });
                    let legacy: BTreeSet<_> = legacy.map(|(i, _)| Self::name(i)).collect();
                    self.advance_voters(index, VoterEvent::Replies { replies, legacy });
                }
            }
        }
    }

    fn advance_voters(&mut self, index: usize, event: VoterEvent) {
        let process = self.node(index).process;
        let VoterAction::Send(names, request) = self.step_voters(index, event) else {
            return;
        };
        let round_id = self.serial;
        let Some(node) = self.nodes[index]
            .as_mut()
            .filter(|node| node.process == process)
        else {
            return;
        };
        node.voter_round = Some((round_id, VoterReplies::new()));
        let length = MS + self.random_below(self.max_voter_round);
        for to in (0..self.size()).filter(|to| names.contains(&Self::name(*to))) {
            if self.delivers_voter_message(index, to) {
                let is_late = self.vote_network.is_some() && self.random_below(8) == 0;
                let delay = self.random_below(if is_late { 10_000 * MS } else { length });
                self.schedule_voters(
                    to,
                    delay,
                    VoterRoundEvent::Request((index, process, round_id), request.clone()),
                );
            }
        }
        self.schedule_voters(index, length, VoterRoundEvent::RoundEnds(round_id));
    }

    fn delivers_voter_message(&mut self, from: usize, to: usize) -> bool {
        let loss = self.vote_network.unwrap_or(self.network).loss;
        from == to || (!self.cut.contains(&(from, to)) && self.random_below(1_000) >= loss)
    }

    fn step_voters(&mut self, index: usize, event: VoterEvent) -> VoterAction {
        let Some(record) = self.voter_disks[index].clone() else {
            return VoterAction::None;
        };
        let input = VoterInput {
            record,
            target: self.voters[index].iter().cloned().collect(),
            event,
        };
        self.input(
            index,
            Input::Command(INTERNAL_COMMAND_ID, Command::Voters(Box::new(input))),
        );
        let Some(Reply::Voters(output)) = self.replies.remove(&INTERNAL_COMMAND_ID) else {
            return VoterAction::None;
        };
        self.voter_disks[index] = Some(output.0);
        output.1
    }
}
