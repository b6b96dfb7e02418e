//! Tracks service generations, which revoke long-lived credentials.
//!
//! Disabling or deleting a service ends its generation, and so invalidates every token and PGT
//! issued until then. An edit or an unreadable file does not.
//!
//! A generation is identified by the ticket time of its end. Each node records the changes that it
//! observes, and the latest time wins. The versions of a stored definition also carry this time,
//! for nodes that did not observe the change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use castor_proto::time::TicketTime;

use super::RegisteredService;
use super::definition::DefinitionStatus;
use super::stored::StoredDefinition;

/// Beyond this limit, the oldest end times are dropped.
const MAX_TRACKED_SERVICES: usize = 10_000;

/// For each service id, when its last generation ended.
pub type GenerationEnds = BTreeMap<i64, TicketTime>;

/// The generation end times known to this node.
#[derive(Default)]
pub struct ServiceGenerations {
    ends: ArcSwap<GenerationEnds>,
    observer: Mutex<Option<GenerationObserver>>,
}

struct GenerationObserver {
    now: Box<dyn Fn() -> TicketTime + Send>,
    /// The services that were last seen enabled, with their files.
    enabled: BTreeMap<i64, Option<PathBuf>>,
}

impl std::fmt::Debug for ServiceGenerations {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.ends.load().fmt(f)
    }
}

/// A view of the current registry snapshot.
pub(crate) struct ObservedDefinitions<'a> {
    pub(crate) services: &'a [Arc<RegisteredService>],
    pub(crate) source_file: &'a dyn Fn(i64) -> Option<&'a Path>,
    /// Whether a file cannot be read, so that a missing id may be in it.
    pub(crate) has_unreadable: bool,
}

impl ServiceGenerations {
    /// Returns whether a service's generation has ended since a credential was issued.
    pub fn has_ended(&self, service: i64, issued_at: TicketTime) -> bool {
        self.ends
            .load()
            .get(&service)
            .is_some_and(|end| issued_at <= *end)
    }

    /// Returns all known end times.
    pub fn ends(&self) -> Arc<GenerationEnds> {
        self.ends.load_full()
    }

    /// Merges end times, keeping the latest for each service.
    pub fn merge(&self, remote: &GenerationEnds) {
        self.ends.rcu(|current| {
            let mut merged = GenerationEnds::clone(current);
            for (service, end) in remote {
                merged
                    .entry(*service)
                    .and_modify(|recorded| *recorded = (*recorded).max(*end))
                    .or_insert(*end);
            }
            if merged.len() > MAX_TRACKED_SERVICES {
                let mut newest: Vec<_> = merged.into_iter().collect();
                newest.sort_unstable_by_key(|(service, end)| std::cmp::Reverse((*end, *service)));
                merged = newest.into_iter().take(MAX_TRACKED_SERVICES).collect();
            }
            merged
        });
    }

    /// Starts observing. A service that is disabled now may have been disabled while no node was
    /// running, so its generation ends. If it already has an end time, nothing changes, because
    /// this node's file may just be outdated.
    pub(crate) fn start(
        &self,
        now: Box<dyn Fn() -> TicketTime + Send>,
        definitions: &ObservedDefinitions<'_>,
    ) {
        let recorded = self.ends.load();
        let enabled = credential_holders(definitions)
            .filter(|service| !recorded.contains_key(&service.id))
            .map(|service| (service.id, None))
            .collect();
        *self.observer.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(GenerationObserver { now, enabled });
        self.observe(definitions);
    }

    /// Ends the generation of each service that was disabled or deleted since the last call.
    pub(crate) fn observe(&self, definitions: &ObservedDefinitions<'_>) {
        let mut observer = self.observer.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(GenerationObserver { now, enabled }) = observer.as_mut() else {
            return;
        };
        let mut disabled_by_id = BTreeMap::new();
        for service in definitions.services {
            *disabled_by_id.entry(service.id).or_insert(false) |= is_disabled(service);
        }
        let has_ended = |id: &i64, file: &mut Option<PathBuf>| match disabled_by_id.get(id) {
            Some(is_disabled) => *is_disabled,
            None => {
                !(definitions.has_unreadable && file.as_ref().is_some_and(|file| file.exists()))
            }
        };
        let ends: GenerationEnds = enabled
            .extract_if(.., has_ended)
            .map(|(id, _)| (id, now()))
            .collect();
        for service in ends.keys() {
            tracing::info!(
                service,
                "a service was disabled or deleted, so its tokens are revoked"
            );
        }
        self.merge(&ends);
        for service in credential_holders(definitions).filter(|service| service.access.is_enabled())
        {
            enabled.insert(
                service.id,
                (definitions.source_file)(service.id).map(Path::to_owned),
            );
        }
    }
}

/// What a stored definition means for the credentials of its service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceState {
    /// Disabled or deleted.
    Inactive,
    /// Enabled, and gets no credentials that outlast a login.
    WithoutCredentials,
    /// An enabled OAuth client or CAS proxy.
    WithCredentials,
}

impl ServiceState {
    /// Parses a definition, which is `None` if it was deleted.
    pub fn parse(definition: Option<&StoredDefinition>) -> Self {
        let Some(definition) = definition else {
            return Self::Inactive;
        };
        match definition.parse().service {
            Some(service) if is_disabled(&service) => Self::Inactive,
            Some(service) if holds_credentials(&service) => Self::WithCredentials,
            _ => Self::WithoutCredentials,
        }
    }
}

/// Returns whether a service is disabled on purpose, rather than by an error in its definition.
pub fn is_disabled(service: &RegisteredService) -> bool {
    service.status == DefinitionStatus::Valid && !service.access.is_enabled()
}

/// Returns whether the service receives long-lived credentials, as OAuth clients and CAS proxies
/// do.
fn holds_credentials(service: &RegisteredService) -> bool {
    service.status == DefinitionStatus::Valid
        && (service.oidc.is_some() || service.proxy.may_proxy())
}

fn credential_holders<'a>(
    definitions: &ObservedDefinitions<'a>,
) -> impl Iterator<Item = &'a Arc<RegisteredService>> {
    let services = definitions.services.iter();
    services.filter(|service| holds_credentials(service))
}
