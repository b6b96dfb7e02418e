//! Converts the state of the replication engine to the status that the API reports. It contains no
//! personal data.

use std::collections::BTreeMap;

use castor_api::status::{
    BootstrapInfo, MemberStatus, MissingDocuments, NodeStatus, StreamPosition, UnreachableSeedInfo,
};
use castor_proto::ticket::TicketKind;
use castor_proto::time::TicketTime;
use castor_proto::version::WireVersion;
use castor_replication::driver::link_report::LinkReport;
use castor_replication::driver::{Readiness, ReplicationHandle, member_state_label};
use castor_replication::engine::{self, MfaQuorum, PeerStatus};

use super::metrics::{VERSION, build_kind, revision};

/// Returns the name of a readiness state in responses and lists.
pub fn readiness_label(readiness: Readiness) -> &'static str {
    match readiness {
        Readiness::Bootstrapping => "bootstrapping",
        Readiness::Ready => "ready",
        Readiness::Draining => "draining",
        Readiness::Unready => "unready",
    }
}

/// Returns the status of this node and its peers.
pub async fn status(handle: &ReplicationHandle, readiness: Readiness) -> NodeStatus {
    match handle.status().await {
        Ok(status) => build_status(handle, readiness, &status),
        // The node is overloaded or about to exit. Report that instead of waiting.
        Err(error) => NodeStatus {
            node: handle.node().to_string(),
            state: readiness_label(readiness).to_owned(),
            problem: Some(error.to_string()),
            ..NodeStatus::default()
        },
    }
}

/// Adds to `status` that the node waits for its documents.
pub(crate) fn add_missing_documents(status: &mut NodeStatus, missing: MissingDocuments) {
    status.missing_documents = Some(missing);
    if let Some(bootstrap) = &mut status.bootstrap {
        bootstrap.blocked = Some("documents".to_owned());
    }

    // The engine knows only that a peer has the sessions. A peer with the documents would have
    // supplied them, so the linked ones are waiting too.
    for member in &mut status.members {
        if member.link == Some(true) && member.state == readiness_label(Readiness::Ready) {
            readiness_label(Readiness::Bootstrapping).clone_into(&mut member.state);
        }
    }
}

fn build_status(
    handle: &ReplicationHandle,
    readiness: Readiness,
    status: &engine::EngineStatus,
) -> NodeStatus {
    let gauges = handle.store().gauges();
    let tickets = TicketKind::ALL.into_iter();
    let tickets = tickets.map(|kind| (kind.label().to_owned(), gauges.tickets(kind).into()));
    let members: Vec<MemberStatus> = status
        .peers
        .iter()
        .map(|peer| member_status(handle, peer))
        .collect();
    let mut peers = members.iter();
    let all_peers_ready = peers.all(|peer| peer.state == "ready" && peer.link == Some(true));
    let (bootstrap, reachability) = (&status.bootstrap, &status.reachability);
    let (seeds, tokens) = (unreachable_seeds(handle), find_differing_tokens(handle));
    NodeStatus {
        node: handle.node().to_string(),
        zone: Some(status.zone.as_ref().map(ToString::to_string)),
        incarnation: Some(status.me.incarnation.to_string()),
        version: Some(VERSION.to_owned()),
        revision: Some(revision().to_owned()),
        build: Some(build_kind().to_owned()),
        wire: Some(status.wire.number()),
        state: readiness_label(readiness).to_owned(),
        healthy: readiness == Readiness::Ready
            && all_peers_ready
            && seeds.is_empty()
            && tokens.is_empty(),
        tokens,
        connectivity: Some(reachability.connectivity.as_str().to_owned()),
        primary: Some(readiness == Readiness::Ready && reachability.primary),
        seeds: Some(seeds),
        reaches: Some(links_by_node(handle, status)),
        mfa_quorum: (reachability.quorum != MfaQuorum::NoVoters)
            .then_some(reachability.quorum == MfaQuorum::Present),
        voters: Some(crate::voters::describe(&reachability.voters)),
        store_limit_bytes: Some(status.max_bytes),
        fenced: Some(status.fenced),
        upgrade: Some(status.upgrade.as_str().to_owned()),
        votes_on_codes_in_seconds: Some(status.voting_delay_ms.map(|ms| ms.div_ceil(1000))),
        advice: Some(handle.receive_buffer_advice().map(Into::into)),
        clock_ok: Some(status.clock_ok),
        clock_offset_seconds: Some(status.clock_offset_ms as f64 / 1000.0),
        tickets: Some(tickets.collect()),
        store_bytes: Some(gauges.bytes()),
        head: Some(stream_position(handle, status.head, status.head_at)),
        bootstrap: Some(BootstrapInfo {
            done: bootstrap.done,
            shards: bootstrap.shards,
            entries: bootstrap.entries,
            shards_total: 256,
            seconds: micros_to_seconds(bootstrap.elapsed),
            seconds_left: bootstrap.remaining.map(micros_to_seconds),
            blocked: bootstrap.blocked.map(|reason| reason.as_str().to_owned()),
        }),
        journal: Some(crate::session_journal::describe(
            handle.node(),
            status.journal.as_ref(),
        )),
        members,
        ..NodeStatus::default()
    }
}

fn unreachable_seeds(handle: &ReplicationHandle) -> Vec<UnreachableSeedInfo> {
    let seeds = handle.board().unreachable_seeds().into_iter();
    let seeds = seeds.map(|entry| UnreachableSeedInfo {
        seed: entry.seed,
        problem: entry.problem.reason().to_owned(),
        detail: entry.problem.to_string(),
    });
    seeds.collect()
}

/// Returns the peers that each node reaches. The links of other nodes come from gossip, and local
/// links from the engine, which is more current.
fn links_by_node(
    handle: &ReplicationHandle,
    status: &engine::EngineStatus,
) -> BTreeMap<String, Vec<String>> {
    let peers = handle.notes().into_iter().filter_map(|(node, notes)| {
        let links = LinkReport::from_notes(&notes)?.links.into_keys();
        Some((node.to_string(), links.collect()))
    });
    let local = status.peers.iter().filter(|peer| peer.reached);
    let local = local.map(|peer| peer.node.to_string()).collect();
    peers.chain([(handle.node().to_string(), local)]).collect()
}

fn member_status(handle: &ReplicationHandle, peer: &PeerStatus) -> MemberStatus {
    let incarnation = peer.member.as_ref().map(|member| member.incarnation);
    MemberStatus {
        node: peer.node.to_string(),
        incarnation: Some(incarnation.map(|incarnation| incarnation.to_string())),
        zone: Some(peer.zone.as_ref().map(ToString::to_string)),
        state: member_state_label(peer.phase, peer.present).to_owned(),
        is_self: None,
        routing_hint: None,
        build: None,
        // When a process was killed, its link still exists for some seconds.
        link: Some(peer.link && peer.present),
        wire: Some(peer.wire.map(WireVersion::number)),
        lag_seconds: Some(micros_to_seconds(peer.lag)),
        backlog_deltas: Some(peer.backlog),
        acknowledged: Some(stream_position(handle, peer.acked, peer.acked_at)),
        applied: Some(stream_position(handle, peer.applied, peer.applied_at)),
        head_known: Some(peer.head),
        clock_offset_seconds: Some(peer.clock_offset_ms.map(|ms| ms as f64 / 1000.0)),
        round_trip_seconds: Some(peer.rtt.map(micros_to_seconds)),
    }
}

fn stream_position(
    handle: &ReplicationHandle,
    sequence: u64,
    reached_at: TicketTime,
) -> StreamPosition {
    StreamPosition {
        sequence,
        at_ms: (reached_at > TicketTime::ZERO).then(|| handle.to_wall_time(reached_at).as_millis()),
    }
}

pub(crate) fn micros_to_seconds(micros: u64) -> f64 {
    micros as f64 / 1_000_000.0
}

fn find_differing_tokens(handle: &ReplicationHandle) -> BTreeMap<String, Vec<String>> {
    let tokens = handle.board().tokens(handle.node());
    let differing = tokens.iter().filter(|_| tokens.len() > 1);
    differing
        .map(|(token, nodes)| {
            (
                token.clone(),
                nodes.iter().map(ToString::to_string).collect(),
            )
        })
        .collect()
}
