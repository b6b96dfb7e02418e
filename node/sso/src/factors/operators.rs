//! What operators do with the factors of other people: look at them, remove them, and bring them along from another server.

use castor_factors::SecretText;
use castor_factors::recovery::Code;
use serde::Deserialize;

use super::kinds::{code::KnownApp, key::KnownKey};
use super::record::{PASS_MS, Pass, Wish};
use super::{Factors, Record, Unreadable, place};
use castor_cluster::documents::{Change, ChangeRefusal, SECOND_FACTOR, Seen};
use castor_user::{UserKey, UserName};
use castor_util::boxed;

/// What became of a reset.
#[derive(Debug)]
pub enum Reset {
    /// The factors are gone.
    Done {
        /// What the person types instead of a code. It is shown once.
        pass: SecretText,
        /// Until when it is good, in milliseconds since 1970.
        until: u64,
        /// The person, as sessions name them.
        person: UserName,
        /// The operator who asked first, if there had to be two.
        asked_by: Option<String>,
    },
    /// Nothing has happened: somebody other than this operator has to ask for the same.
    Waits {
        /// Who asked first.
        asked_by: String,
    },
    /// Nothing has happened: the record is not the one that the operator has seen.
    Changed,
}

/// Somebody whose second factors another server knew.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Newcomer {
    /// The name, as sessions will have it.
    pub user: UserName,
    /// Their apps.
    pub apps: Vec<KnownApp>,
    /// Their security keys.
    #[serde(default)]
    pub keys: Vec<KnownKey>,
}

/// Who was not imported.
#[derive(Debug, Default)]
pub struct LeftOut {
    /// The names of those who have, or had, a record here.
    pub known: Vec<String>,
    /// What cannot be taken, with the name of the person and the reason.
    pub refused: Vec<String>,
}

impl LeftOut {
    /// The number of people.
    pub fn count(&self) -> usize {
        self.known.len() + self.refused.len()
    }
}

impl Factors {
    /// What everybody has registered, by name, and the number of records that cannot be opened. Opens every record, so call
    /// it on a blocking thread.
    ///
    /// # Errors
    /// [`Unreadable::NotReady`]
    pub fn all(&self) -> Result<(Vec<Record>, usize), Unreadable> {
        if !self.documents.is_caught_up() {
            return Err(Unreadable::NotReady);
        }
        let versions: Vec<_> = {
            let stored = self.documents.versions().read();
            stored.of_kind(SECOND_FACTOR).cloned().collect()
        };
        let (mut records, mut closed) = (Vec::new(), 0);
        for version in versions {
            match self.documents.plain(&version) {
                Ok(None) => {}
                Ok(Some(text)) => match serde_json::from_str::<Record>(&text) {
                    Ok(record) => records.push(record),
                    Err(_) => closed += 1,
                },
                Err(_) => closed += 1,
            }
        }
        records.retain(|one| one.is_guarded() || one.is_off() || one.wish.is_some());
        records.sort_by(|a, b| a.person.cmp(&b.person));
        Ok((records, closed))
    }

    /// Removes all factors and remembered browsers of a person, and makes a pass for the next factor. No demand ends: who needs
    /// a factor has to set one up. With `needs_two` the second operator who asks for it does it. `seen` is the
    /// [mark](Record::mark) of the record that the operator has seen, if it has to be that one.
    ///
    /// The caller ends the sessions.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    #[boxed]
    pub async fn reset(
        &self,
        person: &UserName,
        by: &str,
        (needs_two, seen): (bool, Option<&str>),
    ) -> Result<Reset, ChangeRefusal> {
        let now = self.tickets.date_now();
        let code = Code::new(&self.rng.bytes());
        let pass = Pass {
            hash: code.hash(&self.recovery_key(person)),
            until: now + PASS_MS,
        };
        let reset = |record: &mut Record| {
            if seen.is_some_and(|seen| seen != record.mark()) {
                return Ok(Reset::Changed);
            }
            let first = record.open_wish(now).map(|wish| wish.by.clone());
            let other = first
                .clone()
                .filter(|first| UserKey::of(first) != UserKey::of(by));
            if needs_two && other.is_none() {
                let asked_by = first.unwrap_or_else(|| by.to_owned());
                record.wish = Some(Wish {
                    by: asked_by.clone(),
                    since: now,
                });
                return Ok(Reset::Waits { asked_by });
            }
            record.reset(pass.clone());
            Ok::<_, std::convert::Infallible>(Reset::Done {
                pass: code.text(),
                until: pass.until,
                person: record.person.clone(),
                asked_by: other,
            })
        };
        let Ok(done) = self.revise(person, by, reset).await?;
        if let Reset::Done { person, .. } = &done {
            self.throttle.forgive_codes(person.as_str()).await;
            self.forget_wrong(&Record::of(person)).await;
        }
        Ok(done)
    }

    /// Registers the factors of people who have no record here yet; not even an empty one, because nothing that somebody removed
    /// may come back. Returns those who are left out: they do not keep the others from their factors. With `trial` it changes
    /// nothing.
    ///
    /// The caller makes sure that keys [work here](super::kinds::key::work_here).
    ///
    /// # Errors
    /// [`ChangeRefusal`]: nobody's factors are registered.
    #[boxed]
    pub async fn import(
        &self,
        people: Vec<Newcomer>,
        by: &str,
        trial: bool,
    ) -> Result<LeftOut, ChangeRefusal> {
        let (mut changes, mut left_out) = (Vec::new(), LeftOut::default());
        self.require_voters()?;
        let mut unknown: Vec<_> = people.iter().map(|one| place(&one.user)).collect();
        unknown.retain(|place| self.documents.versions().read().latest(place).is_none());
        self.documents.read_from_quorum(unknown).await?;
        for newcomer in people {
            let (_, stamp) = self.read::<Record>(&place(&newcomer.user))?;
            if stamp.is_some() {
                left_out.known.push(newcomer.user.into());
                continue;
            }
            let record = match self.brought_along(&newcomer) {
                Ok(record) => record,
                Err(says) => {
                    left_out.refused.push(says);
                    continue;
                }
            };
            let text = serde_json::to_string(&record);
            changes.push(Change {
                id: place(&newcomer.user),
                content: Some(text.map_err(|error| ChangeRefusal::Wrong(error.to_string()))?),
                seen: Seen::Nothing,
            });
        }
        if !trial && !changes.is_empty() {
            let saved = self.documents.change(changes, by).await?;
            self.documents.confirm_write(&saved.nodes).await?;
        }
        Ok(left_out)
    }

    /// The record of somebody who comes from another server, or what is wrong.
    fn brought_along(&self, newcomer: &Newcomer) -> Result<Record, String> {
        let wrong = |what: &str, why: String| format!("{what} of {}: {why}", newcomer.user);
        let mut record = Record::of(&newcomer.user);
        for app in &newcomer.apps {
            let taken = app.register(self, &mut record);
            taken.map_err(|why| wrong("an app", why))?;
        }
        for key in &newcomer.keys {
            let taken = key.register(self, &mut record);
            taken.map_err(|why| wrong("a security key", why))?;
        }
        Ok(record)
    }
}
