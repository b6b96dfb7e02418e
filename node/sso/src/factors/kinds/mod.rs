//! The kinds of second factors. Each has a folder here that says what it needs of the store, of pages and of the audit log.
//!
//! | another kind needs | in |
//! |---|---|
//! | its names | [`Factor`], where the compiler asks for the rest |
//! | a [`Kind`], with its page for `/account` | a folder here |
//! | its texts for `/account` | `node/web/templates/account.*.toml` |
//! | a field in [`Record`], where nodes keep it | `record.rs` |
//! | its part of the page that asks for a factor, and texts for mails | `node/web/templates/factor.html`, `messages.*.toml` |
//! | names in the console | `node/operators/templates/console/*.toml`: `demand_`, `factor_`, `factors_` |
//!
//! Tests name the texts that are missing. If an answer has to fit other random values than a [`Seed`] has, they go there. A kind
//! that people bring along from another server also has a part in `operators.rs`.
//!
//! Recovery codes and the pass of the help desk are typed in place of a code, and no application can demand them:
//! [`recovery`](super::recovery).

pub mod code;
pub mod duo;
pub mod key;

use std::fmt::Debug;
use std::future::Future;
use std::pin::Pin;

use castor_factors::totp::Secret;
use castor_factors::webauthn::WebauthnError;
use minijinja::Value;
use zeroize::Zeroizing;

use super::record::{NotAdded, Record};
use super::{Factors, Shown};
use castor_config::Config;
use castor_ops::audit::Action;
use castor_services::factors::Factor;
use castor_user::UserName;
use castor_util::clock::Rng;
use castor_util::words::hexadecimal;

/// What is ready later.
pub type Later<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Registers a thing that somebody has proved to have, and returns its name. It can run several times.
pub type Add = Box<dyn Fn(&mut Record) -> Result<String, NotAdded> + Send + Sync>;

/// Why the answer to [`Kind::offer`] registers nothing.
#[derive(Debug)]
pub enum NotProved {
    /// The code is not right, or the key is taken.
    Answer(Shown),
    /// The answer of a key does not verify.
    Key(WebauthnError),
}

impl From<Shown> for NotProved {
    fn from(shown: Shown) -> Self {
        Self::Answer(shown)
    }
}

/// A template for `/account` with its name.
pub type AccountPage = &'static [(&'static str, &'static str)];

/// What a kind of second factor needs. People register *things*, such as an app or a security key.
pub trait Kind: Debug + Sync {
    /// Whether people can use it with this configuration.
    fn is_possible(&self, config: &Config) -> bool;

    /// Whether the browser needs JavaScript for it.
    fn needs_script(&self) -> bool;

    /// Whether the cluster accepts the same answer only once, whatever page it is for.
    fn counts_once(&self) -> bool;

    /// Most things of one person.
    fn most(&self) -> usize;

    /// The things of a person.
    fn things<'r>(&self, record: &'r Record) -> Vec<Thing<'r>>;

    /// The name of the thing with this id.
    fn name_of<'r>(&self, record: &'r mut Record, id: &str) -> Option<&'r mut String>;

    /// Removes the thing with this id. Returns its name.
    fn remove(&self, record: &mut Record, id: &str) -> Option<String>;

    /// The page of `/account` that adds a thing.
    fn account_page(&self) -> AccountPage;

    /// The part of `seed` that it needs, for the hidden field of that page.
    fn pack(&self, seed: &Seed) -> Vec<u8>;

    /// The reverse of [`Kind::pack`]; `None` if it is damaged.
    fn unpack(&self, packed: &[u8]) -> Option<Seed>;

    /// What a page needs to ask for it. `None` if the person has no thing of this kind.
    fn question(&self, page: &Asking<'_>) -> Option<Value>;

    /// What a page needs to add a thing.
    fn offer(&self, page: &Asking<'_>) -> Option<Value>;

    /// Judges the answer to [`Kind::question`].
    fn judge<'a>(
        &'a self,
        factors: &'a Factors,
        page: &Asking<'a>,
        answer: Answer<'a>,
    ) -> Later<'a, Judged>;

    /// Judges the answer to [`Kind::offer`].
    fn prove<'a>(
        &'a self,
        factors: &'a Factors,
        page: &Asking<'a>,
        answer: Answer<'a>,
    ) -> Later<'a, Result<Add, NotProved>>;
}

/// An app or key of somebody.
#[derive(Clone, Copy, Debug)]
pub struct Thing<'r> {
    /// Tells it from all others; for ever the same.
    pub id: &'r str,
    /// What the person calls it.
    pub name: &'r str,
    /// When it was registered, in milliseconds since 1970.
    pub since: u64,
}

/// For whom a page is.
#[derive(Clone, Copy, Debug)]
pub struct Asking<'a> {
    /// The configuration.
    pub config: &'a Config,
    /// The host that the browser has asked.
    pub host: Option<&'a str>,
    /// The person, as the session names them.
    pub person: &'a UserName,
    /// What the person has registered.
    pub record: &'a Record,
    /// What the answer has to fit.
    pub seed: &'a Seed,
}

/// Random values of one page, which the answer has to fit.
#[derive(Default)]
pub struct Seed {
    /// What a new app shares with the cluster, in Base32.
    pub secret: Zeroizing<String>,
    /// What a key has to sign, in hexadecimal.
    pub challenge: String,
    /// What new keys call the person, in hexadecimal.
    pub handle: String,
    /// Whether a new key is to work without a password.
    pub is_passkey: bool,
}

/// What somebody has typed, or got from a device.
#[derive(Clone, Copy)]
pub struct Answer<'a> {
    /// The text.
    pub text: &'a str,
    /// What the person calls a new thing.
    pub name: &'a str,
    /// The same when the answer is sent again.
    pub event: &'a str,
}

/// What became of an answer.
#[derive(Debug)]
pub struct Judged {
    /// Whether it is right.
    pub shown: Shown,
    /// What the audit log has to say about it.
    pub noted: Option<(Action, &'static str)>,
}

/// Without secrets.
impl Debug for Seed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Seed")
    }
}

/// Without secrets.
impl Debug for Answer<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Answer")
    }
}

impl Seed {
    /// Values for somebody who adds a thing. All keys of a person have to call them the same.
    pub fn new(rng: &Rng, record: &Record) -> Self {
        let handle = match record.handle.as_str() {
            "" => hexadecimal(&rng.bytes::<32>()),
            known => known.to_owned(),
        };
        Self {
            secret: Secret::new(&rng.bytes()).base32().to_string().into(),
            challenge: hexadecimal(&rng.bytes::<32>()),
            handle,
            is_passkey: false,
        }
    }
}

/// What a kind needs.
pub fn of(factor: Factor) -> &'static dyn Kind {
    match factor {
        Factor::Key => &key::Keys,
        Factor::Code => &code::Apps,
        Factor::Duo => &duo::Duo,
    }
}

/// `name`, or with a number if another thing of the person is called so.
pub(super) fn unused(kind: &dyn Kind, record: &Record, name: &str) -> String {
    let things = kind.things(record);
    let is_unused = |name: &String| things.iter().all(|thing| thing.name != name);
    let numbered = (2..).map(|number: usize| format!("{name} {number}"));
    let mut names = std::iter::once(name.to_owned()).chain(numbered);
    names.find(is_unused).unwrap_or_default()
}
