//! Quorum reads and writes of MFA records.
//!
//! In a partition both sides can change a document, and the later version wins. MFA records are
//! therefore read from and written to a majority of the voters, which then confirms that its voter
//! list is still active. New voters copy the documents from a majority of the old voters after
//! those have stopped voting, so they have every confirmed write (rule 43 in
//! `docs/internals/claims.md`).

use std::time::Duration;

use castor_documents::DocumentId;
use castor_proto::ids::NodeName;
use castor_proto::voters::VoterList;
use castor_replication::driver::PeerQueryError;
use castor_util::boxed;
use castor_util::clock::timer_now;

use super::exchange::{DocumentQuery, DocumentReply, TOPIC};
use super::{DocumentChangeError, Documents, PEER_TIMEOUT};

/// How long a read or write waits for a change of the voters.
const RECONFIGURATION_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The topic of voter list queries. Not supported before release 0.3.
pub(crate) const VOTERS_TOPIC: &str = "voters";

enum QuorumOperation<'a> {
    Read(DocumentQuery),
    /// These peers have stored the change.
    Write(&'a [NodeName]),
}

impl Documents {
    /// Fetches the latest versions of these documents from a majority of the voters.
    ///
    /// # Errors
    /// Returns [`DocumentChangeError::NotReady`] if there is no quorum.
    #[boxed]
    pub async fn read_from_quorum(&self, ids: Vec<DocumentId>) -> Result<(), DocumentChangeError> {
        self.run_on_quorum(QuorumOperation::Read(DocumentQuery::Fetch(ids, 0)))
            .await
    }

    /// Checks that this node and the peers that have stored a change include a majority of the
    /// voters.
    ///
    /// # Errors
    /// Returns [`DocumentChangeError::NotReady`] if they are not a majority.
    #[boxed]
    pub async fn confirm_write(&self, peers: &[NodeName]) -> Result<(), DocumentChangeError> {
        self.run_on_quorum(QuorumOperation::Write(peers)).await
    }

    async fn run_on_quorum(
        &self,
        operation: QuorumOperation<'_>,
    ) -> Result<(), DocumentChangeError> {
        let started = timer_now();
        while started.elapsed() < RECONFIGURATION_TIMEOUT {
            let reachability = self.0.handle.reachability();
            if let Some(list) = &reachability.voters.list {
                let peers = match &operation {
                    QuorumOperation::Read(query) => self.read_from_voters(list, query).await,
                    QuorumOperation::Write(peers) => {
                        list.names.select(|name| peers.contains(name)).to_vec()
                    }
                };
                if !list
                    .names
                    .has_majority(|name| name == self.0.handle.node() || peers.contains(name))
                {
                    break;
                }
                if self.confirm_voter_list(list, peers).await {
                    return Ok(());
                }
            }
            let voters = &self.0.handle.reachability().voters;
            if !voters.is_changing && voters.blocked.is_some() {
                break;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Err(DocumentChangeError::NotReady)
    }

    async fn read_from_voters(&self, list: &VoterList, query: &DocumentQuery) -> Vec<NodeName> {
        let mut voters = self.0.queries.reachable_peers().await;
        voters.retain(|node| list.names.contains(node));
        let mut responders = Vec::new();
        for (node, reply) in self
            .0
            .queries
            .query_each::<DocumentReply>(voters, TOPIC, query, PEER_TIMEOUT)
            .await
        {
            // A truncated reply may lack the latest version.
            if let Ok(DocumentReply::Fetched(texts, false)) = reply
                && self.store_received(&texts).await.is_ok()
            {
                responders.push(node);
            }
        }
        responders
    }

    async fn confirm_voter_list(&self, list: &VoterList, peers: Vec<NodeName>) -> bool {
        let queries = &self.0.queries;
        let (upgraded, with_documents) = (
            queries.peers_supporting(VOTERS_TOPIC),
            queries.peers_supporting(TOPIC),
        );
        let mut replies = queries
            .query_each::<DocumentReply>(peers, TOPIC, &DocumentQuery::VoterState, PEER_TIMEOUT)
            .await;
        replies.insert(self.0.handle.node().clone(), Ok(self.voter_state()));
        list.names.has_majority(|name| match replies.get(name) {
            Some(Ok(DocumentReply::VoterState { list_in_force, .. })) => {
                *list_in_force == Some(list.id())
            }
            // The list cannot change while a member runs an older release.
            Some(Err(PeerQueryError::Refused)) => {
                with_documents.contains(name) && !upgraded.contains(name)
            }
            _ => false,
        })
    }

    pub(super) fn voter_state(&self) -> DocumentReply {
        if !self.is_complete() {
            return DocumentReply::Incomplete;
        }

        let voters = &self.0.handle.reachability().voters;
        DocumentReply::VoterState {
            list_in_force: voters
                .list
                .as_ref()
                .filter(|_| voters.is_in_force)
                .map(VoterList::id),
            digest: self.0.versions.read().digest(),
        }
    }

    /// Returns whether received documents are kept only in memory.
    pub(crate) fn is_read_only(&self) -> bool {
        self.0
            .store
            .lock()
            .is_ok_and(|store| store.write_error().is_some() || store.gap().is_some())
    }

    /// Copies all documents of the old voters that this node lacks.
    pub(crate) async fn copy_from(&self, sources: &[NodeName]) -> anyhow::Result<()> {
        anyhow::ensure!(!self.is_read_only(), "the store is read-only");
        for node in sources.iter().filter(|node| *node != self.0.handle.node()) {
            let state = self
                .0
                .queries
                .query(node, TOPIC, &DocumentQuery::VoterState, PEER_TIMEOUT)
                .await?;
            anyhow::ensure!(
                !matches!(state, DocumentReply::Incomplete),
                "{node} lacks the cluster's documents"
            );

            let local = self.0.versions.read().digest();
            if !matches!(state, DocumentReply::VoterState { digest, .. } if digest == local)
                && let Some(disk_error) = self.sync_from(node).await?
            {
                return Err(disk_error.into());
            }
        }
        Ok(())
    }
}
