//! Fetches one URL, checks its text, and gives it to the cluster.

use std::time::Duration;

use http::StatusCode;
use jiff::Timestamp;

use super::Network;
use super::download::{download, length_max, unzip, unzipped_length, validators};
use crate::attempts::{Failure, Outcome};
use crate::copy::{Contents, Copy};
use crate::feed::{Feed, after_requests};
use castor_cluster::documents::{Change, Documents};
use castor_ops::outbound::Answer;
use castor_util::clock;

/// Most applications that are kept of one server: more than any federation has.
pub(super) const COPIES_MAX: usize = 10_000;
/// How long an application counts as unknown to a server, at most. It may be one that is just joining.
const UNKNOWN: Duration = Duration::from_mins(10);

/// What is to be fetched.
#[derive(Clone, Debug)]
pub(super) struct Fetch {
    pub(super) feed: Feed,
    pub(super) url: String,
    /// What its definitions allow for the age of a copy.
    pub(super) refresh: Duration,
    /// Whether this node can use the copy that the cluster has.
    pub(super) has_copy: bool,
}

impl Network {
    /// Fetches and stores what a URL has. `now` is the time at the start.
    pub(super) async fn fetch(&self, fetch: &Fetch, now: Timestamp) -> Result<Outcome, Failure> {
        let (feed, url, began) = (&fetch.feed, &*fetch.url, clock::timer_now());
        let known = self.whole_copy(fetch, now).await;
        let asked_with = known.as_ref().map(|copy| copy.validators.clone());
        let answer = download(&self.outbound, (feed, url), &asked_with.unwrap_or_default()).await?;
        let now = later(now, began.elapsed());
        let former = self.copy(feed, url);
        let (status, is_new) = (answer.status, former.is_none());
        let unknown = Outcome::Unknown(fetch.refresh.min(UNKNOWN));
        if status == StatusCode::NOT_MODIFIED
            && let Some(known) = known
        {
            // Another node may have stored a newer text meanwhile.
            let same = former.filter(|former| former.digest == known.digest);
            self.save(same.into_iter().map(|copy| copy.confirm(now)).collect())
                .await?;
            return Ok(Outcome::Fetched);
        }
        // Without TLS anybody on the way can say that an application is gone.
        let is_gone =
            [404, 410].contains(&status.as_u16()) && url.to_ascii_lowercase().starts_with("https:");
        // Servers have many words for a name that they do not like, and anybody can send one.
        let is_disliked = is_new && [400, 404, 410, 414].contains(&status.as_u16());
        if feed.is_asked() && (is_gone || is_disliked) {
            self.save(self.removal(former.as_slice())).await?;
            return Ok(unknown);
        }
        if !status.is_success() {
            let remedy = match status.is_redirection() {
                true => {
                    ": Castor does not follow redirects, so set metadataLocation to the target URL"
                }
                false => "",
            };
            return Err(format!("status {}{remedy}", status.as_u16()).into());
        }
        let (checked, documents) = (fetch.clone(), self.documents.clone());
        let checking = move || checked.check(answer, former, &documents, now);
        let checked = tokio::task::spawn_blocking(checking).await;
        let refusal = |why| Failure {
            why,
            is_refusal: !(feed.is_asked() && is_new),
        };
        let changes = match checked
            .map_err(|error| error.to_string())?
            .map_err(refusal)?
        {
            Some(changes) => changes,
            None if is_new => return Ok(unknown),
            None => {
                let why = "the response does not contain the requested SP";
                return Err(refusal(why.to_owned()));
            }
        };
        let mut surplus = Vec::new();
        if feed.is_asked() && is_new {
            let others = feed.copies(&self.documents.versions().read());
            surplus = self.removal(&Copy::beyond(COPIES_MAX - 1, others));
        }
        self.save(changes.into_iter().chain(surplus).collect())
            .await?;
        Ok(Outcome::Fetched)
    }

    /// The copy that may go on if the server has nothing new.
    async fn whole_copy(&self, fetch: &Fetch, now: Timestamp) -> Option<Copy> {
        let copy = self.copy(&fetch.feed, &fetch.url);
        let copy = copy.filter(|copy| fetch.has_copy && !copy.has_ended(now))?;
        let documents = self.documents.clone();
        // Two nodes that were divided can have overwritten parts of each other.
        let whole = move || copy.packed(documents.versions()).map(|_| copy);
        tokio::task::spawn_blocking(whole).await.ok()?
    }

    /// What is stored of a URL.
    pub(super) fn copy(&self, feed: &Feed, url: &str) -> Option<Copy> {
        Copy::find(&feed.key(), url, &self.documents.versions().read())
    }

    /// The changes that remove copies.
    pub(super) fn removal(&self, copies: &[Copy]) -> Vec<Change> {
        let versions = self.documents.versions().read();
        let removal = |copy: &Copy| copy.replace(Contents::new(), &versions);
        copies.iter().flat_map(removal).collect()
    }

    pub(super) async fn save(&self, changes: Vec<Change>) -> Result<(), String> {
        if changes.is_empty() {
            return Ok(());
        }
        let saved = self.documents.change(changes, self.node.as_str()).await;
        saved.map(drop).map_err(|error| error.to_string())
    }
}

impl Fetch {
    /// The changes that store an answer, or nothing if it lacks the service that was asked for. Blocking.
    fn check(
        &self,
        answer: Answer,
        former: Option<Copy>,
        documents: &Documents,
        now: Timestamp,
    ) -> Result<Option<Vec<Change>>, String> {
        let (feed, url) = (&self.feed, &*self.url);
        let (mut text, validators) = (answer.body, validators(&answer.headers));
        let unzipped = unzipped_length(&text);
        after_requests(text.len().max(unzipped.unwrap_or(0)), || {
            let last = former.and_then(|copy| feed.stamp(&copy, documents.versions(), now));
            if unzipped.is_some() {
                text = unzip(&text, length_max(feed))?.into();
            }
            let kept = feed.check((url, &text), last.as_ref(), now)?;
            drop(text);
            Ok(kept.map(|kept| {
                let (copy, contents) = Copy::pack((feed.key(), url), kept, validators, now);
                copy.replace(contents, &documents.versions().read())
            }))
        })
    }
}

/// The time after something that took a while, in whole seconds as in copies.
pub(super) fn later(start: Timestamp, took: Duration) -> Timestamp {
    let took = Duration::from_secs(took.as_secs());
    start.checked_add(took).unwrap_or(start)
}
