//! Keys that sign somebody in without a password: finds their owner by the handle, and verifies their answers.
//!
//! Records are sealed, so each node keeps an index of their handles in memory. It opens only the records that have changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use castor_documents::{DocumentId, DocumentVersion};
use castor_factors::webauthn::{
    Challenge, CredentialUse, RelyingParty, VerifiedCredential, WebauthnAssertion, WebauthnUser,
};
use tokio::sync::Mutex;

use super::kinds::key::decode_hex;
use super::metrics::PASSKEY;
use super::{CodeVerification, MfaManager, MfaReadError, MfaRecord, record_id};
use castor_cluster::documents::{DocumentChangeError, Documents, SECOND_FACTOR};
use castor_user::UserName;
use castor_util::boxed;

/// The last use of a key is stored at most once in so many milliseconds, so that not every sign-in is written to all disks.
const LAST_USED_RESOLUTION_MS: u64 = 24 * 3_600_000;

/// The handles of all records; cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedHandleIndex(Arc<Mutex<UserHandleIndex>>);

#[derive(Debug, Default)]
struct UserHandleIndex {
    /// Of all documents when it was last brought up to date.
    digest: Option<u128>,
    /// By the key of each record: the digest of its version, and that of its handle if it has keys.
    records: BTreeMap<String, ([u8; 16], Option<blake3::Hash>)>,
}

impl UserHandleIndex {
    /// Blocking.
    fn refresh(&mut self, documents: &Documents) {
        let stored = documents.versions().read();
        let digest = stored.digest();
        let all = stored.by_kind(SECOND_FACTOR);
        // The others of this kind are about a person, too.
        let records = all.filter(|version| !version.id().key.contains('-'));
        let is_indexed = |version: &&DocumentVersion| {
            let entry = self.records.get(&version.id().key);
            entry.is_some_and(|(digest, _)| *digest == version.digest())
        };
        let changed: Vec<DocumentVersion> = records
            .filter(|version| !is_indexed(version))
            .cloned()
            .collect();
        drop(stored);
        self.digest = Some(digest);
        for version in changed {
            let Ok(text) = documents.plaintext(&version) else {
                // The key that opens it may still come.
                self.digest = None;
                continue;
            };
            let record = text.and_then(|text| serde_json::from_str::<MfaRecord>(&text).ok());
            let record = record.filter(|record| !record.keys.is_empty());
            let handle = record.map(|record| blake3::hash(&decode_hex(&record.handle)));
            self.records
                .insert(version.id().key.clone(), (version.digest(), handle));
        }
    }
}

impl MfaManager {
    /// The record with this handle; `None` if there is none, or more than one.
    ///
    /// # Errors
    /// [`MfaReadError`]: it may be there, so the key is not unknown.
    pub async fn find_by_user_handle(
        &self,
        handle: &[u8],
    ) -> Result<Option<MfaRecord>, MfaReadError> {
        if !self.documents.is_caught_up() {
            return Err(MfaReadError::NotReady);
        }
        let mut index = Arc::clone(&self.handles.0).lock_owned().await;
        let digest = self.documents.versions().read().digest();
        if index.digest != Some(digest) {
            let documents = self.documents.clone();
            let task = tokio::task::spawn_blocking(move || {
                index.refresh(&documents);
                index
            });
            index = task.await.map_err(|_| MfaReadError::NotReady)?;
        }
        let handle_hash = Some(blake3::hash(handle));
        let mut found = Vec::new();
        for (key, _) in index
            .records
            .iter()
            .filter(|(_, (_, hash))| *hash == handle_hash)
        {
            // A deleted one stays in the index.
            found.extend(
                self.read::<MfaRecord>(&DocumentId::new(SECOND_FACTOR, key))?
                    .0,
            );
        }
        match found.len() {
            0 if index.digest.is_none() => Err(MfaReadError::Undecryptable),
            1 => Ok(found.pop()),
            _ => Ok(None),
        }
    }

    /// A record as most voters have it. So a key whose removal was confirmed is gone, also in a divided cluster.
    ///
    /// # Errors
    /// [`DocumentChangeError`]: most of them do not answer.
    #[boxed]
    pub async fn load_from_quorum(
        &self,
        user: &UserName,
    ) -> Result<MfaRecord, DocumentChangeError> {
        self.require_voters()?;
        self.documents
            .read_from_quorum(vec![record_id(user)])
            .await?;
        Ok(self.load_record(user)?)
    }

    /// Counts what became of the answer of a passkey.
    pub fn count_passkey(&self, verification: CodeVerification) {
        self.count_verification(PASSKEY, verification);
    }

    /// Notes in the background that somebody has signed in with this key alone.
    pub fn record_passkey_use(&self, record: MfaRecord, proof: VerifiedCredential) {
        let Some(permit) = self.try_acquire_binding_permit() else {
            return;
        };
        let (factors, now) = (self.clone(), self.tickets.date_now());
        tokio::spawn(async move {
            let _permit = permit;
            let touch = |record: &mut MfaRecord| {
                let key = record.key_mut(&proof.credential.id);
                let key = key.filter(|key| {
                    key.last_used
                        .is_none_or(|last_used| last_used + LAST_USED_RESOLUTION_MS <= now)
                });
                key.map(|key| key.last_used = Some(now)).is_some()
            };
            if touch(&mut record.clone())
                && let Err(error) = factors
                    .update(&record.user, record.user.as_str(), touch)
                    .await
            {
                tracing::warn!(%error, "the use of a passkey was not stored");
            }
            factors.store_sign_count(&record, &proof.credential).await;
        });
    }

    /// Lets no key under this name sign in alone any more, because the name may pass to somebody else.
    ///
    /// # Errors
    /// [`DocumentChangeError`]
    #[boxed]
    pub async fn disable_passkeys(&self, user: &UserName) -> Result<(), DocumentChangeError> {
        let disable = |record: &mut MfaRecord| {
            // An id tells its owner from the next one.
            let should_disable = record.owner.is_empty() && record.has_passkey();
            record
                .keys
                .iter_mut()
                .for_each(|key| key.is_passkey &= !should_disable);
            should_disable
        };
        if disable(&mut self.load_record(user)?) {
            self.update(user, super::SYSTEM_AUTHOR, disable).await?;
        }
        Ok(())
    }
}

impl MfaRecord {
    /// Whether one of the keys signs in without a password.
    pub fn has_passkey(&self) -> bool {
        self.keys.iter().any(|key| key.is_passkey)
    }

    /// Whether the thing with this id is such a key.
    pub fn is_passkey(&self, id: &str) -> bool {
        self.keys
            .iter()
            .any(|key| key.is_passkey && key.credential.id == id)
    }

    /// The proof that one of the keys made an answer, and has asked for a PIN, a fingerprint or a face.
    pub fn verify_passkey(
        &self,
        party: &RelyingParty,
        assertion: &WebauthnAssertion,
        challenge: &Challenge,
    ) -> Option<VerifiedCredential> {
        let user = WebauthnUser {
            handle: &decode_hex(&self.handle),
            name: self.user.as_str(),
            credentials: &self.credentials(),
        };
        let verified = party.verify(assertion, &user, CredentialUse::Passkey, challenge);
        verified
            .inspect_err(|error| tracing::debug!(%error, "a passkey was refused"))
            .ok()
    }
}
