//! Brings all nodes back, and checks that they become ready with the sessions that were promised.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use castor_engine::{ClockProblem, Command, RestoreStatus};
use castor_proto::archive::ArchivedJournal;
use castor_proto::delta::Entry;
use castor_proto::journal::JournalHeader;
use castor_proto::ticket::TicketKey;

use super::clients::Revocation;
use super::invariants::{TOLERANCE, is_live};
use super::{Flow, OutageRun, RESTORE_WAIT, SECOND};
use crate::world::{DiskState, MS, SimDisk};

/// Enough for the waits of a restore, and for reading a slow disk or giving up on a frozen one.
const MAX_START_TIME: u64 = 120 * SECOND;

/// Enough for a late restore once all nodes serve.
const MAX_LATE_RESTORE_TIME: u64 = 20 * SECOND;

/// A restore skips the sessions that expire within this time.
const MIN_REMAINING_LIFETIME: u64 = 4 * TOLERANCE;

/// Returns whether a disk writes a change within a second, and can read it again.
fn is_sound(disk: &SimDisk) -> bool {
    disk.keeps_journal
        && disk.state == DiskState::Healthy
        && disk.latency <= 100 * MS
        && !disk.is_damaged()
        && !disk.is_invalidated()
        && !disk.has_discard_order
}

impl OutageRun {
    /// Ends the partition and starts all nodes. Bad disks and wrong clocks remain.
    pub(super) fn recover(&mut self) -> Flow {
        self.heal();
        (0..self.world.size()).for_each(|node| self.start(node));
        self.await_ready()
    }

    /// One order must be enough for all nodes that run.
    pub(super) fn start_alone(&mut self, node: usize) -> Flow {
        self.world.command(node, Command::StartAlone);
        if self.exposure.is_partitioned {
            return Flow::Continue(());
        }
        self.await_ready()
    }

    fn await_ready(&mut self) -> Flow {
        let all_serve = |run: &Self| run.find_unready().is_none();
        let deadline = self.world.now + MAX_START_TIME;
        self.observe()?;
        while !all_serve(self) && self.world.now < deadline {
            self.run_until(10 * SECOND, all_serve)?;
            self.end_wait_for_clock();
        }
        let Some(node) = self.find_unready() else {
            return Flow::Continue(());
        };
        let status = self.world.node(node).engine.journal_status();
        self.report(
            "becomes_ready",
            format!("node {node} is not ready: {status:?}"),
        )
    }

    pub(super) fn find_unready(&self) -> Option<usize> {
        let mut running = self.world.running().map(|(node, _)| node);
        running.find(|node| self.serving[*node].is_none())
    }

    /// Only an operator can end the wait for a clock that is far ahead.
    fn end_wait_for_clock(&mut self) {
        let waiting = self.world.processes_where(|node| {
            let restore = node
                .engine
                .journal_status()
                .and_then(|status| status.restore);
            restore == Some(RestoreStatus::WaitingForClock(ClockProblem::Ahead))
        });
        if let Some((node, _)) = waiting.first() {
            self.world.command(*node, Command::StartAlone);
        }
    }

    pub(super) fn inject_power_failure(&mut self) -> Flow {
        let promised = self.await_promise()?;
        let all_run = self.world.running().count() == self.world.size();
        let mut is_simultaneous = promised.is_some() && all_run;
        if self.random.once_in(3) {
            is_simultaneous = false;
            for node in 0..self.world.size() {
                self.world.crash(node);
                self.run_up_to(3 * SECOND)?;
            }
        }

        self.exposure.all_name_each_other = is_simultaneous;
        self.restart_all()?;
        self.exposure.all_name_each_other = false;
        while self.random.once_in(2) {
            self.run_to_random_step()?;
            self.count_fault("power failures");
            self.restart_all()?;
        }

        self.recover()?;
        promised.map_or(Flow::Continue(()), |entries| self.check_restored(&entries))
    }

    pub(super) fn inject_shutdown(&mut self) -> Flow {
        self.recover()?;
        let promised = self.await_promise()?;
        let size = self.world.size();
        for node in 0..size {
            self.world.command(node, Command::SyncJournalForShutdown);
            self.run_up_to(200 * MS)?;
        }
        self.run_until(2 * SECOND, |_| false)?;
        self.crash_all();

        let first = self.random.below(size as u64) as usize;
        for node in (first..size).chain(0..first).take(size / 2 + 1) {
            self.run_up_to(RESTORE_WAIT / 2)?;
            self.world.start(node);
        }
        self.await_ready()?;
        promised.map_or(Flow::Continue(()), |entries| self.check_restored(&entries))
    }

    /// Returns the entries that must survive a crash now, unless the nodes promise nothing.
    fn await_promise(&mut self) -> ControlFlow<(), Option<BTreeMap<TicketKey, Entry>>> {
        if self.random.once_in(2) {
            self.repair_disks();
            // Each revocation would also write all earlier changes.
            self.clients.no_revocations_until = self.world.now + 4 * SECOND;
        }
        self.run_up_to(3 * SECOND)?;
        self.run_until(5 * SECOND, Self::promises_survival)?;

        let was_promised = self.promises_survival();
        let entries = self.read_stores();
        self.run_until(SECOND, |_| false)?;
        ControlFlow::Continue((was_promised && self.promises_survival()).then_some(entries))
    }

    pub(super) fn repair_disks(&mut self) {
        for disk in &mut self.world.disks {
            disk.state = DiskState::Healthy;
            disk.latency = self.random.pick(&[MS, 10 * MS, 100 * MS]).unwrap_or(MS);
        }
    }

    fn restart_all(&mut self) -> Flow {
        self.crash_all();
        self.heal();
        self.run_up_to(4 * SECOND)?;
        let size = self.world.size();
        let first = self.random.below(size as u64) as usize;
        let spread = self
            .random
            .pick(&[MS, 6 * SECOND, 6 * RESTORE_WAIT])
            .unwrap_or(MS);
        for node in (first..size).chain(0..first) {
            self.run_up_to(spread / size as u64)?;
            self.world.start(node);
        }
        Flow::Continue(())
    }

    /// Returns whether all running nodes say that a crash would be survived, and nothing that they
    /// cannot see prevents it.
    fn promises_survival(&self) -> bool {
        let world = &self.world;
        let is_right = |error_ms: i64| error_ms.unsigned_abs() * MS < TOLERANCE;
        // Wrong clocks can leave a stopped node with a journal that seems to be the newest.
        let now = world.ticket_time() + TOLERANCE / MS;
        let is_past = |header: &JournalHeader| {
            header.serving_since <= now
                && header
                    .contents
                    .iter()
                    .all(|stored| stored.written_at <= now)
        };
        let is_archived_past = |journal: &ArchivedJournal| {
            journal.contents.written_at <= now
                && journal.contents.written_wall <= world.true_time() + TOLERANCE / MS
        };
        self.serving.iter().any(Option::is_some)
            && world.disks.iter().filter_map(SimDisk::header).all(is_past)
            && world
                .disks
                .iter()
                .flat_map(SimDisk::archived)
                .all(is_archived_past)
            && world.disks.iter().all(is_sound)
            && world.skew_ms.iter().copied().all(is_right)
            && world.running().all(|(i, node)| {
                let stored = world.disks[i]
                    .header()
                    .and_then(|header| header.contents.as_ref());
                let age_ms =
                    stored.map(|stored| world.true_time().signed_millis_since(stored.written_wall));
                self.serving[i].is_some()
                    && age_ms.is_some_and(|age_ms| age_ms.abs() < 10_000)
                    && node
                        .engine
                        .journal_status()
                        .is_some_and(|status| status.survives_crash())
            })
    }

    /// Joins the live entries of all serving nodes.
    fn read_stores(&self) -> BTreeMap<TicketKey, Entry> {
        let mut all = BTreeMap::new();
        for node in self.serving_nodes() {
            self.world.node(node).store.visit_all(&mut |entry| {
                if is_live(&self.world, node, &entry.key) {
                    all.entry(entry.key)
                        .or_insert_with(|| entry.clone())
                        .join(&entry);
                }
                true
            });
        }
        all
    }

    fn check_restored(&mut self, entries: &BTreeMap<TicketKey, Entry>) -> Flow {
        self.count_fault("checked restores");
        let deadline = self.world.now + MAX_LATE_RESTORE_TIME;
        while self.find_loss(entries).is_some() && self.is_restoring() && self.world.now < deadline
        {
            self.run_until(SECOND, |_| false)?;
        }

        self.find_loss(entries)
            .map_or(Flow::Continue(()), |message| {
                self.report("survives_crash", message)
            })
    }

    /// Returns whether sessions are set aside, or on their way to the other nodes.
    fn is_restoring(&self) -> bool {
        self.world.running().any(|(_, node)| {
            let status = node
                .engine
                .journal_status()
                .map(|status| status.late_restore);
            status.is_some_and(|status| status.pending.is_some() || status.restored > 0)
        })
    }

    fn find_loss(&self, entries: &BTreeMap<TicketKey, Entry>) -> Option<String> {
        let (world, serving) = (&self.world, self.serving_nodes());
        let sessions = self.clients.sessions.iter().filter(|session| {
            session.revocation == Revocation::None
                && session.created_at > self.exposure.clocks_differed_at
                && session.expires_at > world.now + MIN_REMAINING_LIFETIME
        });
        sessions
            .filter_map(|session| entries.get(&session.key))
            .find_map(|before| {
                let key = before.key;
                serving.iter().find_map(|node| {
                    let after = world.node(*node).store.entry(&key);
                    match after.filter(|_| is_live(world, *node, &key)) {
                        None => Some(format!("node {node} has lost {key:?}")),
                        Some(mut after) => after
                            .join(before)
                            .changed
                            .then(|| format!("node {node} has an older state of {key:?}")),
                    }
                })
            })
    }
}
