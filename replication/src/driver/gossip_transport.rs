//! The transport that carries chitchat's gossip messages over links.
//!
//! Chitchat's own transport is unauthenticated UDP. Here each message is one unidirectional stream
//! on an authenticated link, so no untrusted bytes reach its decoder. Queues are bounded and drop
//! excess messages, which gossip repeats anyway. A slow peer never delays a heartbeat to another,
//! and no peer's message can stop the library.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use castor_proto::frame::{self, FrameKind};
use castor_proto::ids::Member;
use castor_proto::limits::MAX_GOSSIP_BYTES;
use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatMessage, Serializable};
use quinn::{Connection, RecvStream, SendStream, VarInt};
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;

use super::clock;
use super::frames::{FrameReadError, read_frame};
use super::gossip_wire::{self, LocalProcess};
use super::protocol_error::ProtocolError;
use super::shared::{NetworkState, ReceivedGossip};

/// The first byte of a gossip stream, which distinguishes it from a lane.
pub(super) const STREAM_GOSSIP: u8 = 255;
/// Received messages waiting for the library.
pub(super) const MAX_QUEUED_MESSAGES: usize = 256;
/// Longest time for writing one message; a working link needs less.
const SEND_TIMEOUT: Duration = Duration::from_millis(500);
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The queue of received messages survives a restart of the library.
#[derive(Clone)]
pub(super) struct GossipTransport {
    shared: Arc<NetworkState>,
    received: Arc<Mutex<mpsc::Receiver<ReceivedGossip>>>,
}

impl GossipTransport {
    pub(super) fn new(shared: Arc<NetworkState>, received: mpsc::Receiver<ReceivedGossip>) -> Self {
        Self {
            shared,
            received: Arc::new(Mutex::new(received)),
        }
    }
}

#[async_trait]
impl Transport for GossipTransport {
    async fn open(&self, _listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl Socket for GossipTransport {
    /// Never waits, because the library sends to all peers from one task.
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let queue = self.shared.registry().gossip_queue(&to);
        let Some(queue) = queue else {
            self.shared.dial(to);
            return Ok(());
        };
        let bytes = message.serialize_to_vec();
        let fits = bytes.len() <= MAX_GOSSIP_BYTES;
        if !fits && self.shared.should_log("gossip_too_large") {
            // Log reference: cluster/oversize
            tracing::error!(%to, bytes = bytes.len(), "a gossip message too large to send was dropped");
        }
        if !fits || queue.try_send(bytes).is_err() {
            self.shared.metrics.record_gossip_drop();
        }
        Ok(())
    }

    /// Cancel safe, as the library requires.
    async fn recv(&mut self) -> anyhow::Result<ReceivedGossip> {
        let mut received = self.received.lock().await;
        received
            .recv()
            .await
            .ok_or_else(|| anyhow::anyhow!("the network has ended"))
    }
}

/// Sends the queued messages to one peer, each on its own stream.
pub(super) async fn send_loop(connection: Connection, mut queue: mpsc::Receiver<Vec<u8>>) {
    while let Some(message) = queue.recv().await {
        let Ok(frame) = frame::encode(FrameKind::Gossip, &message) else {
            continue;
        };
        let sent = async {
            let mut stream = connection.open_uni().await.ok()?;
            // Fails only if the stream is closed.
            let _ = stream.set_priority(3);
            if timeout(SEND_TIMEOUT, write_one(&mut stream, &frame))
                .await
                .is_err()
            {
                // Dropping the stream would finish it cleanly, as if the message were complete.
                let _ = stream.reset(VarInt::from_u32(0));
            }
            Some(())
        };
        if timeout(2 * SEND_TIMEOUT, sent).await.is_err() {
            tracing::debug!("no stream for a gossip message");
        }
    }
}

async fn write_one(stream: &mut SendStream, frame: &[u8]) -> Option<()> {
    stream.write_all(&[STREAM_GOSSIP]).await.ok()?;
    stream.write_all(frame).await.ok()?;
    stream.finish().ok()
}

/// Reads one message of a linked peer and hands it to the library.
///
/// # Errors
/// The stream is not one frame with one message.
pub(super) async fn receive(
    shared: &NetworkState,
    from: &Member,
    address: SocketAddr,
    mut stream: RecvStream,
) -> Result<(), ProtocolError> {
    let read = read_frame(&mut stream, FrameKind::Gossip);
    let Ok(read) = timeout(RECEIVE_TIMEOUT, read).await else {
        return Ok(());
    };
    let bytes = match read {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Err(ProtocolError::EmptyStream),
        Err(FrameReadError::Frame(error)) => return Err(error.into()),
        // The link broke, or the sender gave up.
        Err(FrameReadError::Stream(_)) => return Ok(()),
    };
    let local = LocalProcess {
        node: shared.me.node.as_str(),
        generation: shared.generation.load(Ordering::Relaxed),
        address: shared.advertise(),
        max_version: shared.gossip_version.load(Ordering::Relaxed),
    };
    let message = gossip_wire::decode_filtered(&bytes, local, &mut shared.process_filter())
        .ok_or(ProtocolError::InvalidGossip)?;
    shared.last_gossip.record(from, clock::instant());
    if shared.gossip_in.try_send((address, message)).is_err() {
        shared.metrics.record_gossip_drop();
    }
    // Read until the end: a stream that is dropped earlier asks its sender to stop, which costs a packet
    // each way.
    let _ = timeout(RECEIVE_TIMEOUT, stream.read_chunk(1, true)).await;
    Ok(())
}
