//! Counts the wrong codes of a person, whichever sign-ins and nodes they were typed at, until a right one.
//!
//! The count changes often, so it is a document of its own, without secrets. A release that does not know it reads it as a
//! record without factors.

use std::convert::Infallible;

use castor_documents::Id;
use serde::{Deserialize, Serialize};

use super::record::{RUNS_MAX, Record};
use super::{CASTOR, Factors, place};
use castor_cluster::documents::ChangeRefusal;
use castor_user::UserName;
use castor_util::boxed;

/// After so many wrong codes in a row, codes are off until the person shows another factor or the help desk resets them.
const WRONG_MAX: u32 = 100;

/// After so many wrong codes in a row the person is told, because somebody may know the password.
const WRONG_TOLD: u32 = 5;
/// How long nobody tells the person again, in milliseconds.
const TOLD_AGAIN_MS: u64 = 3_600_000;

#[derive(Serialize, Deserialize)]
struct Guesses {
    person: UserName,
    wrong_codes: u32,
    /// When the person was told, in milliseconds since 1970.
    #[serde(default)]
    told: u64,
}

impl Guesses {
    fn of(person: &UserName) -> Self {
        Self {
            person: person.to_owned(),
            wrong_codes: 0,
            told: 0,
        }
    }
}

fn place_of_count(person: &UserName) -> Id {
    let Id { kind, key } = place(person);
    Id::new(kind, format!("{key}-guesses"))
}

impl Factors {
    /// Counts a wrong code. Returns whether that was possible.
    pub(super) async fn count_wrong(&self, person: &UserName) -> bool {
        let off = |record: &mut Record| {
            record.wrong_runs = RUNS_MAX;
            true
        };
        let add = |wrong: u32| wrong.saturating_add(1);
        let counted = match self.recount(person, add).await {
            Ok(WRONG_MAX..) => self.change(person, CASTOR, off).await.map(drop),
            counted => counted.map(drop),
        };
        if let Err(error) = &counted {
            tracing::warn!(%error, "a wrong code could not be counted");
        }
        counted.is_ok()
    }

    /// Begins to count anew, because the person has shown a factor.
    #[boxed]
    pub async fn forget_wrong(&self, record: &Record) {
        let person = &record.person;
        let counted = self.read::<Guesses>(&place_of_count(person));
        let is_counted = !matches!(
            counted,
            Ok((None | Some(Guesses { wrong_codes: 0, .. }), _))
        );
        let on = |record: &mut Record| std::mem::take(&mut record.wrong_runs) > 0;
        let mut forgotten = Ok(());
        if is_counted {
            forgotten = self.recount(person, |_| 0).await.map(drop);
        }
        if forgotten.is_ok() && record.wrong_runs > 0 {
            forgotten = self.change(person, CASTOR, on).await.map(drop);
        }
        if let Err(error) = forgotten {
            tracing::warn!(%error, "the count of wrong codes could not be reset");
        }
    }

    /// Whether a node has to tell the person that somebody guesses codes. The answer is yes once in an hour, at one node.
    pub(super) async fn is_to_warn(&self, person: &UserName) -> bool {
        let now = self.tickets.date_now();
        let is_due = |guesses: &Guesses| {
            guesses.wrong_codes >= WRONG_TOLD && guesses.told.saturating_add(TOLD_AGAIN_MS) <= now
        };
        let id = place_of_count(person);
        // This node has counted the last one itself.
        if !matches!(self.read::<Guesses>(&id), Ok((Some(guesses), _)) if is_due(&guesses)) {
            return false;
        }
        let tell = |guesses: &mut Guesses| match is_due(guesses) {
            true => {
                guesses.told = now;
                Ok(())
            }
            false => Err(()),
        };
        let told = self.revise_kept(id, CASTOR, || Guesses::of(person), tell);
        matches!(told.await, Ok(Ok(())))
    }

    async fn recount(
        &self,
        person: &UserName,
        count: impl Fn(u32) -> u32,
    ) -> Result<u32, ChangeRefusal> {
        let recount = |guesses: &mut Guesses| {
            guesses.wrong_codes = count(guesses.wrong_codes);
            Ok::<_, Infallible>(guesses.wrong_codes)
        };
        let counted = self.revise_kept(
            place_of_count(person),
            CASTOR,
            || Guesses::of(person),
            recount,
        );
        let Ok(wrong) = counted.await?;
        Ok(wrong)
    }
}
