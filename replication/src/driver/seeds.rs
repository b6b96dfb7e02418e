//! Resolves the configured seeds periodically, dials them, and reports those that have not
//! responded.
//!
//! This node's own addresses do not count as responses, so a name that resolves to all nodes does
//! not make the first one assume that it is alone. Names are resolved every second until a peer is
//! linked, and then every ten seconds. A slow lookup blocks nothing else. This node's advertised
//! name is refreshed in the same way.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::peers::LinkRegistry;
use super::shared::NetworkState;
use super::socket::canonical;
use super::transport::NetEvent;
use super::unreachable::{SeedProblem, UnreachableSeed};
use super::{advertise, clock};
use crate::engine::SeedStatus;

const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The resolver of glibc waits 5 s for each of up to three name servers, and tries each twice.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(35);
/// A seed that has not answered after this time is logged.
const LOG_AFTER: Duration = Duration::from_secs(3);
/// A name that resolves only to this node may be a stale DNS cache entry for up to this long.
const MAX_DNS_CACHE_AGE: Duration = Duration::from_secs(60);

/// Resolves the seeds, dials them, and reports which have never answered.
pub(super) async fn seed_loop(shared: Arc<NetworkState>) {
    let (mut responses, mut links) = {
        let registry = shared.registry();
        (registry.watch_responses(), registry.watch_links())
    };
    dial_all(&shared, &shared.config.last_addresses);
    let seeds = shared.config.seeds.iter();
    let mut names: Vec<ResolvedName> = seeds.map(|text| ResolvedName::new(text)).collect();
    // The last name is this node's own.
    let own_index = names.len();
    names.extend(
        shared
            .config
            .advertise_name
            .as_deref()
            .map(ResolvedName::new),
    );
    let mut reported = None;
    let mut logged = Vec::new();
    let mut lookups = JoinSet::new();
    let started_at = clock::instant();
    let mut last_lookup = started_at;
    start_lookups(&shared, &mut names, &mut lookups);
    loop {
        let (seeds, unreachable) = seed_status(
            &shared,
            &names[..own_index],
            started_at.elapsed() >= MAX_DNS_CACHE_AGE,
        );
        if started_at.elapsed() >= LOG_AFTER {
            log_changes(&mut logged, &unreachable);
        }
        shared.config.board.set_unreachable_seeds(unreachable);
        if reported.replace(seeds) != Some(seeds) {
            shared.emit(NetEvent::Seeds(seeds)).await;
        }
        let next = next_lookup(last_lookup, *links.borrow_and_update() > 0);
        tokio::select! {
            () = shared.stopping() => return,
            _ = responses.changed() => {}
            _ = links.changed() => {}
            Some(Ok((index, result))) = lookups.join_next() => {
                names[index].set_result(result);
                if index == own_index {
                    advertise::update_from_dns(&shared, &names[own_index].addresses);
                } else {
                    dial_all(&shared, &names[index].addresses);
                }
            }
            () = sleep_until(next) => {
                last_lookup = clock::instant();
                start_lookups(&shared, &mut names, &mut lookups);
            }
        }
    }
}

fn log_changes(logged: &mut Vec<UnreachableSeed>, current: &[UnreachableSeed]) {
    for new in current.iter().filter(|new| !logged.contains(new)) {
        tracing::warn!(seed = new.seed, problem = %new.problem, "seed is unreachable");
    }
    let has_recovered = |old: &&UnreachableSeed| current.iter().all(|new| new.seed != old.seed);
    for old in logged.iter().filter(has_recovered) {
        tracing::info!(seed = old.seed, "seed has answered");
    }
    *logged = current.to_vec();
}

fn next_lookup(last: Instant, linked: bool) -> Instant {
    last + if linked {
        REFRESH_INTERVAL
    } else {
        SEARCH_INTERVAL
    }
}

#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error("it takes too long")]
    Timeout,
    #[error(transparent)]
    Resolver(std::io::Error),
}

type LookupResult = Result<Vec<SocketAddr>, LookupError>;

fn start_lookups(
    shared: &NetworkState,
    names: &mut [ResolvedName],
    lookups: &mut JoinSet<(usize, LookupResult)>,
) {
    for (index, name) in names.iter_mut().enumerate() {
        if std::mem::replace(&mut name.is_pending, true) {
            continue;
        }
        let text = name.text.clone();
        let result = async move {
            let result = timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(text)).await;
            let result = result.map_err(|_| LookupError::Timeout);
            let result = result.and_then(|result| result.map_err(LookupError::Resolver));
            (
                index,
                result.map(|addresses| addresses.map(canonical).collect()),
            )
        };
        lookups.spawn(shared.fuse.guard(result));
    }
}

fn dial_all(shared: &NetworkState, addresses: &[SocketAddr]) {
    for address in addresses {
        shared.dial(*address);
    }
}

/// One configured `host:port`.
struct ResolvedName {
    text: String,
    addresses: Vec<SocketAddr>,
    /// Why the last lookup failed, so that it is logged once.
    last_error: Option<String>,
    is_pending: bool,
}

impl ResolvedName {
    fn new(text: &str) -> Self {
        Self {
            text: text.to_owned(),
            addresses: Vec::new(),
            last_error: None,
            is_pending: false,
        }
    }

    /// Returns whether the first DNS lookup is still pending. An IP address needs none.
    fn is_resolving(&self) -> bool {
        let is_name = self.text.parse::<SocketAddr>().is_err();
        is_name && self.addresses.is_empty() && self.last_error.is_none()
    }

    /// Records the result of a lookup. A failure keeps the previous addresses.
    fn set_result(&mut self, result: LookupResult) {
        self.is_pending = false;
        match result.map_err(|error| error.to_string()) {
            Ok(addresses) => {
                self.addresses = addresses;
                self.last_error = None;
            }
            Err(why) if self.last_error.as_ref() != Some(&why) => {
                // Log reference: cluster/name-lookup | A name in `cluster.seeds` or `cluster.advertise` does not resolve | Correct the name
                // or DNS
                tracing::warn!(name = self.text, why, "name not found; retrying");
                self.last_error = Some(why);
            }
            Err(_) => {}
        }
    }
}

/// Returns the seed status for the engine, and the seeds that have not responded. With
/// `may_be_alone`, a name that resolves only to this node needs no response.
fn seed_status(
    shared: &NetworkState,
    seeds: &[ResolvedName],
    may_be_alone: bool,
) -> (SeedStatus, Vec<UnreachableSeed>) {
    let registry = shared.registry();
    let is_own = |address: &SocketAddr| *address == shared.advertise() || registry.is_own(address);
    // Unlike a name, an address never stands for several nodes.
    let is_this_node =
        |seed: &&ResolvedName| seed.text.parse().is_ok_and(|addr| is_own(&canonical(addr)));
    let seeds: Vec<&ResolvedName> = seeds.iter().filter(|seed| !is_this_node(seed)).collect();
    let others = |seed: &ResolvedName| {
        let addresses = seed.addresses.iter().copied();
        addresses.filter(|addr| !is_own(addr)).collect::<Vec<_>>()
    };
    let all: BTreeSet<SocketAddr> = seeds.iter().flat_map(|seed| others(seed)).collect();
    let may_be_alone = may_be_alone || all.iter().any(|addr| registry.has_responded(addr));
    let unreachable = seeds.iter().filter_map(|seed| {
        let problem = match others(seed) {
            _ if seed.addresses.is_empty() => SeedProblem::Unresolved,
            others if others.is_empty() && may_be_alone => return None,
            others => find_problem(&registry, &others)?,
        };
        Some(UnreachableSeed {
            seed: seed.text.clone(),
            resolves_to_self: problem != SeedProblem::Unresolved && others(seed).is_empty(),
            problem,
        })
    });
    let unreachable: Vec<UnreachableSeed> = unreachable.collect();
    let ipv4_count = all.iter().filter(|addr| addr.is_ipv4()).count();
    let unresolved = seeds.iter().filter(|seed| seed.addresses.is_empty());
    let nodes = ipv4_count.max(all.len() - ipv4_count) + unresolved.count();
    // Another cluster may have taken over a remembered address. Its refusal matters only if the
    // seeds do not resolve to other nodes.
    let are_seeds_known = !all.is_empty() && seeds.iter().all(|seed| !seed.addresses.is_empty());
    let is_outdated = |addr: &SocketAddr| {
        are_seeds_known && shared.config.last_addresses.contains(addr) && !all.contains(addr)
    };
    let seeds = SeedStatus {
        nodes: nodes.max(unreachable.len()),
        silent: unreachable.len(),
        refused: registry
            .refusing_addresses()
            .filter(|addr| !is_outdated(addr))
            .count(),
        resolving: seeds.iter().any(|seed| seed.is_resolving()),
    };
    (seeds, unreachable)
}

/// Returns why a seed with these peer addresses has not responded, or `None` if it has.
fn find_problem(registry: &LinkRegistry, addresses: &[SocketAddr]) -> Option<SeedProblem> {
    // One address family is enough: the other may lead to the same nodes over a network that does not exist.
    let all_responded = |ipv4| {
        let family = addresses.iter().filter(|addr| addr.is_ipv4() == ipv4);
        let mut family = family.peekable();
        family.peek().is_some() && family.all(|addr| registry.has_responded(addr))
    };
    if all_responded(true) || all_responded(false) {
        return None;
    }
    let refusal = addresses.iter().find_map(|addr| registry.refusal(addr));
    Some(refusal.map_or(SeedProblem::Silent, |reason| {
        SeedProblem::Refused(reason.to_owned())
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_has_responded_once_one_address_family_has() {
        let [first, second, ipv6] = ["10.0.0.1:1", "10.0.0.2:1", "[fd00::1]:1"];
        let [first, second, ipv6]: [SocketAddr; 3] =
            [first, second, ipv6].map(|addr| addr.parse().unwrap());
        let mut registry = LinkRegistry::default();
        for address in [first, second, ipv6] {
            registry.track_address(address, clock::instant());
        }
        registry.mark_responded(first);
        assert_eq!(find_problem(&registry, &[]), Some(SeedProblem::Silent));
        assert_eq!(find_problem(&registry, &[first, ipv6]), None);
        let both = [first, second];
        assert_eq!(find_problem(&registry, &both), Some(SeedProblem::Silent));
        registry.mark_refused(second, "another CA".to_owned());
        let refused = SeedProblem::Refused("another CA".to_owned());
        assert_eq!(find_problem(&registry, &both), Some(refused));
        assert_eq!(registry.refusing_addresses().count(), 1);
        registry.mark_responded(second);
        assert_eq!(find_problem(&registry, &both), None);
        assert_eq!(registry.refusing_addresses().count(), 0);
        registry.mark_silent(first);
        assert_eq!(find_problem(&registry, &both), Some(SeedProblem::Silent));
    }
}
