//! One lane of a link, with a writer task and a reader task for each of its streams.
//!
//! The "stream" and "bulk" lanes are ordered. The fast lane rotates over several streams, so a lost
//! packet delays only one of them. The writer seals everything that was queued during the previous
//! write into one envelope, so an idle lane sends immediately and a busy one batches. The reader
//! opens envelopes, rejects and counts invalid ones, and applies backpressure when the engine is
//! behind.

use std::iter;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use castor_proto::codec;
use castor_proto::error::{FrameError, OpenError, SealError};
use castor_proto::frame::{self, FrameKind};
use castor_proto::ids::Member;
use castor_proto::message::{self, Lane, PeerMessage};
use castor_proto::seal::{
    ExpectedHeader, LinkSecret, NodeSigner, OutgoingEnvelope, PublicKey, ReplayGuard,
    open_envelope, seal_pieces,
};
use castor_proto::version::WireVersion;
use quinn::{RecvStream, SendStream};
use tokio::sync::watch;

use super::clock;
use super::frames::{FrameReadError, read_frame};
use super::link_metrics::TrafficCounters;
use super::protocol_error::ProtocolError;
use super::queue::LaneQueue;
use super::shared::NetworkState;
use super::transport::NetEvent;

/// Batches of at least this size are decrypted on another thread.
const OFFLOAD_THRESHOLD_BYTES: usize = 64 << 10;

/// After this many refused envelopes on one lane of one link the peer is fenced.
const MAX_VIOLATIONS: u32 = 8;

/// Reasons for which the envelopes of a correct peer are refused while key rings differ.
const KEY_MISMATCH_REASONS: [&str; 3] = ["unknown_key", "aead", "signature"];

/// Writes one stream of a lane.
pub(super) struct LaneWriter {
    pub(super) shared: Arc<NetworkState>,
    pub(super) lane: Lane,
    /// Which of the lane's streams this is.
    pub(super) part: usize,
    pub(super) queue: Arc<LaneQueue>,
    pub(super) peer: Member,
    pub(super) version: WireVersion,
    /// The key of the certificate that the peer has verified on this link.
    pub(super) signer: Arc<NodeSigner>,
    pub(super) link: LinkSecret,
    pub(super) sent: TrafficCounters,
}

/// Why a writer could not continue; the link is then closed.
#[derive(Debug, thiserror::Error)]
pub(super) enum LaneWriteError {
    #[error("{0}")]
    Stream(#[from] quinn::WriteError),
    #[error("{0}")]
    Seal(#[from] SealError),
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error("{0}")]
    Random(#[from] std::io::Error),
    #[error("the peer has not taken all of it")]
    Unacknowledged,
}

impl LaneWriter {
    /// Writes until `stop` is set. Then flushes the queue, finishes the stream, and waits until the
    /// peer has received everything.
    pub(super) async fn run(
        self,
        mut stream: SendStream,
        mut stop: watch::Receiver<bool>,
    ) -> Result<(), LaneWriteError> {
        stream.write_all(&[self.lane as u8]).await?;
        loop {
            let batch = tokio::select! {
                biased;
                () = stopped(&mut stop) => break,
                batch = self.queue.next_batch() => batch,
            };
            self.write(&mut stream, &batch).await?;
            // Sealing takes time: let the written data leave before sealing more.
            tokio::task::yield_now().await;
        }
        loop {
            let batch = self.queue.take_batch();
            if batch.is_empty() {
                break;
            }
            self.write(&mut stream, &batch).await?;
        }
        // Fails only if the stream is already finished.
        let _ = stream.finish();
        match stream.stopped().await {
            Ok(None) => Ok(()),
            Ok(Some(_)) | Err(_) => Err(LaneWriteError::Unacknowledged),
        }
    }

    async fn write(&self, stream: &mut SendStream, batch: &[Bytes]) -> Result<(), LaneWriteError> {
        // Without the acknowledgments, deltas are the same for every peer and are signed only once.
        let shares_envelope = |a: &Bytes, b: &Bytes| {
            self.lane != Lane::Stream || message::is_signed(a) == message::is_signed(b)
        };
        let envelopes: Vec<&[Bytes]> = batch.chunk_by(shares_envelope).collect();

        for messages in envelopes {
            self.write_envelope(stream, messages).await?;
        }
        Ok(())
    }

    async fn write_envelope(
        &self,
        stream: &mut SendStream,
        batch: &[Bytes],
    ) -> Result<(), LaneWriteError> {
        let prefix = codec::list_prefix(batch.len());
        let messages = batch.iter().map(|message| &**message);
        let pieces: Vec<&[u8]> = iter::once(prefix.as_slice()).chain(messages).collect();
        let signed = batch.iter().any(|message| message::is_signed(message));
        let envelope = match self.seal(&pieces, signed) {
            Ok(envelope) => envelope,
            // Nothing of it was written, so the lane continues without it.
            Err(LaneWriteError::Seal(SealError::TooLarge { len, .. })) => {
                self.shared.report_oversize(&self.peer, self.lane, len);
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let header = frame::header(FrameKind::Envelope, envelope.len())?;
        self.sent.record_batch(envelope.len());
        stream.write_all(&header).await?;
        stream.write_chunk(envelope.into()).await?;
        Ok(())
    }

    fn seal(&self, pieces: &[&[u8]], signed: bool) -> Result<Vec<u8>, LaneWriteError> {
        let me = &self.shared.me;
        let outgoing = OutgoingEnvelope {
            version: self.version,
            cluster: self.shared.cluster_tag,
            sender: &me.node,
            incarnation: me.incarnation,
            receiver: &self.peer.node,
            lane: self.lane,
            sequence: self.shared.next_sequence(self.lane, self.part),
            nonce: clock::nonce()?,
            link: &self.link,
            signed,
        };
        let ring = self.shared.ring.load();
        Ok(seal_pieces(&ring, &self.signer, &outgoing, pieces)?)
    }
}

/// Returns when `stop` is set or its sender is dropped.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

fn is_heartbeat(message: &PeerMessage) -> bool {
    matches!(message, PeerMessage::Ping { .. } | PeerMessage::Pong { .. })
}

/// Reads one stream of a lane.
pub(super) struct LaneReader {
    pub(super) shared: Arc<NetworkState>,
    pub(super) lane: Lane,
    pub(super) peer: Member,
    pub(super) version: WireVersion,
    /// The key of the certificate that was verified on this link.
    pub(super) key: PublicKey,
    pub(super) link: LinkSecret,
    pub(super) guard: Arc<Mutex<ReplayGuard>>,
    pub(super) received: TrafficCounters,
}

impl LaneReader {
    /// Reads until the stream ends.
    ///
    /// # Errors
    /// Fails if the stream is not a sequence of envelope frames. The caller must then close the
    /// link.
    pub(super) async fn run(self, mut stream: RecvStream) -> Result<(), FrameReadError> {
        let lane = Arc::new(self);
        let mut violations = 0;
        while let Some(envelope) = read_frame(&mut stream, FrameKind::Envelope).await? {
            lane.received.record_batch(envelope.len());
            // This fails only if the node is shutting down.
            let Some(opened) = Self::open_or_offload(&lane, envelope).await else {
                break;
            };
            match opened {
                Ok(messages) => {
                    if messages.iter().any(is_heartbeat) {
                        lane.shared
                            .last_heartbeat
                            .record(&lane.peer, clock::instant());
                    }
                    let from = lane.peer.clone();
                    // Waits while the engine is behind: the peer's writer stops, then its queue fills.
                    lane.shared.emit(NetEvent::Messages(from, messages)).await;
                }
                Err(error) => {
                    let reason = error.reason();
                    lane.shared.metrics.record_rejection(reason);
                    if lane.shared.should_log(reason) {
                        // Log reference: cluster/protocol
                        tracing::warn!(peer = %lane.peer.node, reason, "batch refused");
                    }
                    violations += u32::from(!KEY_MISMATCH_REASONS.contains(&reason));
                    if violations == MAX_VIOLATIONS {
                        let violation = NetEvent::Violation(lane.peer.clone(), reason);
                        lane.shared.emit(violation).await;
                    }
                }
            }
        }
        Ok(())
    }

    /// Opens a large batch on another thread, so that the event loop can process the previous one
    /// meanwhile. For a small batch, switching threads would take longer.
    async fn open_or_offload(
        lane: &Arc<Self>,
        envelope: Vec<u8>,
    ) -> Option<Result<Vec<PeerMessage>, ProtocolError>> {
        let threads = lane.shared.config.environment.allow_threads;
        if envelope.len() < OFFLOAD_THRESHOLD_BYTES || !threads {
            return Some(lane.open(envelope));
        }
        let reader = Arc::clone(lane);
        let opened = tokio::task::spawn_blocking(move || reader.open(envelope));
        opened.await.ok()
    }

    fn open(&self, envelope: Vec<u8>) -> Result<Vec<PeerMessage>, ProtocolError> {
        let expected = ExpectedHeader {
            cluster: self.shared.cluster_tag,
            sender: &self.peer.node,
            incarnation: self.peer.incarnation,
            receiver: &self.shared.me.node,
            lane: self.lane,
            link: &self.link,
        };
        let ring = self.shared.ring.load();
        let opened = open_envelope(envelope, &ring, &self.key, &expected)?;
        if opened.version != self.version {
            return Err(OpenError::Version(opened.version.number()).into());
        }
        self.guard
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .accept(self.lane, opened.sequence)?;
        let messages: Vec<PeerMessage> =
            codec::decode(&opened.payload).map_err(|_| OpenError::Decode)?;
        if !opened.signed && messages.iter().any(PeerMessage::is_signed) {
            return Err(OpenError::Signature.into());
        }
        if !messages.iter().all(PeerMessage::is_valid) {
            return Err(ProtocolError::LimitExceeded);
        }
        if messages.iter().all(|message| message.lane() == self.lane) {
            Ok(messages)
        } else {
            Err(OpenError::Decode.into())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use castor_proto::ids::NodeName;
    use castor_proto::limits::MAX_DECODE_BYTES;
    use castor_proto::seal::{ClusterKey, KeyId, KeyRing};
    use castor_proto::time::WallMs;
    use tokio::sync::mpsc;

    use super::*;
    use crate::driver::pki::CertificateAuthority;
    use crate::driver::tls::{IdentityPem, NodeIdentity};
    use crate::driver::{LinkMetrics, fresh_incarnation, wall_ms};
    use crate::driver::{Network, NetworkConfig};

    async fn start_node(
        ca: &CertificateAuthority,
        node: &str,
        seeds: Vec<String>,
    ) -> (Network, Member, mpsc::Receiver<NetEvent>) {
        let name = NodeName::parse(node).unwrap();
        let pem = ca.issue_node(&name, wall_ms(), 30).unwrap();
        let files = IdentityPem {
            certificate: pem.certificate.as_bytes(),
            key: pem.key.as_bytes(),
            ca: ca.certificate_pem().as_bytes(),
        };
        let identity = NodeIdentity::from_pem(&files, "blue", &name, wall_ms()).unwrap();
        let key = ClusterKey::new(KeyId(1), [1; 32].into(), WallMs::ZERO);
        let ring = Arc::new(KeyRing::new(None, key, None).unwrap());
        let me = Member {
            node: name,
            incarnation: fresh_incarnation().unwrap(),
        };
        let address = ([127, 0, 0, 1], 0).into();
        let config = NetworkConfig::new(me.clone(), address, address, seeds);
        let metrics = LinkMetrics::register(&prometheus::Registry::new()).unwrap();
        let started = Network::start(config, &identity, ring, metrics).await;
        let (network, events) = started.unwrap();
        (network, me, events)
    }

    async fn wait_for_event<T>(
        events: &mut mpsc::Receiver<NetEvent>,
        mut matcher: impl FnMut(NetEvent) -> Option<T>,
    ) -> T {
        let search = async {
            loop {
                if let Some(found) = matcher(events.recv().await.unwrap()) {
                    return found;
                }
            }
        };
        let limit = Duration::from_secs(15);
        tokio::time::timeout(limit, search).await.unwrap()
    }

    #[tokio::test]
    async fn oversized_batch_is_dropped_and_lane_continues() {
        let ca = CertificateAuthority::create("blue", wall_ms(), 30).unwrap();
        let (first, sender, mut events) = start_node(&ca, "n1", vec![]).await;
        let seeds = vec![first.advertise().to_string()];
        let (_second, to, mut inbox) = start_node(&ca, "n2", seeds).await;
        wait_for_event(&mut events, |event| match event {
            NetEvent::LinkUp(member) => (member == to).then_some(()),
            _ => None,
        })
        .await;
        let queue = first.shared.registry().queue(&to, Lane::Stream).unwrap().0;
        queue.push(vec![0; MAX_DECODE_BYTES].into()).unwrap();
        let message = PeerMessage::Subscribe { nonce: 1, have: 1 };
        first.post(&to, &message).unwrap();
        let messages = wait_for_event(&mut inbox, |event| match event {
            NetEvent::Messages(from, messages) if from == sender => Some(messages),
            NetEvent::LinkDown(member) => panic!("{member:?} is down"),
            _ => None,
        })
        .await;
        assert_eq!(messages, [message]);
        assert_eq!(first.shared.metrics.oversize("n2", "stream").get(), 1);
        assert_eq!(first.links().len(), 1);
    }
}
