//! Hardware tokens: the cluster keeps what their makers tell of them, and operators give them to people.
//!
//! Each token has a document of its own, which the cluster seals. In the record of the person who has it, an [`App`] stands
//! for it, and only names it. So a node of an older release, which does not know tokens, shows it and keeps it, accepts none of
//! its codes, and lets nobody in without a factor.
//!
//! Promises: one person at a time has a token; a code is accepted once, also after all nodes have stopped; what was learnt of
//! a token's clock stays.

use std::convert::Infallible;

pub use castor_api::tokens::NewToken;
use castor_documents::Id;
use castor_factors::recovery::Code;
use castor_factors::token::{Algorithm, Checked, Clock, Token};
use serde::{Deserialize, Serialize};

use super::kinds::code::App;
use super::record::NotAdded;
use super::{CASTOR, Factors, Pass, Record, Shown, Unreadable};
use castor_cluster::documents::{Change, ChangeRefusal, SECOND_FACTOR, Seen};
use castor_cluster::tickets::{Deciders, UsedOnce, VALUE_LIFE_MAX_MS};
use castor_services::factors::Factor;
use castor_user::{UserKey, UserName};
use castor_util::boxed;
use castor_util::clock;
use castor_util::words::hexadecimal;

/// How nodes tell the others that they know tokens, and passes for a day.
pub(crate) const KNOWN_AS: &str = "hardware-tokens";
/// How the keys of their documents begin.
const PLACES: &str = "token-";
/// Longest serial number.
const SERIAL_MAX: usize = 64;
/// For so long the same sign-in can use the same code again, in milliseconds: a proxy may send its request twice.
const SAME_MS: u64 = 5_000;

/// A token of the list. A release that does not know them reads this as the record of somebody without factors.
#[derive(Clone, Serialize, Deserialize)]
struct StoredToken {
    /// Who has it, or had it last.
    person: UserName,
    serial: String,
    /// `None` after it was removed from the list.
    token: Option<Token>,
    clock: Clock,
    /// The id of what stands for it in the record of the person.
    #[serde(default)]
    held_as: String,
    /// The sign-in that used the last code, as a digest, and when.
    #[serde(default)]
    used_by: String,
    #[serde(default)]
    used_at: u64,
}

/// Tokens that were not taken into the list.
#[derive(Debug, Default)]
pub struct NotTaken {
    /// The serial numbers of those that are in it already.
    pub known: Vec<String>,
    /// Serial numbers with the reason.
    pub refused: Vec<String>,
}

/// A token of the list, without its secret.
#[derive(Clone, Debug)]
pub struct Listed {
    /// The number on its back.
    pub serial: String,
    /// Who has it.
    pub person: Option<String>,
    /// Digits of a code, and for how many seconds it is shown.
    pub shape: (u8, u32),
    /// What it computes codes with.
    pub algorithm: Algorithm,
    /// By how many seconds its clock is ahead, as far as is known.
    pub ahead_seconds: i64,
    /// When its last code was accepted, in milliseconds since 1970; 0 if never.
    pub used_at: u64,
}

/// Why a token does not change hands.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotGiven {
    /// It is not in the list.
    #[error("there is no token {0}; castor factors tokens list shows all")]
    Unknown(String),
    /// Somebody has it.
    #[error("{0} has this token")]
    Taken(UserName),
    /// Somebody has it, so it stays in the list.
    #[error("{person} has this token: unassign it first, with castor factors tokens take {serial}")]
    Needed {
        /// Who has it.
        person: UserName,
        /// The number on its back.
        serial: String,
    },
    /// Nobody has it.
    #[error("this token is not assigned")]
    Free,
    /// Another operator was faster.
    #[error("another operator has just changed this; look at the token again")]
    Changed,
    /// The person has too many.
    #[error(transparent)]
    Full(#[from] NotAdded),
}

/// A serial number without the differences with which people type it.
fn plain(serial: &str) -> String {
    let letters = serial.chars().filter(|letter| !letter.is_whitespace());
    UserKey::of(&letters.collect::<String>()).into()
}

fn place(serial: &str) -> Id {
    let mut hasher = blake3::Hasher::new_derive_key("castor 2026 hardware token v1");
    hasher.update(plain(serial).as_bytes());
    let digest = hasher.finalize().to_hex();
    Id::new(SECOND_FACTOR, format!("{PLACES}{digest}"))
}

/// Whether a document is that of a token, and not of a person.
pub(super) fn is_token(id: &Id) -> bool {
    id.key.starts_with(PLACES)
}

fn digest(text: &str) -> String {
    let digest = blake3::hash(text.as_bytes()).to_hex();
    digest.chars().take(32).collect()
}

impl Factors {
    /// Whether every node knows tokens and passes for a day. Others would refuse the people who have them.
    ///
    /// # Errors
    /// What to do about it.
    pub(super) fn all_know_tokens(&self) -> Result<(), ChangeRefusal> {
        match self.tickets.is_read_by_all(KNOWN_AS) {
            true => Ok(()),
            false => Err(ChangeRefusal::Wrong(
                "a node of an older release would not accept it: upgrade all nodes first"
                    .to_owned(),
            )),
        }
    }

    /// Takes tokens into the list; with `trial` it only says which. Those that are in it stay as they are.
    ///
    /// # Errors
    /// [`ChangeRefusal`]: none is taken.
    #[boxed]
    pub async fn import_tokens(
        &self,
        tokens: Vec<NewToken>,
        by: &str,
        trial: bool,
    ) -> Result<NotTaken, ChangeRefusal> {
        self.all_know_tokens()?;
        self.require_voters()?;
        let mut ids: Vec<Id> = tokens.iter().map(|new| place(&new.serial)).collect();
        ids.retain(|id| self.documents.versions().read().latest(id).is_none());
        self.documents.read_from_quorum(ids).await?;
        let (mut changes, mut not_taken) = (Vec::<Change>::new(), NotTaken::default());
        for new in tokens {
            let id = place(&new.serial);
            let serial = new.serial.trim().to_owned();
            let (kept, stamp) = self.read::<StoredToken>(&id)?;
            let known = kept.and_then(|kept| kept.token);
            let is_twice = changes.iter().any(|change| change.id == id);
            match known {
                Some(known) if known.is_same(&new.token) => not_taken.known.push(serial),
                Some(_) => not_taken.refused.push(format!(
                    "{serial}: is already imported with another secret. If this one is correct, \
                     remove the other first"
                )),
                None if is_twice => not_taken.refused.push(format!("{serial}: is named twice")),
                None if serial.is_empty() || serial.chars().count() > SERIAL_MAX => {
                    let says = format!("{serial}: a serial number has 1 to {SERIAL_MAX} letters");
                    not_taken.refused.push(says);
                }
                None => {
                    let kept = StoredToken {
                        person: UserName::default(),
                        serial,
                        token: Some(new.token),
                        clock: Clock::ahead_by(new.ahead),
                        held_as: String::new(),
                        used_by: String::new(),
                        used_at: 0,
                    };
                    let text = serde_json::to_string(&kept);
                    changes.push(Change {
                        id,
                        content: Some(
                            text.map_err(|error| ChangeRefusal::Wrong(error.to_string()))?,
                        ),
                        seen: stamp.map_or(Seen::Nothing, Seen::Version),
                    });
                }
            }
        }
        if !trial && !changes.is_empty() {
            let saved = self.documents.change(changes, by).await?;
            self.documents.confirm_write(&saved.nodes).await?;
        }
        Ok(not_taken)
    }

    /// The whole list, by serial number. Opens every token, so call it on a blocking thread.
    ///
    /// # Errors
    /// [`Unreadable`]
    pub fn tokens(&self) -> Result<Vec<Listed>, Unreadable> {
        let ids: Vec<Id> = {
            let versions = self.documents.versions().read();
            let all = versions.of_kind(SECOND_FACTOR).map(|version| version.id());
            all.filter(|id| is_token(id)).cloned().collect()
        };
        let mut tokens = Vec::new();
        for id in ids {
            let (Some(kept), _) = self.read::<StoredToken>(&id)? else {
                continue;
            };
            let person = self.holder(&kept)?;
            let Some(token) = kept.token else { continue };
            tokens.push(Listed {
                person: person.map(String::from),
                shape: token.shape(),
                algorithm: token.algorithm(),
                ahead_seconds: kept.clock.ahead.saturating_mul(token.shape().1.into()),
                used_at: kept.used_at,
                serial: kept.serial,
            });
        }
        tokens.sort_by(|a, b| a.serial.cmp(&b.serial));
        Ok(tokens)
    }

    /// Who has a token. The record of the person decides, because people remove what they have themselves.
    fn holder(&self, kept: &StoredToken) -> Result<Option<UserName>, Unreadable> {
        if kept.person.as_str().is_empty() {
            return Ok(None);
        }
        let record = self.of(&kept.person)?;
        let is_there = record.apps.iter().any(|app| app.id == kept.held_as);
        Ok(is_there.then_some(record.person))
    }

    fn token(&self, serial: &str) -> Result<Result<StoredToken, NotGiven>, ChangeRefusal> {
        let (kept, _) = self.read::<StoredToken>(&place(serial))?;
        let kept = kept.filter(|kept| kept.token.is_some());
        Ok(kept.ok_or_else(|| NotGiven::Unknown(serial.trim().to_owned())))
    }

    /// Gives a token to a person, beside what they have. Returns the person, as sessions name them.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    #[boxed]
    pub async fn give_token(
        &self,
        serial: &str,
        person: &UserName,
        by: &str,
    ) -> Result<Result<UserName, NotGiven>, ChangeRefusal> {
        self.all_know_tokens()?;
        let kept = match self.token(serial)? {
            Ok(kept) => kept,
            Err(why) => return Ok(Err(why)),
        };
        match self.holder(&kept)? {
            Some(holder) if holder.key() == person.key() => return Ok(Ok(holder)),
            Some(holder) => return Ok(Err(NotGiven::Taken(holder))),
            None => {}
        }
        if self.of(person)?.is_full(Factor::Code) {
            return Ok(Err(
                NotAdded::Full(super::kinds::of(Factor::Code).most()).into()
            ));
        }
        let held_as = hexadecimal(&self.rng.bytes::<16>());
        let take = |now: &mut Option<StoredToken>| match now {
            Some(now) if now.held_as == kept.held_as => {
                person.clone_into(&mut now.person);
                now.held_as.clone_from(&held_as);
                Ok(())
            }
            Some(_) => Err(NotGiven::Changed),
            None => Err(NotGiven::Unknown(kept.serial.clone())),
        };
        if let Err(why) = self.revise_kept(place(serial), by, || None, take).await? {
            return Ok(Err(why));
        }
        let app = App::of_token(held_as, &kept.serial, self.tickets.date_now());
        let add = |record: &mut Record| {
            if !record.is_guarded() {
                // It may name whoever had the name before.
                record.owner.clear();
            }
            record.add_app(app.clone())?;
            // It led to the next factor, which is there.
            record.pass = None;
            Ok::<_, NotGiven>(record.person.clone())
        };
        self.revise(person, by, add).await
    }

    /// Takes a token back from whoever has it. Returns the person. If they have nothing else, only a reset leads to the next
    /// factor.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    #[boxed]
    pub async fn take_token(
        &self,
        serial: &str,
        by: &str,
    ) -> Result<Result<UserName, NotGiven>, ChangeRefusal> {
        let kept = match self.token(serial)? {
            Ok(kept) => kept,
            Err(why) => return Ok(Err(why)),
        };
        let Some(person) = self.holder(&kept)? else {
            return Ok(Err(NotGiven::Free));
        };
        // Nobody knows it, so only a reset leads to the next factor.
        let nobodys = Pass {
            hash: Code::new(&self.rng.bytes()).hash(&self.recovery_key(&person)),
            until: 0,
        };
        let remove = |record: &mut Record| {
            record.remove(&kept.held_as).ok_or(NotGiven::Free)?;
            record.browsers.clear();
            if record.factors().is_empty() {
                record.recovery.clear();
                record.pass = Some(nobodys.clone());
            }
            Ok(record.person.clone())
        };
        self.revise(&person, by, remove).await
    }

    /// Notes who has the tokens in a record that has just come under another name.
    pub(super) async fn move_tokens(&self, record: &Record, by: &str) -> Result<(), ChangeRefusal> {
        for app in &record.apps {
            let Some(serial) = app.token() else { continue };
            let follow = |now: &mut Option<StoredToken>| {
                if let Some(now) = now.as_mut().filter(|now| now.held_as == app.id) {
                    now.person.clone_from(&record.person);
                }
                Ok::<_, Infallible>(())
            };
            let Ok(()) = self.revise_kept(place(serial), by, || None, follow).await?;
        }
        Ok(())
    }

    /// Removes a token that nobody has from the list.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    #[boxed]
    pub async fn forget_token(
        &self,
        serial: &str,
        by: &str,
    ) -> Result<Result<(), NotGiven>, ChangeRefusal> {
        let kept = match self.token(serial)? {
            Ok(kept) => kept,
            Err(why) => return Ok(Err(why)),
        };
        if let Some(person) = self.holder(&kept)? {
            let serial = kept.serial;
            return Ok(Err(NotGiven::Needed { person, serial }));
        }
        let forget = |now: &mut Option<StoredToken>| match now {
            Some(now) if now.held_as == kept.held_as => {
                now.token = None;
                Ok(())
            }
            _ => Err(NotGiven::Changed),
        };
        self.revise_kept(place(serial), by, || None, forget).await
    }

    /// Without the quorum the clock of a token cannot change, so its code is used up as a value that outlives it.
    async fn use_token_step(
        &self,
        serial: &str,
        (step, step_seconds): (u64, u32),
        ahead: i64,
        attempt: &str,
        deciders: &Deciders,
    ) -> Shown {
        let shown_at = step.saturating_add_signed(-ahead) * u64::from(step_seconds) * 1000;
        let since = shown_at.saturating_sub(VALUE_LIFE_MAX_MS / 2);
        let (what, span) = (
            format!("token {serial} {step}"),
            (since, since + VALUE_LIFE_MAX_MS),
        );
        match self
            .tickets
            .use_value_once(what.as_bytes(), span, attempt, deciders)
            .await
        {
            UsedOnce::Won => {
                self.without_quorum.record_token_step(serial, step);
                Shown::Right
            }
            UsedOnce::Lost => Shown::Wrong,
            UsedOnce::Undecided => Shown::NotNow,
        }
    }

    /// Judges the code of a token, which an app with the id `held_as` stands for, and uses it up.
    pub(super) async fn check_token(
        &self,
        (serial, held_as): (&str, &str),
        typed: &str,
        attempt: &str,
        deciders: &Deciders,
    ) -> Shown {
        let date = self.tickets.date_now();
        let now = clock::timestamp(date);
        let kept = match self.read::<StoredToken>(&place(serial)) {
            Ok((Some(kept), _)) if kept.held_as == held_as => kept,
            Ok(_) => return Shown::Wrong,
            Err(_) => return Shown::NotNow,
        };
        let last_here = self.without_quorum.last_token_step(serial);
        let check = |kept: &StoredToken| {
            let (token, mut clock) = (kept.token.as_ref(), kept.clock);
            clock.last = clock.last.max(last_here);
            token.map_or(Checked::Wrong, |token| token.check(&clock, typed, now))
        };
        // Nearly all codes that are wrong end here, without a change.
        if check(&kept) == Checked::Wrong {
            return Shown::Wrong;
        }
        if let Some(token) = kept
            .token
            .as_ref()
            .filter(|_| *deciders != Deciders::Voters)
        {
            // The last step is claimed again, so that the same attempt wins twice.
            let Checked::Right(clock) = token.check(&kept.clock, typed, now) else {
                return Shown::Wrong;
            };
            let step = (clock.last.unwrap_or(0), token.shape().1);
            let used = self.use_token_step(serial, step, kept.clock.ahead, attempt, deciders);
            return used.await;
        }
        let attempt = digest(attempt);
        let judge = |kept: &mut Option<StoredToken>| {
            let kept = kept.as_mut().filter(|kept| kept.held_as == held_as);
            let kept = kept.ok_or(Shown::Wrong)?;
            match check(kept) {
                Checked::Right(clock) => {
                    kept.clock = clock;
                    kept.used_by.clone_from(&attempt);
                    kept.used_at = date;
                    Ok(Shown::Right)
                }
                Checked::Last if kept.used_by == attempt && date < kept.used_at + SAME_MS => {
                    Ok(Shown::Right)
                }
                Checked::Far(clock) => {
                    kept.clock = clock;
                    Ok(Shown::Wrong)
                }
                Checked::Last | Checked::Wrong => Err(Shown::Wrong),
            }
        };
        match self
            .revise_kept(place(serial), CASTOR, || None, judge)
            .await
        {
            Ok(Ok(shown) | Err(shown)) => shown,
            Err(error) => {
                tracing::warn!(%error, "the code of a token could not be used up");
                Shown::NotNow
            }
        }
    }
}
