//! Loads remote metadata from the cluster's cache.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};

use super::entity::SpEntities;
use super::errors::FeedError;
use super::feed::MetadataFeed;
use super::state::{FeedState, LoadedEntry};
use castor_cluster::documents::Documents;

/// The delay before a rejected MDQ response is parsed again. The cause may be temporary, such as a
/// wrong clock.
const RETRY_INTERVAL: SignedDuration = SignedDuration::from_mins(10);

/// Loads the changed cache entries of a feed.
pub(crate) fn reload(
    feed: &MetadataFeed,
    documents: &Documents,
    old_state: Option<&FeedState>,
    now: Timestamp,
    filter: impl Fn(&str) -> bool + Sync,
) -> FeedState {
    let mut entries = feed.cached_entries(&documents.versions().read());
    let mut state = FeedState {
        is_mdq: feed.is_mdq(),
        ..FeedState::default()
    };
    if state.is_mdq {
        // An expired entry is fetched again at the SP's next login.
        entries.retain(|entry| !entry.is_expired(now));
        state.problem = feed.load_signers().err().map(|error| error.to_string());
    }
    // An empty cache is normal for MDQ, which fetches on demand.
    if entries.is_empty() && !state.is_mdq {
        state.problem = Some(format!("{}: not fetched yet", feed.source));
    }
    let is_recent = |then| now.duration_since(then).abs() < RETRY_INTERVAL;
    for cached in entries {
        let previous = old_state.and_then(|old_state| old_state.entries.get(&cached.url));
        if let Some(previous) = previous.filter(|entry| {
            entry.rejected_at.is_some_and(is_recent) && entry.cached.digest == cached.digest
        }) {
            let loaded = LoadedEntry {
                cached,
                ..previous.clone()
            };
            state.entries.insert(loaded.cached.url.clone(), loaded);
            continue;
        }
        let mut is_complete = false;
        let is_unchanged = |previous: &&LoadedEntry| {
            previous.is_current && previous.cached.digest == cached.digest
        };
        let loaded = previous
            .filter(is_unchanged)
            .map(|previous| Ok(Arc::clone(&previous.entities)));
        let loaded = loaded.unwrap_or_else(|| {
            // Accept an MDQ response only for the SP that was requested.
            let is_selected =
                |id: &str| filter(id) && feed.url_for(id).as_ref() == Some(&cached.url);
            let text = cached.load_text(documents.versions());
            is_complete = text.is_some();
            let text = text.ok_or(FeedError::NotReplicated)?;
            feed.load_entities(&text, cached.extract.as_ref(), now, is_selected)
                .map(Arc::new)
        });
        let is_current = loaded.is_ok();
        let entities = loaded.unwrap_or_else(|error| {
            // An MDQ response that became invalid, as after a key change, is fetched again on
            // demand.
            if !state.is_mdq {
                state.problem = Some(format!("{}: {error}", cached.url));
            }
            // Keep the previously loaded entities.
            previous.map_or_else(Arc::default, |previous| Arc::clone(&previous.entities))
        });
        let loaded = LoadedEntry {
            cached,
            entities,
            is_current,
            // Remember the rejection, because a key change can invalidate thousands of entries.
            rejected_at: (!is_current && is_complete && state.is_mdq && state.problem.is_none())
                .then_some(now),
        };
        state.entries.insert(loaded.cached.url.clone(), loaded);
    }
    state.entities = merge_entities(&state.entries);
    state
}

fn merge_entities(entries: &BTreeMap<String, LoadedEntry>) -> Arc<SpEntities> {
    match entries.values().next() {
        Some(only) if entries.len() == 1 => Arc::clone(&only.entities),
        _ => {
            let entities = entries.values().flat_map(|loaded| loaded.entities.iter());
            Arc::new(
                entities
                    .map(|(id, entity)| (id.clone(), entity.clone()))
                    .collect(),
            )
        }
    }
}
