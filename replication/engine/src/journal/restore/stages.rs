//! Decides when a restore moves to its next stage, and when it gives up.

use std::collections::BTreeSet;

use castor_proto::ids::{Member, NodeName};
use castor_proto::journal::{RestorePolicy, RestoreStage};
use castor_proto::time::TicketTime;

use super::closed_set;
use crate::config::{MS, Micros};
use crate::membership::peers::Peer;
use crate::timers::Timer;
use crate::{ClockProblem, Engine, RestoreStatus, SkipReason};

/// After this long, the restored nodes are ready and can share the unsent logout requests.
const LOGOUT_DELIVERY_DELAY: Micros = 3_000 * MS;

impl Engine {
    pub(in crate::journal) fn set_restore_stage(&mut self, stage: RestoreStage) {
        let restore = &mut self.journal.restore;
        if restore.stage == RestoreStage::Loaded && stage == RestoreStage::Active {
            let at = self.now.mono + LOGOUT_DELIVERY_DELAY;
            self.timers.set(at, Timer::RestoredLogouts);
        }
        let was_opening = std::mem::replace(&mut restore.stage, stage) == RestoreStage::Opening;
        // A read cannot be canceled, so ignore the rest of it.
        restore.loading = None;

        if was_opening && stage != RestoreStage::Opening {
            let is_due = |peer: &&Peer| peer.is_reachable() && !peer.inbound.started;
            let due = self.peers.iter().filter(is_due);
            for peer in due.map(|peer| peer.member.clone()).collect::<Vec<_>>() {
                self.subscribe(&peer);
            }
        }
    }

    pub(super) fn update_restore_policy(&mut self) {
        let reported = self.offers().map(|(_, offer)| offer.policy).max();
        self.raise_restore_policy(reported.unwrap_or(RestorePolicy::Wait));

        let restore = &self.journal.restore;
        let is_majority_done = restore.majority_since.is_some_and(|since| {
            self.now.mono >= since.max(restore.waiting_since) + self.config.majority_restore_wait
        });
        if is_majority_done || self.is_restore_wait_over() {
            self.raise_restore_policy(RestorePolicy::TimedOut);
        }

        let restore = &self.journal.restore;
        if restore.policy == RestorePolicy::Discard
            && (RestoreStage::Waiting..RestoreStage::LoadingSessions).contains(&restore.stage)
        {
            self.withdraw_journal(SkipReason::Discarded);
            self.journal.writer.archive.discard_all();
            self.set_restore_stage(RestoreStage::Skipped);
        }
    }

    fn is_restore_wait_over(&self) -> bool {
        self.now.mono >= self.journal.restore.waiting_since + self.config.restore_wait
    }

    pub(in crate::journal) fn track_restore_majority(&mut self) {
        if self.journal.is_active() {
            return;
        }
        let has_majority = self.present_journals().len() > self.absent_members().len();
        let since = &mut self.journal.restore.majority_since;
        *since = has_majority.then(|| since.unwrap_or(self.now.mono));
    }

    pub(super) fn await_members(&mut self) {
        let policy = self.journal.restore.policy;
        let absent = self.absent_members();
        if policy == RestorePolicy::Wait && !absent.is_empty() {
            return self.show_absent_members();
        }

        if let Err(problem) = self.resume_ticket_time() {
            // A clock that far ahead also breaks most logins.
            let may_start = policy >= RestorePolicy::Proceed
                || (problem == ClockProblem::Behind && self.is_restore_wait_over())
                || self.estimate_from_archive().is_some();
            if !may_start {
                self.journal.restore.status = Some(RestoreStatus::WaitingForClock(problem));
                return;
            }
            self.resume_without_downtime();
            self.withdraw_journal(SkipReason::Clock(problem));
        }

        if self.journal.restore.header.contents.is_some() {
            self.journal.restore.status = Some(RestoreStatus::Merging);
            self.set_restore_stage(RestoreStage::LoadingRevocations);
        } else if absent.is_empty() {
            self.journal
                .restore
                .status
                .take_if(|status| status.is_waiting());
            self.set_restore_stage(RestoreStage::Skipped);
        } else {
            self.skip_restore(SkipReason::MissingJournals(absent));
        }
    }

    /// Returns whether a node that has served before offers its journal.
    pub(crate) fn has_journals_to_restore(&self) -> bool {
        self.present_journals()
            .values()
            .any(|journal| journal.header.serving_since > TicketTime::ZERO)
    }

    /// Shows whose journals this node waits for, unless the cluster is new.
    pub(super) fn show_absent_members(&mut self) {
        let absent = self.absent_members();
        if self.has_journals_to_restore() && !absent.is_empty() {
            self.journal.restore.status = Some(RestoreStatus::WaitingForJournals(absent));
        }
    }

    /// Lists the known and remembered nodes that have not said what they have.
    fn absent_members(&self) -> Vec<NodeName> {
        let journals = self.present_journals();
        let remembered = journals
            .values()
            .flat_map(|journal| &journal.header.members);
        let known = self.peers.iter().map(|peer| &peer.member.node);
        let is_absent =
            |node: &&NodeName| !journals.contains_key(node) && !self.lacks_journal(node);
        let absent: BTreeSet<&NodeName> = remembered.chain(known).filter(is_absent).collect();
        absent.into_iter().cloned().collect()
    }

    pub(super) fn merge_revocations(&mut self) {
        let restore = &self.journal.restore;
        let (Some(contents), journals) = (&restore.header.contents, self.present_journals()) else {
            return;
        };
        if let Some(node) = closed_set::find_successor(contents, &journals) {
            return self.skip_restore(SkipReason::Superseded(node.clone()));
        }
        let required = closed_set::find_required(contents, &journals);
        if !required.lost.is_empty() || required.absent.iter().any(|node| self.lacks_journal(node))
        {
            let missing = required.lost.union(&required.absent).cloned().collect();
            return self.skip_restore(SkipReason::MissingJournals(missing));
        }
        // Journals outside the set may have the revocations of another side of a partition.
        let is_merged =
            |member: &Member| *member == self.config.me || restore.merged.contains(member);
        let sources = self.offers().filter(|(peer, offer)| {
            offer.header.contents.is_some() && !is_merged(&peer.member) && self.may_merge_with(peer)
        });
        let sources: Vec<&Peer> = sources.map(|(peer, _)| peer).collect();
        if !sources.is_empty() {
            let is_ready = |peer: &&Peer| {
                peer.journal.stage() >= Some(RestoreStage::Merging)
                    && peer.journal.confirmed.is_some()
            };
            let ready = sources.into_iter().filter(is_ready);
            let ready: Vec<Member> = ready.map(|peer| peer.member.clone()).collect();
            return ready.iter().for_each(|peer| self.compare_with(peer));
        }
        let unmerged = required
            .present
            .into_iter()
            .filter(|member| !is_merged(member));
        let missing: Vec<NodeName> = unmerged
            .map(|member| member.node)
            .chain(required.absent)
            .collect();
        if missing.is_empty() {
            self.journal.restore.status = Some(RestoreStatus::Merging);
            self.set_restore_stage(RestoreStage::Merged);
        } else if restore.policy == RestorePolicy::Wait {
            self.journal.restore.status = Some(RestoreStatus::WaitingForJournals(missing));
        } else {
            self.skip_restore(SkipReason::MissingJournals(missing));
        }
    }

    /// Returns whether the peer's revocations can be fetched, now or once it has loaded them. Its
    /// journal must first name this process. With another ticket time it may have dropped some.
    fn may_merge_with(&self, peer: &Peer) -> bool {
        let is_faulty = peer
            .journal
            .health()
            .is_some_and(|health| health.is_faulty());
        let is_near = |time: TicketTime| {
            time.signed_millis_since(self.ticket_time()).unsigned_abs() <= self.config.tolerance_ms
        };
        (peer.journal.confirmed.is_some() || !is_faulty)
            && self.reported_time(peer).is_none_or(is_near)
    }

    /// Leaves the sessions on disk. The peers can still fetch the revocations.
    fn skip_restore(&mut self, reason: SkipReason) {
        self.journal.restore.status = Some(RestoreStatus::Skipped(reason));
        self.set_restore_stage(RestoreStage::Skipped);
        self.report_restore();
    }

    /// Sets the journal aside, and no longer offers it to the restore at the start.
    pub(super) fn withdraw_journal(&mut self, reason: SkipReason) {
        self.journal.writer.discard();
        let restore = &mut self.journal.restore;
        restore
            .status
            .take_if(|status| !matches!(status, RestoreStatus::Skipped(_)));
        if restore.header.contents.take().is_some() {
            restore.status.get_or_insert(RestoreStatus::Skipped(reason));
            self.report_restore();
        }
    }
}
