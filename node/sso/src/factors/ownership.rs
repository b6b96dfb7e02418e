//! Whose factors a record has. A record is found by the name of its person, and names change hands: people marry, and others get
//! their old names. The id that a source has for a person does not change.
//!
//! So a record names the id of its owner, and a small document for each id says under which name the record is. Older releases
//! do not know the first and drop it when they write the record, but they never write the second. Whoever cannot be told apart
//! gets in by neither.
//!
//! | the id of who signs in | their name has | then |
//! |---|---|---|
//! | is the owner | the record | it counts |
//! | has its record under another name | nothing | the record moves to the present name first |
//! | is another one | the record of somebody else | nothing can be shown or set up here: the help desk can help |
//! | is one of another source | a record | it counts, as if there were no ids: accounts move |
//! | is known | a record of nobody known | it counts, and belongs to whoever shows a factor of it |
//! | is not told, by a source that tells others | a record | it counts, as if there were no ids |
//! | is not told, by a source that tells others | nothing | no first factor now: the person may have one under an old name |

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use castor_documents::{DocumentId, DocumentVersion};
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;

use super::name_conflicts::resolve_name_conflict;
use super::{MfaManager, MfaReadError, MfaRecord, SYSTEM_AUTHOR, record_id};
use castor_authn::AuthenticatorChain;
use castor_cluster::documents::{DocumentChangeError, SECOND_FACTOR};
use castor_user::{AccountId, UserName};
use castor_util::boxed;
use castor_util::clock;

/// How many owners are looked up to find out whether a directory has new ids for everybody.
const RENUMBERING_SAMPLE_SIZE: usize = 12;
/// With so many of them under another id, and more than a fifth, it has.
const MIN_CHANGED_IDS: usize = 2;
/// How long that answer holds.
const RENUMBERING_CACHE_TTL: Duration = Duration::from_secs(60);
/// How many owners a node notes at a time.
pub(super) const MAX_CONCURRENT_BINDINGS: usize = 4;
/// How often a record moves anew because it has changed meanwhile.
const MAX_MOVE_ATTEMPTS: usize = 3;

/// Whether the factors under a name are those of the person who has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordOwnership {
    /// They are, if there are any.
    Own,
    /// They are those of somebody else, or it is unclear where the person's own ones are.
    OtherUser,
    /// They are under another name, and could not move here yet. So the password alone opens nothing that needs one.
    MovePending,
    /// Nobody can say now.
    Unknown,
}

/// Why factors do not move to another name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MoveFactorsError {
    /// Nobody has factors under the old name.
    #[error("no user with this name has a second factor")]
    NoFactors,
    /// Somebody has factors under the new name.
    #[error("a user with the new name already has second factors")]
    NameTaken,
    /// The record changes all the time.
    #[error("the second factors are being changed; try again")]
    Busy,
}

/// Under which name a person's record is. A release that does not know this document reads it as a record without factors.
#[derive(Clone, Serialize, Deserialize)]
struct OwnerIndexEntry {
    #[serde(rename = "person")]
    user: UserName,
}

/// The sources that have new ids for everybody, and when that was found out.
#[derive(Clone, Debug, Default)]
pub(super) struct RenumberingCache(Arc<Mutex<HashMap<String, (Instant, bool)>>>);

/// The name of the source in an id.
pub fn account_source(id: &str) -> &str {
    id.split(':').next().unwrap_or_default()
}

/// Whether another id than one from `source` is that of another person.
fn ids_are_comparable(sources: &AuthenticatorChain, source: &str, id: &str) -> bool {
    let mut handlers = sources.handlers().iter();
    source == account_source(id)
        && handlers.any(|handler| handler.name() == source && handler.supports_lookup())
}

/// Where the name of an id's record is.
fn owner_index_id(id: &str) -> DocumentId {
    let hash = blake3::derive_key("castor 2026 owner of second factors v1", id.as_bytes());
    DocumentId::new(
        SECOND_FACTOR,
        format!("{}-owner", blake3::Hash::from(hash).to_hex()),
    )
}

/// The document that stands for a source which tells ids.
fn source_marker_id(source: &str) -> DocumentId {
    owner_index_id(&format!("{source}:"))
}

impl MfaManager {
    /// Whether the factors under the name `person` are those of the person whom a source has just identified. If theirs are under
    /// an earlier name, they move here.
    #[boxed]
    pub async fn check_ownership(
        &self,
        sources: &AuthenticatorChain,
        user: &UserName,
        account: (&str, &AccountId),
    ) -> RecordOwnership {
        // Whatever needs a record that cannot be read is refused anyway.
        let Ok(record) = self.load_record(user) else {
            return RecordOwnership::Own;
        };
        if record.may_have_name_conflict(user) && account.1.id() != Some(&record.owner) {
            let ownership = resolve_name_conflict(sources, &record, user, account.0).await;
            if ownership != RecordOwnership::Own {
                return ownership;
            }
        }
        let id = match account {
            (_, AccountId::Known(id)) => id,
            (_, AccountId::NotSupported) => return RecordOwnership::Own,
            (source, AccountId::Unknown) => {
                if record.is_protected() || !self.source_provides_ids(source) {
                    return RecordOwnership::Own;
                }
                tracing::warn!(
                    source,
                    "the directory returns no id for a user, who therefore cannot enroll a first \
                     second factor: check that bind_dn may read the attribute in person_id, and \
                     that every user has it"
                );
                return RecordOwnership::Unknown;
            }
        };
        let old_name = self.find_name_by_owner(id);
        let differs = |name: &UserName| name.key() != user.key();
        let old_name = old_name.filter(differs);
        if record.owner == *id && record.is_protected() {
            if let Some(old_name) = old_name {
                // The last move was cut short.
                self.finish_move(&old_name, id, user).await;
            }
            return RecordOwnership::Own;
        }
        let has_other_owner = !record.owner.is_empty() && record.owner != *id;
        // Factors of their own under an earlier name may take the place of what somebody else has left.
        if has_other_owner && (record.is_protected() || old_name.is_none()) {
            // Accounts move from one source to another, and a source that finds nobody without a password cannot say whether all
            // have other ids. The old factor is needed either way.
            let match_by_name = !ids_are_comparable(sources, account_source(&record.owner), id);
            return match match_by_name || self.is_renumbered(sources, &record).await {
                true => RecordOwnership::Own,
                false => RecordOwnership::OtherUser,
            };
        }
        let Some(old_name) = old_name else {
            return RecordOwnership::Own;
        };
        // The password alone opens nothing here. The help desk has made sure who this is, or somebody with two names has
        // registered factors under both.
        if record.is_protected() {
            return RecordOwnership::Own;
        }
        self.follow_rename((&old_name, user), id, has_other_owner)
            .await
    }

    /// Lets the factors under an earlier name follow their owner. `is_of_others`: somebody else had the present name.
    async fn follow_rename(
        &self,
        (old_name, user): (&UserName, &UserName),
        id: &str,
        has_other_owner: bool,
    ) -> RecordOwnership {
        match self.load_record(old_name) {
            Ok(old) if !old.is_protected() && (old.owner == *id || old.owner.is_empty()) => {
                match has_other_owner {
                    true => RecordOwnership::OtherUser,
                    false => RecordOwnership::Own,
                }
            }
            Ok(old) if old.owner == *id => {
                match self.move_record((old_name, user), id, SYSTEM_AUTHOR).await {
                    Ok(Ok(())) => {
                        tracing::info!("second factors were moved to their owner's new user name");
                        RecordOwnership::Own
                    }
                    // Another sign-in of this person may have moved them just now.
                    Ok(Err(_))
                        if self
                            .load_record(user)
                            .is_ok_and(|record| record.owner == *id) =>
                    {
                        RecordOwnership::Own
                    }
                    Ok(Err(_)) => RecordOwnership::MovePending,
                    Err(error) => {
                        tracing::warn!(%error, "second factors could not be moved to their owner's new user name");
                        RecordOwnership::MovePending
                    }
                }
            }
            Ok(_) => RecordOwnership::OtherUser,
            Err(_) => RecordOwnership::MovePending,
        }
    }

    /// A turn for [`Self::bind_owner`], if one is free.
    pub fn try_acquire_binding_permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.binding_permits).try_acquire_owned().ok()
    }

    /// Whether a record has this owner, and can be found by the id.
    pub fn is_bound(&self, user: &UserName, id: &str) -> bool {
        let is_same_name = |name: UserName| name.key() == user.key();
        self.find_name_by_owner(id).is_some_and(is_same_name)
            && self
                .load_record(user)
                .is_ok_and(|record| record.owner == id)
    }

    /// Notes whose factors a record has. Call it only for somebody who has just shown one of them, or registered the first. Who
    /// registers the first after another one had the name is in the record already.
    ///
    /// # Errors
    /// [`DocumentChangeError`]
    #[boxed]
    pub async fn bind_owner(&self, user: &UserName, id: &str) -> Result<(), DocumentChangeError> {
        // A factor that was shown elsewhere, as at Duo, is nothing to store.
        if !self.is_protected(user) {
            return Ok(());
        }
        let source = account_source(id);
        if !self.source_provides_ids(source) {
            self.write_index_entry(source_marker_id(source), &UserName::from_stored(source))
                .await?;
        }
        let old_name = self.find_name_by_owner(id);
        let old_name = old_name.filter(|name| name.key() != user.key());
        let has_owner = |record: MfaRecord| record.owner == id;
        if !self.load_record(user).is_ok_and(has_owner) {
            // Somebody with two names has factors under both, and keeps them.
            let is_owned = |old: MfaRecord| old.owner == id && old.is_protected();
            if let Some(old_name) = &old_name
                && self.load_record(old_name).map_or(true, is_owned)
            {
                return Ok(());
            }
            let set_owner = |record: &mut MfaRecord| {
                let is_unowned = record.owner.is_empty();
                if is_unowned {
                    id.clone_into(&mut record.owner);
                }
                is_unowned
            };
            if !self.update(user, SYSTEM_AUTHOR, set_owner).await? {
                return Ok(());
            }
        }
        match old_name {
            // The help desk gave a pass for this name, so what there was under the last one is lost.
            Some(old_name) => self.finish_move(&old_name, id, user).await,
            None if self.find_name_by_owner(id).is_none() => self.index_owner(id, user).await?,
            None => {}
        }
        Ok(())
    }

    /// Brings factors from one name to another, for the person with this id; empty if it is not known.
    ///
    /// # Errors
    /// [`DocumentChangeError`]
    #[boxed]
    pub async fn move_record(
        &self,
        (from, to): (&UserName, &UserName),
        id: &str,
        author: &str,
    ) -> Result<Result<(), MoveFactorsError>, DocumentChangeError> {
        let to_json = |record: &MfaRecord| serde_json::to_string(record).unwrap_or_default();
        let mut last_copy = None;
        for _ in 0..MAX_MOVE_ATTEMPTS {
            // Changes nothing, and asks the others for their latest version.
            let read = |record: &mut MfaRecord| Ok::<_, Infallible>(record.clone());
            let empty = || MfaRecord::new(from);
            let Ok(old) = self
                .update_document(record_id(from), author, empty, read)
                .await?;
            if !old.is_protected() {
                return Ok(Err(MoveFactorsError::NoFactors));
            }
            let moved = MfaRecord {
                user: to.to_owned(),
                owner: id.to_owned(),
                codes_hashed_for: Some(old.name_for_hashing().clone()),
                is_self_enrolled: old.is_self_enrolled && author == SYSTEM_AUTHOR,
                pending_reset: None,
                ..old.clone()
            };
            // The last attempt may have been cut short.
            let is_our_copy = |record: &MfaRecord| {
                let json = to_json(record);
                json == to_json(&moved) || last_copy.as_ref() == Some(&json)
            };
            let copy = |record: &mut MfaRecord| {
                if record.is_protected() && !is_our_copy(record) {
                    return Err(MoveFactorsError::NameTaken);
                }
                moved.clone_into(record);
                Ok(())
            };
            let result = self.update_document(record_id(to), author, || MfaRecord::new(to), copy);
            if let Err(result) = result.await? {
                return Ok(Err(result));
            }
            last_copy = Some(to_json(&moved));
            self.move_tokens(&moved, author).await?;
            let clear = |record: &mut MfaRecord| match to_json(record) == to_json(&old) {
                true => {
                    record.clear();
                    Ok(())
                }
                false => Err(()),
            };
            let cleared =
                self.update_document(record_id(from), author, || MfaRecord::new(from), clear);
            if cleared.await?.is_ok() {
                if !id.is_empty() {
                    self.index_owner(id, to).await?;
                }
                return Ok(Ok(()));
            }
        }
        Ok(Err(MoveFactorsError::Busy))
    }

    /// The records of everybody with a factor or a pass, by name. Opens all, so call it on a blocking thread. Those that cannot be
    /// opened are left out.
    ///
    /// # Errors
    /// [`MfaReadError::NotReady`]
    pub fn list_protected_records(&self) -> Result<Vec<MfaRecord>, MfaReadError> {
        if !self.documents.is_caught_up() {
            return Err(MfaReadError::NotReady);
        }
        let versions: Vec<_> = {
            let stored = self.documents.versions().read();
            let all = stored.by_kind(SECOND_FACTOR);
            // The others are about a person, too.
            all.filter(|version| !version.id().key.contains('-'))
                .cloned()
                .collect()
        };
        let mut records: Vec<MfaRecord> = versions
            .iter()
            .filter_map(|version| self.decrypt_record(version))
            .collect();
        records.retain(MfaRecord::is_protected);
        records.sort_by(|a, b| a.user.cmp(&b.user));
        Ok(records)
    }

    /// Removes all documents about somebody whom no source knows any more.
    ///
    /// # Errors
    /// [`DocumentChangeError`]
    #[boxed]
    pub async fn delete_user(
        &self,
        record: &MfaRecord,
        author: &str,
    ) -> Result<(), DocumentChangeError> {
        let user = &record.user;
        // The record, the count of wrong codes and the pass for a day.
        let DocumentId { kind, key } = record_id(user);
        let mut document_ids = ["", "-guesses", "-day"]
            .map(|suffix| DocumentId::new(&kind, format!("{key}{suffix}")))
            .to_vec();
        // It may be the one of somebody who has moved on.
        if self
            .find_name_by_owner(&record.owner)
            .is_some_and(|name| name.key() == user.key())
        {
            document_ids.push(owner_index_id(&record.owner));
        }
        for document_id in document_ids {
            self.delete_document(document_id, author).await?;
        }
        Ok(())
    }

    /// Gives a record to the person who has its name today, because an operator says that it is the same one.
    ///
    /// # Errors
    /// [`DocumentChangeError`]
    #[boxed]
    pub async fn rebind_owner(
        &self,
        old: &MfaRecord,
        id: &str,
        author: &str,
    ) -> Result<(), DocumentChangeError> {
        let set_owner = |record: &mut MfaRecord| {
            let is_unchanged = record.owner == old.owner;
            if is_unchanged {
                id.clone_into(&mut record.owner);
            }
            is_unchanged
        };
        if self.update(&old.user, author, set_owner).await? {
            self.index_owner(id, &old.user).await?;
            self.delete_document(owner_index_id(&old.owner), author)
                .await?;
        }
        Ok(())
    }

    async fn delete_document(
        &self,
        document_id: DocumentId,
        author: &str,
    ) -> Result<(), DocumentChangeError> {
        let remove = |document: &mut Option<serde_json::Value>| {
            *document = None;
            Ok::<_, Infallible>(())
        };
        let Ok(()) = self
            .update_document(document_id, author, || None, remove)
            .await?;
        Ok(())
    }

    fn decrypt_record(&self, version: &DocumentVersion) -> Option<MfaRecord> {
        let text = self.documents.plaintext(version).ok()??;
        serde_json::from_str(&text).ok()
    }

    /// Under which name the record of this person is.
    pub fn find_name_by_owner(&self, id: &str) -> Option<UserName> {
        let entry = self.read::<OwnerIndexEntry>(&owner_index_id(id)).ok()?.0;
        entry.map(|entry| entry.user)
    }

    /// Empties the record under an old name of somebody whose factors are under `now`.
    async fn finish_move(&self, old_name: &UserName, id: &str, new_name: &UserName) {
        let clear = |record: &mut MfaRecord| {
            let is_owned = record.owner == id && record.is_protected();
            if is_owned {
                record.clear();
            }
            is_owned
        };
        let cleanup = async {
            self.move_tokens(&self.load_record(new_name)?, SYSTEM_AUTHOR)
                .await?;
            self.update(old_name, SYSTEM_AUTHOR, clear).await?;
            self.index_owner(id, new_name).await
        };
        if let Err(error) = cleanup.await {
            tracing::warn!(%error, "second factors under an old user name could not be removed");
        }
    }

    /// Notes under which name the record of a person is.
    pub(super) async fn index_owner(
        &self,
        id: &str,
        user: &UserName,
    ) -> Result<(), DocumentChangeError> {
        self.write_index_entry(owner_index_id(id), user).await
    }

    async fn write_index_entry(
        &self,
        document_id: DocumentId,
        user: &UserName,
    ) -> Result<(), DocumentChangeError> {
        let new_entry = || OwnerIndexEntry {
            user: user.to_owned(),
        };
        let write = |entry: &mut Option<OwnerIndexEntry>| {
            *entry = Some(new_entry());
            Ok::<_, Infallible>(())
        };
        let Ok(()) = self
            .update_document(document_id, SYSTEM_AUTHOR, || None, write)
            .await?;
        Ok(())
    }

    /// Whether a source has told the id of anybody with a factor.
    fn source_provides_ids(&self, source: &str) -> bool {
        let marker = self.read::<OwnerIndexEntry>(&source_marker_id(source));
        marker.map_or(true, |(marker, _)| marker.is_some())
    }

    /// Whether many people have other ids than a source once told, as after an import into a new directory, or a move to another
    /// source. Then another id does not mean another person: whoever shows the factor under their name goes on with it. An
    /// operator has to say that these are the same people. The person of `record` has another id.
    async fn is_renumbered(&self, sources: &AuthenticatorChain, record: &MfaRecord) -> bool {
        let source = account_source(&record.owner);
        let cache = || {
            let cache = self.renumbering_cache.0.lock();
            cache.unwrap_or_else(PoisonError::into_inner)
        };
        if let Some((checked_at, is_renumbered)) = cache().get(source)
            && checked_at.elapsed() < RENUMBERING_CACHE_TTL
        {
            return *is_renumbered;
        }
        let (mut found, mut others) = (1, 1);
        for sample in self.sample_records(source, &record.user) {
            if let AccountId::Known(id) = sources.account_id_uncached(&sample.user).await {
                found += 1;
                others += usize::from(id != sample.owner);
            }
        }
        let is_renumbered = others >= MIN_CHANGED_IDS && others * 5 > found;
        if is_renumbered {
            tracing::error!(
                source,
                others,
                of = found,
                "the ids of many users have changed in this source, so their second factors are \
                 matched by user name: if they are the same users, run castor factors rebind; \
                 otherwise check person_id in authn.ldap"
            );
        }
        if found == 1 {
            tracing::warn!(
                source,
                "the id of a user with a second factor has changed in this source, and no other \
                 user has a factor to compare with: if the directory was rebuilt, run castor \
                 factors rebind"
            );
        }
        cache().insert(source.to_owned(), (clock::monotonic(), is_renumbered));
        is_renumbered
    }

    /// Some records with factors and an owner from this source, but not that of `person`.
    fn sample_records(&self, source: &str, user: &UserName) -> Vec<MfaRecord> {
        let versions: Vec<_> = {
            let stored = self.documents.versions().read();
            let all = stored.by_kind(SECOND_FACTOR);
            all.take(RENUMBERING_SAMPLE_SIZE * 20).cloned().collect()
        };
        let records = versions
            .iter()
            .filter_map(|version| self.decrypt_record(version));
        let is_candidate = |record: &MfaRecord| {
            account_source(&record.owner) == source
                && record.is_protected()
                && record.user.key() != user.key()
        };
        records
            .filter(is_candidate)
            .take(RENUMBERING_SAMPLE_SIZE)
            .collect()
    }
}

impl MfaRecord {
    /// Removes everything, and keeps whose it was: the next owner of the name is somebody else.
    fn clear(&mut self) {
        *self = Self {
            user: std::mem::take(&mut self.user),
            owner: std::mem::take(&mut self.owner),
            ..Self::default()
        };
    }
}
