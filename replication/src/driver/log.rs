//! Logs the engine's events.

use castor_proto::archive::RestoreObstacle;
use castor_proto::ids::Member;

use crate::engine::{
    EngineEvent, LateRestoreStatus, Reachability, RestoreStatus, SkipReason, StartBlocked,
    UpgradeState,
};

fn log_removed(member: &Member, here: bool) {
    tracing::info!(
        node = %member.node, incarnation = %member.incarnation, here,
        "member removed by an operator"
    );
}

fn log_upgrade(state: UpgradeState) {
    match state {
        UpgradeState::None => {}
        UpgradeState::Open => tracing::info!(
            "a node of an older release is or was in the cluster: data stays readable for it \
             until `castor upgrade finish`"
        ),
        UpgradeState::Finished => {
            tracing::info!("the upgrade is finished: nodes of older releases are refused");
        }
    }
}

pub(super) fn log_reachability(reachability: &Reachability) {
    let connectivity = reachability.connectivity.as_str();
    if reachability.primary {
        tracing::info!(connectivity, "connectivity has changed")
    } else {
        tracing::warn!(
            connectivity,
            "this node is now the reverse proxy's last resort; `castor status` shows which nodes it does not reach"
        )
    }
}

fn log_fenced() {
    // Log reference: cluster/snapshot | The machine was restored from a memory snapshot | Restart the node. Do not restore such snapshots
    tracing::error!("exiting: a peer detected that this process's memory was rolled back");
}

fn log_decision_conflict(key: &impl std::fmt::Debug) {
    // Log reference: cluster/divergence | Faulty memory, or a bug | Report it. [CastorDivergence](alerts.md#castordivergence) says which
    // node to restart
    tracing::error!(?key, "two different claims of one ticket were decided");
}

fn log_fenced_peer(peer: &Member, reason: &str) {
    // Log reference: cluster/fenced | The peer runs another release or has a bug, and is ignored | Restart the peer, and report the bug
    tracing::error!(
        peer = %peer.node, incarnation = %peer.incarnation, reason,
        "peer fenced for a protocol violation, and asked to exit. \
         Restart it if it did not restart itself; if it repeats, check that it runs the same \
         release, that nothing else runs under its name, and that it was not restored from a \
         snapshot of its memory"
    );
}

fn log_bootstrapped(status: &crate::engine::BootstrapStatus) {
    tracing::info!(
        tickets = status.entries,
        millis = status.elapsed / 1_000,
        "bootstrapped from peers"
    );
}

fn log_start_without_nodes() {
    // Log reference: cluster/unreached | Only empty nodes have met, and the wait for the others has ended | Reconnect the nodes
    // that `castor status` names, and do not restart them: their sessions return with the connection
    tracing::warn!("starting without the sessions of the nodes that were not reached");
}

fn log_start_blocked(blocked: StartBlocked) {
    if blocked == StartBlocked::Memory {
        // Log reference: cluster/too-small | The node has less memory than its peers | Raise its memory limit, and restart it
        return tracing::error!("the sessions do not fit into this node's memory limit");
    }
    if blocked == StartBlocked::UnreachedNodes {
        return tracing::info!(
            "waiting up to a minute for unreached nodes, which may have the sessions; `castor status` names them"
        );
    }
    tracing::error!(
        reason = blocked.as_str(),
        "this node will not start a cluster alone; see `castor status`. If the other nodes are gone for good, run \
         `castor start-alone`"
    );
}

fn log_restore(status: &RestoreStatus) {
    match status {
        RestoreStatus::WaitingForJournals(_) | RestoreStatus::WaitingForClock(_) => {
            // Log reference: cluster/journal-wait | All nodes were down, and one has not returned, or the clocks are wrong | Start that node, or
            // set the clocks. `castor start-alone` ends the wait
            tracing::warn!(reason = %status, "the sessions cannot be restored yet");
        }
        RestoreStatus::Skipped(reason) if *reason != SkipReason::PeerIsServing => {
            // Log reference: cluster/journal-skipped | The field `reason` says why | None yet. The journal is set aside, and `castor status`
            // says if its sessions are missing
            tracing::warn!(%reason, "the node starts without the sessions in its journal");
        }
        _ => tracing::info!("{status}"),
    }
}

pub(super) fn log_late_restore(before: &LateRestoreStatus, status: &LateRestoreStatus) {
    if status.restored > before.restored {
        let tickets = status.restored - before.restored;
        tracing::info!(tickets, "restored sessions that were set aside");
    }

    let known = before.pending.as_ref().map(|pending| &pending.obstacle);
    if let Some(pending) = &status.pending
        && pending.obstacle != RestoreObstacle::InProgress
        && known != Some(&pending.obstacle)
    {
        // Log reference: cluster/journal-pending | After an outage, a journal is missing or the clocks are wrong | Run `castor status`, and follow
        // the runbook "After an outage"
        tracing::warn!(
            tickets = pending.tickets, reason = %pending.obstacle,
            "sessions are set aside, and cannot be restored yet"
        );
    }

    if let Some(reason) = status.loss.filter(|_| before.loss.is_none()) {
        // Log reference: cluster/journal-lost | The field `reason` says why | None. Their users log in again
        tracing::error!(%reason, "sessions from before an outage are lost");
    }
}

pub(super) fn log_event(event: &EngineEvent) {
    match event {
        // Log reference: cluster/pause | The machine was suspended, swapped out or starved of CPU | Give it dedicated memory and CPUs, and
        // avoid snapshots that pause it
        EngineEvent::Paused { silence } => tracing::warn!(
            millis = silence / 1_000,
            "process was paused; resyncing with peers"
        ),
        EngineEvent::Phase(phase) => tracing::info!(?phase, "phase"),
        EngineEvent::BootstrapProgress(status) => tracing::info!(
            shards = status.shards,
            of = 256,
            tickets = status.entries,
            seconds = status.elapsed / 1_000_000,
            seconds_left = status.remaining.map(|left| left.div_ceil(1_000_000)),
            "bootstrapping from peers"
        ),
        EngineEvent::Bootstrapped(status) => log_bootstrapped(status),
        EngineEvent::StartBlocked(blocked) => log_start_blocked(*blocked),
        EngineEvent::Restore(status) => log_restore(status),
        EngineEvent::StartsWithoutNodes => log_start_without_nodes(),
        EngineEvent::Drained => tracing::info!("drained"),
        EngineEvent::Upgrade(state) => log_upgrade(*state),
        EngineEvent::Fenced => log_fenced(),
        EngineEvent::Removed { member, is_local } => log_removed(member, *is_local),
        EngineEvent::DecidedConflict(key) => log_decision_conflict(key),
        EngineEvent::DeliverLogout { entry } => {
            tracing::info!(key = ?entry.key, "sending the logout requests of a session")
        }
        EngineEvent::PartiallyReplicated { ticket, missing } => {
            // Log reference: cluster/unacknowledged | A peer is dead, hung or cut off | A few lines are normal when a node stops. Otherwise
            // check the node with a `LAG` in `castor status`
            tracing::warn!(
                ticket = ticket.as_ref().map(tracing::field::debug),
                missing,
                "answered before every peer had acknowledged"
            );
        }
        EngineEvent::ClockStep { by_ms, adopted } => log_clock_step(*by_ms, *adopted),
        EngineEvent::FencedPeer { peer, violation } => log_fenced_peer(peer, violation.reason()),
        // Log reference: cluster/divergence
        EngineEvent::Diverged {
            peer,
            entries,
            first,
        } => tracing::error!(
            %peer.node, entries, ?first,
            "tickets diverged from a peer's without message loss, and were merged. If it repeats, restart the node that other nodes name too, and report it"
        ),
        // Log reference: cluster/divergence
        EngineEvent::DigestsRebuilt { shard } => tracing::error!(
            shard,
            "cached digests did not match the tickets, and were rebuilt. If it repeats, \
             restart this node, and report it"
        ),
        EngineEvent::Repaired {
            peer,
            received,
            sent,
        } => {
            tracing::info!(%peer.node, received, sent, "repaired");
        }
        EngineEvent::ClockOverruled
        | EngineEvent::Refused { .. }
        | EngineEvent::Acknowledged { .. }
        | EngineEvent::LateRestore(_)
        | EngineEvent::Notice(_)
        | EngineEvent::Reachability(_) => {}
    }
}

fn log_clock_step(by_ms: i64, adopted: bool) {
    if adopted {
        // Log reference: clock/time-step | An operator or NTP has set the clocks of most hosts, or this node started on a host with a wrong
        // clock | None, or check `timedatectl` and time synchronization
        tracing::warn!(
            by_ms,
            "cluster time stepped to follow the majority of hosts; ticket lifetimes are unaffected"
        );
    } else {
        // Log reference: clock/host-clock | This host's clock differs from the majority | Check `timedatectl`, and start
        // `systemd-timesyncd` or chrony
        tracing::warn!(
            by_ms,
            "this host's clock differs from the majority; using the majority's time. Check time synchronization (timedatectl)"
        );
    }
}
