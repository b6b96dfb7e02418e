//! Obtains the cluster's documents for a node whose store has a gap.
//!
//! *Security*: a node without the documents would miss MFA rules and enrolled factors, so it does not
//! serve. The wait has no timeout. It ends in one of four ways:
//!
//! - A peer whose store is complete supplies its documents.
//! - The node is new, and so is every node that it or its peers know of. The cluster then has no
//!   documents yet.
//! - An operator restores a backup.
//! - An operator accepts the loss.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use castor_api::status::{MissingDocuments, MissingDocumentsReason};
use castor_documents::{DiskError, DocumentStore, DocumentVersion, StoreGap};
use castor_proto::ids::NodeName;
use castor_replication::driver::{PeerQueryError, UnreachableSeed};
use castor_replication::engine::{Connectivity, EngineStatus};
use castor_util::boxed;
use castor_util::clock::timer_now;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;

use super::exchange::{TOPIC, read_digest};
use super::{Documents, PEER_TIMEOUT};

/// The topic of queries for the state of a peer's store. Not supported before release 0.4.
pub(super) const STATE_TOPIC: &str = "store-state";

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Nodes that start together need a moment to meet, which is not worth a report.
const REPORT_DELAY: Duration = Duration::from_secs(2);
/// Gossip has shown within this time which topics a linked peer supports.
const GOSSIP_DELAY: Duration = Duration::from_secs(4);

/// What a node tells its peers about its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StoreState {
    /// It has the cluster's documents.
    Complete,
    /// It has never had any, and is linked with every node that it knows of.
    New,
    /// It has never had any, and knows of a node that it has not reached.
    Searching,
    /// There were documents, but it cannot vouch for its own.
    Lost,
}

/// The losses that an operator accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AcceptedLoss {
    /// Documents that only unreachable nodes may have, if neither this node nor a linked peer has
    /// ever had any.
    OfPeers,
    /// Also the documents that this node or a linked peer has had.
    All,
}

/// Where the documents of a node came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DocumentSource {
    OwnDisk,
    Peer(NodeName),
    NewCluster,
    Backup,
    /// An operator accepted this gap.
    AcceptedLoss(StoreGap),
}

/// Whether a node has its cluster's documents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Completeness {
    Incomplete(StoreGap),
    Complete(DocumentSource),
}

impl Completeness {
    pub(super) fn from_store(store: &DocumentStore) -> Self {
        match store.gap() {
            Some(gap) => Self::Incomplete(gap.clone()),
            None => Self::Complete(DocumentSource::OwnDisk),
        }
    }
}

/// What the peers have reported since this node began to wait.
#[derive(Debug, Default)]
struct PeerSurvey {
    /// The answers of the last round.
    states: BTreeMap<NodeName, StoreState>,
    /// Every node that has been a member. One that leaves may take the only copy with it.
    known: BTreeSet<NodeName>,
    /// When each linked peer was first asked.
    linked_since: BTreeMap<NodeName, tokio::time::Instant>,
}

impl PeerSurvey {
    fn sources(&self) -> impl Iterator<Item = &NodeName> {
        let complete = self
            .states
            .iter()
            .filter(|(_, state)| **state == StoreState::Complete);
        complete.map(|(node, _)| node)
    }

    /// Returns what an operator must accept for a node with this gap to start.
    fn loss_at_stake(&self, gap: &StoreGap) -> AcceptedLoss {
        let has_had_documents =
            |state: &StoreState| matches!(state, StoreState::Complete | StoreState::Lost);
        if *gap == StoreGap::New && !self.states.values().any(has_had_documents) {
            AcceptedLoss::OfPeers
        } else {
            AcceptedLoss::All
        }
    }

    fn are_all_new(&self) -> bool {
        let is_new = |node| self.states.get(node) == Some(&StoreState::New);
        self.known.iter().all(is_new)
    }
}

impl Documents {
    /// Returns whether this node has its cluster's documents.
    pub fn is_complete(&self) -> bool {
        self.gap().is_none()
    }

    /// Returns a receiver that says why this node waits for its documents, while it does.
    pub fn watch_missing(&self) -> watch::Receiver<Option<MissingDocuments>> {
        self.0.missing.subscribe()
    }

    /// Lets this node serve with the documents that it has, unless a linked peer can supply them.
    /// Waits for the outcome, and returns the gap if it was accepted.
    #[boxed]
    pub async fn accept_loss(&self, loss: AcceptedLoss) -> Option<StoreGap> {
        self.gap()?;

        // The order counts for one survey. It must not take effect later, when a peer that stood
        // against it has stopped.
        self.0
            .accepted_loss
            .send_modify(|accepted| *accepted = Some(loss).max(*accepted));
        let mut order = self.0.accepted_loss.subscribe();
        let source = tokio::select! {
            biased;
            source = self.wait_until_complete() => source,
            _ = order.wait_for(Option::is_none) => return None,
        };

        match source {
            DocumentSource::AcceptedLoss(gap) => Some(gap),
            _ => None,
        }
    }

    pub(super) fn gap(&self) -> Option<StoreGap> {
        match &*self.0.completeness.borrow() {
            Completeness::Incomplete(gap) => Some(gap.clone()),
            Completeness::Complete(_) => None,
        }
    }

    pub(super) async fn wait_until_complete(&self) -> DocumentSource {
        let mut changes = self.0.completeness.subscribe();
        loop {
            if let Completeness::Complete(source) = &*changes.borrow_and_update() {
                return source.clone();
            }
            // Cannot fail, because `self` owns the sender.
            let _ = changes.changed().await;
        }
    }

    /// Answers a peer's query on [`STATE_TOPIC`].
    pub(super) async fn store_state(&self) -> StoreState {
        match self.gap() {
            None => StoreState::Complete,
            Some(StoreGap::New) => match self.0.handle.status().await {
                Ok(status) if self.list_unreached(&status).is_empty() => StoreState::New,
                _ => StoreState::Searching,
            },
            Some(_) => StoreState::Lost,
        }
    }

    /// Returns when this node has its cluster's documents.
    pub(super) async fn obtain_documents(&self) {
        let started = timer_now();
        let mut survey = PeerSurvey::default();

        while let Some(gap) = self.gap() {
            // Read this before the survey, so that a peer that is linked by now takes precedence.
            let accepted_loss = *self.0.accepted_loss.borrow();
            let Ok(status) = self.0.handle.status().await else {
                sleep(SLOW_POLL_INTERVAL).await;
                continue;
            };
            self.survey_peers(&status, &mut survey).await;
            let unreached = self.list_unreached(&status);

            let source = match self.copy_from_any_source(&survey).await {
                Some(peer) => Some(DocumentSource::Peer(peer)),
                None if gap == StoreGap::New && unreached.is_empty() && survey.are_all_new() => {
                    Some(DocumentSource::NewCluster)
                }
                None => accepted_loss
                    .filter(|loss| *loss >= survey.loss_at_stake(&gap))
                    .map(|_| DocumentSource::AcceptedLoss(gap.clone())),
            };
            if let Some(source) = source {
                return self.complete_despite_disk(source).await;
            }

            let is_overdue = started.elapsed() >= REPORT_DELAY;
            if is_overdue || accepted_loss.is_some() {
                self.report_missing(self.describe_missing(&gap, &unreached, &survey));
            }
            if accepted_loss.is_some() {
                self.0.accepted_loss.send_replace(None);
            }

            sleep(if is_overdue {
                SLOW_POLL_INTERVAL
            } else {
                POLL_INTERVAL
            })
            .await;
        }
    }

    async fn survey_peers(&self, status: &EngineStatus, survey: &mut PeerSurvey) {
        survey
            .known
            .extend(status.peers.iter().map(|peer| peer.node.clone()));
        let linked = status.peers.iter().filter(|peer| peer.link);
        let linked: Vec<NodeName> = linked.map(|peer| peer.node.clone()).collect();
        survey.linked_since.retain(|node, _| linked.contains(node));

        let queries = &self.0.queries;
        let replies = queries
            .query_each(linked, STATE_TOPIC, &(), PEER_TIMEOUT)
            .await;

        survey.states.clear();
        for (node, reply) in replies {
            let linked_since = survey
                .linked_since
                .entry(node.clone())
                .or_insert_with(timer_now);
            let state = match reply {
                Ok(state) => Some(state),
                Err(PeerQueryError::Refused | PeerQueryError::NoLink) => {
                    self.infer_state_of_older_release(&node, linked_since.elapsed())
                }
                Err(_) => None,
            };
            survey.states.extend(state.map(|state| (node, state)));
        }
    }

    /// Releases before 0.4 do not know whether their store is complete. Such a peer is believed if
    /// it has documents, and otherwise counts as new.
    fn infer_state_of_older_release(
        &self,
        node: &NodeName,
        linked_for: Duration,
    ) -> Option<StoreState> {
        let queries = &self.0.queries;
        let peer_notes = self.0.handle.board().peer_notes();
        let digest = peer_notes.borrow().get(node).map(read_digest)?;

        // A newer release announces its topics before its digest.
        if queries.peers_supporting(STATE_TOPIC).contains(node) {
            return None;
        }
        match digest {
            Some(0) => Some(StoreState::New),
            Some(_) => Some(StoreState::Complete),
            None => {
                let has_no_store = !queries.peers_supporting(TOPIC).contains(node);
                (has_no_store && linked_for >= GOSSIP_DELAY).then_some(StoreState::New)
            }
        }
    }

    async fn copy_from_any_source(&self, survey: &PeerSurvey) -> Option<NodeName> {
        for node in survey.sources() {
            match self.sync_from(node).await {
                // A peer that restarted during the copy may have come back with an empty disk.
                Ok(_) if self.is_source(node).await => return Some(node.clone()),
                Ok(_) => {}
                Err(error) => {
                    tracing::info!(%node, "cannot copy the documents of a peer: {error:#}")
                }
            }
        }
        None
    }

    /// Returns whether a peer has the cluster's documents now.
    pub(super) async fn is_source(&self, node: &NodeName) -> bool {
        let state = match self
            .0
            .queries
            .query(node, STATE_TOPIC, &(), PEER_TIMEOUT)
            .await
        {
            Ok(state) => Some(state),
            Err(PeerQueryError::Refused) => self.infer_state_of_older_release(node, Duration::ZERO),
            Err(_) => None,
        };
        state == Some(StoreState::Complete)
    }

    /// Names the members, voters and seeds that this node is not linked with, and any further nodes
    /// of `cluster.expect`. Each of them may have documents.
    fn list_unreached(&self, status: &EngineStatus) -> Vec<String> {
        let config = self.0.config.load();
        let reached = status
            .peers
            .iter()
            .filter(|peer| peer.reached)
            .map(|peer| &peer.node);
        let reached: BTreeSet<&NodeName> = reached.chain([self.0.handle.node()]).collect();

        let members = status.peers.iter().map(|peer| &peer.node);
        let named: BTreeSet<&NodeName> = members.chain(&config.factors.voters).collect();
        let mut unreached: Vec<String> = named
            .difference(&reached)
            .map(ToString::to_string)
            .collect();

        // The only node of a cluster need not wait for DNS to confirm that it is alone.
        let seeds = self.0.handle.board().unreachable_seeds();
        let is_own_name = |seed: &UnreachableSeed| seed.resolves_to_self;
        let is_only_node =
            config.cluster.expect == Some(1) && !seeds.is_empty() && seeds.iter().all(is_own_name);
        if is_only_node {
            return unreached;
        }

        unreached.extend(seeds.iter().map(|seed| format!("the seed {}", seed.seed)));
        if unreached.is_empty() {
            if reached.len() < config.cluster.expect.unwrap_or(0) {
                unreached.push("all nodes of cluster.expect".to_owned());
            } else if status.reachability.connectivity != Connectivity::Complete {
                // The list of seeds may be newer than `status`, and a seed that has just answered
                // would then be in neither.
                unreached.push("all of its seeds".to_owned());
            }
        }
        unreached
    }

    /// Completes the store. If the disk fails, the node serves the documents from memory.
    async fn complete_despite_disk(&self, source: DocumentSource) {
        // A restore that is under way must not be stored in part.
        let _guard = self.0.write_lock.lock().await;

        if matches!(source, DocumentSource::Peer(_)) {
            self.mark_refilled().await;
        }
        if let Err(error) = self.complete(source.clone(), Vec::new()).await {
            let mut store = self.0.store.lock().unwrap_or_else(PoisonError::into_inner);
            store.complete_in_memory(error);
            drop(store);
            self.announce_complete(source);
        }
    }

    /// Writes the documents in memory and `versions` to a new store, and declares it complete. Does
    /// nothing if it is complete already. The caller holds the write lock.
    pub(super) async fn complete(
        &self,
        source: DocumentSource,
        versions: Vec<DocumentVersion>,
    ) -> Result<(), DiskError> {
        if self.is_complete() {
            return Ok(());
        }

        let store = Arc::clone(&self.0.store);
        let complete = move || {
            store
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .complete(versions)
        };
        let completed = castor_util::blocking::spawn(complete).await;
        completed.map_err(|error| DiskError::Failed(error.to_string()))??;

        self.notify_changed();
        self.announce_complete(source);
        Ok(())
    }

    fn announce_complete(&self, source: DocumentSource) {
        match &source {
            DocumentSource::Peer(node) => tracing::info!(%node, "copied the cluster's documents"),
            DocumentSource::NewCluster => {
                tracing::info!("starting a new cluster without documents")
            }
            DocumentSource::AcceptedLoss(gap) => {
                // Log reference: documents/loss-accepted | An operator ran `castor start-alone` | Restore a backup, or set up the
                // settings, services and MFA again
                tracing::warn!(%gap, "serving without all of the cluster's documents");
            }
            DocumentSource::OwnDisk | DocumentSource::Backup => {}
        }

        self.0
            .completeness
            .send_replace(Completeness::Complete(source));
        self.0.missing.send_replace(None);
        self.0.missing_gauge.set(0);
    }

    fn report_missing(&self, missing: MissingDocuments) {
        // A restore may have completed the store during the survey.
        let completeness = self.0.completeness.borrow();
        if matches!(*completeness, Completeness::Complete(_)) {
            return;
        }

        if self.0.missing.borrow().as_ref() != Some(&missing) {
            // Log reference: documents/missing | The node has a new disk or a faulty store, and reaches no peer that has the documents
            // | Follow the field `remedy`; see [A node without its documents](../operating/keys.md#a-node-without-its-documents)
            tracing::warn!(
                why = missing.detail,
                remedy = missing.remedy,
                "not ready without the cluster's documents"
            );
            self.0.missing.send_replace(Some(missing));
            self.0.missing_gauge.set(1);
        }
    }

    fn describe_missing(
        &self,
        gap: &StoreGap,
        unreached: &[String],
        survey: &PeerSurvey,
    ) -> MissingDocuments {
        const ACCEPT: &str =
            "To start without the stored settings, services, signing keys and second factors, run";
        const RECOVER: &str =
            "Start a node that has the documents, or run `castor backup restore`.";

        let expects_backup = self.0.config.load().cluster.expect_documents;
        let (reason, detail) = match gap {
            StoreGap::New => (
                MissingDocumentsReason::NeverHad,
                describe_search(unreached, survey),
            ),
            StoreGap::Missing(_) if expects_backup => (
                MissingDocumentsReason::Expected,
                "cluster.expect_documents is set, and no node that this one reaches has documents"
                    .to_owned(),
            ),
            StoreGap::Missing(_) => (MissingDocumentsReason::Missing, gap.to_string()),
            StoreGap::Damaged(_) => (MissingDocumentsReason::Damaged, gap.to_string()),
            StoreGap::Outdated(_) | StoreGap::Unverified(_) => {
                (MissingDocumentsReason::Outdated, gap.to_string())
            }
            StoreGap::Unreadable { .. } => (MissingDocumentsReason::Unreadable, gap.to_string()),
        };

        let remedy = match reason {
            MissingDocumentsReason::NeverHad if survey.loss_at_stake(gap) == AcceptedLoss::All => {
                format!(
                    "See `castor status` and the logs of the linked nodes, one of which has had the documents. {RECOVER} {ACCEPT} \
                 `castor start-alone --accept-data-loss`"
                )
            }
            MissingDocumentsReason::NeverHad => format!(
                "Start or reconnect the other nodes; a new cluster is ready when all of them have met. If they are permanently lost, \
                 run `castor backup restore`. {ACCEPT} `castor start-alone`"
            ),
            MissingDocumentsReason::Unreadable => format!(
                "Give the service user access to node.state_folder and its files, and restart the node. Or start a node that has \
                 the documents. {ACCEPT} `castor start-alone --accept-data-loss`"
            ),
            _ => format!("{RECOVER} {ACCEPT} `castor start-alone --accept-data-loss`"),
        };
        MissingDocuments {
            reason,
            detail,
            remedy,
        }
    }
}

/// Says why a new node does not take its cluster for new.
fn describe_search(unreached: &[String], survey: &PeerSurvey) -> String {
    let never_had = StoreGap::New;
    if !unreached.is_empty() {
        return format!("{never_had}, and has not reached {}", unreached.join(", "));
    }

    let describe_peer = |node: &NodeName| match survey.states.get(node) {
        Some(StoreState::New) => None,
        Some(StoreState::Complete) => Some(format!("copying them from {node} has failed")),
        Some(StoreState::Searching) => {
            Some(format!("{node} knows of a node that it has not reached"))
        }
        Some(StoreState::Lost) => Some(format!("{node} has lost them")),
        None => Some(format!("{node} has not said whether it has them")),
    };
    let peers: Vec<String> = survey.known.iter().filter_map(describe_peer).collect();
    format!("{never_had}, and {}", peers.join(", and "))
}
