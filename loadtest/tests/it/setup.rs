//! Builds an in-process cluster of fake servers and runs the binary against it.
//!
//! Each cluster uses free ports and its own temporary directory.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use castor_loadtest::clock;
use castor_loadtest::cluster::ClusterInfo;
use castor_loadtest::environment::RunEnvironment;
use castor_loadtest::harness::Harness;
use castor_loadtest::verify::FailureKind;
use serde_json::json;
use tokio::task::JoinSet;

use crate::fake_cas::{FakeCasConfig, PASSWORD, ServerDefect, TICKET_LIFETIME, USER, start};

/// The time limit for anything that must happen. Only a hang should reach it, however slow the machine is.
pub const DEADLINE: Duration = Duration::from_secs(120);

pub struct FakeCluster {
    pub folder: tempfile::TempDir,
    pub cluster: PathBuf,
}

impl FakeCluster {
    /// The path of a file in the folder, as an argument.
    pub fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// Starts three nodes and a proxy with shared state and the same defects.
    pub async fn new(defects: &[ServerDefect]) -> Self {
        Self::with_ticket_lifetime(defects, TICKET_LIFETIME).await
    }

    pub async fn with_ticket_lifetime(defects: &[ServerDefect], ticket_lifetime: Duration) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let settings = |tag: &str, trusts_proxy| FakeCasConfig {
            tag: tag.to_owned(),
            address: "127.0.0.1:0".parse().unwrap(),
            state: folder.path().join("state"),
            defects: defects.to_vec(),
            trusts_proxy,
            readiness_dependencies: Vec::new(),
            ticket_lifetime,
        };
        let mut nodes = Vec::new();
        for name in ["aaaa", "bbbb", "cccc"] {
            let address = start(settings(name, true)).await;
            nodes.push(json!({
                "name": name,
                "url": format!("http://{address}/cas"),
                "ops_url": format!("http://{address}"),
            }));
        }
        let proxy = start(settings("ffff", false)).await;
        let cluster = folder.path().join("cluster.json");
        let proxy = format!("http://{proxy}/cas");
        write_cluster(&cluster, &proxy, PASSWORD, &nodes);
        Self { folder, cluster }
    }

    pub fn harness(&self) -> Harness {
        open_harness(&self.cluster)
    }
}

pub fn open_harness(cluster: &Path) -> Harness {
    let cluster = ClusterInfo::read(cluster).unwrap();
    let service = "http://127.0.0.1/app{n}?a=1&b=x%20y";
    Harness::new(cluster, DEADLINE, service, 3).unwrap()
}

pub fn environment() -> RunEnvironment {
    RunEnvironment::detect(7)
}

pub fn write_cluster(file: &Path, proxy: &str, password: &str, nodes: &[serde_json::Value]) {
    let cluster = json!({
        "front": proxy, "username": USER, "password": password,
        "nodes": nodes,
    });
    std::fs::write(file, cluster.to_string()).unwrap();
}

/// Ticket defects and the failure that each must cause.
pub const DEFECTS: [(ServerDefect, FailureKind); 9] = [
    (ServerDefect::ValidatesTwice, FailureKind::ValidatedTwice),
    (ServerDefect::WrongUser, FailureKind::WrongUser),
    (ServerDefect::RefusesLiveTickets, FailureKind::Refused),
    (ServerDefect::LosesSessions, FailureKind::SessionLost),
    (ServerDefect::IssuesTwice, FailureKind::IssuedTwice),
    (ServerDefect::WrongAttributes, FailureKind::WrongAttributes),
    (ServerDefect::SilentFailure, FailureKind::Malformed),
    (ServerDefect::NoNamespace, FailureKind::Malformed),
    (ServerDefect::Unavailable, FailureKind::Unavailable),
];

#[derive(Debug)]
pub struct CommandOutput {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

/// Builds a command from the words of `line`, followed by `extra_args`.
pub fn loadtest_command(line: &str, extra_args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_castor-loadtest"));
    command.args(line.split(' ')).args(extra_args);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs the binary and asserts its exit code.
pub async fn run(code: i32, line: &str, extra_args: &[&str]) -> CommandOutput {
    let output = wait_for_output(loadtest_command(line, extra_args).spawn().unwrap()).await;
    assert_eq!(output.code, Some(code), "{line} {extra_args:?}: {output:?}");
    output
}

/// Waits without blocking the servers that the program uses.
pub async fn wait_for_output(child: Child) -> CommandOutput {
    let output = tokio::task::spawn_blocking(|| child.wait_with_output().unwrap());
    let output = output.await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    CommandOutput {
        code: output.status.code(),
        stdout: text(output.stdout),
        stderr: text(output.stderr),
    }
}

pub fn interrupt(child: &Child) {
    let pid = rustix::process::Pid::from_child(child);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
}

/// Runs several cases concurrently, because each mostly waits.
pub async fn for_each_case<T, F>(cases: impl IntoIterator<Item = T>, check: impl Fn(T) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    const CONCURRENCY: usize = 4;
    let mut running = JoinSet::new();
    for case in cases {
        if running.len() == CONCURRENCY {
            running.join_next().await.unwrap().unwrap();
        }
        running.spawn(check(case));
    }
    running.join_all().await;
}

/// Waits until there are this many files in a folder of the servers' state.
pub async fn wait_for_files(folder: &Path, count: usize) {
    let deadline = clock::monotonic() + DEADLINE;
    while std::fs::read_dir(folder).map_or(0, Iterator::count) < count {
        assert!(
            clock::monotonic() < deadline,
            "timed out waiting for requests"
        );
        clock::sleep(Duration::from_millis(10)).await;
    }
}

/// An entry of an accounts file.
pub fn account_entry(user: &str, password: &str) -> String {
    format!("[[account]]\nuser = '{user}'\npassword = '{password}'\n")
}
