//! Synchronizes documents between nodes.
//!
//! A new version is pushed to all peers immediately. In addition, each node gossips the digest of
//! its versions, and a node that sees a different digest pulls what it lacks. A node that was down
//! or has an empty disk therefore catches up from any remaining peer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::time::Duration;

use anyhow::{Context as _, bail};
use castor_documents::{DiskError, DocumentId, DocumentVersion, InvalidVersionError};
use castor_proto::ids::NodeName;
use castor_replication::driver::{GossipNotes, PeerQueryError, notes_in_namespace};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::completeness::STATE_TOPIC;
use super::{DocumentChange, Documents, batch_timeout};
use castor_util::clock::timer_now;

/// The topic of document queries, and the prefix of the gossip keys.
pub(super) const TOPIC: &str = "documents";

/// A batch may exceed this limit by one version. Escaping can double the size of the message.
const MAX_BATCH_BYTES: usize = 512 << 10;
const SUMMARY_PAGE_SIZE: usize = 5_000;
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The number of sync rounds for which a differing digest is assumed to be a change in transit.
const GRACE_ROUNDS: u32 = 4;
/// How long a node that lacks the documents holds a peer's change before it reports it as not stored.
const COMPLETION_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long a starting node with a complete store waits for the changes of all linked peers.
const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum DocumentQuery {
    /// Validates changes without storing them.
    #[serde(rename = "judge")]
    Validate(Vec<DocumentChange>),
    /// Stores versions.
    #[serde(rename = "take")]
    Store(Vec<String>),
    /// Lists the digests of all documents.
    Summary,
    /// Lists one page of digests, starting after this id. Older releases do not support it.
    SummaryAfter(Option<DocumentId>),
    /// Returns all versions of these documents, skipping the given number already received.
    #[serde(rename = "give")]
    Fetch(Vec<DocumentId>, usize),
    /// Not supported before release 0.3.
    VoterState,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum DocumentReply {
    /// The warnings, or the reason for rejection.
    #[serde(rename = "judged")]
    Validated(Result<Vec<String>, String>),
    /// The error, if the versions were not written to disk.
    #[serde(rename = "taken")]
    Stored(Option<String>),
    /// Each document with the digest of its versions.
    Summary(Vec<(DocumentId, String)>),
    /// The next versions, and whether there are more.
    #[serde(rename = "given")]
    Fetched(Vec<String>, bool),
    /// The id of the node's active voter list, and the digest of its documents.
    VoterState {
        list_in_force: Option<String>,
        digest: u128,
    },
    /// The node lacks the cluster's documents, so it must not count toward a quorum.
    Incomplete,
}

/// Splits a list into batches that fit in a message.
pub(super) fn batches<T>(mut items: &[T], size: impl Fn(&T) -> usize) -> Vec<&[T]> {
    let mut batches = Vec::new();
    while !items.is_empty() {
        let mut bytes = 0;
        let fits = items.iter().take_while(|item| {
            bytes += size(item);
            bytes <= MAX_BATCH_BYTES
        });
        let (batch, rest) = items.split_at(fits.count().max(1));
        batches.push(batch);
        items = rest;
    }
    batches
}

pub(super) fn read_digest(notes: &GossipNotes) -> Option<u128> {
    let (_, digest) = notes_in_namespace(notes, TOPIC).find(|(name, _)| *name == "digest")?;
    u128::from_str_radix(digest, 16).ok()
}

impl Documents {
    /// Returns those of `nodes` that do not respond within a few seconds. Membership alone would miss
    /// a node that has just failed.
    pub(crate) async fn find_unresponsive(&self, mut nodes: Vec<NodeName>) -> Vec<NodeName> {
        // Older releases answer this query too, and it changes nothing.
        let probe = DocumentQuery::Validate(Vec::new());
        let deadline = timer_now() + PROBE_TIMEOUT;
        loop {
            let mut replies = self
                .0
                .queries
                .query_each::<DocumentReply>(nodes, TOPIC, &probe, PROBE_TIMEOUT)
                .await;
            replies.retain(|_, reply| reply.is_err());
            nodes = replies.into_keys().collect();
            if nodes.is_empty() || timer_now() >= deadline {
                return nodes;
            }
            // The link may be reconnecting.
            sleep(RETRY_INTERVAL).await;
        }
    }

    pub(super) async fn handle_query(&self, from: NodeName, query: DocumentQuery) -> DocumentReply {
        match query {
            DocumentQuery::Summary | DocumentQuery::SummaryAfter(_) | DocumentQuery::Fetch(..)
                if self.must_withhold_from(&from) =>
            {
                DocumentReply::Incomplete
            }
            // Without the data keys, this node would veto every secret, also those of a restore.
            DocumentQuery::Validate(_) if !self.is_complete() => {
                DocumentReply::Validated(Ok(Vec::new()))
            }
            DocumentQuery::Validate(changes) => {
                let result = self.validate_locally(&changes).await;
                DocumentReply::Validated(result.map_err(|error| error.to_string()))
            }
            DocumentQuery::Store(texts) => {
                // The sender has the documents, so a node that waits for them is about to get them.
                if timeout(COMPLETION_TIMEOUT, self.wait_until_complete())
                    .await
                    .is_err()
                {
                    let why = "it lacks the cluster's documents".to_owned();
                    return DocumentReply::Stored(Some(why));
                }

                let why = match self.store_received(&texts).await {
                    Ok(disk_error) => disk_error.map(|error| error.to_string()),
                    Err(error) => Some(error.to_string()),
                };
                if let Some(why) = &why {
                    // Log reference: documents/not-stored | The node did not store a change. The field `why` has the reason | Free some
                    // space, or make `node.state_folder` writable for the service user
                    tracing::warn!(%from, why, "cannot store definitions, settings or keys from a peer");
                }
                DocumentReply::Stored(why)
            }
            DocumentQuery::VoterState => self.voter_state(),
            DocumentQuery::Summary => self.summary_page(None, usize::MAX),
            DocumentQuery::SummaryAfter(last) => {
                self.summary_page(last.as_ref(), SUMMARY_PAGE_SIZE)
            }
            DocumentQuery::Fetch(ids, skip) => {
                let stored = self.0.versions.read();
                // Send the latest version of each document first.
                let versions = ids.iter().flat_map(|id| stored.history(id).iter().rev());
                let mut versions = versions.skip(skip).peekable();
                let (mut texts, mut bytes) = (Vec::new(), 0);
                while let Some(version) = versions.next_if(|_| bytes < MAX_BATCH_BYTES) {
                    bytes += version.text().len();
                    texts.push(version.text().to_owned());
                }
                DocumentReply::Fetched(texts, versions.peek().is_some())
            }
        }
    }

    /// Returns whether this node has only a part of the documents, which a peer of a release before
    /// 0.4 would take for all. This node would in turn believe that peer.
    fn must_withhold_from(&self, peer: &NodeName) -> bool {
        !self.is_complete()
            && !self.0.versions.read().is_empty()
            && !self.0.queries.peers_supporting(STATE_TOPIC).contains(peer)
    }

    fn summary_page(&self, last: Option<&DocumentId>, limit: usize) -> DocumentReply {
        let versions = self.0.versions.read();
        let page = versions.summary();
        let page = page.filter(|(id, _)| last.is_none_or(|last| *id > last));
        let page = page.map(|(id, digest)| (id.clone(), format!("{digest:x}")));
        DocumentReply::Summary(page.take(limit).collect())
    }

    /// Stores versions from a peer. Returns the disk error if they could not be persisted.
    pub(super) async fn store_received(
        &self,
        texts: &[String],
    ) -> Result<Option<DiskError>, InvalidVersionError> {
        let versions: Result<Vec<DocumentVersion>, _> = texts
            .iter()
            .map(|text| DocumentVersion::parse(text))
            .collect();
        let versions = versions?;
        let written = self.write(versions.clone()).await;
        if written.is_err() {
            self.keep_in_memory(&versions);
        }
        Ok(written.err())
    }

    /// Pushes new versions to all peers. Returns the peers that stored them, and those that did
    /// not.
    pub(super) async fn replicate(
        &self,
        versions: &[DocumentVersion],
    ) -> (Vec<NodeName>, Vec<NodeName>) {
        let mut missing = BTreeSet::from_iter(self.0.queries.peers().await);
        let nodes = self.0.queries.reachable_peers().await;
        missing.retain(|node| !nodes.contains(node));
        for batch in batches(versions, |version| version.text().len()) {
            let reply_timeout = batch_timeout(batch.len());
            let texts = batch.iter().map(|version| version.text().to_owned());
            let query = DocumentQuery::Store(texts.collect());
            let queries = &self.0.queries;
            let replies =
                queries.query_each::<DocumentReply>(nodes.clone(), TOPIC, &query, reply_timeout);
            for (node, replies) in replies.await {
                if !matches!(replies, Ok(DocumentReply::Stored(None))) {
                    missing.insert(node);
                }
            }
        }
        let stored_on = nodes.into_iter().filter(|node| !missing.contains(node));
        (stored_on.collect(), missing.into_iter().collect())
    }

    pub(super) fn publish_digest(&self) {
        let digest = format!("{:x}", self.0.versions.read().digest());
        let notes = GossipNotes::from([("digest".to_owned(), digest)]);
        // Cannot fail, because key and value are short.
        let _ = self.0.handle.board().publish(TOPIC, &notes);
    }

    fn peers_with_other_digest(
        &self,
        peer_notes: &BTreeMap<NodeName, GossipNotes>,
    ) -> Vec<NodeName> {
        let local = self.0.versions.read().digest();
        let differs =
            |notes: &GossipNotes| read_digest(notes).is_some_and(|digest| digest != local);
        let peers = peer_notes.iter().filter(|(_, notes)| differs(notes));
        peers.map(|(node, _)| node.clone()).collect()
    }

    /// Returns the reachable peers whose documents have differed from this node's for several
    /// seconds.
    pub fn diverged_peers(&self) -> Vec<NodeName> {
        let differing = self.0.diverged_peers.lock();
        differing.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the peers that still differ after repeated syncs.
    fn record_diverged(&self, rounds: &BTreeMap<NodeName, u32>) {
        let persistent = rounds.iter().filter(|(_, rounds)| **rounds > GRACE_ROUNDS);
        let nodes: Vec<NodeName> = persistent.map(|(node, _)| node.clone()).collect();
        self.0.diverged_gauge.set(nodes.len() as i64);
        *self
            .0
            .diverged_peers
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = nodes;
    }

    /// Runs the initial sync, and then pulls from any peer whose digest differs.
    pub async fn run_anti_entropy(self) {
        // A previous run may have failed between storing versions and announcing them.
        self.notify_changed();
        if !self.is_caught_up() {
            self.catch_up().await;
            self.0.caught_up.send_replace(true);
        }

        let mut peer_notes = self.0.handle.board().peer_notes();
        let mut rounds: BTreeMap<NodeName, u32> = BTreeMap::new();
        loop {
            let differing = self.peers_with_other_digest(&peer_notes.borrow_and_update());
            rounds.retain(|node, _| differing.contains(node));
            for node in &differing {
                *rounds.entry(node.clone()).or_default() += 1;
            }
            self.record_diverged(&rounds);
            for node in &differing {
                if let Err(error) = self.sync_from(node).await {
                    tracing::debug!(%node, "cannot compare stored data: {error:#}");
                }
            }
            // Retry while digests differ. A brief difference is normal, because a pushed change
            // arrives before its digest is gossiped.
            let delay = if differing.is_empty() {
                Duration::MAX
            } else {
                RETRY_INTERVAL
            };
            match timeout(delay, peer_notes.changed()).await {
                // The node is shutting down.
                Ok(Err(_)) => return,
                Ok(Ok(())) => sleep(RETRY_INTERVAL / 4).await,
                Err(_) => {}
            }
        }
    }

    /// Completes the store, and copies the changes of all linked peers, before this node serves
    /// requests.
    async fn catch_up(&self) {
        let announced = self.collect_digests_until_bootstrapped().await;
        self.obtain_documents().await;

        let started = timer_now();
        let mut synced = BTreeSet::new();
        for round in 0.. {
            // Query every linked peer, because gossip may not yet show which ones have documents.
            let status = self.0.handle.status().await;
            let peers = status.map(|status| status.peers).unwrap_or_default();
            let linked = peers.into_iter().filter(|peer| peer.link);
            let linked: Vec<NodeName> = linked.map(|peer| peer.node).collect();
            synced.retain(|node| linked.contains(node));

            let remaining = linked.into_iter().filter(|node| !synced.contains(node));
            let mut tasks = JoinSet::new();
            for node in remaining {
                let (this, digest) = (self.clone(), announced.get(&node).copied());
                tasks.spawn(async move {
                    let is_done = tokio::select! {
                        is_done = this.initial_sync_from(&node, round) => is_done,
                        () = this.wait_for_digest(&node, digest) => true,
                    };
                    (is_done, node)
                });
            }

            let mut failed = Vec::new();
            for (is_done, node) in tasks.join_all().await {
                if is_done {
                    synced.insert(node);
                } else {
                    failed.push(node.to_string());
                }
            }
            if failed.is_empty() || started.elapsed() > INITIAL_SYNC_TIMEOUT {
                return;
            }

            if round % GRACE_ROUNDS == GRACE_ROUNDS - 1 {
                let nodes = failed.join(", ");
                tracing::warn!(
                    nodes,
                    "waiting for definitions, settings and keys from peers"
                );
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns the last digest that each peer has announced, even if gossip has since declared the peer dead.
    async fn collect_digests_until_bootstrapped(&self) -> BTreeMap<NodeName, u128> {
        let (mut progress, mut peer_notes) =
            (self.0.handle.progress(), self.0.handle.board().peer_notes());
        let mut digests = BTreeMap::new();
        loop {
            digests.extend(
                peer_notes
                    .borrow_and_update()
                    .iter()
                    .filter_map(|(node, notes)| Some((node.clone(), read_digest(notes)?))),
            );
            tokio::select! {
                _ = progress.wait_for(|progress| progress.bootstrapped) => return digests,
                Ok(()) = peer_notes.changed() => {}
            }
        }
    }

    /// Returns once other peers have supplied exactly the documents that an unresponsive peer
    /// announced. The link to a killed process lingers for seconds.
    async fn wait_for_digest(&self, node: &NodeName, mut announced: Option<u128>) {
        loop {
            sleep(RETRY_INTERVAL / 2).await;
            announced = self
                .0
                .handle
                .board()
                .peer_notes()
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

    /// Copies the documents of a peer, if it has any. Returns false if this must be retried.
    async fn initial_sync_from(&self, node: &NodeName, round: u32) -> bool {
        let fetched = timeout(FETCH_TIMEOUT, self.sync_from(node)).await;
        let error = match fetched {
            Ok(Ok(_)) => return true,
            Ok(Err(error)) => error,
            Err(_) => anyhow::anyhow!("it takes longer than {} s", FETCH_TIMEOUT.as_secs()),
        };
        // After the grace rounds, gossip has shown which topics the peer supports.
        let is_older = match error.downcast_ref() {
            Some(PeerQueryError::NoLink) => true,
            Some(PeerQueryError::Refused) => {
                round >= GRACE_ROUNDS && !self.0.queries.peers_supporting(TOPIC).contains(node)
            }
            _ => false,
        };
        tracing::info!(%node, is_older, "cannot fetch definitions, settings and keys from a peer: {error:#}");
        is_older
    }

    /// Pulls the versions that this node lacks. Returns the disk error if some could not be
    /// persisted.
    pub(super) async fn sync_from(&self, node: &NodeName) -> anyhow::Result<Option<DiskError>> {
        let mut disk_error = None;
        let queries = &self.0.queries;
        let mut last = None;
        loop {
            let query = DocumentQuery::SummaryAfter(last);
            let (summary, is_paged) = match queries.query(node, TOPIC, &query, FETCH_TIMEOUT).await
            {
                Err(PeerQueryError::Refused) => {
                    let unpaged =
                        queries.query(node, TOPIC, &DocumentQuery::Summary, FETCH_TIMEOUT);
                    (unpaged.await?, false)
                }
                summary => (summary?, true),
            };
            let DocumentReply::Summary(summary) = summary else {
                bail!("its reply does not match the request");
            };
            let is_last = !is_paged || summary.len() < SUMMARY_PAGE_SIZE;
            last = summary.last().map(|(id, _)| id.clone());
            disk_error = self.fetch_differing(node, summary).await?.or(disk_error);
            if is_last {
                return Ok(disk_error);
            }
        }
    }

    /// Pulls the documents whose digests in `summary` differ from the local ones.
    async fn fetch_differing(
        &self,
        node: &NodeName,
        summary: Vec<(DocumentId, String)>,
    ) -> anyhow::Result<Option<DiskError>> {
        let mut disk_error = None;
        let summary: Option<Vec<(DocumentId, u128)>> = summary
            .into_iter()
            .map(|(id, digest)| Some((id, u128::from_str_radix(&digest, 16).ok()?)))
            .collect();
        let summary = summary.context("its summary has no digests")?;
        let remote = summary.iter().map(|(id, digest)| (id, *digest));
        let outdated = self.0.versions.read().differing(remote);
        for ids in outdated.chunks(1_000) {
            let mut received = 0;
            loop {
                let query = DocumentQuery::Fetch(ids.to_vec(), received);
                let reply = self
                    .0
                    .queries
                    .query(node, TOPIC, &query, FETCH_TIMEOUT)
                    .await?;
                let DocumentReply::Fetched(texts, has_more) = reply else {
                    bail!("its reply does not match the request");
                };
                disk_error = self.store_received(&texts).await?.or(disk_error);
                received += texts.len();
                if !has_more || texts.is_empty() {
                    break;
                }
            }
        }
        Ok(disk_error)
    }
}
