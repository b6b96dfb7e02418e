//! Moves the voter list to the target: poll, prepare, accept, transfer (rule 43).

use std::collections::{BTreeMap, BTreeSet};

use castor_proto::ids::{Ballot, NodeName};
use castor_proto::voters::{VoterList, VoterPhase, VoterReply, VoterSet, VoterStep};

use super::{ROUND_TIMEOUT, VoterAction, VoterChangeBlocked, VoterReplies, VoterRound};
use crate::Engine;

impl Engine {
    pub(super) fn on_voter_replies(
        &mut self,
        replies: &VoterReplies,
        legacy: BTreeSet<NodeName>,
    ) -> Option<VoterAction> {
        self.voters.legacy.extend(legacy);
        self.voters
            .legacy
            .retain(|name| !replies.contains_key(name) && self.peers.get(name).is_some());
        for list in replies
            .values()
            .filter_map(|reply| reply.record.list.as_ref())
        {
            self.adopt_list(list);
        }
        let round = self.voters.round.take()?;
        if round.request.list != self.voters.record.list {
            return Some(self.poll_voters(round.is_recovery));
        }
        let is_late = self.now.mono > round.sent_at + ROUND_TIMEOUT;
        match (&round.request.step, &round.request.list) {
            (VoterStep::Transfer { next, .. }, _) => next
                .names
                .has_majority(|name| replies.contains_key(name))
                .then(|| self.announce_list(next)),
            _ if is_late => None,
            (VoterStep::Poll, _) => {
                let result = self.on_polled(&round, replies);
                let is_retry = matches!(
                    (&result, &self.voters.blocked),
                    (
                        Ok(VoterAction::Send(..)),
                        Some(VoterChangeBlocked::NotStored(_))
                    )
                );
                if !is_retry {
                    self.voters.blocked = result.as_ref().err().cloned();
                }
                result.ok()
            }
            (VoterStep::Prepare(ballot), Some(list)) => {
                let action = self.on_prepared(list, *ballot, replies);
                let silent = self.find_silent(replies);
                self.voters.blocked = (action.is_none() && !silent.is_empty())
                    .then_some(VoterChangeBlocked::NotStored(silent));
                action
            }
            (VoterStep::Accept(_, next), Some(list)) => {
                self.on_successor_accepted(list, next, replies)
            }
            (_, None) => None,
        }
    }

    fn announce_list(&mut self, list: &VoterList) -> VoterAction {
        self.adopt_list(list);
        self.poll_voters(false)
    }

    fn on_polled(
        &mut self,
        round: &VoterRound,
        replies: &VoterReplies,
    ) -> Result<VoterAction, VoterChangeBlocked> {
        let Some(list) = &round.request.list else {
            self.require_all_replies(replies)?;
            let first = match self.make_first_list(replies) {
                Err(VoterChangeBlocked::NotReady(_) | VoterChangeBlocked::Minority)
                    if round.is_recovery =>
                {
                    Some(self.make_recovery_list(replies))
                }
                first => first?,
            };
            return Ok(first.map_or(VoterAction::None, |first| self.announce_list(&first)));
        };
        if let Some(forced) = self.follow_legacy_majority(list, replies) {
            return Ok(self.announce_list(&forced));
        }
        let history = self.voters.record.history;
        self.recover_history(list, replies, round.sent_at);
        if history != self.voters.record.history {
            return Ok(self.poll_voters(round.is_recovery));
        }
        self.voters.proposal = match self.choose_successor(list, replies) {
            Err(VoterChangeBlocked::NoQuorum(_)) if round.is_recovery => {
                return Ok(self.announce_list(&self.make_recovery_list(replies)));
            }
            successor => successor?,
        };
        // Several proposers would be safe, but would outbid each other.
        let leader = replies
            .values()
            .find(|reply| reply.phase == VoterPhase::Ready);
        if self.voters.proposal.is_none()
            || leader.is_none_or(|leader| leader.member != self.config.me)
        {
            return Ok(VoterAction::None);
        }
        let highest = replies
            .values()
            .map(|reply| reply.record.promised.round)
            .max()
            .unwrap_or(0);
        let ballot = Ballot {
            round: highest.saturating_add(1),
            nonce: self.random.u64(),
        };
        Ok(self.start_voter_round(
            replies.keys().cloned().collect(),
            VoterStep::Prepare(ballot),
            false,
        ))
    }

    /// Returns the list to propose, or `None` if no change is needed.
    fn choose_successor(
        &self,
        list: &VoterList,
        replies: &VoterReplies,
    ) -> Result<Option<VoterList>, VoterChangeBlocked> {
        let is_acceptor = |name: &NodeName| {
            replies
                .get(name)
                .is_some_and(|reply| reply.record.is_acceptor_of(list))
        };
        // A voter that has stopped cannot resume, so an interrupted change must be completed.
        if let Some(pending) = find_accepted(replies.values()) {
            require_quorum(&list.names, is_acceptor)?;
            require_quorum(&pending.names, |name| replies.contains_key(name))?;
            return Ok(Some(pending));
        }
        require_quorum(&list.names, |name| {
            is_acceptor(name) || self.votes_as_legacy(name, &list.names)
        })?;
        let Some(target) = find_common_target(replies)?.filter(|target| *target != list.names)
        else {
            return Ok(None);
        };
        if !self.voters.legacy.is_empty() {
            return Err(VoterChangeBlocked::Legacy(
                self.voters.legacy.iter().cloned().collect(),
            ));
        }
        self.require_all_replies(replies)?;
        let is_ready = |name: &NodeName| {
            replies
                .get(name)
                .is_some_and(|reply| reply.phase == VoterPhase::Ready)
        };
        let unready = target.select(|name| !is_ready(name));
        // A voter that is starting would miss the handover, and abstain for a minute.
        let is_needed = |name: &NodeName| {
            !list.names.contains(name)
                || replies
                    .get(name)
                    .is_some_and(|reply| reply.phase == VoterPhase::Starting)
        };
        if !target.has_majority(is_ready) || unready.iter().any(is_needed) {
            return Err(VoterChangeBlocked::NotReady(unready));
        }
        Ok(Some(make_list(
            list.recoveries,
            list.epoch.saturating_add(1),
            target,
            replies,
        )))
    }

    fn on_prepared(
        &mut self,
        list: &VoterList,
        ballot: Ballot,
        replies: &VoterReplies,
    ) -> Option<VoterAction> {
        let has_promised = |reply: &&VoterReply| {
            reply.record.is_acceptor_of(list) && reply.record.promised == ballot
        };
        let promised = list
            .names
            .select(|name| replies.get(name).filter(has_promised).is_some());
        require_quorum(&list.names, |name| promised.contains(name)).ok()?;
        let next =
            find_accepted(replies.values().filter(has_promised)).or(self.voters.proposal.take())?;
        // Do not stop the current voters for a successor that could not take over.
        require_quorum(&next.names, |name| replies.contains_key(name)).ok()?;
        Some(self.start_voter_round(promised.to_vec(), VoterStep::Accept(ballot, next), false))
    }

    fn on_successor_accepted(
        &mut self,
        list: &VoterList,
        next: &VoterList,
        replies: &VoterReplies,
    ) -> Option<VoterAction> {
        let report_of = |name: &NodeName| replies.get(name)?.used.as_ref();
        let sources = list.names.select(|name| report_of(name).is_some());
        require_quorum(&list.names, |name| sources.contains(name)).ok()?;
        let used =
            self.merge_used_codes(&list.names, sources.iter().filter_map(report_of).collect());
        let receivers = next
            .names
            .select(|name| *name == self.config.me.node || self.reaches_node(name));
        Some(self.start_voter_round(
            receivers.to_vec(),
            VoterStep::Transfer {
                next: next.clone(),
                sources,
                used,
            },
            false,
        ))
    }
}

fn require_quorum(
    names: &VoterSet,
    is_present: impl Fn(&NodeName) -> bool,
) -> Result<(), VoterChangeBlocked> {
    if names.has_majority(&is_present) {
        Ok(())
    } else {
        Err(VoterChangeBlocked::NoQuorum(
            names.select(|name| !is_present(name)),
        ))
    }
}

/// The successor that was accepted at the highest ballot.
fn find_accepted<'a>(replies: impl Iterator<Item = &'a VoterReply>) -> Option<VoterList> {
    let accepted = replies.filter_map(|reply| reply.record.accepted.as_ref());
    accepted
        .max_by_key(|(ballot, _)| ballot)
        .map(|(_, list)| list.clone())
}

/// Returns the target that all nodes share, ignoring nodes that have none or are draining.
pub(super) fn find_common_target(
    replies: &VoterReplies,
) -> Result<Option<VoterSet>, VoterChangeBlocked> {
    let mut targets = BTreeMap::<VoterSet, Vec<NodeName>>::new();
    for (name, reply) in replies {
        if reply.phase != VoterPhase::Draining && reply.target.is_valid() {
            targets
                .entry(reply.target.clone())
                .or_default()
                .push(name.clone());
        }
    }
    match targets.len() {
        0 | 1 => Ok(targets.into_keys().next()),
        _ => Err(VoterChangeBlocked::TargetsDiffer(targets)),
    }
}

pub(super) fn make_list(
    recoveries: u64,
    epoch: u64,
    names: VoterSet,
    replies: &VoterReplies,
) -> VoterList {
    let witnesses = names
        .iter()
        .filter_map(|name| Some(replies.get(name)?.member.clone()))
        .collect();
    VoterList {
        recoveries,
        epoch,
        names,
        witnesses,
    }
}
