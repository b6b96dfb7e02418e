//! The kinds of second factors. Each has a folder here that says what it needs of the store, of pages and of the audit log.
//!
//! | another kind needs | in |
//! |---|---|
//! | its names | [`Factor`], where the compiler asks for the rest |
//! | a [`FactorKind`], with its page for `/account` | a folder here |
//! | its texts for `/account` | `node/web/templates/account.*.toml` |
//! | a field in [`MfaRecord`], where nodes keep it | `record.rs` |
//! | its part of the page that asks for a factor, and texts for mails | `node/web/templates/factor.html`, `messages.*.toml` |
//! | names in the console | `node/operators/templates/console/*.toml`: `demand_`, `factor_`, `factors_` |
//!
//! Tests name the texts that are missing. If an answer has to fit other random values than a [`ChallengeSeed`] has, they go there. A kind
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

use castor_factors::totp::TotpSecret;
use castor_factors::webauthn::WebauthnError;
use minijinja::Value;
use zeroize::Zeroizing;

use super::record::{AddAuthenticatorError, MfaRecord};
use super::{CodeVerification, MfaManager};
use castor_config::Config;
use castor_ops::audit::AuditAction;
use castor_services::factors::Factor;
use castor_user::UserName;
use castor_util::clock::Rng;
use castor_util::formatting::to_hex;

/// What is ready later.
pub type FactorFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Registers a thing that somebody has proved to have, and returns its name. It can run several times.
pub type EnrollFn =
    Box<dyn Fn(&mut MfaRecord) -> Result<String, AddAuthenticatorError> + Send + Sync>;

/// Why the answer to [`FactorKind::enrollment_view`] registers nothing.
#[derive(Debug)]
pub enum EnrollmentError {
    /// The code is not right, or the key is taken.
    Rejected(CodeVerification),
    /// The answer of a key does not verify.
    Webauthn(WebauthnError),
}

impl From<CodeVerification> for EnrollmentError {
    fn from(verification: CodeVerification) -> Self {
        Self::Rejected(verification)
    }
}

/// A template for `/account` with its name.
pub type AccountTemplates = &'static [(&'static str, &'static str)];

/// What a kind of second factor needs. People register *things*, such as an app or a security key.
pub trait FactorKind: Debug + Sync {
    /// Whether people can use it with this configuration.
    fn is_available(&self, config: &Config) -> bool;

    /// Whether the browser needs JavaScript for it.
    fn needs_script(&self) -> bool;

    /// Whether the cluster accepts the same answer only once, whatever page it is for.
    fn is_single_use(&self) -> bool;

    /// Most things of one person.
    fn max_per_user(&self) -> usize;

    /// The things of a person.
    fn authenticators<'r>(&self, record: &'r MfaRecord) -> Vec<EnrolledAuthenticator<'r>>;

    /// The name of the thing with this id.
    fn name_mut<'r>(&self, record: &'r mut MfaRecord, id: &str) -> Option<&'r mut String>;

    /// Removes the thing with this id. Returns its name.
    fn remove(&self, record: &mut MfaRecord, id: &str) -> Option<String>;

    /// The page of `/account` that adds a thing.
    fn account_templates(&self) -> AccountTemplates;

    /// The part of `seed` that it needs, for the hidden field of that page.
    fn encode_seed(&self, seed: &ChallengeSeed) -> Vec<u8>;

    /// The reverse of [`FactorKind::encode_seed`]; `None` if it is damaged.
    fn decode_seed(&self, encoded: &[u8]) -> Option<ChallengeSeed>;

    /// What a page needs to ask for it. `None` if the person has no thing of this kind.
    fn challenge_view(&self, context: &FactorContext<'_>) -> Option<Value>;

    /// What a page needs to add a thing.
    fn enrollment_view(&self, context: &FactorContext<'_>) -> Option<Value>;

    /// Judges the answer to [`FactorKind::challenge_view`].
    fn verify<'a>(
        &'a self,
        factors: &'a MfaManager,
        context: &FactorContext<'a>,
        response: FactorResponse<'a>,
    ) -> FactorFuture<'a, FactorOutcome>;

    /// Judges the answer to [`FactorKind::enrollment_view`].
    fn verify_enrollment<'a>(
        &'a self,
        factors: &'a MfaManager,
        context: &FactorContext<'a>,
        response: FactorResponse<'a>,
    ) -> FactorFuture<'a, Result<EnrollFn, EnrollmentError>>;
}

/// An app or key of somebody.
#[derive(Clone, Copy, Debug)]
pub struct EnrolledAuthenticator<'r> {
    /// Tells it from all others; for ever the same.
    pub id: &'r str,
    /// What the person calls it.
    pub name: &'r str,
    /// When it was registered, in milliseconds since 1970.
    pub enrolled_at: u64,
}

/// For whom a page is.
#[derive(Clone, Copy, Debug)]
pub struct FactorContext<'a> {
    /// The configuration.
    pub config: &'a Config,
    /// The host that the browser has asked.
    pub host: Option<&'a str>,
    /// The person, as the session names them.
    pub user: &'a UserName,
    /// What the person has registered.
    pub record: &'a MfaRecord,
    /// What the answer has to fit.
    pub seed: &'a ChallengeSeed,
}

/// Random values of one page, which the answer has to fit.
#[derive(Default)]
pub struct ChallengeSeed {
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
pub struct FactorResponse<'a> {
    /// The text.
    pub text: &'a str,
    /// What the person calls a new thing.
    pub name: &'a str,
    /// The same when the answer is sent again.
    pub attempt_id: &'a str,
}

/// What became of an answer.
#[derive(Debug)]
pub struct FactorOutcome {
    /// Whether it is right.
    pub verification: CodeVerification,
    /// What the audit log has to say about it.
    pub audit_note: Option<(AuditAction, &'static str)>,
}

/// Without secrets.
impl Debug for ChallengeSeed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ChallengeSeed")
    }
}

/// Without secrets.
impl Debug for FactorResponse<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FactorResponse")
    }
}

impl ChallengeSeed {
    /// Values for somebody who adds a thing. All keys of a person have to call them the same.
    pub fn new(rng: &Rng, record: &MfaRecord) -> Self {
        let handle = match record.handle.as_str() {
            "" => to_hex(&rng.bytes::<32>()),
            existing => existing.to_owned(),
        };
        Self {
            secret: TotpSecret::new(&rng.bytes()).base32().to_string().into(),
            challenge: to_hex(&rng.bytes::<32>()),
            handle,
            is_passkey: false,
        }
    }
}

/// What a kind needs.
pub fn for_factor(factor: Factor) -> &'static dyn FactorKind {
    match factor {
        Factor::SecurityKey => &key::WebauthnFactor,
        Factor::Totp => &code::TotpFactor,
        Factor::Duo => &duo::DuoFactor,
    }
}

/// `name`, or with a number if another thing of the person is called so.
pub(super) fn unique_name(kind: &dyn FactorKind, record: &MfaRecord, name: &str) -> String {
    let authenticators = kind.authenticators(record);
    let is_unused = |name: &String| authenticators.iter().all(|other| other.name != name);
    let numbered = (2..).map(|number: usize| format!("{name} {number}"));
    let mut names = std::iter::once(name.to_owned()).chain(numbered);
    names.find(is_unused).unwrap_or_default()
}
