//! A child process that runs one node, controlled by its parent through a pipe.
//!
//! It exits when its standard input closes, so it never outlives the parent.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

use castor_proto::ids::NodeName;
use castor_proto::message::Phase;
use castor_proto::ticket::TicketId;
use castor_replication::driver::tls::IdentityPem;
use castor_replication::driver::{Cluster, Readiness, ReplicationError, ReplicationHandle};
use castor_replication::engine::NewReusableTicket;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::SETUP_TIMEOUT;
use crate::cluster::{self, wait_until};
use crate::load::{LoadSample, closed_loop, value};
use crate::session::session_with;

const PRELOAD_CONCURRENCY: u64 = 256;

const USERS: u64 = 100_000;

/// A node, as the parent process sees it.
pub(crate) struct BenchNode {
    process: Child,
    stdin: ChildStdin,
    stdout: Lines<BufReader<ChildStdout>>,
    address: String,
}

impl BenchNode {
    pub(crate) async fn start(folder: &Path, name: &str, seeds: &[String]) -> Self {
        let mut process = Command::new(std::env::current_exe().unwrap())
            .args(["node", name])
            .arg(folder)
            .arg(seeds.join(","))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let stdin = process.stdin.take().unwrap();
        let stdout = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut node = Self {
            process,
            stdin,
            stdout,
            address: String::new(),
        };
        node.address = node.read_line().await;
        node
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id().expect("the process is running")
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    async fn read_line(&mut self) -> String {
        let line = tokio::time::timeout(SETUP_TIMEOUT, self.stdout.next_line()).await;
        line.expect("a node answers in time")
            .unwrap()
            .expect("a node answers")
    }

    async fn request(&mut self, line: String) -> String {
        self.stdin.write_all(line.as_bytes()).await.unwrap();
        self.stdin.write_all(b"\n").await.unwrap();
        self.read_line().await
    }

    /// Returns when the node serves and sees this many other nodes serve.
    pub(crate) async fn wait_for_peers(&mut self, others: usize) {
        assert_eq!(self.request(format!("whole {others}")).await, "whole");
    }

    /// Returns when the node holds this many sessions.
    pub(crate) async fn wait_for_sessions(&mut self, sessions: u64) {
        assert_eq!(self.request(format!("holds {sessions}")).await, "holds");
    }

    /// Creates this many sessions; returns the id of the last one.
    pub(crate) async fn preload(&mut self, sessions: u64) -> String {
        self.request(format!("fill {sessions}")).await
    }

    /// Returns when the node serves and has found this session.
    pub(crate) async fn read(&mut self, id: &str) {
        assert_eq!(self.request(format!("read {id}")).await, "read");
    }

    pub(crate) async fn put(&mut self, in_flight: usize, millis: u64, pids: &[u32]) -> LoadSample {
        let mut line = format!("put {in_flight} {millis}");
        for pid in pids {
            line.push_str(&format!(" {pid}"));
        }
        LoadSample::from_line(&self.request(line).await)
    }

    pub(crate) async fn stop(self) {
        let Self {
            mut process, stdin, ..
        } = self;
        drop(stdin);
        let exit = tokio::time::timeout(SETUP_TIMEOUT, process.wait()).await;
        assert!(exit.expect("the node exits in time").unwrap().success());
    }
}

/// The entry point of the child process: `node NAME FOLDER SEEDS`.
pub(crate) async fn run_child(args: &[String]) {
    let [_, name, folder, seeds] = args else {
        panic!("node NAME FOLDER SEEDS");
    };
    let cluster = start(name, &PathBuf::from(folder), seeds).await;
    println!("{}", cluster.advertise());
    let handle = cluster.handle();
    let counter = Rc::new(Cell::new(0));
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await.unwrap() {
        let words: Vec<&str> = line.split(' ').collect();
        let response = match words.as_slice() {
            ["whole", others] => wait_for_peers(handle, others.parse().unwrap()).await,
            ["holds", sessions] => wait_for_sessions(handle, sessions.parse().unwrap()).await,
            ["read", id] => read(handle, id).await,
            ["fill", sessions] => preload(handle, sessions.parse().unwrap()).await,
            ["put", in_flight, millis, pids @ ..] => {
                let slots = vec![(handle.clone(), Rc::clone(&counter)); in_flight.parse().unwrap()];
                let pids: Vec<u32> = pids.iter().map(|pid| pid.parse().unwrap()).collect();
                let sample = closed_loop(slots, millis.parse().unwrap(), &pids, async |slot| {
                    let (handle, counter) = slot;
                    counter.set(counter.get() + 1);
                    match handle.create(session(counter.get())).await {
                        Ok(created) => created.acked == 2 && created.missing == 0,
                        Err(error) => recover_from_error(handle, error).await,
                    }
                });
                sample.await.to_line()
            }
            other => panic!("{other:?}"),
        };
        println!("{response}");
    }
    cluster.shutdown().await;
}

async fn start(name: &str, folder: &Path, seeds: &str) -> Cluster {
    let node = NodeName::parse(name).unwrap();
    let file = |extension: &str| std::fs::read(folder.join(format!("{name}.{extension}"))).unwrap();
    let identity = IdentityPem {
        certificate: &file("crt"),
        key: &file("key"),
        ca: &file("ca"),
    };
    let seeds = seeds.split(',').filter(|seed| !seed.is_empty());
    let seeds = seeds.map(Into::into).collect();
    cluster::start(node, &identity, seeds).await
}

/// Builds a session whose only attribute is the benchmark value.
fn session(number: u64) -> NewReusableTicket {
    let attributes = vec![("value".into(), vec![value(number)])];
    session_with(number % USERS, attributes)
}

async fn wait_for_peers(handle: &ReplicationHandle, others: usize) -> String {
    wait_until(async || {
        let status = handle.status().await.unwrap();
        let is_ready = |peer: &&_| {
            let peer: &castor_replication::engine::PeerStatus = peer;
            peer.link && peer.phase == Some(Phase::Ready)
        };
        handle.readiness() == Readiness::Ready
            && status.peers.iter().filter(is_ready).count() == others
    })
    .await;
    "whole".into()
}

async fn wait_for_sessions(handle: &ReplicationHandle, sessions: u64) -> String {
    wait_until(async || handle.store().len() as u64 == sessions).await;
    "holds".into()
}

async fn read(handle: &ReplicationHandle, id: &str) -> String {
    let id = TicketId::parse(id).unwrap();
    wait_until(async || handle.readiness() == Readiness::Ready).await;
    let ticket = handle
        .find(&id)
        .expect("a node that serves has every session");
    assert_eq!(ticket.body.id, id);
    "read".into()
}

/// A node that gets no CPU time for 1.5 s assumes that it was suspended, and catches up with its
/// peers before it serves again. Sessions that are requested meanwhile are not acknowledged.
async fn recover_from_error(handle: &ReplicationHandle, error: ReplicationError) -> bool {
    let pauses = handle.stats().pauses.load(Relaxed);
    eprintln!("not created: {error}; the process has stood still {pauses} times");
    assert!(
        handle.ready_within(SETUP_TIMEOUT).await,
        "the node becomes ready again"
    );
    false
}

async fn preload(handle: &ReplicationHandle, sessions: u64) -> String {
    let mut tasks = tokio::task::JoinSet::new();
    for worker in 0..PRELOAD_CONCURRENCY {
        let handle = handle.clone();
        tasks.spawn(async move {
            let mut last = None;
            for number in (worker..sessions).step_by(PRELOAD_CONCURRENCY as usize) {
                last = Some(
                    handle
                        .create(session(number))
                        .await
                        .unwrap()
                        .body
                        .id
                        .clone(),
                );
            }
            last
        });
    }
    let mut last = None;
    while let Some(done) = tasks.join_next().await {
        last = done.unwrap().or(last);
    }
    last.expect("at least one session was created")
        .as_str()
        .to_owned()
}
