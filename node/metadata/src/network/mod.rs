//! Schedules metadata fetches, so that one node fetches for the whole cluster.
//!
//! A metadata URL is polled periodically, and the next node takes over if one cannot reach it. An
//! MDQ server is queried when an SP sends a request. Only the first login waits for that. Later
//! logins use the cached entry, which is refreshed in the background.

mod download;
mod fetch;

use std::sync::{Arc, TryLockError, Weak};
use std::time::Duration;

use castor_proto::ids::NodeName;
use jiff::Timestamp;
use prometheus::IntCounterVec;
use tokio::sync::watch;

use super::attempts::{FetchDecision, FetchFailure, FetchOutcome, FetchSchedule, RETRY_INTERVAL};
use super::cache::CachedMetadata;
use super::feed::MetadataFeed;
use super::{Inner, MetadataResolver, ReloadLane, ResolvedSp, matching_definitions};
use castor_cluster::documents::Documents;
use castor_cluster::peer_query::PeerQueries;
use castor_outbound::OutboundClient;
use castor_services::ServiceRegistry;
use castor_services::saml::{MetadataSource, SpSettings};
use castor_util::boxed;
use castor_util::clock;
use castor_util::panics::propagate;
use fetch::{FetchJob, add_elapsed};

pub(crate) const MAX_CONCURRENT_DOWNLOADS: usize = 8;
/// Caps a node's rank: the number of nodes that try a URL before it, one interval each.
const MAX_RANK: usize = 5;
/// The shorter delay that applies while logins fail for lack of cached metadata.
const URGENT_DELAY_PER_RANK: Duration = Duration::from_secs(5);
/// Added to the retry interval of large metadata while the cached copy is valid.
const LARGE_RETRY_DELAY: Duration = Duration::from_mins(4);
/// How long an unused cache entry is kept.
const UNUSED_RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);
/// The peer query for the URLs that a node is fetching.
const PEER_QUERY_TOPIC: &str = "metadata-fetches";
const PEER_QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The dependencies for fetching remote metadata.
#[derive(Debug)]
pub struct MetadataFetcher {
    /// The HTTP client.
    pub outbound: OutboundClient,
    /// The cluster's document store.
    pub documents: Documents,
    /// Sends queries to the other nodes.
    pub peers: PeerQueries,
    /// The name of this node.
    pub node: NodeName,
    /// Counts attempts by their `outcome`.
    pub fetches: IntCounterVec,
}

impl MetadataResolver {
    /// Fetches the URLs that are due, if it is this node's turn. This can take a long time on a
    /// slow link. A concurrent call fetches the remaining URLs.
    #[boxed]
    pub async fn fetch_due(&self, services: &ServiceRegistry, now: Timestamp) {
        let fetcher = &self.0.fetcher;
        let nodes = fetcher.peers.reachable_peers().await;
        let rank = |url: &str| {
            let score =
                |node: &NodeName| *blake3::hash(format!("{node} {url}").as_bytes()).as_bytes();
            let own_score = score(&fetcher.node);
            let ahead = nodes.iter().filter(|node| score(node) > own_score);
            ahead.take(MAX_RANK).count() as u32
        };
        let mut entries = CachedMetadata::list(&fetcher.documents.versions().read());
        let is_reloading = self.is_reloading();
        let (mut due, mut used) = (Vec::new(), Vec::new());
        for (feed, refresh_interval) in MetadataFeed::refresh_intervals(services) {
            let MetadataSource::Url(url) = feed.source.clone() else {
                used.push((feed.source.to_string(), Timestamp::MIN));
                continue;
            };
            let key = feed.key();
            let index = entries.iter().position(|cached| cached.feed == key);
            let cached = index.map(|index| entries.swap_remove(index));
            let fetched_at = cached
                .as_ref()
                .map_or(Timestamp::MIN, CachedMetadata::fetched_at);
            used.push((url.clone(), fetched_at));
            let usable = cached
                .as_ref()
                .filter(|_| is_reloading || !self.needs_refetch(&feed, &url));
            if usable.is_none_or(|cached| cached.is_due(refresh_interval, now)) {
                let schedule =
                    schedule_for(rank(&url), usable.filter(|cached| !cached.is_expired(now)));
                let has_usable_cache = usable.is_some();
                due.push((
                    FetchJob {
                        feed,
                        url,
                        refresh_interval,
                        has_usable_cache,
                    },
                    schedule,
                    cached,
                ));
            }
        }
        self.run_due_jobs(due, now).await;
        let fetched_at = |source: &str| {
            let mut used = used.iter().filter(|(used, _)| used == source);
            used.next().map(|(_, fetched_at)| *fetched_at)
        };
        self.0.attempts.prune_failures(fetched_at, now);
        entries
            .retain(|cached| cached.is_older_than(UNUSED_RETENTION, now) && rank(&cached.url) == 0);
        let unused = fetcher.removal_changes(&entries);
        if let Err(error) = fetcher.save(unused).await {
            tracing::debug!(
                why = error.to_string(),
                "unused SAML metadata was not removed"
            );
        }
    }

    /// Runs each job, unless a peer is fetching its URL or has replaced its cache entry meanwhile.
    async fn run_due_jobs(
        &self,
        mut due: Vec<(FetchJob, FetchSchedule, Option<CachedMetadata>)>,
        now: Timestamp,
    ) {
        let fetcher = &self.0.fetcher;
        let peer_fetches = if due.is_empty() {
            Vec::new()
        } else {
            fetcher.peer_fetches().await
        };
        due.retain(|(fetch, _, cached)| {
            !peer_fetches.contains(&fetch.url)
                && fetcher.cached_entry(&fetch.feed, &fetch.url) == *cached
        });
        let started = due.into_iter().filter_map(|(fetch, schedule, _)| {
            match self.0.attempts.begin(&fetch.url, schedule, now) {
                FetchDecision::Start(guard) => Some(self.spawn_fetch(fetch, guard, now)),
                _ => None,
            }
        });
        for fetch in started.collect::<Vec<_>>() {
            wait_for(fetch).await;
        }
    }

    /// Returns whether the cache is being loaded, for example because missing parts have arrived.
    fn is_reloading(&self) -> bool {
        let guard = self.0.bulk_lane.reload_lock.try_lock();
        matches!(guard, Err(TryLockError::WouldBlock))
    }

    /// Looks up an SP at the MDQ servers of its definitions, if it is not cached or is stale.
    ///
    /// Waits for the response only if there is no valid entry, or if `matches` rejects the stale
    /// one. The SP may then have changed its key or URL.
    pub async fn query_mdq(
        &self,
        services: &ServiceRegistry,
        entity_id: &str,
        now: Timestamp,
        matches: impl Fn(&ResolvedSp) -> bool,
    ) {
        self.query_preceding_definitions(services, entity_id, now)
            .await;
        if self.resolve_fresh(services, entity_id, now).is_ok() {
            return;
        }
        // Another node may have fetched it.
        self.catch_up_lane(ReloadLane::Query, services, now);
        if let Ok(sp) = self.resolve(services, entity_id, now) {
            let feeds = MetadataFeed::from_settings(&sp.settings).into_iter();
            let stale = feeds.filter(|feed| self.is_stale(feed, &sp, now));
            let lookups =
                stale.filter_map(|feed| self.start_lookup(feed, &sp.settings, entity_id, now));
            let lookups: Vec<_> = lookups.collect();
            if !lookups.is_empty() && !matches(&sp) {
                for lookup in lookups {
                    wait_for(lookup).await;
                }
                self.catch_up_lane(ReloadLane::Query, services, now);
            }
            return;
        }
        for service in matching_definitions(services, entity_id) {
            let settings = service.saml.as_deref();
            let Some(settings) = settings.filter(|settings| settings.metadata.accepts(entity_id))
            else {
                continue;
            };
            for feed in MetadataFeed::from_settings(settings)
                .into_iter()
                .filter(MetadataFeed::is_mdq)
            {
                if let Some(lookup) = self.start_lookup(feed, settings, entity_id, now) {
                    wait_for(lookup).await;
                }
                self.catch_up_lane(ReloadLane::Query, services, now);
                if self.resolve_in(&service, entity_id, now).is_ok() {
                    return;
                }
            }
            let result = self.resolve_in(&service, entity_id, now);
            if !result.is_err_and(|error| error.allows_fallback(&service)) {
                return;
            }
        }
    }

    /// Queries the MDQ servers of the definitions that precede the one that resolves the SP,
    /// because they may be stricter.
    async fn query_preceding_definitions(
        &self,
        services: &ServiceRegistry,
        entity_id: &str,
        now: Timestamp,
    ) {
        let Ok(resolved) = self.resolve(services, entity_id, now) else {
            return;
        };
        let preceding = matching_definitions(services, entity_id);
        let preceding = preceding.take_while(|service| service.id != resolved.service.id);
        let settings = preceding.filter_map(|service| service.saml.clone());
        let mut lookups = Vec::new();
        for settings in settings.filter(|settings| settings.metadata.accepts(entity_id)) {
            let feeds = MetadataFeed::from_settings(&settings)
                .into_iter()
                .filter(MetadataFeed::is_mdq);
            for feed in feeds {
                // Do not let an unreachable server delay the SPs of another definition.
                let is_reachable = !self.0.attempts.is_unreachable(&feed.source.to_string());
                lookups.extend(
                    self.start_lookup(feed, &settings, entity_id, now)
                        .filter(|_| is_reachable),
                );
            }
        }
        for lookup in lookups {
            wait_for(lookup).await;
            self.catch_up_lane(ReloadLane::Query, services, now);
        }
    }

    /// Starts an MDQ lookup, unless there was a recent one. Concurrent callers share one lookup.
    fn start_lookup(
        &self,
        feed: MetadataFeed,
        settings: &SpSettings,
        entity_id: &str,
        now: Timestamp,
    ) -> Option<watch::Receiver<()>> {
        let fetcher = &self.0.fetcher;
        let url = feed.url_for(entity_id)?;
        let refresh_interval = Duration::from_secs(settings.metadata.refresh_secs.into());
        let cached = fetcher.cached_entry(&feed, &url);
        let usable = cached
            .as_ref()
            .filter(|cached| !cached.is_expired(now) && !self.needs_refetch(&feed, &url));
        // This includes a fresh entry for an invalid SP, which another lookup would not fix.
        if usable.is_some_and(|cached| !cached.is_due(refresh_interval, now)) {
            return None;
        }
        let schedule = FetchSchedule {
            is_uncached: cached.is_none(),
            ..schedule_for(0, None)
        };
        let has_usable_cache = usable.is_some();
        match self.0.attempts.begin(&url, schedule, now) {
            FetchDecision::Start(guard) => Some(self.spawn_fetch(
                FetchJob {
                    feed,
                    url,
                    refresh_interval,
                    has_usable_cache,
                },
                guard,
                now,
            )),
            FetchDecision::InProgress(done) => Some(done),
            FetchDecision::Later => None,
            FetchDecision::RateLimited => {
                fetcher.count_fetch("limited");
                None
            }
        }
    }

    /// Fetches in a separate task, which continues if the triggering request is canceled.
    fn spawn_fetch(
        &self,
        job: FetchJob,
        guard: watch::Sender<()>,
        now: Timestamp,
    ) -> watch::Receiver<()> {
        let this = self.clone();
        let done = guard.subscribe();
        let fetch = tokio::spawn(async move {
            this.run_fetch(&job, now).await;
            drop(guard);
        });

        let panics = self.0.download_panics.clone();
        tokio::spawn(async move {
            let joined = fetch.await;
            panics.catch(|| propagate(joined));
        });
        done
    }

    /// Fetches one URL, and records the result in the metrics, the log and the attempts.
    async fn run_fetch(&self, job: &FetchJob, now: Timestamp) {
        let fetcher = &self.0.fetcher;
        let started = clock::timer_now();
        let _permit = if job.feed.is_mdq() {
            None
        } else {
            Some(self.0.downloads.acquire().await)
        };
        let mut outcome = fetcher
            .fetch(job, add_elapsed(now, started.elapsed()))
            .await
            .map_err(FetchFailure::from);
        fetcher.count_fetch(match &outcome {
            Ok(FetchOutcome::Fetched) => "fetched",
            Ok(FetchOutcome::NotFound(_)) => "unknown",
            Err(_) => "failed",
        });
        if let Err(failure) = &mut outcome {
            let cached = fetcher.cached_entry(&job.feed, &job.url);
            if cached.is_some_and(|cached| job.has_usable_cache && !cached.is_expired(now)) {
                failure.reason.push_str("; the last copy stays in use");
            }
            let (url, why) = (&job.url, &failure.reason);
            tracing::warn!(url, why, "SAML metadata was not fetched");
        }
        let source = job.feed.source.to_string();
        self.0.attempts.finish(
            source,
            &job.url,
            outcome,
            add_elapsed(now, started.elapsed()),
        );
    }
}

impl MetadataFetcher {
    /// Lets peers ask what this node is fetching, so that they do not compete for a slow link.
    pub(crate) fn register_peer_query(&self, resolver: Weak<Inner>) {
        self.peers.register(PEER_QUERY_TOPIC, move |_, (): ()| {
            let resolver: Option<Arc<Inner>> = resolver.upgrade();
            let running = resolver.map(|inner| inner.attempts.running_urls());
            std::future::ready(running.unwrap_or_default())
        });
    }

    /// Returns the URLs that other nodes are fetching.
    async fn peer_fetches(&self) -> Vec<String> {
        let nodes = self.peers.peers_supporting(PEER_QUERY_TOPIC);
        let responses =
            self.peers
                .query_each::<Vec<String>>(nodes, PEER_QUERY_TOPIC, &(), PEER_QUERY_TIMEOUT);
        responses.await.into_values().flatten().flatten().collect()
    }

    fn count_fetch(&self, outcome: &str) {
        self.fetches.with_label_values(&[outcome]).inc();
    }
}

/// `rank` is the number of nodes that try first. `cached` is the valid cache entry, if any.
fn schedule_for(rank: u32, cached: Option<&CachedMetadata>) -> FetchSchedule {
    let interval = RETRY_INTERVAL * rank.max(1);
    FetchSchedule {
        initial_delay: cached.map_or(URGENT_DELAY_PER_RANK, |_| RETRY_INTERVAL) * rank,
        retry_interval: if cached.is_some_and(CachedMetadata::is_large) {
            interval + LARGE_RETRY_DELAY
        } else {
            interval
        },
        is_uncached: false,
    }
}

async fn wait_for(mut done: watch::Receiver<()>) {
    // No value is ever sent. This returns when the channel closes.
    let _ = done.changed().await;
}

#[cfg(test)]
mod tests;
