//! How the documents about a person change: as if there were only one node.
//!
//! A change begins with what most of `factors.voters` have, and they let only one change follow each version. So nothing that
//! somebody removed comes back with a change that does not know of it, not even after a divided cluster.

use std::time::Duration;

use castor_documents::{Id, Stamp};
use castor_factors::totp::STEP_SECONDS;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::{Factors, Unreadable};
use castor_cluster::documents::{Change, ChangeRefusal, Seen};
use castor_cluster::tickets::{Deciders, UsedOnce};

/// How often a change begins anew because others were faster, and how long it leaves them for that.
const ATTEMPTS: usize = 40;
const PAUSE: Duration = Duration::from_millis(50);

/// `None` as it is written.
const NOTHING: &str = "null";

impl From<Unreadable> for ChangeRefusal {
    fn from(error: Unreadable) -> Self {
        match error {
            Unreadable::NotReady => Self::NotReady,
            Unreadable::Closed => Self::Wrong(error.to_string()),
        }
    }
}

impl Factors {
    /// What this node has of a document, and the version.
    pub(super) fn read<D: DeserializeOwned>(
        &self,
        id: &Id,
    ) -> Result<(Option<D>, Option<Stamp>), Unreadable> {
        if !self.documents.is_caught_up() {
            return Err(Unreadable::NotReady);
        }
        let version = self.documents.versions().read().latest(id).cloned();
        let Some(version) = version else {
            return Ok((None, None));
        };
        let text = self.documents.plain(&version);
        let text = text.map_err(|_| Unreadable::Closed)?;
        let document = text.map(|text| serde_json::from_str(&text)).transpose();
        let document = document.map_err(|_| Unreadable::Closed)?;
        Ok((document, Some(version.stamp().clone())))
    }

    /// No record can change without voters.
    pub(super) fn require_voters(&self) -> Result<(), ChangeRefusal> {
        if !self.tickets.has_voters() {
            let says = "factors.voters is empty: list the same nodes, usually three, in the file of \
                 every node";
            return Err(ChangeRefusal::Wrong(says.to_owned()));
        }
        Ok(())
    }

    /// Changes a document, which is `empty` if there is none. One that becomes `None` is deleted.
    ///
    /// # Errors
    /// [`ChangeRefusal`]. After [`ChangeRefusal::NotReady`] the change may come all the same, so a repeated one must do no harm.
    pub(super) async fn revise_kept<D: Serialize + DeserializeOwned, T, E>(
        &self,
        id: Id,
        by: &str,
        empty: impl Fn() -> D,
        revise: impl Fn(&mut D) -> Result<T, E>,
    ) -> Result<Result<T, E>, ChangeRefusal> {
        let revised = self.try_revising(id, by, empty, revise).await;
        match &revised {
            Ok(Ok((_, true))) => self.counters.changed(Ok(())),
            Ok(_) => {}
            Err(error) => self.counters.changed(Err(error)),
        }
        Ok(revised?.map(|(done, _)| done))
    }

    /// The same; says also whether the document has changed.
    async fn try_revising<D: Serialize + DeserializeOwned, T, E>(
        &self,
        id: Id,
        by: &str,
        empty: impl Fn() -> D,
        revise: impl Fn(&mut D) -> Result<T, E>,
    ) -> Result<Result<(T, bool), E>, ChangeRefusal> {
        let text = |document: &D| {
            let text = serde_json::to_string(document);
            text.map_err(|error| ChangeRefusal::Wrong(error.to_string()))
        };
        self.require_voters()?;
        let author = format!("{:032x}", u128::from_be_bytes(self.rng.bytes()));
        for _ in 0..ATTEMPTS {
            self.documents.read_from_quorum(vec![id.clone()]).await?;
            let (document, stamp) = self.read(&id)?;
            let mut document = document.unwrap_or_else(&empty);
            let before = text(&document)?;
            let done = match revise(&mut document) {
                Ok(done) => done,
                Err(why) => return Ok(Err(why)),
            };
            let content = text(&document)?;
            if content == before {
                return Ok(Ok((done, false)));
            }
            let base = stamp.as_ref().map(Stamp::to_string).unwrap_or_default();
            match self
                .use_up(format!("{id} {base}").as_bytes(), &author)
                .await
            {
                UsedOnce::Won => {}
                UsedOnce::Lost => {
                    sleep(PAUSE).await;
                    continue;
                }
                UsedOnce::Undecided => return Err(ChangeRefusal::NotReady),
            }
            let wanted = Change {
                id: id.clone(),
                content: (content != NOTHING).then_some(content),
                seen: stamp.map_or(Seen::Nothing, Seen::Version),
            };
            match self.documents.change(vec![wanted], by).await {
                Ok(saved) => {
                    self.documents.confirm_write(&saved.nodes).await?;
                    return Ok(Ok((done, true)));
                }
                Err(ChangeRefusal::Overtaken(_) | ChangeRefusal::Gone) => {}
                Err(error) => return Err(error),
            }
        }
        Err(ChangeRefusal::NotReady)
    }

    /// Uses up what is no code of a certain moment. Nobody else can do so for the next 30 seconds; by then all nodes know of it.
    pub(super) async fn use_up(&self, what: &[u8], by: &str) -> UsedOnce {
        let present = self.tickets.date_now() / 1000 / STEP_SECONDS;
        // Two nodes may be in different steps. Both need both, so one of them fails.
        for step in [present, present + 1] {
            match self
                .tickets
                .use_once(what, step, by, &Deciders::Voters)
                .await
            {
                UsedOnce::Won => {}
                not_won => return not_won,
            }
        }
        UsedOnce::Won
    }
}
