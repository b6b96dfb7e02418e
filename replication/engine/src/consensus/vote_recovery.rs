//! Vote recovery: a restarted voter finds out from the other voters which tokens it must not vote
//! on (rule 41).
//!
//! This is the diskless recovery of Viewstamped Replication, applied to each code. Every quorum
//! that included the earlier process also included another voter. A code on which enough other
//! voters have never voted is therefore unused.

use std::collections::BTreeMap;

use castor_proto::ids::{Member, NodeName};
use castor_proto::ticket::TicketKey;
use castor_proto::time::WallMs;

use crate::config::{MS, Micros};
use crate::consensus::single_use::{OneTimeToken, is_after};
use crate::membership::peers::Peer;
use crate::membership::reachability::MfaQuorum;
use crate::{Engine, Reply};

/// Keeps a report small enough for one response.
const MAX_REPORT_TOKENS: usize = 20_000;

/// How long a draining voter waits for a restarted one to fetch its report, once the report is
/// available.
const FETCH_TIME: Micros = 2_000 * MS;

/// A voter's summary of its votes, for another voter that has restarted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoteReport {
    /// The incarnation that the report is for.
    pub to: Member,
    /// Digest of the list of voters.
    pub voters: u64,
    /// The report is complete for all steps after this one.
    pub horizon: u64,
    /// The latest code step and the latest value expiry whose votes were deleted.
    pub deleted: (u64, WallMs),
    /// The tokens that may have been used.
    pub voted: Vec<OneTimeToken>,
}

/// A node's knowledge of votes beyond those in its stored tickets.
#[derive(Default)]
pub(crate) struct VoteMemory {
    /// As [`Config::step_ms`](crate::Config::step_ms).
    step_ms: u64,
    /// Up to this step, an earlier process or another list of voters may have decided codes unknown here.
    horizon: u64,
    /// The horizon before the recovery. Up to it an earlier process may have opened ballot 0.
    horizon_before_recovery: u64,
    /// For each peer, the step after which it has voted only under this node's voter list.
    same_list_after: BTreeMap<NodeName, u64>,
    reports: BTreeMap<NodeName, VoteReport>,
    /// Tokens that may have been used, ordered by expiry. Each maps to the only ticket that may
    /// still be voted on, if any.
    marks: BTreeMap<(WallMs, OneTimeToken), Option<TicketKey>>,
}

impl VoteMemory {
    pub(crate) fn new(step_ms: u64) -> Self {
        Self {
            step_ms,
            ..Self::default()
        }
    }

    /// Returns whether the votes of all incarnations of this node on `step` are accounted for.
    pub(crate) fn covers(&self, step: u64) -> bool {
        is_after(step, self.horizon)
    }

    /// Whether an earlier process may have opened ballot 0 for this step.
    pub(crate) fn was_recovered(&self, step: u64) -> bool {
        !is_after(step, self.horizon_before_recovery)
    }

    /// Treats all votes up to `step` as unknown.
    pub(crate) fn raise_horizon(&mut self, step: u64) {
        if self.covers(step) {
            self.horizon = step;
        }
        self.reports.clear();
    }

    /// Records that other voters have reported every token used after the step `horizon`.
    pub(crate) fn lower_horizon(&mut self, horizon: u64) {
        if horizon < self.horizon {
            self.horizon_before_recovery = self.horizon_before_recovery.max(self.horizon);
            self.horizon = horizon;
        }
    }

    pub(crate) fn marked_tokens(&self) -> impl Iterator<Item = OneTimeToken> {
        self.marks.keys().map(|(_, token)| *token)
    }

    /// Called when the voter list changes.
    pub(crate) fn clear_peer_horizons(&mut self) {
        self.same_list_after.clear();
    }

    /// Prevents votes on any ticket for this token other than `ticket`.
    pub(crate) fn mark(&mut self, token: OneTimeToken, ticket: Option<TicketKey>) {
        let (_, expiry) = token.validity(self.step_ms);
        self.marks.entry((expiry, token)).or_insert(ticket);
    }

    /// Returns whether the token may have been used through a different ticket, or by an earlier
    /// process.
    pub(crate) fn is_marked(&self, token: OneTimeToken, ticket: Option<TicketKey>) -> bool {
        let (_, expiry) = token.validity(self.step_ms);
        let mark = self.marks.get(&(expiry, token));
        mark.is_some_and(|mark| mark.is_none() || *mark != ticket)
    }
}

/// Keeps the latest entries that fit into a report. Returns the latest step that is incomplete.
pub(crate) fn truncate_report(voted: &mut Vec<OneTimeToken>, step_ms: u64) -> u64 {
    let step_of = |token: &OneTimeToken| token.validity(step_ms).0.as_millis() / step_ms;
    voted.sort_unstable_by_key(|token| (std::cmp::Reverse(step_of(token)), *token));
    let truncated_step = voted.get(MAX_REPORT_TOKENS).map_or(0, step_of);
    voted.truncate(MAX_REPORT_TOKENS);
    truncated_step
}

impl Engine {
    /// Returns the step after which this node votes.
    pub(crate) fn horizon(&self) -> u64 {
        if self.is_list_in_force() {
            self.known_horizon()
        } else {
            u64::MAX
        }
    }

    /// Returns the step after which this node knows its own votes. It is `u64::MAX` until the wall
    /// time is confirmed.
    pub(crate) fn known_horizon(&self) -> u64 {
        if self.wall_clock.is_confirmed() {
            self.votes.horizon
        } else {
            u64::MAX
        }
    }

    /// Updates `same_list_after` from the peers' notices. A peer's horizon is never earlier than
    /// the step at which it adopted its voter list.
    pub(crate) fn update_peer_horizons(&mut self) {
        let own_digest = self.config.voters.digest();
        let horizons = &mut self.votes.same_list_after;
        horizons.retain(|node, _| self.config.voters.contains(node));
        for (node, notice) in &self.notices {
            if notice.voters == own_digest {
                let after = horizons.entry(node.clone()).or_insert(notice.horizon);
                *after = notice.horizon.min(*after);
            } else {
                horizons.remove(node);
            }
        }
    }

    pub(crate) fn quorum(&self) -> MfaQuorum {
        let (own_digest, step) = (
            self.config.voters.digest(),
            self.wall_time().as_millis() / self.config.step_ms,
        );
        let can_vote = |peer: &&Peer| {
            let notice = self.notices.get(&peer.member.node);
            self.config.is_voter(&peer.member.node)
                && notice.is_none_or(|notice| notice.voters == own_digest && notice.horizon < step)
        };
        let voting = self.reached_peers().filter(can_vote).count();
        match voting + usize::from(self.voting_delay_ms() == Some(0)) {
            _ if self.config.voters.is_empty() => MfaQuorum::NoVoters,
            voting if 2 * voting > self.config.voters.len() => MfaQuorum::Present,
            // Notices lag behind a voter change. Wrongly reporting a lost quorum would let rule 42
            // accept a code again.
            _ if self.are_voters_changing() && self.reachability.quorum == MfaQuorum::Present => {
                MfaQuorum::Present
            }
            _ => MfaQuorum::Lost,
        }
    }

    /// Returns the voters whose reports this node still needs.
    pub fn wanted_reports(&self) -> Vec<NodeName> {
        let is_abstaining =
            self.wall_clock.is_confirmed() && self.voting_delay_ms().is_some_and(|ms| ms > 0);
        let voters = self.reached_peers().map(|peer| &peer.member.node);
        let voters = voters.filter(|node| is_abstaining && self.config.is_voter(node));
        let missing = voters.filter(|node| !self.votes.reports.contains_key(node));
        missing.cloned().collect()
    }

    pub(crate) fn report_votes(&mut self, command_id: u64, to: &NodeName) {
        let report = self.build_vote_report(to);
        if let Some(peer) = self.peers.get_mut(to) {
            peer.has_fetched_vote_report |= report.is_some();
        }
        self.reply(command_id, Reply::VoteReport(report.map(Box::new)));
    }

    fn build_vote_report(&self, to: &NodeName) -> Option<VoteReport> {
        let peer = self.peers.get(to).filter(|peer| peer.is_reachable())?;
        // Until then, a running claim may hold a vote of the earlier process without having reached
        // this node.
        let is_settled = self.now.mono > peer.linked_at + self.config.claim_deadline;
        let horizon = self.horizon().max(*self.votes.same_list_after.get(to)?);
        if !is_settled || horizon == u64::MAX || !self.config.is_voter(&self.config.me.node) {
            return None;
        }
        let mut voted: Vec<OneTimeToken> = self
            .single_use
            .voted_tokens()
            .chain(self.votes.marked_tokens())
            .collect();
        let truncated_step = truncate_report(&mut voted, self.config.step_ms);
        Some(VoteReport {
            to: peer.member.clone(),
            voters: self.config.voters.digest(),
            horizon: horizon.max(truncated_step),
            deleted: self.single_use.deleted_votes(),
            voted,
        })
    }

    pub(crate) fn on_vote_report(&mut self, from: NodeName, report: VoteReport) {
        let is_for_this_node =
            report.to == self.config.me && report.voters == self.config.voters.digest();
        if !is_for_this_node || !self.config.is_voter(&from) || !self.wall_clock.is_confirmed() {
            return;
        }
        let (step, until) = report.deleted;
        self.single_use.merge_deleted_votes(step, until);
        for token in &report.voted {
            self.votes.mark(*token, None);
        }
        let voted = Vec::new();
        self.votes
            .reports
            .insert(from, VoteReport { voted, ..report });
        // This many other voters intersect every quorum.
        let needed = self.config.voters.len().div_ceil(2);
        let mut horizons: Vec<u64> = self
            .votes
            .reports
            .values()
            .map(|report| report.horizon)
            .collect();
        horizons.sort_unstable();
        if let Some(horizon) = horizons.get(needed - 1) {
            self.votes.lower_horizon(*horizon);
        }
    }

    /// Returns whether a recently restarted voter still needs this node's report, which a rolling
    /// restart would otherwise destroy.
    pub(crate) fn owes_report(&self) -> bool {
        let wait = self.config.claim_deadline + FETCH_TIME;
        let needs_report = |peer: &Peer| {
            let is_new = self.now.mono < peer.linked_at + wait;
            is_new && !peer.has_fetched_vote_report && self.config.is_voter(&peer.member.node)
        };
        self.voting_delay_ms() == Some(0) && self.reached_peers().any(needs_report)
    }

    pub(crate) fn expire_marks(&mut self) {
        let cutoff = self
            .wall_time()
            .saturating_sub(2 * self.config.tolerance_ms);
        while let Some(first) = self.votes.marks.first_entry()
            && first.key().0 < cutoff
        {
            let ((_, token), _) = first.remove_entry();
            self.single_use.record_deleted_vote(token);
        }
    }
}
