//! The UDP socket and QUIC settings of all links.
//!
//! One port serves outgoing and incoming connections. A vanished peer is detected within 5 s, with
//! a keep-alive every second. A restarted peer is detected at once: the keys for stateless resets
//! and connection ids are derived from the cluster key and the node name, so a new process can
//! reset its predecessor's connections. Migration and early data are disabled, and all buffers are
//! bounded.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use castor_proto::ids::NodeName;
use castor_proto::message::FAST_LANE_STREAMS;
use castor_proto::seal::{KeyPurpose, KeyRing, LinkSecret};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    AckFrequencyConfig, AsyncTimer, AsyncUdpSocket, ClientConfig, Connection, Endpoint,
    EndpointConfig, IdleTimeout, MtuDiscoveryConfig, Runtime, ServerConfig, TokioRuntime,
    TransportConfig, VarInt,
};
use quinn_proto::HashedConnectionIdGenerator;
use rustls::crypto::CryptoProvider;

use crate::driver::congestion::FlooredCubicFactory;
use crate::driver::environment::NetworkEnvironment;
use crate::driver::link_metrics::LinkMetrics;
use crate::driver::panic_guard::PanicFuse;
use crate::driver::socket::{CountingSocket, KnownAddresses};
use crate::driver::tls::{IdentityError, NodeIdentity};

/// The close code for a node that is shutting down.
pub(super) const CODE_LEAVING: VarInt = VarInt::from_u32(0);
/// The hello was refused; the answer on the stream says why.
pub(super) const CODE_REFUSED: VarInt = VarInt::from_u32(1);
/// A newer link of the same process took its place.
pub(super) const CODE_REPLACED: VarInt = VarInt::from_u32(2);
/// The peer violated the protocol.
pub(super) const CODE_PROTOCOL: VarInt = VarInt::from_u32(3);
/// The other node must open the connection.
pub(super) const CODE_CALL_BACK: VarInt = VarInt::from_u32(4);

/// The number of concurrent queries per peer.
const MAX_CONCURRENT_QUERIES: usize = 12;
/// A silent connection is given up after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection without traffic sends a packet this often.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// Round trip assumed before the first measurement; the library's 333 ms would make lost handshakes
/// slow.
const INITIAL_RTT: Duration = Duration::from_millis(50);
/// The upper bound for MTU discovery. On loopback and with jumbo frames, a bootstrap then needs a
/// quarter of the packets. Ten such datagrams, which quinn sends at once, fit into the 64 KiB of
/// one system call.
const MAX_DATAGRAM_BYTES: u16 = 6_000;
/// The receive window of a stream (1 MiB). It holds two full batches, so a slow reader makes the
/// writer wait and batch.
const STREAM_WINDOW: u32 = 1 << 20;
/// The send and receive window of a connection (24 MiB). It exceeds the sum of the lanes' stream
/// windows, so a stalled lane never blocks another lane or gossip.
const CONNECTION_WINDOW: u32 = 24 << 20;
/// The number of packets that may arrive before QUIC sends an ACK. Fewer are acknowledged after 25
/// ms, immediately after a loss, or along with any outgoing packet. A separate ACK would wake the
/// sender for nothing, since a waiting request needs the engine's response.
///
/// On a path so bad that the window is below this threshold (down to four packets, see
/// `congestion.rs`), a window that arrives intact waits for the 25 ms. The alternatives are worse:
///
/// - Quinn negotiates the threshold once per connection, so it cannot follow the window.
/// - A lower threshold or delay costs more packets on every good path.
/// - A minimum window of twice the size overflows the short queue of a slow path (16 KiB in
///   `congestion_tests.rs`).
///
/// The window is that small only when more than one packet in four is lost, and losses trigger
/// immediate ACKs.
const ACK_THRESHOLD: u32 = 8;
/// The lanes' streams, plus 40 for gossip, which opens one per message. A lower limit would cost
/// more packets than gossip itself, because new stream credit is sent, and acknowledged, whenever
/// an eighth is used up.
const MAX_UNI_STREAMS: u32 = FAST_LANE_STREAMS as u32 + 2 + 40;

/// Streams for peer queries and probes.
const MAX_BIDI_STREAMS: u32 = MAX_CONCURRENT_QUERIES as u32 + 4;

/// Binds the peer port and starts QUIC on it.
///
/// # Errors
/// Fails if the socket cannot be bound, for example because the address is in use.
pub(super) fn bind(
    environment: &NetworkEnvironment,
    listen: SocketAddr,
    server: ServerConfig,
    keys: &EndpointKeys,
    known: KnownAddresses,
    metrics: LinkMetrics,
    fuse: PanicFuse,
) -> io::Result<Endpoint> {
    let runtime = Arc::new(GuardedRuntime(fuse));
    let socket = (environment.bind)(listen)?;
    let socket = CountingSocket::new(socket, keys.connection_id, known, metrics);
    let config = keys.endpoint_config();
    Endpoint::new_with_abstract_socket(config, Some(server), Arc::new(socket), runtime)
}

/// The runtime, with QUIC's own tasks under the network's fuse.
#[derive(Debug)]
struct GuardedRuntime(PanicFuse);

impl Runtime for GuardedRuntime {
    fn new_timer(&self, at: std::time::Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        self.0.spawn(task);
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> std::time::Instant {
        TokioRuntime.now()
    }
}

/// Settings for incoming connections, with this identity.
///
/// # Errors
/// Returns [`IdentityError::Unusable`] if no TLS configuration can be built from the identity.
pub(super) fn server_config(
    identity: &NodeIdentity,
    provider: &Arc<CryptoProvider>,
) -> Result<ServerConfig, IdentityError> {
    let tls = QuicServerConfig::try_from(identity.server_config(provider)?)
        .map_err(|error| IdentityError::Unusable(error.to_string()))?;
    let mut config = ServerConfig::with_crypto(Arc::new(tls));
    config
        .transport_config(Arc::new(transport_config()))
        .migration(false)
        .max_incoming(64)
        .incoming_buffer_size(64 << 10)
        .incoming_buffer_size_total(1 << 20);
    Ok(config)
}

/// Settings for outgoing connections, with this identity.
///
/// # Errors
/// Returns [`IdentityError::Unusable`] if no TLS configuration can be built from the identity.
pub(super) fn client_config(
    identity: &NodeIdentity,
    provider: &Arc<CryptoProvider>,
) -> Result<ClientConfig, IdentityError> {
    let tls = QuicClientConfig::try_from(identity.client_config(provider)?)
        .map_err(|error| IdentityError::Unusable(error.to_string()))?;
    let mut config = ClientConfig::new(Arc::new(tls));
    config.transport_config(Arc::new(transport_config()));
    Ok(config)
}

pub(super) fn transport_config() -> TransportConfig {
    let mut mtu = MtuDiscoveryConfig::default();
    mtu.upper_bound(MAX_DATAGRAM_BYTES);
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(ACK_THRESHOLD));
    let mut config = TransportConfig::default();
    config
        .max_idle_timeout(IdleTimeout::try_from(IDLE_TIMEOUT).ok())
        .keep_alive_interval(Some(KEEP_ALIVE))
        .initial_rtt(INITIAL_RTT)
        .congestion_controller_factory(Arc::new(FlooredCubicFactory::default()))
        .max_concurrent_bidi_streams(VarInt::from_u32(MAX_BIDI_STREAMS))
        .max_concurrent_uni_streams(VarInt::from_u32(MAX_UNI_STREAMS))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW))
        .send_window(u64::from(CONNECTION_WINDOW))
        .mtu_discovery_config(Some(mtu))
        .ack_frequency_config(Some(acks))
        .datagram_receive_buffer_size(None);
    config
}

/// Keys for resets and connection ids: the same for every process of this node under this cluster
/// key.
pub(super) struct EndpointKeys {
    reset: [u8; 32],
    connection_id: u64,
}

impl EndpointKeys {
    pub(super) fn derive(ring: &KeyRing, node: &NodeName) -> Self {
        let secret = ring.current().subkey(KeyPurpose::ResetKey);
        let derive = |label: &str| {
            let mut hasher = blake3::Hasher::new_keyed(secret);
            hasher
                .update(label.as_bytes())
                .update(b"/")
                .update(node.as_str().as_bytes());
            *hasher.finalize().as_bytes()
        };
        let [a, b, c, d, e, f, g, h, ..] = derive("connection id");
        let connection_id = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
        Self {
            reset: derive("reset"),
            connection_id,
        }
    }

    fn endpoint_config(&self) -> EndpointConfig {
        let mut config =
            EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &self.reset)));
        let key = self.connection_id;
        config
            .cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(key)))
            .grease_quic_bit(false);
        // Fails only for a size outside QUIC's limits.
        let _ = config.max_udp_payload_size(MAX_DATAGRAM_BYTES);
        config
    }
}

/// Exports a secret from the TLS session that only the two ends know. Returns `None` if the session
/// has failed.
pub(super) fn export_link_secret(connection: &Connection) -> Option<LinkSecret> {
    let mut secret = [0; 32];
    let exported = connection.export_keying_material(&mut secret, b"castor link v1", b"");
    exported.is_ok().then_some(secret)
}
