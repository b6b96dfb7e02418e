//! The stored record of a user's second factors.
//!
//! The serialized field names must never change, because all later releases read these records.

use castor_factors::recovery::CodeHash;
use castor_proto::ticket::TicketKey;
use castor_proto::time::WallMs;
use serde::{Deserialize, Serialize};

use super::kinds::{self, code::TotpAuthenticator, key::SecurityKey};
use castor_services::factors::Factor;
use castor_user::UserName;

/// The maximum length of an authenticator's name.
const MAX_NAME_CHARS: usize = 60;
/// The number of trusted browsers kept per user. The oldest is dropped first.
pub const MAX_TRUSTED_BROWSERS: usize = 10;
/// The value of [`MfaRecord::lockout`] at which codes are disabled.
pub const LOCKOUT_MARKER: u32 = 20;

/// Users must have logged in this recently to change their factors.
pub const MAX_LOGIN_AGE_MS: u64 = 5 * 60_000;
/// How long an enrollment code is valid.
pub const ENROLLMENT_CODE_LIFETIME_MS: u64 = 15 * 60_000;
/// How long a request waits for the approval of a second operator.
pub const APPROVAL_TIMEOUT_MS: u64 = 24 * 3_600_000;

/// The second factors and trusted browsers of one user.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct MfaRecord {
    /// The user name as it appears in sessions.
    #[serde(rename = "person")]
    pub user: UserName,
    /// The owner's [`AccountId`](castor_user::AccountId), which distinguishes them from a later
    /// user of the name. Empty if unknown, or if an older release wrote the record last.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub owner: String,
    /// Whether the user enrolled or used a factor under exactly this name. Otherwise an operator
    /// may have typed the name. Release 0.2 drops this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_self_enrolled: bool,
    /// The user name for which the recovery and enrollment codes were hashed. `None` means the
    /// current name.
    #[serde(rename = "codes_for", default, skip_serializing_if = "Option::is_none")]
    pub codes_hashed_for: Option<UserName>,
    /// Authenticator apps and hardware tokens.
    #[serde(rename = "apps", default)]
    pub totp: Vec<TotpAuthenticator>,
    /// Security keys and passkeys.
    #[serde(default)]
    pub keys: Vec<SecurityKey>,
    /// The WebAuthn user handle: random bytes in hexadecimal. Empty until the first key is
    /// enrolled.
    #[serde(default)]
    pub handle: String,
    /// The unused recovery codes.
    #[serde(default)]
    pub recovery: Vec<CodeHash>,
    /// Trusted browsers, which skip MFA until they expire.
    #[serde(default)]
    pub browsers: Vec<TrustedBrowser>,
    /// [`LOCKOUT_MARKER`] if codes are disabled. The first release with MFA increments this field
    /// after every five invalid codes.
    #[serde(rename = "wrong_runs", default)]
    pub lockout: u32,
    /// Set by a reset. The user needs this code to enroll the next factor.
    #[serde(rename = "pass", default)]
    pub enrollment_code: Option<EnrollmentCode>,
    /// The session that enrolled the first factor on the account page, and so has proved possession
    /// of it.
    #[serde(rename = "begun_in", default)]
    pub enrollment_session: String,
    /// A reset that a second operator has to approve.
    #[serde(rename = "wish", default)]
    pub pending_reset: Option<PendingMfaApproval>,
}

/// Omits the secrets.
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

/// Removes control characters and truncates the name. Returns `fallback` if the result is blank.
pub fn sanitize_name(name: &str, fallback: &str) -> String {
    let chars = name.chars().filter(|c| !c.is_control());
    let name: String = chars.take(MAX_NAME_CHARS).collect();
    match name.trim() {
        "" => fallback.to_owned(),
        name => name.to_owned(),
    }
}

/// An error from adding an authenticator to a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddAuthenticatorError {
    /// The user already has the maximum number.
    #[error("a user cannot have more than {0}")]
    Full(usize),
    /// Another key with a different user handle was added in the meantime.
    #[error("another security key was added first")]
    UserHandleMismatch,
    /// A passkey requires a matching account id.
    #[error("the source of the account returns no id, or a different one")]
    OwnerMismatch,
}

/// A code from the help desk that lets a user without factors enroll one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnrollmentCode {
    /// The keyed hash of the code.
    pub hash: CodeHash,
    /// The expiry, in milliseconds since the Unix epoch. After it, the help desk has to issue a new
    /// code.
    pub until: WallMs,
}

/// A request for a reset or a bypass code that a second operator has to approve.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PendingMfaApproval {
    /// The first operator.
    #[serde(rename = "by")]
    pub requested_by: String,
    /// The time of the request.
    pub since: WallMs,
}

/// A browser that may skip MFA.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TrustedBrowser {
    /// Hash of the value in its cookie.
    pub digest: String,
    /// A description based on its user agent.
    pub name: String,
    /// When it became trusted.
    pub since: WallMs,
    /// The expiry.
    pub until: WallMs,
    /// The factor that the user verified in this browser.
    pub factor: String,
}

fn session_hex(session: &TicketKey) -> String {
    format!("{:032x}", u128::from_be_bytes(session.0))
}

impl MfaRecord {
    /// Creates a record without factors.
    pub fn new(user: &UserName) -> Self {
        Self {
            user: user.to_owned(),
            ..Self::default()
        }
    }

    /// Returns the user name for which the recovery and enrollment codes were hashed.
    pub fn name_for_hashing(&self) -> &UserName {
        self.codes_hashed_for.as_ref().unwrap_or(&self.user)
    }

    /// Returns the kinds of factors that the user has enrolled.
    pub fn factors(&self) -> Vec<Factor> {
        let is_enrolled =
            |factor: &Factor| !kinds::for_factor(*factor).authenticators(self).is_empty();
        Factor::BUILT_IN.into_iter().filter(is_enrolled).collect()
    }

    /// Returns whether the user has one of the `required` factors, or an enrollment code with which
    /// to enroll one.
    pub fn can_satisfy(&self, required: &[Factor]) -> bool {
        let available = match self.enrollment_code {
            Some(_) => Factor::BUILT_IN.to_vec(),
            None => self.factors(),
        };
        available.iter().any(|factor| required.contains(factor))
    }

    /// Returns whether the user has the maximum number of authenticators of this kind.
    pub fn is_full(&self, factor: Factor) -> bool {
        let kind = kinds::for_factor(factor);
        kind.authenticators(self).len() >= kind.max_per_user()
    }

    /// Renames an authenticator and returns the resulting name.
    pub fn rename(&mut self, id: &str, new_name: &str) -> Option<String> {
        Factor::BUILT_IN.into_iter().find_map(|factor| {
            let kind = kinds::for_factor(factor);
            let name = kind.name_mut(self, id)?;
            let new_name = sanitize_name(new_name, name);
            // Keep the current name from being treated as a duplicate.
            name.clear();
            let unique = kinds::unique_name(kind, self, &new_name);
            kind.name_mut(self, id)?.clone_from(&unique);
            Some(unique)
        })
    }

    /// Removes an authenticator and returns its kind and name.
    pub fn remove(&mut self, id: &str) -> Option<(Factor, String)> {
        let mut factors = Factor::BUILT_IN.into_iter();
        factors.find_map(|factor| Some((factor, kinds::for_factor(factor).remove(self, id)?)))
    }

    /// Returns whether the record has a factor or an enrollment code, so that a password alone
    /// cannot change it.
    pub fn is_protected(&self) -> bool {
        !self.factors().is_empty() || self.enrollment_code.is_some()
    }

    /// Returns whether the user needs an enrollment code, but theirs has expired.
    pub fn is_enrollment_code_expired(&self, now_ms: WallMs) -> bool {
        self.enrollment_code
            .as_ref()
            .is_some_and(|code| code.until <= now_ms)
    }

    /// Remembers the session if it is about to enroll the first factor.
    pub fn set_enrollment_session(&mut self, session: &TicketKey) {
        if !self.is_protected() {
            self.enrollment_session = session_hex(session);
        }
    }

    /// Returns whether the session may change the record without MFA, either because there is no
    /// factor or because this session enrolled the first one.
    pub fn is_editable_without_mfa(&self, session: &TicketKey) -> bool {
        !self.is_protected()
            || (self.enrollment_code.is_none() && self.enrollment_session == session_hex(session))
    }

    /// Hashes the authenticators, recovery codes, enrollment code and pending reset. Forms carry
    /// the hash, so that submitting one twice has no further effect.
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

    /// Returns the pending reset, unless it has timed out.
    pub fn active_reset_request(&self, now_ms: WallMs) -> Option<&PendingMfaApproval> {
        let request = self.pending_reset.as_ref();
        request.filter(|request| now_ms < request.since + APPROVAL_TIMEOUT_MS)
    }

    /// Removes all factors. The next enrollment requires the given code.
    pub fn reset(&mut self, code: EnrollmentCode) {
        *self = Self {
            user: std::mem::take(&mut self.user),
            is_self_enrolled: self.is_self_enrolled,
            enrollment_code: Some(code),
            ..Self::default()
        };
    }

    /// Returns whether codes are disabled after too many failures.
    pub fn is_locked_out(&self) -> bool {
        self.lockout >= LOCKOUT_MARKER
    }

    /// Adds a trusted browser and drops expired ones.
    pub fn trust_browser(&mut self, browser: TrustedBrowser, now_ms: WallMs) {
        self.browsers.retain(|trusted| now_ms < trusted.until);
        if self.browsers.len() >= MAX_TRUSTED_BROWSERS {
            self.browsers.remove(0);
        }
        self.browsers.push(browser);
    }

    /// Returns the trusted browser with this cookie digest, unless it has expired.
    pub fn find_trusted_browser(&self, digest: &str, now_ms: WallMs) -> Option<&TrustedBrowser> {
        let mut browsers = self.browsers.iter();
        browsers.find(|browser| browser.digest == digest && now_ms < browser.until)
    }
}
