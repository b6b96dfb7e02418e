//! Documents that change only while most of some nodes agree.
//!
//! In a divided cluster both sides can change a document, and the later version wins. Where that must not be, the author asks
//! most of some nodes for their version before the change, and gives them the new one. So each change knows the last one.

use castor_documents::Id;
use castor_proto::ids::NodeName;
use castor_util::boxed;

use super::exchange::{ABOUT, Question, Reply};
use super::{ChangeRefusal, Documents, PATIENCE};

impl Documents {
    /// Takes the latest versions of these documents that `voters` have.
    ///
    /// # Errors
    /// [`ChangeRefusal::NotReady`]: most of them do not answer.
    #[boxed]
    pub async fn ask_most(&self, ids: Vec<Id>, voters: &[NodeName]) -> Result<(), ChangeRefusal> {
        let mut others = self.0.questions.linked().await;
        others.retain(|node| voters.contains(node));
        let question = Question::Give(ids, 0);
        let questions = &self.0.questions;
        let given = questions.ask_each::<Reply>(others, ABOUT, &question, PATIENCE);
        let mut agree = Vec::new();
        for (node, given) in given.await {
            // Whoever has more to tell than fits an answer is still catching up, or this node is.
            if let Ok(Reply::Given(texts, false)) = given
                && self.store_received(&texts).await.is_ok()
            {
                agree.push(node);
            }
        }
        self.are_most(&agree, voters)
    }

    /// Whether this node and these others are most of `voters`.
    ///
    /// # Errors
    /// [`ChangeRefusal::NotReady`]
    pub fn are_most(&self, others: &[NodeName], voters: &[NodeName]) -> Result<(), ChangeRefusal> {
        let me = self.0.handle.node();
        let is_here = |node: &&NodeName| *node == me || others.contains(node);
        match voters.iter().filter(is_here).count() * 2 > voters.len() {
            true => Ok(()),
            false => Err(ChangeRefusal::NotReady),
        }
    }
}
