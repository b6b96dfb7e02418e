//! Bypass codes, which replace the second factor for a day, for example when a user has left their
//! phone at home. The enrolled factors are kept.
//!
//! A code can be reused until it expires. A working day involves several browsers, restarts and
//! services, and a single-use code would need a call to the help desk for each. To compensate, a
//! code has 80 random bits, works only with the password, and each use is counted and audited. It
//! cannot be used to trust a browser or to change factors, and sessions that began with it expire
//! with it. It becomes invalid once all the factors that it replaces are removed, as in a reset.
//!
//! The code is stored in a separate document, because older releases drop unknown fields from the
//! user's record.

use castor_documents::DocumentId;
use castor_factors::SecretText;
use castor_factors::recovery::{CodeHash, RecoveryCode};
use serde::{Deserialize, Serialize};

use super::record::{APPROVAL_TIMEOUT_MS, PendingMfaApproval};
use super::{CodeVerification, MfaManager, MfaRecord, kinds, record_id};
use castor_cluster::documents::DocumentChangeError;
use castor_proto::time::WallMs;
use castor_services::factors::Factor;
use castor_user::{UserKey, UserName};
use castor_util::boxed;

/// Covers the longest shift and the trip home.
pub const BYPASS_CODE_LIFETIME_MS: u64 = 12 * 3_600_000;

/// A user's bypass code. Older releases read this document as a record without factors.
#[derive(Clone, Serialize, Deserialize)]
pub struct BypassCode {
    #[serde(rename = "person")]
    user: UserName,
    /// The keyed hash of the code. `None` if none has been issued.
    hash: Option<CodeHash>,
    /// The expiry.
    pub until: WallMs,
    /// The TOTP authenticators and security keys that the code replaces.
    #[serde(rename = "stands_for")]
    authenticator_ids: Vec<String>,
    /// How many times the code was used.
    pub uses: u32,
    /// The operator who issued the code.
    #[serde(rename = "by")]
    pub issued_by: String,
    /// A request for a code that a second operator has to approve.
    #[serde(rename = "wanted", default)]
    pending_approval: Option<PendingMfaApproval>,
}

/// The result of a request to issue a bypass code.
#[derive(Debug)]
pub enum BypassCodeOutcome {
    /// The code was issued.
    Issued {
        /// The plaintext code, which is displayed only once.
        code: SecretText,
        /// The expiry.
        until: WallMs,
        /// The user name as it appears in sessions.
        user: UserName,
        /// The first operator, if two were required.
        requested_by: Option<String>,
    },
    /// A second operator has to make the same request.
    AwaitingApproval {
        /// The operator who made the first request.
        requested_by: String,
    },
    /// The user has no factor to bypass.
    NoFactor,
}

fn bypass_code_id(user: &UserName) -> DocumentId {
    let DocumentId { kind, key } = record_id(user);
    DocumentId::new(kind, format!("{key}-day"))
}

fn authenticator_ids(record: &MfaRecord) -> Vec<String> {
    let all = Factor::BUILT_IN.into_iter();
    let all = all.flat_map(|factor| kinds::for_factor(factor).authenticators(record));
    all.map(|authenticator| authenticator.id.to_owned())
        .collect()
}

impl BypassCode {
    fn empty(user: &UserName) -> Self {
        Self {
            user: user.to_owned(),
            hash: None,
            until: WallMs::ZERO,
            authenticator_ids: Vec::new(),
            uses: 0,
            issued_by: String::new(),
            pending_approval: None,
        }
    }

    fn is_valid(&self, record: &MfaRecord, now: WallMs) -> bool {
        let enrolled = authenticator_ids(record);
        let is_enrolled = |id: &String| enrolled.contains(id);
        self.hash.is_some() && now < self.until && self.authenticator_ids.iter().any(is_enrolled)
    }
}

impl MfaManager {
    /// Returns the user's bypass code if it is still valid.
    pub fn active_bypass_code(&self, record: &MfaRecord) -> Option<BypassCode> {
        let (bypass, _) = self
            .read::<BypassCode>(&bypass_code_id(&record.user))
            .ok()?;
        bypass.filter(|bypass| bypass.is_valid(record, self.tickets.wall_now()))
    }

    /// Issues a bypass code, replacing any earlier one. With `needs_approval`, the code is issued
    /// only when a second operator requests it.
    ///
    /// # Errors
    /// Fails if the record is unreadable or the write is rejected.
    #[boxed]
    pub async fn issue_bypass_code(
        &self,
        user: &UserName,
        operator: &str,
        needs_approval: bool,
    ) -> Result<BypassCodeOutcome, DocumentChangeError> {
        self.require_token_support()?;
        let record = self.load_record(user)?;
        if record.factors().is_empty() {
            return Ok(BypassCodeOutcome::NoFactor);
        }
        let (user, now) = (&record.user, self.tickets.wall_now());
        let code = RecoveryCode::new(&self.rng.bytes());
        let hash = code.hash(&self.recovery_key(user));
        let issue = |bypass: &mut BypassCode| {
            let pending = bypass.pending_approval.as_ref();
            let requester = pending.filter(|request| now < request.since + APPROVAL_TIMEOUT_MS);
            let requester = requester.map(|request| request.requested_by.clone());
            let other_requester = requester
                .clone()
                .filter(|requester| UserKey::new(requester) != UserKey::new(operator));
            if needs_approval && other_requester.is_none() {
                let requested_by = requester.unwrap_or_else(|| operator.to_owned());
                bypass.pending_approval = Some(PendingMfaApproval {
                    requested_by: requested_by.clone(),
                    since: now,
                });
                return Ok(BypassCodeOutcome::AwaitingApproval { requested_by });
            }
            *bypass = BypassCode {
                hash: Some(hash.clone()),
                until: now + BYPASS_CODE_LIFETIME_MS,
                authenticator_ids: authenticator_ids(&record),
                issued_by: operator.to_owned(),
                ..BypassCode::empty(user)
            };
            Ok::<_, std::convert::Infallible>(BypassCodeOutcome::Issued {
                code: code.text(),
                until: bypass.until,
                user: user.to_owned(),
                requested_by: other_requester,
            })
        };
        let empty = || BypassCode::empty(user);
        let Ok(outcome) = self
            .update_document(bypass_code_id(user), operator, empty, issue)
            .await?;
        if matches!(outcome, BypassCodeOutcome::Issued { .. }) {
            // The user may have tried some codes before calling the help desk.
            self.throttle.reset_code_failures(user.as_str()).await;
        }
        Ok(outcome)
    }

    /// Revokes a user's bypass code and returns whether there was one.
    ///
    /// # Errors
    /// Fails if the write is rejected.
    #[boxed]
    pub async fn revoke_bypass_code(
        &self,
        user: &UserName,
        operator: &str,
    ) -> Result<bool, DocumentChangeError> {
        let now = self.tickets.wall_now();
        let revoke = |bypass: &mut BypassCode| {
            let was_valid = bypass.hash.is_some() && now < bypass.until;
            *bypass = BypassCode::empty(&bypass.user);
            Ok::<_, std::convert::Infallible>(was_valid)
        };
        let empty = || BypassCode::empty(user);
        let Ok(revoked) = self
            .update_document(bypass_code_id(user), operator, empty, revoke)
            .await?;
        Ok(revoked)
    }

    /// Verifies a bypass code and counts its use. Returns `None` if `input` is not the user's
    /// bypass code.
    pub(super) async fn verify_bypass_code(
        &self,
        record: &MfaRecord,
        input: &str,
    ) -> Option<CodeVerification> {
        let hash = RecoveryCode::parse(input)?.hash(&self.recovery_key(&record.user));
        self.active_bypass_code(record)
            .filter(|bypass| bypass.hash.as_ref() == Some(&hash))?;
        let now = self.tickets.wall_now();
        let count_use = |bypass: &mut BypassCode| {
            if !bypass.is_valid(record, now) || bypass.hash.as_ref() != Some(&hash) {
                return Err(());
            }
            bypass.uses = bypass.uses.saturating_add(1);
            Ok(bypass.until)
        };
        let (id, user) = (bypass_code_id(&record.user), &record.user);
        let empty = || BypassCode::empty(user);
        Some(
            match self
                .update_document(id, user.as_str(), empty, count_use)
                .await
            {
                Ok(Ok(until)) => CodeVerification::BypassCode { until },
                Ok(Err(())) => CodeVerification::Invalid,
                Err(error) => {
                    tracing::warn!(%error, "the use of a bypass code could not be recorded");
                    CodeVerification::Unavailable
                }
            },
        )
    }
}
