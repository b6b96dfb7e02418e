//! How the documents about a person change: as if there were only one node.
//!
//! A change begins with what most of `factors.voters` have, and they let only one change follow each version. So nothing that
//! somebody removed comes back with a change that does not know of it, not even after a divided cluster.

use std::time::Duration;

use castor_documents::{DocumentId, VersionStamp};
use castor_factors::totp::STEP_SECONDS;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::{MfaManager, MfaReadError};
use castor_cluster::documents::{DocumentChange, DocumentChangeError, Precondition};
use castor_cluster::tickets::{AcceptorSet, SingleUseOutcome};

/// How often a change begins anew because others were faster, and how long it leaves them for that.
const MAX_WRITE_ATTEMPTS: usize = 40;
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// `None` as it is written.
const JSON_NULL: &str = "null";

impl From<MfaReadError> for DocumentChangeError {
    fn from(error: MfaReadError) -> Self {
        match error {
            MfaReadError::NotReady => Self::NotReady,
            MfaReadError::Undecryptable => Self::Rejected(error.to_string()),
        }
    }
}

impl MfaManager {
    /// What this node has of a document, and the version.
    pub(super) fn read<D: DeserializeOwned>(
        &self,
        id: &DocumentId,
    ) -> Result<(Option<D>, Option<VersionStamp>), MfaReadError> {
        if !self.documents.is_caught_up() {
            return Err(MfaReadError::NotReady);
        }
        let version = self.documents.versions().read().latest(id).cloned();
        let Some(version) = version else {
            return Ok((None, None));
        };
        let text = self.documents.plaintext(&version);
        let text = text.map_err(|_| MfaReadError::Undecryptable)?;
        let document = text.map(|text| serde_json::from_str(&text)).transpose();
        let document = document.map_err(|_| MfaReadError::Undecryptable)?;
        Ok((document, Some(version.stamp().clone())))
    }

    /// No record can change without voters.
    pub(super) fn require_voters(&self) -> Result<(), DocumentChangeError> {
        if !self.tickets.has_voters() {
            let message = "factors.voters is empty: list the same nodes, usually three, in the file of \
                 every node";
            return Err(DocumentChangeError::Rejected(message.to_owned()));
        }
        Ok(())
    }

    /// Changes a document, which is `empty` if there is none. One that becomes `None` is deleted.
    ///
    /// # Errors
    /// [`DocumentChangeError`]. After [`DocumentChangeError::NotReady`] the change may come all the same, so a repeated one must do no harm.
    pub(super) async fn update_document<D: Serialize + DeserializeOwned, T, E>(
        &self,
        id: DocumentId,
        author: &str,
        empty: impl Fn() -> D,
        apply: impl Fn(&mut D) -> Result<T, E>,
    ) -> Result<Result<T, E>, DocumentChangeError> {
        let result = self.update_with_retries(id, author, empty, apply).await;
        match &result {
            Ok(Ok((_, true))) => self.metrics.count_update(Ok(())),
            Ok(_) => {}
            Err(error) => self.metrics.count_update(Err(error)),
        }
        Ok(result?.map(|(value, _)| value))
    }

    /// The same; says also whether the document has changed.
    async fn update_with_retries<D: Serialize + DeserializeOwned, T, E>(
        &self,
        id: DocumentId,
        author: &str,
        empty: impl Fn() -> D,
        apply: impl Fn(&mut D) -> Result<T, E>,
    ) -> Result<Result<(T, bool), E>, DocumentChangeError> {
        let to_json = |document: &D| {
            let to_json = serde_json::to_string(document);
            to_json.map_err(|error| DocumentChangeError::Rejected(error.to_string()))
        };
        self.require_voters()?;
        let claim_id = format!("{:032x}", u128::from_be_bytes(self.rng.bytes()));
        for _ in 0..MAX_WRITE_ATTEMPTS {
            self.documents.read_from_quorum(vec![id.clone()]).await?;
            let (document, stamp) = self.read(&id)?;
            let mut document = document.unwrap_or_else(&empty);
            let before = to_json(&document)?;
            let value = match apply(&mut document) {
                Ok(value) => value,
                Err(error) => return Ok(Err(error)),
            };
            let content = to_json(&document)?;
            if content == before {
                return Ok(Ok((value, false)));
            }
            let base = stamp
                .as_ref()
                .map(VersionStamp::to_string)
                .unwrap_or_default();
            match self
                .claim_once(format!("{id} {base}").as_bytes(), &claim_id)
                .await
            {
                SingleUseOutcome::Accepted => {}
                SingleUseOutcome::Rejected => {
                    sleep(RETRY_DELAY).await;
                    continue;
                }
                SingleUseOutcome::Undecided => return Err(DocumentChangeError::NotReady),
            }
            let change = DocumentChange {
                id: id.clone(),
                content: (content != JSON_NULL).then_some(content),
                precondition: stamp.map_or(Precondition::Absent, Precondition::Version),
            };
            match self.documents.commit(vec![change], author).await {
                Ok(saved) => {
                    self.documents.confirm_write(&saved.stored_on).await?;
                    return Ok(Ok((value, true)));
                }
                Err(DocumentChangeError::Conflict(_) | DocumentChangeError::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Err(DocumentChangeError::NotReady)
    }

    /// Uses up what is no code of a certain moment. Nobody else can do so for the next 30 seconds; by then all nodes know of it.
    pub(super) async fn claim_once(&self, value: &[u8], claim_id: &str) -> SingleUseOutcome {
        let current = self.tickets.date_now() / 1000 / STEP_SECONDS;
        // Two nodes may be in different steps. Both need both, so one of them fails.
        for step in [current, current + 1] {
            match self
                .tickets
                .use_code_once(value, step, claim_id, &AcceptorSet::Voters)
                .await
            {
                SingleUseOutcome::Accepted => {}
                outcome => return outcome,
            }
        }
        SingleUseOutcome::Accepted
    }
}
