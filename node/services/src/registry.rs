//! The registered services in force.
//!
//! Readers take a snapshot without waiting; a reload replaces the whole set at once. Services are
//! tried in ascending order of `evaluationOrder`, then name in one case, then pattern, then id, and
//! the first that covers the URL counts. An [`Index`] leaves out those that cannot cover it. When a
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

use super::definition::{Protocol, RegisteredService, Standing};
use super::generations::{Definitions, Generations};
use super::index::Index;
use super::rivals::{self, Claim};
use super::service_url::ServiceUrl;
use super::twins::Making;
use super::url::without_session;

/// Most patterns with backtracking that are tried for one URL: this limits the time.
const BACKTRACKING_MAX: usize = 256;

/// An unchanging set of services, sorted.
#[derive(Debug, Default)]
pub struct Snapshot {
    ordered: Vec<Arc<RegisteredService>>,
    index: Index,
    by_id: HashMap<i64, Arc<RegisteredService>>,
    by_client: HashMap<String, Arc<RegisteredService>>,
    /// Whether there are definitions whose URLs are unknown.
    is_blind: bool,
    /// The files that definitions come from, by id.
    files: Arc<HashMap<i64, PathBuf>>,
}

/// Why no definition applies to a URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Uncovered {
    /// No definition covers it.
    #[error("no service definition matches")]
    Unknown,
    /// It cannot be decided.
    #[error(
        "the serviceId of definition {0} cannot be evaluated for it within the matching limits"
    )]
    TooHard(i64),
    /// Too many patterns would have to be tried.
    #[error(
        "more than {BACKTRACKING_MAX} patterns with look-around or the like would have to be tried"
    )]
    TooMany,
    /// A definition that is not in force for this protocol covers it.
    #[error(
        "definition {aside} matches but is not active, and the next match, {wider}, is broader: \
         repair or remove {aside}, or add an equally specific definition"
    )]
    Aside {
        /// The definition that is not in force.
        aside: i64,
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
    Blind(i64),
    /// Written as servers read it, the URL belongs to another definition.
    #[error(
        "definition {found} matches the URL as written, but definition {other} matches its \
         normalized form: host in lower case, no default port, path decoded, slashes instead of \
         backslashes, no empty segments"
    )]
    Spelling {
        /// The definition for this spelling.
        found: i64,
        /// The definition for the other spelling.
        other: i64,
    },
}

impl Snapshot {
    /// Sorts services. The loader guarantees that ids are unique.
    pub fn new(services: Vec<RegisteredService>) -> Self {
        Self::of(services.into_iter().map(Arc::new).collect())
    }

    /// The same for services that others have as well.
    pub(super) fn of(mut ordered: Vec<Arc<RegisteredService>>) -> Self {
        ordered.sort_by_cached_key(|service| {
            (
                service.evaluation_order,
                service.sorted_by(),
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
            if service.standing == Standing::Good {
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
            if service.seniority() < entry.seniority() {
                *entry = Arc::clone(service);
            }
        }
        Self {
            index: Index::new(&ordered),
            ordered,
            by_id,
            by_client,
            is_blind: false,
            files: Arc::default(),
        }
    }

    /// Remembers which definitions come from files.
    #[must_use]
    pub fn from_files(mut self, files: HashMap<i64, PathBuf>) -> Self {
        self.files = Arc::new(files);
        self
    }

    /// The file that has the definition with this id; `None` if the cluster keeps it itself.
    pub fn file_of(&self, id: i64) -> Option<&Path> {
        self.files.get(&id).map(PathBuf::as_path)
    }

    /// The same set with this definition instead of the one that has its id.
    #[must_use]
    pub fn with(&self, draft: Arc<RegisteredService>) -> Self {
        self.changed(draft.id, Some(draft))
    }

    /// The same set without the definition that has this id.
    #[must_use]
    pub fn without(&self, id: i64) -> Self {
        self.changed(id, None)
    }

    fn changed(&self, id: i64, instead: Option<Arc<RegisteredService>>) -> Self {
        let others = self.ordered.iter().filter(|other| other.id != id);
        let all = others.cloned().chain(instead).collect();
        Self {
            is_blind: self.is_blind,
            files: Arc::clone(&self.files),
            ..Self::of(all)
        }
    }

    /// Switches off all definitions for more than one host, because there are definitions whose URLs
    /// are unknown.
    #[must_use]
    pub fn blind(mut self) -> Self {
        self.is_blind = true;
        self
    }

    fn describe(&self, to: impl FnOnce(&Definitions<'_>)) {
        to(&Definitions {
            all: &self.ordered,
            file_of: &|id| self.file_of(id),
            has_unreadable: self.is_blind || self.in_force() < self.len(),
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
    pub fn in_force(&self) -> usize {
        let good = |service: &&Arc<RegisteredService>| service.standing == Standing::Good;
        self.ordered.iter().filter(good).count()
    }

    /// The first service that covers a URL, and how many were tried.
    pub fn search(&self, url: &str) -> Search<'_> {
        let mut tried = 0;
        let decided = self.decide(url, Protocol::Cas, &[], &mut tried);
        if let Err(error @ (Uncovered::TooHard(_) | Uncovered::TooMany)) = &decided {
            // Log reference: tickets/service-url | A service sent an [ambiguous URL](http.md#service-urls) | Correct the URL in the service
            tracing::warn!("service URL refused: {error}");
        }
        Search {
            found: decided.ok(),
            tried,
        }
    }

    /// Decides for a URL, or for an entity id when it is `asked` for SAML 2. Definitions with an id in `except` do not
    /// count.
    fn decide(
        &self,
        name: &str,
        asked: Protocol,
        except: &[i64],
        tried: &mut usize,
    ) -> Result<&Arc<RegisteredService>, Uncovered> {
        let mut backtracking = 0;
        let mut aside: Vec<&RegisteredService> = Vec::new();
        for position in self.index.candidates(name) {
            let Some(service) = self.ordered.get(position as usize) else {
                continue;
            };
            let Some(standing) = service.standing_for(asked) else {
                continue;
            };
            if except.contains(&service.id) && standing == Standing::Good {
                continue;
            }
            *tried += 1;
            backtracking += usize::from(service.backtracks());
            if backtracking > BACKTRACKING_MAX {
                return Err(Uncovered::TooMany);
            }
            match service.covers(name) {
                Ok(true) if standing == Standing::Aside => aside.push(service),
                Ok(true) => return self.admit(service, &aside, name),
                Ok(false) => {}
                Err(_) => return Err(Uncovered::TooHard(service.id)),
            }
        }
        Err(aside
            .first()
            .map_or(Uncovered::Unknown, |service| Uncovered::Skipped(service.id)))
    }

    /// Whether the first service that covers a URL may serve it.
    fn admit<'s>(
        &self,
        service: &'s Arc<RegisteredService>,
        aside: &[&RegisteredService],
        url: &str,
    ) -> Result<&'s Arc<RegisteredService>, Uncovered> {
        let claim = Claim { service, url };
        let narrower = |other: &&&RegisteredService| {
            claim.is_wider_than(&Claim {
                service: other,
                url,
            })
        };
        if let Some(other) = aside.iter().find(narrower) {
            return Err(Uncovered::Aside {
                aside: other.id,
                wider: service.id,
            });
        }
        if self.is_blind && !service.is_narrow() {
            return Err(Uncovered::Blind(service.id));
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
        plain: Option<&str>,
    ) -> Result<&Arc<RegisteredService>, Uncovered> {
        let decide = |url| self.decide(url, Protocol::Cas, &[], &mut 0);
        let found = decide(url)?;
        let Some(plain) = plain else {
            return Ok(found);
        };
        let own = Claim {
            service: found,
            url,
        };
        let conflict = |other: &RegisteredService| Uncovered::Spelling {
            found: found.id,
            other: other.id,
        };
        // Plain, except for what the definition itself spells differently.
        let respelled = own.respelled();
        let is_found = |other: &Arc<RegisteredService>| Arc::ptr_eq(other, found);
        if let Some(respelled) = &respelled {
            match decide(respelled) {
                Ok(again) if !is_found(again) => return Err(conflict(again)),
                Ok(_) | Err(Uncovered::Unknown) => {}
                Err(error) => return Err(error),
            }
        }
        // A definition may cover one spelling only; then there is no other one to compare.
        let other = match decide(plain) {
            Ok(other) if !is_found(other) => other,
            Ok(_) | Err(Uncovered::Unknown) => return Ok(found),
            Err(error) => return Err(error),
        };
        let others = Claim {
            service: other,
            url: plain,
        };
        let is_harmless = (others.is_wider_than(&own) && !own.is_wider_than(&others))
            || rivals::have_same_rules(found, other);
        if respelled.is_some() && is_harmless {
            return Ok(found);
        }
        Err(conflict(other))
    }

    /// The definition for a service provider; see [`Registry::service_provider`].
    ///
    /// # Errors
    /// Why no definition applies.
    pub fn service_provider(
        &self,
        entity_id: &str,
        without: &[i64],
    ) -> Result<&Arc<RegisteredService>, Uncovered> {
        self.decide(entity_id, Protocol::Saml, without, &mut 0)
    }

    /// The definition for a client; see [`Registry::client`].
    pub fn client(&self, client_id: &str) -> Option<&Arc<RegisteredService>> {
        self.by_client.get(client_id)
    }
}

/// The result of a search.
#[derive(Debug, Clone, Copy)]
pub struct Search<'s> {
    /// The service.
    pub found: Option<&'s Arc<RegisteredService>>,
    /// The number of definitions that were compared with the URL.
    pub tried: usize,
}

/// The set in force; cheap to read, replaced as a whole.
#[derive(Debug, Default)]
pub struct Registry {
    current: ArcSwap<Snapshot>,
    /// What somebody is about to add.
    pub making: Making,
    /// When services were disabled or deleted.
    pub generations: Generations,
    changed: watch::Sender<()>,
}

impl Registry {
    /// A registry with a first set.
    pub fn new(snapshot: Snapshot) -> Self {
        Self {
            current: ArcSwap::from_pointee(snapshot),
            making: Making::default(),
            generations: Generations::default(),
            changed: watch::Sender::default(),
        }
    }

    /// Tells when another set is in force.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Puts another set in force; readers of the old one continue with it.
    pub fn replace(&self, snapshot: Snapshot) {
        let snapshot = Arc::new(snapshot);
        self.current.store(Arc::clone(&snapshot));
        // Afterwards, so that no request gets a token from the old set after the noted time.
        snapshot.describe(|definitions| self.generations.observe(definitions));
        self.changed.send_replace(());
    }

    /// Notes from now on when a service is disabled or deleted. `now` gives the ticket time.
    pub fn watch_generations(&self, now: impl Fn() -> WallMs + Send + 'static) {
        self.snapshot()
            .describe(|definitions| self.generations.start(Box::new(now), definitions));
    }

    /// The set in force.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.current.load_full()
    }

    /// The definition for a URL; see [`Snapshot::definition_for`].
    ///
    /// # Errors
    /// Why no definition applies.
    pub fn definition_for(
        &self,
        url: &str,
        plain: Option<&str>,
    ) -> Result<Arc<RegisteredService>, Uncovered> {
        self.current.load().definition_for(url, plain).cloned()
    }

    /// The definition for the URL of a CAS service. Logs why a URL is refused that some definition covers.
    pub fn cas_service(&self, url: &ServiceUrl) -> Option<Arc<RegisteredService>> {
        match self.definition_for(&url.matchable(), url.plain().as_deref()) {
            Ok(service) => Some(service),
            Err(Uncovered::Unknown) => None,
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
        without: &[i64],
    ) -> Result<Arc<RegisteredService>, Uncovered> {
        let snapshot = self.current.load();
        snapshot.service_provider(entity_id, without).cloned()
    }

    /// The definition for the client of OpenID Connect or OAuth 2 with this id. It may be disabled, expired or refused: ask
    /// [`RegisteredService::is_open`] or [`RegisteredService::access`], and [`RegisteredService::takes_redirect_uri`] about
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
    pub fn of_visit(&self, key: ServiceKey, used: &ServiceUse) -> Option<Arc<RegisteredService>> {
        // Nodes of the previous release use one key for both kinds of tickets.
        let is_it = |service: &RegisteredService| {
            used.key(service.id) == key || ServiceKey::new(service.id, &used.url) == key
        };
        self.find(&without_session(&used.url))
            .filter(|service| is_it(service))
            .or_else(|| {
                let snapshot = self.snapshot();
                snapshot.iter().find(|service| is_it(service)).cloned()
            })
    }

    /// The service with an id.
    pub fn by_id(&self, id: i64) -> Option<Arc<RegisteredService>> {
        self.current.load().by_id.get(&id).cloned()
    }
}

#[cfg(test)]
mod tests;
