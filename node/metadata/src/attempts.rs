//! Tracks running and past metadata fetches, to space out retries and report failures.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::watch;

use crate::errors::FetchError;
use castor_api::saml::ServiceProviderInfo;
use castor_services::saml::MetadataSource;

/// The minimum time between two attempts at one URL.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Must be longer than any retry delay.
const ATTEMPT_RETENTION: Duration = Duration::from_mins(11);
/// The limit per `RETRY_INTERVAL` on MDQ lookups of SPs that the cluster has not cached. Anyone can
/// trigger such a lookup.
const MAX_UNCACHED_LOOKUPS: usize = 600;
/// How many of those lookups may be unsuccessful or still running.
const MAX_UNSUCCESSFUL_LOOKUPS: usize = 60;
/// A source that has failed for this long is reported as a problem. A failure that was not retried
/// for this long is forgotten.
const PERSISTENT_FAILURE_AFTER: Duration = Duration::from_hours(1);

/// The fetch attempts of this node.
#[derive(Debug, Default)]
pub(crate) struct FetchAttempts(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// The last attempt for each URL.
    attempts: HashMap<String, FetchAttempt>,
    /// The latest failure of each source.
    failures: BTreeMap<String, SourceFailure>,
}

#[derive(Debug)]
struct FetchAttempt {
    at: Timestamp,
    /// Overrides the schedule's retry interval.
    retry_after: Option<Duration>,
    /// Whether this is an MDQ lookup of an SP that the cluster had not cached.
    is_uncached: bool,
    is_unsuccessful: bool,
    failure: Option<String>,
    done: watch::Receiver<()>,
}

#[derive(Debug)]
struct SourceFailure {
    url: String,
    first_at: Timestamp,
    last_at: Timestamp,
    error: FetchFailure,
}

/// A failed fetch, as it is reported to operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FetchFailure {
    pub(crate) reason: String,
    /// Whether a document was received but failed validation.
    pub(crate) is_rejected: bool,
}

impl From<FetchError> for FetchFailure {
    fn from(error: FetchError) -> Self {
        Self {
            reason: error.to_string(),
            is_rejected: matches!(error, FetchError::Rejected(_)),
        }
    }
}

/// The result of a fetch that did not fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchOutcome {
    Fetched,
    /// The MDQ server does not know the SP, and is not asked again for this long.
    NotFound(Duration),
}

/// When this node fetches a URL that is due.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchSchedule {
    /// Gives other nodes time to fetch it first.
    pub(crate) initial_delay: Duration,
    /// The delay after this node's own attempt.
    pub(crate) retry_interval: Duration,
    /// Whether the URL is for an SP that the cluster has not cached.
    pub(crate) is_uncached: bool,
}

/// Whether to fetch a URL now.
#[derive(Debug)]
pub(crate) enum FetchDecision {
    /// The attempt is considered running until the sender is dropped.
    Start(watch::Sender<()>),
    /// Another task is fetching the URL. The channel closes when it is done.
    InProgress(watch::Receiver<()>),
    Later,
    /// There were too many lookups of uncached SPs.
    RateLimited,
}

impl FetchAttempts {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Decides whether this node should now fetch a URL that is due, and records the attempt.
    pub(crate) fn begin(
        &self,
        url: &str,
        schedule: FetchSchedule,
        now: Timestamp,
    ) -> FetchDecision {
        let attempts = &mut self.lock().attempts;
        attempts.retain(|_, attempt| {
            attempt.is_running() || elapsed(attempt.at, now) < ATTEMPT_RETENTION
        });
        let is_delayed = match attempts.get(url) {
            Some(attempt) if attempt.is_running() => {
                return FetchDecision::InProgress(attempt.done.clone());
            }
            Some(attempt)
                if elapsed(attempt.at, now)
                    < attempt.retry_after.unwrap_or(schedule.retry_interval) =>
            {
                return FetchDecision::Later;
            }
            Some(_) => false,
            None => !schedule.initial_delay.is_zero(),
        };
        if schedule.is_uncached {
            let uncached = attempts.values();
            let uncached = uncached
                .filter(|attempt| attempt.is_uncached && elapsed(attempt.at, now) < RETRY_INTERVAL);
            let unsuccessful = uncached.clone().filter(|attempt| attempt.is_unsuccessful);
            if uncached.count() >= MAX_UNCACHED_LOOKUPS
                || unsuccessful.count() >= MAX_UNSUCCESSFUL_LOOKUPS
            {
                return FetchDecision::RateLimited;
            }
        }
        let (guard, done) = watch::channel(());
        let attempt = FetchAttempt {
            at: now,
            retry_after: is_delayed.then_some(schedule.initial_delay),
            is_uncached: schedule.is_uncached,
            is_unsuccessful: true,
            failure: None,
            done,
        };
        attempts.insert(url.to_owned(), attempt);
        if is_delayed {
            FetchDecision::Later
        } else {
            FetchDecision::Start(guard)
        }
    }

    /// Returns whether the last fetch from a source failed without delivering a document.
    pub(crate) fn is_unreachable(&self, source: &str) -> bool {
        let inner = self.lock();
        let failure = inner.failures.get(source);
        failure.is_some_and(|failure| !failure.error.is_rejected)
    }

    /// Returns why the last attempt at a URL failed. During an outage, the rate limit prevents most
    /// attempts, so this falls back to the source's last error.
    pub(crate) fn last_error(&self, source: &MetadataSource, url: &str) -> Option<String> {
        let inner = self.lock();
        if let Some(attempt) = inner
            .attempts
            .get(url)
            .filter(|attempt| !attempt.is_running())
        {
            return attempt.failure.clone();
        }
        let failure = &inner.failures.get(&source.to_string())?.error;
        (!failure.is_rejected).then(|| failure.reason.clone())
    }

    pub(crate) fn running_urls(&self) -> Vec<String> {
        let inner = self.lock();
        let running = inner
            .attempts
            .iter()
            .filter(|(_, attempt)| attempt.is_running());
        running.map(|(url, _)| url.clone()).collect()
    }

    /// Records the result of an attempt.
    pub(crate) fn finish(
        &self,
        source: String,
        url: &str,
        outcome: Result<FetchOutcome, FetchFailure>,
        now: Timestamp,
    ) {
        let inner = &mut *self.lock();
        if let Some(attempt) = inner.attempts.get_mut(url) {
            attempt.at = now;
            attempt.is_unsuccessful = outcome != Ok(FetchOutcome::Fetched);
            attempt.failure = outcome.as_ref().err().map(|failure| failure.reason.clone());
            if let Ok(FetchOutcome::NotFound(delay)) = outcome {
                attempt.retry_after = Some(delay);
            }
        }
        // A result for one SP must not clear the rejection of another SP's metadata.
        let is_other_rejection = |source_failure: &SourceFailure| {
            source_failure.error.is_rejected && source_failure.url != url
        };
        let is_rejected = outcome.as_ref().is_err_and(|failure| failure.is_rejected);
        if !is_rejected && inner.failures.get(&source).is_some_and(is_other_rejection) {
            return;
        }
        let previous = inner.failures.remove(&source);
        if let Err(error) = outcome {
            let source_failure = SourceFailure {
                url: url.to_owned(),
                first_at: previous.map_or(now, |previous| previous.first_at),
                last_at: now,
                error,
            };
            inner.failures.insert(source, source_failure);
        }
    }

    /// Forgets the failures of sources that are unused, are no longer queried, or have since been
    /// fetched by another node. `last_fetch` returns when a source was fetched, or `None` if it is
    /// unused.
    pub(crate) fn prune_failures(
        &self,
        last_fetch: impl Fn(&str) -> Option<Timestamp>,
        now: Timestamp,
    ) {
        let inner = &mut *self.lock();
        inner.failures.retain(|source, failure| {
            let is_running = inner
                .attempts
                .get(source)
                .is_some_and(FetchAttempt::is_running);
            last_fetch(source).is_some_and(|last_fetch| last_fetch <= failure.last_at)
                && (is_running || elapsed(failure.last_at, now) < PERSISTENT_FAILURE_AFTER)
        });
    }

    /// Lists all failures, for operators.
    pub(crate) fn report(&self) -> Vec<ServiceProviderInfo> {
        let inner = self.lock();
        let failures = inner.failures.iter();
        let rows = failures.map(|(source, failure)| ServiceProviderInfo {
            source: Some(source.clone()),
            problem: Some(format!("{} ({:.0})", failure.error.reason, failure.last_at)),
            ..ServiceProviderInfo::default()
        });
        rows.collect()
    }

    /// Returns one line for each failure that is unlikely to resolve itself.
    pub(crate) fn problems(&self) -> Vec<String> {
        let inner = self.lock();
        let persistent = inner.failures.iter().filter(|(_, failure)| {
            failure.error.is_rejected
                || elapsed(failure.first_at, failure.last_at) >= PERSISTENT_FAILURE_AFTER
        });
        let lines =
            persistent.map(|(source, failure)| format!("{source}: {}", failure.error.reason));
        lines.collect()
    }
}

impl FetchAttempt {
    fn is_running(&self) -> bool {
        self.done.has_changed().is_ok()
    }
}

/// Uses the absolute difference, so that setting the clock back does not block all attempts.
fn elapsed(then: Timestamp, now: Timestamp) -> Duration {
    now.duration_since(then).unsigned_abs()
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    const URL: &str = "https://a.example.org/";

    fn minute(minute: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minute)
    }

    fn schedule(rank: u32, is_uncached: bool) -> FetchSchedule {
        FetchSchedule {
            initial_delay: RETRY_INTERVAL * rank,
            retry_interval: RETRY_INTERVAL * rank.max(1),
            is_uncached,
        }
    }

    #[test]
    fn node_waits_a_minute_per_rank() {
        let starts = |rank| {
            let attempts = FetchAttempts::default();
            let begin = |at| attempts.begin(URL, schedule(rank, false), minute(at));
            [0, 1, 2, 3, 4].map(|at| matches!(begin(at), FetchDecision::Start(_)))
        };
        assert_eq!(starts(0), [true; 5]);
        assert_eq!(starts(2), [false, false, true, false, true]);
    }

    #[test]
    fn running_download_is_not_started_again() {
        let attempts = FetchAttempts::default();
        let begin = |at| attempts.begin(URL, schedule(0, false), minute(at));
        let running = begin(0);
        assert!(matches!(begin(90), FetchDecision::InProgress(_)));
        assert_eq!(attempts.running_urls(), [URL]);
        drop(running);
        assert!(matches!(begin(90), FetchDecision::Start(_)));
    }

    #[test]
    fn lookup_limit_does_not_block_cached_sps() {
        let not_found = (
            FetchOutcome::NotFound(RETRY_INTERVAL),
            MAX_UNSUCCESSFUL_LOOKUPS,
        );
        for (outcome, limit) in [not_found, (FetchOutcome::Fetched, MAX_UNCACHED_LOOKUPS)] {
            let (attempts, now) = (FetchAttempts::default(), minute(0));
            let started = (0..700).map(|name| name.to_string()).filter(|url| {
                let decision = attempts.begin(url, schedule(0, true), now);
                attempts.finish(URL.to_owned(), url, Ok(outcome), now);
                matches!(decision, FetchDecision::Start(_))
            });
            assert_eq!(started.count(), limit);
            let begin_cached = || attempts.begin("known", schedule(0, false), now);
            assert!(matches!(begin_cached(), FetchDecision::Start(_)));
            assert!(matches!(begin_cached(), FetchDecision::Later));
        }
    }

    #[test]
    fn rejection_is_cleared_only_by_same_url() {
        let attempts = FetchAttempts::default();
        let rejection = FetchFailure {
            reason: "it is older than the last one".to_owned(),
            is_rejected: true,
        };
        attempts.finish(URL.to_owned(), "wiki", Err(rejection), minute(0));
        for (url, problems) in [("shop", 1), ("wiki", 0)] {
            attempts.finish(URL.to_owned(), url, Ok(FetchOutcome::Fetched), minute(1));
            assert_eq!(attempts.problems().len(), problems, "{url}");
        }
    }

    #[test]
    fn unreachable_source_becomes_problem_after_an_hour() {
        let attempts = FetchAttempts::default();
        for (at, problems) in [(0, 0), (59, 0), (60, 1)] {
            let failure =
                FetchFailure::from(FetchError::Status(http::StatusCode::SERVICE_UNAVAILABLE));
            attempts.finish(URL.to_owned(), URL, Err(failure), minute(at));
            assert_eq!(attempts.report().len(), 1);
            assert_eq!(attempts.problems().len(), problems, "{at}");
        }
        attempts.prune_failures(|_| Some(minute(61)), minute(61));
        assert!(attempts.report().is_empty());
    }
}
