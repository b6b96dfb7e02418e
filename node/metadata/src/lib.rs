//! Resolves SAML SPs to their service definition and metadata.
//!
//! Metadata is embedded in a definition, read from files by each node, or fetched from the network.
//! The node that fetches it validates it and stores it as cluster documents. All nodes therefore
//! have the same metadata, it survives restarts, and the last valid copy is used until it expires.

mod attempts;
mod cache;
mod duplicates;
mod entity;
mod errors;
mod feed;
mod files;
mod network;
mod remote;
mod report;
mod state;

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
use castor_services::duplicates::ServiceIdentity;
use castor_services::saml::{MetadataSource, SpSettings};
use castor_services::{RegisteredService, ServiceRegistry};
use castor_util::panics::PanicRelay;

use attempts::FetchAttempts;
use cache::CachedMetadata;
use duplicates::DuplicateDefinitions;
use feed::MetadataFeed;
pub use feed::mdq_url;
pub use network::MetadataFetcher;
use state::{FeedState, LoadConditions};

/// An entity id that only a catch-all definition matches.
const PROBE_ENTITY_ID: &str = "https://sp.invalid/sp";

/// An SP with its service definition and metadata.
#[derive(Clone, Debug)]
pub struct ResolvedSp {
    pub service: Arc<RegisteredService>,
    pub settings: Arc<SpSettings>,
    pub metadata: Arc<ServiceProvider>,
    /// Whether the metadata's signature was verified with a certificate from the definition. If
    /// not, values such as its categories and registrar may be self-asserted.
    pub is_verified: bool,
    /// When the metadata was last fetched. `None` if it comes from a file or the definition.
    pub fetched_at: Option<Timestamp>,
}

/// The SP metadata that this node has loaded. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct MetadataResolver(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    feeds: ArcSwap<HashMap<MetadataFeed, Arc<FeedState>>>,
    duplicates: ArcSwap<DuplicateDefinitions>,
    fetcher: MetadataFetcher,
    attempts: FetchAttempts,
    /// Limits the number of concurrent downloads.
    downloads: Semaphore,
    download_panics: PanicRelay,
    query_lane: LaneState,
    bulk_lane: LaneState,
}

/// A group of feeds that are reloaded together. There are two, so that an MDQ result need not wait
/// while a federation is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReloadLane {
    /// MDQ servers.
    Query,
    /// All other sources.
    Bulk,
}

impl ReloadLane {
    const ALL: [Self; 2] = [Self::Query, Self::Bulk];

    fn contains(self, feed: &MetadataFeed) -> bool {
        feed.is_mdq() == (self == Self::Query)
    }
}

#[derive(Debug, Default)]
struct LaneState {
    /// Held during a reload.
    reload_lock: Mutex<()>,
    /// The version of the cluster documents at the last completed reload.
    loaded_version: Mutex<Option<u128>>,
}

impl LaneState {
    fn loaded_version(&self) -> MutexGuard<'_, Option<u128>> {
        self.loaded_version
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Why an SP cannot be resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpLookupError {
    /// No service definition matches the entity id.
    #[error("no service definition matches")]
    NoDefinition,
    /// The definition's metadata does not contain the entity.
    #[error("the metadata of its definition does not have this entity id")]
    NotInMetadata,
    /// The node has just started, or the definition is new.
    #[error("the metadata of its definition has not been read yet")]
    NotLoaded,
    /// The metadata cannot be used.
    #[error("{0}")]
    InvalidMetadata(String),
    /// The cached metadata is due for a refresh.
    #[error("its cached metadata is stale and must be fetched again")]
    Stale,
    /// There is no valid cached metadata, and the MDQ lookup failed. A later login may succeed.
    #[error("the metadata query server {server} failed: {reason}")]
    Unavailable { server: String, reason: String },
}

impl SpLookupError {
    /// Returns whether to try the next definition after this error from `service`.
    ///
    /// *Security*: a definition for specific SPs may be stricter than the next one, so those SPs
    /// are denied while its metadata is broken. A federation's catch-all definition allows the
    /// fallback, because it also matches the SPs of all other federations.
    pub fn allows_fallback(&self, service: &RegisteredService) -> bool {
        match self {
            Self::NotInMetadata => true,
            Self::InvalidMetadata(_) | Self::Unavailable { .. } => {
                service.matches(PROBE_ENTITY_ID) == Ok(true)
            }
            Self::NoDefinition | Self::NotLoaded | Self::Stale => false,
        }
    }

    /// Returns the more informative of two errors.
    fn most_specific(self, other: Self) -> Self {
        let weight = |error: &Self| match error {
            Self::NoDefinition => 0,
            Self::NotInMetadata => 1,
            Self::InvalidMetadata(_) | Self::NotLoaded | Self::Stale => 2,
            Self::Unavailable { .. } => 3,
        };
        if weight(&other) > weight(&self) {
            other
        } else {
            self
        }
    }
}

/// Returns the definitions that match an entity id, in order of precedence.
pub(crate) fn matching_definitions(
    services: &ServiceRegistry,
    entity_id: &str,
) -> impl Iterator<Item = Arc<RegisteredService>> {
    let mut excluded = Vec::new();
    std::iter::from_fn(move || {
        let service = services.service_provider(entity_id, &excluded).ok()?;
        excluded.push(service.id);
        Some(service)
    })
}

impl MetadataResolver {
    /// Creates a resolver, and registers its handler for peer queries.
    pub fn new(fetcher: MetadataFetcher) -> Self {
        let inner = Arc::new(Inner {
            feeds: ArcSwap::default(),
            duplicates: ArcSwap::default(),
            fetcher,
            attempts: FetchAttempts::default(),
            downloads: Semaphore::new(network::MAX_CONCURRENT_DOWNLOADS),
            download_panics: PanicRelay::default(),
            query_lane: LaneState::default(),
            bulk_lane: LaneState::default(),
        });
        inner.fetcher.register_peer_query(Arc::downgrade(&inner));
        Self(inner)
    }

    /// Reloads changed definitions, files and cluster documents. Blocking.
    pub fn refresh(&self, services: &ServiceRegistry, now: Timestamp) {
        for lane in ReloadLane::ALL {
            let _guard = self.lane_state(lane).reload_lock.lock();
            self.reload_lane(lane, services, now);
        }
    }

    /// Returns the relay for the panics of downloads, which run in tasks of their own.
    pub fn download_panics(&self) -> &PanicRelay {
        &self.0.download_panics
    }

    /// Returns the cluster's document store.
    pub fn documents(&self) -> &Documents {
        &self.0.fetcher.documents
    }

    fn documents_version(&self) -> u128 {
        *self.documents().subscribe().borrow()
    }

    /// Reloads the metadata if the cluster documents have changed, or waits for a reload in
    /// progress. The node that handled the user's previous request may have just fetched new
    /// metadata.
    pub fn catch_up(&self, services: &ServiceRegistry, now: Timestamp) {
        for lane in ReloadLane::ALL {
            self.catch_up_lane(lane, services, now);
        }
    }

    fn catch_up_lane(&self, lane: ReloadLane, services: &ServiceRegistry, now: Timestamp) {
        let state = self.lane_state(lane);
        let is_behind = || *state.loaded_version() != Some(self.documents_version());
        if is_behind() {
            run_blocking(|| {
                let _guard = state.reload_lock.lock();
                if is_behind() {
                    self.reload_lane(lane, services, now);
                }
            });
        }
    }

    fn lane_state(&self, lane: ReloadLane) -> &LaneState {
        match lane {
            ReloadLane::Query => &self.0.query_lane,
            ReloadLane::Bulk => &self.0.bulk_lane,
        }
    }

    /// The caller must hold the lane's `reload_lock`, so that an older state cannot replace a newer
    /// one.
    fn reload_lane(&self, lane: ReloadLane, services: &ServiceRegistry, now: Timestamp) {
        let documents = self.documents();
        let latest = self.documents_version();
        let snapshot = services.snapshot();
        let mut services_by_feed: HashMap<MetadataFeed, Vec<Arc<RegisteredService>>> =
            HashMap::new();
        for service in snapshot.iter() {
            let settings = service.saml.iter();
            let feeds = settings.flat_map(|settings| MetadataFeed::from_settings(settings));
            for feed in feeds.filter(|feed| lane.contains(feed)) {
                services_by_feed
                    .entry(feed)
                    .or_default()
                    .push(Arc::clone(service));
            }
        }
        if lane == ReloadLane::Bulk {
            let duplicates = DuplicateDefinitions::find(&snapshot, &documents.versions().read());
            self.0.duplicates.store(Arc::new(duplicates));
        }
        let states = self.0.feeds.load_full();
        let state = |(feed, services): (MetadataFeed, Vec<Arc<RegisteredService>>)| {
            let filter = |id: &str| {
                let mut services = services.iter();
                services.any(|service| service.matches(id) == Ok(true))
            };
            let conditions = LoadConditions::new(&feed, &services);
            let previous = states
                .get(&feed)
                .and_then(|item| item.carry_over(&conditions));
            let previous = previous.as_ref();
            let state = match &feed.source {
                MetadataSource::Path(path) => files::reload(&feed, path, previous, now, filter),
                MetadataSource::Url(_) | MetadataSource::Query(_) => {
                    remote::reload(&feed, documents, previous, now, filter)
                }
                MetadataSource::Uploaded(uploaded) => {
                    feed.load_uploaded(&uploaded.text, previous, now)
                }
            };
            if let Some(problem) = &state.problem
                && previous.and_then(|previous| previous.problem.as_ref()) != Some(problem)
            {
                tracing::warn!("SAML metadata: {problem}");
            }
            let explicit = services
                .iter()
                .filter_map(|item| ServiceIdentity::from_service(item));
            let state = FeedState {
                definitions: services.clone(),
                explicit_ids: explicit.map(|item| item.entity_id().to_owned()).collect(),
                ..state.with_conditions(conditions, previous)
            };
            (feed, Arc::new(state))
        };
        let loaded: HashMap<MetadataFeed, Arc<FeedState>> =
            services_by_feed.into_iter().map(state).collect();
        self.0.feeds.rcu(|states| {
            let others = states.iter().filter(|(feed, _)| !lane.contains(feed));
            let merged = others.chain(&loaded);
            let merged = merged.map(|(feed, state)| (feed.clone(), Arc::clone(state)));
            merged.collect::<HashMap<_, _>>()
        });
        *self.lane_state(lane).loaded_version() = Some(latest);
    }

    /// Returns whether any definition uses an MDQ server.
    pub fn has_mdq_source(&self) -> bool {
        let states = self.0.feeds.load();
        let mut feeds = states.keys();
        feeds.any(|feed| matches!(feed.source, MetadataSource::Query(_)))
    }

    /// Returns whether this node cannot use the cluster's cached copy, for example because the
    /// publisher signs with another key.
    fn needs_refetch(&self, feed: &MetadataFeed, url: &str) -> bool {
        let states = self.0.feeds.load();
        let entry = states.get(feed).and_then(|state| state.entries.get(url));
        entry.is_some_and(|entry| !entry.is_current)
    }

    /// Resolves an SP by entity id, but fails if its MDQ result is due for a refresh.
    pub fn resolve_fresh(
        &self,
        services: &ServiceRegistry,
        entity_id: &str,
        now: Timestamp,
    ) -> Result<ResolvedSp, SpLookupError> {
        let sp = self.resolve(services, entity_id, now)?;
        let feeds = MetadataFeed::from_settings(&sp.settings);
        if feeds.iter().any(|feed| self.is_stale(feed, &sp, now)) {
            return Err(SpLookupError::Stale);
        }
        Ok(sp)
    }

    /// Returns whether this SP must be looked up again at an MDQ server.
    fn is_stale(&self, feed: &MetadataFeed, sp: &ResolvedSp, now: Timestamp) -> bool {
        let refresh = Duration::from_secs(sp.settings.metadata.refresh_secs.into());
        let states = self.0.feeds.load();
        let state = states.get(feed).filter(|_| feed.is_mdq());
        let cached = state.and_then(|state| state.cached_entry(feed, &sp.metadata.entity_id));
        cached.is_some_and(|cached| cached.is_due(refresh, now))
    }

    /// Resolves an SP by entity id, using the last valid copy of its metadata.
    pub fn resolve(
        &self,
        services: &ServiceRegistry,
        entity_id: &str,
        now: Timestamp,
    ) -> Result<ResolvedSp, SpLookupError> {
        let mut best_error = SpLookupError::NoDefinition;
        let oldest = self.0.duplicates.load().oldest(entity_id);
        let oldest = oldest.and_then(|id| services.by_id(id));
        for service in oldest
            .into_iter()
            .chain(matching_definitions(services, entity_id))
        {
            match self.resolve_in(&service, entity_id, now) {
                // Another definition may match the same entity id and have other metadata.
                Err(error) if error.allows_fallback(&service) => {
                    best_error = best_error.most_specific(error)
                }
                result => return result,
            }
        }
        Err(best_error)
    }

    /// Resolves an SP in the metadata of one definition.
    pub fn resolve_in(
        &self,
        service: &Arc<RegisteredService>,
        entity_id: &str,
        now: Timestamp,
    ) -> Result<ResolvedSp, SpLookupError> {
        let settings = service.saml.clone().ok_or(SpLookupError::NoDefinition)?;
        if !settings.metadata.accepts(entity_id) {
            return Err(SpLookupError::NotInMetadata);
        }
        let states = self.0.feeds.load();
        let mut best_error = SpLookupError::NotInMetadata;
        for feed in MetadataFeed::from_settings(&settings) {
            let state = states.get(&feed).ok_or(SpLookupError::NotLoaded)?;
            let cached = state.cached_entry(&feed, entity_id);
            let error = match state.find(&feed, entity_id, now) {
                Ok(Some(metadata)) => {
                    return Ok(ResolvedSp {
                        service: Arc::clone(service),
                        settings,
                        metadata,
                        is_verified: feed.signature.is_some(),
                        fetched_at: cached.map(CachedMetadata::fetched_at),
                    });
                }
                Err(error) if cached.is_some_and(|cached| !cached.is_expired(now)) => error,
                Err(error) => self.mdq_failure(&feed, entity_id).unwrap_or(error),
                Ok(None) => self
                    .mdq_failure(&feed, entity_id)
                    .unwrap_or(SpLookupError::NotInMetadata),
            };
            best_error = best_error.most_specific(error);
        }
        Err(best_error)
    }

    /// Returns the error if the feed is an MDQ server and its lookup of this SP failed.
    fn mdq_failure(&self, feed: &MetadataFeed, entity_id: &str) -> Option<SpLookupError> {
        let url = feed.url_for(entity_id).filter(|_| feed.is_mdq())?;
        let reason = self.0.attempts.last_error(&feed.source, &url)?;
        let server = feed.source.to_string();
        Some(SpLookupError::Unavailable { server, reason })
    }

    /// Resolves an SP in a definition that may not be registered yet. Blocking.
    pub fn resolve_draft(
        &self,
        service: &Arc<RegisteredService>,
        entity_id: &str,
        now: Timestamp,
    ) -> Option<ResolvedSp> {
        let resolved = self.resolve_in(service, entity_id, now).ok();
        resolved.or_else(|| {
            let settings = service.saml.clone()?;
            Some(ResolvedSp {
                service: Arc::clone(service),
                metadata: load_local(&settings, entity_id, now).ok()??,
                is_verified: settings.metadata.signature.is_some(),
                fetched_at: None,
                settings,
            })
        })
    }
}

/// Returns why an SP cannot be resolved in its definition's metadata. Returns `None` if it can, or
/// if the metadata is remote. Blocking.
pub fn check_metadata(
    service: &RegisteredService,
    entity_id: &str,
    now: Timestamp,
) -> Option<String> {
    let settings = service.saml.as_ref()?;
    load_local(settings, entity_id, now)
        .err()
        .map(|error| error.to_string())
}

/// Loads an SP's metadata without the cache. Returns `None` for a remote source.
fn load_local(
    settings: &SpSettings,
    entity_id: &str,
    now: Timestamp,
) -> Result<Option<Arc<ServiceProvider>>, SpLookupError> {
    let mut best_error = SpLookupError::NotInMetadata;
    for feed in MetadataFeed::from_settings(settings) {
        let state = match &feed.source {
            MetadataSource::Path(path) => {
                files::reload(&feed, path, None, now, |id| id == entity_id)
            }
            MetadataSource::Uploaded(uploaded) => feed.load_uploaded(&uploaded.text, None, now),
            MetadataSource::Url(_) | MetadataSource::Query(_) => return Ok(None),
        };
        match state.find(&feed, entity_id, now) {
            Ok(None) => {}
            Err(error) => best_error = best_error.most_specific(error),
            result => return result,
        }
    }
    Err(best_error)
}

/// Runs slow work. On a multi-threaded runtime, other tasks continue meanwhile.
fn run_blocking(work: impl FnOnce()) {
    let runtime = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    match runtime {
        Ok(RuntimeFlavor::MultiThread) => block_in_place(work),
        _ => work(),
    }
}

#[cfg(test)]
mod tests;
