//! Finds the other nodes: looks the configured seeds up again and again, calls them, and counts those that have not
//! answered.
//!
//! Promises: this node's own addresses do not count as answers, so a name that stands for all nodes does not make the
//! first one believe that it is alone; names are looked up every second until a peer is linked, and every ten seconds
//! from then on; a slow look-up delays nothing else. The name at which peers reach this node is followed in the same way.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::shared::Shared;
use super::socket::canonical;
use super::transport::NetEvent;
use super::{advertise, clock};

const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
const FOLLOW_INTERVAL: Duration = Duration::from_secs(10);
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Looks up the seeds, calls them, and reports how many have never answered.
pub(super) async fn seed_loop(shared: Arc<Shared>) {
    let (mut answers, mut links) = {
        let registry = shared.registry();
        (registry.answers(), registry.changes())
    };
    let mut names: Vec<Name> = shared
        .config
        .seeds
        .iter()
        .map(|text| Name::new(text))
        .collect();
    // The last name is this node's own.
    let own = names.len();
    names.extend(shared.config.advertise_name.as_deref().map(Name::new));
    let mut reported = None;
    let mut looking = JoinSet::new();
    let mut looked_at = clock::instant();
    look_up(&shared, &names, &mut looking);
    loop {
        let silent = silent(&shared, &names[..own]);
        if reported.replace(silent) != Some(silent) {
            shared.emit(NetEvent::SilentSeeds(silent)).await;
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
            () = sleep_until(next), if looking.is_empty() => {
                looked_at = clock::instant();
                look_up(&shared, &names, &mut looking);
            }
        }
    }
}

fn next_look(last: Instant, linked: bool) -> Instant {
    last + if linked {
        FOLLOW_INTERVAL
    } else {
        SEARCH_INTERVAL
    }
}

type Found = Result<Vec<SocketAddr>, String>;

fn look_up(shared: &Shared, names: &[Name], looking: &mut JoinSet<(usize, Found)>) {
    for (index, name) in names.iter().enumerate() {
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
}

impl Name {
    fn new(text: &str) -> Self {
        Self {
            text: text.to_owned(),
            addresses: Vec::new(),
            complaint: None,
        }
    }

    /// A failed look-up keeps the addresses of the last one.
    fn set_found(&mut self, found: Found) {
        match found {
            Ok(addresses) => {
                self.addresses = addresses;
                self.complaint = None;
            }
            Err(why) if self.complaint.as_ref() != Some(&why) => {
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

/// How many seeds have not answered yet.
fn silent(shared: &Shared, seeds: &[Name]) -> usize {
    let registry = shared.registry();
    let own = |address: &SocketAddr| *address == shared.advertise() || registry.is_own(address);
    // Unlike a name, an address never stands for several nodes.
    let is_this_node = |seed: &&Name| seed.text.parse().is_ok_and(|at| own(&canonical(at)));
    let seeds = seeds.iter().filter(|seed| !is_this_node(seed));
    let seeds = seeds.map(|seed| {
        let others = seed.addresses.iter().filter(|address| !own(address));
        let others = others.map(|address| (address.is_ipv4(), registry.has_answered(address)));
        (seed.addresses.is_empty(), others.collect::<Vec<_>>())
    });
    count_silent(&seeds.collect::<Vec<_>>())
}

/// For each seed: whether its name is unknown; and for each of its addresses that is not this node's own, whether it
/// is IPv4, and whether a node has answered there.
fn count_silent(seeds: &[(bool, Vec<(bool, bool)>)]) -> usize {
    let company = seeds
        .iter()
        .flat_map(|(_, others)| others)
        .any(|(_, answered)| *answered);
    let is_silent = |(unknown, others): &&(bool, Vec<(bool, bool)>)| {
        // One kind of address is enough: the other may lead to the same nodes over a network that does
        // not exist.
        let all = |kind| {
            let mut of_kind = others.iter().filter(|(four, _)| *four == kind).peekable();
            of_kind.peek().is_some() && of_kind.all(|(_, answered)| *answered)
        };
        // A name that stands for this node alone, among others that have answered, needs no answer.
        let nobody = others.is_empty() && !unknown && company;
        !(nobody || all(true) || all(false))
    };
    seeds.iter().filter(is_silent).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOUR: bool = true;
    const SIX: bool = false;

    #[test]
    fn a_seed_has_answered_when_others_than_this_node_have() {
        let silent = |seeds: &[(bool, &[(bool, bool)])]| {
            let seeds = seeds
                .iter()
                .map(|(unknown, others)| (*unknown, others.to_vec()));
            count_silent(&seeds.collect::<Vec<_>>())
        };
        assert_eq!(silent(&[(true, &[])]), 1, "not found");
        assert_eq!(silent(&[(false, &[])]), 1, "this node alone");
        assert_eq!(silent(&[(false, &[]), (false, &[(FOUR, true)])]), 0);
        assert_eq!(silent(&[(true, &[]), (false, &[(FOUR, true)])]), 1);
        assert_eq!(silent(&[(false, &[(FOUR, true), (FOUR, false)])]), 1);
        assert_eq!(silent(&[(false, &[(FOUR, true), (SIX, false)])]), 0);
        assert_eq!(silent(&[(false, &[(FOUR, false), (SIX, true)])]), 0);
    }
}
