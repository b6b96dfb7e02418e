//! Decides when a restore moves to its next stage, and when it gives up.

use std::collections::BTreeSet;

use castor_proto::ids::{Member, NodeName};
use castor_proto::journal::{RestorePolicy, RestoreStage};
use castor_proto::time::TicketTime;

use super::closed_set;
use super::downtime::{self, HostReading};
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
        restore.stage = stage;
        // A read cannot be canceled, so ignore the rest of it.
        restore.loading = None;
    }

    pub(super) fn update_restore_policy(&mut self) {
        let reported = self.offers().map(|(_, offer)| offer.policy).max();
        self.raise_restore_policy(reported.unwrap_or(RestorePolicy::Wait));
        if self.now.mono >= self.journal.restore.waiting_since + self.config.restore_wait {
            self.raise_restore_policy(RestorePolicy::TimedOut);
        }
        let restore = &self.journal.restore;
        if restore.policy == RestorePolicy::Discard
            && (RestoreStage::Waiting..RestoreStage::LoadingSessions).contains(&restore.stage)
        {
            self.discard_journal(SkipReason::Discarded);
            self.set_restore_stage(RestoreStage::Skipped);
        }
    }

    pub(super) fn await_members(&mut self) {
        let policy = self.journal.restore.policy;
        let absent = self.absent_members();
        if policy == RestorePolicy::Wait && !absent.is_empty() {
            return self.show_absent_members();
        }
        if let Err(problem) = self.resume_ticket_time() {
            // Starting would replace the journal, and a clock that far ahead breaks most logins.
            let patience = match problem {
                ClockProblem::Behind => RestorePolicy::Wait,
                ClockProblem::Ahead => RestorePolicy::TimedOut,
            };
            if policy <= patience {
                self.journal.restore.status = Some(RestoreStatus::WaitingForClock(problem));
                return;
            }
            self.discard_journal(SkipReason::Clock(problem));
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

    /// Shows whose journals this node waits for, unless the cluster is new.
    pub(super) fn show_absent_members(&mut self) {
        let has_served = self
            .present_journals()
            .values()
            .any(|journal| journal.header.serving_since > TicketTime::ZERO);
        let absent = self.absent_members();
        if has_served && !absent.is_empty() {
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

    /// Continues the ticket time of the newest journal, unless a peer has already chosen a time.
    fn resume_ticket_time(&mut self) -> Result<(), ClockProblem> {
        let journals = self.present_journals();
        let contents = journals
            .values()
            .filter_map(|journal| journal.header.contents.as_ref());
        let newest = contents.max_by_key(|contents| contents.written_at);
        let Some(newest) = newest.filter(|_| !self.clock.is_agreed()) else {
            return Ok(());
        };
        let hosts = self.offers().map(|(peer, offer)| HostReading {
            time: offer.host_time + self.report_age_ms(peer),
            uptime_ms: offer.uptime_ms + self.report_age_ms(peer),
            written_wall: offer.header.contents.as_ref().map(|own| own.written_wall),
        });
        let hosts: Vec<HostReading> = hosts.chain([self.read_host()]).collect();
        let chosen = self
            .offers()
            .filter_map(|(peer, _)| self.reported_time(peer));
        let time = match chosen.max().filter(|time| *time >= newest.written_at) {
            Some(time) => time,
            None => downtime::estimate_ticket_time(newest, &hosts, self.config.tolerance_ms)?,
        };
        self.journal.restore.has_estimated_time = true;
        self.adopt_ticket_time(time);
        Ok(())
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

    pub(super) fn discard_journal(&mut self, reason: SkipReason) {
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
