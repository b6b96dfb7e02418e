//! The metadata that a node has loaded from one feed.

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

/// The inputs that determine which documents are accepted, and which of their entities are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LoadConditions {
    /// `None` if no signature is required, or the certificates cannot be read.
    signers: Option<Vec<Certificate>>,
    /// The `serviceId` and `matchingStrategy` of each definition.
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

/// The entities loaded from one cache entry.
#[derive(Clone, Debug)]
pub(crate) struct LoadedEntry {
    pub(crate) cached: CachedMetadata,
    pub(crate) entities: Arc<SpEntities>,
    /// False if the entities are left over from an earlier version or other conditions.
    pub(crate) is_current: bool,
    /// When the entry was rejected under the current conditions.
    pub(crate) rejected_at: Option<Timestamp>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct FeedState {
    /// The SPs from the last usable metadata.
    pub(crate) entities: Arc<SpEntities>,
    /// Why the latest metadata is unusable.
    pub(crate) problem: Option<String>,
    /// Unchanged files with a problem are not read again before this time.
    pub(crate) retry_at: Option<Timestamp>,
    /// Detects changes to the files.
    pub(crate) fingerprint: String,
    /// With MDQ each SP has its own document, so a problem with one does not affect the others.
    pub(crate) is_mdq: bool,
    /// The loaded cache entries, by URL.
    pub(crate) entries: BTreeMap<String, LoadedEntry>,
    /// When local metadata was last loaded.
    pub(crate) loaded_at: Option<Timestamp>,
    pub(crate) conditions: LoadConditions,
    /// The definitions that use this feed, in evaluation order.
    pub(crate) definitions: Vec<Arc<RegisteredService>>,
    /// The entity ids that have a definition of their own among `definitions`.
    pub(crate) explicit_ids: Vec<String>,
}

impl FeedState {
    /// Returns the state to keep under new conditions. If a signer was removed, nothing is kept,
    /// because it may have signed the metadata. Any other change forces a reload.
    pub(crate) fn carry_over(&self, conditions: &LoadConditions) -> Option<Self> {
        if let (Some(old), Some(new)) = (&self.conditions.signers, &conditions.signers)
            && old.iter().any(|signer| !new.contains(signer))
        {
            return None;
        }
        let mut state = self.clone();
        if self.conditions != *conditions {
            // This matches no real fingerprint.
            state.fingerprint = "read again".to_owned();
            for entry in state.entries.values_mut() {
                (entry.is_current, entry.rejected_at) = (false, None);
            }
        }
        Some(state)
    }

    /// Records the conditions under which the state was loaded.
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

    /// Returns an SP, or `None` if the feed does not have it.
    pub(crate) fn find(
        &self,
        feed: &MetadataFeed,
        entity_id: &str,
        now: Timestamp,
    ) -> Result<Option<Arc<ServiceProvider>>, SpLookupError> {
        match (self.entities.get(entity_id), &self.problem) {
            // The SP may be in the part that failed to load.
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

    /// Returns the cache entry that contains an SP.
    pub(crate) fn cached_entry(
        &self,
        feed: &MetadataFeed,
        entity_id: &str,
    ) -> Option<&CachedMetadata> {
        Some(&self.entries.get(&feed.url_for(entity_id)?)?.cached)
    }
}
