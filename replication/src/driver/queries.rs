//! Peer queries: request-response exchanges between the servers on two nodes.
//!
//! Each query has its own stream, so a large response delays nothing else. Both directions are
//! sealed, signed and size-limited like the engine's batches. The caller gets a response or an
//! error within its timeout, and is shielded from panics in the network. A query that times out
//! leaves no state behind.

use std::sync::Arc;
use std::time::Duration;

use castor_proto::frame::{self, FrameKind};
use castor_proto::ids::NodeName;
use castor_proto::message::Lane;
use castor_proto::seal::{
    ExpectedHeader, NodeSigner, OutgoingEnvelope, open_envelope, seal_envelope,
};
use quinn::{Connection, RecvStream, SendStream, VarInt};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::board::IncomingQuery;
use super::clock;
use super::frames::{read_frame, read_probe_or_query};
use super::panic_guard::catch_panic;
use super::peers::PeerIdentity;
use super::probe::PROBE_TIMEOUT;
use super::shared::NetworkState;

/// How long the server may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a peer query failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerQueryError {
    /// There is no link to the node.
    #[error("it cannot be reached")]
    NoLink,
    /// The query is larger than a link can carry.
    #[error("the question is too large")]
    TooLarge,
    /// The link broke, or the node did not accept the query.
    #[error("it did not answer")]
    Refused,
    /// The node took too long.
    #[error("it did not answer in time")]
    Timeout,
}

/// The keys and identities for queries on one link.
#[derive(Clone)]
pub(super) struct QueryEndpoint {
    pub(super) shared: Arc<NetworkState>,
    pub(super) peer: PeerIdentity,
    /// The key of the certificate that the peer has verified.
    pub(super) signer: Arc<NodeSigner>,
}

impl QueryEndpoint {
    fn seal(&self, payload: &[u8]) -> Option<Vec<u8>> {
        let me = &self.shared.me;
        let outgoing = OutgoingEnvelope {
            version: self.peer.wire,
            cluster: self.shared.cluster_tag,
            sender: &me.node,
            incarnation: me.incarnation,
            receiver: &self.peer.member.node,
            lane: Lane::Bulk,
            // No replay protection is needed: QUIC does not duplicate data, and the envelope is
            // bound to this link.
            sequence: 0,
            nonce: clock::nonce().ok()?,
            link: &self.peer.link,
            signed: true,
        };
        seal_envelope(&self.shared.ring.load(), &self.signer, &outgoing, payload).ok()
    }

    fn open(&self, envelope: Vec<u8>) -> Option<Vec<u8>> {
        let expected = ExpectedHeader {
            cluster: self.shared.cluster_tag,
            sender: &self.peer.member.node,
            incarnation: self.peer.member.incarnation,
            receiver: &self.shared.me.node,
            lane: Lane::Bulk,
            link: &self.peer.link,
        };
        let opened = open_envelope(
            envelope,
            &self.shared.ring.load(),
            &self.peer.key,
            &expected,
        );
        match opened {
            Ok(opened) if opened.signed => Some(opened.payload.to_vec()),
            Ok(_) => {
                self.shared.metrics.record_rejection("signature");
                None
            }
            Err(error) => {
                self.shared.metrics.record_rejection(error.reason());
                None
            }
        }
    }

    /// Serves the peer's queries and probes until the connection closes. QUIC limits the number of
    /// concurrent streams.
    pub(super) async fn serve(self, connection: Connection) {
        let mut tasks = JoinSet::new();
        while let Ok((mut send, mut receive)) = connection.accept_bi().await {
            while tasks.try_join_next().is_some() {}
            let this = self.clone();
            tasks.spawn(this.shared.fuse.clone().guard(async move {
                if this.serve_stream(&mut send, &mut receive).await.is_none() {
                    // The other end may have closed them already.
                    let _ = receive.stop(VarInt::from_u32(0));
                    let _ = send.reset(VarInt::from_u32(0));
                }
            }));
        }
    }

    async fn serve_stream(&self, send: &mut SendStream, receive: &mut RecvStream) -> Option<()> {
        let first = timeout(RESPONSE_TIMEOUT, read_probe_or_query(receive)).await;
        match first.ok()?.ok()?? {
            (FrameKind::Probe, _) => timeout(PROBE_TIMEOUT, echo(send)).await.ok()?,
            (_, query) => self.respond(query, send).await,
        }
    }

    async fn respond(&self, query: Vec<u8>, send: &mut SendStream) -> Option<()> {
        let payload = self.open(query)?;
        let from = self.peer.member.node.clone();
        let (reply, response) = oneshot::channel();
        let query = IncomingQuery {
            from,
            payload,
            reply,
        };
        self.shared
            .config
            .board
            .query_sender()
            .try_send(query)
            .ok()?;
        let response = timeout(RESPONSE_TIMEOUT, response).await.ok()?.ok()?;
        let frame = frame::encode(FrameKind::Envelope, &self.seal(&response)?).ok()?;
        send.write_all(&frame).await.ok()?;
        send.finish().ok()
    }
}

async fn echo(send: &mut SendStream) -> Option<()> {
    let frame = frame::encode(FrameKind::Probe, &[]).ok()?;
    send.write_all(&frame).await.ok()?;
    send.finish().ok()
}

pub(super) async fn query_peer(
    shared: &Arc<NetworkState>,
    node: &NodeName,
    query: &[u8],
    limit: Duration,
) -> Result<Vec<u8>, PeerQueryError> {
    let link = shared.registry().link_to(node);
    let link = link.filter(|link| link.peer.wire.has_one_connection());
    let link = link.ok_or(PeerQueryError::NoLink)?;
    let (connection, endpoint) = (
        link.connection,
        QueryEndpoint {
            shared: Arc::clone(shared),
            peer: link.peer,
            signer: link.signer,
        },
    );
    let sealed = endpoint.seal(query).ok_or(PeerQueryError::TooLarge)?;
    let sealed =
        frame::encode(FrameKind::Question, &sealed).map_err(|_| PeerQueryError::TooLarge)?;
    // The locks of a network that has panicked are poisoned.
    let exchange = catch_panic(async {
        let (mut send, mut receive) = connection.open_bi().await.ok()?;
        send.write_all(&sealed).await.ok()?;
        send.finish().ok()?;
        let response = read_frame(&mut receive, FrameKind::Envelope).await.ok()??;
        endpoint.open(response)
    });
    match timeout(limit, exchange).await {
        Err(_) => Err(PeerQueryError::Timeout),
        Ok(Ok(Some(response))) => Ok(response),
        Ok(Ok(None) | Err(_)) => Err(PeerQueryError::Refused),
    }
}
