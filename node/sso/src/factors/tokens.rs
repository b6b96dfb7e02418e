//! The inventory of hardware TOTP tokens, which operators import from the vendor and assign to
//! users.
//!
//! Each token has its own sealed document. The holder's record has only a [`TotpAuthenticator`]
//! that refers to it. A node of an older release without token support therefore displays and
//! preserves the entry, accepts none of its codes, and still requires a second factor.
//!
//! A token has one holder at a time. Each code is accepted once, even across a restart of all
//! nodes, and the measured clock drift is persistent.

use std::convert::Infallible;

pub use castor_api::tokens::NewHardwareToken;
use castor_documents::DocumentId;
use castor_factors::recovery::RecoveryCode;
use castor_factors::token::{HardwareToken, TokenClock, TokenVerification, TotpAlgorithm};
use serde::{Deserialize, Serialize};

use super::kinds::code::TotpAuthenticator;
use super::record::AddAuthenticatorError;
use super::{CodeVerification, EnrollmentCode, MfaManager, MfaReadError, MfaRecord, SYSTEM_AUTHOR};
use castor_cluster::documents::{DocumentChange, DocumentChangeError, Precondition, SECOND_FACTOR};
use castor_cluster::tickets::{AcceptorSet, MAX_VALUE_LIFETIME_MS, SingleUseOutcome};
use castor_proto::time::WallMs;
use castor_services::factors::Factor;
use castor_user::{UserKey, UserName};
use castor_util::boxed;
use castor_util::clock;

/// The feature that a node advertises if it supports hardware tokens and bypass codes.
pub(crate) const HARDWARE_TOKENS_FEATURE: &str = "hardware-tokens";
/// The prefix of the keys of token documents.
const KEY_PREFIX: &str = "token-";
const MAX_SERIAL_CHARS: usize = 64;
/// How long the same login may reuse a code, because a reverse proxy may retry the request.
const RETRY_WINDOW_MS: u64 = 5_000;

/// The document of one token. Older releases read it as a record without factors.
#[derive(Clone, Serialize, Deserialize)]
struct StoredToken {
    /// The current or last holder.
    #[serde(rename = "person")]
    user: UserName,
    serial: String,
    /// `None` after the token was deleted from the inventory.
    token: Option<HardwareToken>,
    clock: TokenClock,
    /// The id of the token's entry in the holder's record.
    #[serde(rename = "held_as", default)]
    authenticator_id: String,
    /// The digest of the login attempt that used the last code.
    #[serde(default)]
    used_by: String,
    #[serde(default)]
    used_at: WallMs,
}

/// How tokens are imported.
#[derive(Clone, Copy, Debug)]
pub struct TokenImportOptions {
    /// Changes nothing.
    pub dry_run: bool,
    /// Also imports tokens that were removed from the inventory, which may be lost or stolen.
    pub restore_removed: bool,
}

/// The tokens that an import skipped.
#[derive(Debug, Default)]
pub struct SkippedTokens {
    /// The serial numbers that are already in the inventory.
    pub existing: Vec<String>,
    /// A message with the serial number and the reason for each invalid token.
    pub invalid: Vec<String>,
}

/// A token in the inventory, without its secret.
#[derive(Clone, Debug)]
pub struct TokenInventoryEntry {
    /// The serial number.
    pub serial: String,
    /// The current holder.
    pub user: Option<String>,
    /// The number of digits in a code, and the time step in seconds.
    pub digits_and_period: (u8, u32),
    /// The HMAC algorithm.
    pub algorithm: TotpAlgorithm,
    /// The measured clock drift. Positive means that the token is ahead.
    pub drift_seconds: i64,
    /// When a code was last accepted, or 0 if never.
    pub used_at: WallMs,
}

/// An error from assigning, unassigning or deleting a token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenAssignmentError {
    /// The token is not in the inventory.
    #[error("there is no token {0}; castor factors tokens list shows all")]
    Unknown(String),
    /// Another user holds the token.
    #[error("{0} has this token")]
    AlreadyAssigned(UserName),
    /// The token cannot be deleted while a user holds it.
    #[error(
        "{person} has this token: unassign it first, with castor factors tokens unassign {serial}"
    )]
    StillAssigned {
        /// The current holder.
        person: UserName,
        /// The serial number.
        serial: String,
    },
    /// No user holds the token.
    #[error("this token is not assigned")]
    Unassigned,
    /// Another operator changed the token concurrently.
    #[error("another operator has just changed this; look at the token again")]
    Conflict,
    /// The user has too many authenticators.
    #[error(transparent)]
    Full(#[from] AddAuthenticatorError),
}

/// Removes white space and folds case.
fn normalize_serial(serial: &str) -> String {
    let chars = serial.chars().filter(|c| !c.is_whitespace());
    UserKey::new(&chars.collect::<String>()).into()
}

fn token_document_id(serial: &str) -> DocumentId {
    let mut hasher = blake3::Hasher::new_derive_key("castor 2026 hardware token v1");
    hasher.update(normalize_serial(serial).as_bytes());
    let digest = hasher.finalize().to_hex();
    DocumentId::new(SECOND_FACTOR, format!("{KEY_PREFIX}{digest}"))
}

pub(super) fn is_token_document(id: &DocumentId) -> bool {
    id.key.starts_with(KEY_PREFIX)
}

fn digest(text: &str) -> String {
    let digest = blake3::hash(text.as_bytes()).to_hex();
    digest.chars().take(32).collect()
}

impl MfaManager {
    /// Checks that all nodes support hardware tokens and bypass codes. An older node would reject
    /// users who log in with one.
    ///
    /// # Errors
    /// Fails if any node runs an older release.
    pub(super) fn require_token_support(&self) -> Result<(), DocumentChangeError> {
        if self.tickets.all_support_format(HARDWARE_TOKENS_FEATURE) {
            Ok(())
        } else {
            Err(DocumentChangeError::Rejected(
                "a node of an older release would not accept it: upgrade all nodes first"
                    .to_owned(),
            ))
        }
    }

    /// Adds tokens to the inventory and returns those that were skipped. Existing tokens are left
    /// unchanged.
    ///
    /// # Errors
    /// Fails if the write is rejected. Nothing is imported in that case.
    #[boxed]
    pub async fn import_tokens(
        &self,
        tokens: Vec<NewHardwareToken>,
        author: &str,
        options: TokenImportOptions,
    ) -> Result<SkippedTokens, DocumentChangeError> {
        self.require_token_support()?;
        self.require_voters()?;
        let mut ids: Vec<DocumentId> = tokens
            .iter()
            .map(|new_token| token_document_id(&new_token.serial))
            .collect();
        ids.retain(|id| self.documents.versions().read().latest(id).is_none());
        self.documents.read_from_quorum(ids).await?;
        let (mut changes, mut skipped) = (Vec::<DocumentChange>::new(), SkippedTokens::default());
        for new_token in tokens {
            let id = token_document_id(&new_token.serial);
            let serial = new_token.serial.trim().to_owned();
            let (stored, stamp) = self.read::<StoredToken>(&id)?;
            let existing = stored.and_then(|stored| stored.token);
            let is_duplicate = changes.iter().any(|change| change.id == id);
            match existing {
                Some(existing) if existing.has_same_parameters(&new_token.token) => {
                    skipped.existing.push(serial)
                }
                Some(_) => skipped.invalid.push(format!(
                    "{serial}: is already imported with another secret. If this one is correct, \
                     remove the other first"
                )),
                None if stamp.is_some() && !options.restore_removed => {
                    let versions = self.documents.versions().read();
                    let remover = versions.latest(&id).map(|version| version.author());
                    skipped.invalid.push(format!(
                        "{serial}: {} has removed it from the inventory. To add it again, repeat with --yes",
                        remover.unwrap_or_default()
                    ));
                }
                None if is_duplicate => skipped.invalid.push(format!("{serial}: is named twice")),
                None if serial.is_empty() || serial.chars().count() > MAX_SERIAL_CHARS => {
                    let message =
                        format!("{serial}: a serial number has 1 to {MAX_SERIAL_CHARS} letters");
                    skipped.invalid.push(message);
                }
                None => {
                    let stored = StoredToken {
                        user: UserName::default(),
                        serial,
                        token: Some(new_token.token),
                        clock: TokenClock::with_drift(new_token.drift_steps),
                        authenticator_id: String::new(),
                        used_by: String::new(),
                        used_at: WallMs::ZERO,
                    };
                    let text = serde_json::to_string(&stored);
                    changes.push(DocumentChange {
                        id,
                        content: Some(
                            text.map_err(|error| DocumentChangeError::Rejected(error.to_string()))?,
                        ),
                        precondition: stamp.map_or(Precondition::Absent, Precondition::Version),
                    });
                }
            }
        }
        if !options.dry_run && !changes.is_empty() {
            let saved = self.documents.commit(changes, author).await?;
            self.documents.confirm_write(&saved.stored_on).await?;
        }
        Ok(skipped)
    }

    /// Returns the inventory, sorted by serial number. Decrypts every token, so call it on a
    /// blocking thread.
    ///
    /// # Errors
    /// Fails if a document is unreadable.
    pub fn list_tokens(&self) -> Result<Vec<TokenInventoryEntry>, MfaReadError> {
        let ids: Vec<DocumentId> = {
            let versions = self.documents.versions().read();
            let all = versions.by_kind(SECOND_FACTOR).map(|version| version.id());
            all.filter(|id| is_token_document(id)).cloned().collect()
        };
        let mut tokens = Vec::new();
        for id in ids {
            let (Some(stored), _) = self.read::<StoredToken>(&id)? else {
                continue;
            };
            let user = self.token_holder(&stored)?;
            let Some(token) = stored.token else { continue };
            tokens.push(TokenInventoryEntry {
                user: user.map(String::from),
                digits_and_period: token.digits_and_period(),
                algorithm: token.algorithm(),
                drift_seconds: stored
                    .clock
                    .drift
                    .saturating_mul(token.digits_and_period().1.into()),
                used_at: stored.used_at,
                serial: stored.serial,
            });
        }
        tokens.sort_by(|a, b| a.serial.cmp(&b.serial));
        Ok(tokens)
    }

    /// Returns the current holder. The user's record is authoritative, because users can remove a
    /// token themselves.
    fn token_holder(&self, stored: &StoredToken) -> Result<Option<UserName>, MfaReadError> {
        if stored.user.as_str().is_empty() {
            return Ok(None);
        }
        let record = self.load_record(&stored.user)?;
        let is_enrolled = record
            .totp
            .iter()
            .any(|authenticator| authenticator.id == stored.authenticator_id);
        Ok(is_enrolled.then_some(record.user))
    }

    fn load_token(
        &self,
        serial: &str,
    ) -> Result<Result<StoredToken, TokenAssignmentError>, DocumentChangeError> {
        let (stored, _) = self.read::<StoredToken>(&token_document_id(serial))?;
        let stored = stored.filter(|stored| stored.token.is_some());
        Ok(stored.ok_or_else(|| TokenAssignmentError::Unknown(serial.trim().to_owned())))
    }

    /// Assigns a token to a user in addition to their other factors. Returns the user name as it
    /// appears in sessions.
    ///
    /// # Errors
    /// Fails if a write is rejected.
    #[boxed]
    pub async fn assign_token(
        &self,
        serial: &str,
        user: &UserName,
        author: &str,
    ) -> Result<Result<UserName, TokenAssignmentError>, DocumentChangeError> {
        self.require_token_support()?;
        let stored = match self.load_token(serial)? {
            Ok(stored) => stored,
            Err(error) => return Ok(Err(error)),
        };
        match self.token_holder(&stored)? {
            Some(holder) if holder.key() == user.key() => return Ok(Ok(holder)),
            Some(holder) => return Ok(Err(TokenAssignmentError::AlreadyAssigned(holder))),
            None => {}
        }
        if self.load_record(user)?.is_full(Factor::Totp) {
            return Ok(Err(AddAuthenticatorError::Full(
                super::kinds::for_factor(Factor::Totp).max_per_user(),
            )
            .into()));
        }
        let authenticator_id = hex::encode(self.rng.bytes::<16>());
        let assign = |current: &mut Option<StoredToken>| match current {
            Some(current) if current.authenticator_id == stored.authenticator_id => {
                user.clone_into(&mut current.user);
                current.authenticator_id.clone_from(&authenticator_id);
                Ok(())
            }
            Some(_) => Err(TokenAssignmentError::Conflict),
            None => Err(TokenAssignmentError::Unknown(stored.serial.clone())),
        };
        if let Err(error) = self
            .update_document(token_document_id(serial), author, || None, assign)
            .await?
        {
            return Ok(Err(error));
        }
        let authenticator = TotpAuthenticator::for_hardware_token(
            authenticator_id,
            &stored.serial,
            self.tickets.wall_now(),
        );
        let add = |record: &mut MfaRecord| {
            if !record.is_protected() {
                // The id may belong to a previous user of the name.
                record.owner.clear();
            }
            record.add_totp(authenticator.clone())?;
            // The user now has a factor, so the enrollment code is obsolete.
            record.enrollment_code = None;
            Ok::<_, TokenAssignmentError>(record.user.clone())
        };
        self.try_update(user, author, add).await
    }

    /// Removes a token from its holder and returns the user. If it was their last factor, enrolling
    /// another requires a reset.
    ///
    /// # Errors
    /// Fails if the write is rejected.
    #[boxed]
    pub async fn unassign_token(
        &self,
        serial: &str,
        author: &str,
    ) -> Result<Result<UserName, TokenAssignmentError>, DocumentChangeError> {
        let stored = match self.load_token(serial)? {
            Ok(stored) => stored,
            Err(error) => return Ok(Err(error)),
        };
        let Some(user) = self.token_holder(&stored)? else {
            return Ok(Err(TokenAssignmentError::Unassigned));
        };
        // An undisclosed, expired code blocks enrollment until the next reset.
        let unusable_code = EnrollmentCode {
            hash: RecoveryCode::new(&self.rng.bytes()).hash(&self.recovery_key(&user)),
            until: WallMs::ZERO,
        };
        let remove = |record: &mut MfaRecord| {
            record
                .remove(&stored.authenticator_id)
                .ok_or(TokenAssignmentError::Unassigned)?;
            record.browsers.clear();
            if record.factors().is_empty() {
                record.recovery.clear();
                record.enrollment_code = Some(unusable_code.clone());
            }
            Ok(record.user.clone())
        };
        self.try_update(&user, author, remove).await
    }

    /// Updates the holder of each token in a record that has moved to another name.
    pub(super) async fn move_tokens(
        &self,
        record: &MfaRecord,
        author: &str,
    ) -> Result<(), DocumentChangeError> {
        for authenticator in &record.totp {
            let Some(serial) = authenticator.token_serial() else {
                continue;
            };
            let reassign = |current: &mut Option<StoredToken>| {
                if let Some(current) = current
                    .as_mut()
                    .filter(|current| current.authenticator_id == authenticator.id)
                {
                    current.user.clone_from(&record.user);
                }
                Ok::<_, Infallible>(())
            };
            let Ok(()) = self
                .update_document(token_document_id(serial), author, || None, reassign)
                .await?;
        }
        Ok(())
    }

    /// Deletes an unassigned token from the inventory.
    ///
    /// # Errors
    /// Fails if the write is rejected.
    #[boxed]
    pub async fn delete_token(
        &self,
        serial: &str,
        author: &str,
    ) -> Result<Result<(), TokenAssignmentError>, DocumentChangeError> {
        let stored = match self.load_token(serial)? {
            Ok(stored) => stored,
            Err(error) => return Ok(Err(error)),
        };
        if let Some(user) = self.token_holder(&stored)? {
            let serial = stored.serial;
            return Ok(Err(TokenAssignmentError::StillAssigned {
                person: user,
                serial,
            }));
        }
        let delete = |current: &mut Option<StoredToken>| match current {
            Some(current) if current.authenticator_id == stored.authenticator_id => {
                current.token = None;
                Ok(())
            }
            _ => Err(TokenAssignmentError::Conflict),
        };
        self.update_document(token_document_id(serial), author, || None, delete)
            .await
    }

    /// Consumes a code without the quorum. The token's document cannot be updated then, so the step
    /// is claimed for longer than the code is valid.
    async fn claim_token_step(
        &self,
        serial: &str,
        step: u64,
        step_seconds: u32,
        drift: i64,
        attempt_id: &str,
        deciders: &AcceptorSet,
    ) -> CodeVerification {
        let displayed_at = step.saturating_add_signed(-drift) * u64::from(step_seconds) * 1000;
        let since = WallMs::from_millis(displayed_at).saturating_sub(MAX_VALUE_LIFETIME_MS / 2);
        let (value, span) = (
            format!("token {serial} {step}"),
            (since, since + MAX_VALUE_LIFETIME_MS),
        );
        match self
            .tickets
            .use_value_once(value.as_bytes(), span, attempt_id, deciders)
            .await
        {
            SingleUseOutcome::Accepted => {
                self.quorum_override.record_token_step(serial, step);
                CodeVerification::Valid
            }
            SingleUseOutcome::Rejected => CodeVerification::Invalid,
            SingleUseOutcome::Undecided => CodeVerification::Unavailable,
        }
    }

    /// Verifies and consumes the code of a hardware token.
    pub(super) async fn verify_token_code(
        &self,
        serial: &str,
        authenticator_id: &str,
        input: &str,
        attempt_id: &str,
        deciders: &AcceptorSet,
    ) -> CodeVerification {
        let now_ms = self.tickets.wall_now();
        let now = clock::timestamp(now_ms);
        let stored = match self.read::<StoredToken>(&token_document_id(serial)) {
            Ok((Some(stored), _)) if stored.authenticator_id == authenticator_id => stored,
            Ok(_) => return CodeVerification::Invalid,
            Err(_) => return CodeVerification::Unavailable,
        };
        let last_local_step = self.quorum_override.last_token_step(serial);
        let check = |stored: &StoredToken| {
            let (token, mut clock) = (stored.token.as_ref(), stored.clock);
            clock.last_step = clock.last_step.max(last_local_step);
            token.map_or(TokenVerification::Invalid, |token| {
                token.verify(&clock, input, now)
            })
        };
        // Rejects nearly all invalid codes without a write.
        if check(&stored) == TokenVerification::Invalid {
            return CodeVerification::Invalid;
        }
        if let Some(token) = stored
            .token
            .as_ref()
            .filter(|_| *deciders != AcceptorSet::Voters)
        {
            // The last step is claimed again, so that a retry of the same attempt succeeds.
            let TokenVerification::Valid(clock) = token.verify(&stored.clock, input, now) else {
                return CodeVerification::Invalid;
            };
            let step = clock.last_step.unwrap_or(0);
            let (_, step_seconds) = token.digits_and_period();
            let claim = self.claim_token_step(
                serial,
                step,
                step_seconds,
                stored.clock.drift,
                attempt_id,
                deciders,
            );
            return claim.await;
        }
        let attempt_id = digest(attempt_id);
        let consume = |stored: &mut Option<StoredToken>| {
            let stored = stored
                .as_mut()
                .filter(|stored| stored.authenticator_id == authenticator_id);
            let stored = stored.ok_or(CodeVerification::Invalid)?;
            let verification = check(stored);
            record_token_use(stored, verification, &attempt_id, now_ms)
        };
        match self
            .update_document(token_document_id(serial), SYSTEM_AUTHOR, || None, consume)
            .await
        {
            Ok(Ok(verification) | Err(verification)) => verification,
            Err(error) => {
                tracing::warn!(%error, "the code of a token could not be used up");
                CodeVerification::Unavailable
            }
        }
    }
}

/// Updates a token after a code was verified. `Err` means that there is nothing to store.
fn record_token_use(
    stored: &mut StoredToken,
    verification: TokenVerification,
    attempt_id: &str,
    date: WallMs,
) -> Result<CodeVerification, CodeVerification> {
    match verification {
        TokenVerification::Valid(clock) => {
            stored.clock = clock;
            attempt_id.clone_into(&mut stored.used_by);
            stored.used_at = date;
            Ok(CodeVerification::Valid)
        }
        TokenVerification::Repeated
            if stored.used_by == attempt_id && date < stored.used_at + RETRY_WINDOW_MS =>
        {
            Ok(CodeVerification::Valid)
        }
        TokenVerification::NeedsResync(clock) => {
            stored.clock = clock;
            Ok(CodeVerification::Invalid)
        }
        TokenVerification::Repeated | TokenVerification::Invalid => Err(CodeVerification::Invalid),
    }
}
