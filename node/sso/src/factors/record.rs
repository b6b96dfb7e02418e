//! The second factors of one person, as a document of the cluster keeps them.
//!
//! The names of the fields are for ever: every later release reads what this one stored.

use castor_factors::recovery::CodeHash;
use castor_proto::ticket::TicketKey;
use serde::{Deserialize, Serialize};

use super::kinds::{self, code::TotpAuthenticator, key::SecurityKey};
use castor_services::factors::Factor;
use castor_user::UserName;

/// Most letters in the name of an app or key.
const MAX_NAME_CHARS: usize = 60;
/// Most browsers that are remembered for one person; the oldest goes first.
pub const MAX_TRUSTED_BROWSERS: usize = 10;
/// With this value of [`MfaRecord::lockout`] codes are off.
pub const LOCKOUT_MARKER: u32 = 20;

/// Whoever changes their factors must have signed in within this time, in milliseconds.
pub const MAX_LOGIN_AGE_MS: u64 = 5 * 60_000;
/// How long a pass of the help desk is good, in milliseconds.
pub const ENROLLMENT_CODE_LIFETIME_MS: u64 = 15 * 60_000;
/// How long a reset waits for a second operator, in milliseconds.
pub const APPROVAL_TIMEOUT_MS: u64 = 24 * 3_600_000;

/// What one person has registered.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct MfaRecord {
    /// The person, as sessions name them.
    #[serde(rename = "person")]
    pub user: UserName,
    /// The id that the source of the account has for the person, as [`AccountId`](castor_user::AccountId) writes it. It tells
    /// them from the next owner of the name. Empty if it is not known, also after an older release has written the record.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub owner: String,
    /// Whether the user enrolled or used a factor under exactly this name. Otherwise an operator may have typed it. Release 0.2 drops it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_self_enrolled: bool,
    /// The name that the person had when the recovery codes or the pass were made; `None` for the present one.
    #[serde(rename = "codes_for", default, skip_serializing_if = "Option::is_none")]
    pub codes_hashed_for: Option<UserName>,
    /// Apps that show codes.
    #[serde(rename = "apps", default)]
    pub totp: Vec<TotpAuthenticator>,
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
    pub browsers: Vec<TrustedBrowser>,
    /// [`LOCKOUT_MARKER`] if codes are off. Its first release counts here how often somebody has typed five wrong codes.
    #[serde(rename = "wrong_runs", default)]
    pub lockout: u32,
    /// The help desk has removed the factors. Until the next one is registered, it needs this pass.
    #[serde(rename = "pass", default)]
    pub enrollment_code: Option<EnrollmentCode>,
    /// The session that registered the first factor at the person's own page. It has proved that the factor is theirs.
    #[serde(rename = "begun_in", default)]
    pub enrollment_session: String,
    /// The help desk wants to remove the factors, and a second operator has to confirm it.
    #[serde(rename = "wish", default)]
    pub pending_reset: Option<PendingMfaApproval>,
}

/// Without secrets.
impl std::fmt::Debug for MfaRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "MfaRecord({} apps, {} keys)",
            self.totp.len(),
            self.keys.len()
        )
    }
}

/// A name that fits into a line; `otherwise` if there is no letter in it.
pub fn sanitize_name(name: &str, fallback: &str) -> String {
    let chars = name.chars().filter(|c| !c.is_control());
    let name: String = chars.take(MAX_NAME_CHARS).collect();
    match name.trim() {
        "" => fallback.to_owned(),
        name => name.to_owned(),
    }
}

/// Why an app or key was not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddAuthenticatorError {
    /// The person has as many as possible.
    #[error("a user cannot have more than {0}")]
    Full(usize),
    /// The key calls the person by another name than the keys that were added in the meantime.
    #[error("another security key was added first")]
    UserHandleMismatch,
    /// A passkey needs to know whose it is.
    #[error("the source of the account returns no id, or a different one")]
    OwnerMismatch,
}

/// A pass of the help desk, with which somebody without factors can set one up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnrollmentCode {
    /// Its keyed hash.
    pub hash: CodeHash,
    /// In milliseconds since 1970. Afterwards the help desk has to give another one.
    pub until: u64,
}

/// A reset that waits for a second operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PendingMfaApproval {
    /// The first operator.
    #[serde(rename = "by")]
    pub requested_by: String,
    /// In milliseconds since 1970.
    pub since: u64,
}

/// A browser that is remembered.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TrustedBrowser {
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

fn session_hex(session: &TicketKey) -> String {
    format!("{:032x}", u128::from_be_bytes(session.0))
}

impl MfaRecord {
    /// That of somebody who has registered nothing.
    pub fn new(user: &UserName) -> Self {
        Self {
            user: user.to_owned(),
            ..Self::default()
        }
    }

    /// The name that hashes of recovery codes and passes were made for.
    pub fn name_for_hashing(&self) -> &UserName {
        self.codes_hashed_for.as_ref().unwrap_or(&self.user)
    }

    /// The factors that the person can show.
    pub fn factors(&self) -> Vec<Factor> {
        let is_enrolled =
            |factor: &Factor| !kinds::for_factor(*factor).authenticators(self).is_empty();
        Factor::BUILT_IN.into_iter().filter(is_enrolled).collect()
    }

    /// Whether the person has one of these factors here, or a pass with which they can set one up.
    pub fn can_satisfy(&self, required: &[Factor]) -> bool {
        let available = match self.enrollment_code {
            Some(_) => Factor::BUILT_IN.to_vec(),
            None => self.factors(),
        };
        available.iter().any(|factor| required.contains(factor))
    }

    /// Whether the person can have no more things of this kind.
    pub fn is_full(&self, factor: Factor) -> bool {
        let kind = kinds::for_factor(factor);
        kind.authenticators(self).len() >= kind.max_per_user()
    }

    /// Gives the thing with this id another name. Returns the name that it has.
    pub fn rename(&mut self, id: &str, new_name: &str) -> Option<String> {
        Factor::BUILT_IN.into_iter().find_map(|factor| {
            let kind = kinds::for_factor(factor);
            let name = kind.name_mut(self, id)?;
            let new_name = sanitize_name(new_name, name);
            // Its own name does not stand in the way.
            name.clear();
            let unique = kinds::unique_name(kind, self, &new_name);
            kind.name_mut(self, id)?.clone_from(&unique);
            Some(unique)
        })
    }

    /// Removes the thing with this id. Returns its kind and name.
    pub fn remove(&mut self, id: &str) -> Option<(Factor, String)> {
        let mut factors = Factor::BUILT_IN.into_iter();
        factors.find_map(|factor| Some((factor, kinds::for_factor(factor).remove(self, id)?)))
    }

    /// Whether a password alone changes nothing here: there is a factor, or a pass for the next one.
    pub fn is_protected(&self) -> bool {
        !self.factors().is_empty() || self.enrollment_code.is_some()
    }

    /// Whether only a pass leads to the next factor, and the person has none that is good.
    pub fn is_enrollment_code_expired(&self, now_ms: u64) -> bool {
        self.enrollment_code
            .as_ref()
            .is_some_and(|code| code.until <= now_ms)
    }

    /// Notes the session that is about to register a factor, if it is the first one.
    pub fn set_enrollment_session(&mut self, session: &TicketKey) {
        if !self.is_protected() {
            self.enrollment_session = session_hex(session);
        }
    }

    /// Whether a session can change this with a password alone: there is no factor, or this very session registered the first.
    pub fn is_editable_without_mfa(&self, session: &TicketKey) -> bool {
        !self.is_protected()
            || (self.enrollment_code.is_none() && self.enrollment_session == session_hex(session))
    }

    /// Tells whether something has happened since a page was made: to apps, keys, recovery codes, the pass or a reset that
    /// waits. So a page that is sent again does nothing again.
    pub fn fingerprint(&self) -> String {
        let mut hasher = blake3::Hasher::new();
        let authenticators = Factor::BUILT_IN
            .into_iter()
            .flat_map(|factor| kinds::for_factor(factor).authenticators(self));
        for authenticator in authenticators {
            hasher.update(authenticator.id.as_bytes()).update(b"/");
        }
        let rest = (&self.recovery, &self.enrollment_code, &self.pending_reset);
        hasher.update(&serde_json::to_vec(&rest).unwrap_or_default());
        hasher.finalize().to_hex().chars().take(32).collect()
    }

    /// The reset that waits for a second operator.
    pub fn active_reset_request(&self, now_ms: u64) -> Option<&PendingMfaApproval> {
        let request = self.pending_reset.as_ref();
        request.filter(|request| now_ms < request.since + APPROVAL_TIMEOUT_MS)
    }

    /// Removes everything. Only this pass leads to the next factor.
    pub fn reset(&mut self, code: EnrollmentCode) {
        *self = Self {
            user: std::mem::take(&mut self.user),
            is_self_enrolled: self.is_self_enrolled,
            enrollment_code: Some(code),
            ..Self::default()
        };
    }

    /// Whether codes are not looked at any more.
    pub fn is_locked_out(&self) -> bool {
        self.lockout >= LOCKOUT_MARKER
    }

    /// Remembers a browser, and forgets those whose time is over.
    pub fn trust_browser(&mut self, browser: TrustedBrowser, now_ms: u64) {
        self.browsers.retain(|trusted| now_ms < trusted.until);
        if self.browsers.len() >= MAX_TRUSTED_BROWSERS {
            self.browsers.remove(0);
        }
        self.browsers.push(browser);
    }

    /// A browser that is remembered for another while.
    pub fn find_trusted_browser(&self, digest: &str, now_ms: u64) -> Option<&TrustedBrowser> {
        let mut browsers = self.browsers.iter();
        browsers.find(|browser| browser.digest == digest && now_ms < browser.until)
    }
}
