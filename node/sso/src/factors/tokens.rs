//! Hardware tokens: the cluster keeps what their makers tell of them, and operators give them to people.
//!
//! Each token has a document of its own, which the cluster seals. In the record of the person who has it, an [`TotpAuthenticator`] stands
//! for it, and only names it. So a node of an older release, which does not know tokens, shows it and keeps it, accepts none of
//! its codes, and lets nobody in without a factor.
//!
//! Promises: one person at a time has a token; a code is accepted once, also after all nodes have stopped; what was learnt of
//! a token's clock stays.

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
use castor_services::factors::Factor;
use castor_user::{UserKey, UserName};
use castor_util::boxed;
use castor_util::clock;
use castor_util::formatting::to_hex;

/// How nodes tell the others that they know tokens, and passes for a day.
pub(crate) const HARDWARE_TOKENS_FEATURE: &str = "hardware-tokens";
/// How the keys of their documents begin.
const KEY_PREFIX: &str = "token-";
/// Longest serial number.
const MAX_SERIAL_CHARS: usize = 64;
/// For so long the same sign-in can use the same code again, in milliseconds: a proxy may send its request twice.
const RETRY_WINDOW_MS: u64 = 5_000;

/// A token of the list. A release that does not know them reads this as the record of somebody without factors.
#[derive(Clone, Serialize, Deserialize)]
struct StoredToken {
    /// Who has it, or had it last.
    #[serde(rename = "person")]
    user: UserName,
    serial: String,
    /// `None` after it was removed from the list.
    token: Option<HardwareToken>,
    clock: TokenClock,
    /// The id of what stands for it in the record of the person.
    #[serde(rename = "held_as", default)]
    authenticator_id: String,
    /// The sign-in that used the last code, as a digest, and when.
    #[serde(default)]
    used_by: String,
    #[serde(default)]
    used_at: u64,
}

/// Tokens that were not taken into the list.
#[derive(Debug, Default)]
pub struct SkippedTokens {
    /// The serial numbers of those that are in it already.
    pub existing: Vec<String>,
    /// Serial numbers with the reason.
    pub invalid: Vec<String>,
}

/// A token of the list, without its secret.
#[derive(Clone, Debug)]
pub struct TokenInventoryEntry {
    /// The number on its back.
    pub serial: String,
    /// Who has it.
    pub user: Option<String>,
    /// Digits of a code, and for how many seconds it is shown.
    pub digits_and_period: (u8, u32),
    /// What it computes codes with.
    pub algorithm: TotpAlgorithm,
    /// By how many seconds its clock is ahead, as far as is known.
    pub drift_seconds: i64,
    /// When its last code was accepted, in milliseconds since 1970; 0 if never.
    pub used_at: u64,
}

/// Why a token does not change hands.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenAssignmentError {
    /// It is not in the list.
    #[error("there is no token {0}; castor factors tokens list shows all")]
    Unknown(String),
    /// Somebody has it.
    #[error("{0} has this token")]
    AlreadyAssigned(UserName),
    /// Somebody has it, so it stays in the list.
    #[error("{person} has this token: unassign it first, with castor factors tokens take {serial}")]
    StillAssigned {
        /// Who has it.
        person: UserName,
        /// The number on its back.
        serial: String,
    },
    /// Nobody has it.
    #[error("this token is not assigned")]
    Unassigned,
    /// Another operator was faster.
    #[error("another operator has just changed this; look at the token again")]
    Conflict,
    /// The person has too many.
    #[error(transparent)]
    Full(#[from] AddAuthenticatorError),
}

/// A serial number without the differences with which people type it.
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

/// Whether a document is that of a token, and not of a person.
pub(super) fn is_token_document(id: &DocumentId) -> bool {
    id.key.starts_with(KEY_PREFIX)
}

fn digest(text: &str) -> String {
    let digest = blake3::hash(text.as_bytes()).to_hex();
    digest.chars().take(32).collect()
}

impl MfaManager {
    /// Whether every node knows tokens and passes for a day. Others would refuse the people who have them.
    ///
    /// # Errors
    /// What to do about it.
    pub(super) fn require_token_support(&self) -> Result<(), DocumentChangeError> {
        match self.tickets.all_support_format(HARDWARE_TOKENS_FEATURE) {
            true => Ok(()),
            false => Err(DocumentChangeError::Rejected(
                "a node of an older release would not accept it: upgrade all nodes first"
                    .to_owned(),
            )),
        }
    }

    /// Takes tokens into the list; with `trial` it only says which. Those that are in it stay as they are.
    ///
    /// # Errors
    /// [`DocumentChangeError`]: none is taken.
    #[boxed]
    pub async fn import_tokens(
        &self,
        tokens: Vec<NewHardwareToken>,
        author: &str,
        dry_run: bool,
    ) -> Result<SkippedTokens, DocumentChangeError> {
        self.require_token_support()?;
        self.require_voters()?;
        let mut ids: Vec<DocumentId> = tokens
            .iter()
            .map(|new| token_document_id(&new.serial))
            .collect();
        ids.retain(|id| self.documents.versions().read().latest(id).is_none());
        self.documents.read_from_quorum(ids).await?;
        let (mut changes, mut skipped) = (Vec::<DocumentChange>::new(), SkippedTokens::default());
        for new in tokens {
            let id = token_document_id(&new.serial);
            let serial = new.serial.trim().to_owned();
            let (stored, stamp) = self.read::<StoredToken>(&id)?;
            let existing = stored.and_then(|stored| stored.token);
            let is_duplicate = changes.iter().any(|change| change.id == id);
            match existing {
                Some(existing) if existing.has_same_parameters(&new.token) => {
                    skipped.existing.push(serial)
                }
                Some(_) => skipped.invalid.push(format!(
                    "{serial}: is already imported with another secret. If this one is correct, \
                     remove the other first"
                )),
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
                        token: Some(new.token),
                        clock: TokenClock::with_drift(new.drift_steps),
                        authenticator_id: String::new(),
                        used_by: String::new(),
                        used_at: 0,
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
        if !dry_run && !changes.is_empty() {
            let saved = self.documents.commit(changes, author).await?;
            self.documents.confirm_write(&saved.stored_on).await?;
        }
        Ok(skipped)
    }

    /// The whole list, by serial number. Opens every token, so call it on a blocking thread.
    ///
    /// # Errors
    /// [`MfaReadError`]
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

    /// Who has a token. The record of the person decides, because people remove what they have themselves.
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

    /// Gives a token to a person, beside what they have. Returns the person, as sessions name them.
    ///
    /// # Errors
    /// [`DocumentChangeError`]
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
        let authenticator_id = to_hex(&self.rng.bytes::<16>());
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
            self.tickets.date_now(),
        );
        let add = |record: &mut MfaRecord| {
            if !record.is_protected() {
                // It may name whoever had the name before.
                record.owner.clear();
            }
            record.add_totp(authenticator.clone())?;
            // It led to the next factor, which is there.
            record.enrollment_code = None;
            Ok::<_, TokenAssignmentError>(record.user.clone())
        };
        self.try_update(user, author, add).await
    }

    /// Takes a token back from whoever has it. Returns the person. If they have nothing else, only a reset leads to the next
    /// factor.
    ///
    /// # Errors
    /// [`DocumentChangeError`]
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
        // Nobody knows it, so only a reset leads to the next factor.
        let unusable_code = EnrollmentCode {
            hash: RecoveryCode::new(&self.rng.bytes()).hash(&self.recovery_key(&user)),
            until: 0,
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

    /// Notes who has the tokens in a record that has just come under another name.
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

    /// Removes a token that nobody has from the list.
    ///
    /// # Errors
    /// [`DocumentChangeError`]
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

    /// Without the quorum the clock of a token cannot change, so its code is used up as a value that outlives it.
    async fn claim_token_step(
        &self,
        serial: &str,
        (step, step_seconds): (u64, u32),
        drift: i64,
        attempt_id: &str,
        deciders: &AcceptorSet,
    ) -> CodeVerification {
        let displayed_at = step.saturating_add_signed(-drift) * u64::from(step_seconds) * 1000;
        let since = displayed_at.saturating_sub(MAX_VALUE_LIFETIME_MS / 2);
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
            SingleUseOutcome::Rejected => CodeVerification::Wrong,
            SingleUseOutcome::Undecided => CodeVerification::NotNow,
        }
    }

    /// Judges the code of a token, which an app with the id `held_as` stands for, and uses it up.
    pub(super) async fn verify_token_code(
        &self,
        (serial, authenticator_id): (&str, &str),
        input: &str,
        attempt_id: &str,
        deciders: &AcceptorSet,
    ) -> CodeVerification {
        let date = self.tickets.date_now();
        let now = clock::timestamp(date);
        let stored = match self.read::<StoredToken>(&token_document_id(serial)) {
            Ok((Some(stored), _)) if stored.authenticator_id == authenticator_id => stored,
            Ok(_) => return CodeVerification::Wrong,
            Err(_) => return CodeVerification::NotNow,
        };
        let last_local_step = self.quorum_override.last_token_step(serial);
        let check = |stored: &StoredToken| {
            let (token, mut clock) = (stored.token.as_ref(), stored.clock);
            clock.last_step = clock.last_step.max(last_local_step);
            token.map_or(TokenVerification::Invalid, |token| {
                token.verify(&clock, input, now)
            })
        };
        // Nearly all codes that are wrong end here, without a change.
        if check(&stored) == TokenVerification::Invalid {
            return CodeVerification::Wrong;
        }
        if let Some(token) = stored
            .token
            .as_ref()
            .filter(|_| *deciders != AcceptorSet::Voters)
        {
            // The last step is claimed again, so that the same attempt wins twice.
            let TokenVerification::Valid(clock) = token.verify(&stored.clock, input, now) else {
                return CodeVerification::Wrong;
            };
            let step = (clock.last_step.unwrap_or(0), token.digits_and_period().1);
            let claim =
                self.claim_token_step(serial, step, stored.clock.drift, attempt_id, deciders);
            return claim.await;
        }
        let attempt_id = digest(attempt_id);
        let consume = |stored: &mut Option<StoredToken>| {
            let stored = stored
                .as_mut()
                .filter(|stored| stored.authenticator_id == authenticator_id);
            let stored = stored.ok_or(CodeVerification::Wrong)?;
            match check(stored) {
                TokenVerification::Valid(clock) => {
                    stored.clock = clock;
                    stored.used_by.clone_from(&attempt_id);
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
                    Ok(CodeVerification::Wrong)
                }
                TokenVerification::Repeated | TokenVerification::Invalid => {
                    Err(CodeVerification::Wrong)
                }
            }
        };
        match self
            .update_document(token_document_id(serial), SYSTEM_AUTHOR, || None, consume)
            .await
        {
            Ok(Ok(verification) | Err(verification)) => verification,
            Err(error) => {
                tracing::warn!(%error, "the code of a token could not be used up");
                CodeVerification::NotNow
            }
        }
    }
}
