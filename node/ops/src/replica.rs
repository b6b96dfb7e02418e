//! The words with which health and status describe this node's replica.
//!
//! The facts come from replication. No personal data.

use std::collections::BTreeMap;

use castor_api::status::{Bootstrap, Member, Point, Seed, Status};
use castor_proto::ids::WallMs;
use castor_proto::ticket::TicketKind;
use castor_proto::version::WireVersion;
use castor_replication::driver::reach::Reach;
use castor_replication::driver::{Handle, Readiness, state_of};
use castor_replication::engine::{self, PeerStatus, Quorum};

use super::metrics::{VERSION, build, revision};

/// The word for a readiness, in answers and lists.
pub fn word(readiness: Readiness) -> &'static str {
    match readiness {
        Readiness::Bootstrapping => "bootstrapping",
        Readiness::Ready => "ready",
        Readiness::Draining => "draining",
        Readiness::Unready => "unready",
    }
}

/// The status of this node and its peers.
pub async fn status(handle: &Handle, readiness: Readiness) -> Status {
    match handle.status().await {
        Ok(status) => describe(handle, readiness, &status),
        // The node is overloaded or about to exit: say so instead of waiting.
        Err(error) => Status {
            node: handle.node().to_string(),
            state: word(readiness).to_owned(),
            problem: Some(error.to_string()),
            ..Status::default()
        },
    }
}

fn describe(handle: &Handle, readiness: Readiness, status: &engine::Status) -> Status {
    let gauges = handle.store().gauges();
    let tickets = TicketKind::ALL.into_iter();
    let tickets = tickets.map(|kind| (kind.label().to_owned(), gauges.tickets(kind).into()));
    let members: Vec<Member> = status
        .peers
        .iter()
        .map(|peer| member(handle, peer))
        .collect();
    let mut others = members.iter();
    let are_ready = others.all(|one| one.state == "ready" && one.link == Some(true));
    let (filling, reachability) = (&status.bootstrap, &status.reachability);
    let (seeds, tokens) = (seeds(handle), find_differing_tokens(handle));
    Status {
        node: handle.node().to_string(),
        zone: Some(status.zone.as_ref().map(ToString::to_string)),
        incarnation: Some(status.me.incarnation.to_string()),
        version: Some(VERSION.to_owned()),
        revision: Some(revision().to_owned()),
        build: Some(build().to_owned()),
        wire: Some(status.wire.number()),
        state: word(readiness).to_owned(),
        healthy: readiness == Readiness::Ready
            && are_ready
            && seeds.is_empty()
            && tokens.is_empty(),
        tokens,
        connectivity: Some(reachability.connectivity.as_str().to_owned()),
        primary: Some(readiness == Readiness::Ready && reachability.primary),
        seeds: Some(seeds),
        reaches: Some(reaches(handle, status)),
        mfa_quorum: (reachability.quorum != Quorum::NoVoters)
            .then_some(reachability.quorum == Quorum::Present),
        voters: Some(crate::voters::describe(&reachability.voters)),
        store_limit_bytes: Some(status.bytes_max),
        fenced: Some(status.fenced),
        upgrade: Some(status.upgrade.as_str().to_owned()),
        votes_on_codes_in_seconds: Some(status.votes_in_ms.map(|ms| ms.div_ceil(1000))),
        advice: Some(handle.advice().map(Into::into)),
        clock_ok: Some(status.clock_ok),
        clock_offset_seconds: Some(status.clock_offset_ms as f64 / 1000.0),
        tickets: Some(tickets.collect()),
        store_bytes: Some(gauges.bytes()),
        head: Some(point(handle, status.head, status.head_at)),
        bootstrap: Some(Bootstrap {
            done: filling.done,
            shards: filling.shards,
            entries: filling.entries,
            shards_total: 256,
            seconds: seconds(filling.elapsed),
            seconds_left: filling.left.map(seconds),
            blocked: filling.blocked.map(|why| why.as_str().to_owned()),
        }),
        members,
        ..Status::default()
    }
}

fn seeds(handle: &Handle) -> Vec<Seed> {
    let seeds = handle.board().unreachable_seeds().into_iter();
    let seeds = seeds.map(|it| Seed {
        seed: it.seed,
        problem: it.problem.reason().to_owned(),
        detail: it.problem.to_string(),
    });
    seeds.collect()
}

/// The peers' links come by gossip. This node's own are more recent than its note.
fn reaches(handle: &Handle, status: &engine::Status) -> BTreeMap<String, Vec<String>> {
    let others = handle.notes().into_iter().filter_map(|(node, notes)| {
        let links = Reach::find(&notes)?.links.into_keys();
        Some((node.to_string(), links.collect()))
    });
    let own = status.peers.iter().filter(|peer| peer.reached);
    let own = own.map(|peer| peer.node.to_string()).collect();
    others.chain([(handle.node().to_string(), own)]).collect()
}

fn member(handle: &Handle, peer: &PeerStatus) -> Member {
    let incarnation = peer.member.as_ref().map(|member| member.incarnation);
    Member {
        node: peer.node.to_string(),
        incarnation: Some(incarnation.map(|incarnation| incarnation.to_string())),
        zone: Some(peer.zone.as_ref().map(ToString::to_string)),
        state: state_of(peer.phase, peer.there).to_owned(),
        is_self: None,
        build: None,
        // When a process was killed, its link still exists for some seconds.
        link: Some(peer.link && peer.there),
        wire: Some(peer.wire.map(WireVersion::number)),
        lag_seconds: Some(seconds(peer.lag)),
        backlog_deltas: Some(peer.backlog),
        acknowledged: Some(point(handle, peer.acked, peer.acked_at)),
        applied: Some(point(handle, peer.applied, peer.applied_at)),
        head_known: Some(peer.head),
        clock_offset_seconds: Some(peer.clock_offset_ms.map(|ms| ms as f64 / 1000.0)),
        round_trip_seconds: Some(peer.rtt.map(seconds)),
    }
}

fn point(handle: &Handle, sequence: u64, at: WallMs) -> Point {
    Point {
        sequence,
        at_ms: (at > 0).then(|| handle.date(at)),
    }
}

fn seconds(micros: u64) -> f64 {
    micros as f64 / 1_000_000.0
}

fn find_differing_tokens(handle: &Handle) -> BTreeMap<String, Vec<String>> {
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
