//! Reads everything that a peer sends on a connection, lanes and gossip, until it closes.
//!
//! Promises: data from an earlier connection of the same process is read to its end first, so that a connection can be
//! replaced without losing or reordering anything; data that had arrived when the peer closed is still read; a stream
//! that violates the protocol closes the connection, and is counted.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use castor_proto::message::Lane;
use castor_proto::seal::ReplayGuard;
use quinn::{Connection, ReadExactError, RecvStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{interval_at, timeout};

use super::carrier::{self, STREAM_GOSSIP};
use super::clock;
use super::frames::ReadEnd;
use super::lane::InLane;
use super::peers::{Incoming, Party, Reading};
use super::probe::any_answers;
use super::quic::{CODE_PROTOCOL, CODE_REPLACED};
use super::shared::Shared;

/// How long the peer may take to finish the lanes of a replaced connection, and this node to read them to
/// their end.
const HAND_OVER: Duration = Duration::from_secs(3);
/// How long a stream may take to send its kind.
const KIND_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the address of a linked peer is marked as in use.
const MENTION_INTERVAL: Duration = Duration::from_secs(30);

impl Incoming {
    /// Waits until every lane has been read to its end, or nothing more can come. Returns whether that was so
    /// in time.
    pub(super) async fn read_to_end(&mut self, limit: Duration) -> bool {
        let all: usize = Lane::ALL.iter().map(|lane| lane.parts()).sum();
        let read = self.reading.wait_for(|reading| reading.ended >= all);
        // An error means that the connection has closed and its tasks have ended.
        timeout(limit, read).await.is_ok()
    }

    /// Waits until the peer has opened a lane, which it does once it has accepted this node. `false` when it never will.
    pub(super) async fn is_spoken_on(&mut self) -> bool {
        let opened = self.reading.wait_for(|reading| reading.opened > 0);
        opened.await.is_ok()
    }
}

/// Reads one connection.
pub(super) struct Intake {
    shared: Arc<Shared>,
    connection: Connection,
    peer: Party,
    guard: Arc<Mutex<ReplayGuard>>,
    reading: watch::Sender<Reading>,
    /// The connection that this one takes over from.
    earlier: Option<Incoming>,
    /// Whether the peer has made the connection.
    called: bool,
    /// How many streams of each lane were opened.
    lanes: [usize; Lane::ALL.len()],
}

/// What a task of a connection has to report.
enum Report {
    /// A stream and the kind that its first byte names.
    Opened(u8, RecvStream),
    /// A stream was read to its end, or given up by the peer.
    Ended,
    /// A stream violates the protocol.
    Broken(&'static str),
}

impl Intake {
    /// Records that this process sends on this connection from now on. `None` when there is no space for another name.
    pub(super) fn open(
        shared: &Arc<Shared>,
        connection: &Connection,
        peer: &Party,
        called: bool,
    ) -> Option<Self> {
        let reading = watch::channel(Reading::default()).0;
        let link = Incoming {
            connection: connection.clone(),
            reading: reading.subscribe(),
        };
        let mut registry = shared.registry();
        let earlier = registry.incoming(&peer.member);
        let guard = registry.accepted(&peer.member, peer.advertise, link)?;
        drop(registry);
        Some(Self {
            shared: Arc::clone(shared),
            connection: connection.clone(),
            peer: peer.clone(),
            guard,
            reading,
            earlier,
            called,
            lanes: [0; Lane::ALL.len()],
        })
    }

    /// What other tasks may know of this connection.
    pub(super) fn incoming(&self) -> Incoming {
        Incoming {
            connection: self.connection.clone(),
            reading: self.reading.subscribe(),
        }
    }

    /// Reads until the connection closes.
    pub(super) async fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let (member, connection) = (self.peer.member.clone(), self.connection.clone());
        let (advertise, wire) = (self.peer.advertise, self.peer.wire);
        shared.metrics.link("in", 1);
        if let Some(earlier) = self.earlier.take() {
            self.take_over(earlier).await;
        }
        let mut mention = interval_at(clock::instant() + MENTION_INTERVAL, MENTION_INTERVAL);
        let streams = self.read_streams();
        tokio::pin!(streams);
        loop {
            tokio::select! {
                () = &mut streams => break,
                () = shared.outgrown(wire) => {
                    connection.close(CODE_PROTOCOL, b"the upgrade is finished");
                    break;
                }
                _ = mention.tick() => shared.call(advertise),
            }
        }
        shared.registry().left(&member, &connection);
        shared.metrics.link("in", -1);
    }

    /// Data from the earlier connection is read before data from this one.
    async fn take_over(&self, mut earlier: Incoming) {
        let wire = self.peer.wire;
        let connection = earlier.connection.clone();
        let mut aside = JoinSet::new();
        // A peer that has lost the connection resets it when the probe arrives; no task waits for
        // the answer.
        aside.spawn(async move { any_answers(&[connection]).await });
        let read = earlier.read_to_end(HAND_OVER).await;
        // The node that made a connection for both directions closes it, once the other direction is read,
        // too.
        if !read || !wire.has_one_connection() || !self.called {
            earlier.connection.close(CODE_REPLACED, b"replaced");
            // What had arrived by then is still read.
            earlier.read_to_end(Duration::MAX).await;
        }
    }

    async fn read_streams(mut self) {
        let mut tasks: JoinSet<Report> = JoinSet::new();
        let mut open = true;
        loop {
            tokio::select! {
                stream = self.connection.accept_uni(), if open => match stream {
                    Ok(stream) => {
                        tasks.spawn(self.shared.fuse.guard(classify(stream)));
                    }
                    // Messages of a process that has lost its name, or is banned, are ignored.
                    Err(_) if !self.shared.registry().is_welcome(&self.peer.member) => break,
                    Err(_) => open = false,
                },
                Some(Ok(report)) = tasks.join_next() => match report {
                    Report::Opened(kind, stream) => self.opened(kind, stream, &mut tasks),
                    Report::Ended => {}
                    Report::Broken(reason) => self.protest(reason),
                },
                else => break,
            }
        }
    }

    /// Closes a link on which something violates the protocol: its stream can no longer be
    /// followed.
    fn protest(&self, reason: &'static str) {
        self.shared.metrics.rejected(reason);
        let node = &self.peer.member.node;
        if self.shared.worth_logging(reason) {
            // Log reference: cluster/protocol | The peer runs another release, or there is a bug | Compare the releases in `castor status`,
            // and report the bug
            tracing::warn!(%node, reason, "link closed: the peer does not keep to the protocol");
        }
        self.connection.close(CODE_PROTOCOL, reason.as_bytes());
    }

    fn opened(&mut self, kind: u8, stream: RecvStream, tasks: &mut JoinSet<Report>) {
        if kind == STREAM_GOSSIP {
            let shared = Arc::clone(&self.shared);
            let (member, address) = (self.peer.member.clone(), self.peer.advertise);
            tasks.spawn(self.shared.fuse.guard(async move {
                let received = carrier::receive(&shared, (&member, address), stream).await;
                received.map_or_else(Report::Broken, |()| Report::Ended)
            }));
            return;
        }
        let lane = Lane::ALL.into_iter().find(|lane| *lane as u8 == kind);
        match lane {
            Some(lane) if self.lanes[lane as usize] < lane.parts() => {
                self.lanes[lane as usize] += 1;
                self.read(lane, stream, tasks);
            }
            _ => self.protest("stream"),
        }
    }

    fn read(&self, lane: Lane, stream: RecvStream, tasks: &mut JoinSet<Report>) {
        let node = self.peer.member.node.as_str();
        let lane = InLane {
            shared: Arc::clone(&self.shared),
            lane,
            peer: self.peer.member.clone(),
            version: self.peer.wire,
            key: self.peer.key,
            link: self.peer.link,
            guard: Arc::clone(&self.guard),
            received: self.shared.metrics.carried(node, "received"),
        };
        let reading = self.reading.clone();
        reading.send_modify(|reading| reading.opened += 1);
        tasks.spawn(self.shared.fuse.guard(async move {
            let ended = lane.run(stream).await;
            reading.send_modify(|reading| reading.ended += 1);
            match ended {
                Err(ReadEnd::Frame(error)) => Report::Broken(error.reason()),
                Ok(()) | Err(ReadEnd::Stream(_)) => Report::Ended,
            }
        }));
    }
}

/// Reads the first byte of a stream.
async fn classify(mut stream: RecvStream) -> Report {
    let mut kind = [0];
    match timeout(KIND_TIMEOUT, stream.read_exact(&mut kind)).await {
        Ok(Ok(())) => {
            let [kind] = kind;
            Report::Opened(kind, stream)
        }
        Ok(Err(ReadExactError::FinishedEarly(_))) => Report::Broken("truncated"),
        // The peer reset the stream, or nothing came: the stream is dropped, and the link stays.
        Ok(Err(ReadExactError::ReadError(_))) | Err(_) => Report::Ended,
    }
}
