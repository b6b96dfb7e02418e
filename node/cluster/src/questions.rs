//! Questions of one node to the others, as JSON.
//!
//! A module registers what it answers, by subject. Every node tells by gossip which subjects it knows, so a node of an older
//! release is not asked. Promises: one subject never waits for another; a question has a time limit; whoever asks all nodes
//! learns which of them did not answer.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use castor_proto::ids::NodeName;
use castor_replication::driver::{Handle, Notes, Present, Question, Unanswered, of_part, state_of};
use castor_replication::engine::PeerStatus;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::task::JoinSet;

/// The part of the application that writes the notes.
const PART: &str = "answers";
/// Within this time gossip tells what a node answers.
const GOSSIP: Duration = Duration::from_secs(1);

type Answering = std::pin::Pin<Box<dyn Future<Output = Option<Vec<u8>>> + Send>>;
type Answerer = Arc<dyn Fn(NodeName, Box<RawValue>) -> Answering + Send + Sync>;

#[derive(Serialize, Deserialize)]
struct QuestionText<'a> {
    about: &'a str,
    #[serde(borrow)]
    question: &'a RawValue,
}

/// Asks other nodes, and answers them; cheap to clone.
#[derive(Clone)]
pub struct Questions {
    handle: Handle,
    present: Option<Arc<Present>>,
    answerers: Arc<RwLock<HashMap<&'static str, Answerer>>>,
}

impl std::fmt::Debug for Questions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Questions")
    }
}

impl Questions {
    /// Asks through this node's links; a node without a network reaches nobody. Register the subjects that it answers with
    /// [`Self::answer`], then call [`Self::open`].
    pub fn new(handle: Handle, present: Option<Arc<Present>>) -> Self {
        Self {
            handle,
            present,
            answerers: Arc::default(),
        }
    }

    /// Begins to answer, also what has been asked since the start.
    pub fn open(&self) {
        if let Some(mut asked) = self.handle.board().take_questions() {
            let answerers = Arc::clone(&self.answerers);
            tokio::spawn(async move {
                while let Some(question) = asked.recv().await {
                    // In a task of its own: an answer may take long.
                    tokio::spawn(answer(Arc::clone(&answerers), question));
                }
            });
        }
    }

    /// Answers all questions about a subject from now on. A question that does not have the form `Q` gets no answer.
    pub fn answer<Q, A, F>(
        &self,
        about: &'static str,
        answerer: impl Fn(NodeName, Q) -> F + Send + Sync + 'static,
    ) where
        Q: DeserializeOwned,
        A: Serialize,
        F: Future<Output = A> + Send + 'static,
    {
        let answerer: Answerer = Arc::new(move |from, question| {
            let answering =
                serde_json::from_str(question.get()).map(|question| answerer(from, question));
            Box::pin(async move { serde_json::to_vec(&answering.ok()?.await).ok() })
        });
        let mut answerers = self
            .answerers
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        answerers.insert(about, answerer);
        let notes: Notes = answerers
            .keys()
            .map(|about| ((*about).to_owned(), "1".to_owned()))
            .collect();
        if let Err(error) = self.handle.board().publish(PART, &notes) {
            tracing::error!(%error, "cannot announce this node's supported queries to its peers");
        }
    }

    /// The other nodes that are alive and know this subject.
    pub fn nodes(&self, about: &str) -> Vec<NodeName> {
        let others = self.handle.board().others();
        let knows = |notes: &Notes| of_part(notes, PART).any(|(subject, _)| subject == about);
        let others = others.borrow();
        let know = others.iter().filter(|(_, notes)| knows(notes));
        know.map(|(node, _)| node.clone()).collect()
    }

    /// Asks one node.
    ///
    /// # Errors
    /// [`Unanswered`].
    pub async fn ask<A: DeserializeOwned>(
        &self,
        node: &NodeName,
        about: &str,
        question: &impl Serialize,
        limit: Duration,
    ) -> Result<A, Unanswered> {
        let question =
            serde_json::value::to_raw_value(question).map_err(|_| Unanswered::TooLarge)?;
        let asked = QuestionText {
            about,
            question: &question,
        };
        let asked = serde_json::to_vec(&asked).map_err(|_| Unanswered::TooLarge)?;
        let present = self.present.as_ref().ok_or(Unanswered::NoLink)?;
        let answer = present.ask(node, &asked, limit).await?;
        serde_json::from_slice(&answer).map_err(|_| Unanswered::Refused)
    }

    /// The other nodes that serve and can be reached, also those that have not told yet what they know.
    pub async fn linked(&self) -> Vec<NodeName> {
        let status = self.handle.status().await;
        let peers = status.map(|status| status.peers).unwrap_or_default();
        let serves = |peer: &PeerStatus| {
            peer.link && matches!(state_of(peer.phase, peer.there), "ready" | "draining")
        };
        peers
            .into_iter()
            .filter(serves)
            .map(|peer| peer.node)
            .collect()
    }

    /// All other members, in any state.
    pub async fn peers(&self) -> Vec<NodeName> {
        let status = self.handle.status().await;
        let peers = status.map(|status| status.peers).unwrap_or_default();
        peers.into_iter().map(|peer| peer.node).collect()
    }

    /// Those of [`Self::linked`] that do not know this subject. Waits a moment for gossip, because one may have just started.
    pub async fn older(&self, about: &str) -> Vec<NodeName> {
        let mut news = self.handle.board().others();
        let mut older = self.linked().await;
        let told = async {
            loop {
                let know = self.nodes(about);
                older.retain(|node| !know.contains(node));
                if older.is_empty() || news.changed().await.is_err() {
                    break;
                }
            }
        };
        // Whoever is left after this time is of an older release.
        let _ = tokio::time::timeout(GOSSIP, told).await;
        older
    }

    /// Asks several nodes at the same time.
    pub async fn ask_each<A: DeserializeOwned + Send + 'static>(
        &self,
        nodes: Vec<NodeName>,
        about: &'static str,
        question: &(impl Serialize + Clone + Send + Sync + 'static),
        limit: Duration,
    ) -> BTreeMap<NodeName, Result<A, Unanswered>> {
        let mut asked = JoinSet::new();
        for node in nodes {
            let (this, question) = (self.clone(), question.clone());
            asked.spawn(async move {
                let answer = this.ask(&node, about, &question, limit).await;
                (node, answer)
            });
        }
        asked.join_all().await.into_iter().collect()
    }

    /// Asks all other nodes that know the subject.
    pub async fn ask_all<A: DeserializeOwned + Send + 'static>(
        &self,
        about: &'static str,
        question: &(impl Serialize + Clone + Send + Sync + 'static),
        limit: Duration,
    ) -> BTreeMap<NodeName, Result<A, Unanswered>> {
        self.ask_each(self.nodes(about), about, question, limit)
            .await
    }
}

async fn answer(answerers: Arc<RwLock<HashMap<&'static str, Answerer>>>, question: Question) {
    let Ok(asked) = serde_json::from_slice::<QuestionText<'_>>(&question.text) else {
        return;
    };
    let answering = {
        let answerers = answerers.read().unwrap_or_else(PoisonError::into_inner);
        let answerer = answerers.get(asked.about);
        answerer.map(|answerer| answerer(question.from, asked.question.to_owned()))
    };
    if let Some(answering) = answering
        && let Some(answer) = answering.await
    {
        // The other node may have given up.
        drop(question.answer.send(answer));
    }
}
