//! Drives the engine's voter reconfiguration (rules 43 to 46 in `docs/internals/claims.md`). It
//! persists the voter record, sends the requests and copies the MFA records.

mod file;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_config::LiveConfig;
use castor_proto::codec::{self, Decode, Encode};
use castor_proto::ids::NodeName;
use castor_proto::voters::{VoterList, VoterReply, VoterRequest, VoterStep};
use castor_replication::driver::{
    GossipNotes, PeerQueryError, ReplicationHandle, notes_in_namespace,
};
use castor_replication::engine::{
    VoterAction, VoterChangeBlocked, VoterEvent, VoterInput, VoterReplies,
};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::documents::{Documents, VOTERS_TOPIC};
use crate::peer_query::PeerQueries;
pub use file::{VoterFile, VoterFileError};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The polling interval while this node should vote but cannot.
const URGENT_INTERVAL: Duration = Duration::from_millis(200);

/// Why `castor voters recover` changed nothing.
#[derive(Debug, thiserror::Error)]
pub enum VoterRecoveryError {
    #[error(
        "a majority of the voters is running, so there is nothing to recover; to change the voters, set factors.voters on every node"
    )]
    QuorumExists,
    #[error("no voters are configured; set factors.voters on every node")]
    NoVoters,
    #[error("this node is not ready; see castor status")]
    NotReady,
}

/// Maintains the voter list of a running node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct VoterManager {
    handle: ReplicationHandle,
    config: LiveConfig,
    queries: PeerQueries,
    documents: Documents,
    /// Locked while the engine handles an input, until the resulting record is stored.
    file: Arc<Mutex<VoterFile>>,
    /// Held for a sequence of rounds. Contains the nodes that refused the last request.
    proposer: Arc<Mutex<BTreeSet<NodeName>>>,
}

impl VoterManager {
    /// Creates the manager, and registers its query handler.
    pub fn new(file: VoterFile, config: LiveConfig, documents: Documents) -> Self {
        let (handle, queries) = documents.transport();
        let voters = Self {
            handle,
            config,
            queries,
            documents,
            file: Arc::new(Mutex::new(file)),
            proposer: Arc::default(),
        };
        let responder = voters.clone();
        voters
            .queries
            .register(VOTERS_TOPIC, move |_, request: String| {
                let voters = responder.clone();
                async move { Some(encode(&voters.handle_request(decode(&request)?).await?)) }
            });
        voters
    }

    /// Moves the voter list toward the configured target. Runs until it is aborted.
    pub async fn run(self) {
        loop {
            // This also gives the record to an engine that has restarted.
            let local = self.handle_request(VoterRequest::default()).await;
            if local.is_some_and(|local| !self.compare_with_peers(&local))
                && self.documents.is_caught_up()
            {
                self.run_rounds(VoterEvent::Poll).await;
            }
            let status = self.handle.reachability().voters.clone();
            let names = status
                .list
                .as_ref()
                .map_or(&status.target, |list| &list.names);
            let is_urgent = !status.is_in_force && names.contains(self.handle.node());
            if self.documents.is_caught_up() {
                tokio::time::sleep(if is_urgent {
                    URGENT_INTERVAL
                } else {
                    POLL_INTERVAL
                })
                .await
            } else {
                drop(timeout(POLL_INTERVAL, self.documents.wait_until_caught_up()).await)
            }
        }
    }

    /// Replaces a list whose majority is lost.
    ///
    /// # Errors
    /// See [`VoterRecoveryError`].
    pub async fn recover(&self) -> Result<VoterList, VoterRecoveryError> {
        if self.handle.readiness() != castor_replication::driver::Readiness::Ready {
            return Err(VoterRecoveryError::NotReady);
        }
        let recoveries = self
            .file
            .lock()
            .await
            .record
            .list
            .as_ref()
            .map_or(0, |list| list.recoveries);
        self.run_rounds(VoterEvent::Recover).await;
        let status = self.handle.reachability().voters.clone();
        match (status.list, status.blocked) {
            (Some(list), _) if list.recoveries > recoveries => Ok(list),
            (None, None) => Err(VoterRecoveryError::NoVoters),
            (None, _) | (_, Some(VoterChangeBlocked::NoQuorum(_))) => {
                Err(VoterRecoveryError::NotReady)
            }
            _ => Err(VoterRecoveryError::QuorumExists),
        }
    }

    /// Announces this node's state by gossip. Returns whether all nodes agree and nothing is pending, so that no poll is needed.
    fn compare_with_peers(&self, local: &VoterReply) -> bool {
        let (list, reachability) = (local.record.list.as_ref(), self.handle.reachability());
        let id = list.map(VoterList::id).unwrap_or_default();
        let is_settled = match list {
            Some(list) => {
                (local.target.is_empty() || local.target == list.names)
                    && (reachability.voters.is_in_force || !list.names.contains(self.handle.node()))
            }
            None => local.target.is_empty(),
        };
        let state = format!("{id} {is_settled}");
        // Cannot fail, because the value is short.
        let _ = self.handle.board().publish(
            VOTERS_TOPIC,
            &GossipNotes::from([("state".to_owned(), state.clone())]),
        );
        let peer_notes = self.handle.board().peer_notes();
        let peer_notes = peer_notes.borrow();
        let has_quorum = list.is_none_or(|list| {
            list.names
                .has_majority(|name| name == self.handle.node() || peer_notes.contains_key(name))
        });
        is_settled
            && has_quorum
            && reachability.voters.blocked.is_none()
            && peer_notes.values().all(|notes| {
                notes_in_namespace(notes, VOTERS_TOPIC).any(|(_, peer_state)| peer_state == state)
            })
    }

    async fn run_rounds(&self, mut event: VoterEvent) {
        let mut refused_before = self.proposer.lock().await;
        while let Some((VoterAction::Send(nodes, request), _)) = self.step(event).await {
            let (replies, refused) = self.send(nodes, *request).await;
            // A broken link also looks like a refusal, so require two in a row.
            let legacy = &refused & &refused_before;
            *refused_before = refused;
            event = VoterEvent::Replies { replies, legacy };
        }
    }

    /// Returns the replies, and the nodes that appear not to support the request.
    async fn send(
        &self,
        mut nodes: Vec<NodeName>,
        request: VoterRequest,
    ) -> (VoterReplies, BTreeSet<NodeName>) {
        let me = self.handle.node();
        let includes_me = nodes.contains(me);
        nodes.retain(|node| node != me);
        let limit = if matches!(request.step, VoterStep::Transfer { .. }) {
            TRANSFER_TIMEOUT
        } else {
            REQUEST_TIMEOUT
        };
        let encoded = encode(&request);
        let local = async {
            if includes_me {
                self.handle_request(request).await
            } else {
                None
            }
        };
        let (local, responses) = tokio::join!(
            local,
            self.queries
                .query_each::<Option<String>>(nodes, VOTERS_TOPIC, &encoded, limit)
        );
        let mut replies: VoterReplies =
            local.map(|reply| (me.clone(), reply)).into_iter().collect();
        let (upgraded, mut refused) =
            (self.queries.peers_supporting(VOTERS_TOPIC), BTreeSet::new());
        for (node, response) in responses {
            match response {
                Ok(Some(text)) => replies.extend(decode(&text).map(|reply| (node, reply))),
                Err(PeerQueryError::Refused | PeerQueryError::NoLink)
                    if !upgraded.contains(&node) =>
                {
                    _ = refused.insert(node)
                }
                Ok(None) | Err(_) => {}
            }
        }
        (replies, refused)
    }

    async fn handle_request(&self, request: VoterRequest) -> Option<VoterReply> {
        if let VoterStep::Transfer { sources, .. } = &request.step {
            self.documents.copy_from(sources).await.ok()?;
        }
        let needs_disk = request.step != VoterStep::Poll;
        if matches!(request.step, VoterStep::Prepare(_)) {
            if self.documents.is_read_only() {
                return None;
            }
            // Force a test write, so that no voter steps down for a successor with a full disk.
            self.file.lock().await.is_stored = false;
        }
        match self.step(VoterEvent::Request(request)).await? {
            (VoterAction::Reply(reply), is_stored) if is_stored || !needs_disk => Some(*reply),
            _ => None,
        }
    }

    /// Passes an event to the engine. Returns the resulting action, and whether its record is on
    /// the disk.
    async fn step(&self, event: VoterEvent) -> Option<(VoterAction, bool)> {
        let this = self.clone();
        // Use a separate task, so that canceling the caller cannot lose the new record.
        let step = async move {
            let mut file = this.file.lock().await;
            let input = VoterInput {
                record: file.record.clone(),
                target: this.config.load().target_voters(),
                event,
            };
            let (record, action) = this.handle.step_voters(input).await?;
            if let Some(list) = record
                .list
                .as_ref()
                .filter(|_| record.list != file.record.list)
            {
                tracing::info!(voters = %list.names, epoch = list.epoch, "new voter list");
            }
            let has_changed = record != file.record;
            if has_changed || !file.is_stored {
                (file.record, file.is_stored) = (record, false);
                let copy = file.clone();
                match castor_util::blocking::run(move || copy.write()).await {
                    Ok(()) => file.is_stored = true,
                    // Log reference: documents/not-stored
                    Err(error) if has_changed => {
                        tracing::warn!(why = format!("{error:#}"), "voter list not stored")
                    }
                    Err(_) => {}
                }
            }
            Some((action, file.is_stored))
        };
        castor_util::panics::propagate(tokio::spawn(step).await)?
    }
}

fn encode(message: &impl Encode) -> String {
    STANDARD.encode(codec::encode(message))
}

fn decode<T: Decode>(text: &str) -> Option<T> {
    codec::decode(&STANDARD.decode(text).ok()?).ok()
}
