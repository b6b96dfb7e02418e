//! A simulated machine: its disk, its clock, its sockets, and the process that runs on it.

pub mod clock;
pub mod disk;
pub mod disk_errors;
pub mod listener;
pub mod process;
mod provider;
pub mod random;
pub mod socket;

use std::io;
use std::time::Duration;

use castor_node::app::AppError;

use disk::{Disk, DiskImage, toss_coin};
use disk_errors::DiskError;
use process::{Process, ProcessEnvironment};

/// How long a power failure waits for a sync.
const SYNC_WAIT: Duration = Duration::from_secs(1);

/// One host of the cluster.
pub struct Machine {
    pub disk: Disk,
    pub disk_error: Option<DiskError>,
    /// How far the wall clock is ahead of the correct time.
    pub clock_error_seconds: i64,
    pub is_paused: bool,
    /// Whether the process has been told to stop, or the power is about to fail.
    pub is_stopping: bool,
    /// When the power fails at the latest.
    power_fails_at: Option<Duration>,
    process: Option<Process>,
    environment: ProcessEnvironment,
}

impl Machine {
    /// Creates a machine on which nothing runs yet.
    pub fn new(disk: Disk, environment: ProcessEnvironment) -> Self {
        Self {
            disk,
            disk_error: None,
            clock_error_seconds: 0,
            is_paused: false,
            is_stopping: false,
            power_fails_at: None,
            process: None,
            environment,
        }
    }

    /// Returns the node's process, if it exists.
    pub fn process(&self) -> Option<&Process> {
        self.process.as_ref()
    }

    /// Starts the node, unless it runs.
    pub fn start(&mut self) -> io::Result<()> {
        if self.process.is_none() {
            self.process = Some(Process::spawn(self.environment.clone())?);
        }
        Ok(())
    }

    /// Runs the node for one tick. Returns its result if it has exited.
    pub fn run_for(&mut self, tick: Duration) -> io::Result<Option<Result<(), AppError>>> {
        if self
            .power_fails_at
            .is_some_and(|time| time <= clock::elapsed())
        {
            self.power_off(&mut toss_coin)?;
        }
        let Some(process) = self.process.as_mut().filter(|_| !self.is_paused) else {
            return Ok(None);
        };

        clock::set_wall_error(self.clock_error_seconds);
        let exit =
            disk_errors::with_error(self.disk.root(), self.disk_error, || process.run_for(tick));
        clock::set_wall_error(0);

        if let Some(image) = self.disk.take_crash_image() {
            self.end_process(&image)?;
            return Ok(None);
        }
        if exit.is_some() {
            self.kill()?;
        }
        Ok(exit)
    }

    /// Ends the process as SIGKILL does. The kernel writes everything to the disk.
    pub fn kill(&mut self) -> io::Result<()> {
        self.power_off(&mut || true)
    }

    /// Cuts the power. `survives` decides which unsynced writes have reached the disk.
    pub fn power_off(&mut self, survives: &mut dyn FnMut() -> bool) -> io::Result<()> {
        // Read the disk first, because destructors would close the databases cleanly.
        let image = self.disk.read_after_power_failure(survives)?;
        self.end_process(&image)
    }

    /// Cuts the power during a sync, after letting this many pass.
    pub fn power_off_during_sync(&mut self, syncs: usize) {
        self.disk.fail_during_sync(syncs);
        self.power_fails_at = Some(clock::elapsed() + SYNC_WAIT);
        self.is_stopping = true;
    }

    fn end_process(&mut self, image: &DiskImage) -> io::Result<()> {
        self.process = None;
        self.is_paused = false;
        self.is_stopping = false;
        self.power_fails_at = None;
        self.disk.write(image)
    }
}
