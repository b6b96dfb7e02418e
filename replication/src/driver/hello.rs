//! The dialing side of the hello: connects, identifies this node, and validates the response.
//!
//! Two nodes with wire version 3 share one connection for both directions, which the node with the
//! lower name opens. A connection from the other node is only a callback request: after the hello,
//! the node with the lower name dials back.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use castor_proto::codec;
use castor_proto::frame::{self, FrameKind};
use castor_proto::hello::{Hello, HelloAccepted, HelloRefusal, HelloResponse};
use castor_proto::ids::{Member, NodeName};
use castor_proto::limits::MAX_RING_KEYS;
use castor_proto::seal::KeyEntry;
use castor_proto::seal::{LinkSecret, NodeSigner};
use castor_proto::version::{VersionRange, WireVersion};
use quinn::Connection;
use rustls::pki_types::CertificateDer;
use tokio::time::timeout;

use super::advertise;
use super::frames::read_frame;
use super::peers::{EstablishedLink, PeerIdentity};
use super::probe::any_responds;
use super::quic::{self, CODE_CALL_BACK, CODE_PROTOCOL};
use super::shared::{LinkCredentials, NetworkState};
use super::tls::{CertificateDetails, cluster_host, node_host};

/// A handshake takes one round trip. An unresponsive address costs the whole timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than the probe that the other side may have to make first.
const HELLO_TIMEOUT: Duration = Duration::from_millis(1_500);

/// An error that makes the process exit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FatalNetworkError {
    /// Another process has this node's name.
    #[error("the node name is in use by a live process at {address}; give this node another name")]
    NameInUse {
        /// Where that process is.
        address: String,
    },
    /// The cluster has none of this node's keys any more.
    #[error(
        "this node has none of the cluster's current keys: put the output of `castor keys export` \
         on another node into `cluster.keyring_file`"
    )]
    NoCommonKey,
    /// This node was removed from the cluster.
    #[error("this node is banned from the cluster; see `castor members` on another node")]
    Banned,
    /// This node and a peer have no wire version in common. Both log the message, so it is worded
    /// for either side.
    #[error(
        "no common wire version: this node speaks {own}, and the other one {other}. Give all nodes the same release, without \
         `cluster.wire_max`; then upgrade the cluster one release at a time"
    )]
    NoCommonVersion {
        /// The wire versions of this node.
        own: VersionRange,
        /// The wire versions of the peer.
        other: VersionRange,
    },
    /// The cluster speaks a wire version that this node does not.
    #[error(
        "the cluster has finished an upgrade that this node has not made, or has banned it: install the release of the \
         other nodes and remove `cluster.wire_max`"
    )]
    Outdated,
}

/// Why dialing did not produce a link.
pub(super) enum DialError {
    /// No process answered, or not in time.
    Unreachable,
    /// The other end does not belong to this cluster, or does not accept our certificate.
    Tls(String),
    /// The other end violated the protocol.
    Protocol(&'static str),
    /// The hello was refused.
    Refused(HelloRefusal),
    /// The node is already linked, or is being dialed at another of its addresses.
    AlreadyLinked(NodeName),
    /// The named node must open the connection, and has been asked to.
    CallbackRequested(NodeName),
    /// A peer at this address has just connected, so redial immediately.
    Interrupted,
    /// Another process has the name of the node at the other end, and it still answers.
    NameConflict,
    /// This node has banned the other one.
    Banned,
    /// The network is shutting down.
    Stopping,
}

/// A connection before the hello.
pub(super) struct DialedConnection {
    connection: Connection,
    address: SocketAddr,
    signer: Arc<NodeSigner>,
    link: LinkSecret,
    certificate: CertificateDetails,
}

impl DialedConnection {
    /// The node that the certificate at the other end was issued for.
    pub(super) fn node(&self, cluster: &str) -> Option<NodeName> {
        NodeName::parse(self.certificate.node_names(cluster).next()?).ok()
    }

    /// Returns whether the peer's certificate is banned, assuming that it belongs to `node`.
    pub(super) fn is_banned(&self, shared: &NetworkState, node: &NodeName) -> bool {
        shared
            .registry()
            .bans()
            .refuses(node, self.certificate.joined_at(&shared.cluster))
    }
}

/// Opens a connection without sending the hello.
pub(super) async fn connect(
    shared: &NetworkState,
    address: SocketAddr,
) -> Result<DialedConnection, DialError> {
    let credentials: Arc<LinkCredentials> = Arc::clone(&shared.credentials.borrow());
    let host = cluster_host(&shared.cluster);
    let connecting = shared
        .endpoint
        .connect_with(credentials.client.clone(), address, &host)
        .map_err(|_| DialError::Unreachable)?;
    let connection = match timeout(CONNECT_TIMEOUT, connecting).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => return Err(classify_error(&error)),
        Err(_) => return Err(DialError::Unreachable),
    };
    let certificate = peer_certificate(&connection).ok_or(DialError::Protocol("no certificate"))?;
    let link = quic::export_link_secret(&connection).ok_or(DialError::Protocol("TLS broken"))?;
    Ok(DialedConnection {
        connection,
        address,
        signer: Arc::clone(&credentials.signer),
        link,
        certificate,
    })
}

/// Sends the hello and validates the response. `previous` is the link being renewed, if any.
pub(super) async fn exchange(
    shared: &NetworkState,
    dialed: DialedConnection,
    previous: Option<&EstablishedLink>,
) -> Result<EstablishedLink, DialError> {
    let connection = dialed.connection.clone();
    let response = timeout(HELLO_TIMEOUT, send_hello(shared, &connection)).await;
    let result = match response.unwrap_or(Err(DialError::Unreachable)) {
        Ok(HelloResponse::Accepted(accepted)) => {
            validate_response(shared, dialed, accepted, previous).await
        }
        Ok(HelloResponse::Refused(refusal)) => Err(DialError::Refused(refusal)),
        Err(error) => Err(error),
    };
    result.inspect_err(|error| match error {
        DialError::CallbackRequested(_) => connection.close(CODE_CALL_BACK, b"call back"),
        _ => connection.close(CODE_PROTOCOL, b"no link"),
    })
}

async fn send_hello(
    shared: &NetworkState,
    connection: &Connection,
) -> Result<HelloResponse, DialError> {
    let closed_error = || {
        connection
            .close_reason()
            .map_or(DialError::Unreachable, |e| classify_error(&e))
    };
    let (mut send, mut receive) = connection.open_bi().await.map_err(|_| closed_error())?;
    advertise::ensure_routable_from(shared, connection.remote_address(), None);
    let hello = codec::encode(&build_hello(shared));
    let hello =
        frame::encode(FrameKind::Hello, &hello).map_err(|_| DialError::Protocol("own hello"))?;
    send.write_all(&hello).await.map_err(|_| closed_error())?;
    let _ = send.finish();
    let response = read_frame(&mut receive, FrameKind::HelloAnswer)
        .await
        .map_err(|_| closed_error())?;
    codec::decode(&response.ok_or_else(closed_error)?)
        .map_err(|_| DialError::Protocol("hello answer"))
}

fn build_hello(shared: &NetworkState) -> Hello {
    let mut keys = shared.config.board.join_keys();
    keys.extend(shared.ring.load().iter().map(KeyEntry::id));
    Hello {
        cluster: shared.cluster_tag,
        node: shared.me.node.clone(),
        incarnation: shared.me.incarnation,
        wire: shared.wire_versions(),
        keys: keys.iter().take(MAX_RING_KEYS).map(|id| id.0).collect(),
        advertise: shared.advertise().to_string(),
        phase: *shared.phase.borrow(),
    }
}

async fn validate_response(
    shared: &NetworkState,
    dialed: DialedConnection,
    accepted: HelloAccepted,
    previous: Option<&EstablishedLink>,
) -> Result<EstablishedLink, DialError> {
    if !accepted.is_bounded() {
        return Err(DialError::Protocol("hello answer beyond its limits"));
    }
    let host = node_host(&shared.cluster, &accepted.node);
    if !dialed.certificate.names.contains(&host) {
        return Err(DialError::Protocol(
            "the certificate was not issued for the name in the answer",
        ));
    }
    if dialed.is_banned(shared, &accepted.node) {
        return Err(DialError::Banned);
    }
    let key = dialed.certificate.ed25519;
    let key = key.ok_or(DialError::Protocol("the certificate's key is not Ed25519"))?;
    let supported = shared.wire_versions();
    let wire = WireVersion::from_number(accepted.wire)
        .filter(|wire| (supported.min..=supported.max).contains(&wire.number()))
        .ok_or(DialError::Protocol("a wire version that was not offered"))?;
    let member = Member {
        node: accepted.node,
        incarnation: accepted.incarnation,
    };
    let incumbent = shared.registry().name_holder(&member);
    if let Some(incumbent) = incumbent
        && any_responds(&incumbent.connections).await
    {
        return Err(DialError::NameConflict);
    }
    if is_callback_request(wire, &shared.me.node, &member.node) {
        return Err(DialError::CallbackRequested(member.node));
    }
    let renewed_link = previous.filter(|previous| previous.peer.member == member);
    let queues = renewed_link
        .map(|previous| previous.queues.clone())
        .unwrap_or_default();
    Ok(EstablishedLink {
        connection: dialed.connection,
        address: dialed.address,
        signer: dialed.signer,
        peer: PeerIdentity {
            member,
            wire,
            key,
            link: dialed.link,
            joined_at: dialed.certificate.joined_at(&shared.cluster),
            advertise: accepted.advertise.parse().unwrap_or(dialed.address),
        },
        queues,
        is_inbound: false,
    })
}

/// Returns whether a connection only requests a callback. The node with the lower name opens the
/// shared connection, so that two are never opened at once.
pub(super) fn is_callback_request(
    wire: WireVersion,
    dialer: &NodeName,
    listener: &NodeName,
) -> bool {
    wire.has_one_connection() && dialer > listener
}

/// Parses the peer's verified certificate.
pub(super) fn peer_certificate(connection: &Connection) -> Option<CertificateDetails> {
    CertificateDetails::read(&certificate(connection)?).ok()
}

/// Returns whether the peers of both connections presented the same certificate.
pub(super) fn has_same_certificate(a: &Connection, b: &Connection) -> bool {
    certificate(a) == certificate(b)
}

fn certificate(connection: &Connection) -> Option<CertificateDer<'static>> {
    let identity = connection.peer_identity()?;
    let chain = identity.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    chain.into_iter().next()
}

/// QUIC crypto errors are TLS alerts; every other error means that no node answered.
fn classify_error(error: &quinn::ConnectionError) -> DialError {
    if is_tls_failure(error) {
        DialError::Tls(error.to_string())
    } else {
        DialError::Unreachable
    }
}

/// Whether a connection failed in the TLS handshake, on either side.
pub(super) fn is_tls_failure(error: &quinn::ConnectionError) -> bool {
    let code = match error {
        quinn::ConnectionError::TransportError(error) => u64::from(error.code),
        quinn::ConnectionError::ConnectionClosed(close) => u64::from(close.error_code),
        _ => return false,
    };
    (0x100..0x200).contains(&code)
}
