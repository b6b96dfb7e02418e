//! The registered services in force.
//!
//! Readers take a snapshot without waiting; a reload replaces the whole set at once. Services are
//! tried in ascending order of `evaluationOrder`, then name in one case, then pattern, then id, and
//! the first that covers the URL counts. An [`LiteralIndex`] leaves out those that cannot cover it. When a
//! pattern cannot be decided within its limits, the answer is "not registered", because the next
//! definition may be less strict. For the same reason, definitions that are refused or skipped keep
//! their place, and no later definition gets the URLs that they cover.
//!
//! The same rules find the definition for a SAML 2 service provider by its entity id, among those for
//! service providers. Entity ids are compared as they are: they have one spelling.
//!
//! Clients of OpenID Connect and OAuth 2 say who they are, so their definitions are found by the client id. The pattern then
//! judges only the redirect URI.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use castor_proto::delta::{ServiceKey, ServiceUse};
use castor_proto::ids::WallMs;
use tokio::sync::watch;

use super::definition::{DefinitionStatus, RegisteredService, ServiceProtocol};
use super::duplicates::IdentityReservations;
use super::generations::{ObservedDefinitions, ServiceGenerations};
use super::index::LiteralIndex;
use super::overlap::{self, UrlMatch};
use super::service_url::ServiceUrl;
use super::url::strip_jsessionid;

/// Most patterns with backtracking that are tried for one URL: this limits the time.
const MAX_BACKTRACKING_PATTERNS: usize = 256;

/// An unchanging set of services, sorted.
#[derive(Debug, Default)]
pub struct RegistrySnapshot {
    ordered: Vec<Arc<RegisteredService>>,
    index: LiteralIndex,
    by_id: HashMap<i64, Arc<RegisteredService>>,
    by_client: HashMap<String, Arc<RegisteredService>>,
    /// Whether there are definitions whose URLs are unknown.
    has_unknown_urls: bool,
    /// The files that definitions come from, by id.
    files: Arc<HashMap<i64, PathBuf>>,
}

/// Why no definition applies to a URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServiceLookupError {
    /// No definition covers it.
    #[error("no service definition matches")]
    NotRegistered,
    /// It cannot be decided.
    #[error(
        "the serviceId of definition {0} cannot be evaluated for it within the matching limits"
    )]
    Undecidable(i64),
    /// Too many patterns would have to be tried.
    #[error(
        "more than {MAX_BACKTRACKING_PATTERNS} patterns with look-around or the like would have to be tried"
    )]
    TooManyPatterns,
    /// A definition that is not in force for this protocol covers it.
    #[error(
        "definition {skipped} matches but is not active, and the next match, {wider}, is broader: \
         repair or remove {skipped}, or add an equally specific definition"
    )]
    BlockedBySkipped {
        /// The definition that is not in force.
        skipped: i64,
        /// The definition that would apply otherwise.
        wider: i64,
    },
    /// The definition that covers it is not in force for this protocol.
    #[error(
        "definition {0} matches but is not active: it is invalid or for another protocol; run \
         `castor services check`"
    )]
    Skipped(i64),
    /// The definition that covers it is for several hosts, and the URLs of a broken definition are
    /// unknown.
    #[error(
        "definition {0} matches more than one host or entity id, and such definitions are \
         disabled, because a file in services.folder cannot be read and may be stricter: repair \
         or remove that file"
    )]
    MultiHostDisabled(i64),
    /// Written as servers read it, the URL belongs to another definition.
    #[error(
        "definition {found} matches the URL as written, but definition {other} matches its \
         normalized form: host in lower case, no default port, path decoded, slashes instead of \
         backslashes, no empty segments"
    )]
    AmbiguousUrl {
        /// The definition for this spelling.
        found: i64,
        /// The definition for the other spelling.
        other: i64,
    },
}

impl RegistrySnapshot {
    /// Sorts services. The loader guarantees that ids are unique.
    pub fn new(services: Vec<RegisteredService>) -> Self {
        Self::from_shared(services.into_iter().map(Arc::new).collect())
    }

    /// The same for services that others have as well.
    pub(super) fn from_shared(mut ordered: Vec<Arc<RegisteredService>>) -> Self {
        ordered.sort_by_cached_key(|service| {
            (
                service.evaluation_order,
                service.sort_name(),
                service.service_id.clone(),
                service.id,
            )
        });
        let mut by_id: HashMap<i64, Arc<RegisteredService>> = HashMap::new();
        for service in &ordered {
            // An id that is used twice belongs to the definition that is in force.
            let entry = by_id
                .entry(service.id)
                .or_insert_with(|| Arc::clone(service));
            if service.status == DefinitionStatus::Valid {
                *entry = Arc::clone(service);
            }
        }
        let mut by_client: HashMap<String, Arc<RegisteredService>> = HashMap::new();
        for service in &ordered {
            let Some(client_id) = service.client_id() else {
                continue;
            };
            let entry = by_client.entry(client_id.to_owned());
            let entry = entry.or_insert_with(|| Arc::clone(service));
            if service.client_precedence() < entry.client_precedence() {
                *entry = Arc::clone(service);
            }
        }
        Self {
            index: LiteralIndex::new(&ordered),
            ordered,
            by_id,
            by_client,
            has_unknown_urls: false,
            files: Arc::default(),
        }
    }

    /// Remembers which definitions come from files.
    #[must_use]
    pub fn with_files(mut self, files: HashMap<i64, PathBuf>) -> Self {
        self.files = Arc::new(files);
        self
    }

    /// The file that has the definition with this id; `None` if the cluster keeps it itself.
    pub fn source_file(&self, id: i64) -> Option<&Path> {
        self.files.get(&id).map(PathBuf::as_path)
    }

    /// The same set with this definition instead of the one that has its id.
    #[must_use]
    pub fn with_definition(&self, draft: Arc<RegisteredService>) -> Self {
        self.rebuild(draft.id, Some(draft))
    }

    /// The same set without the definition that has this id.
    #[must_use]
    pub fn without_definition(&self, id: i64) -> Self {
        self.rebuild(id, None)
    }

    fn rebuild(&self, id: i64, replacement: Option<Arc<RegisteredService>>) -> Self {
        let others = self.ordered.iter().filter(|other| other.id != id);
        let services = others.cloned().chain(replacement).collect();
        Self {
            has_unknown_urls: self.has_unknown_urls,
            files: Arc::clone(&self.files),
            ..Self::from_shared(services)
        }
    }

    /// Switches off all definitions for more than one host, because there are definitions whose URLs
    /// are unknown.
    #[must_use]
    pub fn with_unknown_urls(mut self) -> Self {
        self.has_unknown_urls = true;
        self
    }

    fn with_view(&self, visit: impl FnOnce(&ObservedDefinitions<'_>)) {
        visit(&ObservedDefinitions {
            services: &self.ordered,
            source_file: &|id| self.source_file(id),
            has_unreadable: self.has_unknown_urls || self.valid_count() < self.len(),
        });
    }

    /// The services in the order in which they are tried.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<RegisteredService>> {
        self.ordered.iter()
    }

    /// The number of services.
    pub fn len(&self) -> usize {
        self.ordered.len()
    }

    /// Whether there are no services.
    pub fn is_empty(&self) -> bool {
        self.ordered.is_empty()
    }

    /// The number of definitions in force.
    pub fn valid_count(&self) -> usize {
        let is_valid =
            |service: &&Arc<RegisteredService>| service.status == DefinitionStatus::Valid;
        self.ordered.iter().filter(is_valid).count()
    }

    /// The first service that covers a URL, and how many were tried.
    pub fn search(&self, url: &str) -> ServiceSearch<'_> {
        let mut tried = 0;
        let result = self.lookup(url, ServiceProtocol::Cas, &[], &mut tried);
        if let Err(
            error @ (ServiceLookupError::Undecidable(_) | ServiceLookupError::TooManyPatterns),
        ) = &result
        {
            // Log reference: tickets/service-url | A service sent an [ambiguous URL](http.md#service-urls) | Correct the URL in the service
            tracing::warn!("service URL refused: {error}");
        }
        ServiceSearch {
            found: result.ok(),
            tried,
        }
    }

    /// Decides for a URL, or for an entity id when it is `asked` for SAML 2. Definitions with an id in `except` do not
    /// count.
    fn lookup(
        &self,
        name: &str,
        protocol: ServiceProtocol,
        excluded: &[i64],
        tried: &mut usize,
    ) -> Result<&Arc<RegisteredService>, ServiceLookupError> {
        let mut backtracking = 0;
        let mut skipped: Vec<&RegisteredService> = Vec::new();
        for position in self.index.candidates(name) {
            let Some(service) = self.ordered.get(position as usize) else {
                continue;
            };
            let Some(status) = service.status_for(protocol) else {
                continue;
            };
            if excluded.contains(&service.id) && status == DefinitionStatus::Valid {
                continue;
            }
            *tried += 1;
            backtracking += usize::from(service.backtracks());
            if backtracking > MAX_BACKTRACKING_PATTERNS {
                return Err(ServiceLookupError::TooManyPatterns);
            }
            match service.matches(name) {
                Ok(true) if status == DefinitionStatus::Skipped => skipped.push(service),
                Ok(true) => return self.check_match(service, &skipped, name),
                Ok(false) => {}
                Err(_) => return Err(ServiceLookupError::Undecidable(service.id)),
            }
        }
        Err(skipped
            .first()
            .map_or(ServiceLookupError::NotRegistered, |service| {
                ServiceLookupError::Skipped(service.id)
            }))
    }

    /// Whether the first service that covers a URL may serve it.
    fn check_match<'s>(
        &self,
        service: &'s Arc<RegisteredService>,
        skipped: &[&RegisteredService],
        url: &str,
    ) -> Result<&'s Arc<RegisteredService>, ServiceLookupError> {
        let candidate = UrlMatch { service, url };
        let is_narrower = |other: &&&RegisteredService| {
            candidate.is_wider_than(&UrlMatch {
                service: other,
                url,
            })
        };
        if let Some(other) = skipped.iter().find(is_narrower) {
            return Err(ServiceLookupError::BlockedBySkipped {
                skipped: other.id,
                wider: service.id,
            });
        }
        if self.has_unknown_urls && !service.is_single_host() {
            return Err(ServiceLookupError::MultiHostDisabled(service.id));
        }
        Ok(service)
    }

    /// The definition for a URL without `;jsessionid`. `plain` is the URL as servers read it, when that
    /// differs.
    ///
    /// *Security*: the sender of a request chooses the spelling of the URL. When the spelling would
    /// decide which definition applies, none does, unless the definition itself contains this spelling
    /// and is the narrower one or has the same rules.
    ///
    /// # Errors
    /// Why no definition applies.
    pub fn definition_for(
        &self,
        url: &str,
        normalized: Option<&str>,
    ) -> Result<&Arc<RegisteredService>, ServiceLookupError> {
        let lookup = |url| self.lookup(url, ServiceProtocol::Cas, &[], &mut 0);
        let found = lookup(url)?;
        let Some(normalized) = normalized else {
            return Ok(found);
        };
        let raw_match = UrlMatch {
            service: found,
            url,
        };
        let conflict = |other: &RegisteredService| ServiceLookupError::AmbiguousUrl {
            found: found.id,
            other: other.id,
        };
        // Plain, except for what the definition itself spells differently.
        let respelled = raw_match.partly_normalized();
        let is_found = |other: &Arc<RegisteredService>| Arc::ptr_eq(other, found);
        if let Some(respelled) = &respelled {
            match lookup(respelled) {
                Ok(service) if !is_found(service) => return Err(conflict(service)),
                Ok(_) | Err(ServiceLookupError::NotRegistered) => {}
                Err(error) => return Err(error),
            }
        }
        // A definition may cover one spelling only; then there is no other one to compare.
        let other = match lookup(normalized) {
            Ok(other) if !is_found(other) => other,
            Ok(_) | Err(ServiceLookupError::NotRegistered) => return Ok(found),
            Err(error) => return Err(error),
        };
        let normalized_match = UrlMatch {
            service: other,
            url: normalized,
        };
        let is_harmless = (normalized_match.is_wider_than(&raw_match)
            && !raw_match.is_wider_than(&normalized_match))
            || overlap::have_same_rules(found, other);
        if respelled.is_some() && is_harmless {
            return Ok(found);
        }
        Err(conflict(other))
    }

    /// The definition for a service provider; see [`ServiceRegistry::service_provider`].
    ///
    /// # Errors
    /// Why no definition applies.
    pub fn service_provider(
        &self,
        entity_id: &str,
        excluded: &[i64],
    ) -> Result<&Arc<RegisteredService>, ServiceLookupError> {
        self.lookup(entity_id, ServiceProtocol::Saml, excluded, &mut 0)
    }

    /// The definition for a client; see [`ServiceRegistry::client`].
    pub fn client(&self, client_id: &str) -> Option<&Arc<RegisteredService>> {
        self.by_client.get(client_id)
    }
}

/// The result of a search.
#[derive(Debug, Clone, Copy)]
pub struct ServiceSearch<'s> {
    /// The service.
    pub found: Option<&'s Arc<RegisteredService>>,
    /// The number of definitions that were compared with the URL.
    pub tried: usize,
}

/// The set in force; cheap to read, replaced as a whole.
#[derive(Debug, Default)]
pub struct ServiceRegistry {
    current: ArcSwap<RegistrySnapshot>,
    /// What somebody is about to add.
    pub reservations: IdentityReservations,
    /// When services were disabled or deleted.
    pub generations: ServiceGenerations,
    changed: watch::Sender<()>,
}

impl ServiceRegistry {
    /// A registry with a first set.
    pub fn new(snapshot: RegistrySnapshot) -> Self {
        Self {
            current: ArcSwap::from_pointee(snapshot),
            reservations: IdentityReservations::default(),
            generations: ServiceGenerations::default(),
            changed: watch::Sender::default(),
        }
    }

    /// Tells when another set is in force.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Puts another set in force; readers of the old one continue with it.
    pub fn replace(&self, snapshot: RegistrySnapshot) {
        let snapshot = Arc::new(snapshot);
        self.current.store(Arc::clone(&snapshot));
        // Afterwards, so that no request gets a token from the old set after the noted time.
        snapshot.with_view(|definitions| self.generations.observe(definitions));
        self.changed.send_replace(());
    }

    /// Notes from now on when a service is disabled or deleted. `now` gives the ticket time.
    pub fn watch_generations(&self, now: impl Fn() -> WallMs + Send + 'static) {
        self.snapshot()
            .with_view(|definitions| self.generations.start(Box::new(now), definitions));
    }

    /// The set in force.
    pub fn snapshot(&self) -> Arc<RegistrySnapshot> {
        self.current.load_full()
    }

    /// The definition for a URL; see [`RegistrySnapshot::definition_for`].
    ///
    /// # Errors
    /// Why no definition applies.
    pub fn definition_for(
        &self,
        url: &str,
        normalized: Option<&str>,
    ) -> Result<Arc<RegisteredService>, ServiceLookupError> {
        self.current.load().definition_for(url, normalized).cloned()
    }

    /// The definition for the URL of a CAS service. Logs why a URL is refused that some definition covers.
    pub fn cas_service(&self, url: &ServiceUrl) -> Option<Arc<RegisteredService>> {
        match self.definition_for(&url.matchable(), url.normalized().as_deref()) {
            Ok(service) => Some(service),
            Err(ServiceLookupError::NotRegistered) => None,
            Err(error) => {
                tracing::warn!("service URL refused: {error}");
                None
            }
        }
    }

    /// The definition for a SAML 2 service provider with this entity id. It may be disabled, expired or refused, as for a
    /// URL: ask [`RegisteredService::access`].
    ///
    /// `without` has the ids of definitions whose metadata does not contain the entity: the next one counts then, as in
    /// Apereo CAS. So several federations can each have a definition for all their providers.
    ///
    /// *Security*: a definition may be in `without` only after all its metadata was read. Otherwise a source that is out of
    /// reach would hand its providers to a definition that may be less strict.
    ///
    /// # Errors
    /// Why no definition applies.
    pub fn service_provider(
        &self,
        entity_id: &str,
        excluded: &[i64],
    ) -> Result<Arc<RegisteredService>, ServiceLookupError> {
        let snapshot = self.current.load();
        snapshot.service_provider(entity_id, excluded).cloned()
    }

    /// The definition for the client of OpenID Connect or OAuth 2 with this id. It may be disabled, expired or refused: ask
    /// [`RegisteredService::allows_request`] or [`RegisteredService::access`], and [`RegisteredService::allows_redirect_uri`] about
    /// its address.
    pub fn client(&self, client_id: &str) -> Option<Arc<RegisteredService>> {
        self.current.load().client(client_id).cloned()
    }

    /// The service that covers a URL, which must already be without `;jsessionid`.
    pub fn find(&self, url: &str) -> Option<Arc<RegisteredService>> {
        self.current.load().search(url).found.cloned()
    }

    /// The definition under which an application got its ticket. This is usually the one that covers
    /// its URL. When definitions have changed meanwhile, or the URL contains a session, the key
    /// decides.
    pub fn find_visited(
        &self,
        key: ServiceKey,
        visit: &ServiceUse,
    ) -> Option<Arc<RegisteredService>> {
        // Nodes of the previous release use one key for both kinds of tickets.
        let has_key = |service: &RegisteredService| {
            visit.key(service.id) == key || ServiceKey::new(service.id, &visit.url) == key
        };
        self.find(&strip_jsessionid(&visit.url))
            .filter(|service| has_key(service))
            .or_else(|| {
                let snapshot = self.snapshot();
                snapshot.iter().find(|service| has_key(service)).cloned()
            })
    }

    /// The service with an id.
    pub fn by_id(&self, id: i64) -> Option<Arc<RegisteredService>> {
        self.current.load().by_id.get(&id).cloned()
    }
}

#[cfg(test)]
mod tests;
