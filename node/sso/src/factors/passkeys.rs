//! Keys that sign somebody in without a password: finds their owner by the handle, and verifies their answers.
//!
//! Records are sealed, so each node keeps an index of their handles in memory. It opens only the records that have changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use castor_documents::{Id, Version};
use castor_factors::webauthn::{Assertion, Challenge, Person, Proof, Purpose, RelyingParty};
use tokio::sync::Mutex;

use super::kinds::key::bytes;
use super::metrics::PASSKEY;
use super::{Factors, Record, Shown, Unreadable, place};
use castor_cluster::documents::{ChangeRefusal, Documents, SECOND_FACTOR};
use castor_user::UserName;
use castor_util::boxed;

/// The last use of a key is stored at most once in so many milliseconds, so that not every sign-in is written to all disks.
const USE_MS: u64 = 24 * 3_600_000;

/// The handles of all records; cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Handles(Arc<Mutex<Index>>);

#[derive(Debug, Default)]
struct Index {
    /// Of all documents when it was last brought up to date.
    digest: Option<u128>,
    /// By the key of each record: the digest of its version, and that of its handle if it has keys.
    records: BTreeMap<String, ([u8; 16], Option<blake3::Hash>)>,
}

impl Index {
    /// Blocking.
    fn follow(&mut self, documents: &Documents) {
        let stored = documents.versions().read();
        let digest = stored.digest();
        let all = stored.of_kind(SECOND_FACTOR);
        // The others of this kind are about a person, too.
        let records = all.filter(|version| !version.id().key.contains('-'));
        let is_known = |version: &&Version| {
            let known = self.records.get(&version.id().key);
            known.is_some_and(|(digest, _)| *digest == version.digest())
        };
        let changed: Vec<Version> = records.filter(|one| !is_known(one)).cloned().collect();
        drop(stored);
        self.digest = Some(digest);
        for version in changed {
            let Ok(text) = documents.plain(&version) else {
                // The key that opens it may still come.
                self.digest = None;
                continue;
            };
            let record = text.and_then(|text| serde_json::from_str::<Record>(&text).ok());
            let record = record.filter(|record| !record.keys.is_empty());
            let handle = record.map(|record| blake3::hash(&bytes(&record.handle)));
            self.records
                .insert(version.id().key.clone(), (version.digest(), handle));
        }
    }
}

impl Factors {
    /// The record with this handle; `None` if there is none, or more than one.
    ///
    /// # Errors
    /// [`Unreadable`]: it may be there, so the key is not unknown.
    pub async fn of_handle(&self, handle: &[u8]) -> Result<Option<Record>, Unreadable> {
        if !self.documents.is_caught_up() {
            return Err(Unreadable::NotReady);
        }
        let mut index = Arc::clone(&self.handles.0).lock_owned().await;
        let digest = self.documents.versions().read().digest();
        if index.digest != Some(digest) {
            let documents = self.documents.clone();
            let following = tokio::task::spawn_blocking(move || {
                index.follow(&documents);
                index
            });
            index = following.await.map_err(|_| Unreadable::NotReady)?;
        }
        let wanted = Some(blake3::hash(handle));
        let mut found = Vec::new();
        for (key, _) in index.records.iter().filter(|(_, (_, own))| *own == wanted) {
            // A deleted one stays in the index.
            found.extend(self.read::<Record>(&Id::new(SECOND_FACTOR, key))?.0);
        }
        match found.len() {
            0 if index.digest.is_none() => Err(Unreadable::Closed),
            1 => Ok(found.pop()),
            _ => Ok(None),
        }
    }

    /// A record as most voters have it. So a key whose removal was confirmed is gone, also in a divided cluster.
    ///
    /// # Errors
    /// [`ChangeRefusal`]: most of them do not answer.
    #[boxed]
    pub async fn of_most(&self, person: &UserName) -> Result<Record, ChangeRefusal> {
        self.require_voters()?;
        self.documents.read_from_quorum(vec![place(person)]).await?;
        Ok(self.of(person)?)
    }

    /// Counts what became of the answer of a passkey.
    pub fn count_passkey(&self, shown: Shown) {
        self.count_shown(PASSKEY, shown);
    }

    /// Notes in the background that somebody has signed in with this key alone.
    pub fn note_passkey(&self, record: Record, proof: Proof) {
        let Some(turn) = self.turn_to_bind() else {
            return;
        };
        let (factors, now) = (self.clone(), self.tickets.date_now());
        tokio::spawn(async move {
            let _turn = turn;
            let note = |record: &mut Record| {
                let key = record.key_mut(&proof.credential.id);
                let key = key.filter(|key| key.used.is_none_or(|used| used + USE_MS <= now));
                key.map(|key| key.used = Some(now)).is_some()
            };
            if note(&mut record.clone())
                && let Err(error) = factors
                    .change(&record.person, record.person.as_str(), note)
                    .await
            {
                tracing::warn!(%error, "the use of a passkey was not stored");
            }
            factors.note_count(&record, &proof.credential).await;
        });
    }

    /// Lets no key under this name sign in alone any more, because the name may pass to somebody else.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    #[boxed]
    pub async fn end_passkeys(&self, person: &UserName) -> Result<(), ChangeRefusal> {
        let end = |record: &mut Record| {
            // An id tells its owner from the next one.
            let ends = record.owner.is_empty() && record.has_passkey();
            record.keys.iter_mut().for_each(|key| key.alone &= !ends);
            ends
        };
        if end(&mut self.of(person)?) {
            self.change(person, super::CASTOR, end).await?;
        }
        Ok(())
    }
}

impl Record {
    /// Whether one of the keys signs in without a password.
    pub fn has_passkey(&self) -> bool {
        self.keys.iter().any(|key| key.alone)
    }

    /// Whether the thing with this id is such a key.
    pub fn is_passkey(&self, id: &str) -> bool {
        self.keys
            .iter()
            .any(|key| key.alone && key.credential.id == id)
    }

    /// The proof that one of the keys made an answer, and has asked for a PIN, a fingerprint or a face.
    pub fn verify_passkey(
        &self,
        party: &RelyingParty,
        answer: &Assertion,
        challenge: &Challenge,
    ) -> Option<Proof> {
        let person = Person {
            handle: &bytes(&self.handle),
            name: self.person.as_str(),
            credentials: &self.credentials(),
        };
        let verified = party.verify(answer, &person, Purpose::Passkey, challenge);
        verified
            .inspect_err(|error| tracing::debug!(%error, "a passkey was refused"))
            .ok()
    }
}
