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

use super::baseline::send_signal;
use crate::clock;
use crate::cluster::ClusterInfo;
use crate::harness::Harness;
use crate::stop::StopSignal;

/// Longest time until it is ready.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Longest time until it has stopped.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes of its output that an error shows.
const MAX_LOG_TAIL_CHARS: usize = 2_000;
/// Longest time of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The applications that people visit, and their number.
const SERVICE_PATTERN: &str = "http://127.0.0.1/castor-loadtest/app{n}";
const SERVICE_COUNT: usize = 5;

/// A running cluster.
pub struct DemoCluster {
    child: Child,
    folder: PathBuf,
}

impl DemoCluster {
    /// Starts `nodes` nodes behind nginx with these additional arguments, and waits until they are ready.
    ///
    /// # Errors
    /// When the program cannot be started or ends, with its last output.
    pub async fn start(
        program: &Path,
        folder: PathBuf,
        nodes: usize,
        extra_args: &[&OsStr],
    ) -> anyhow::Result<Self> {
        std::fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
        let log = folder.join("output.log");
        let file = std::fs::File::create(&log).with_context(|| log.display().to_string())?;
        let mut command = Command::new(program);
        command.arg("demo").arg("--dir").arg(folder.join("demo"));
        command.args(["--nodes", &nodes.to_string()]);
        command.args(["--set", "authn.throttle.enabled=false"]);
        command.args(extra_args);
        command.stdin(Stdio::null()).stdout(file.try_clone()?);
        command.stderr(file).process_group(0);
        let child = command.spawn().inspect_err(|_| {
            let _ = std::fs::remove_dir_all(&folder);
        });
        let child = child.with_context(|| format!("cannot start {}", program.display()))?;
        let mut demo = Self { child, folder };
        let deadline = clock::monotonic() + START_TIMEOUT;
        while !demo.cluster_file().exists() {
            let exit_status = demo.child.try_wait()?;
            if exit_status.is_some() || clock::monotonic() > deadline {
                let output = std::fs::read_to_string(&log).unwrap_or_default();
                let tail: Vec<char> = output.chars().rev().take(MAX_LOG_TAIL_CHARS).collect();
                let tail: String = tail.into_iter().rev().collect();
                bail!("{nodes} nodes did not start; last output:\n{tail}");
            }
            clock::sleep(Duration::from_millis(50)).await;
        }
        Ok(demo)
    }

    /// The file in which it describes itself.
    fn cluster_file(&self) -> PathBuf {
        self.folder.join("demo/cluster.json")
    }

    /// What a bench needs to visit it; `stop` ends the run.
    ///
    /// # Errors
    /// When its file cannot be used.
    pub fn harness(&self, stop: &StopSignal) -> anyhow::Result<Harness> {
        build_harness(ClusterInfo::read(&self.cluster_file())?, stop)
    }

    /// Configuration of its nginx.
    pub fn nginx_config(&self) -> PathBuf {
        self.folder.join("demo/nginx/nginx.conf")
    }

    /// Stops it and removes its folder.
    pub async fn stop(mut self) {
        send_signal(&self.child, Signal::TERM);
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.child.wait()).await;
    }
}

/// What a bench needs to visit a cluster that it has started; `stop` ends the run.
pub(super) fn build_harness(cluster: ClusterInfo, stop: &StopSignal) -> anyhow::Result<Harness> {
    let mut harness = Harness::new(cluster, REQUEST_TIMEOUT, SERVICE_PATTERN, SERVICE_COUNT)?;
    harness.stop = stop.clone();
    Ok(harness)
}

impl Drop for DemoCluster {
    fn drop(&mut self) {
        send_signal(&self.child, Signal::TERM);
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}
