//! The applications that speak SAML: their definitions, and the metadata that they publish.
//!
//! Metadata stands in the definition, or comes from files, which every node reads itself, or from the network. What one node
//! fetches there, it checks and stores as documents of the cluster. So all nodes know the same, a restart loses nothing, and
//! the last good copy counts until it ends.

mod attempts;
mod copy;
mod feed;
mod fetched;
mod files;
mod network;
mod twins;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use castor_saml::metadata::{Error, ServiceProvider};
use jiff::Timestamp;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

use castor_api::saml::Application as Shown;
use castor_cluster::documents::Documents;
use castor_services::saml::{MetadataSource, SamlTerms};
use castor_services::{RegisteredService, Registry, uploaded};

use attempts::Attempts;
use feed::Feed;
use feed::{Conditions, State};
pub use network::Network;
use twins::Twins;

/// An application that speaks SAML.
#[derive(Clone, Debug)]
pub struct Application {
    pub registered: Arc<RegisteredService>,
    pub terms: Arc<SamlTerms>,
    pub provider: Arc<ServiceProvider>,
    /// Whether the signature of this metadata was checked with a certificate that the definition names. Otherwise the
    /// application itself may have written what it says, such as its categories and its registrar.
    pub is_verified: bool,
}

/// The metadata that this node knows; cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Providers(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    known: ArcSwap<HashMap<Feed, State>>,
    twins: ArcSwap<Twins>,
    network: Option<Network>,
    attempts: Attempts,
    /// Held while somebody reads metadata.
    reading: Mutex<()>,
    /// The state of the documents that was read last, to its end.
    read_last: Mutex<Option<u128>>,
}

/// Why an application cannot be served.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unknown {
    /// No definition covers it.
    #[error("no definition covers it")]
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
    #[error("the server of its metadata has to be asked again")]
    Old,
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

impl Providers {
    /// Metadata that can also come from the network.
    pub fn new(network: Option<Network>) -> Self {
        Self(Arc::new(Inner {
            network,
            ..Inner::default()
        }))
    }

    /// Reads again what has changed: definitions, files, and what the cluster keeps. Blocking.
    pub fn refresh(&self, services: &Registry, now: Timestamp) {
        let _reading = self.0.reading.lock();
        self.read_changes(services, now);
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
        let latest = self.latest();
        let is_behind = || *self.read_last() != latest;
        if is_behind() {
            aside(|| {
                let _reading = self.0.reading.lock();
                if is_behind() {
                    self.read_changes(services, now);
                }
            });
        }
    }

    fn read_last(&self) -> MutexGuard<'_, Option<u128>> {
        let read = self.0.read_last.lock();
        read.unwrap_or_else(PoisonError::into_inner)
    }

    /// Only for those who hold `reading`: an older state must not replace a newer one.
    fn read_changes(&self, services: &Registry, now: Timestamp) {
        let (documents, latest) = (self.documents(), self.latest());
        let snapshot = services.snapshot();
        let mut wanted: HashMap<Feed, Vec<Arc<RegisteredService>>> = HashMap::new();
        for service in snapshot.iter() {
            let terms = service.saml.iter();
            for feed in terms.flat_map(|terms| Feed::all_of(terms)) {
                wanted.entry(feed).or_default().push(Arc::clone(service));
            }
        }
        let twins = documents.map(|documents| Twins::find(&snapshot, &documents.versions().read()));
        self.0.twins.store(Arc::new(twins.unwrap_or_default()));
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
            let definitions = services.iter().map(|service| service.id).collect();
            let state = state.read_under(conditions, before);
            let state = State {
                definitions,
                ..state
            };
            (feed, state)
        };
        self.0
            .known
            .store(Arc::new(wanted.into_iter().map(state).collect()));
        *self.read_last() = latest;
    }

    /// Whether a definition names a server that can be asked for single applications.
    pub fn can_ask(&self) -> bool {
        let known = self.0.known.load();
        let mut feeds = known.keys();
        feeds.any(|feed| matches!(feed.source, MetadataSource::Query(_)))
    }

    /// Whether this node cannot use what the cluster has fetched, for example because the publisher signs with another key.
    pub(crate) fn needs_another(&self, feed: &Feed) -> bool {
        let known = self.0.known.load();
        let mut copies = known
            .get(feed)
            .into_iter()
            .flat_map(|state| state.copies.values());
        copies.any(|read| !read.is_current)
    }

    /// When the first metadata ends, without that of servers that are asked again when somebody needs it.
    pub fn ends(&self) -> Option<Timestamp> {
        let known = self.0.known.load();
        let followed = known.values().filter(|state| !state.is_asked);
        let entities = followed.flat_map(|state| state.entities.values());
        let usable = entities.filter_map(|provider| provider.as_ref().ok());
        usable.filter_map(|provider| provider.validity.until).min()
    }

    /// When the publisher that has not answered for longest did so.
    pub fn fetched(&self) -> Option<Timestamp> {
        let known = self.0.known.load();
        let followed = known.values().filter(|state| !state.is_asked);
        let copies = followed.flat_map(|state| state.copies.values());
        copies.map(|read| read.copy.fetched()).min()
    }

    /// What is known, and what is wrong.
    pub fn report(&self, now: Timestamp) -> Vec<Shown> {
        let known = self.0.known.load();
        let mut report = Vec::new();
        for (feed, state) in known.iter() {
            let source = feed.source.to_string();
            for (entity_id, provider) in state.entities.iter() {
                let until = provider
                    .as_ref()
                    .ok()
                    .and_then(|known| known.validity.until);
                let problem = match provider {
                    Err(error) => Some(error.to_string()),
                    Ok(_) if until.is_some_and(|until| until <= now) && !feed.is_by_hand() => {
                        Some(Error::Expired.to_string())
                    }
                    Ok(_) => None,
                };
                let ending = until.filter(|_| problem.is_none() && feed.is_by_hand());
                let warning = ending.and_then(|until| uploaded::ending(until, now));
                let url = feed.url_of(entity_id);
                let read = url.and_then(|url| state.copies.get(&url));
                let since = read.map(|read| read.copy.fetched()).or(state.since);
                report.push(Shown {
                    entity_id: Some(entity_id.clone()),
                    source: Some(source.clone()),
                    since: Some(since.map(|since| since.to_string())),
                    definitions: Some(state.definitions.clone()),
                    valid_until: Some(until.map(|until| until.to_string())),
                    problem,
                    warning: Some(warning),
                    ..Shown::default()
                });
            }
            let is_read = state.since.is_some() || !state.copies.is_empty();
            let is_useless = is_read && state.entities.is_empty() && !state.is_asked;
            let useless = is_useless.then(|| Unknown::Elsewhere.to_string());
            if let Some(problem) = state.problem.as_ref().or(useless.as_ref()) {
                let entity_id = match &feed.source {
                    MetadataSource::Uploaded(uploaded) => Some(uploaded.entity_id.clone()),
                    _ => None,
                };
                report.push(Shown {
                    entity_id,
                    source: Some(source),
                    since: Some(state.since.map(|since| since.to_string())),
                    definitions: Some(state.definitions.clone()),
                    problem: Some(problem.clone()),
                    ..Shown::default()
                });
            }
        }
        report.extend(self.0.twins.load().report());
        report.sort_by_cached_key(|one| (one.entity_id.is_none(), one.entity_id.clone()));
        report
    }

    /// What could not be fetched.
    pub fn failures(&self) -> Vec<Shown> {
        self.0.attempts.report()
    }

    /// An application by its entity id, unless a server has to be asked about it first.
    pub fn find(
        &self,
        services: &Registry,
        entity_id: &str,
        now: Timestamp,
    ) -> Result<Application, Unknown> {
        let application = self.known(services, entity_id, now)?;
        let refresh = Duration::from_secs(application.terms.metadata.refresh_s.into());
        let known = self.0.known.load();
        let is_old = |feed: &Feed| {
            let url = feed.url_of(entity_id).filter(|_| feed.is_asked());
            let read = url.and_then(|url| known.get(feed)?.copies.get(&url));
            read.is_some_and(|read| read.copy.is_due(refresh, now))
        };
        if Feed::all_of(&application.terms).iter().any(is_old) {
            return Err(Unknown::Old);
        }
        Ok(application)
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
                Err(Unknown::Elsewhere) => why = Unknown::Elsewhere,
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
        for feed in Feed::all_of(&terms) {
            let state = known.get(&feed).ok_or(Unknown::NotRead)?;
            if let Some(provider) = state.find(&feed, entity_id, now)? {
                return Ok(Application {
                    registered: Arc::clone(registered),
                    terms,
                    provider,
                    is_verified: feed.signature.is_some(),
                });
            }
        }
        Err(Unknown::Elsewhere)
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
    for feed in Feed::all_of(terms) {
        let state = match &feed.source {
            MetadataSource::Path(path) => {
                files::refresh(&feed, path, None, now, |id| id == entity_id)
            }
            MetadataSource::Uploaded(uploaded) => feed.read_uploaded(&uploaded.text, None, now),
            MetadataSource::Url(_) | MetadataSource::Query(_) => return Ok(None),
        };
        if let Some(provider) = state.find(&feed, entity_id, now)? {
            return Ok(Some(provider));
        }
    }
    Err(Unknown::Elsewhere)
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
