//! Starts and stops a local cluster for a benchmark.
//!
//! The cluster is a child process: `castor demo`, or a program that takes the same arguments. Its
//! directory is deleted when it stops.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::baseline::send_signal;
use super::ceiling::read_nginx_pid;
use super::usage::ProcessGroup;
use crate::clock::{self, POLL_INTERVAL};
use crate::cluster::ClusterInfo;
use crate::harness::Harness;
use crate::stop::StopSignal;

const START_TIMEOUT: Duration = Duration::from_secs(120);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// How much of the child's output a startup error includes.
const MAX_LOG_TAIL_CHARS: usize = 2_000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const SERVICE_PATTERN: &str = "http://127.0.0.1/castor-loadtest/app{n}";
const SERVICE_COUNT: usize = 5;

/// A running cluster.
pub struct DemoCluster {
    child: Child,
    folder: PathBuf,
}

impl DemoCluster {
    /// Starts `nodes` nodes behind nginx and waits until they are ready.
    ///
    /// # Errors
    /// Fails if the program does not start or exits early. The error includes its last output.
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

    fn cluster_file(&self) -> PathBuf {
        self.folder.join("demo/cluster.json")
    }

    /// Creates a harness for this cluster.
    ///
    /// # Errors
    /// Fails if `cluster.json` is invalid.
    pub fn harness(&self, stop: &StopSignal) -> anyhow::Result<Harness> {
        build_harness(ClusterInfo::read(&self.cluster_file())?, stop)
    }

    pub fn nginx_config(&self) -> PathBuf {
        self.folder.join("demo/nginx/nginx.conf")
    }

    /// Replaces the configuration of nginx, and returns its processes once the old workers are gone.
    pub(super) async fn reload_nginx(&self, config: &str) -> anyhow::Result<ProcessGroup> {
        let master = read_nginx_pid(&self.nginx_config())?;
        let old = ProcessGroup::with_children("nginx", master).pids;

        std::fs::write(self.nginx_config(), config)?;
        let pid = Pid::from_raw(master.try_into()?).context("nginx is not running")?;
        kill_process(pid, Signal::HUP)?;

        let deadline = clock::monotonic() + STOP_TIMEOUT;
        while clock::monotonic() < deadline {
            clock::sleep(POLL_INTERVAL).await;
            let new = ProcessGroup::with_children("nginx", master);
            if new
                .pids
                .iter()
                .all(|pid| *pid == master || !old.contains(pid))
            {
                return Ok(new);
            }
        }
        bail!("nginx did not load its new configuration")
    }

    /// Runs `castor keys rotate` at the first node.
    pub(super) async fn rotate_key(&self, program: &Path) -> anyhow::Result<()> {
        let mut command = Command::new(program);
        command.args(["keys", "rotate", "--config"]);
        command.arg(self.folder.join("demo/node1/castor.toml"));

        let output = command.output().await?;
        anyhow::ensure!(
            output.status.success(),
            "the key rotation failed: {output:?}"
        );
        Ok(())
    }

    /// Stops the cluster and removes its directory.
    pub async fn stop(mut self) {
        send_signal(&self.child, Signal::TERM);
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.child.wait()).await;
    }
}

/// Creates a harness for a cluster that the benchmark started itself.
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
