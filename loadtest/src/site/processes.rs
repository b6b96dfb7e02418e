//! Programs that run inside a host: the nodes and nginx.
//!
//! Promises: each is a child of this program and dies with it, even after `kill -9`; signals go
//! only to its own process id. Does not: decide when to start or stop.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

/// The settings of a program on a host.
#[derive(Debug, Clone)]
pub struct ProcessSpec {
    /// Its name in messages.
    pub name: String,
    /// Namespace of its host.
    pub host: String,
    /// Program and arguments.
    pub command: Vec<String>,
    /// Environment variables in addition to this program's.
    pub environment: Vec<(String, String)>,
    /// File to which its output is appended.
    pub log: PathBuf,
    /// A named pipe that gets its output instead. The reader of the pipe writes `log`.
    pub pipe: Option<PathBuf>,
    /// Folder with files that replace those of `/etc`, for this program only.
    pub etc: Option<PathBuf>,
    /// Signal it gets when this program is killed.
    pub parent_death_signal: &'static str,
    /// File that gets its process id before it starts, such as that of a control group.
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
    /// Starts it.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(&self) -> anyhow::Result<HostProcess> {
        let output = self.pipe.as_ref().unwrap_or(&self.log);
        let log = File::options().create(true).append(true).open(output);
        let log = log.with_context(|| format!("cannot write {}", output.display()))?;
        // ip replaces itself by setpriv, and that by the program, so the process id stays the same.
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.host]);
        command.args(["setpriv", "--pdeathsig", self.parent_death_signal]);
        if let Some(group) = &self.cgroup_procs {
            let script = "echo $$ >\"$0\" && exec \"$@\"";
            command.args(["sh", "-c", script]).arg(group);
        }
        if let Some(etc) = &self.etc {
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
        command
            .args(&self.command)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            // An interrupt of this program must not reach the site too early.
            .process_group(0)
            .kill_on_drop(true);
        let child = command.spawn();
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
    /// When it does not run any more.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let pid = self.raw_pid()?;
        kill_process(pid, signal).with_context(|| format!("signal to {}", self.name))
    }

    /// Its process id.
    ///
    /// # Errors
    /// When it does not run any more.
    pub fn raw_pid(&self) -> anyhow::Result<Pid> {
        let pid = self.child.id().and_then(|pid| i32::try_from(pid).ok());
        let pid = pid.and_then(Pid::from_raw);
        pid.with_context(|| format!("{} ended: see {}", self.name, self.log.display()))
    }

    /// Waits until it has ended.
    ///
    /// # Errors
    /// When it does not within `bound`.
    pub async fn wait_for_exit(&mut self, timeout: Duration) -> anyhow::Result<ExitStatus> {
        match tokio::time::timeout(timeout, self.child.wait()).await {
            Ok(status) => Ok(status?),
            Err(_) => bail!("{} still runs after {timeout:?}", self.name),
        }
    }

    /// Whether it ended by itself.
    pub fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Kills it and waits until it is gone.
    ///
    /// # Errors
    /// When it cannot be waited for.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        self.child
            .kill()
            .await
            .with_context(|| format!("cannot kill {}", self.name))
    }

    /// The file with its output.
    pub fn log(&self) -> &Path {
        &self.log
    }
}
