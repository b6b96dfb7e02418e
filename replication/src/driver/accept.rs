//! Accepts connections from peers: the handshake, the hello, and then reading the peer or calling
//! it back.
//!
//! Promises: the number and duration of half-open handshakes are limited, and strangers cannot take
//! the slots of peers; a refused hello is answered with the reason, and counted; a process gets a name
//! that another process has only when that one no longer answers.

use std::sync::Arc;
use std::time::Duration;

use castor_proto::codec;
use castor_proto::frame::{self, FrameKind};
use castor_proto::hello::{Accepted, Hello, HelloAnswer, Refusal};
use castor_proto::ids::Member;
use castor_proto::seal::{KeyId, LinkSecret, NodeSigner};
use castor_proto::version::WireVersion;
use quinn::{Connection, SendStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::frames::{ReadEnd, read_frame};
use super::half_open::{HalfOpen, Slot};
use super::hello::{NetFatal, has_same_certificate, is_knock, is_tls_failure, peer_certificate};
use super::intake::Intake;
use super::peers::{Party, Turn, Up};
use super::probe::any_answers;
use super::questions::Ends;
use super::quic::{self, CODE_KNOCKED, CODE_PROTOCOL, CODE_REFUSED};
use super::shared::Shared;
use super::tls::{CertificateDetails, cluster_host, node_host};
use super::{advertise, link};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// Accepts until the endpoint closes.
pub(super) async fn accept_loop(shared: Arc<Shared>) {
    let half_open = HalfOpen::default();
    while let Some(incoming) = shared.endpoint.accept().await {
        let from = incoming.remote_address();
        let Some(slot) = half_open.admit(from, shared.known.contains(&from)) else {
            shared.metrics.rejected("busy");
            incoming.refuse();
            continue;
        };
        if slot.must_prove && !incoming.remote_address_validated() && incoming.may_retry() {
            // Refused only when a retry was sent before, which `may_retry` excludes.
            let _ = incoming.retry();
            continue;
        }
        let credentials = Arc::clone(&shared.credentials.borrow());
        let Ok(connecting) = incoming.accept_with(Arc::clone(&credentials.server)) else {
            shared.metrics.rejected("tls");
            continue;
        };
        let shared = Arc::clone(&shared);
        let fuse = shared.fuse.clone();
        fuse.spawn(async move {
            match timeout(HANDSHAKE_TIMEOUT, connecting).await {
                Ok(Ok(connection)) => {
                    let signer = Arc::clone(&credentials.signer);
                    greet(shared, connection, signer, slot).await;
                }
                Ok(Err(error)) => {
                    if is_tls_failure(&error) {
                        shared.metrics.rejected("tls");
                        if shared.worth_logging("tls") {
                            // Log reference: cluster/refused
                            tracing::warn!(%error, "caller refused in the TLS handshake");
                        }
                    }
                }
                Err(_) => shared.metrics.rejected("timeout"),
            }
        });
    }
}

/// Reads the hello, answers it, and serves the link.
async fn greet(shared: Arc<Shared>, connection: Connection, signer: Arc<NodeSigner>, slot: Slot) {
    let heard = timeout(HELLO_TIMEOUT, hear(&connection)).await;
    let (hello, mut answer_on) = match heard {
        Ok(Ok(heard)) => heard,
        Ok(Err(reason)) => return turn_away(&shared, &connection, reason),
        Err(_) => return turn_away(&shared, &connection, "timeout"),
    };
    let proved = peer_certificate(&connection).zip(quic::secret_of(&connection));
    let Some((certificate, link)) = proved else {
        return turn_away(&shared, &connection, "tls");
    };
    let judged = judge(&shared, &hello, &certificate, link).await;
    if judged.is_ok() {
        advertise::show_to(&shared, connection.remote_address(), connection.local_ip());
    }
    match judged {
        Ok(peer) if is_knock(peer.wire, &peer.member.node, &shared.me.node) => {
            call_back(&shared, &connection, &peer, answer_on).await;
        }
        Ok(peer) => {
            let Some(intake) = Intake::open(&shared, &connection, &peer, true) else {
                return turn_away(&shared, &connection, "crowded");
            };
            drop(slot);
            serve(shared, connection, peer, signer, intake, answer_on).await;
        }
        Err(refusal) => {
            if refusal != Refusal::Yourself {
                shared.metrics.rejected(refusal.reason());
                note_refusal(&shared, &connection, &hello, &refusal);
            }
            let refusal = for_caller(refusal, &hello);
            // The caller may be gone; it will call again.
            let _ = answer(&mut answer_on, &HelloAnswer::Refused(refusal)).await;
            let _ = timeout(HELLO_TIMEOUT, answer_on.stopped()).await;
            connection.close(CODE_REFUSED, b"refused");
        }
    }
}

/// The refusal that the caller is told. A release with wire version 2 that is refused for its version would go on alone,
/// without sessions, and sign out everybody whom the proxy sends to it. It stops when it is told that it is banned.
fn for_caller(refusal: Refusal, hello: &Hello) -> Refusal {
    match refusal {
        Refusal::NoCommonVersion(_) if hello.wire.max == WireVersion::V2.number() => {
            Refusal::Banned
        }
        refusal => refusal,
    }
}

fn note_refusal(shared: &Shared, connection: &Connection, hello: &Hello, refusal: &Refusal) {
    if shared.worth_logging(refusal.reason()) {
        let node = if hello.node.check() {
            hello.node.as_str()
        } else {
            "?"
        };
        let from = connection.remote_address();
        let reason = match refusal {
            Refusal::NoCommonVersion(own) => NetFatal::Apart {
                own: *own,
                other: hello.wire,
            }
            .to_string(),
            refusal => refusal.to_string(),
        };
        // Log reference: cluster/refused
        tracing::warn!(node, %from, reason, "hello refused");
    }
}

fn turn_away(shared: &Shared, connection: &Connection, reason: &str) {
    // Not counted here: a TLS failure was counted in the handshake, and a peer that closes properly
    // (because there is a link already) has done nothing wrong.
    let excused = match connection.close_reason() {
        Some(quinn::ConnectionError::ApplicationClosed(_)) => true,
        Some(error) => is_tls_failure(&error),
        None => false,
    };
    if !excused {
        shared.metrics.rejected(reason);
    }
    connection.close(CODE_PROTOCOL, b"no hello");
}

async fn hear(connection: &Connection) -> Result<(Hello, SendStream), &'static str> {
    let (send, mut receive) = connection.accept_bi().await.map_err(|_| "hello")?;
    let hello = read_frame(&mut receive, FrameKind::Hello)
        .await
        .map_err(|end| match end {
            ReadEnd::Frame(error) => error.reason(),
            ReadEnd::Stream(_) => "hello",
        })?;
    let hello = codec::decode(&hello.ok_or("truncated")?).map_err(|_| "hello")?;
    Ok((hello, send))
}

async fn answer(stream: &mut SendStream, answer: &HelloAnswer) -> Option<()> {
    let frame = frame::encode(FrameKind::HelloAnswer, &codec::encode(answer)).ok()?;
    stream.write_all(&frame).await.ok()?;
    stream.finish().ok()
}

/// A certificate without an installation fits any, so that clusters can be upgraded and hosts can join.
fn is_of_this_installation(shared: &Shared, certificate: &CertificateDetails) -> bool {
    let own = shared.credentials.borrow().installation.clone();
    let both = own.zip(certificate.installation(&shared.cluster));
    certificate.names.contains(&cluster_host(&shared.cluster))
        && both.is_none_or(|(own, theirs)| own == theirs)
}

async fn judge(
    shared: &Shared,
    hello: &Hello,
    certificate: &CertificateDetails,
    link: LinkSecret,
) -> Result<Party, Refusal> {
    if !hello.is_bounded() {
        return Err(Refusal::Malformed);
    }
    if hello.cluster != shared.cluster_tag || !is_of_this_installation(shared, certificate) {
        return Err(Refusal::OtherCluster);
    }
    if !certificate
        .names
        .contains(&node_host(&shared.cluster, &hello.node))
    {
        return Err(Refusal::NotYourName);
    }
    let member = Member {
        node: hello.node.clone(),
        incarnation: hello.incarnation,
    };
    if member == shared.me {
        return Err(Refusal::Yourself);
    }
    if member.node == shared.me.node {
        return Err(Refusal::NameInUse {
            address: shared.advertise().to_string(),
        });
    }
    let joined_at = certificate.joined_at(&shared.cluster);
    if shared.registry().bans().refuses(&member.node, joined_at) {
        return Err(Refusal::Banned);
    }
    let ours = shared.wire();
    let wire = ours.negotiate(hello.wire);
    let wire = wire.ok_or(Refusal::NoCommonVersion(ours))?;
    let ring = shared.ring.load();
    let join_keys = shared.config.board.join_keys();
    let is_common = |id: KeyId| ring.get(id).is_some() || join_keys.contains(&id);
    if !hello.keys.iter().any(|id| is_common(KeyId(*id))) {
        return Err(Refusal::NoCommonKey);
    }
    // Every other release takes newer keys from gossip.
    let current = ring.current().id();
    if hello.wire.max == WireVersion::V2.number() && !hello.keys.contains(&current.0) {
        tracing::warn!(node = %member.node, "this node's release does not support the cluster's new keys: install the release of \
             the other nodes");
        return Err(Refusal::Banned);
    }
    drop(ring);
    let advertise = hello.advertise.parse().map_err(|_| Refusal::Malformed)?;
    let key = certificate.ed25519.ok_or(Refusal::NotYourName)?;
    let incumbent = shared.registry().incumbent(&member);
    if let Some(incumbent) = incumbent
        && any_answers(&incumbent.connections).await
    {
        return Err(Refusal::NameInUse {
            address: incumbent.address.to_string(),
        });
    }
    Ok(Party {
        member,
        wire,
        key,
        link,
        advertise,
        joined_at,
    })
}

/// Answers the hello of a peer that makes a link, and reads it until it closes.
async fn serve(
    shared: Arc<Shared>,
    connection: Connection,
    peer: Party,
    signer: Arc<NodeSigner>,
    intake: Intake,
    mut answer_on: SendStream,
) {
    let advertise = peer.advertise;
    let ends = Ends {
        shared: Arc::clone(&shared),
        peer: peer.clone(),
        signer: Arc::clone(&signer),
    };
    if answer(&mut answer_on, &accepted(&shared, &peer))
        .await
        .is_some()
    {
        if peer.wire.has_one_connection() {
            let up = Up {
                connection: connection.clone(),
                address: advertise,
                signer,
                peer,
                queues: Default::default(),
                called: true,
            };
            let fuse = shared.fuse.clone();
            let heard = intake.incoming();
            fuse.spawn(link::answer(Arc::clone(&shared), up, heard));
        } else {
            shared.call_now(advertise);
        }
    }
    let mut aside = JoinSet::new();
    aside.spawn(shared.fuse.guard(ends.answer_all(connection)));
    intake.run().await;
}

fn accepted(shared: &Shared, peer: &Party) -> HelloAnswer {
    HelloAnswer::Accepted(Accepted {
        node: shared.me.node.clone(),
        incarnation: shared.me.incarnation,
        wire: peer.wire.number(),
        advertise: shared.advertise().to_string(),
        phase: *shared.phase.borrow(),
    })
}

/// Calls back a peer that may not make the connection itself.
async fn call_back(
    shared: &Arc<Shared>,
    connection: &Connection,
    peer: &Party,
    mut answer_on: SendStream,
) {
    let Some(moved) = shared.registry().knocked(&peer.member, peer.advertise) else {
        return turn_away(shared, connection, "crowded");
    };
    // The peer may be gone; it will knock again.
    let _ = answer(&mut answer_on, &accepted(shared, peer)).await;
    let link = shared.registry().outgoing(&peer.member);
    match link.filter(|link| link.connection.close_reason().is_none()) {
        None => shared.call_now(peer.advertise),
        Some(link) if moved || !has_same_certificate(&link.connection, connection) => {
            let address = if moved { peer.advertise } else { link.address };
            // A full queue means that the link has been told already.
            let _ = link.turn.try_send(Turn::Renew(address));
        }
        // The peer knocks although there is a link. If it has lost that link, it resets the
        // connection when the probe arrives.
        Some(link) => drop(any_answers(&[link.connection]).await),
    }
    let _ = timeout(HELLO_TIMEOUT, connection.closed()).await;
    connection.close(CODE_KNOCKED, b"call back");
}
