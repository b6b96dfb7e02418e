//! Signals and restarts the processes of a running cluster.
//!
//! Process ids can be reused, so a process is signaled only if its command line names the node's
//! configuration file.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::NodeInfo;
use crate::process::background_command;

/// The process of one node.
#[derive(Debug, Clone)]
pub struct NodeProcess {
    /// The node as the cluster file describes it.
    pub node: NodeInfo,
    /// The current process id, which changes on restart.
    pub pid: u32,
}

impl NodeProcess {
    /// Finds the process of `node`.
    ///
    /// # Errors
    /// Fails if the recorded process id does not belong to the node.
    pub fn find(node: &NodeInfo) -> anyhow::Result<Self> {
        let process = Self {
            node: node.clone(),
            pid: node.pid,
        };
        process.verified_pid().with_context(|| {
            format!(
                "{}: cluster.json is older than the process; start the cluster again",
                node.name
            )
        })?;
        Ok(process)
    }

    fn config(&self) -> anyhow::Result<&Path> {
        let message = || {
            format!(
                "{}: cluster.json names no configuration file",
                self.node.name
            )
        };
        self.node.config.as_deref().with_context(message)
    }

    fn verified_pid(&self) -> anyhow::Result<Pid> {
        let config = self.config()?.to_string_lossy().into_owned();
        let command = std::fs::read(format!("/proc/{}/cmdline", self.pid))
            .with_context(|| format!("no process {}", self.pid))?;
        let has_config = command
            .split(|byte| *byte == 0)
            .any(|argument| argument == config.as_bytes());
        if !has_config {
            bail!("process {} does not run {config}", self.pid);
        }
        let raw = i32::try_from(self.pid).context("process id out of range")?;
        Pid::from_raw(raw).context("process id 0")
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let pid = self.verified_pid()?;
        kill_process(pid, signal).with_context(|| format!("signal to {}", self.node.name))
    }

    /// Sends SIGKILL.
    ///
    /// # Errors
    /// Fails if the process id no longer belongs to the node.
    pub fn kill(&self) -> anyhow::Result<()> {
        self.signal(Signal::KILL)
    }

    /// Sends SIGSTOP. The node resumes when the guard is dropped.
    ///
    /// # Errors
    /// Fails if the process id no longer belongs to the node.
    pub fn pause(&self) -> anyhow::Result<PauseGuard<'_>> {
        self.signal(Signal::STOP)?;
        Ok(PauseGuard { process: self })
    }

    /// Starts the node and returns the path of its log.
    ///
    /// # Errors
    /// Fails if the process cannot be spawned.
    pub fn spawn(&mut self, castor: &Path) -> anyhow::Result<PathBuf> {
        let config = self.config()?.to_owned();
        let log = config.with_extension("restart.log");
        let mut child = background_command(castor, &log)?
            .args(["serve", "--config"])
            .arg(&config)
            .spawn()
            .with_context(|| format!("cannot start {} (see --castor)", castor.display()))?;
        self.pid = child.id().context("the node ended at once")?;
        // Collects the exit status when the node is killed again, so that no zombie stays.
        tokio::spawn(async move {
            let _ = child.wait().await;
        });
        Ok(log)
    }
}

/// Sends SIGCONT to a paused node on drop.
#[derive(Debug)]
pub struct PauseGuard<'a> {
    process: &'a NodeProcess,
}

impl Drop for PauseGuard<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.process.signal(Signal::CONT) {
            crate::progress::print_status(&format!(
                "cannot continue {}: {error:#}",
                self.process.node.name
            ));
        }
    }
}
