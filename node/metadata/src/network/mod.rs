//! Decides when metadata is fetched: by one node for all.
//!
//! What a URL has is fetched again and again, by the next node if one cannot reach it. A server that knows single
//! applications is asked when somebody comes from one. Only the first person waits for that: an old copy answers, and is
//! fetched anew beside the sign-in.

mod download;
mod fetch;

use std::sync::{Arc, TryLockError, Weak};
use std::time::Duration;

use castor_proto::ids::NodeName;
use jiff::Timestamp;
use prometheus::IntCounterVec;
use tokio::sync::watch;

use super::attempts::{Outcome, PAUSE, Pace, Turn};
use super::copy::Copy;
use super::feed::Feed;
use super::{Application, Inner, Lane, Providers, definitions};
use castor_cluster::documents::Documents;
use castor_cluster::questions::Questions;
use castor_ops::outbound::Outbound;
use castor_services::Registry;
use castor_services::saml::{MetadataSource, SamlTerms};
use castor_util::boxed;
use castor_util::clock;
use fetch::{Fetch, later};

/// Most URLs that are followed at the same time.
pub(crate) const FETCHES_MAX: usize = 8;
/// After so many pauses, the last node tries what all others could not fetch.
const PLACES_MAX: usize = 5;
/// What a node gives each one before it to begin, while nobody can sign in for lack of a copy.
const HURRY: Duration = Duration::from_secs(5);
/// What is added to the pause before a long text is tried again, while its last copy serves.
const LONG_PAUSE: Duration = Duration::from_mins(4);
/// How long a copy is kept that nobody needs.
const UNUSED: Duration = Duration::from_secs(30 * 24 * 3600);
/// The subject of the question which URLs a node is fetching.
const ABOUT: &str = "metadata-fetches";
/// How long a node may take to answer it.
const PATIENCE: Duration = Duration::from_secs(2);

/// What fetching needs.
#[derive(Debug)]
pub struct Network {
    /// Calls to other servers.
    pub outbound: Outbound,
    /// The documents of the cluster.
    pub documents: Documents,
    /// Knows the other nodes.
    pub questions: Questions,
    /// This node.
    pub node: NodeName,
    /// Counts attempts by their `outcome`.
    pub fetches: IntCounterVec,
}

impl Providers {
    /// Fetches again what is due, as far as it is the turn of this node. On a slow line this takes long, and further calls
    /// meanwhile fetch the rest.
    #[boxed]
    pub async fn fetch_due(&self, services: &Registry, now: Timestamp) {
        let Some(network) = &self.0.network else {
            return;
        };
        let nodes = network.questions.linked().await;
        let place = |url: &str| {
            let turn =
                |node: &NodeName| *blake3::hash(format!("{node} {url}").as_bytes()).as_bytes();
            let own = turn(&network.node);
            let before = nodes.iter().filter(|node| turn(node) > own);
            before.take(PLACES_MAX).count() as u32
        };
        let mut copies = Copy::all(&network.documents.versions().read());
        let is_reading = self.is_reading();
        let (mut due, mut used) = (Vec::new(), Vec::new());
        for (feed, refresh) in Feed::all_in(services) {
            let MetadataSource::Url(url) = feed.source.clone() else {
                used.push((feed.source.to_string(), Timestamp::MIN));
                continue;
            };
            let key = feed.key();
            let found = copies.iter().position(|copy| copy.feed == key);
            let copy = found.map(|found| copies.swap_remove(found));
            let fetched = copy.as_ref().map_or(Timestamp::MIN, Copy::fetched);
            used.push((url.clone(), fetched));
            let good = copy
                .as_ref()
                .filter(|_| is_reading || !self.needs_another(&feed, &url));
            if good.is_none_or(|copy| copy.is_due(refresh, now)) {
                let pace = pace(place(&url), good.filter(|copy| !copy.has_ended(now)));
                let has_copy = good.is_some();
                due.push((
                    Fetch {
                        feed,
                        url,
                        refresh,
                        has_copy,
                    },
                    pace,
                    copy,
                ));
            }
        }
        let elsewhere = if due.is_empty() {
            Vec::new()
        } else {
            network.running().await
        };
        due.retain(|(fetch, _, copy)| {
            !elsewhere.contains(&fetch.url) && network.copy(&fetch.feed, &fetch.url) == *copy
        });
        let begun = due.into_iter().filter_map(|(fetch, pace, _)| {
            match self.0.attempts.begin(&fetch.url, pace, now) {
                Turn::Now(running) => Some(self.spawn(fetch, running, now)),
                _ => None,
            }
        });
        for fetch in begun.collect::<Vec<_>>() {
            end_of(fetch).await;
        }
        let fetched = |source: &str| {
            let mut used = used.iter().filter(|(used, _)| used == source);
            used.next().map(|(_, fetched)| *fetched)
        };
        self.0.attempts.forget(fetched, now);
        copies.retain(|copy| copy.is_older(UNUSED, now) && place(&copy.url) == 0);
        let unused = network.removal(&copies);
        if let Err(why) = network.save(unused).await {
            tracing::debug!(why, "unused SAML metadata was not removed");
        }
    }

    /// Whether copies are being read, such as one whose parts were on their way.
    fn is_reading(&self) -> bool {
        let turn = self.0.followed.turn.try_lock();
        matches!(turn, Err(TryLockError::WouldBlock))
    }

    /// Asks for an application that the cluster has not met yet, or not for long, where its definitions name a server for
    /// such questions. Waits for the answer only if there is no valid copy, or the old one does not `fit` the request at
    /// hand: the application may have another key or address by now.
    pub async fn ask_for(
        &self,
        services: &Registry,
        entity_id: &str,
        now: Timestamp,
        fits: impl Fn(&Application) -> bool,
    ) {
        self.ask_for_earlier(services, entity_id, now).await;
        if self.find(services, entity_id, now).is_ok() {
            return;
        }
        // Another node may have asked.
        self.catch_up_in(Lane::Asked, services, now);
        if let Ok(application) = self.known(services, entity_id, now) {
            let feeds = Feed::all_of(&application.terms).into_iter();
            let old = feeds.filter(|feed| self.is_old(feed, &application, now));
            let asked = old.filter_map(|feed| self.ask(feed, &application.terms, entity_id, now));
            let asked: Vec<_> = asked.collect();
            if !asked.is_empty() && !fits(&application) {
                for fetch in asked {
                    end_of(fetch).await;
                }
                self.catch_up_in(Lane::Asked, services, now);
            }
            return;
        }
        for registered in definitions(services, entity_id) {
            let terms = registered.saml.as_deref();
            let Some(terms) = terms.filter(|terms| terms.metadata.takes(entity_id)) else {
                continue;
            };
            for feed in Feed::all_of(terms).into_iter().filter(Feed::is_asked) {
                if let Some(fetch) = self.ask(feed, terms, entity_id, now) {
                    end_of(fetch).await;
                }
                self.catch_up_in(Lane::Asked, services, now);
                if self.of(&registered, entity_id, now).is_ok() {
                    return;
                }
            }
            let found = self.of(&registered, entity_id, now);
            if !found.is_err_and(|unknown| unknown.tries_next(&registered)) {
                return;
            }
        }
    }

    /// Asks the servers of the definitions that come before the one that knows an application. They may be stricter.
    async fn ask_for_earlier(&self, services: &Registry, entity_id: &str, now: Timestamp) {
        let Ok(found) = self.known(services, entity_id, now) else {
            return;
        };
        let earlier = definitions(services, entity_id);
        let earlier = earlier.take_while(|one| one.id != found.registered.id);
        let terms = earlier.filter_map(|one| one.saml.clone());
        let mut asked = Vec::new();
        for terms in terms.filter(|terms| terms.metadata.takes(entity_id)) {
            let feeds = Feed::all_of(&terms).into_iter().filter(Feed::is_asked);
            for feed in feeds {
                // A server that is down must not keep the services of another definition waiting.
                let answers = !self.0.attempts.is_silent(&feed.source.to_string());
                asked.extend(self.ask(feed, &terms, entity_id, now).filter(|_| answers));
            }
        }
        for fetch in asked {
            end_of(fetch).await;
            self.catch_up_in(Lane::Asked, services, now);
        }
    }

    /// Asks a server about an application, unless that was done a short while ago. All who come meanwhile share the question.
    fn ask(
        &self,
        feed: Feed,
        terms: &SamlTerms,
        entity_id: &str,
        now: Timestamp,
    ) -> Option<watch::Receiver<()>> {
        let (network, url) = (self.0.network.as_ref()?, feed.url_of(entity_id)?);
        let refresh = Duration::from_secs(terms.metadata.refresh_s.into());
        let copy = network.copy(&feed, &url);
        let good = copy
            .as_ref()
            .filter(|copy| !copy.has_ended(now) && !self.needs_another(&feed, &url));
        // Such as the copy of a broken application: asking again does not mend it.
        if good.is_some_and(|copy| !copy.is_due(refresh, now)) {
            return None;
        }
        let pace = Pace {
            is_stranger: copy.is_none(),
            ..pace(0, None)
        };
        let has_copy = good.is_some();
        match self.0.attempts.begin(&url, pace, now) {
            Turn::Now(running) => Some(self.spawn(
                Fetch {
                    feed,
                    url,
                    refresh,
                    has_copy,
                },
                running,
                now,
            )),
            Turn::Running(ended) => Some(ended),
            Turn::Later => None,
            Turn::Limited => {
                network.count("limited");
                None
            }
        }
    }

    /// Fetches in a task of its own, which goes on when the browser that caused it has left.
    fn spawn(
        &self,
        fetch: Fetch,
        running: watch::Sender<()>,
        now: Timestamp,
    ) -> watch::Receiver<()> {
        let (this, ended) = (self.clone(), running.subscribe());
        tokio::spawn(async move {
            this.fetch(&fetch, now).await;
            drop(running);
        });
        ended
    }

    /// Fetches one URL, and tells operators how it went.
    async fn fetch(&self, fetch: &Fetch, now: Timestamp) {
        let Some(network) = &self.0.network else {
            return;
        };
        let began = clock::timer_now();
        let _turn = match fetch.feed.is_asked() {
            true => None,
            false => Some(self.0.downloads.acquire().await),
        };
        let mut outcome = network.fetch(fetch, later(now, began.elapsed())).await;
        network.count(match &outcome {
            Ok(Outcome::Fetched) => "fetched",
            Ok(Outcome::Unknown(_)) => "unknown",
            Err(_) => "failed",
        });
        if let Err(failure) = &mut outcome {
            let copy = network.copy(&fetch.feed, &fetch.url);
            if copy.is_some_and(|copy| fetch.has_copy && !copy.has_ended(now)) {
                failure.why.push_str("; the last copy stays in use");
            }
            let (url, why) = (&fetch.url, &failure.why);
            tracing::warn!(url, why, "SAML metadata was not fetched");
        }
        let place = (fetch.feed.source.to_string(), &*fetch.url);
        self.0
            .attempts
            .end(place, outcome, later(now, began.elapsed()));
    }
}

impl Network {
    /// Tells other nodes what this one is fetching, so that they do not share a slow line with it.
    pub(crate) fn tell_running(&self, providers: Weak<Inner>) {
        self.questions.answer(ABOUT, move |_, (): ()| {
            let providers: Option<Arc<Inner>> = providers.upgrade();
            let running = providers.map(|inner| inner.attempts.running());
            std::future::ready(running.unwrap_or_default())
        });
    }

    /// The URLs that other nodes are fetching.
    async fn running(&self) -> Vec<String> {
        let nodes = self.questions.nodes(ABOUT);
        let told = self
            .questions
            .ask_each::<Vec<String>>(nodes, ABOUT, &(), PATIENCE);
        told.await.into_values().flatten().flatten().collect()
    }

    fn count(&self, outcome: &str) {
        self.fetches.with_label_values(&[outcome]).inc();
    }
}

/// How soon a node asks that has so many nodes before it, while this copy serves.
fn pace(place: u32, serving: Option<&Copy>) -> Pace {
    let again = PAUSE * place.max(1);
    Pace {
        first: serving.map_or(HURRY, |_| PAUSE) * place,
        again: match serving.is_some_and(Copy::is_long) {
            true => again + LONG_PAUSE,
            false => again,
        },
        is_stranger: false,
    }
}

async fn end_of(mut fetch: watch::Receiver<()>) {
    // Nothing is ever sent: the channel closes.
    let _ = fetch.changed().await;
}

#[cfg(test)]
mod tests;
