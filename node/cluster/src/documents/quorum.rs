//! Quorum reads and writes of MFA records.
//!
//! In a partition both sides can change a document, and the later version wins. MFA records are therefore read from and written
//! to a majority of the voters. That majority then confirms that its list is still in force. A later list copies the documents
//! from a majority that has stopped, so it has every confirmed write (rule 43).

use std::time::Duration;

use castor_documents::Id;
use castor_proto::ids::NodeName;
use castor_proto::voters::VoterList;
use castor_replication::driver::Unanswered;
use castor_util::boxed;
use castor_util::clock::timer_now;

use super::exchange::{ABOUT, Question, Reply};
use super::{ChangeRefusal, Documents, PATIENCE};

/// How long a read or write waits for a change of the voters.
const CHANGE_WAIT: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The subject of the requests about the voter list. Releases before 0.3 do not know it.
pub(crate) const VOTERS: &str = "voters";

enum Access<'a> {
    Read(Question),
    /// These peers have stored the change.
    Write(&'a [NodeName]),
}

impl Documents {
    /// Takes the latest versions of these documents from a majority of the voters.
    ///
    /// # Errors
    /// [`ChangeRefusal::NotReady`]: there is no quorum.
    #[boxed]
    pub async fn read_from_quorum(&self, ids: Vec<Id>) -> Result<(), ChangeRefusal> {
        self.access_quorum(Access::Read(Question::Give(ids, 0)))
            .await
    }

    /// Checks that this node and the peers that have stored a change include a majority of the voters.
    ///
    /// # Errors
    /// [`ChangeRefusal::NotReady`]: they do not.
    #[boxed]
    pub async fn confirm_write(&self, peers: &[NodeName]) -> Result<(), ChangeRefusal> {
        self.access_quorum(Access::Write(peers)).await
    }

    async fn access_quorum(&self, access: Access<'_>) -> Result<(), ChangeRefusal> {
        let began = timer_now();
        while began.elapsed() < CHANGE_WAIT {
            let view = self.0.handle.reachability();
            if let Some(list) = &view.voters.list {
                let peers = match &access {
                    Access::Read(question) => self.read_from_voters(list, question).await,
                    Access::Write(peers) => list.names.select(|name| peers.contains(name)).to_vec(),
                };
                if !list
                    .names
                    .has_majority(|name| name == self.0.handle.node() || peers.contains(name))
                {
                    break;
                }
                if self.is_in_force(list, peers).await {
                    return Ok(());
                }
            }
            let voters = &self.0.handle.reachability().voters;
            if !voters.is_changing && voters.blocked.is_some() {
                break;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Err(ChangeRefusal::NotReady)
    }

    async fn read_from_voters(&self, list: &VoterList, question: &Question) -> Vec<NodeName> {
        let mut voters = self.0.questions.linked().await;
        voters.retain(|node| list.names.contains(node));
        let mut read = Vec::new();
        for (node, given) in self
            .0
            .questions
            .ask_each::<Reply>(voters, ABOUT, question, PATIENCE)
            .await
        {
            // A reply that is cut short may lack the latest version.
            if let Ok(Reply::Given(texts, false)) = given
                && self.store_received(&texts).await.is_ok()
            {
                read.push(node);
            }
        }
        read
    }

    async fn is_in_force(&self, list: &VoterList, peers: Vec<NodeName>) -> bool {
        let questions = &self.0.questions;
        let (upgraded, known) = (questions.nodes(VOTERS), questions.nodes(ABOUT));
        let mut replies = questions
            .ask_each::<Reply>(peers, ABOUT, &Question::VoterState, PATIENCE)
            .await;
        replies.insert(self.0.handle.node().clone(), Ok(self.voter_state()));
        list.names.has_majority(|name| match replies.get(name) {
            Some(Ok(Reply::VoterState { list_in_force, .. })) => *list_in_force == Some(list.id()),
            // No change starts while an older release is a member.
            Some(Err(Unanswered::Refused)) => known.contains(name) && !upgraded.contains(name),
            _ => false,
        })
    }

    pub(super) fn voter_state(&self) -> Reply {
        let voters = &self.0.handle.reachability().voters;
        Reply::VoterState {
            list_in_force: voters
                .list
                .as_ref()
                .filter(|_| voters.is_in_force)
                .map(VoterList::id),
            digest: self.0.versions.read().digest(),
        }
    }

    /// Whether received documents are kept only in memory.
    pub(crate) fn is_read_only(&self) -> bool {
        self.0
            .store
            .lock()
            .is_ok_and(|store| store.closed().is_some())
    }

    /// Copies all documents of the old voters that this node lacks.
    pub(crate) async fn copy_from(&self, sources: &[NodeName]) -> anyhow::Result<()> {
        anyhow::ensure!(!self.is_read_only(), "the store is read-only");
        for node in sources.iter().filter(|node| *node != self.0.handle.node()) {
            let state = self
                .0
                .questions
                .ask(node, ABOUT, &Question::VoterState, PATIENCE)
                .await?;
            let own = self.0.versions.read().digest();
            if !matches!(state, Reply::VoterState { digest, .. } if digest == own)
                && let Some(unstored) = self.fetch(node).await?
            {
                return Err(unstored.into());
            }
        }
        Ok(())
    }
}
