//! The hello at the calling end: connect, say which node this is, and check the answer.
//!
//! Two nodes that both speak wire version 3 share one connection for both directions, and the one with the smaller
//! name makes it. A call from the other node is a knock: they exchange the hello, and then the node with the
//! smaller name calls back.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use castor_proto::codec;
use castor_proto::frame::{self, FrameKind};
use castor_proto::hello::{Accepted, Hello, HelloAnswer, Refusal};
use castor_proto::ids::{Member, NodeName};
use castor_proto::limits::KEYS_MAX;
use castor_proto::seal::KeyEntry;
use castor_proto::seal::{LinkSecret, NodeSigner};
use castor_proto::version::{VersionRange, WireVersion};
use quinn::Connection;
use rustls::pki_types::CertificateDer;
use tokio::time::timeout;

use super::advertise;
use super::frames::read_frame;
use super::peers::{Party, Up};
use super::probe::any_answers;
use super::quic::{self, CODE_KNOCKED, CODE_PROTOCOL};
use super::shared::{Credentials, Shared};
use super::tls::{CertificateDetails, cluster_host, node_host};

/// A handshake takes one round trip; an address where no node answers costs this much.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than the probe that the other side may have to make first.
const HELLO_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Why this process cannot go on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NetFatal {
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
    /// This node and another one have no wire version in common. Both log it, so it fits either of them.
    #[error(
        "no common wire version: this node speaks {own}, and the other one {other}. Give all nodes the same release, without \
         `cluster.wire_max`; then upgrade the cluster one release at a time"
    )]
    Apart {
        /// The wire versions of this node.
        own: VersionRange,
        /// Those of the other one.
        other: VersionRange,
    },
    /// The cluster speaks a wire version that this node does not.
    #[error(
        "the cluster has finished an upgrade that this node has not made, or has banned it: install the release of the \
         other nodes and remove `cluster.wire_max`"
    )]
    Behind,
}

/// Why a call led to no link.
pub(super) enum Miss {
    /// No process answered, or not in time.
    Unreachable,
    /// The other end does not belong to this cluster, or does not accept our certificate.
    Tls(String),
    /// The other end violated the protocol.
    Protocol(&'static str),
    /// The hello was refused.
    Refused(Refusal),
    /// There is a link to this node already, or another address of it is being called.
    Linked(NodeName),
    /// The named node makes the connection, and has been asked to.
    Knocked(NodeName),
    /// A peer at this address has just called: call it again at once.
    Woken,
    /// Another process has the name of the node at the other end, and it still answers.
    Impostor,
    /// This node has banned the other one.
    Banned,
    /// The network is shutting down.
    Stopping,
}

/// A connection before the hello.
pub(super) struct Dialled {
    connection: Connection,
    address: SocketAddr,
    signer: Arc<NodeSigner>,
    link: LinkSecret,
    certificate: CertificateDetails,
}

impl Dialled {
    /// The node that the certificate at the other end was issued for.
    pub(super) fn node(&self, cluster: &str) -> Option<NodeName> {
        NodeName::parse(self.certificate.node_names(cluster).next()?).ok()
    }

    /// Whether a ban refuses the certificate at the other end, if it is that of this node.
    pub(super) fn is_banned(&self, shared: &Shared, node: &NodeName) -> bool {
        shared
            .registry()
            .bans()
            .refuses(node, self.certificate.joined_at(&shared.cluster))
    }
}

/// Makes a connection; no hello yet.
pub(super) async fn connect(shared: &Shared, address: SocketAddr) -> Result<Dialled, Miss> {
    let credentials: Arc<Credentials> = Arc::clone(&shared.credentials.borrow());
    let host = cluster_host(&shared.cluster);
    let connecting = shared
        .endpoint
        .connect_with(credentials.client.clone(), address, &host)
        .map_err(|_| Miss::Unreachable)?;
    let connection = match timeout(CONNECT_TIMEOUT, connecting).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => return Err(tls_or_unreachable(&error)),
        Err(_) => return Err(Miss::Unreachable),
    };
    let certificate = peer_certificate(&connection).ok_or(Miss::Protocol("no certificate"))?;
    let link = quic::secret_of(&connection).ok_or(Miss::Protocol("TLS broken"))?;
    Ok(Dialled {
        connection,
        address,
        signer: Arc::clone(&credentials.signer),
        link,
        certificate,
    })
}

/// Says hello and checks the answer. `earlier` is the link that this one renews.
pub(super) async fn hello(
    shared: &Shared,
    dialled: Dialled,
    earlier: Option<&Up>,
) -> Result<Up, Miss> {
    let connection = dialled.connection.clone();
    let answered = timeout(HELLO_TIMEOUT, ask(shared, &connection)).await;
    let judged = match answered.unwrap_or(Err(Miss::Unreachable)) {
        Ok(HelloAnswer::Accepted(accepted)) => judge(shared, dialled, accepted, earlier).await,
        Ok(HelloAnswer::Refused(refusal)) => Err(Miss::Refused(refusal)),
        Err(miss) => Err(miss),
    };
    judged.inspect_err(|miss| match miss {
        Miss::Knocked(_) => connection.close(CODE_KNOCKED, b"call back"),
        _ => connection.close(CODE_PROTOCOL, b"no link"),
    })
}

async fn ask(shared: &Shared, connection: &Connection) -> Result<HelloAnswer, Miss> {
    let lost = || {
        connection
            .close_reason()
            .map_or(Miss::Unreachable, |e| tls_or_unreachable(&e))
    };
    let (mut send, mut receive) = connection.open_bi().await.map_err(|_| lost())?;
    advertise::show_to(shared, connection.remote_address(), None);
    let hello = codec::encode(&own_hello(shared));
    let hello = frame::encode(FrameKind::Hello, &hello).map_err(|_| Miss::Protocol("own hello"))?;
    send.write_all(&hello).await.map_err(|_| lost())?;
    let _ = send.finish();
    let answer = read_frame(&mut receive, FrameKind::HelloAnswer)
        .await
        .map_err(|_| lost())?;
    codec::decode(&answer.ok_or_else(lost)?).map_err(|_| Miss::Protocol("hello answer"))
}

fn own_hello(shared: &Shared) -> Hello {
    let mut keys = shared.config.board.join_keys();
    keys.extend(shared.ring.load().iter().map(KeyEntry::id));
    Hello {
        cluster: shared.cluster_tag,
        node: shared.me.node.clone(),
        incarnation: shared.me.incarnation,
        wire: shared.wire(),
        keys: keys.iter().take(KEYS_MAX).map(|id| id.0).collect(),
        advertise: shared.advertise().to_string(),
        phase: *shared.phase.borrow(),
    }
}

async fn judge(
    shared: &Shared,
    dialled: Dialled,
    accepted: Accepted,
    earlier: Option<&Up>,
) -> Result<Up, Miss> {
    if !accepted.is_bounded() {
        return Err(Miss::Protocol("hello answer beyond its limits"));
    }
    let host = node_host(&shared.cluster, &accepted.node);
    if !dialled.certificate.names.contains(&host) {
        return Err(Miss::Protocol(
            "the certificate was not issued for the name in the answer",
        ));
    }
    if dialled.is_banned(shared, &accepted.node) {
        return Err(Miss::Banned);
    }
    let key = dialled.certificate.ed25519;
    let key = key.ok_or(Miss::Protocol("the certificate's key is not Ed25519"))?;
    let ours = shared.wire();
    let wire = WireVersion::from_number(accepted.wire)
        .filter(|wire| (ours.min..=ours.max).contains(&wire.number()))
        .ok_or(Miss::Protocol("a wire version that was not offered"))?;
    let member = Member {
        node: accepted.node,
        incarnation: accepted.incarnation,
    };
    let incumbent = shared.registry().incumbent(&member);
    if let Some(incumbent) = incumbent
        && any_answers(&incumbent.connections).await
    {
        return Err(Miss::Impostor);
    }
    if is_knock(wire, &shared.me.node, &member.node) {
        return Err(Miss::Knocked(member.node));
    }
    let same = earlier.filter(|earlier| earlier.peer.member == member);
    let queues = same
        .map(|earlier| earlier.queues.clone())
        .unwrap_or_default();
    Ok(Up {
        connection: dialled.connection,
        address: dialled.address,
        signer: dialled.signer,
        peer: Party {
            member,
            wire,
            key,
            link: dialled.link,
            joined_at: dialled.certificate.joined_at(&shared.cluster),
            advertise: accepted.advertise.parse().unwrap_or(dialled.address),
        },
        queues,
        called: false,
    })
}

/// Whether a call asks to be called back: of two nodes with one connection, the one with the smaller name makes
/// it, so that they never make two at the same moment.
pub(super) fn is_knock(wire: WireVersion, caller: &NodeName, called: &NodeName) -> bool {
    wire.has_one_connection() && caller > called
}

/// What the verified certificate of the other end says.
pub(super) fn peer_certificate(connection: &Connection) -> Option<CertificateDetails> {
    CertificateDetails::read(&certificate(connection)?).ok()
}

/// Whether the other ends of both connections have shown the same certificate.
pub(super) fn has_same_certificate(one: &Connection, other: &Connection) -> bool {
    certificate(one) == certificate(other)
}

fn certificate(connection: &Connection) -> Option<CertificateDer<'static>> {
    let identity = connection.peer_identity()?;
    let chain = identity.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    chain.into_iter().next()
}

/// QUIC crypto errors are TLS alerts; every other error means that no node answered.
fn tls_or_unreachable(error: &quinn::ConnectionError) -> Miss {
    match is_tls_failure(error) {
        true => Miss::Tls(error.to_string()),
        false => Miss::Unreachable,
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
