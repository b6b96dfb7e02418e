//! Delays the reply to a revocation until no restore can undo it (rule J3), and the exit of a
//! process until its journal is complete.

use std::task::Poll;

use castor_proto::ids::Member;
use castor_proto::journal::{JournalHealth, RestoreStage};
use castor_proto::ticket::TicketKey;

use crate::config::{MS, Micros};
use crate::membership::peers::Peer;
use crate::timers::Timer;
use crate::{Destroyed, Engine, Reply};

/// How long an exit waits for the rosters to drop the processes that have stopped.
const ROSTER_WAIT: Micros = 5_000 * MS;

/// What makes a revocation durable: one local write, and a confirmation from each peer.
pub(crate) struct DurabilityCondition {
    /// `None` if this node cannot write now.
    write: Option<u64>,
    seq: u64,
    peers: Vec<Member>,
    deadline: Micros,
}

struct WaitingRevocation {
    command_id: u64,
    result: Destroyed,
    condition: DurabilityCondition,
}

struct WaitingSync {
    command_id: u64,
    write: u64,
    /// The number of failures before the command. Another one ends it.
    failures: u64,
    roster_deadline: Micros,
}

#[derive(Default)]
pub(super) struct JournalWaits {
    revocations: Vec<WaitingRevocation>,
    syncs: Vec<WaitingSync>,
}

impl Engine {
    /// Starts to write the tombstone that delta `seq` has published. Returns `None` without a
    /// journal.
    pub(crate) fn write_revocation(
        &mut self,
        key: TicketKey,
        seq: u64,
        peers: &[Member],
    ) -> Option<DurabilityCondition> {
        self.config.has_journal.then(|| DurabilityCondition {
            write: self.start_sync(key),
            seq,
            peers: peers.to_vec(),
            deadline: self.now.mono + self.config.ack_timeout,
        })
    }

    pub(crate) fn reply_when_durable(
        &mut self,
        command_id: u64,
        result: Destroyed,
        condition: DurabilityCondition,
    ) {
        self.timers.set(condition.deadline, Timer::Durability);
        let revocation = WaitingRevocation {
            command_id,
            result,
            condition,
        };
        self.try_finish_revocation(revocation, self.journal_health().is_faulty());
    }

    /// Tries a failed disk once more. An operator may have repaired it just before the restart.
    pub(crate) fn sync_journal(&mut self, command_id: u64) {
        if !self.journal.is_active() {
            return self.reply(command_id, Reply::Journal { succeeded: false });
        }

        let writer = &mut self.journal.writer;
        writer.retry_now();
        self.journal.waits.syncs.push(WaitingSync {
            command_id,
            write: writer.request_sync(None),
            failures: writer.failures,
            roster_deadline: self.now.mono + ROSTER_WAIT,
        });
        self.poll_journal();
    }

    pub(crate) fn count_journal_waits(&self) -> usize {
        self.journal.waits.revocations.len() + self.journal.waits.syncs.len()
    }

    pub(crate) fn on_durability_timeout(&mut self) {
        let mut revocations = self.journal.waits.revocations.iter();
        if revocations.any(|revocation| revocation.condition.deadline <= self.now.mono) {
            self.finish_journal_waits();
        }
    }

    pub(super) fn finish_journal_waits(&mut self) {
        let is_faulty = self.journal_health().is_faulty();
        let waits = std::mem::take(&mut self.journal.waits);
        for revocation in waits.revocations {
            self.try_finish_revocation(revocation, is_faulty);
        }
        for sync in waits.syncs {
            let writer = &self.journal.writer;
            let succeeded = writer.is_synced(sync.write);
            let has_failed =
                writer.failures > sync.failures || writer.stalled_for(self.now.mono).is_some();
            let is_settled = if self.journal.shutdown.is_announced() {
                self.is_shutdown_marked()
            } else {
                self.are_rosters_settled()
            };

            let may_exit = is_settled || self.now.mono >= sync.roster_deadline;
            if (succeeded && may_exit) || has_failed {
                self.reply(sync.command_id, Reply::Journal { succeeded });
            } else {
                self.journal.waits.syncs.push(sync);
            }
        }
    }

    /// Returns whether neither this journal nor a peer's depends on a process that has stopped. That
    /// node may never return.
    pub(super) fn are_rosters_settled(&self) -> bool {
        let is_settled = |peer: &Peer| {
            self.reaches(peer)
                && (peer.journal.stage() != Some(RestoreStage::Active)
                    || peer.journal.health() != Some(JournalHealth::CatchingUp))
        };
        let contents = self.journal.writer.complete_contents();
        let mut roster = contents.iter().flat_map(|contents| &contents.roster);
        roster.all(|member| self.peers.by_member(member).is_some_and(is_settled))
    }

    /// Returns the number of the write that will have the current store, unless none is expected.
    fn start_sync(&mut self, key: TicketKey) -> Option<u64> {
        if !self.journal.is_active() || self.journal_health().is_faulty() {
            return None;
        }
        let write = self.journal.writer.request_sync(Some(key));
        self.write_journal();

        // The peers may be restored without this journal (rule J13).
        (!self.journal.shutdown.is_announced()).then_some(write)
    }

    fn try_finish_revocation(&mut self, mut revocation: WaitingRevocation, is_faulty: bool) {
        let is_durable = match self.check_durability(&revocation.condition, is_faulty) {
            Poll::Ready(is_durable) => is_durable,
            Poll::Pending if self.now.mono >= revocation.condition.deadline => false,
            Poll::Pending => return self.journal.waits.revocations.push(revocation),
        };
        if !is_durable {
            revocation.result.is_volatile = true;
            revocation.result.missing = revocation.result.missing.max(1);
        }
        self.reply_destroyed(revocation.command_id, revocation.result);
    }

    /// Waits for every healthy disk, even if another one already makes the revocation partial.
    fn check_durability(&self, condition: &DurabilityCondition, is_faulty: bool) -> Poll<bool> {
        let local = match condition.write {
            Some(write) if self.journal.writer.finished_writes >= write => Poll::Ready(true),
            Some(_) if !is_faulty => Poll::Pending,
            _ => Poll::Ready(false),
        };
        let mut is_durable = std::task::ready!(local);
        for member in &condition.peers {
            is_durable &= std::task::ready!(self.check_confirmation(member, condition.seq));
        }
        Poll::Ready(is_durable)
    }

    fn check_confirmation(&self, member: &Member, seq: u64) -> Poll<bool> {
        let Some(peer) = self.peers.by_member(member) else {
            return Poll::Ready(false);
        };
        if peer.journal.exists == Some(false) || peer.journal.confirmed >= Some(seq) {
            return Poll::Ready(true);
        }
        let report = peer.journal.report.as_ref();
        let is_stuck =
            report.is_some_and(|report| report.confirmed.is_none() && report.health.is_faulty());
        if is_stuck || !peer.appears_present() {
            return Poll::Ready(false);
        }
        Poll::Pending
    }
}
