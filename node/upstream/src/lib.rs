//! Other providers at which people sign in: *upstreams*.
//!
//! This crate speaks with a provider, and says who somebody from there is. It knows no browser and no session: `castor-sso` keeps
//! the [`Request`] while the person is away, and sees to it that an answer counts once.
//!
//! | file | subject |
//! |---|---|
//! | `provider` | one provider, whatever its protocol, and its addresses |
//! | `oidc`, `github`, `saml`, `cas`, `header` | the protocols |
//! | `exchange` | what goes to a provider and comes back, and why that fails |
//! | `identity` | the rules for who somebody is |
//! | `calls`, `fetched` | asks a provider, and keeps what it publishes |
//! | `rest` | a REST service that checks passwords |
//! | `hook` | the protocol of the login hook |
//! | `starts` | limits the sign-ins that begin and never end |

mod calls;
mod cas;
mod exchange;
mod fetched;
mod github;
mod header;
pub mod hook;
mod identity;
mod oidc;
mod provider;
pub mod rest;
mod saml;
mod starts;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use castor_api::upstream::{UpstreamState, UpstreamTrial};
use castor_config::{Authn, Config};
use castor_ops::outbound::Outbound;
use jiff::Timestamp;
use prometheus::{IntCounterVec, IntGaugeVec, Opts, Registry};
use tokio::task::JoinSet;

pub use calls::Calls;
pub use exchange::{Cause, Claims, Failure, Hop, Logout, Message, RemoteSession, Request};
pub use identity::Person;
pub use provider::{LOGOUT_PARAMETER, NAME_PARAMETER, Provider};
pub use starts::Starts;

/// How often a node looks whether something has to be fetched.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Most results of trials that wait for their command.
const TRIALS_MAX: usize = 16;

/// The providers in force; cheap to clone.
#[derive(Clone, Debug)]
pub struct Upstreams(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    providers: ArcSwap<Vec<Arc<Provider>>>,
    starts: Starts,
    trials: Mutex<VecDeque<(String, UpstreamTrial)>>,
    sign_ins: IntCounterVec,
    fetched: IntGaugeVec,
    certificate_ends: IntGaugeVec,
}

/// Reads the files of all providers. Blocking.
///
/// # Errors
/// The first file that cannot be used, with its key and the remedy.
pub fn open(authn: &Authn) -> Result<Vec<Arc<Provider>>, String> {
    let tables = authn.upstream.0.iter();
    tables
        .map(|one| Provider::open(one).map(Arc::new))
        .collect()
}

/// The files that the providers need.
pub fn files(authn: &Authn) -> Vec<PathBuf> {
    let tables = authn.upstream.0.iter();
    tables.flat_map(|one| one.files()).collect()
}

impl Upstreams {
    /// Puts providers in force, and registers their metrics.
    ///
    /// # Errors
    /// A metric is registered already.
    pub fn new(providers: Vec<Arc<Provider>>, registry: &Registry) -> prometheus::Result<Self> {
        let sign_ins = Opts::new(
            "castor_upstream_sign_ins_total",
            "Logins at external IdPs, excluding test logins.",
        );
        let sign_ins = IntCounterVec::new(sign_ins, &["provider", "outcome"])?;
        registry.register(Box::new(sign_ins.clone()))?;
        let gauge = |name: &str, help: &str| {
            let gauge = IntGaugeVec::new(Opts::new(name, help), &["provider"])?;
            registry.register(Box::new(gauge.clone())).map(|()| gauge)
        };
        Ok(Self(Arc::new(Inner {
            providers: ArcSwap::from_pointee(providers),
            starts: Starts::default(),
            trials: Mutex::default(),
            sign_ins,
            fetched: gauge(
                "castor_upstream_metadata_fetched_timestamp_seconds",
                "Last fetch of the IdP's metadata or keys; 0 if never.",
            )?,
            certificate_ends: gauge(
                "castor_upstream_certificate_expiry_timestamp_seconds",
                "Latest certificate expiry in the IdP's SAML metadata; absent for a federation.",
            )?,
        })))
    }

    /// All providers, in the order of the configuration.
    pub fn all(&self) -> Arc<Vec<Arc<Provider>>> {
        self.0.providers.load_full()
    }

    /// The provider with this name, in upper or lower case.
    pub fn find(&self, name: &str) -> Option<Arc<Provider>> {
        let all = self.0.providers.load();
        let found = all.iter().find(|one| one.name().eq_ignore_ascii_case(name));
        found.cloned()
    }

    /// Reads the providers again. One that has not changed keeps what it has fetched. Blocking.
    ///
    /// # Errors
    /// As for [`open`]. All providers then stay as they were.
    pub fn reload(&self, authn: &Authn) -> Result<(), String> {
        let mut providers = open(authn)?;
        for new in &mut providers {
            if let Some(old) = self.find(new.name()).filter(|old| old.is_same(new)) {
                *new = old;
            }
        }
        self.0.providers.store(Arc::new(providers));
        Ok(())
    }

    /// The sign-ins that have begun at this node.
    pub fn starts(&self) -> &Starts {
        &self.0.starts
    }

    /// Counts that somebody was sent to a provider.
    pub fn count_begun(&self, provider: &Provider) {
        let labels = [provider.name(), "begun"];
        self.0.sign_ins.with_label_values(&labels).inc();
    }

    /// Counts how a sign-in has ended, and keeps it for operators.
    pub fn count_end(&self, provider: &Provider, failure: Option<&Failure>, now: Timestamp) {
        let outcome = failure.map_or("accepted", |failure| failure.cause.as_str());
        let labels = [provider.name(), outcome];
        self.0.sign_ins.with_label_values(&labels).inc();
        provider.note(failure, now);
    }

    /// What this node knows of each provider.
    pub fn states(&self, config: &Config, now: Timestamp) -> Vec<UpstreamState> {
        let url = config.http.public_url.as_ref();
        let base = url.map_or("", |url| url.0.as_str());
        self.all().iter().map(|one| one.state(base, now)).collect()
    }

    /// Keeps the result of a trial for the command that waits for it.
    pub fn keep_trial(&self, id: String, trial: UpstreamTrial) {
        let mut trials = locked(&self.0.trials);
        trials.push_front((id, trial));
        trials.truncate(TRIALS_MAX);
    }

    /// Hands out the result of a trial, once, if its answer came to this node.
    pub fn take_trial(&self, id: &str) -> Option<UpstreamTrial> {
        let mut trials = locked(&self.0.trials);
        let place = trials.iter().position(|(own, _)| own == id)?;
        trials.remove(place).map(|(_, trial)| trial)
    }

    /// Fetches what providers publish as long as the node runs, so that nobody waits for it.
    pub async fn follow(self, outbound: Outbound, now: impl Fn() -> Timestamp) {
        // A silent provider delays no other one. Dropping the set ends its tasks.
        let mut fetching = JoinSet::new();
        loop {
            while fetching.try_join_next().is_some() {}
            for provider in self.all().iter().filter(|provider| provider.is_due()) {
                let (provider, outbound, now) = (Arc::clone(provider), outbound.clone(), now());
                fetching.spawn(async move {
                    provider
                        .refresh(&Calls::in_background(&outbound, now))
                        .await;
                });
            }
            self.show(now());
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    fn show(&self, now: Timestamp) {
        let seconds = |date: u64| i64::try_from(date / 1000).unwrap_or(i64::MAX);
        let states = self.all();
        let states = states.iter().map(|one| (one.fetches(), one.state("", now)));
        let states: Vec<_> = states.collect();
        self.0.fetched.reset();
        self.0.certificate_ends.reset();
        for (fetches, state) in states {
            if fetches {
                let gauge = self.0.fetched.with_label_values(&[&state.name]);
                gauge.set(state.fetched.map_or(0, seconds));
            }
            if let Some(end) = state.certificate_ends {
                let gauge = self.0.certificate_ends.with_label_values(&[&state.name]);
                gauge.set(seconds(end));
            }
        }
    }
}

/// No value behind these locks is ever half changed, so a panic elsewhere does not matter.
fn locked<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A date in milliseconds since 1970.
fn millis(date: Timestamp) -> u64 {
    u64::try_from(date.as_millisecond()).unwrap_or(0)
}
