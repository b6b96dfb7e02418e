//! Restores the journal when no peer serves (rules J4, J6 and J9).
//!
//! Each node decides about its own journal, so the nodes need not agree. A node first loads the
//! revocations, which is always safe, and fetches those of its peers. Only then does it load
//! sessions. A failure at any step therefore loses sessions at worst, and never revives one.

use std::collections::BTreeSet;

use castor_proto::delta::Entry;
use castor_proto::ids::{Member, NodeName};
use castor_proto::journal::{JournalHeader, RestoreOffer, RestorePolicy, RestoreStage};
use castor_proto::message::Phase;
use castor_proto::time::TicketTime;

use super::closed_set::{self, PresentJournal, PresentJournals};
use super::downtime::{self, HostReading};
use super::io::{FoundJournal, JournalSection};
use super::status::{ClockProblem, RestoreStatus, SkipReason};
use crate::config::{MS, Micros};
use crate::membership::peers::Peer;
use crate::timers::Timer;
use crate::{Engine, EngineEvent, Reply};

/// A restore gives up on a disk that is stalled for this long.
const READ_TIMEOUT: Micros = 30_000 * MS;

/// After this long, the restored nodes are ready and can share the unsent logout requests.
const LOGOUT_DELIVERY_DELAY: Micros = 3_000 * MS;

pub(super) struct Restore {
    pub(super) stage: RestoreStage,
    pub(super) status: Option<RestoreStatus>,
    pub(super) waiting_since: Micros,
    started_at: Micros,
    policy: RestorePolicy,
    /// The header that this node offers. It stays valid after a disk failure, once the revocations
    /// are in memory.
    header: JournalHeader,
    /// The section that is being read.
    loading: Option<JournalSection>,
    /// The peers whose revocations this node has.
    merged: BTreeSet<Member>,
    /// Whether the ticket time comes from the journals, rather than from a serving peer.
    has_estimated_time: bool,
    tickets: u64,
    reported: Option<RestoreStatus>,
}

impl Restore {
    pub(super) fn new(now: Micros) -> Self {
        Self {
            stage: RestoreStage::Opening,
            status: None,
            waiting_since: now,
            started_at: now,
            policy: RestorePolicy::Wait,
            header: JournalHeader::default(),
            loading: None,
            merged: BTreeSet::new(),
            has_estimated_time: false,
            tickets: 0,
            reported: None,
        }
    }

    fn wanted_section(&self) -> Option<JournalSection> {
        match self.stage {
            RestoreStage::LoadingRevocations => Some(JournalSection::Revocations),
            RestoreStage::LoadingSessions => Some(JournalSection::Sessions),
            _ => None,
        }
    }
}

fn offer_of(peer: &Peer) -> Option<&RestoreOffer> {
    peer.journal.report.as_ref()?.offer.as_ref()
}

impl Engine {
    // ---- the bootstrap's interface ----

    /// Advances the restore of a node that has found no donor. Returns whether it may start a
    /// cluster with what it has.
    pub(crate) fn advance_restore(&mut self) -> bool {
        if !self.config.has_journal || self.journal.is_active() {
            return true;
        }
        let stage = self.journal.restore.stage;
        // An active peer is about to serve. Its journal has replaced the one that it offered.
        if stage < RestoreStage::LoadingSessions && self.has_peer_in(RestoreStage::Active..) {
            return false;
        }
        self.update_restore_policy();
        match self.journal.restore.stage {
            RestoreStage::Waiting => self.await_members(),
            RestoreStage::Merging => self.merge_revocations(),
            // A peer that still merges would fetch every session by anti-entropy.
            RestoreStage::Merged
                if !self.has_peer_in(RestoreStage::Waiting..RestoreStage::Merged) =>
            {
                self.set_restore_stage(RestoreStage::LoadingSessions);
            }
            _ => {}
        }
        if self.journal.restore.stage != stage {
            self.poll_journal();
        }
        let is_peer_restoring = self.has_peer_in(RestoreStage::Waiting..RestoreStage::Loaded);
        let has_restored_peer = self.has_peer_in(RestoreStage::Loaded..RestoreStage::Skipped)
            || self.has_peer_in(RestoreStage::Active..);
        match self.journal.restore.stage {
            RestoreStage::Loaded => !is_peer_restoring,
            RestoreStage::Skipped => !is_peer_restoring && !has_restored_peer,
            _ => false,
        }
    }

    /// Returns the stage, or `None` without a journal.
    pub(crate) fn restore_stage(&self) -> Option<RestoreStage> {
        self.config
            .has_journal
            .then_some(self.journal.restore.stage)
    }

    pub(crate) fn has_restored(&self) -> bool {
        matches!(
            self.journal.restore.status,
            Some(RestoreStatus::Restored { .. })
        )
    }

    /// Returns whether a node that starts a cluster must first compare its store with this peer's.
    pub(crate) fn has_entries_to_join(&self, peer: &Peer) -> bool {
        match peer.journal.stage() {
            Some(RestoreStage::Loaded | RestoreStage::Active) => true,
            // It will bootstrap from this node, which is much faster than a comparison.
            Some(RestoreStage::Skipped) if self.has_restored() => false,
            _ => peer.phase == Some(Phase::Bootstrapping),
        }
    }

    /// Discards the journal, because a peer serves (rule J6). If all donors are lost, the node
    /// takes part in a restore like one without a journal.
    pub(crate) fn yield_to_donors(&mut self) {
        if !self.config.has_journal || self.journal.is_active() {
            return;
        }
        let restore = &mut self.journal.restore;
        restore.policy = RestorePolicy::Wait;
        if std::mem::take(&mut restore.has_estimated_time) {
            self.clock.withdraw();
        }
        self.discard_journal(SkipReason::PeerIsServing);
        self.set_restore_stage(self.journal.restore.stage.min(RestoreStage::Waiting));
        self.poll_journal();
    }

    /// Restarts the time limit, which runs only while nothing else keeps the node from starting.
    pub(crate) fn postpone_restore(&mut self) {
        self.journal.restore.waiting_since = self.now.mono;
    }

    /// Reports a restore's progress if it has changed. Returns whether a restore is running.
    pub(crate) fn report_restore(&mut self) -> bool {
        let restore = &mut self.journal.restore;
        let is_running = restore.stage != RestoreStage::Active
            && !matches!(restore.status, None | Some(RestoreStatus::Skipped(_)));
        if let Some(status) = restore.status.clone()
            && restore.reported.replace(status.clone()) != restore.status
        {
            self.emit(EngineEvent::Restore(status));
        }
        is_running
    }

    /// Returns whether the restore has been waiting for long enough to report it.
    pub(crate) fn is_restore_blocked(&self) -> bool {
        let Restore {
            status, reported, ..
        } = &self.journal.restore;
        [status, reported]
            .iter()
            .all(|status| status.as_ref().is_some_and(RestoreStatus::is_waiting))
    }

    /// Records that a comparison with this peer has finished.
    pub(crate) fn on_revocations_merged(&mut self, peer: &Member) {
        if self.journal.restore.stage == RestoreStage::Merging {
            self.journal.restore.merged.insert(peer.clone());
        }
    }

    // ---- commands ----

    pub(crate) fn raise_restore_policy(&mut self, policy: RestorePolicy) {
        self.journal.restore.policy = self.journal.restore.policy.max(policy);
    }

    /// Refused once a node has begun to load sessions, because they cannot be unloaded.
    pub(crate) fn discard_journals(&mut self, command_id: u64) {
        let succeeded = self
            .restore_stage()
            .is_some_and(|stage| stage < RestoreStage::Merged)
            && !self.has_peer_in(RestoreStage::LoadingSessions..RestoreStage::Skipped)
            && !self.has_peer_in(RestoreStage::Active..);
        if succeeded {
            self.raise_restore_policy(RestorePolicy::Discard);
            self.update_restore_policy();
            self.poll_journal();
        }
        self.reply(command_id, Reply::Journal { succeeded });
    }

    // ---- the disk ----

    pub(super) fn on_journal_opened(&mut self, found: FoundJournal) {
        if found == FoundJournal::DiscardOrder {
            self.raise_restore_policy(RestorePolicy::Discard);
        }
        self.journal.writer.on_opened(match found {
            FoundJournal::Header(header) => header,
            FoundJournal::Nothing | FoundJournal::DiscardOrder => JournalHeader::default(),
        });
        self.journal.restore.header = self.journal.writer.inherited.clone();
        self.set_restore_stage(self.journal.restore.stage.max(RestoreStage::Waiting));
    }

    /// Requests the section that the current stage needs.
    pub(super) fn load_journal(&mut self) {
        let (restore, writer) = (&mut self.journal.restore, &mut self.journal.writer);
        let section = restore.wanted_section();
        let is_timed_out = writer.stalled_for(self.now.mono) >= Some(READ_TIMEOUT);
        if (is_timed_out && restore.stage == RestoreStage::Opening)
            || (section.is_some() && (is_timed_out || writer.inherited.contents.is_none()))
        {
            writer.invalidate();
            return self.on_journal_unreadable();
        }
        if let Some(request) = section.and_then(|section| writer.load(section, self.now.mono)) {
            restore.loading = section;
            self.request_io(request);
        }
    }

    pub(super) fn on_journal_entries(&mut self, entries: &[Entry], percent: u8) {
        let Some(section) = self.journal.restore.loading else {
            return;
        };
        // Anti-entropy may skip the tombstones of tickets that are about to expire.
        let min_expiry = self.ticket_time() + 3 * self.config.tolerance_ms;
        for entry in entries {
            let is_wanted = entry.destroyed.is_some()
                || (entry.hard_expiry > min_expiry && !self.store.is_destroyed(&entry.key));
            if is_wanted && let Some(body) = self.validate_delta(entry) {
                // This bypasses `apply`, because the entry need not be written again.
                if self
                    .indexed
                    .join(entry, body, self.now.mono)
                    .newly_destroyed
                {
                    self.record_pending_logout(entry);
                }
                self.journal.restore.tickets += u64::from(entry.destroyed.is_none());
            }
        }
        if section == JournalSection::Sessions {
            let tickets = self.journal.restore.tickets;
            self.journal.restore.status = Some(RestoreStatus::Loading { tickets, percent });
        }
        if self.exceeds_own_memory() {
            // A session that is only on disk could not be ended, so the rest must go.
            self.journal.writer.invalidate();
            self.on_journal_unreadable();
        }
    }

    pub(super) fn on_journal_loaded(&mut self) {
        match self.journal.restore.loading.take() {
            Some(JournalSection::Revocations) => self.set_restore_stage(RestoreStage::Merging),
            Some(JournalSection::Sessions) => self.finish_loading(),
            None => {}
        }
    }

    pub(super) fn on_journal_unreadable(&mut self) {
        match self.journal.restore.stage {
            RestoreStage::Opening | RestoreStage::Waiting | RestoreStage::LoadingRevocations => {
                self.discard_journal(SkipReason::Unreadable);
                self.set_restore_stage(RestoreStage::Waiting);
            }
            RestoreStage::LoadingSessions => self.finish_loading(),
            _ => {}
        }
    }

    fn finish_loading(&mut self) {
        self.set_restore_stage(RestoreStage::Loaded);
        self.journal.restore.status = Some(RestoreStatus::Restored {
            tickets: self.journal.restore.tickets,
            is_complete: self.journal.writer.inherited.contents.is_some(),
        });
        self.report_restore();
    }

    // ---- the stages ----

    pub(super) fn set_restore_stage(&mut self, stage: RestoreStage) {
        let restore = &mut self.journal.restore;
        if restore.stage == RestoreStage::Loaded && stage == RestoreStage::Active {
            let at = self.now.mono + LOGOUT_DELIVERY_DELAY;
            self.timers.set(at, Timer::RestoredLogouts);
        }
        restore.stage = stage;
        // A read cannot be canceled, so ignore the rest of it.
        restore.loading = None;
    }

    fn update_restore_policy(&mut self) {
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

    fn await_members(&mut self) {
        let policy = self.journal.restore.policy;
        let absent = self.absent_members();
        if policy == RestorePolicy::Wait && !absent.is_empty() {
            self.journal.restore.status = Some(RestoreStatus::WaitingForJournals(absent));
            return;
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

    fn merge_revocations(&mut self) {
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

    fn discard_journal(&mut self, reason: SkipReason) {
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

    // ---- the peers ----

    pub(super) fn restore_offer(&self) -> Option<RestoreOffer> {
        let restore = &self.journal.restore;
        let host = self.read_host();
        (RestoreStage::Waiting..RestoreStage::Active)
            .contains(&restore.stage)
            .then(|| RestoreOffer {
                header: restore.header.clone(),
                policy: restore.policy,
                host_time: host.time,
                uptime_ms: host.uptime_ms,
                ticket_time: self.clock.is_agreed().then(|| self.ticket_time()),
            })
    }

    fn offers(&self) -> impl Iterator<Item = (&Peer, &RestoreOffer)> {
        let reachable = self.peers.iter().filter(|peer| peer.is_reachable());
        reachable.filter_map(|peer| Some((peer, offer_of(peer)?)))
    }

    fn present_journals(&self) -> PresentJournals<'_> {
        let peers = self
            .offers()
            .map(|(peer, offer)| (&peer.member, &offer.header));
        let all = peers.chain([(&self.config.me, &self.journal.restore.header)]);
        all.map(|(process, header)| (&process.node, PresentJournal { process, header }))
            .collect()
    }

    fn lacks_journal(&self, node: &NodeName) -> bool {
        let peer = self.peers.get(node);
        peer.is_some_and(|peer| peer.journal.exists == Some(false))
    }

    fn has_peer_in(&self, stages: impl std::ops::RangeBounds<RestoreStage>) -> bool {
        let reachable = self.peers.iter().filter(|peer| peer.is_reachable());
        reachable
            .filter_map(|peer| peer.journal.stage())
            .any(|stage| stages.contains(&stage))
    }

    fn read_host(&self) -> HostReading {
        HostReading {
            time: self.now.wall,
            uptime_ms: self
                .now
                .mono
                .saturating_sub(self.journal.restore.started_at)
                / MS,
        }
    }

    fn report_age_ms(&self, peer: &Peer) -> u64 {
        self.now.mono.saturating_sub(peer.journal.received_at) / MS
    }

    fn reported_time(&self, peer: &Peer) -> Option<TicketTime> {
        Some(offer_of(peer)?.ticket_time? + self.report_age_ms(peer))
    }
}
