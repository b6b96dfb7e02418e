//! The pass for a day: it stands for the factors of somebody whose phone is at home, and removes nothing.
//!
//! It works often until its end, because a working day has several browsers, restarts and applications, and a pass that works
//! once would bring the person back to the help desk for each. What keeps it safe instead: it has 80 random bits and never
//! works without the password, each use is counted and audited, no browser is remembered with it, sessions that began with it
//! end with it, and it changes no factors. It ends early with all the factors that it stands for, so also with a reset.
//!
//! It is a document of its own, because older releases drop what they do not know from the record of a person.

use castor_documents::Id;
use castor_factors::SecretText;
use castor_factors::recovery::{Code, CodeHash};
use serde::{Deserialize, Serialize};

use super::record::{WISH_MS, Wish};
use super::{Factors, Record, Shown, kinds, place};
use castor_cluster::documents::ChangeRefusal;
use castor_services::factors::Factor;
use castor_user::{UserKey, UserName};
use castor_util::boxed;

/// How long it works, in milliseconds: the longest shift, with the way home.
pub const DAY_MS: u64 = 12 * 3_600_000;

/// The pass of a person. An older release reads this as the record of somebody without factors.
#[derive(Clone, Serialize, Deserialize)]
pub struct DayPass {
    person: UserName,
    /// Its keyed hash; `None` if there is only a wish for one.
    hash: Option<CodeHash>,
    /// When it ends, in milliseconds since 1970.
    pub until: u64,
    /// The ids of the apps and keys that it stands for.
    stands_for: Vec<String>,
    /// How often it was used.
    pub uses: u32,
    /// The operator who gave it.
    pub by: String,
    /// An operator wants to give one, and a second one has to confirm it.
    #[serde(default)]
    wanted: Option<Wish>,
}

/// What became of the wish to give one.
#[derive(Debug)]
pub enum Lent {
    /// The person has it.
    Done {
        /// What they type in place of a code. It is shown once.
        pass: SecretText,
        /// When it ends, in milliseconds since 1970.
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
    /// The person has no factor that it could stand for.
    NoFactor,
}

fn place_of_pass(person: &UserName) -> Id {
    let Id { kind, key } = place(person);
    Id::new(kind, format!("{key}-day"))
}

fn things(record: &Record) -> Vec<String> {
    let all = Factor::OWN.into_iter();
    let all = all.flat_map(|factor| kinds::of(factor).things(record));
    all.map(|thing| thing.id.to_owned()).collect()
}

impl DayPass {
    fn of(person: &UserName) -> Self {
        Self {
            person: person.to_owned(),
            hash: None,
            until: 0,
            stands_for: Vec::new(),
            uses: 0,
            by: String::new(),
            wanted: None,
        }
    }

    fn is_good(&self, record: &Record, now: u64) -> bool {
        let present = things(record);
        let is_there = |id: &String| present.contains(id);
        self.hash.is_some() && now < self.until && self.stands_for.iter().any(is_there)
    }
}

impl Factors {
    /// The pass for a day that a person has now.
    pub fn day_pass(&self, record: &Record) -> Option<DayPass> {
        let (pass, _) = self.read::<DayPass>(&place_of_pass(&record.person)).ok()?;
        pass.filter(|pass| pass.is_good(record, self.tickets.date_now()))
    }

    /// Gives a person a pass for a day, which ends an earlier one. With `needs_two` the second operator who asks for it does.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    #[boxed]
    pub async fn lend(
        &self,
        person: &UserName,
        by: &str,
        needs_two: bool,
    ) -> Result<Lent, ChangeRefusal> {
        self.all_know_tokens()?;
        let record = self.of(person)?;
        if record.factors().is_empty() {
            return Ok(Lent::NoFactor);
        }
        let (person, now) = (&record.person, self.tickets.date_now());
        let code = Code::new(&self.rng.bytes());
        let hash = code.hash(&self.recovery_key(person));
        let give = |pass: &mut DayPass| {
            let wanted = pass.wanted.as_ref();
            let first = wanted.filter(|wish| now < wish.since + WISH_MS);
            let first = first.map(|wish| wish.by.clone());
            let other = first
                .clone()
                .filter(|first| UserKey::of(first) != UserKey::of(by));
            if needs_two && other.is_none() {
                let asked_by = first.unwrap_or_else(|| by.to_owned());
                pass.wanted = Some(Wish {
                    by: asked_by.clone(),
                    since: now,
                });
                return Ok(Lent::Waits { asked_by });
            }
            *pass = DayPass {
                hash: Some(hash.clone()),
                until: now + DAY_MS,
                stands_for: things(&record),
                by: by.to_owned(),
                ..DayPass::of(person)
            };
            Ok::<_, std::convert::Infallible>(Lent::Done {
                pass: code.text(),
                until: pass.until,
                person: person.to_owned(),
                asked_by: other,
            })
        };
        let empty = || DayPass::of(person);
        let Ok(lent) = self
            .revise_kept(place_of_pass(person), by, empty, give)
            .await?;
        if matches!(lent, Lent::Done { .. }) {
            // Whoever forgot the phone may have tried some codes.
            self.throttle.forgive_codes(person.as_str()).await;
        }
        Ok(lent)
    }

    /// Ends the pass for a day of a person. Returns whether there was one.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    #[boxed]
    pub async fn end_day_pass(&self, person: &UserName, by: &str) -> Result<bool, ChangeRefusal> {
        let now = self.tickets.date_now();
        let end = |pass: &mut DayPass| {
            let was_good = pass.hash.is_some() && now < pass.until;
            *pass = DayPass::of(&pass.person);
            Ok::<_, std::convert::Infallible>(was_good)
        };
        let empty = || DayPass::of(person);
        let Ok(ended) = self
            .revise_kept(place_of_pass(person), by, empty, end)
            .await?;
        Ok(ended)
    }

    /// Judges what may be the pass for a day, and counts its use. `None` if it is something else.
    pub(super) async fn check_day_pass(&self, record: &Record, typed: &str) -> Option<Shown> {
        let hash = Code::read(typed)?.hash(&self.recovery_key(&record.person));
        self.day_pass(record)
            .filter(|pass| pass.hash.as_ref() == Some(&hash))?;
        let now = self.tickets.date_now();
        let count = |pass: &mut DayPass| {
            if !pass.is_good(record, now) || pass.hash.as_ref() != Some(&hash) {
                return Err(());
            }
            pass.uses = pass.uses.saturating_add(1);
            Ok(pass.until)
        };
        let (id, person) = (place_of_pass(&record.person), &record.person);
        let empty = || DayPass::of(person);
        Some(
            match self.revise_kept(id, person.as_str(), empty, count).await {
                Ok(Ok(until)) => Shown::DayPass { until },
                Ok(Err(())) => Shown::Wrong,
                Err(error) => {
                    tracing::warn!(%error, "the use of a bypass code could not be recorded");
                    Shown::NotNow
                }
            },
        )
    }
}
