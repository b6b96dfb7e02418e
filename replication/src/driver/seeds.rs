//! Finds the other nodes: resolves the configured seeds again and again, calls them, and reports those that have not
//! answered.
//!
//! This node's own addresses do not count as answers, so a name that stands for all nodes does not make the first one
//! believe that it is alone. Names are resolved every second until a peer is linked, and then every ten seconds. A slow
//! look-up delays nothing else. The name at which peers reach this node is followed in the same way.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::peers::Registry;
use super::shared::Shared;
use super::socket::canonical;
use super::transport::NetEvent;
use super::unreachable::{SeedProblem, UnreachableSeed};
use super::{advertise, clock};
use crate::engine::Seeds;

const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
const FOLLOW_INTERVAL: Duration = Duration::from_secs(10);
/// The resolver of glibc waits 5 s for each of up to three name servers, and tries each twice.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(35);
/// A seed that has not answered after this time is logged.
const LOG_AFTER: Duration = Duration::from_secs(3);
/// A name that stands for this node alone may be a stale answer of a DNS cache, but not for longer than this.
const DNS_CACHE: Duration = Duration::from_secs(60);

/// Resolves the seeds, calls them, and reports which have never answered.
pub(super) async fn seed_loop(shared: Arc<Shared>) {
    let (mut answers, mut links) = {
        let registry = shared.registry();
        (registry.answers(), registry.changes())
    };
    call_all(&shared, &shared.config.last_addresses);
    let seeds = shared.config.seeds.iter();
    let mut names: Vec<Name> = seeds.map(|text| Name::new(text)).collect();
    // The last name is this node's own.
    let own = names.len();
    names.extend(shared.config.advertise_name.as_deref().map(Name::new));
    let mut reported = None;
    let mut logged = Vec::new();
    let mut looking = JoinSet::new();
    let began = clock::instant();
    let mut looked_at = began;
    look_up(&shared, &mut names, &mut looking);
    loop {
        let (seeds, unreachable) = survey(&shared, &names[..own], began.elapsed() >= DNS_CACHE);
        if began.elapsed() >= LOG_AFTER {
            log_news(&mut logged, &unreachable);
        }
        shared.config.board.set_unreachable_seeds(unreachable);
        if reported.replace(seeds) != Some(seeds) {
            shared.emit(NetEvent::Seeds(seeds)).await;
        }
        let next = next_look(looked_at, *links.borrow_and_update() > 0);
        tokio::select! {
            () = shared.stopping() => return,
            _ = answers.changed() => {}
            _ = links.changed() => {}
            Some(Ok((index, found))) = looking.join_next() => {
                names[index].set_found(found);
                if index == own {
                    advertise::follow(&shared, &names[own].addresses);
                } else {
                    call_all(&shared, &names[index].addresses);
                }
            }
            () = sleep_until(next) => {
                looked_at = clock::instant();
                look_up(&shared, &mut names, &mut looking);
            }
        }
    }
}

fn log_news(logged: &mut Vec<UnreachableSeed>, now: &[UnreachableSeed]) {
    for new in now.iter().filter(|new| !logged.contains(new)) {
        tracing::warn!(seed = new.seed, problem = %new.problem, "seed is unreachable");
    }
    let has_answered = |old: &&UnreachableSeed| now.iter().all(|new| new.seed != old.seed);
    for old in logged.iter().filter(has_answered) {
        tracing::info!(seed = old.seed, "seed has answered");
    }
    *logged = now.to_vec();
}

fn next_look(last: Instant, linked: bool) -> Instant {
    last + if linked {
        FOLLOW_INTERVAL
    } else {
        SEARCH_INTERVAL
    }
}

type Found = Result<Vec<SocketAddr>, String>;

fn look_up(shared: &Shared, names: &mut [Name], looking: &mut JoinSet<(usize, Found)>) {
    for (index, name) in names.iter_mut().enumerate() {
        if std::mem::replace(&mut name.is_pending, true) {
            continue;
        }
        let text = name.text.clone();
        let found = async move {
            let found = timeout(LOOK_UP_TIMEOUT, tokio::net::lookup_host(text)).await;
            let found = found.map_err(|_| "it takes too long".to_owned());
            let found = found.and_then(|found| found.map_err(|error| error.to_string()));
            (
                index,
                found.map(|addresses| addresses.map(canonical).collect()),
            )
        };
        looking.spawn(shared.fuse.guard(found));
    }
}

fn call_all(shared: &Shared, addresses: &[SocketAddr]) {
    for address in addresses {
        shared.call(*address);
    }
}

/// One configured `host:port`.
struct Name {
    text: String,
    addresses: Vec<SocketAddr>,
    /// Why the last look-up failed, so that it is logged once.
    complaint: Option<String>,
    is_pending: bool,
}

impl Name {
    fn new(text: &str) -> Self {
        Self {
            text: text.to_owned(),
            addresses: Vec::new(),
            complaint: None,
            is_pending: false,
        }
    }

    /// Whether DNS has not answered about it yet. An IP address needs no look-up.
    fn is_resolving(&self) -> bool {
        let is_name = self.text.parse::<SocketAddr>().is_err();
        is_name && self.addresses.is_empty() && self.complaint.is_none()
    }

    /// A failed look-up keeps the addresses of the last one.
    fn set_found(&mut self, found: Found) {
        self.is_pending = false;
        match found {
            Ok(addresses) => {
                self.addresses = addresses;
                self.complaint = None;
            }
            Err(why) if self.complaint.as_ref() != Some(&why) => {
                // Log reference: cluster/name-lookup | A name in `cluster.seeds` or `cluster.advertise` does not resolve | Correct the name
                // or DNS
                tracing::warn!(
                    name = self.text,
                    why,
                    "name not found; it is looked up again"
                );
                self.complaint = Some(why);
            }
            Err(_) => {}
        }
    }
}

/// What the engine must know about the seeds, and those that have not answered. With `may_be_alone`, a name that stands
/// for this node alone needs no answer.
fn survey(shared: &Shared, seeds: &[Name], may_be_alone: bool) -> (Seeds, Vec<UnreachableSeed>) {
    let registry = shared.registry();
    let own = |address: &SocketAddr| *address == shared.advertise() || registry.is_own(address);
    // Unlike a name, an address never stands for several nodes.
    let is_this_node = |seed: &&Name| seed.text.parse().is_ok_and(|at| own(&canonical(at)));
    let seeds: Vec<&Name> = seeds.iter().filter(|seed| !is_this_node(seed)).collect();
    let others = |seed: &Name| {
        let addresses = seed.addresses.iter().copied();
        addresses.filter(|at| !own(at)).collect::<Vec<_>>()
    };
    let all: BTreeSet<SocketAddr> = seeds.iter().flat_map(|seed| others(seed)).collect();
    let may_be_alone = may_be_alone || all.iter().any(|at| registry.has_answered(at));
    let unreachable = seeds.iter().filter_map(|seed| {
        let problem = match others(seed) {
            _ if seed.addresses.is_empty() => SeedProblem::Unresolved,
            others if others.is_empty() && may_be_alone => return None,
            others => problem_of(&registry, &others)?,
        };
        let seed = seed.text.clone();
        Some(UnreachableSeed { seed, problem })
    });
    let unreachable: Vec<UnreachableSeed> = unreachable.collect();
    let four = all.iter().filter(|at| at.is_ipv4()).count();
    let unresolved = seeds.iter().filter(|seed| seed.addresses.is_empty());
    let nodes = four.max(all.len() - four) + unresolved.count();
    // Another cluster may have taken over a remembered address. That matters only if the seeds tell nothing.
    let are_seeds_known = !all.is_empty() && seeds.iter().all(|seed| !seed.addresses.is_empty());
    let is_outdated = |at: &SocketAddr| {
        are_seeds_known && shared.config.last_addresses.contains(at) && !all.contains(at)
    };
    let seeds = Seeds {
        nodes: nodes.max(unreachable.len()),
        silent: unreachable.len(),
        refused: registry.refusing().filter(|at| !is_outdated(at)).count(),
        resolving: seeds.iter().any(|seed| seed.is_resolving()),
    };
    (seeds, unreachable)
}

/// Why a seed with these addresses of other nodes has not answered; `None` if it has.
fn problem_of(registry: &Registry, addresses: &[SocketAddr]) -> Option<SeedProblem> {
    // One address family is enough: the other may lead to the same nodes over a network that does not exist.
    let have_answered = |is_four| {
        let of_family = addresses.iter().filter(|at| at.is_ipv4() == is_four);
        let mut of_family = of_family.peekable();
        of_family.peek().is_some() && of_family.all(|at| registry.has_answered(at))
    };
    if have_answered(true) || have_answered(false) {
        return None;
    }
    let refusal = addresses.iter().find_map(|at| registry.refusal(at));
    Some(refusal.map_or(SeedProblem::Silent, |why| {
        SeedProblem::Refused(why.to_owned())
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_has_answered_when_all_its_addresses_of_one_family_have() {
        let [one, two, six] = ["10.0.0.1:1", "10.0.0.2:1", "[fd00::1]:1"];
        let [one, two, six]: [SocketAddr; 3] = [one, two, six].map(|at| at.parse().unwrap());
        let mut registry = Registry::default();
        for address in [one, two, six] {
            registry.mention(address, clock::instant());
        }
        registry.answered(one);
        assert_eq!(problem_of(&registry, &[]), Some(SeedProblem::Silent));
        assert_eq!(problem_of(&registry, &[one, six]), None);
        let both = [one, two];
        assert_eq!(problem_of(&registry, &both), Some(SeedProblem::Silent));
        registry.refused(two, "another CA".to_owned());
        let refused = SeedProblem::Refused("another CA".to_owned());
        assert_eq!(problem_of(&registry, &both), Some(refused));
        assert_eq!(registry.refusing().count(), 1);
        registry.answered(two);
        assert_eq!(problem_of(&registry, &both), None);
        assert_eq!(registry.refusing().count(), 0);
        registry.fell_silent(one);
        assert_eq!(problem_of(&registry, &both), Some(SeedProblem::Silent));
    }
}
