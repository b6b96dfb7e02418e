//! What nodes tell each other about their documents.
//!
//! A new version goes to all nodes at once. Besides, each node publishes the digest of its versions by gossip, and a node that
//! sees another digest asks for what it lacks. So a node that was away, or started from an empty disk, has everything a
//! moment later, whoever is left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::time::Duration;

use anyhow::{Context as _, bail};
use castor_documents::{DiskError, Id, Invalid, Version};
use castor_proto::ids::NodeName;
use castor_replication::driver::{Notes, Unanswered, of_part};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Change, Documents, patience};
use castor_util::clock::timer_now;

/// The subject of the questions, and the part of the application that writes the notes.
pub(super) const ABOUT: &str = "documents";

/// Most bytes of versions in one message, besides the last one. In the message they are up to twice as long.
const BYTES_MAX: usize = 512 << 10;
/// Most documents in one part of a summary.
const SUMMARY_MAX: usize = 5_000;
/// How long a node may take to read its versions.
const LIMIT: Duration = Duration::from_secs(10);
/// How often a node that differs is asked again.
const AGAIN: Duration = Duration::from_secs(1);
/// After so many rounds a difference is more than a change on its way.
const ROUNDS: u32 = 4;
/// How long a node that starts waits for all others. After this, one of them is enough, or what is on its own disk.
const PATIENCE: Duration = Duration::from_mins(1);

/// What another node has given to one that starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Found {
    /// All its documents.
    All,
    /// An older release has none.
    Nothing,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    /// Could you take these?
    Judge(Vec<Change>),
    /// Keep these versions.
    Take(Vec<String>),
    /// Which documents do you have?
    Summary,
    /// The same for the next ones after this. An older release does not know this question.
    SummaryAfter(Option<Id>),
    /// Give me all versions of these, without the first ones, which I have got already.
    Give(Vec<Id>, usize),
    /// Releases before 0.3 do not know this question.
    VoterState,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reply {
    /// What the author should know, or why not.
    Judged(Result<Vec<String>, String>),
    /// They are on the disk, or why not.
    Taken(Option<String>),
    /// Each document with the digest of its versions.
    Summary(Vec<(Id, String)>),
    /// The next versions, and whether there are more.
    Given(Vec<String>, bool),
    /// The id of the list under which the node votes, and the digest of its documents.
    VoterState {
        list_in_force: Option<String>,
        digest: u128,
    },
}

/// Cuts a list into pieces that fit a message.
pub(super) fn batches<T>(mut all: &[T], size: impl Fn(&T) -> usize) -> Vec<&[T]> {
    let mut batches = Vec::new();
    while !all.is_empty() {
        let mut bytes = 0;
        let fits = all.iter().take_while(|one| {
            bytes += size(one);
            bytes <= BYTES_MAX
        });
        let (batch, rest) = all.split_at(fits.count().max(1));
        batches.push(batch);
        all = rest;
    }
    batches
}

fn read_digest(notes: &Notes) -> Option<u128> {
    let (_, digest) = of_part(notes, ABOUT).find(|(name, _)| *name == "digest")?;
    u128::from_str_radix(digest, 16).ok()
}

impl Documents {
    pub(super) async fn answer(&self, from: NodeName, question: Question) -> Reply {
        match question {
            Question::Judge(changes) => Reply::Judged(self.judge_aside(&changes).await),
            Question::Take(texts) => {
                let why = match self.store_received(&texts).await {
                    Ok(only_in_memory) => only_in_memory.map(|error| error.to_string()),
                    Err(error) => Some(error.to_string()),
                };
                if let Some(why) = &why {
                    // Log reference: documents/not-stored | The node did not store a change. The field `why` has the reason | Free some
                    // space, or make `node.state_folder` writable for the service user
                    tracing::warn!(%from, why, "documents not stored");
                }
                Reply::Taken(why)
            }
            Question::VoterState => self.voter_state(),
            Question::Summary => self.summary(None, usize::MAX),
            Question::SummaryAfter(last) => self.summary(last.as_ref(), SUMMARY_MAX),
            Question::Give(ids, skip) => {
                let known = self.0.versions.read();
                // Of each document the version in force comes first.
                let versions = ids.iter().flat_map(|id| known.history(id).iter().rev());
                let mut versions = versions.skip(skip).peekable();
                let (mut texts, mut bytes) = (Vec::new(), 0);
                while let Some(version) = versions.next_if(|_| bytes < BYTES_MAX) {
                    bytes += version.text().len();
                    texts.push(version.text().to_owned());
                }
                Reply::Given(texts, versions.peek().is_some())
            }
        }
    }

    fn summary(&self, last: Option<&Id>, most: usize) -> Reply {
        let versions = self.0.versions.read();
        let next = versions.summary();
        let next = next.filter(|(id, _)| last.is_none_or(|last| *id > last));
        let next = next.map(|(id, digest)| (id.clone(), format!("{digest:x}")));
        Reply::Summary(next.take(most).collect())
    }

    /// Takes versions of another node. Returns why they are not on the disk, if they are not.
    pub(super) async fn store_received(
        &self,
        texts: &[String],
    ) -> Result<Option<DiskError>, Invalid> {
        let versions: Result<Vec<Version>, _> =
            texts.iter().map(|text| Version::parse(text)).collect();
        let versions = versions?;
        let written = self.write(versions.clone()).await;
        if written.is_err() {
            self.remember(&versions);
        }
        Ok(written.err())
    }

    /// Gives new versions to all other nodes. Returns those that have stored them, and those that have not yet.
    pub(super) async fn give(&self, versions: &[Version]) -> (Vec<NodeName>, Vec<NodeName>) {
        let mut missing = BTreeSet::from_iter(self.0.questions.peers().await);
        let nodes = self.0.questions.linked().await;
        missing.retain(|node| !nodes.contains(node));
        for batch in batches(versions, |version| version.text().len()) {
            let patience = patience(batch.len());
            let texts = batch.iter().map(|version| version.text().to_owned());
            let question = Question::Take(texts.collect());
            let questions = &self.0.questions;
            let taken = questions.ask_each::<Reply>(nodes.clone(), ABOUT, &question, patience);
            for (node, taken) in taken.await {
                if !matches!(taken, Ok(Reply::Taken(None))) {
                    missing.insert(node);
                }
            }
        }
        let has = nodes.into_iter().filter(|node| !missing.contains(node));
        (has.collect(), missing.into_iter().collect())
    }

    /// Tells the other nodes the digest of its versions.
    pub(super) fn publish(&self) {
        let digest = format!("{:x}", self.0.versions.read().digest());
        let notes = Notes::from([("digest".to_owned(), digest)]);
        // Cannot fail: both are short.
        let _ = self.0.handle.board().publish(ABOUT, &notes);
    }

    /// The nodes with other documents than this one.
    fn that_differ_from(&self, others: &BTreeMap<NodeName, Notes>) -> Vec<NodeName> {
        let own = self.0.versions.read().digest();
        let differs = |notes: &Notes| read_digest(notes).is_some_and(|digest| digest != own);
        let differ = others.iter().filter(|(_, notes)| differs(notes));
        differ.map(|(node, _)| node.clone()).collect()
    }

    /// The nodes that have had other documents than this one for some seconds, although both can be reached.
    pub fn differing(&self) -> Vec<NodeName> {
        let differing = self.0.differing.lock();
        differing.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Notes the nodes that differ although they were asked again and again.
    fn note_differing(&self, rounds: &BTreeMap<NodeName, u32>) {
        let long = rounds.iter().filter(|(_, rounds)| **rounds > ROUNDS);
        let nodes: Vec<NodeName> = long.map(|(node, _)| node.clone()).collect();
        self.0.differing_nodes.set(nodes.len() as i64);
        *self
            .0
            .differing
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = nodes;
    }

    /// Keeps the versions in step with those of the other nodes.
    pub(super) async fn follow(self) {
        self.catch_up().await;
        self.0.caught_up.send_replace(true);
        let mut others = self.0.handle.board().others();
        let mut rounds: BTreeMap<NodeName, u32> = BTreeMap::new();
        loop {
            let differing = self.that_differ_from(&others.borrow_and_update());
            rounds.retain(|node, _| differing.contains(node));
            for node in &differing {
                *rounds.entry(node.clone()).or_default() += 1;
            }
            self.note_differing(&rounds);
            for node in &differing {
                if let Err(error) = self.fetch(node).await {
                    tracing::debug!(%node, "cannot compare documents: {error:#}");
                }
            }
            // A change reaches the other nodes faster than the digest that tells of it.
            let again = if differing.is_empty() {
                Duration::MAX
            } else {
                AGAIN
            };
            match timeout(again, others.changed()).await {
                // The node stops.
                Ok(Err(_)) => return,
                Ok(Ok(())) => sleep(AGAIN / 4).await,
                Err(_) => {}
            }
        }
    }

    /// Takes what the other nodes have, before this one serves.
    async fn catch_up(&self) {
        let announced = self.collect_digests_until_bootstrapped().await;
        let has_own = !self.0.versions.read().is_empty();
        let (begun, mut read) = (timer_now(), BTreeMap::new());
        for round in 0.. {
            // Every linked node, because gossip may not have told yet which of them have documents.
            let status = self.0.handle.status().await;
            let peers = status.map(|status| status.peers).unwrap_or_default();
            let linked = peers.into_iter().filter(|peer| peer.link);
            let linked: Vec<NodeName> = linked.map(|peer| peer.node).collect();
            read.retain(|node, _| linked.contains(node));
            let left = linked.into_iter().filter(|node| !read.contains_key(node));
            let mut asked = JoinSet::new();
            for node in left {
                let (this, digest) = (self.clone(), announced.get(&node).copied());
                asked.spawn(async move {
                    let found = tokio::select! {
                        found = this.read_whole(&node, round) => found,
                        () = this.wait_for_digest(&node, digest) => Some(Found::All),
                    };
                    (found, node)
                });
            }
            let mut lacking = Vec::new();
            for (found, node) in asked.join_all().await {
                match found {
                    Some(found) => _ = read.insert(node, found),
                    None => lacking.push(node.to_string()),
                }
            }
            let has_some = has_own || read.values().any(|found| *found == Found::All);
            if lacking.is_empty() || (has_some && begun.elapsed() > PATIENCE) {
                return;
            }
            if round % ROUNDS == ROUNDS - 1 {
                let nodes = lacking.join(", ");
                tracing::warn!(nodes, "this node is waiting for the documents of its peers");
            }
            sleep(AGAIN).await;
        }
    }

    /// Returns the last digest that each peer has announced, even if gossip has since declared the peer dead.
    async fn collect_digests_until_bootstrapped(&self) -> BTreeMap<NodeName, u128> {
        let (mut progress, mut others) = (self.0.handle.progress(), self.0.handle.board().others());
        let mut digests = BTreeMap::new();
        loop {
            digests.extend(
                others
                    .borrow_and_update()
                    .iter()
                    .filter_map(|(node, notes)| Some((node.clone(), read_digest(notes)?))),
            );
            tokio::select! {
                _ = progress.wait_for(|progress| progress.bootstrapped) => return digests,
                Ok(()) = others.changed() => {}
            }
        }
    }

    /// Returns once other peers have supplied exactly the documents that a silent peer announced. The link to a killed
    /// process lasts for seconds.
    async fn wait_for_digest(&self, node: &NodeName, mut announced: Option<u128>) {
        loop {
            sleep(AGAIN / 2).await;
            announced = self
                .0
                .handle
                .board()
                .others()
                .borrow()
                .get(node)
                .and_then(read_digest)
                .or(announced);
            let versions = self.0.versions.read();
            if !versions.is_empty() && announced == Some(versions.digest()) {
                return;
            }
        }
    }

    /// What another node has given; `None` if it has to be asked again.
    ///
    /// *Security*: without its record, somebody with a second factor would look like somebody without.
    async fn read_whole(&self, node: &NodeName, round: u32) -> Option<Found> {
        let fetched = timeout(LIMIT, self.fetch(node)).await;
        let error = match fetched {
            Ok(Ok(_)) => return Some(Found::All),
            Ok(Err(error)) => error,
            Err(_) => anyhow::anyhow!("it takes longer than {} s", LIMIT.as_secs()),
        };
        // Gossip has told by then what it answers.
        let is_older = match error.downcast_ref() {
            Some(Unanswered::NoLink) => true,
            Some(Unanswered::Refused) => {
                round >= ROUNDS && !self.0.questions.nodes(ABOUT).contains(node)
            }
            _ => false,
        };
        tracing::info!(%node, is_older, "no documents from it: {error:#}");
        is_older.then_some(Found::Nothing)
    }

    /// Takes what another node has and this one lacks. Returns why some of it is not on the disk.
    pub(super) async fn fetch(&self, node: &NodeName) -> anyhow::Result<Option<DiskError>> {
        let mut unstored = None;
        let questions = &self.0.questions;
        let mut last = None;
        loop {
            let question = Question::SummaryAfter(last);
            let (summary, is_part) = match questions.ask(node, ABOUT, &question, LIMIT).await {
                Err(Unanswered::Refused) => {
                    let whole = questions.ask(node, ABOUT, &Question::Summary, LIMIT);
                    (whole.await?, false)
                }
                summary => (summary?, true),
            };
            let Reply::Summary(summary) = summary else {
                bail!("it gave the answer to another question");
            };
            let is_last = !is_part || summary.len() < SUMMARY_MAX;
            last = summary.last().map(|(id, _)| id.clone());
            unstored = self.fetch_all(node, summary).await?.or(unstored);
            if is_last {
                return Ok(unstored);
            }
        }
    }

    /// Takes the documents of a summary that this node lacks.
    async fn fetch_all(
        &self,
        node: &NodeName,
        summary: Vec<(Id, String)>,
    ) -> anyhow::Result<Option<DiskError>> {
        let mut unstored = None;
        let summary: Option<Vec<(Id, u128)>> = summary
            .into_iter()
            .map(|(id, digest)| Some((id, u128::from_str_radix(&digest, 16).ok()?)))
            .collect();
        let summary = summary.context("its summary has no digests")?;
        let theirs = summary.iter().map(|(id, digest)| (id, *digest));
        let wanted = self.0.versions.read().differing(theirs);
        for ids in wanted.chunks(1_000) {
            let mut got = 0;
            loop {
                let question = Question::Give(ids.to_vec(), got);
                let given = self.0.questions.ask(node, ABOUT, &question, LIMIT).await?;
                let Reply::Given(texts, more) = given else {
                    bail!("it gave the answer to another question");
                };
                unstored = self.store_received(&texts).await?.or(unstored);
                got += texts.len();
                if !more || texts.is_empty() {
                    break;
                }
            }
        }
        Ok(unstored)
    }
}
