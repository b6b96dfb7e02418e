//! Three processes of `redis-server`, and a minimal client.
//!
//! `WAIT` blocks its connection, so each put under way has a connection of its own, as with real clients.
//! `SET` and `WAIT` are sent in one write: one after the other they would take two round trips.

use std::cell::Cell;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;

use castor_replication::driver::Clock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::SETUP_TIMEOUT;
use crate::load::{LoadSample, VALUE_BYTES, closed_loop, value};

/// The number of values per write during the preload.
const PRELOAD_BATCH: u64 = 1_000;

struct RedisServer {
    port: u16,
    process: Child,
}

impl RedisServer {
    async fn start(folder: &Path, name: &str) -> Self {
        // The port was free a moment ago; another program is unlikely to take it in between.
        let free = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = free.local_addr().unwrap().port();
        drop(free);
        let dir: PathBuf = folder.join(name);
        fs::create_dir_all(&dir).unwrap();
        let process = Command::new("redis-server")
            .args(["--port", &port.to_string(), "--bind", "127.0.0.1"])
            .args(["--daemonize", "no", "--save", "", "--appendonly", "no"])
            .args([
                "--repl-diskless-sync",
                "yes",
                "--repl-diskless-sync-delay",
                "0",
            ])
            .args(["--repl-diskless-load", "on-empty-db"])
            // Without compression Redis is faster where the network is no bottleneck.
            .args(["--rdbcompression", "no"])
            // The bench measures a full synchronization, which this limit must not interrupt.
            .args(["--client-output-buffer-limit", "replica 0 0 0"])
            .arg("--dir")
            .arg(&dir)
            .arg("--pidfile")
            .arg(dir.join("pid"))
            .arg("--logfile")
            .arg(dir.join("log"))
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("redis-server is installed");
        let server = Self { port, process };
        server
            .poll_until("PING", |response| response.contains("PONG"))
            .await;
        server
    }

    fn pid(&self) -> u32 {
        self.process.id().expect("the process is running")
    }

    /// Repeats a command until its response is as expected.
    async fn poll_until(&self, command: &str, is_expected: impl Fn(&str) -> bool) {
        let polling = async {
            loop {
                if let Ok(mut connection) = RedisConnection::open(self.port).await
                    && is_expected(&connection.request(command).await)
                {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        let result = tokio::time::timeout(SETUP_TIMEOUT, polling).await;
        result.unwrap_or_else(|_| panic!("redis-server at {}: {command}", self.port));
    }

    async fn replicate_from(&self, primary: u16) {
        let mut connection = RedisConnection::open(self.port).await.unwrap();
        let response = connection
            .request(&format!("REPLICAOF 127.0.0.1 {primary}"))
            .await;
        assert!(response.starts_with("+OK"), "{response}");
    }
}

/// A primary, its replicas, and a spare process that replicates nothing yet.
pub(crate) struct RedisCluster {
    primary: RedisServer,
    replicas: Vec<RedisServer>,
    spare: Option<RedisServer>,
    counter: Rc<Cell<u64>>,
}

impl RedisCluster {
    /// Starts three servers, of which `replica_count` are replicas.
    pub(crate) async fn start(folder: &Path, replica_count: usize) -> Self {
        let primary = RedisServer::start(folder, "redis-1").await;
        let mut others = vec![
            RedisServer::start(folder, "redis-2").await,
            RedisServer::start(folder, "redis-3").await,
        ];
        let spare = others.split_off(replica_count).pop();
        for replica in &others {
            replica.replicate_from(primary.port).await;
        }
        let online = "state=online";
        primary
            .poll_until("INFO replication", |response| {
                response.matches(online).count() == replica_count
            })
            .await;
        Self {
            primary,
            replicas: others,
            spare,
            counter: Rc::default(),
        }
    }

    fn pids(&self) -> Vec<u32> {
        let all = self.replicas.iter().chain([&self.primary]);
        all.map(RedisServer::pid).collect()
    }

    /// Measures independent clients, each with its own connection.
    pub(crate) async fn put(&self, in_flight: usize, millis: u64) -> LoadSample {
        let mut slots = Vec::new();
        for _ in 0..in_flight {
            let connection = RedisConnection::open(self.primary.port).await.unwrap();
            slots.push((connection, Rc::clone(&self.counter)));
        }
        closed_loop(slots, millis, &self.pids(), async |slot| {
            let (connection, counter) = slot;
            counter.set(counter.get() + 1);
            connection.put(counter.get(), 1, 2).await
        })
        .await
    }

    /// Measures one client that sends `count` puts per write.
    pub(crate) async fn put_pipelined(&self, count: u64, millis: u64) -> LoadSample {
        let connection = RedisConnection::open(self.primary.port).await.unwrap();
        let slots = vec![(connection, Rc::clone(&self.counter))];
        let mut sample = closed_loop(slots, millis, &self.pids(), async move |slot| {
            let (connection, counter) = slot;
            counter.set(counter.get() + count);
            connection.put(counter.get(), count, 2).await
        })
        .await;
        let repeat = |latency: &u32| std::iter::repeat_n(*latency, count as usize);
        sample.latencies = sample.latencies.iter().flat_map(repeat).collect();
        sample
    }

    /// Sets the first values and returns when the replicas have them.
    pub(crate) async fn preload(&self, values: u64) {
        let mut connection = RedisConnection::open(self.primary.port).await.unwrap();
        let mut number = 0;
        while number < values {
            let count = PRELOAD_BATCH.min(values - number);
            number += count;
            connection.put(number, count, self.replicas.len()).await;
        }
        for server in self.replicas.iter().chain([&self.primary]) {
            let expected = format!(":{values}\r\n");
            server
                .poll_until("DBSIZE", |response| response == expected)
                .await;
        }
    }

    /// Time from REPLICAOF until the spare process has answered a read, in microseconds; afterwards it
    /// is empty again.
    pub(crate) async fn time_full_sync(&self, values: u64) -> u64 {
        let spare = self.spare.as_ref().unwrap();
        let mut connection = RedisConnection::open(spare.port).await.unwrap();
        let clock = Clock::new();
        let start = clock.mono();
        spare.replicate_from(self.primary.port).await;
        while !connection
            .request("INFO replication")
            .await
            .contains("master_link_status:up")
        {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        let found = connection.request(&format!("GET {}", key(values))).await;
        let elapsed = clock.mono() - start;
        assert!(
            found.contains(&value(values)),
            "the replica has the last value"
        );
        assert_eq!(connection.request("DBSIZE").await, format!(":{values}\r\n"));
        assert!(
            connection
                .request("REPLICAOF NO ONE")
                .await
                .starts_with("+OK")
        );
        assert!(connection.request("FLUSHALL SYNC").await.starts_with("+OK"));
        elapsed
    }
}

/// A key as long as the id of a Castor session.
fn key(number: u64) -> String {
    format!("TGT-{number}-{:064}", number)
}

struct RedisConnection {
    stream: TcpStream,
    write_buf: Vec<u8>,
    read_buf: Vec<u8>,
}

impl RedisConnection {
    async fn open(port: u16) -> std::io::Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream,
            write_buf: Vec::new(),
            read_buf: vec![0; 4 << 10],
        })
    }

    /// Sends `count` `SET` commands, ending with the key for `number`, and one `WAIT` in a single
    /// write. Returns whether `replicas` replicas acknowledged them.
    async fn put(&mut self, number: u64, count: u64, replicas: usize) -> bool {
        self.write_buf.clear();
        for number in number + 1 - count..=number {
            let (key, value) = (key(number), value(number));
            let set = format!(
                "*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${VALUE_BYTES}\r\n{value}\r\n",
                key.len()
            );
            self.write_buf.extend_from_slice(set.as_bytes());
        }
        // The same time that Castor waits for its peers.
        let wait = format!("*3\r\n$4\r\nWAIT\r\n$1\r\n{replicas}\r\n$4\r\n1000\r\n");
        self.write_buf.extend_from_slice(wait.as_bytes());
        self.stream.write_all(&self.write_buf).await.unwrap();
        let expected_len = 5 * count as usize + 4;
        self.read_buf
            .resize(self.read_buf.len().max(expected_len), 0);
        let mut filled = 0;
        while filled < expected_len {
            let received = self
                .stream
                .read(&mut self.read_buf[filled..])
                .await
                .unwrap();
            assert!(received > 0, "Redis closed the connection");
            filled += received;
        }
        let response = &self.read_buf[..filled];
        assert!(
            response.starts_with(b"+OK\r\n"),
            "{}",
            String::from_utf8_lossy(response)
        );
        response.ends_with(format!("\r\n:{replicas}\r\n").as_bytes())
    }

    /// Sends an inline command and returns the complete response.
    async fn request(&mut self, command: &str) -> String {
        self.stream.write_all(command.as_bytes()).await.unwrap();
        self.stream.write_all(b"\r\n").await.unwrap();
        let mut response = Vec::new();
        loop {
            let received = self.stream.read(&mut self.read_buf).await.unwrap();
            response.extend_from_slice(&self.read_buf[..received]);
            let text = String::from_utf8_lossy(&response);
            let Some((first, rest)) = text.split_once("\r\n") else {
                assert!(received > 0, "Redis closed the connection");
                continue;
            };
            let is_complete = match first
                .strip_prefix('$')
                .map(|length| length.parse::<usize>())
            {
                Some(Ok(length)) => rest.len() == length + 2,
                _ => true,
            };
            if is_complete {
                return text.into_owned();
            }
        }
    }
}
