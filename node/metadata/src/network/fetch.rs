//! Fetches one URL, validates the metadata, and stores it in the cluster.

use std::time::Duration;

use http::StatusCode;
use jiff::Timestamp;

use super::MetadataFetcher;
use super::download::{download, gunzip, gzip_original_len, max_body_bytes, parse_validators};
use crate::attempts::FetchOutcome;
use crate::cache::{CachedMetadata, DocumentContents};
use crate::errors::{FeedError, FetchError};
use crate::feed::{MetadataFeed, run_deprioritized};
use castor_cluster::documents::{DocumentChange, DocumentChangeError, Documents};
use castor_outbound::OutboundResponse;
use castor_util::clock;

/// The cache limit per MDQ server, which exceeds the size of any federation.
pub(super) const MAX_MDQ_ENTRIES: usize = 10_000;
/// The maximum time to cache a negative MDQ result, because the SP may soon join the federation.
const MAX_NOT_FOUND_TTL: Duration = Duration::from_mins(10);

#[derive(Clone, Debug)]
pub(super) struct FetchJob {
    pub(super) feed: MetadataFeed,
    pub(super) url: String,
    /// The maximum age of the cache entry, according to the service definitions.
    pub(super) refresh_interval: Duration,
    /// Whether this node can use the cluster's cache entry.
    pub(super) has_usable_cache: bool,
}

impl MetadataFetcher {
    /// Fetches and stores the metadata at a URL. `now` is the time at the start.
    pub(super) async fn fetch(
        &self,
        job: &FetchJob,
        now: Timestamp,
    ) -> Result<FetchOutcome, FetchError> {
        let (feed, url, started) = (&job.feed, &*job.url, clock::timer_now());
        let cached = self.complete_entry(job, now).await;
        let validators = cached.as_ref().map(|entry| entry.validators.clone());
        let response = download(&self.outbound, feed, url, &validators.unwrap_or_default()).await?;
        let now = add_elapsed(now, started.elapsed());
        let previous = self.cached_entry(feed, url);
        let (status, is_new) = (response.status, previous.is_none());
        let not_found = FetchOutcome::NotFound(job.refresh_interval.min(MAX_NOT_FOUND_TTL));
        if status == StatusCode::NOT_MODIFIED
            && let Some(cached) = cached
        {
            // Another node may have stored a newer text meanwhile.
            let unchanged = previous.filter(|previous| previous.digest == cached.digest);
            self.save(
                unchanged
                    .into_iter()
                    .map(|entry| entry.mark_revalidated(now))
                    .collect(),
            )
            .await?;
            return Ok(FetchOutcome::Fetched);
        }
        // Without TLS, a network attacker could claim that an SP was removed.
        let is_gone =
            [404, 410].contains(&status.as_u16()) && url.to_ascii_lowercase().starts_with("https:");
        // Servers reject an unknown id with various statuses, and anyone can trigger such a lookup.
        let is_unknown_id = is_new && [400, 404, 410, 414].contains(&status.as_u16());
        if feed.is_mdq() && (is_gone || is_unknown_id) {
            self.save(self.removal_changes(previous.as_slice())).await?;
            return Ok(not_found);
        }
        if status.is_redirection() {
            return Err(FetchError::Redirect(status));
        }
        if !status.is_success() {
            return Err(FetchError::Status(status));
        }
        let (checked, documents) = (job.clone(), self.documents.clone());
        let validate = move || checked.validate_response(response, previous, &documents, now);
        let checked = castor_util::blocking::spawn(validate).await;
        let rejection = if feed.is_mdq() && is_new {
            FetchError::InvalidLookup
        } else {
            FetchError::Rejected
        };
        let changes = match checked?.map_err(rejection)? {
            Some(changes) => changes,
            None if is_new => return Ok(not_found),
            None => return Err(FetchError::Rejected(FeedError::MissingEntity)),
        };
        let mut evictions = Vec::new();
        if feed.is_mdq() && is_new {
            let others = feed.cached_entries(&self.documents.versions().read());
            evictions = self.removal_changes(&CachedMetadata::select_evictions(
                MAX_MDQ_ENTRIES - 1,
                others,
            ));
        }
        self.save(changes.into_iter().chain(evictions).collect())
            .await?;
        Ok(FetchOutcome::Fetched)
    }

    /// Returns the cache entry if it is complete and can be revalidated.
    async fn complete_entry(&self, job: &FetchJob, now: Timestamp) -> Option<CachedMetadata> {
        let entry = self.cached_entry(&job.feed, &job.url);
        let entry = entry.filter(|entry| job.has_usable_cache && !entry.is_expired(now))?;
        let documents = self.documents.clone();
        // During a partition, two nodes may have overwritten each other's parts.
        let check_parts = move || entry.load_compressed(documents.versions()).map(|_| entry);
        castor_util::blocking::spawn(check_parts).await.ok()?
    }

    pub(super) fn cached_entry(&self, feed: &MetadataFeed, url: &str) -> Option<CachedMetadata> {
        CachedMetadata::find(&feed.key(), url, &self.documents.versions().read())
    }

    pub(super) fn removal_changes(&self, entries: &[CachedMetadata]) -> Vec<DocumentChange> {
        let versions = self.documents.versions().read();
        let removal =
            |entry: &CachedMetadata| entry.replacement_changes(DocumentContents::new(), &versions);
        entries.iter().flat_map(removal).collect()
    }

    pub(super) async fn save(
        &self,
        changes: Vec<DocumentChange>,
    ) -> Result<(), DocumentChangeError> {
        if changes.is_empty() {
            return Ok(());
        }
        let saved = self.documents.commit(changes, self.node.as_str()).await;
        saved.map(drop)
    }
}

impl FetchJob {
    /// Returns the changes that store a response, or `None` if it lacks the requested SP. Blocking.
    fn validate_response(
        &self,
        response: OutboundResponse,
        previous: Option<CachedMetadata>,
        documents: &Documents,
        now: Timestamp,
    ) -> Result<Option<Vec<DocumentChange>>, FeedError> {
        let (feed, url) = (&self.feed, &*self.url);
        let (mut text, validators) = (response.body, parse_validators(&response.headers));
        let gzip_len = gzip_original_len(&text);
        run_deprioritized(text.len().max(gzip_len.unwrap_or(0)), || {
            let version =
                previous.and_then(|entry| feed.cached_version(&entry, documents.versions(), now));
            if gzip_len.is_some() {
                text = gunzip(&text, max_body_bytes(feed))?.into();
            }
            let validated = feed.validate(url, &text, version.as_ref(), now)?;
            drop(text);
            Ok(validated.map(|validated| {
                let (entry, contents) =
                    CachedMetadata::build(feed.key(), url, validated, validators, now);
                entry.replacement_changes(contents, &documents.versions().read())
            }))
        })
    }
}

/// Rounds down to whole seconds, the resolution of cache entries.
pub(super) fn add_elapsed(start: Timestamp, elapsed: Duration) -> Timestamp {
    let elapsed = Duration::from_secs(elapsed.as_secs());
    start.checked_add(elapsed).unwrap_or(start)
}
