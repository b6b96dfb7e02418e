//! The pass for a day: it stands for the factors of somebody whose phone is at home, and removes nothing.
//!
//! It works often until its end, because a working day has several browsers, restarts and applications, and a pass that works
//! once would bring the person back to the help desk for each. What keeps it safe instead: it has 80 random bits and never
//! works without the password, each use is counted and audited, no browser is remembered with it, sessions that began with it
//! end with it, and it changes no factors. It ends early with all the factors that it stands for, so also with a reset.
//!
//! It is a document of its own, because older releases drop what they do not know from the record of a person.

use castor_documents::DocumentId;
use castor_factors::SecretText;
use castor_factors::recovery::{CodeHash, RecoveryCode};
use serde::{Deserialize, Serialize};

use super::record::{APPROVAL_TIMEOUT_MS, PendingMfaApproval};
use super::{CodeVerification, MfaManager, MfaRecord, kinds, record_id};
use castor_cluster::documents::DocumentChangeError;
use castor_services::factors::Factor;
use castor_user::{UserKey, UserName};
use castor_util::boxed;

/// How long it works, in milliseconds: the longest shift, with the way home.
pub const BYPASS_CODE_LIFETIME_MS: u64 = 12 * 3_600_000;

/// The pass of a person. An older release reads this as the record of somebody without factors.
#[derive(Clone, Serialize, Deserialize)]
pub struct BypassCode {
    #[serde(rename = "person")]
    user: UserName,
    /// Its keyed hash; `None` if there is only a wish for one.
    hash: Option<CodeHash>,
    /// When it ends, in milliseconds since 1970.
    pub until: u64,
    /// The ids of the apps and keys that it stands for.
    #[serde(rename = "stands_for")]
    authenticator_ids: Vec<String>,
    /// How often it was used.
    pub uses: u32,
    /// The operator who gave it.
    #[serde(rename = "by")]
    pub issued_by: String,
    /// An operator wants to give one, and a second one has to confirm it.
    #[serde(rename = "wanted", default)]
    pending_approval: Option<PendingMfaApproval>,
}

/// What became of the wish to give one.
#[derive(Debug)]
pub enum BypassCodeOutcome {
    /// The person has it.
    Issued {
        /// What they type in place of a code. It is shown once.
        code: SecretText,
        /// When it ends, in milliseconds since 1970.
        until: u64,
        /// The person, as sessions name them.
        user: UserName,
        /// The operator who asked first, if there had to be two.
        requested_by: Option<String>,
    },
    /// Nothing has happened: somebody other than this operator has to ask for the same.
    AwaitingApproval {
        /// Who asked first.
        requested_by: String,
    },
    /// The person has no factor that it could stand for.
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
            until: 0,
            authenticator_ids: Vec::new(),
            uses: 0,
            issued_by: String::new(),
            pending_approval: None,
        }
    }

    fn is_valid(&self, record: &MfaRecord, now: u64) -> bool {
        let enrolled = authenticator_ids(record);
        let is_enrolled = |id: &String| enrolled.contains(id);
        self.hash.is_some() && now < self.until && self.authenticator_ids.iter().any(is_enrolled)
    }
}

impl MfaManager {
    /// The pass for a day that a person has now.
    pub fn active_bypass_code(&self, record: &MfaRecord) -> Option<BypassCode> {
        let (bypass, _) = self
            .read::<BypassCode>(&bypass_code_id(&record.user))
            .ok()?;
        bypass.filter(|bypass| bypass.is_valid(record, self.tickets.date_now()))
    }

    /// Gives a person a pass for a day, which ends an earlier one. With `needs_two` the second operator who asks for it does.
    ///
    /// # Errors
    /// [`DocumentChangeError`]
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
        let (user, now) = (&record.user, self.tickets.date_now());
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
            // Whoever forgot the phone may have tried some codes.
            self.throttle.reset_code_failures(user.as_str()).await;
        }
        Ok(outcome)
    }

    /// Ends the pass for a day of a person. Returns whether there was one.
    ///
    /// # Errors
    /// [`DocumentChangeError`]
    #[boxed]
    pub async fn revoke_bypass_code(
        &self,
        user: &UserName,
        operator: &str,
    ) -> Result<bool, DocumentChangeError> {
        let now = self.tickets.date_now();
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

    /// Judges what may be the pass for a day, and counts its use. `None` if it is something else.
    pub(super) async fn verify_bypass_code(
        &self,
        record: &MfaRecord,
        input: &str,
    ) -> Option<CodeVerification> {
        let hash = RecoveryCode::parse(input)?.hash(&self.recovery_key(&record.user));
        self.active_bypass_code(record)
            .filter(|bypass| bypass.hash.as_ref() == Some(&hash))?;
        let now = self.tickets.date_now();
        let count = |bypass: &mut BypassCode| {
            if !bypass.is_valid(record, now) || bypass.hash.as_ref() != Some(&hash) {
                return Err(());
            }
            bypass.uses = bypass.uses.saturating_add(1);
            Ok(bypass.until)
        };
        let (id, user) = (bypass_code_id(&record.user), &record.user);
        let empty = || BypassCode::empty(user);
        Some(
            match self.update_document(id, user.as_str(), empty, count).await {
                Ok(Ok(until)) => CodeVerification::BypassCode { until },
                Ok(Err(())) => CodeVerification::Wrong,
                Err(error) => {
                    tracing::warn!(%error, "the use of a bypass code could not be recorded");
                    CodeVerification::NotNow
                }
            },
        )
    }
}
