//! A node joins, outlives the others and takes revocations. Then some nodes return.
//!
//! Most counterexamples to the journal's rules have this form, and independent faults rarely
//! produce it. Each step has random variations.

use super::faults::OutageFault;
use super::{Flow, OutageRun, RESTORE_WAIT, SECOND};
use crate::world::{DiskState, MS};

/// After this time, no running node has a dead process in its roster.
const DETECTION_TIME: u64 = 2_500 * MS;

impl OutageRun {
    pub(super) fn hand_over(&mut self, survivor: usize) -> Flow {
        let others: Vec<usize> = (0..self.world.size())
            .filter(|node| *node != survivor)
            .collect();

        self.recover()?;
        self.run_until(3 * SECOND, |_| false)?;
        self.join(survivor, &others)?;
        // A frozen disk may lack the survivor, so the survivor need not outlive anybody.
        let is_frozen = others
            .iter()
            .any(|node| self.world.disks[*node].state == DiskState::Frozen);
        if is_frozen {
            self.run_to_revocation()?;
        } else {
            self.outlive(survivor, &others)?;
        }
        self.crash_all();
        self.run_up_to(SECOND)?;
        self.repair_disks();
        others.iter().for_each(|node| self.start(*node));
        if !is_frozen && self.random.once_in(2) {
            self.start(survivor);
        }
        self.run_until(2 * RESTORE_WAIT, |run| run.find_unready().is_none())?;
        if self.random.once_in(3) {
            self.count_fault("power failures");
            self.inject_power_failure()?;
        }
        Flow::Continue(())
    }

    /// The survivor stays, or returns by a bootstrap or a restore.
    fn join(&mut self, survivor: usize, others: &[usize]) -> Flow {
        if self.random.once_in(4) {
            return Flow::Continue(());
        }
        self.count_fault("crashes");
        self.world.crash(survivor);
        self.run_until(DETECTION_TIME, |_| false)?;
        if self.random.once_in(3) {
            self.crash_all();
            others.iter().for_each(|node| self.start(*node));
        } else if others.len() > 1 && self.random.once_in(2) {
            self.world.crash(others[0]);
        }
        let is_slow = self.random.once_in(2);
        for node in others {
            if is_slow {
                self.world.disks[*node].latency = 900 * MS;
            } else if self.draws(OutageFault::BadDisk) {
                self.world.disks[*node].state = DiskState::Frozen;
            }
        }
        if self.draws(OutageFault::ReleaseChange) {
            self.world.disks[survivor].keeps_journal ^= true;
        }
        self.start(survivor);
        if self.random.once_in(4) {
            return self.run_to_random_step();
        }
        self.run_until_serving(survivor)
    }

    fn outlive(&mut self, survivor: usize, others: &[usize]) -> Flow {
        if self.draws(OutageFault::Pause) {
            others.iter().for_each(|node| self.pause(*node));
        } else if !self.random.once_in(4) {
            self.count_fault("crashes");
            others.iter().for_each(|node| self.world.crash(*node));
        }
        self.run_until_serving(survivor)?;
        self.run_to_revocation()?;
        if self.random.once_in(4) {
            self.world.disks[survivor].lose_journal();
            self.run_until(RESTORE_WAIT, |run| {
                run.world.disks[survivor].header().is_some()
            })?;
        } else if self.draws(OutageFault::DamagedJournal) {
            self.damage_journal(survivor);
        }
        self.world.crash(survivor);
        if self.world.frozen_until() > self.world.now {
            self.run_up_to(RESTORE_WAIT)?;
        }
        Flow::Continue(())
    }

    fn run_until_serving(&mut self, node: usize) -> Flow {
        self.run_until(2 * RESTORE_WAIT, |run| run.serving[node].is_some())
    }

    /// Returns true half of the time if the run has this kind of fault.
    fn draws(&mut self, fault: OutageFault) -> bool {
        self.faults.contains(&fault) && self.random.once_in(2)
    }
}
