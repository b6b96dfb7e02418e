//! Restores the journal when no peer serves (rules J4, J6 and J9).
//!
//! Each node decides about its own journal, so the nodes need not agree. A node first loads the
//! revocations, which is always safe, and fetches those of its peers. Only then does it load
//! sessions. A failure at any step therefore never revives one. A journal that is not restored here
//! is set aside for a late restore; see [`super::archive`].

mod closed_set;
mod downtime;
mod loading;
mod offers;
mod stages;

use std::collections::BTreeSet;

use castor_proto::ids::Member;
use castor_proto::journal::{JournalHeader, RestorePolicy, RestoreStage};
use castor_proto::message::Phase;

use super::io::JournalSection;
use super::status::{RestoreStatus, SkipReason};
use crate::config::Micros;
use crate::membership::peers::Peer;
use crate::{Engine, EngineEvent, Reply};

pub(super) struct Restore {
    pub(super) stage: RestoreStage,
    pub(super) status: Option<RestoreStatus>,
    pub(super) waiting_since: Micros,
    /// Since when a majority of the members has offered its journals.
    majority_since: Option<Micros>,
    started_at: Micros,
    pub(super) policy: RestorePolicy,
    /// Whether a peer was already serving, or an earlier engine in this process.
    pub(super) has_donors: bool,
    /// The header that this node offers. It stays valid after a disk failure, once the revocations
    /// are in memory.
    header: JournalHeader,
    /// The section that is being read.
    loading: Option<JournalSection>,
    /// The peers whose revocations this node has.
    merged: BTreeSet<Member>,
    /// Whether the ticket time comes from the journals, rather than from a serving peer.
    has_estimated_time: bool,
    has_loaded: bool,
    is_out_of_memory: bool,
    tickets: u64,
    reported: Option<RestoreStatus>,
}

impl Restore {
    pub(super) fn new(now: Micros) -> Self {
        Self {
            stage: RestoreStage::Opening,
            status: None,
            waiting_since: now,
            majority_since: None,
            started_at: now,
            policy: RestorePolicy::Wait,
            has_donors: false,
            header: JournalHeader::default(),
            loading: None,
            merged: BTreeSet::new(),
            has_estimated_time: false,
            has_loaded: false,
            is_out_of_memory: false,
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
        // A node that is about to exit must not give up on the sessions.
        if self.is_draining() {
            self.postpone_restore();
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
            RestoreStage::Skipped => {
                !is_peer_restoring && !has_restored_peer && !self.is_draining()
            }
            _ => false,
        }
    }

    /// Takes part in a peer's restore while rule 40 blocks this node. That peer may start a cluster,
    /// and would otherwise wait for this journal forever.
    pub(crate) fn follow_restore(&mut self) {
        if self.has_peer_in(RestoreStage::LoadingRevocations..RestoreStage::Active) {
            self.advance_restore();
        } else if self.journal.restore.stage == RestoreStage::Waiting {
            self.show_absent_members();
            self.report_restore();
        }
    }

    /// Returns the stage, or `None` without a journal.
    pub(crate) fn restore_stage(&self) -> Option<RestoreStage> {
        self.config
            .has_journal
            .then_some(self.journal.restore.stage)
    }

    /// Returns whether the journal has more sessions than fit. Starting a cluster would lose the rest.
    pub(crate) fn is_restore_out_of_memory(&self) -> bool {
        self.journal.restore.is_out_of_memory
    }

    pub(crate) fn has_restored(&self) -> bool {
        self.journal.restore.has_loaded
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

    /// Sets the journal aside, because a peer serves (rule J6). If all donors are lost, the node
    /// takes part in a restore like one without a journal.
    pub(crate) fn yield_to_donors(&mut self) {
        if !self.config.has_journal || self.journal.is_active() {
            return;
        }
        let restore = &mut self.journal.restore;
        restore.policy = RestorePolicy::Wait;
        restore.has_donors = true;
        restore.is_out_of_memory = false;
        if std::mem::take(&mut restore.has_estimated_time) {
            self.clock.withdraw();
        }
        self.withdraw_journal(SkipReason::PeerIsServing);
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
        if self.restore_stage() == Some(RestoreStage::Active) {
            return self.discard_archives(command_id);
        }

        let succeeded = self
            .restore_stage()
            .is_some_and(|stage| stage < RestoreStage::Merged)
            && !self.has_peer_in(RestoreStage::LoadingSessions..RestoreStage::Skipped)
            && !self.has_peer_in(RestoreStage::Active..);
        if succeeded {
            self.raise_restore_policy(RestorePolicy::Discard);
            self.journal.writer.may_delete = self.journal.writer.open_error.is_some();
            self.update_restore_policy();
            self.poll_journal();
        }
        self.reply(command_id, Reply::Journal { succeeded });
    }
}
