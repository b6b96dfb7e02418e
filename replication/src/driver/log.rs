//! Logs the engine's events.

use castor_proto::ids::Member;

use crate::engine::{Event, Reachability, StartBlocked, Upgrade};

fn removed(member: &Member, here: bool) {
    tracing::info!(
        node = %member.node, incarnation = %member.incarnation, here,
        "forgotten: an operator has removed this node"
    );
}

fn upgrade(told: Upgrade) {
    match told {
        Upgrade::None => {}
        Upgrade::Open => tracing::info!(
            "a node of an older release is or was in the cluster: data stays readable for it \
             until `castor upgrade finish`"
        ),
        Upgrade::Finished => {
            tracing::info!("the upgrade is finished: nodes of older releases are refused");
        }
    }
}

pub(super) fn reachability(now: &Reachability) {
    let connectivity = now.connectivity.as_str();
    match now.primary {
        true => tracing::info!(connectivity, "connectivity has changed"),
        false => tracing::warn!(
            connectivity,
            "this node is now the reverse proxy's last resort; `castor status` shows which nodes it does not reach"
        ),
    }
}

fn fenced() {
    // Log reference: cluster/snapshot | The machine was restored from a memory snapshot | Restart the node. Do not restore such snapshots
    tracing::error!("this process was seen with a memory older than it should be; it must exit");
}

fn decided_conflict(key: &impl std::fmt::Debug) {
    // Log reference: cluster/divergence | Faulty memory, or a bug | Report it. [CastorDivergence](alerts.md#castordivergence) says which
    // node to restart
    tracing::error!(?key, "two different claims of one ticket were decided");
}

fn fenced_peer(peer: &Member, reason: &str) {
    // Log reference: cluster/fenced | The peer runs another release or has a bug, and is ignored | Restart the peer, and report the bug
    tracing::error!(
        peer = %peer.node, incarnation = %peer.incarnation, reason,
        "this peer says what no sound node says, is ignored from now on, and was told to exit. \
         Restart it if it did not restart itself; if it repeats, see that it runs the same \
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

fn starts_without_nodes() {
    // Log reference: cluster/unreached | Only empty nodes have met, and the wait for the others has ended | Reconnect the nodes
    // that `castor status` names, and do not restart them: their sessions return with the connection
    tracing::warn!("starting without the sessions of the nodes that were not reached");
}

fn start_blocked(why: StartBlocked) {
    if why == StartBlocked::Memory {
        // Log reference: cluster/too-small | The node has less memory than its peers | Raise its memory limit, and restart it
        return tracing::error!("the sessions do not fit into this node's memory limit");
    }
    if why == StartBlocked::UnreachedNodes {
        return tracing::info!(
            "waiting up to a minute for unreached nodes, which may have the sessions; `castor status` names them"
        );
    }
    tracing::error!(
        reason = why.as_str(),
        "this node will not start a cluster alone; see `castor status`. If the other nodes are gone for good, run \
         `castor start-alone`"
    );
}

/// Logs one event.
pub(super) fn event(event: &Event) {
    match event {
        // Log reference: cluster/pause | The machine was suspended, swapped out or starved of CPU | Give it dedicated memory and CPUs, and
        // avoid snapshots that pause it
        Event::Paused { silence } => tracing::warn!(
            millis = silence / 1_000,
            "the process had stood still; it meets the other nodes again before it serves"
        ),
        Event::Phase(phase) => tracing::info!(?phase, "phase"),
        Event::BootstrapProgress(status) => tracing::info!(
            shards = status.shards,
            of = 256,
            tickets = status.entries,
            seconds = status.elapsed / 1_000_000,
            seconds_left = status.left.map(|left| left.div_ceil(1_000_000)),
            "bootstrapping from peers"
        ),
        Event::Bootstrapped(status) => log_bootstrapped(status),
        Event::StartBlocked(why) => start_blocked(*why),
        Event::StartsWithoutNodes => starts_without_nodes(),
        Event::Drained => tracing::info!("drained"),
        Event::Upgrade(told) => upgrade(*told),
        Event::Fenced => fenced(),
        Event::Removed { member, here } => removed(member, *here),
        Event::DecidedConflict(key) => decided_conflict(key),
        Event::DeliverLogout { entry } => {
            tracing::info!(key = ?entry.key, "sending the logout requests of a session")
        }
        Event::Partial { ticket, missing } => {
            // Log reference: cluster/unacknowledged | A peer is dead, hung or cut off | A few lines are normal when a node stops. Otherwise
            // check the node with a `LAG` in `castor status`
            tracing::warn!(
                ticket = ticket.as_ref().map(tracing::field::debug),
                missing,
                "answered before every peer had acknowledged"
            );
        }
        Event::ClockStep { by_ms, adopted } => step(*by_ms, *adopted),
        Event::FencedPeer { peer, violation } => fenced_peer(peer, violation.reason()),
        // Log reference: cluster/divergence
        Event::Diverged {
            peer,
            entries,
            first,
        } => tracing::error!(
            %peer.node, entries, ?first,
            "tickets differed from a peer's although nothing was lost between the two; they are \
             joined again. If it repeats, restart the node that other nodes name too, and report it"
        ),
        // Log reference: cluster/divergence
        Event::DigestsMended { shard } => tracing::error!(
            shard,
            "the kept digests were not those of the tickets held; they are mended. If it repeats, \
             restart this node, and report it"
        ),
        Event::Repaired {
            peer,
            received,
            sent,
        } => {
            tracing::info!(%peer.node, received, sent, "repaired");
        }
        Event::ClockOverruled
        | Event::Refused { .. }
        | Event::Acknowledged { .. }
        | Event::Notice(_)
        | Event::Reachability(_) => {}
    }
}

fn step(by_ms: i64, adopted: bool) {
    if adopted {
        // Log reference: clock/time-step | An operator or NTP has set the clocks of most hosts, or this node started on a host with a wrong
        // clock | None, or check `timedatectl` and time synchronization
        tracing::warn!(
            by_ms,
            "applications are told another time than before, because most hosts show it; no ticket ends or lives longer by it"
        );
    } else {
        // Log reference: clock/host-clock | This host's clock differs from the majority | Check `timedatectl`, and start
        // `systemd-timesyncd` or chrony
        tracing::warn!(
            by_ms,
            "the clock of this host is wrong, or those of the others are: applications are told the time that most hosts \
             show. See that it is synchronised (timedatectl)"
        );
    }
}
