//! The faults of a run with journals.

use castor_engine::{Command, JournalSection};

use super::{Flow, OutageRun, SECOND};
use crate::random::SimRng;
use crate::world::{DiskState, MS};

const DAY_MS: i64 = 86_400_000;

/// No node can detect a clock that is behind by less than the downtime, so the errors are large.
const CLOCK_ERRORS_MS: [i64; 3] = [-DAY_MS, DAY_MS, 1_000 * DAY_MS];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OutageFault {
    Crash,
    Start,
    /// All nodes crash, and some return.
    Outage,
    /// All nodes crash, and all return, early or late.
    PowerFailure,
    /// All nodes stop together, and a majority returns.
    Shutdown,
    /// One node outlives the others.
    Handover,
    Recovery,
    Partition,
    Pause,
    EngineRestart,
    SlowDisk,
    BadDisk,
    DamagedJournal,
    /// Also makes the clocks of starting hosts wrong.
    ClockCorrection,
    /// A node restarts with the journal turned off, as in an older release, or on again.
    ReleaseChange,
    StartAlone,
    Discard,
    /// An operator restores from the journals that are left.
    Approval,
}

impl OutageFault {
    /// Returns the kinds of one run. A kind that is listed twice is twice as frequent.
    pub(super) fn draw_kinds(random: &mut SimRng) -> Vec<Self> {
        let mut kinds = vec![Self::Outage, Self::PowerFailure, Self::Recovery];
        kinds.extend([Self::Crash, Self::Start, Self::Handover].repeat(2));
        for (kind, weight) in [
            (Self::Partition, 3),
            (Self::Pause, 3),
            (Self::EngineRestart, 2),
            (Self::SlowDisk, 3),
            (Self::BadDisk, 4),
            (Self::DamagedJournal, 2),
            (Self::ClockCorrection, 1),
            (Self::ReleaseChange, 2),
            (Self::StartAlone, 2),
            (Self::Discard, 1),
            (Self::Approval, 1),
            (Self::Shutdown, 2),
        ] {
            if random.once_in(3) {
                kinds.extend([kind].repeat(weight));
            }
        }
        kinds
    }

    fn name(self) -> &'static str {
        match self {
            Self::Crash => "crashes",
            Self::Start => "starts",
            Self::Outage => "outages",
            Self::PowerFailure => "power failures",
            Self::Handover => "handovers",
            Self::Recovery => "recoveries",
            Self::Partition => "partitions",
            Self::Pause => "stops",
            Self::EngineRestart => "engine restarts",
            Self::SlowDisk => "slow disks",
            Self::BadDisk => "bad disks",
            Self::DamagedJournal => "damaged journals",
            Self::ClockCorrection => "clock steps",
            Self::ReleaseChange => "release changes",
            Self::StartAlone => "starts alone",
            Self::Discard => "discards",
            Self::Approval => "approvals",
            Self::Shutdown => "shutdowns",
        }
    }
}

impl OutageRun {
    pub(super) fn inject_fault(&mut self) -> Flow {
        let fault = self.random.pick(&self.faults).unwrap_or(OutageFault::Crash);
        let node = self.random.below(self.world.size() as u64) as usize;
        let is_running = self.world.nodes[node].is_some();
        let is_awake = is_running && !self.world.is_frozen(node);
        self.count_fault(fault.name());
        match fault {
            OutageFault::Crash => self.world.crash(node),
            OutageFault::Outage => self.inject_outage(node)?,
            OutageFault::PowerFailure => self.inject_power_failure()?,
            OutageFault::Shutdown => self.inject_shutdown()?,
            OutageFault::Approval if is_awake => {
                self.exposure.approved_at = self.world.now;
                self.world.command(node, Command::ApproveRestore);
            }
            OutageFault::Handover => self.hand_over(node)?,
            OutageFault::Recovery => self.recover()?,
            OutageFault::Partition if self.exposure.is_partitioned => self.heal(),
            OutageFault::Partition => self.cut_off(node),
            OutageFault::Pause => self.pause(node),
            OutageFault::EngineRestart if is_awake => {
                let was_paused = self.exposure.paused.remove(&self.world.node(node).process);
                self.world.restart_engine(node);
                let process = self.world.node(node).process;
                self.exposure.paused.extend(was_paused.then_some(process));
            }
            OutageFault::SlowDisk => {
                let latency_ms = self.random.pick(&[1, 300, 900]).unwrap_or(1);
                self.world.disks[node].latency = latency_ms * MS;
            }
            OutageFault::BadDisk => self.toggle_disk(node),
            OutageFault::DamagedJournal => self.damage_journal(node),
            OutageFault::ClockCorrection => self.world.skew_ms.fill(0),
            OutageFault::ReleaseChange => {
                self.world.crash(node);
                self.world.disks[node].keeps_journal ^= true;
                self.start(node);
            }
            OutageFault::StartAlone if is_running => self.start_alone(node)?,
            OutageFault::Discard if is_running => {
                self.world.command(node, Command::DiscardJournals);
            }
            OutageFault::Discard => self.world.disks[node].order_discard(),
            _ => self.start(node),
        }
        Flow::Continue(())
    }

    /// Starts a node unless it is running.
    pub(super) fn start(&mut self, node: usize) {
        if self.world.nodes[node].is_some() {
            return;
        }
        if self.faults.contains(&OutageFault::ClockCorrection) {
            let error = self.random.pick(&CLOCK_ERRORS_MS);
            self.world.skew_ms[node] = error.filter(|_| self.random.once_in(4)).unwrap_or(0);
        }
        // If a node cannot delete its outdated journal, it tells the operator to do so.
        if !self.world.disks[node].keeps_journal && self.world.disks[node].is_stuck() {
            self.world.disks[node].lose_journal();
        }
        self.world.start(node);
    }

    /// Pauses a node if it is running.
    pub(super) fn pause(&mut self, node: usize) {
        if self.world.nodes[node].is_some() && !self.world.is_frozen(node) {
            self.exposure.paused.insert(self.world.node(node).process);
            self.world
                .pause(node, self.random.between(SECOND, 6 * SECOND));
        }
    }

    pub(super) fn crash_all(&mut self) {
        (0..self.world.size()).for_each(|node| self.world.crash(node));
    }

    pub(super) fn heal(&mut self) {
        if std::mem::take(&mut self.exposure.is_partitioned) {
            self.world.heal();
            // It also renews the links that were not cut.
            self.world.disturb_all();
        }
    }

    fn inject_outage(&mut self, first: usize) -> Flow {
        if self.random.once_in(2) {
            self.run_to_revocation()?;
        }
        self.crash_all();
        self.run_up_to(6 * SECOND)?;
        for node in 0..self.world.size() {
            if node == first || self.random.once_in(2) {
                self.start(node);
            }
        }
        if self.faults.contains(&OutageFault::ClockCorrection) && self.random.once_in(2) {
            self.world
                .skew_ms
                .fill(self.random.pick(&CLOCK_ERRORS_MS).unwrap_or(0));
        }
        Flow::Continue(())
    }

    pub(super) fn run_to_revocation(&mut self) -> Flow {
        let last = self.clients.revocations + self.random.between(1, 2);
        self.run_until(4 * SECOND, |run| run.clients.revocations >= last)
    }

    fn cut_off(&mut self, node: usize) {
        self.exposure.is_partitioned = true;
        for peer in (0..self.world.size()).filter(|peer| *peer != node) {
            match self.random.below(8) {
                0 => {}
                1 => self.world.cut_one_way(node, peer),
                _ => self.world.cut(node, peer),
            }
        }
    }

    fn toggle_disk(&mut self, node: usize) {
        let bad = self.random.pick(&[
            DiskState::Frozen,
            DiskState::Full,
            DiskState::ReadOnly,
            DiskState::Unreadable,
        ]);
        let state = &mut self.world.disks[node].state;
        *state = bad
            .filter(|_| *state == DiskState::Healthy)
            .unwrap_or(DiskState::Healthy);
        self.world
            .trace
            .log(self.world.now, || format!("disk {node} is {state:?}"));
    }

    pub(super) fn damage_journal(&mut self, node: usize) {
        let (disk, index) = (&mut self.world.disks[node], self.random.below(64) as usize);
        match self.random.below(3) {
            0 => disk.lose_journal(),
            1 => disk.damage(JournalSection::Revocations, index),
            _ => disk.damage(JournalSection::Sessions, index),
        }
    }
}
