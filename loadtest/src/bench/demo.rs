//! A cluster on this machine that a bench starts and stops itself: `castor demo`, or a program with the same
//! arguments.
//!
//! Promises: the cluster is a child process, is stopped by its own id, and its folder is deleted
//! with it; when it does not start, the error contains its output. Does not: know how it works.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::Signal;
use tokio::process::{Child, Command};

use super::stand_in::signal;
use crate::clock;
use crate::cluster::Cluster;
use crate::lab::Lab;
use crate::stop::Stop;

/// Longest time until it is ready.
const READY: Duration = Duration::from_secs(120);
/// Longest time until it has stopped.
const END: Duration = Duration::from_secs(60);
/// Bytes of its output that an error shows.
const SHOWN: usize = 2_000;
/// Longest time of a request.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The applications that people visit, and their number.
const SERVICE: &str = "http://127.0.0.1/castor-loadtest/app{n}";
const SERVICES: usize = 5;

/// A running cluster.
pub struct Demo {
    child: Child,
    folder: PathBuf,
}

impl Demo {
    /// Starts `nodes` nodes behind nginx with these additional arguments, and waits until they are ready.
    ///
    /// # Errors
    /// When the program cannot be started or ends, with its last output.
    pub async fn start(
        program: &Path,
        folder: PathBuf,
        nodes: usize,
        additional: &[&OsStr],
    ) -> anyhow::Result<Self> {
        std::fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
        let log = folder.join("output.log");
        let file = std::fs::File::create(&log).with_context(|| log.display().to_string())?;
        let mut command = Command::new(program);
        command.arg("demo").arg("--dir").arg(folder.join("demo"));
        command.args(["--nodes", &nodes.to_string()]);
        command.args(["--set", "authn.throttle.enabled=false"]);
        command.args(additional);
        command.stdin(Stdio::null()).stdout(file.try_clone()?);
        command.stderr(file).process_group(0);
        let child = command.spawn().inspect_err(|_| {
            let _ = std::fs::remove_dir_all(&folder);
        });
        let child = child.with_context(|| format!("cannot start {}", program.display()))?;
        let mut demo = Self { child, folder };
        let deadline = clock::monotonic() + READY;
        while !demo.cluster().exists() {
            let ended = demo.child.try_wait()?;
            if ended.is_some() || clock::monotonic() > deadline {
                let said = std::fs::read_to_string(&log).unwrap_or_default();
                let tail: Vec<char> = said.chars().rev().take(SHOWN).collect();
                let tail: String = tail.into_iter().rev().collect();
                bail!("{nodes} nodes did not start; last output:\n{tail}");
            }
            clock::pause(Duration::from_millis(50)).await;
        }
        Ok(demo)
    }

    /// The file in which it describes itself.
    fn cluster(&self) -> PathBuf {
        self.folder.join("demo/cluster.json")
    }

    /// What a bench needs to visit it; `stop` ends the run.
    ///
    /// # Errors
    /// When its file cannot be used.
    pub fn lab(&self, stop: &Stop) -> anyhow::Result<Lab> {
        lab_of(Cluster::read(&self.cluster())?, stop)
    }

    /// Configuration of its nginx.
    pub fn nginx(&self) -> PathBuf {
        self.folder.join("demo/nginx/nginx.conf")
    }

    /// Stops it and removes its folder.
    pub async fn stop(mut self) {
        signal(&self.child, Signal::TERM);
        let _ = tokio::time::timeout(END, self.child.wait()).await;
    }
}

/// What a bench needs to visit a cluster that it has started; `stop` ends the run.
pub(super) fn lab_of(cluster: Cluster, stop: &Stop) -> anyhow::Result<Lab> {
    let mut lab = Lab::of(cluster, TIMEOUT, SERVICE, SERVICES)?;
    lab.stop = stop.clone();
    Ok(lab)
}

impl Drop for Demo {
    fn drop(&mut self) {
        signal(&self.child, Signal::TERM);
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}
