//! Adopts later voter lists, and votes on the successor of the current one (rules 43 and 44).

use castor_proto::ids::{Ballot, NodeName};
use castor_proto::voters::{
    VoterHistory, VoterList, VoterPhase, VoterReply, VoterRequest, VoterStep,
};

use super::{ROUND_TIMEOUT, VoterReplies};
use crate::{Engine, Micros};

impl Engine {
    pub(super) fn on_voter_request(&mut self, request: VoterRequest) -> VoterReply {
        if let Some(list) = &request.list {
            self.adopt_list(list);
        }
        let record = &self.voters.record;
        let is_acceptor = request.list.is_some_and(|list| {
            record.is_acceptor_of(&list) && list.names.contains(&self.config.me.node)
        });
        let may_promise = |ballot: &Ballot| is_acceptor && *ballot >= record.promised;
        if request.step != VoterStep::Poll
            && !std::mem::replace(&mut self.voters.has_seen_ballot, true)
        {
            self.voters.changing_until = self.now.mono + ROUND_TIMEOUT;
        }
        let mut used = None;
        match request.step {
            VoterStep::Prepare(ballot) if may_promise(&ballot) => {
                self.voters.record.promised = ballot
            }
            VoterStep::Accept(ballot, next) if may_promise(&ballot) && next.names.is_valid() => {
                self.voters.record.promised = ballot;
                if self
                    .voters
                    .record
                    .accepted
                    .replace((ballot, next))
                    .is_none()
                {
                    self.voters.changing_until = self.now.mono + ROUND_TIMEOUT;
                }
                used = Some(self.list_used_codes());
            }
            VoterStep::Transfer { next, used, .. } => {
                self.mark_used_codes(&used);
                if self.voters.handover.replace((next, used.horizon)).is_none() {
                    self.voters.changing_until = self.now.mono + ROUND_TIMEOUT;
                }
            }
            VoterStep::Poll | VoterStep::Prepare(_) | VoterStep::Accept(..) => {}
        }
        VoterReply {
            member: self.config.me.clone(),
            phase: self.voter_phase(),
            record: self.voters.record.clone(),
            target: self.voters.target.clone(),
            used,
        }
    }

    fn voter_phase(&self) -> VoterPhase {
        if self.is_draining() {
            VoterPhase::Draining
        } else if self.is_ready() && self.has_outlasted_predecessor(self.now.mono) {
            VoterPhase::Ready
        } else {
            VoterPhase::Starting
        }
    }

    /// Returns whether all rounds and claims that an earlier process replied to had ended by `at`.
    fn has_outlasted_predecessor(&self, at: Micros) -> bool {
        self.config.first_start || at > self.voters.started_at + ROUND_TIMEOUT
    }

    /// Adopts a list unless this node knows a later one.
    pub(super) fn adopt_list(&mut self, list: &VoterList) {
        let record = &mut self.voters.record;
        let order = Some(list.rank()).cmp(&record.list.as_ref().map(VoterList::rank));
        if order.is_lt() || !list.names.is_valid() {
            return;
        }
        let is_witness = list.witnesses.contains(&self.config.me);
        if is_witness {
            record.history = VoterHistory::Complete;
        }
        if order.is_eq() {
            return;
        }
        let is_first = record.list.replace(list.clone()).is_none() && list.epoch == 0;
        (record.promised, record.accepted) = (Ballot::default(), None);
        self.voters.has_seen_ballot = false;
        self.voters.changing_until = self.now.mono + ROUND_TIMEOUT;
        if !is_first || list.names != self.config.voters {
            self.switch_voters(list.names.clone());
        }
        let handover = self.voters.handover.take().filter(|(next, _)| next == list);
        if let Some((_, horizon)) = handover.filter(|_| is_witness) {
            self.votes.lower_horizon(horizon);
        }
    }

    /// Lets a voter with an empty state folder vote, once a poll shows that no successor can have been chosen with its help.
    pub(super) fn recover_history(
        &mut self,
        list: &VoterList,
        replies: &VoterReplies,
        polled_at: Micros,
    ) {
        let me = &self.config.me.node;
        if self.voters.record.history == VoterHistory::Complete
            || !list.names.contains(me)
            || !self.has_outlasted_predecessor(polled_at)
        {
            return;
        }
        let record_of = |name: &NodeName| replies.get(name).map(|reply| &reply.record);
        let others = list.names.select(|name| name != me);
        let complete = others.select(|name| {
            self.votes_as_legacy(name, &list.names)
                || record_of(name).is_some_and(|record| record.is_acceptor_of(list))
        });
        // This many voters intersect every majority.
        let overlaps = complete.len() >= list.names.len().div_ceil(2);
        // Without this, a sole voter or a majority could never be replaced.
        let has_heard_all = others.iter().all(|name| self.has_replied(name, replies))
            && self.reaches_majority(replies);
        let has_successor = replies
            .values()
            .any(|reply| reply.record.accepted.is_some());
        if (overlaps || has_heard_all) && !has_successor {
            let promised = replies.values().map(|reply| reply.record.promised).max();
            self.voters.record.promised = promised.unwrap_or_default();
            self.voters.record.history = VoterHistory::Complete;
        }
    }
}
