//! The applications that speak SAML: their definitions, and the metadata that they publish.
//!
//! Metadata stands in the definition, or comes from files, which every node reads itself, or from the network. What one node
//! fetches there, it checks and stores as documents of the cluster. So all nodes know the same, a restart loses nothing, and
//! the last good copy counts until it ends.

mod attempts;
mod copy;
mod entity;
mod feed;
mod fetched;
mod files;
mod network;
mod report;
mod state;
mod twins;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use castor_saml::metadata::ServiceProvider;
use jiff::Timestamp;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::task::block_in_place;

use castor_cluster::documents::Documents;
use castor_services::saml::{MetadataSource, SamlTerms};
use castor_services::twins::Single;
use castor_services::{RegisteredService, Registry};

use attempts::Attempts;
use copy::Copy;
use feed::Feed;
pub use feed::query_url;
pub use network::Network;
use state::{Conditions, State};
use twins::Twins;

/// An entity id that only a definition for all services covers.
const STRANGER: &str = "https://sp.invalid/sp";

/// An application that speaks SAML.
#[derive(Clone, Debug)]
pub struct Application {
    pub registered: Arc<RegisteredService>,
    pub terms: Arc<SamlTerms>,
    pub provider: Arc<ServiceProvider>,
    /// Whether the signature of this metadata was checked with a certificate that the definition names. Otherwise the
    /// application itself may have written what it says, such as its categories and its registrar.
    pub is_verified: bool,
    /// When its server gave this metadata last; `None` for that of a file or a definition.
    pub fetched: Option<Timestamp>,
}

/// The metadata that this node knows; cheap to clone.
#[derive(Clone, Debug)]
pub struct Providers(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    known: ArcSwap<HashMap<Feed, Arc<State>>>,
    twins: ArcSwap<Twins>,
    network: Option<Network>,
    attempts: Attempts,
    /// Limits the URLs that are followed at the same time.
    downloads: Semaphore,
    asked: Reading,
    followed: Reading,
}

/// Feeds that are read together. The answer about one application must not wait until a federation is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lane {
    /// Servers that are asked for single applications.
    Asked,
    /// All others.
    Followed,
}

impl Lane {
    const ALL: [Self; 2] = [Self::Asked, Self::Followed];

    fn has(self, feed: &Feed) -> bool {
        feed.is_asked() == (self == Self::Asked)
    }
}

#[derive(Debug, Default)]
struct Reading {
    /// Held while somebody reads metadata.
    turn: Mutex<()>,
    /// The state of the documents that was read last, to its end.
    last: Mutex<Option<u128>>,
}

impl Reading {
    fn last(&self) -> MutexGuard<'_, Option<u128>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Why an application cannot be served.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unknown {
    /// No definition covers it.
    #[error("no service definition matches")]
    Definition,
    /// The metadata of its definition does not contain it.
    #[error("the metadata of its definition does not have this entity id")]
    Elsewhere,
    /// The node has just started, or the definition is new.
    #[error("the metadata of its definition has not been read yet")]
    NotRead,
    /// The metadata cannot be used.
    #[error("{0}")]
    Metadata(String),
    /// The copy is old, and its server may have a newer one.
    #[error("its cached metadata is stale and must be fetched again")]
    Old,
    /// There is no valid copy, and the query server gave none. A later login may work.
    #[error("the metadata query server {server} failed: {why}")]
    Unavailable { server: String, why: String },
}

impl Unknown {
    /// Whether the next definition is tried after this result of `service`.
    ///
    /// *Security*: a definition for certain services may have stricter rules than the next one, so these services stay
    /// closed while its metadata is broken. That of a federation covers the services of all other federations, too.
    pub fn tries_next(&self, service: &RegisteredService) -> bool {
        match self {
            Self::Elsewhere => true,
            Self::Metadata(_) | Self::Unavailable { .. } => service.covers(STRANGER) == Ok(true),
            Self::Definition | Self::NotRead | Self::Old => false,
        }
    }

    /// Of two reasons, the one that explains more.
    fn or(self, later: Self) -> Self {
        let weight = |unknown: &Self| match unknown {
            Self::Definition => 0,
            Self::Elsewhere => 1,
            Self::Metadata(_) | Self::NotRead | Self::Old => 2,
            Self::Unavailable { .. } => 3,
        };
        if weight(&later) > weight(&self) {
            later
        } else {
            self
        }
    }
}

/// The definitions for an entity id, in the order in which they count.
pub(crate) fn definitions(
    services: &Registry,
    entity_id: &str,
) -> impl Iterator<Item = Arc<RegisteredService>> {
    let mut without = Vec::new();
    std::iter::from_fn(move || {
        let registered = services.service_provider(entity_id, &without).ok()?;
        without.push(registered.id);
        Some(registered)
    })
}

impl Default for Providers {
    fn default() -> Self {
        Self::new(None)
    }
}

impl Providers {
    /// Metadata that can also come from the network.
    pub fn new(network: Option<Network>) -> Self {
        let inner = Arc::new(Inner {
            known: ArcSwap::default(),
            twins: ArcSwap::default(),
            network,
            attempts: Attempts::default(),
            downloads: Semaphore::new(network::FETCHES_MAX),
            asked: Reading::default(),
            followed: Reading::default(),
        });
        if let Some(network) = &inner.network {
            network.tell_running(Arc::downgrade(&inner));
        }
        Self(inner)
    }

    /// Reads again what has changed: definitions, files, and what the cluster keeps. Blocking.
    pub fn refresh(&self, services: &Registry, now: Timestamp) {
        for lane in Lane::ALL {
            let _turn = self.reading(lane).turn.lock();
            self.read_changes(lane, services, now);
        }
    }

    /// The documents of the cluster, where they are kept.
    pub fn documents(&self) -> Option<&Documents> {
        Some(&self.0.network.as_ref()?.documents)
    }

    /// Which state of them is the latest.
    fn latest(&self) -> Option<u128> {
        Some(*self.documents()?.changes().borrow())
    }

    /// Reads metadata again if documents have come since, or waits for somebody who does. The node that sent a person here
    /// may have fetched it a moment ago.
    pub fn catch_up(&self, services: &Registry, now: Timestamp) {
        for lane in Lane::ALL {
            self.catch_up_in(lane, services, now);
        }
    }

    fn catch_up_in(&self, lane: Lane, services: &Registry, now: Timestamp) {
        let reading = self.reading(lane);
        let is_behind = || *reading.last() != self.latest();
        if is_behind() {
            aside(|| {
                let _turn = reading.turn.lock();
                if is_behind() {
                    self.read_changes(lane, services, now);
                }
            });
        }
    }

    fn reading(&self, lane: Lane) -> &Reading {
        match lane {
            Lane::Asked => &self.0.asked,
            Lane::Followed => &self.0.followed,
        }
    }

    /// Only for those whose turn it is in the lane: an older state must not replace a newer one.
    fn read_changes(&self, lane: Lane, services: &Registry, now: Timestamp) {
        let (documents, latest) = (self.documents(), self.latest());
        let snapshot = services.snapshot();
        let mut wanted: HashMap<Feed, Vec<Arc<RegisteredService>>> = HashMap::new();
        for service in snapshot.iter() {
            let terms = service.saml.iter();
            let feeds = terms.flat_map(|terms| Feed::all_of(terms));
            for feed in feeds.filter(|feed| lane.has(feed)) {
                wanted.entry(feed).or_default().push(Arc::clone(service));
            }
        }
        if lane == Lane::Followed
            && let Some(documents) = documents
        {
            let twins = Twins::find(&snapshot, &documents.versions().read());
            self.0.twins.store(Arc::new(twins));
        }
        let known = self.0.known.load_full();
        let state = |(feed, services): (Feed, Vec<Arc<RegisteredService>>)| {
            let is_wanted = |id: &str| {
                let mut services = services.iter();
                services.any(|service| service.covers(id) == Ok(true))
            };
            let conditions = Conditions::of(&feed, &services);
            let before = known.get(&feed).and_then(|one| one.under(&conditions));
            let before = before.as_ref();
            let state = match &feed.source {
                MetadataSource::Path(path) => files::refresh(&feed, path, before, now, is_wanted),
                MetadataSource::Url(_) | MetadataSource::Query(_) => {
                    fetched::refresh(&feed, documents, before, now, is_wanted)
                }
                MetadataSource::Uploaded(uploaded) => {
                    feed.read_uploaded(&uploaded.text, before, now)
                }
            };
            if let Some(problem) = &state.problem
                && before.and_then(|before| before.problem.as_ref()) != Some(problem)
            {
                tracing::warn!("SAML metadata: {problem}");
            }
            let named = services.iter().filter_map(|one| Single::of_service(one));
            let state = State {
                definitions: services.clone(),
                named: named.map(|one| one.entity_id().to_owned()).collect(),
                ..state.read_under(conditions, before)
            };
            (feed, Arc::new(state))
        };
        let read: HashMap<Feed, Arc<State>> = wanted.into_iter().map(state).collect();
        self.0.known.rcu(|known| {
            let others = known.iter().filter(|(feed, _)| !lane.has(feed));
            let all = others.chain(&read);
            let all = all.map(|(feed, state)| (feed.clone(), Arc::clone(state)));
            all.collect::<HashMap<_, _>>()
        });
        *self.reading(lane).last() = latest;
    }

    /// Whether a definition names a server that can be asked for single applications.
    pub fn can_ask(&self) -> bool {
        let known = self.0.known.load();
        let mut feeds = known.keys();
        feeds.any(|feed| matches!(feed.source, MetadataSource::Query(_)))
    }

    /// Whether this node cannot use what the cluster has fetched, for example because the publisher signs with another key.
    fn needs_another(&self, feed: &Feed, url: &str) -> bool {
        let known = self.0.known.load();
        let read = known.get(feed).and_then(|state| state.copies.get(url));
        read.is_some_and(|read| !read.is_current)
    }

    /// An application by its entity id, unless a server has to be asked about it first.
    pub fn find(
        &self,
        services: &Registry,
        entity_id: &str,
        now: Timestamp,
    ) -> Result<Application, Unknown> {
        let application = self.known(services, entity_id, now)?;
        let feeds = Feed::all_of(&application.terms);
        if feeds
            .iter()
            .any(|feed| self.is_old(feed, &application, now))
        {
            return Err(Unknown::Old);
        }
        Ok(application)
    }

    /// Whether a server for single applications is to be asked about this one again.
    fn is_old(&self, feed: &Feed, application: &Application, now: Timestamp) -> bool {
        let refresh = Duration::from_secs(application.terms.metadata.refresh_s.into());
        let known = self.0.known.load();
        let state = known.get(feed).filter(|_| feed.is_asked());
        let copy = state.and_then(|state| state.copy_of(feed, &application.provider.entity_id));
        copy.is_some_and(|copy| copy.is_due(refresh, now))
    }

    /// An application by its entity id, with the last good copy of its metadata.
    pub fn known(
        &self,
        services: &Registry,
        entity_id: &str,
        now: Timestamp,
    ) -> Result<Application, Unknown> {
        let mut why = Unknown::Definition;
        let older = self.0.twins.load().older(entity_id);
        let older = older.and_then(|id| services.by_id(id));
        for registered in older.into_iter().chain(definitions(services, entity_id)) {
            match self.of(&registered, entity_id, now) {
                // Another definition may be for the same entity ids and other metadata.
                Err(unknown) if unknown.tries_next(&registered) => why = why.or(unknown),
                found => return found,
            }
        }
        Err(why)
    }

    /// An application whose definition is known.
    pub fn of(
        &self,
        registered: &Arc<RegisteredService>,
        entity_id: &str,
        now: Timestamp,
    ) -> Result<Application, Unknown> {
        let terms = registered.saml.clone().ok_or(Unknown::Definition)?;
        if !terms.metadata.takes(entity_id) {
            return Err(Unknown::Elsewhere);
        }
        let known = self.0.known.load();
        let mut why = Unknown::Elsewhere;
        for feed in Feed::all_of(&terms) {
            let state = known.get(&feed).ok_or(Unknown::NotRead)?;
            let copy = state.copy_of(&feed, entity_id);
            let unknown = match state.find(&feed, entity_id, now) {
                Ok(Some(provider)) => {
                    return Ok(Application {
                        registered: Arc::clone(registered),
                        terms,
                        provider,
                        is_verified: feed.signature.is_some(),
                        fetched: copy.map(Copy::fetched),
                    });
                }
                Err(unknown) if copy.is_some_and(|copy| !copy.has_ended(now)) => unknown,
                Err(unknown) => self.outage(&feed, entity_id).unwrap_or(unknown),
                Ok(None) => self.outage(&feed, entity_id).unwrap_or(Unknown::Elsewhere),
            };
            why = why.or(unknown);
        }
        Err(why)
    }

    /// Why a query server gave no answer about a service; `None` if it did, and for other sources.
    fn outage(&self, feed: &Feed, entity_id: &str) -> Option<Unknown> {
        let url = feed.url_of(entity_id).filter(|_| feed.is_asked())?;
        let why = self.0.attempts.failure(&feed.source, &url)?;
        let server = feed.source.to_string();
        Some(Unknown::Unavailable { server, why })
    }

    /// An application whose definition may be a draft. Blocking.
    pub fn tried(
        &self,
        registered: &Arc<RegisteredService>,
        entity_id: &str,
        now: Timestamp,
    ) -> Option<Application> {
        let known = self.of(registered, entity_id, now).ok();
        known.or_else(|| {
            let terms = registered.saml.clone()?;
            Some(Application {
                registered: Arc::clone(registered),
                provider: read(&terms, entity_id, now).ok()??,
                is_verified: terms.metadata.signature.is_some(),
                fetched: None,
                terms,
            })
        })
    }
}

/// Why an application cannot be served with the metadata that its definition names. `None` if it can be, or if only a server
/// could tell. Blocking.
pub fn problem(service: &RegisteredService, entity_id: &str, now: Timestamp) -> Option<String> {
    let terms = service.saml.as_ref()?;
    read(terms, entity_id, now)
        .err()
        .map(|unknown| unknown.to_string())
}

/// Reads the metadata of an application anew; `None` if only a server has it.
fn read(
    terms: &SamlTerms,
    entity_id: &str,
    now: Timestamp,
) -> Result<Option<Arc<ServiceProvider>>, Unknown> {
    let mut why = Unknown::Elsewhere;
    for feed in Feed::all_of(terms) {
        let state = match &feed.source {
            MetadataSource::Path(path) => {
                files::refresh(&feed, path, None, now, |id| id == entity_id)
            }
            MetadataSource::Uploaded(uploaded) => feed.read_uploaded(&uploaded.text, None, now),
            MetadataSource::Url(_) | MetadataSource::Query(_) => return Ok(None),
        };
        match state.find(&feed, entity_id, now) {
            Ok(None) => {}
            Err(unknown) => why = why.or(unknown),
            found => return found,
        }
    }
    Err(why)
}

/// Does something that takes a while, and lets other requests go on meanwhile where the runtime has threads for them.
fn aside(work: impl FnOnce()) {
    let runtime = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    match runtime {
        Ok(RuntimeFlavor::MultiThread) => block_in_place(work),
        _ => work(),
    }
}

#[cfg(test)]
mod tests;
