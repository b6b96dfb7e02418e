//! The second factors of one person, as a document of the cluster keeps them.
//!
//! The names of the fields are for ever: every later release reads what this one stored.

use castor_factors::recovery::CodeHash;
use castor_proto::ticket::TicketKey;
use serde::{Deserialize, Serialize};

use super::kinds::{self, code::App, key::SecurityKey};
use castor_services::factors::Factor;
use castor_user::UserName;

/// Most letters in the name of an app or key.
const NAME_MAX: usize = 60;
/// Most browsers that are remembered for one person; the oldest goes first.
pub const BROWSERS_MAX: usize = 10;
/// With this value of [`Record::wrong_runs`] codes are off.
pub const RUNS_MAX: u32 = 20;

/// Whoever changes their factors must have signed in within this time, in milliseconds.
pub const FRESH_MS: u64 = 5 * 60_000;
/// How long a pass of the help desk is good, in milliseconds.
pub const PASS_MS: u64 = 15 * 60_000;
/// How long a reset waits for a second operator, in milliseconds.
pub const WISH_MS: u64 = 24 * 3_600_000;

/// What one person has registered.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Record {
    /// The person, as sessions name them.
    pub person: UserName,
    /// The id that the source of the account has for the person, as [`AccountId`](castor_user::AccountId) writes it. It tells
    /// them from the next owner of the name. Empty if it is not known, also after an older release has written the record.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub owner: String,
    /// Whether the user enrolled or used a factor under exactly this name. Otherwise an operator may have typed it. Release 0.2 drops it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_self_enrolled: bool,
    /// The name that the person had when the recovery codes or the pass were made; `None` for the present one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub codes_for: Option<UserName>,
    /// Apps that show codes.
    #[serde(default)]
    pub apps: Vec<App>,
    /// Security keys and passkeys.
    #[serde(default)]
    pub keys: Vec<SecurityKey>,
    /// What keys call the person: random bytes in hexadecimal. Empty before the first key.
    #[serde(default)]
    pub handle: String,
    /// What is left of the recovery codes.
    #[serde(default)]
    pub recovery: Vec<CodeHash>,
    /// Browsers that need no second factor for a while.
    #[serde(default)]
    pub browsers: Vec<Browser>,
    /// [`RUNS_MAX`] if codes are off. Its first release counts here how often somebody has typed five wrong codes.
    #[serde(default)]
    pub wrong_runs: u32,
    /// The help desk has removed the factors. Until the next one is registered, it needs this pass.
    #[serde(default)]
    pub pass: Option<Pass>,
    /// The session that registered the first factor at the person's own page. It has proved that the factor is theirs.
    #[serde(default)]
    pub begun_in: String,
    /// The help desk wants to remove the factors, and a second operator has to confirm it.
    #[serde(default)]
    pub wish: Option<Wish>,
}

/// Without secrets.
impl std::fmt::Debug for Record {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Record({} apps, {} keys)",
            self.apps.len(),
            self.keys.len()
        )
    }
}

/// A name that fits into a line; `otherwise` if there is no letter in it.
pub fn tidy(name: &str, otherwise: &str) -> String {
    let letters = name.chars().filter(|letter| !letter.is_control());
    let name: String = letters.take(NAME_MAX).collect();
    match name.trim() {
        "" => otherwise.to_owned(),
        name => name.to_owned(),
    }
}

/// Why an app or key was not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAdded {
    /// The person has as many as possible.
    #[error("a user cannot have more than {0}")]
    Full(usize),
    /// The key calls the person by another name than the keys that were added in the meantime.
    #[error("another security key was added first")]
    Late,
    /// A passkey needs to know whose it is.
    #[error("the source of the account returns no id, or a different one")]
    Owner,
}

/// A pass of the help desk, with which somebody without factors can set one up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pass {
    /// Its keyed hash.
    pub hash: CodeHash,
    /// In milliseconds since 1970. Afterwards the help desk has to give another one.
    pub until: u64,
}

/// A reset that waits for a second operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Wish {
    /// The first operator.
    pub by: String,
    /// In milliseconds since 1970.
    pub since: u64,
}

/// A browser that is remembered.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Browser {
    /// Hash of the value in its cookie.
    pub digest: String,
    /// What it called itself.
    pub name: String,
    /// In milliseconds since 1970.
    pub since: u64,
    /// In milliseconds since 1970.
    pub until: u64,
    /// The factor that was shown in it.
    pub factor: String,
}

fn digits(session: &TicketKey) -> String {
    format!("{:032x}", u128::from_be_bytes(session.0))
}

impl Record {
    /// That of somebody who has registered nothing.
    pub fn of(person: &UserName) -> Self {
        Self {
            person: person.to_owned(),
            ..Self::default()
        }
    }

    /// The name that hashes of recovery codes and passes were made for.
    pub fn hashed_for(&self) -> &UserName {
        self.codes_for.as_ref().unwrap_or(&self.person)
    }

    /// The factors that the person can show.
    pub fn factors(&self) -> Vec<Factor> {
        let has = |factor: &Factor| !kinds::of(*factor).things(self).is_empty();
        Factor::OWN.into_iter().filter(has).collect()
    }

    /// Whether the person has one of these factors here, or a pass with which they can set one up.
    pub fn can_meet(&self, wanted: &[Factor]) -> bool {
        let own = match self.pass {
            Some(_) => Factor::OWN.to_vec(),
            None => self.factors(),
        };
        own.iter().any(|factor| wanted.contains(factor))
    }

    /// Whether the person can have no more things of this kind.
    pub fn is_full(&self, factor: Factor) -> bool {
        let kind = kinds::of(factor);
        kind.things(self).len() >= kind.most()
    }

    /// Gives the thing with this id another name. Returns the name that it has.
    pub fn rename(&mut self, id: &str, wish: &str) -> Option<String> {
        Factor::OWN.into_iter().find_map(|factor| {
            let kind = kinds::of(factor);
            let name = kind.name_of(self, id)?;
            let wish = tidy(wish, name);
            // Its own name does not stand in the way.
            name.clear();
            let unused = kinds::unused(kind, self, &wish);
            kind.name_of(self, id)?.clone_from(&unused);
            Some(unused)
        })
    }

    /// Removes the thing with this id. Returns its kind and name.
    pub fn remove(&mut self, id: &str) -> Option<(Factor, String)> {
        let mut factors = Factor::OWN.into_iter();
        factors.find_map(|factor| Some((factor, kinds::of(factor).remove(self, id)?)))
    }

    /// Whether a password alone changes nothing here: there is a factor, or a pass for the next one.
    pub fn is_guarded(&self) -> bool {
        !self.factors().is_empty() || self.pass.is_some()
    }

    /// Whether only a pass leads to the next factor, and the person has none that is good.
    pub fn lacks_pass(&self, now_ms: u64) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.until <= now_ms)
    }

    /// Notes the session that is about to register a factor, if it is the first one.
    pub fn begin_in(&mut self, session: &TicketKey) {
        if !self.is_guarded() {
            self.begun_in = digits(session);
        }
    }

    /// Whether a session can change this with a password alone: there is no factor, or this very session registered the first.
    pub fn is_open_to(&self, session: &TicketKey) -> bool {
        !self.is_guarded() || (self.pass.is_none() && self.begun_in == digits(session))
    }

    /// Tells whether something has happened since a page was made: to apps, keys, recovery codes, the pass or a reset that
    /// waits. So a page that is sent again does nothing again.
    pub fn mark(&self) -> String {
        let mut hasher = blake3::Hasher::new();
        let things = Factor::OWN
            .into_iter()
            .flat_map(|one| kinds::of(one).things(self));
        for thing in things {
            hasher.update(thing.id.as_bytes()).update(b"/");
        }
        let rest = (&self.recovery, &self.pass, &self.wish);
        hasher.update(&serde_json::to_vec(&rest).unwrap_or_default());
        hasher.finalize().to_hex().chars().take(32).collect()
    }

    /// The reset that waits for a second operator.
    pub fn open_wish(&self, now_ms: u64) -> Option<&Wish> {
        let wish = self.wish.as_ref();
        wish.filter(|wish| now_ms < wish.since + WISH_MS)
    }

    /// Removes everything. Only this pass leads to the next factor.
    pub fn reset(&mut self, pass: Pass) {
        *self = Self {
            person: std::mem::take(&mut self.person),
            is_self_enrolled: self.is_self_enrolled,
            pass: Some(pass),
            ..Self::default()
        };
    }

    /// Whether codes are not looked at any more.
    pub fn is_off(&self) -> bool {
        self.wrong_runs >= RUNS_MAX
    }

    /// Remembers a browser, and forgets those whose time is over.
    pub fn remember(&mut self, browser: Browser, now_ms: u64) {
        self.browsers.retain(|one| now_ms < one.until);
        if self.browsers.len() >= BROWSERS_MAX {
            self.browsers.remove(0);
        }
        self.browsers.push(browser);
    }

    /// A browser that is remembered for another while.
    pub fn browser(&self, digest: &str, now_ms: u64) -> Option<&Browser> {
        let mut browsers = self.browsers.iter();
        browsers.find(|browser| browser.digest == digest && now_ms < browser.until)
    }
}
