//! Runs programs inside a virtual host.
//!
//! Each is a child of the load tester and exits with it, even after `kill -9`.

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;

use crate::process::background_command;

/// Describes how to start a program on a host.
#[derive(Debug, Clone)]
pub struct ProcessSpec {
    /// Its name in messages.
    pub name: String,
    /// Namespace of its host.
    pub netns: String,
    /// Program and arguments.
    pub command: Vec<String>,
    /// Additional environment variables.
    pub environment: Vec<(String, String)>,
    /// File to which its output is appended.
    pub log: PathBuf,
    /// A named pipe that gets its output instead. The reader of the pipe writes `log`.
    pub pipe: Option<PathBuf>,
    /// Folder with files that replace those of `/etc`, for this program only.
    pub etc_overlay: Option<PathBuf>,
    /// The signal that it receives when the load tester dies.
    pub parent_death_signal: &'static str,
    /// The `cgroup.procs` file to which its process id is written before it starts.
    pub cgroup_procs: Option<PathBuf>,
}

/// A running program.
#[derive(Debug)]
pub struct HostProcess {
    name: String,
    child: Child,
    log: PathBuf,
}

impl ProcessSpec {
    /// Starts the program.
    ///
    /// # Errors
    /// Fails if the log cannot be opened or the process cannot be spawned.
    pub fn start(&self) -> anyhow::Result<HostProcess> {
        let output = self.pipe.as_ref().unwrap_or(&self.log);
        // `ip` and `setpriv` both exec their argument, so the process id stays the same.
        let mut command = background_command(Path::new("ip"), output)?;
        command.args(["netns", "exec", &self.netns]);
        command.args(["setpriv", "--pdeathsig", self.parent_death_signal]);
        if let Some(group) = &self.cgroup_procs {
            let script = "echo $$ >\"$0\" && exec \"$@\"";
            command.args(["sh", "-c", script]).arg(group);
        }
        if let Some(etc) = &self.etc_overlay {
            let script = r#"for file in "$0"/*; do mount --bind "$file" "/etc/${file##*/}" || exit; done; exec "$@""#;
            command
                .args(["unshare", "--mount", "sh", "-c", script])
                .arg(etc);
        }
        if !self.environment.is_empty() {
            command.arg("env");
            command.args(
                self.environment
                    .iter()
                    .map(|(name, value)| format!("{name}={value}")),
            );
        }
        let child = command.args(&self.command).kill_on_drop(true).spawn();
        let child = child.with_context(|| format!("cannot start {}", self.name))?;
        Ok(HostProcess {
            name: self.name.clone(),
            child,
            log: self.log.clone(),
        })
    }
}

impl HostProcess {
    /// Sends a signal.
    ///
    /// # Errors
    /// Fails if the process has exited.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let pid = self.pid()?;
        kill_process(pid, signal).with_context(|| format!("signal to {}", self.name))
    }

    /// Returns the process id.
    ///
    /// # Errors
    /// Fails if the process has exited.
    pub fn pid(&self) -> anyhow::Result<Pid> {
        let pid = self.child.id().and_then(|pid| i32::try_from(pid).ok());
        let pid = pid.and_then(Pid::from_raw);
        pid.with_context(|| format!("{} ended: see {}", self.name, self.log.display()))
    }

    /// Waits for the process to exit.
    ///
    /// # Errors
    /// Fails on timeout.
    pub async fn wait_for_exit(&mut self, timeout: Duration) -> anyhow::Result<ExitStatus> {
        match tokio::time::timeout(timeout, self.child.wait()).await {
            Ok(status) => Ok(status?),
            Err(_) => bail!("{} still runs after {timeout:?}", self.name),
        }
    }

    pub fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Kills the process and waits for it to exit.
    ///
    /// # Errors
    /// Fails if the process cannot be killed or reaped.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        self.child
            .kill()
            .await
            .with_context(|| format!("cannot kill {}", self.name))
    }

    /// Returns the path of the log file.
    pub fn log(&self) -> &Path {
        &self.log
    }
}
