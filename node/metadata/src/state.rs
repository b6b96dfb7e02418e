//! What a node has read of a feed, and under which conditions.

use std::collections::BTreeMap;
use std::sync::Arc;

use castor_saml::keys::Certificate;
use castor_saml::metadata::ServiceProvider;
use castor_services::RegisteredService;
use jiff::Timestamp;

use super::SpLookupError;
use super::cache::CachedMetadata;
use super::entity::{SpEntities, SpEntity};
use super::feed::MetadataFeed;

/// What decides which texts are accepted, and which of their entities are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LoadConditions {
    /// `None` if nobody has to sign, or while the certificates cannot be read.
    signers: Option<Vec<Certificate>>,
    /// What the definitions cover, and how they say it.
    patterns: Vec<[serde_json::Value; 2]>,
}

impl LoadConditions {
    pub(crate) fn new(feed: &MetadataFeed, services: &[Arc<RegisteredService>]) -> Self {
        let patterns = services.iter().map(|service| {
            ["serviceId", "matchingStrategy"].map(|field| service.document[field].clone())
        });
        Self {
            signers: feed.load_signers().ok().flatten(),
            patterns: patterns.collect(),
        }
    }
}

/// What was read of one copy.
#[derive(Clone, Debug)]
pub(crate) struct LoadedEntry {
    pub(crate) cached: CachedMetadata,
    pub(crate) entities: Arc<SpEntities>,
    /// Whether these are the entities of this very copy.
    pub(crate) is_current: bool,
    /// When this copy was refused under the present conditions.
    pub(crate) rejected_at: Option<Timestamp>,
}

/// What is known of a feed.
#[derive(Clone, Debug, Default)]
pub(crate) struct FeedState {
    /// The last copy that could be used.
    pub(crate) entities: Arc<SpEntities>,
    /// Why the latest copy could not be used.
    pub(crate) problem: Option<String>,
    /// Files with a problem are not read again before this time, unless they change.
    pub(crate) retry_at: Option<Timestamp>,
    /// Tells whether a file has changed.
    pub(crate) fingerprint: String,
    /// Whether each application has a text of its own, so that a problem with one says nothing about another.
    pub(crate) is_mdq: bool,
    /// What was fetched, by URL.
    pub(crate) entries: BTreeMap<String, LoadedEntry>,
    /// When a file or a definition was read last.
    pub(crate) loaded_at: Option<Timestamp>,
    pub(crate) conditions: LoadConditions,
    /// The definitions that take entities from it, in the order in which they are tried.
    pub(crate) definitions: Vec<Arc<RegisteredService>>,
    /// The entity ids that have a definition of their own among these.
    pub(crate) explicit_ids: Vec<String>,
}

impl FeedState {
    /// What of this still counts: nothing if a key was removed, which may have signed it. If anything else has changed, all
    /// texts are read again.
    pub(crate) fn carry_over(&self, conditions: &LoadConditions) -> Option<Self> {
        if let (Some(old), Some(new)) = (&self.conditions.signers, &conditions.signers)
            && old.iter().any(|signer| !new.contains(signer))
        {
            return None;
        }
        let mut state = self.clone();
        if self.conditions != *conditions {
            // No file has this mark.
            state.fingerprint = "read again".to_owned();
            for entry in state.entries.values_mut() {
                (entry.is_current, entry.rejected_at) = (false, None);
            }
        }
        Some(state)
    }

    /// Remembers under which conditions it was read.
    pub(crate) fn with_conditions(
        mut self,
        conditions: LoadConditions,
        previous: Option<&Self>,
    ) -> Self {
        let old_signers = previous.and_then(|previous| previous.conditions.signers.clone());
        self.conditions = LoadConditions {
            signers: conditions.signers.or(old_signers),
            ..conditions
        };
        self
    }

    /// A service provider; `None` if the feed, whose state this is, does not have it.
    pub(crate) fn find(
        &self,
        feed: &MetadataFeed,
        entity_id: &str,
        now: Timestamp,
    ) -> Result<Option<Arc<ServiceProvider>>, SpLookupError> {
        match (self.entities.get(entity_id), &self.problem) {
            // The part that cannot be read may have it.
            (None, Some(problem)) if !self.is_mdq => {
                Err(SpLookupError::InvalidMetadata(problem.clone()))
            }
            (None, _) => Ok(None),
            (Some(entity), _) => {
                let provider = feed.check_usable(entity, now).and_then(SpEntity::provider);
                let provider =
                    provider.map_err(|error| SpLookupError::InvalidMetadata(error.to_string()));
                provider.map(Some)
            }
        }
    }

    /// The copy that has an application.
    pub(crate) fn cached_entry(
        &self,
        feed: &MetadataFeed,
        entity_id: &str,
    ) -> Option<&CachedMetadata> {
        Some(&self.entries.get(&feed.url_for(entity_id)?)?.cached)
    }
}
