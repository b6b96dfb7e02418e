//! When URLs with metadata were asked last, which of them are on their way, and what went wrong.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::watch;

use castor_api::saml::Application;
use castor_services::saml::MetadataSource;

/// How long a URL is left alone after an attempt.
pub(crate) const PAUSE: Duration = Duration::from_secs(60);
/// How long an attempt is remembered: longer than any pause.
const REMEMBERED: Duration = Duration::from_mins(11);
/// Most questions during a pause about applications that the cluster has not met: anybody can send their names.
const STRANGERS_MAX: usize = 600;
/// Most of these questions that have brought nothing, or nothing yet.
const FRUITLESS_MAX: usize = 60;
/// A source that has failed for so long has more than a hiccup. Of a server that nobody has asked since, nothing is known.
const LASTING: Duration = Duration::from_hours(1);

/// The attempts of this node.
#[derive(Debug, Default)]
pub(crate) struct Attempts(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// By URL.
    last: HashMap<String, Attempt>,
    /// By source.
    failures: BTreeMap<String, Failed>,
}

#[derive(Debug)]
struct Attempt {
    at: Timestamp,
    /// Counts in place of the usual pause.
    pause: Option<Duration>,
    /// Whether it was about an application that the cluster had not met.
    is_stranger: bool,
    is_fruitless: bool,
    /// Why it has failed.
    failure: Option<String>,
    ended: watch::Receiver<()>,
}

#[derive(Debug)]
struct Failed {
    url: String,
    first: Timestamp,
    last: Timestamp,
    failure: Failure,
}

/// Why a URL was not fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) why: String,
    /// Whether a text has come, and cannot be accepted.
    pub(crate) is_refusal: bool,
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self {
            why,
            is_refusal: false,
        }
    }
}

/// What came of an attempt that has not failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Fetched,
    /// The server does not have the application, and is not asked again for so long.
    Unknown(Duration),
}

/// How soon a node asks a URL that is due.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    /// What it gives other nodes to do so first.
    pub(crate) first: Duration,
    /// After an attempt of its own.
    pub(crate) again: Duration,
    /// Whether it is the URL of an application that the cluster has not met.
    pub(crate) is_stranger: bool,
}

/// Whether a URL is to be asked now.
#[derive(Debug)]
pub(crate) enum Turn {
    /// The attempt runs until this is dropped.
    Now(watch::Sender<()>),
    /// Somebody does so at the moment. This closes at the end.
    Running(watch::Receiver<()>),
    Later,
    /// Too many strangers have come.
    Limited,
}

impl Attempts {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether it is the turn of this node to ask a URL that is due.
    pub(crate) fn begin(&self, url: &str, pace: Pace, now: Timestamp) -> Turn {
        let last = &mut self.lock().last;
        last.retain(|_, one| one.is_running() || since(one.at, now) < REMEMBERED);
        let waits = match last.get(url) {
            Some(one) if one.is_running() => return Turn::Running(one.ended.clone()),
            Some(one) if since(one.at, now) < one.pause.unwrap_or(pace.again) => {
                return Turn::Later;
            }
            Some(_) => false,
            None => !pace.first.is_zero(),
        };
        if pace.is_stranger {
            let strangers = last.values();
            let strangers = strangers.filter(|one| one.is_stranger && since(one.at, now) < PAUSE);
            let fruitless = strangers.clone().filter(|one| one.is_fruitless);
            if strangers.count() >= STRANGERS_MAX || fruitless.count() >= FRUITLESS_MAX {
                return Turn::Limited;
            }
        }
        let (running, ended) = watch::channel(());
        let attempt = Attempt {
            at: now,
            pause: waits.then_some(pace.first),
            is_stranger: pace.is_stranger,
            is_fruitless: true,
            failure: None,
            ended,
        };
        last.insert(url.to_owned(), attempt);
        if waits {
            Turn::Later
        } else {
            Turn::Now(running)
        }
    }

    /// Whether a source has not answered the last time.
    pub(crate) fn is_silent(&self, source: &str) -> bool {
        let inner = self.lock();
        let failed = inner.failures.get(source);
        failed.is_some_and(|failed| !failed.failure.is_refusal)
    }

    /// Why the last attempt at a URL has failed. During an outage, the limit for strangers keeps most URLs from being asked:
    /// for these, the last failure of their source stands in.
    pub(crate) fn failure(&self, source: &MetadataSource, url: &str) -> Option<String> {
        let inner = self.lock();
        if let Some(attempt) = inner.last.get(url).filter(|one| !one.is_running()) {
            return attempt.failure.clone();
        }
        let failure = &inner.failures.get(&source.to_string())?.failure;
        (!failure.is_refusal).then(|| failure.why.clone())
    }

    /// The URLs that are on their way.
    pub(crate) fn running(&self) -> Vec<String> {
        let inner = self.lock();
        let running = inner.last.iter().filter(|(_, one)| one.is_running());
        running.map(|(url, _)| url.clone()).collect()
    }

    /// Remembers how it went.
    pub(crate) fn end(
        &self,
        (source, url): (String, &str),
        outcome: Result<Outcome, Failure>,
        now: Timestamp,
    ) {
        let inner = &mut *self.lock();
        if let Some(attempt) = inner.last.get_mut(url) {
            attempt.at = now;
            attempt.is_fruitless = outcome != Ok(Outcome::Fetched);
            attempt.failure = outcome.as_ref().err().map(|failure| failure.why.clone());
            if let Ok(Outcome::Unknown(pause)) = outcome {
                attempt.pause = Some(pause);
            }
        }
        // An answer about one application says nothing about the refused answer about another.
        let stays = |one: &Failed| one.failure.is_refusal && one.url != url;
        let is_refusal = outcome.as_ref().is_err_and(|failure| failure.is_refusal);
        if !is_refusal && inner.failures.get(&source).is_some_and(stays) {
            return;
        }
        let before = inner.failures.remove(&source);
        if let Err(failure) = outcome {
            let failed = Failed {
                url: url.to_owned(),
                first: before.map_or(now, |before| before.first),
                last: now,
                failure,
            };
            inner.failures.insert(source, failed);
        }
    }

    /// Forgets the failures of sources that nobody uses or asks, and of those that another node has reached since.
    /// `fetched` says when a source was reached, or nothing if it is not used.
    pub(crate) fn forget(&self, fetched: impl Fn(&str) -> Option<Timestamp>, now: Timestamp) {
        let inner = &mut *self.lock();
        inner.failures.retain(|source, failed| {
            let is_running = inner.last.get(source).is_some_and(Attempt::is_running);
            fetched(source).is_some_and(|fetched| fetched <= failed.last)
                && (is_running || since(failed.last, now) < LASTING)
        });
    }

    /// The failures, for operators.
    pub(crate) fn report(&self) -> Vec<Application> {
        let inner = self.lock();
        let failures = inner.failures.iter();
        let rows = failures.map(|(source, failed)| Application {
            source: Some(source.clone()),
            problem: Some(format!("{} ({:.0})", failed.failure.why, failed.last)),
            ..Application::default()
        });
        rows.collect()
    }

    /// A line for each failure that will not pass by itself.
    pub(crate) fn problems(&self) -> Vec<String> {
        let inner = self.lock();
        let lasting = inner.failures.iter().filter(|(_, failed)| {
            failed.failure.is_refusal || since(failed.first, failed.last) >= LASTING
        });
        let lines = lasting.map(|(source, failed)| format!("{source}: {}", failed.failure.why));
        lines.collect()
    }
}

impl Attempt {
    fn is_running(&self) -> bool {
        self.ended.has_changed().is_ok()
    }
}

/// A clock that was set back must not stop all attempts.
fn since(then: Timestamp, now: Timestamp) -> Duration {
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

    fn pace(place: u32, is_stranger: bool) -> Pace {
        Pace {
            first: PAUSE * place,
            again: PAUSE * place.max(1),
            is_stranger,
        }
    }

    #[test]
    fn each_node_gives_those_before_it_a_minute() {
        let turns = |place| {
            let attempts = Attempts::default();
            let turn = |at| attempts.begin(URL, pace(place, false), minute(at));
            [0, 1, 2, 3, 4].map(|at| matches!(turn(at), Turn::Now(_)))
        };
        assert_eq!(turns(0), [true; 5]);
        assert_eq!(turns(2), [false, false, true, false, true]);
    }

    #[test]
    fn a_slow_download_is_not_begun_a_second_time() {
        let attempts = Attempts::default();
        let turn = |at| attempts.begin(URL, pace(0, false), minute(at));
        let running = turn(0);
        assert!(matches!(turn(90), Turn::Running(_)));
        assert_eq!(attempts.running(), [URL]);
        drop(running);
        assert!(matches!(turn(90), Turn::Now(_)));
    }

    #[test]
    fn strangers_do_not_keep_known_applications_waiting() {
        let unknown = (Outcome::Unknown(PAUSE), FRUITLESS_MAX);
        for (outcome, most) in [unknown, (Outcome::Fetched, STRANGERS_MAX)] {
            let (attempts, now) = (Attempts::default(), minute(0));
            let asked = (0..700).map(|name| name.to_string()).filter(|url| {
                let turn = attempts.begin(url, pace(0, true), now);
                attempts.end((URL.to_owned(), url), Ok(outcome), now);
                matches!(turn, Turn::Now(_))
            });
            assert_eq!(asked.count(), most);
            let known = || attempts.begin("known", pace(0, false), now);
            assert!(matches!(known(), Turn::Now(_)));
            assert!(matches!(known(), Turn::Later));
        }
    }

    #[test]
    fn a_refusal_stays_until_the_same_application_gets_a_good_answer() {
        let attempts = Attempts::default();
        let refusal = Failure {
            why: "it is older than the last one".to_owned(),
            is_refusal: true,
        };
        attempts.end((URL.to_owned(), "wiki"), Err(refusal), minute(0));
        for (url, problems) in [("shop", 1), ("wiki", 0)] {
            attempts.end((URL.to_owned(), url), Ok(Outcome::Fetched), minute(1));
            assert_eq!(attempts.problems().len(), problems, "{url}");
        }
    }

    #[test]
    fn a_server_that_does_not_answer_is_a_problem_after_an_hour() {
        let attempts = Attempts::default();
        for (at, problems) in [(0, 0), (59, 0), (60, 1)] {
            let failure = Failure::from("status 503".to_owned());
            attempts.end((URL.to_owned(), URL), Err(failure), minute(at));
            assert_eq!(attempts.report().len(), 1);
            assert_eq!(attempts.problems().len(), problems, "{at}");
        }
        attempts.forget(|_| Some(minute(61)), minute(61));
        assert!(attempts.report().is_empty());
    }
}
