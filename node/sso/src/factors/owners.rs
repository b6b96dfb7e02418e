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

use castor_documents::{Id, Version};
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;

use super::namesakes::check_namesake;
use super::{CASTOR, Factors, Record, Unreadable, place};
use castor_authn::Chain;
use castor_cluster::documents::{ChangeRefusal, SECOND_FACTOR};
use castor_user::{AccountId, UserName};
use castor_util::boxed;
use castor_util::clock;

/// How many owners are looked up to find out whether a directory has new ids for everybody.
const SAMPLE: usize = 12;
/// With so many of them under another id, and more than a fifth, it has.
const OTHERS_MIN: usize = 2;
/// How long that answer holds.
const KNOWN_FOR: Duration = Duration::from_secs(60);
/// How many owners a node notes at a time.
pub(super) const BINDING_MAX: usize = 4;
/// How often a record moves anew because it has changed meanwhile.
const ATTEMPTS: usize = 3;

/// Whether the factors under a name are those of the person who has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whose {
    /// They are, if there are any.
    Own,
    /// They are those of somebody else, or it is unclear where the person's own ones are.
    Others,
    /// They are under another name, and could not move here yet. So the password alone opens nothing that needs one.
    Elsewhere,
    /// Nobody can say now.
    NotNow,
}

/// Why factors do not move to another name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotMoved {
    /// Nobody has factors under the old name.
    #[error("no user with this name has a second factor")]
    Nothing,
    /// Somebody has factors under the new name.
    #[error("a user with the new name already has second factors")]
    Taken,
    /// The record changes all the time.
    #[error("the second factors are being changed; try again")]
    Busy,
}

/// Under which name a person's record is. A release that does not know this document reads it as a record without factors.
#[derive(Clone, Serialize, Deserialize)]
struct Whereabouts {
    person: UserName,
}

/// The sources that have new ids for everybody, and when that was found out.
#[derive(Clone, Debug, Default)]
pub(super) struct Renumbered(Arc<Mutex<HashMap<String, (Instant, bool)>>>);

/// The name of the source in an id.
pub fn source_of(id: &str) -> &str {
    id.split(':').next().unwrap_or_default()
}

/// Whether another id than one from `source` is that of another person.
fn can_tell_apart(people: &Chain, source: &str, id: &str) -> bool {
    let mut sources = people.handlers().iter();
    source == source_of(id) && sources.any(|one| one.name() == source && one.finds_names())
}

/// Where the name of an id's record is.
fn place_of_id(id: &str) -> Id {
    let hash = blake3::derive_key("castor 2026 owner of second factors v1", id.as_bytes());
    Id::new(
        SECOND_FACTOR,
        format!("{}-owner", blake3::Hash::from(hash).to_hex()),
    )
}

/// The document that stands for a source which tells ids.
fn place_of_source(source: &str) -> Id {
    place_of_id(&format!("{source}:"))
}

impl Factors {
    /// Whether the factors under the name `person` are those of the person whom a source has just identified. If theirs are under
    /// an earlier name, they move here.
    #[boxed]
    pub async fn whose(
        &self,
        people: &Chain,
        person: &UserName,
        known: (&str, &AccountId),
    ) -> Whose {
        // Whatever needs a record that cannot be read is refused anyway.
        let Ok(record) = self.of(person) else {
            return Whose::Own;
        };
        if record.may_be_of_namesake(person) && known.1.id() != Some(&record.owner) {
            let whose = check_namesake(people, &record, person, known.0).await;
            if whose != Whose::Own {
                return whose;
            }
        }
        let id = match known {
            (_, AccountId::Known(id)) => id,
            (_, AccountId::NotSupported) => return Whose::Own,
            (source, AccountId::Unknown) => {
                if record.is_guarded() || !self.tells_ids(source) {
                    return Whose::Own;
                }
                tracing::warn!(
                    source,
                    "the directory returns no id for a user, who therefore cannot enroll a first \
                     second factor: check that bind_dn may read the attribute in person_id, and \
                     that every user has it"
                );
                return Whose::NotNow;
            }
        };
        let before = self.name_of(id);
        let is_other = |name: &UserName| name.key() != person.key();
        let before = before.filter(is_other);
        if record.owner == *id && record.is_guarded() {
            if let Some(before) = before {
                // The last move was cut short.
                self.leave(&before, id, person).await;
            }
            return Whose::Own;
        }
        let is_of_others = !record.owner.is_empty() && record.owner != *id;
        // Factors of their own under an earlier name may take the place of what somebody else has left.
        if is_of_others && (record.is_guarded() || before.is_none()) {
            // Accounts move from one source to another, and a source that finds nobody without a password cannot say whether all
            // have other ids. The old factor is needed either way.
            let is_by_name = !can_tell_apart(people, source_of(&record.owner), id);
            return match is_by_name || self.is_renumbered(people, &record).await {
                true => Whose::Own,
                false => Whose::Others,
            };
        }
        let Some(before) = before else {
            return Whose::Own;
        };
        // The password alone opens nothing here. The help desk has made sure who this is, or somebody with two names has
        // registered factors under both.
        if record.is_guarded() {
            return Whose::Own;
        }
        self.follow((&before, person), id, is_of_others).await
    }

    /// Lets the factors under an earlier name follow their owner. `is_of_others`: somebody else had the present name.
    async fn follow(
        &self,
        (before, person): (&UserName, &UserName),
        id: &str,
        is_of_others: bool,
    ) -> Whose {
        match self.of(before) {
            Ok(old) if !old.is_guarded() && (old.owner == *id || old.owner.is_empty()) => {
                match is_of_others {
                    true => Whose::Others,
                    false => Whose::Own,
                }
            }
            Ok(old) if old.owner == *id => {
                match self.relocate((before, person), id, CASTOR).await {
                    Ok(Ok(())) => {
                        tracing::info!("second factors were moved to their owner's new user name");
                        Whose::Own
                    }
                    // Another sign-in of this person may have moved them just now.
                    Ok(Err(_)) if self.of(person).is_ok_and(|record| record.owner == *id) => {
                        Whose::Own
                    }
                    Ok(Err(_)) => Whose::Elsewhere,
                    Err(error) => {
                        tracing::warn!(%error, "second factors could not be moved to their owner's new user name");
                        Whose::Elsewhere
                    }
                }
            }
            Ok(_) => Whose::Others,
            Err(_) => Whose::Elsewhere,
        }
    }

    /// A turn for [`Self::bind`], if one is free.
    pub fn turn_to_bind(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.binding).try_acquire_owned().ok()
    }

    /// Whether a record has this owner, and can be found by the id.
    pub fn is_bound(&self, person: &UserName, id: &str) -> bool {
        let is_here = |name: UserName| name.key() == person.key();
        self.name_of(id).is_some_and(is_here)
            && self.of(person).is_ok_and(|record| record.owner == id)
    }

    /// Notes whose factors a record has. Call it only for somebody who has just shown one of them, or registered the first. Who
    /// registers the first after another one had the name is in the record already.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    #[boxed]
    pub async fn bind(&self, person: &UserName, id: &str) -> Result<(), ChangeRefusal> {
        // A factor that was shown elsewhere, as at Duo, is nothing to store.
        if !self.guard(person) {
            return Ok(());
        }
        let source = source_of(id);
        if !self.tells_ids(source) {
            self.write_place(place_of_source(source), &UserName::from_stored(source))
                .await?;
        }
        let before = self.name_of(id);
        let before = before.filter(|name| name.key() != person.key());
        let is_own = |record: Record| record.owner == id;
        if !self.of(person).is_ok_and(is_own) {
            // Somebody with two names has factors under both, and keeps them.
            let is_theirs = |old: Record| old.owner == id && old.is_guarded();
            if let Some(before) = &before
                && self.of(before).map_or(true, is_theirs)
            {
                return Ok(());
            }
            let own = |record: &mut Record| {
                let is_free = record.owner.is_empty();
                if is_free {
                    id.clone_into(&mut record.owner);
                }
                is_free
            };
            if !self.change(person, CASTOR, own).await? {
                return Ok(());
            }
        }
        match before {
            // The help desk gave a pass for this name, so what there was under the last one is lost.
            Some(before) => self.leave(&before, id, person).await,
            None if self.name_of(id).is_none() => self.point(id, person).await?,
            None => {}
        }
        Ok(())
    }

    /// Brings factors from one name to another, for the person with this id; empty if it is not known.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    #[boxed]
    pub async fn relocate(
        &self,
        (from, to): (&UserName, &UserName),
        id: &str,
        by: &str,
    ) -> Result<Result<(), NotMoved>, ChangeRefusal> {
        let text = |record: &Record| serde_json::to_string(record).unwrap_or_default();
        let mut last = None;
        for _ in 0..ATTEMPTS {
            // Changes nothing, and asks the others for their latest version.
            let read = |record: &mut Record| Ok::<_, Infallible>(record.clone());
            let empty = || Record::of(from);
            let Ok(old) = self.revise_kept(place(from), by, empty, read).await?;
            if !old.is_guarded() {
                return Ok(Err(NotMoved::Nothing));
            }
            let moved = Record {
                person: to.to_owned(),
                owner: id.to_owned(),
                codes_for: Some(old.hashed_for().clone()),
                is_self_enrolled: old.is_self_enrolled && by == CASTOR,
                wish: None,
                ..old.clone()
            };
            // The last attempt may have been cut short.
            let is_mine = |record: &Record| {
                let there = text(record);
                there == text(&moved) || last.as_ref() == Some(&there)
            };
            let take = |record: &mut Record| {
                if record.is_guarded() && !is_mine(record) {
                    return Err(NotMoved::Taken);
                }
                moved.clone_into(record);
                Ok(())
            };
            let taken = self.revise_kept(place(to), by, || Record::of(to), take);
            if let Err(taken) = taken.await? {
                return Ok(Err(taken));
            }
            last = Some(text(&moved));
            self.move_tokens(&moved, by).await?;
            let go = |record: &mut Record| match text(record) == text(&old) {
                true => {
                    record.empty();
                    Ok(())
                }
                false => Err(()),
            };
            let gone = self.revise_kept(place(from), by, || Record::of(from), go);
            if gone.await?.is_ok() {
                if !id.is_empty() {
                    self.point(id, to).await?;
                }
                return Ok(Ok(()));
            }
        }
        Ok(Err(NotMoved::Busy))
    }

    /// The records of everybody with a factor or a pass, by name. Opens all, so call it on a blocking thread. Those that cannot be
    /// opened are left out.
    ///
    /// # Errors
    /// [`Unreadable::NotReady`]
    pub fn everybody(&self) -> Result<Vec<Record>, Unreadable> {
        if !self.documents.is_caught_up() {
            return Err(Unreadable::NotReady);
        }
        let versions: Vec<_> = {
            let stored = self.documents.versions().read();
            let all = stored.of_kind(SECOND_FACTOR);
            // The others are about a person, too.
            all.filter(|version| !version.id().key.contains('-'))
                .cloned()
                .collect()
        };
        let mut records: Vec<Record> = versions.iter().filter_map(|one| self.opened(one)).collect();
        records.retain(Record::is_guarded);
        records.sort_by(|a, b| a.person.cmp(&b.person));
        Ok(records)
    }

    /// Removes all documents about somebody whom no source knows any more.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    #[boxed]
    pub async fn forget(&self, record: &Record, by: &str) -> Result<(), ChangeRefusal> {
        let person = &record.person;
        // The record, the count of wrong codes and the pass for a day.
        let Id { kind, key } = place(person);
        let mut places = ["", "-guesses", "-day"]
            .map(|end| Id::new(&kind, format!("{key}{end}")))
            .to_vec();
        // It may be the one of somebody who has moved on.
        if self
            .name_of(&record.owner)
            .is_some_and(|name| name.key() == person.key())
        {
            places.push(place_of_id(&record.owner));
        }
        for place in places {
            self.remove(place, by).await?;
        }
        Ok(())
    }

    /// Gives a record to the person who has its name today, because an operator says that it is the same one.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    #[boxed]
    pub async fn rebind(&self, old: &Record, id: &str, by: &str) -> Result<(), ChangeRefusal> {
        let own = |record: &mut Record| {
            let is_old = record.owner == old.owner;
            if is_old {
                id.clone_into(&mut record.owner);
            }
            is_old
        };
        if self.change(&old.person, by, own).await? {
            self.point(id, &old.person).await?;
            self.remove(place_of_id(&old.owner), by).await?;
        }
        Ok(())
    }

    async fn remove(&self, place: Id, by: &str) -> Result<(), ChangeRefusal> {
        let remove = |document: &mut Option<serde_json::Value>| {
            *document = None;
            Ok::<_, Infallible>(())
        };
        let Ok(()) = self.revise_kept(place, by, || None, remove).await?;
        Ok(())
    }

    fn opened(&self, version: &Version) -> Option<Record> {
        let text = self.documents.plain(version).ok()??;
        serde_json::from_str(&text).ok()
    }

    /// Under which name the record of this person is.
    pub fn name_of(&self, id: &str) -> Option<UserName> {
        let found = self.read::<Whereabouts>(&place_of_id(id)).ok()?.0;
        found.map(|found| found.person)
    }

    /// Empties the record under an old name of somebody whose factors are under `now`.
    async fn leave(&self, old: &UserName, id: &str, now: &UserName) {
        let empty = |record: &mut Record| {
            let is_theirs = record.owner == id && record.is_guarded();
            if is_theirs {
                record.empty();
            }
            is_theirs
        };
        let left = async {
            self.move_tokens(&self.of(now)?, CASTOR).await?;
            self.change(old, CASTOR, empty).await?;
            self.point(id, now).await
        };
        if let Err(error) = left.await {
            tracing::warn!(%error, "second factors under an old user name could not be removed");
        }
    }

    /// Notes under which name the record of a person is.
    pub(super) async fn point(&self, id: &str, person: &UserName) -> Result<(), ChangeRefusal> {
        self.write_place(place_of_id(id), person).await
    }

    async fn write_place(&self, place: Id, person: &UserName) -> Result<(), ChangeRefusal> {
        let here = || Whereabouts {
            person: person.to_owned(),
        };
        let write = |found: &mut Option<Whereabouts>| {
            *found = Some(here());
            Ok::<_, Infallible>(())
        };
        let Ok(()) = self.revise_kept(place, CASTOR, || None, write).await?;
        Ok(())
    }

    /// Whether a source has told the id of anybody with a factor.
    fn tells_ids(&self, source: &str) -> bool {
        let told = self.read::<Whereabouts>(&place_of_source(source));
        told.map_or(true, |(told, _)| told.is_some())
    }

    /// Whether many people have other ids than a source once told, as after an import into a new directory, or a move to another
    /// source. Then another id does not mean another person: whoever shows the factor under their name goes on with it. An
    /// operator has to say that these are the same people. The person of `record` has another id.
    async fn is_renumbered(&self, people: &Chain, record: &Record) -> bool {
        let source = source_of(&record.owner);
        let known = || {
            let known = self.renumbered.0.lock();
            known.unwrap_or_else(PoisonError::into_inner)
        };
        if let Some((since, answer)) = known().get(source)
            && since.elapsed() < KNOWN_FOR
        {
            return *answer;
        }
        let (mut found, mut others) = (1, 1);
        for one in self.some_owned(source, &record.person) {
            if let AccountId::Known(id) = people.identify_now(&one.person).await {
                found += 1;
                others += usize::from(id != one.owner);
            }
        }
        let answer = others >= OTHERS_MIN && others * 5 > found;
        if answer {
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
        known().insert(source.to_owned(), (clock::monotonic(), answer));
        answer
    }

    /// Some records with factors and an owner from this source, but not that of `person`.
    fn some_owned(&self, source: &str, person: &UserName) -> Vec<Record> {
        let versions: Vec<_> = {
            let stored = self.documents.versions().read();
            let all = stored.of_kind(SECOND_FACTOR);
            all.take(SAMPLE * 20).cloned().collect()
        };
        let records = versions.iter().filter_map(|one| self.opened(one));
        let is_one = |record: &Record| {
            source_of(&record.owner) == source
                && record.is_guarded()
                && record.person.key() != person.key()
        };
        records.filter(is_one).take(SAMPLE).collect()
    }
}

impl Record {
    /// Removes everything, and keeps whose it was: the next owner of the name is somebody else.
    fn empty(&mut self) {
        *self = Self {
            person: std::mem::take(&mut self.person),
            owner: std::mem::take(&mut self.owner),
            ..Self::default()
        };
    }
}
