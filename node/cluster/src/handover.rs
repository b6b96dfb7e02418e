//! Keeps a drained node running while the cluster still needs its vote or its sessions
//! (`cluster.handover_timeout`).
//!
//! An orchestrator stops several nodes at once, and none of them knows whether it will return. They
//! exit in the order of their names, because a `StatefulSet` keeps its first pods. Later nodes keep
//! running until the earlier ones have restarted, or the voters have changed.

use std::time::Duration;

use castor_proto::ids::NodeName;
use castor_proto::message::Phase;
use castor_replication::driver::{GossipNotes, ReplicationHandle, notes_in_namespace};
use castor_replication::engine::EngineStatus;
use castor_util::clock::timer_now;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// If no node starts or serves for this long, the whole cluster is being removed.
const NO_SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(30);

const GOSSIP_PREFIX: &str = "stopping";
/// Long enough to hear from the nodes that were stopped at the same time.
const GOSSIP_DELAY: Duration = Duration::from_secs(1);

/// Announces that this node is stopping. Its phase shows that only after `http.drain_delay`.
pub fn announce_stop(handle: &ReplicationHandle) {
    // Cannot fail, because the value is short.
    let _ = handle.board().publish(
        GOSSIP_PREFIX,
        &GossipNotes::from([("soon".to_owned(), "1".to_owned())]),
    );
}

/// Returns the status, treating peers that have announced their stop as draining.
async fn read_status(handle: &ReplicationHandle) -> Option<EngineStatus> {
    let mut status = handle.status().await.ok()?;
    let peer_notes = handle.board().peer_notes();
    for peer in status
        .peers
        .iter_mut()
        .filter(|peer| peer.phase == Some(Phase::Ready))
    {
        if peer_notes
            .borrow()
            .get(&peer.node)
            .is_some_and(|notes| notes_in_namespace(notes, GOSSIP_PREFIX).next().is_some())
        {
            peer.phase = Some(Phase::Draining);
        }
    }
    Some(status)
}

/// Returns when this node can exit, or after `limit`.
pub async fn wait(handle: &ReplicationHandle, limit: Duration) {
    if limit.is_zero() {
        return;
    }
    tokio::time::sleep(GOSSIP_DELAY).await;
    let (started, mut successor_seen) = (timer_now(), timer_now());
    let mut is_logged = false;
    while let Some(status) = read_status(handle).await
        && is_needed(&status)
    {
        if !std::mem::replace(&mut is_logged, true) {
            tracing::info!(
                ?limit,
                "waiting until other nodes have taken over this node's sessions and vote"
            );
        }
        if status
            .peers
            .iter()
            .any(|peer| peer.reached && peer.phase != Some(Phase::Draining))
        {
            successor_seen = timer_now();
        }
        if started.elapsed() > limit || successor_seen.elapsed() > NO_SUCCESSOR_TIMEOUT {
            // Log reference: cluster/handover | Too many nodes were stopped at once, or the others do not start | None if the
            // cluster is being removed. Otherwise run `castor status` on a remaining node
            tracing::warn!("stopping although no other node has taken over");
            return;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn is_needed(status: &EngineStatus) -> bool {
    let me = &status.me.node;
    let outlasts_me = |name: &NodeName| {
        let peer = status
            .peers
            .iter()
            .find(|peer| peer.node == *name && peer.reached);
        match peer.and_then(|peer| peer.phase) {
            Some(Phase::Ready) => true,
            Some(Phase::Draining) => (name.as_str().len(), name) > (me.as_str().len(), me),
            _ => false,
        }
    };
    let has_last_copy =
        !status.peers.is_empty() && !status.peers.iter().any(|peer| outlasts_me(&peer.node));
    let voters = &status.reachability.voters;
    let is_needed_voter = voters
        .list
        .as_ref()
        .filter(|list| list.names.contains(me))
        .is_some_and(|list| {
            // A sole voter can hand over only to new voters, so a restart need not wait.
            let has_successors = list.names.len() > 1
                || status
                    .peers
                    .iter()
                    .any(|peer| peer.reached && voters.target.contains(&peer.node));
            voters.is_changing || (has_successors && !list.names.has_majority(outlasts_me))
        });
    status.bootstrap.done && (has_last_copy || is_needed_voter)
}
