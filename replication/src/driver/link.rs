//! Sends what this node has for a peer, from the accepted hello until no connection is left.
//!
//! Writes the lanes and gossip. When a certificate of either end is renewed, it changes to a new connection before the
//! old one ends: the queues continue where they stopped, and the event loop notices nothing. Each process that was
//! reported up is reported down once, whatever broke its link, even when a newer process has taken over its name. A
//! connection for both directions is renewed by the node that made it; the other one asks for that with a knock.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use castor_proto::ids::Member;
use castor_proto::message::Lane;
use quinn::Connection;
use tokio::sync::mpsc::error::SendError;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::carrier;
use super::clock;
use super::hello::{self, Miss};
use super::intake::Intake;
use super::lane::OutLane;
use super::peers::{Incoming, Outgoing, Turn, Up};
use super::questions::Ends;
use super::quic::{CODE_LEAVING, CODE_PROTOCOL, CODE_REPLACED};
use super::shared::Shared;
use super::transport::NetEvent;

/// Gossip messages waiting for one peer.
const GOSSIP_QUEUE_MAX: usize = 16;
/// How long the lanes may take to send what is left.
const FAREWELL: Duration = Duration::from_millis(500);
/// The same when another connection takes over; shorter than the peer waits for it.
const RENEWAL: Duration = Duration::from_secs(2);

/// How a connection ended.
enum Ended {
    Broken,
    /// Another connection takes its place; and whether the peer has everything that was sent on
    /// this one.
    Renewed(Box<Up>, bool),
    Stopping,
}

/// Sends on a connection that a peer has made, once the peer has accepted this node.
pub(super) async fn answer(shared: Arc<Shared>, up: Up, mut heard: Incoming) {
    if !heard.is_spoken_on().await {
        // The peer has changed its mind; it says why when it is called.
        shared.call_now(up.address);
        return;
    }
    let standing = shared.registry().outgoing(&up.peer.member);
    let up = match standing {
        None => up,
        Some(link) => match link.turn.send(Turn::Moved(Box::new(up))).await {
            Err(SendError(Turn::Moved(up))) => *up,
            Ok(()) | Err(_) => return,
        },
    };
    run(&shared, up).await;
}

/// Runs a link, and the connections that renew it, until it breaks.
pub(super) async fn run(shared: &Arc<Shared>, up: Up) {
    let mut next = Some(up);
    while let Some(up) = next {
        let (turn, mut turns) = mpsc::channel(1);
        follow(shared, up, &turn, &mut turns).await;
        turns.close();
        // The peer had called again before this end noticed the break.
        next = match turns.recv().await {
            Some(Turn::Moved(up)) => Some(*up),
            Some(Turn::Renew(_)) | None => None,
        };
    }
}

async fn follow(
    shared: &Arc<Shared>,
    mut up: Up,
    turn: &mpsc::Sender<Turn>,
    turns: &mut mpsc::Receiver<Turn>,
) {
    shared.metrics.link("out", 1);
    let mut reported: Option<Member> = None;
    loop {
        let member = up.peer.member.clone();
        let (gossip, gossip_queue) = mpsc::channel(GOSSIP_QUEUE_MAX);
        let outgoing = Outgoing {
            connection: up.connection.clone(),
            address: up.address,
            peer: up.peer.clone(),
            signer: Arc::clone(&up.signer),
            queues: up.queues.clone(),
            gossip,
            turn: turn.clone(),
        };
        let known = shared
            .registry()
            .link_up(&member, up.peer.advertise, outgoing);
        shared.config.board.set_joined(shared.registry().joined());
        if !known || !listen(shared, &up) {
            // Log reference: cluster/too-many-nodes | The cluster has seen too many node names | Remove retired nodes with
            // `castor members remove`
            tracing::error!(node = %member.node, "more nodes than a cluster may have");
            up.connection.close(CODE_PROTOCOL, b"too many nodes");
            break;
        }
        let earlier = reported.replace(member.clone());
        if earlier.as_ref() != Some(&member) {
            // The peer was restarted while its link was being renewed.
            if let Some(earlier) = earlier {
                report_down(shared, earlier).await;
            }
            announce(shared, &up).await;
        }
        match serve(shared, &up, gossip_queue, turns).await {
            Ended::Renewed(next, whole) => {
                if let Some(member) = reported.take_if(|_| !whole) {
                    report_down(shared, member).await;
                }
                up = *next;
            }
            Ended::Broken | Ended::Stopping => break,
        }
    }
    shared.metrics.link("out", -1);
    let member = &up.peer.member;
    let gone = shared.registry().link_down(member, &up.connection);
    if let Some(reported) = reported.filter(|reported| gone || reported != member) {
        report_down(shared, reported).await;
    }
}

/// Reads what the peer sends on a connection that this node has made, if it is used in both
/// directions.
fn listen(shared: &Arc<Shared>, up: &Up) -> bool {
    if up.called || !up.peer.wire.has_one_connection() {
        return true;
    }
    let intake = Intake::open(shared, &up.connection, &up.peer, false);
    intake.is_some_and(|intake| {
        shared.fuse.spawn(intake.run());
        true
    })
}

async fn report_down(shared: &Shared, member: Member) {
    tracing::info!(node = %member.node, "link down");
    shared.emit(NetEvent::LinkDown(member)).await;
}

async fn announce(shared: &Arc<Shared>, up: &Up) {
    let (member, wire, address) = (&up.peer.member, up.peer.wire, up.address);
    tracing::info!(node = %member.node, %address, %wire, "link up");
    shared.emit(NetEvent::LinkUp(member.clone())).await;
    let speaks = NetEvent::Speaks(member.clone(), wire);
    shared.emit(speaks).await;
    // Only now: the event loop must learn of the links before it learns that every seed has
    // answered.
    shared.registry().reported(member);
    if up.called {
        // Only a call from this node shows whether the peer is at the address that it advertises.
        shared.call_now(up.peer.advertise);
    } else {
        shared.registry().answered(address);
        shared.call(up.peer.advertise);
    }
    // A full queue means that other addresses are waiting already.
    let _ = shared.greet.try_send(up.peer.advertise);
}

/// Writes lanes and gossip until the connection breaks, is replaced, or the network stops.
async fn serve(
    shared: &Arc<Shared>,
    up: &Up,
    gossip_queue: mpsc::Receiver<Vec<u8>>,
    turns: &mut mpsc::Receiver<Turn>,
) -> Ended {
    let node = &up.peer.member.node;
    let mut credentials = shared.credentials.subscribe();
    if !Arc::ptr_eq(&credentials.borrow().signer, &up.signer) {
        credentials.mark_changed();
    }
    let mut lanes = Lanes::open(shared, up);
    let mut aside = JoinSet::new();
    if !up.called {
        let ends = Ends {
            shared: Arc::clone(shared),
            peer: up.peer.clone(),
            signer: Arc::clone(&up.signer),
        };
        aside.spawn(shared.fuse.guard(ends.answer_all(up.connection.clone())));
    }
    let gossip = carrier::send_loop(up.connection.clone(), gossip_queue);
    aside.spawn(shared.fuse.guard(gossip));
    loop {
        let renewed = tokio::select! {
            _ = up.connection.closed() => return Ended::Broken,
            Some(ended) = lanes.writers.join_next() => {
                tracing::debug!(%node, ?ended, "a lane ended");
                up.connection.close(CODE_PROTOCOL, b"a lane ended");
                return Ended::Broken;
            }
            () = shared.outgrown(up.peer.wire) => {
                up.connection.close(CODE_PROTOCOL, b"the upgrade is finished");
                return Ended::Broken;
            }
            () = shared.stopping() => {
                lanes.finish(FAREWELL).await;
                up.connection.close(CODE_LEAVING, b"leaving");
                return Ended::Stopping;
            }
            Ok(()) = credentials.changed() => match up.called {
                true => {
                    aside.spawn(shared.fuse.guard(knock(Arc::clone(shared), up.address)));
                    continue;
                }
                false => renew(shared, up, up.address, &mut lanes).await,
            },
            Some(turn) = turns.recv() => match turn {
                Turn::Renew(address) => renew(shared, up, address, &mut lanes).await,
                Turn::Moved(mut next) => {
                    next.queues.clone_from(&up.queues);
                    let whole = lanes.finish(RENEWAL).await;
                    return Ended::Renewed(next, whole);
                }
            },
        };
        match renewed {
            Some(ended) => return ended,
            // The old link still works; the next change or break leads to another attempt.
            // Log reference: cluster/renewal | The node could not reach a peer with its new certificate | The node retries by itself. Check
            // that peer
            None => tracing::warn!(%node, "the link could not be renewed"),
        }
    }
}

/// Calls the peer again and continues on the new connection. `None` when the peer cannot be
/// reached.
async fn renew(shared: &Shared, up: &Up, address: SocketAddr, lanes: &mut Lanes) -> Option<Ended> {
    let mut dialled = hello::connect(shared, address).await;
    if dialled.is_err() {
        return None;
    }
    let began = clock::instant();
    let whole = lanes.finish(RENEWAL).await;
    if began.elapsed() > FAREWELL {
        // The peer waits less than this for a hello.
        dialled = hello::connect(shared, address).await;
    }
    let next = match dialled {
        Ok(dialled) => hello::hello(shared, dialled, Some(up)).await,
        Err(miss) => Err(miss),
    };
    match next {
        // What the peer still sends on the old connection is read first; then the new connection's intake
        // closes it.
        Ok(next) if next.peer.wire.has_one_connection() => {
            Some(Ended::Renewed(Box::new(next), whole))
        }
        next => {
            up.connection.close(CODE_REPLACED, b"renewed");
            let next = next.ok().map(Box::new);
            Some(next.map_or(Ended::Broken, |next| Ended::Renewed(next, whole)))
        }
    }
}

/// Asks the node that has made the connection to make another one.
async fn knock(shared: Arc<Shared>, address: SocketAddr) {
    let knocked = async {
        let dialled = hello::connect(&shared, address).await?;
        hello::hello(&shared, dialled, None).await
    };
    if !matches!(knocked.await, Err(Miss::Knocked(_))) {
        tracing::warn!(%address, "the link could not be renewed");
    }
}

/// The tasks that write on one connection.
struct Lanes {
    /// Each returns whether the peer has all that it wrote.
    writers: JoinSet<bool>,
    stop: watch::Sender<bool>,
}

impl Lanes {
    fn open(shared: &Arc<Shared>, up: &Up) -> Self {
        let (stop, stopped) = watch::channel(false);
        let mut writers = JoinSet::new();
        for lane in Lane::ALL {
            for part in 0..lane.parts() {
                let lane = out_lane(shared, up, lane, part);
                let writer = write_lane(lane, up.connection.clone(), stopped.clone());
                writers.spawn(shared.fuse.guard(writer));
            }
        }
        Self { writers, stop }
    }

    /// Sends what is left and ends the lanes. Returns whether the peer has all of it.
    async fn finish(&mut self, limit: Duration) -> bool {
        self.stop.send_replace(true);
        let finished = async {
            let mut whole = true;
            while let Some(ended) = self.writers.join_next().await {
                whole &= ended.unwrap_or(false);
            }
            whole
        };
        timeout(limit, finished).await.unwrap_or(false)
    }
}

fn out_lane(shared: &Arc<Shared>, up: &Up, lane: Lane, part: usize) -> OutLane {
    let peer = &up.peer;
    OutLane {
        shared: Arc::clone(shared),
        lane,
        part,
        queue: Arc::clone(&up.queues[lane as usize]),
        peer: peer.member.clone(),
        version: peer.wire,
        signer: Arc::clone(&up.signer),
        link: peer.link,
        sent: shared.metrics.carried(peer.member.node.as_str(), "sent"),
    }
}

async fn write_lane(lane: OutLane, connection: Connection, stop: watch::Receiver<bool>) -> bool {
    let Ok(stream) = connection.open_uni().await else {
        return false;
    };
    // Refused only when the stream has ended.
    let _ = stream.set_priority(2 - lane.lane as i32);
    let written = lane.run(stream, stop).await;
    written
        .inspect_err(|error| tracing::debug!(%error, "a lane broke"))
        .is_ok()
}
