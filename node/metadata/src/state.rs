//! What a node has read of a feed, and under which conditions.

use std::collections::BTreeMap;
use std::sync::Arc;

use castor_saml::keys::Certificate;
use castor_saml::metadata::ServiceProvider;
use castor_services::RegisteredService;
use jiff::Timestamp;

use super::Unknown;
use super::copy::Copy;
use super::entity::{Entities, Entity};
use super::feed::Feed;

/// What decides which texts are accepted, and which of their entities are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Conditions {
    /// `None` if nobody has to sign, or while the certificates cannot be read.
    signers: Option<Vec<Certificate>>,
    /// What the definitions cover, and how they say it.
    covered: Vec<[serde_json::Value; 2]>,
}

impl Conditions {
    pub(crate) fn of(feed: &Feed, services: &[Arc<RegisteredService>]) -> Self {
        let covered = services.iter().map(|service| {
            ["serviceId", "matchingStrategy"].map(|field| service.document[field].clone())
        });
        Self {
            signers: feed.signers().ok().flatten(),
            covered: covered.collect(),
        }
    }
}

/// What was read of one copy.
#[derive(Clone, Debug)]
pub(crate) struct Read {
    pub(crate) copy: Copy,
    pub(crate) entities: Arc<Entities>,
    /// Whether these are the entities of this very copy.
    pub(crate) is_current: bool,
    /// When this copy was refused under the present conditions.
    pub(crate) refused: Option<Timestamp>,
}

/// What is known of a feed.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// The last copy that could be used.
    pub(crate) entities: Arc<Entities>,
    /// Why the latest copy could not be used.
    pub(crate) problem: Option<String>,
    /// Files with a problem are not read again before this time, unless they change.
    pub(crate) retry: Option<Timestamp>,
    /// Tells whether a file has changed.
    pub(crate) mark: String,
    /// Whether each application has a text of its own, so that a problem with one says nothing about another.
    pub(crate) is_asked: bool,
    /// What was fetched, by URL.
    pub(crate) copies: BTreeMap<String, Read>,
    /// When a file or a definition was read last.
    pub(crate) since: Option<Timestamp>,
    pub(crate) conditions: Conditions,
    /// The definitions that take entities from it, in the order in which they are tried.
    pub(crate) definitions: Vec<Arc<RegisteredService>>,
    /// The entity ids that have a definition of their own among these.
    pub(crate) named: Vec<String>,
}

impl State {
    /// What of this still counts: nothing if a key was removed, which may have signed it. If anything else has changed, all
    /// texts are read again.
    pub(crate) fn under(&self, conditions: &Conditions) -> Option<Self> {
        if let (Some(old), Some(new)) = (&self.conditions.signers, &conditions.signers)
            && old.iter().any(|signer| !new.contains(signer))
        {
            return None;
        }
        let mut state = self.clone();
        if self.conditions != *conditions {
            // No file has this mark.
            state.mark = "read again".to_owned();
            for read in state.copies.values_mut() {
                (read.is_current, read.refused) = (false, None);
            }
        }
        Some(state)
    }

    /// Remembers under which conditions it was read.
    pub(crate) fn read_under(mut self, conditions: Conditions, before: Option<&Self>) -> Self {
        let former = before.and_then(|before| before.conditions.signers.clone());
        self.conditions = Conditions {
            signers: conditions.signers.or(former),
            ..conditions
        };
        self
    }

    /// A service provider; `None` if the feed, whose state this is, does not have it.
    pub(crate) fn find(
        &self,
        feed: &Feed,
        entity_id: &str,
        now: Timestamp,
    ) -> Result<Option<Arc<ServiceProvider>>, Unknown> {
        match (self.entities.get(entity_id), &self.problem) {
            // The part that cannot be read may have it.
            (None, Some(problem)) if !self.is_asked => Err(Unknown::Metadata(problem.clone())),
            (None, _) => Ok(None),
            (Some(entity), _) => {
                let provider = feed.usable(entity, now).and_then(Entity::provider);
                let provider = provider.map_err(|error| Unknown::Metadata(error.to_string()));
                provider.map(Some)
            }
        }
    }

    /// The copy that has an application.
    pub(crate) fn copy_of(&self, feed: &Feed, entity_id: &str) -> Option<&Copy> {
        Some(&self.copies.get(&feed.url_of(entity_id)?)?.copy)
    }
}
