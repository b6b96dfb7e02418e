//! Keeps what a provider publishes, also while the provider is silent. One request at a time fetches it, and none often.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use castor_util::clock::timer_now;
use jiff::Timestamp;
use tokio::time::Instant;

use crate::exchange::{Cause, Failure};
use crate::locked;

/// How long it is used before it is fetched again.
const LIFE: Duration = Duration::from_secs(3600);
/// The pause after a failure, and between two fetches for unknown keys.
const PAUSE: Duration = Duration::from_secs(60);
/// The pause after a failure while there is nothing to use.
const SHORT_PAUSE: Duration = Duration::from_secs(2);

/// What the caller needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// Anything.
    Any,
    /// Something that is not due.
    Current,
    /// Something newer, because a key is unknown.
    Newer,
}

#[derive(Debug)]
pub(crate) struct Fetched<T> {
    state: Mutex<State<T>>,
    turn: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct State<T> {
    value: Option<(Arc<T>, Timestamp)>,
    /// When the last fetch began, and why it failed.
    tried: Option<(Instant, Option<Failure>)>,
    /// When the last one for an unknown key began.
    renewed: Option<Instant>,
}

impl<T> Default for Fetched<T> {
    fn default() -> Self {
        Self {
            state: Mutex::new(State {
                value: None,
                tried: None,
                renewed: None,
            }),
            turn: tokio::sync::Mutex::default(),
        }
    }
}

impl<T> State<T> {
    fn must_fetch(&self, need: Need) -> bool {
        let Some((tried, failure)) = &self.tried else {
            return true;
        };
        match need {
            Need::Current if failure.is_some() => tried.elapsed() >= PAUSE,
            _ if self.value.is_none() => tried.elapsed() >= SHORT_PAUSE,
            Need::Any => false,
            Need::Current => tried.elapsed() >= LIFE,
            Need::Newer => self.renewed.is_none_or(|last| last.elapsed() >= PAUSE),
        }
    }
}

impl<T> Fetched<T> {
    /// What is there, and when it came.
    pub(crate) fn now(&self) -> Option<(Arc<T>, Timestamp)> {
        locked(&self.state).value.clone()
    }

    /// Why the last fetch has failed.
    pub(crate) fn problem(&self) -> Option<String> {
        let is_idle = self.turn.try_lock().is_ok();
        let failure = locked(&self.state).tried.clone()?.1;
        failure
            .filter(|it| is_idle || *it != unfinished())
            .map(|it| it.detail)
    }

    pub(crate) fn is_due(&self) -> bool {
        self.turn.try_lock().is_ok() && locked(&self.state).must_fetch(Need::Current)
    }

    /// Runs `fetch` if that is needed and allowed. After a failure it returns what was there before.
    ///
    /// Cancel safe: a fetch that is dropped counts as one that has failed.
    pub(crate) async fn get(
        &self,
        (need, now): (Need, Timestamp),
        fetch: impl Future<Output = Result<T, Failure>>,
    ) -> Result<Arc<T>, Failure> {
        if let Some((value, _)) = self.now()
            && need != Need::Newer
            && !locked(&self.state).must_fetch(need)
        {
            return Ok(value);
        }
        let _turn = self.turn.lock().await;
        if self.begins(need) {
            let fetched = fetch.await;
            let mut state = locked(&self.state);
            state.tried = Some((timer_now(), fetched.as_ref().err().cloned()));
            if let Ok(value) = fetched {
                state.value = Some((Arc::new(value), now));
            }
        }
        let state = locked(&self.state);
        let failure = || state.tried.clone().and_then(|(_, failure)| failure);
        let value = state.value.clone().map(|(value, _)| value);
        value.ok_or_else(|| failure().unwrap_or_else(unfinished))
    }

    /// Whether a fetch begins now.
    fn begins(&self, need: Need) -> bool {
        let mut state = locked(&self.state);
        let begins = state.must_fetch(need);
        if begins {
            let before = state.tried.take().and_then(|(_, failure)| failure);
            state.tried = Some((timer_now(), before.or_else(|| Some(unfinished()))));
            state.renewed = (need == Need::Newer).then(timer_now).or(state.renewed);
        }
        begins
    }
}

/// The failure of a provider that has not answered in time.
pub(crate) fn unfinished() -> Failure {
    Cause::Silent.because("the IdP did not respond in time")
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_provider_is_asked_seldom_and_what_it_said_outlasts_its_silence() {
        let (fetched, count) = (Fetched::default(), Cell::new(0));
        let get = async |need, answers: bool| {
            let fetch = async {
                count.set(count.get() + 1);
                answers.then(|| count.get()).ok_or_else(unfinished)
            };
            let got = fetched.get((need, Timestamp::UNIX_EPOCH), fetch).await;
            got.ok().map(|value| *value)
        };
        assert_eq!(get(Need::Any, false).await, None);
        assert_eq!(get(Need::Any, true).await, None, "too soon");
        tokio::time::advance(SHORT_PAUSE).await;
        assert_eq!(get(Need::Any, true).await, Some(2));
        for _ in 0..1000 {
            assert_eq!(get(Need::Newer, true).await, Some(3));
        }
        assert!(!fetched.is_due());
        tokio::time::advance(LIFE).await;
        assert_eq!(get(Need::Any, true).await, Some(3), "nobody waits");
        assert_eq!(get(Need::Current, false).await, Some(3));
        assert!(fetched.problem().is_some() && !fetched.is_due());
        tokio::time::advance(PAUSE).await;
        assert_eq!(get(Need::Current, true).await, Some(5));
        assert_eq!(fetched.problem(), None);
    }
}
