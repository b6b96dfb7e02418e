//! A hand-written peer that can send any bytes, valid or not.

use std::net::SocketAddr;
use std::sync::Arc;

use castor_proto::codec;
use castor_proto::frame::{self, FrameKind, HEADER_BYTES};
use castor_proto::hello::{ClusterTag, Hello, HelloResponse};
use castor_proto::ids::Incarnation;
use castor_proto::message::{Lane, PeerMessage, Phase};
use castor_proto::seal::{KeyRing, NodeSigner, OutgoingEnvelope, seal_envelope};
use castor_proto::version::{CURRENT, VersionRange, WireVersion};
use castor_replication::driver::tls::{NodeIdentity, cluster_host};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connection, Endpoint, SendStream};

use crate::fixture::{NetFixture, name, runtime, test_incarnation};

pub(crate) struct RawPeer {
    pub(crate) endpoint: Endpoint,
    pub(crate) connection: Connection,
    pub(crate) signer: Arc<NodeSigner>,
    pub(crate) ring: Arc<KeyRing>,
    pub(crate) node: String,
    pub(crate) cluster: String,
    /// The wire version that it speaks.
    pub(crate) version: WireVersion,
}

impl RawPeer {
    /// Connects with this identity; no hello yet.
    pub(crate) fn connect(
        identity: &NodeIdentity,
        ring: &Arc<KeyRing>,
        to: SocketAddr,
    ) -> Result<Self, String> {
        let tls = identity
            .client_config(&castor_replication::driver::tls::provider())
            .unwrap();
        let config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
        runtime().block_on(async {
            let endpoint = Endpoint::client(([127, 0, 0, 1], 0).into()).unwrap();
            let host = cluster_host(identity.cluster());
            let connecting = endpoint.connect_with(config, to, &host).unwrap();
            let connection = connecting.await.map_err(|error| error.to_string())?;
            Ok(Self {
                endpoint,
                connection,
                signer: Arc::clone(identity.signer()),
                ring: Arc::clone(ring),
                node: identity.node().to_string(),
                cluster: identity.cluster().to_owned(),
                version: CURRENT,
            })
        })
    }

    /// Connects as a node of the fixture's cluster, and asserts that the hello is accepted.
    pub(crate) fn join(fixture: &NetFixture, node: &str, to: SocketAddr) -> Self {
        let peer = Self::connect(&fixture.identity(node), &fixture.ring, to).unwrap();
        let response = peer.send_hello(&peer.build_hello());
        assert!(
            matches!(response, Some(HelloResponse::Accepted(_))),
            "{response:?}"
        );
        peer
    }

    pub(crate) fn build_hello(&self) -> Hello {
        Hello {
            cluster: ClusterTag::from_name(&self.cluster),
            node: name(&self.node),
            incarnation: test_incarnation(9),
            wire: VersionRange::SUPPORTED,
            keys: self.ring.iter().map(|key| key.id().0).collect(),
            // Nothing listens there, so the node's attempts to dial it fail harmlessly.
            advertise: self.endpoint.local_addr().unwrap().to_string(),
            phase: Phase::Empty,
        }
    }

    pub(crate) fn send_hello(&self, hello: &Hello) -> Option<HelloResponse> {
        self.send_raw_hello(&frame::encode(FrameKind::Hello, &codec::encode(hello)).unwrap())
    }

    /// Sends these bytes instead of a hello.
    pub(crate) fn send_raw_hello(&self, bytes: &[u8]) -> Option<HelloResponse> {
        runtime().block_on(async {
            let (mut send, mut receive) = self.connection.open_bi().await.ok()?;
            send.write_all(bytes).await.ok()?;
            let _ = send.finish();
            let response = receive.read_to_end(8 << 10).await.ok()?;
            codec::decode(response.get(HEADER_BYTES..)?).ok()
        })
    }

    /// Opens a unidirectional stream and announces its kind.
    pub(crate) fn open(&self, kind: u8) -> SendStream {
        runtime().block_on(async {
            let mut stream = self.connection.open_uni().await.unwrap();
            stream.write_all(&[kind]).await.unwrap();
            stream
        })
    }

    pub(crate) fn write(&self, stream: &mut SendStream, bytes: &[u8]) {
        runtime().block_on(stream.write_all(bytes)).unwrap();
    }

    /// The first frame that the node sends on a stream of this kind.
    pub(crate) fn read_first_frame(&self, kind: u8) -> Vec<u8> {
        runtime().block_on(async {
            loop {
                let mut stream = self.connection.accept_uni().await.unwrap();
                let mut found = [0];
                stream.read_exact(&mut found).await.unwrap();
                if found != [kind] {
                    continue;
                }
                let mut frame = vec![0; HEADER_BYTES];
                stream.read_exact(&mut frame).await.unwrap();
                let (_, length) =
                    frame::parse_header(frame.as_slice().try_into().unwrap()).unwrap();
                frame.resize(HEADER_BYTES + length, 0);
                stream.read_exact(&mut frame[HEADER_BYTES..]).await.unwrap();
                return frame;
            }
        })
    }

    /// Seals an envelope for `to`, with any fields replaced by `overrides`.
    pub(crate) fn envelope(&self, to: &str, sequence: u64, overrides: Overrides) -> Vec<u8> {
        let (sender, receiver) = (name(overrides.sender.unwrap_or(&self.node)), name(to));
        let cluster = overrides.cluster.unwrap_or(&self.cluster);
        let mut link = [0; 32];
        let exported = self
            .connection
            .export_keying_material(&mut link, b"castor link v1", b"");
        exported.unwrap();
        let outgoing = OutgoingEnvelope {
            version: self.version,
            cluster: ClusterTag::from_name(cluster),
            sender: &sender,
            incarnation: overrides.incarnation.unwrap_or(test_incarnation(9)),
            receiver: &receiver,
            lane: overrides.lane.unwrap_or(Lane::Stream),
            sequence,
            nonce: [sequence as u8; 24],
            link: &link,
            signed: !overrides.unsigned,
        };
        let ring = overrides.ring.as_deref().unwrap_or(&self.ring);
        let signer = overrides.signer.as_deref().unwrap_or(&self.signer);
        let payload = overrides.payload.unwrap_or_else(|| {
            codec::encode(&vec![PeerMessage::Subscribe {
                nonce: sequence,
                have: 0,
            }])
        });
        seal_envelope(ring, signer, &outgoing, &payload).unwrap()
    }
}

/// Replacement values that make an envelope invalid.
#[derive(Default)]
pub(crate) struct Overrides {
    pub(crate) sender: Option<&'static str>,
    pub(crate) cluster: Option<&'static str>,
    pub(crate) incarnation: Option<Incarnation>,
    pub(crate) lane: Option<Lane>,
    pub(crate) ring: Option<Arc<KeyRing>>,
    pub(crate) signer: Option<Arc<NodeSigner>>,
    pub(crate) payload: Option<Vec<u8>>,
    pub(crate) unsigned: bool,
}

pub(crate) fn framed(envelope: &[u8]) -> Vec<u8> {
    frame::encode(FrameKind::Envelope, envelope).unwrap()
}
