//! Second factors of people: what they have registered, and whether what they show is right.
//!
//! Each person has one document, which the cluster seals. Promises: a code is accepted once in the whole cluster; nobody
//! is let in because a document cannot be read; guesses are counted for the person over all nodes and addresses.
//!
//! | file | subject |
//! |---|---|
//! | [`kinds`] | the kinds of factors, each with all that it needs |
//! | [`recovery`] | recovery codes, and the pass of the help desk |
//! | [`code_entry`] | judges what people type, and counts guesses |
//! | [`record`], [`mod@store`] | what is stored, and how it changes |
//! | [`mod@owners`] | whose factors a record has, when names change hands |
//! | [`passkeys`] | keys that work without a password |
//! | [`mod@guesses`] | the count of wrong codes |
//! | [`operators`] | what operators do: look, reset, import |
//! | [`bypass_code`] | the pass for a day |
//! | [`tokens`] | the list of hardware tokens |
//! | [`upstream_roles`] | operators whom the help desk may not act on |
//! | [`quorum_override`] | codes and passkeys while the MFA quorum is lost |
//! | [`metrics`], [`notifications`] | what is counted; mails to people |

pub mod bypass_code;
mod code_entry;
pub mod kinds;
mod lockout;
pub mod metrics;
mod name_conflicts;
mod notifications;
pub mod operators;
mod ownership;
mod passkeys;
pub mod quorum_override;
pub mod record;
mod recovery;
mod store;
pub mod tokens;
pub mod upstream_roles;

use std::sync::Arc;

use castor_documents::DocumentId;
use prometheus::Registry;
use tokio::sync::Semaphore;

use crate::mail::Mailer;
use castor_authn::Throttle;
use castor_cluster::documents::{DocumentChangeError, Documents, SECOND_FACTOR};
use castor_cluster::tickets::Tickets;
use castor_services::factors::Factor;
use castor_user::UserName;
use castor_util::boxed;
use castor_util::clock::Rng;
use kinds::duo::client::DuoHealthChecks;
use metrics::{DuoOutcome, MfaMetrics, MfaPromptOutcome};
use ownership::{MAX_CONCURRENT_BINDINGS, RenumberingCache};
use quorum_override::QuorumOverride;

pub use ownership::account_source;
pub use ownership::{MoveFactorsError, RecordOwnership};
pub use record::{EnrollmentCode, MfaRecord, TrustedBrowser};

/// The factors of all people; cheap to clone.
#[derive(Clone, Debug)]
pub struct MfaManager {
    documents: Documents,
    tickets: Tickets,
    throttle: Throttle,
    rng: Rng,
    metrics: MfaMetrics,
    mail: Option<Mailer>,
    renumbering_cache: RenumberingCache,
    handles: passkeys::SharedHandleIndex,
    /// Turns of those whose owners are being noted.
    binding_permits: Arc<Semaphore>,
    duo_checks: Arc<DuoHealthChecks>,
    quorum_override: QuorumOverride,
}

/// Why nothing can be said about a person's factors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MfaReadError {
    /// This node has yet to learn what the others know.
    #[error("this node has not synchronized with its peers yet")]
    NotReady,
    /// The document is sealed with a key that this node does not have, or damaged.
    #[error("the record of the second factors cannot be decrypted")]
    Undecryptable,
}

/// What became of a code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CodeVerification {
    /// It is right, and was not used before.
    Valid,
    /// It is the pass of the help desk: the person can set up a factor.
    Pass,
    /// It is the pass for a day, which stands for a factor until then, in milliseconds since 1970.
    BypassCode { until: u64 },
    /// It is wrong, or was used before.
    Wrong,
    /// The clock of the phone is wrong by so many minutes; ahead if positive.
    ClockOff(i64),
    /// Too many were wrong. Try again after these seconds.
    Throttled(u64),
    /// Too many were wrong for too long; the help desk can help.
    Off,
    /// No decision is possible now.
    NotNow,
}

impl CodeVerification {
    /// When the bypass code ends, if it was one.
    pub(crate) fn bypass_code_expiry(self) -> Option<u64> {
        match self {
            Self::BypassCode { until } => Some(until),
            _ => None,
        }
    }
}

/// The author of changes that nobody has asked for.
const SYSTEM_AUTHOR: &str = "castor";

/// Where a person's record is. The name itself stays out of the place, which is not sealed.
fn record_id(user: &UserName) -> DocumentId {
    let mut hasher = blake3::Hasher::new_derive_key("castor 2026 second factor record v1");
    hasher.update(user.key().as_bytes());
    DocumentId::new(SECOND_FACTOR, hasher.finalize().to_hex().as_str())
}

impl MfaManager {
    /// Keeps them in `documents`. Wrong codes count in `throttle`.
    ///
    /// # Errors
    /// A metric is registered already.
    pub fn new(
        documents: Documents,
        tickets: Tickets,
        throttle: Throttle,
        rng: Rng,
        metrics: &Registry,
    ) -> prometheus::Result<Self> {
        Ok(Self {
            quorum_override: QuorumOverride::register(tickets.clone(), metrics)?,
            documents,
            tickets,
            throttle,
            rng,
            metrics: MfaMetrics::register(metrics)?,
            mail: None,
            renumbering_cache: RenumberingCache::default(),
            handles: passkeys::SharedHandleIndex::default(),
            binding_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_BINDINGS)),
            duo_checks: Arc::default(),
        })
    }

    /// Whether this node accepts codes and passkeys without the MFA quorum.
    pub fn quorum_override(&self) -> &QuorumOverride {
        &self.quorum_override
    }

    /// Counts what a person meets at a sign-in.
    pub fn count_prompt(&self, outcome: MfaPromptOutcome) {
        self.metrics.count_prompt(outcome);
    }

    /// Counts a step of a sign-in with Duo.
    pub fn count_duo(&self, outcome: DuoOutcome) {
        self.metrics.count_duo(outcome);
    }

    /// Counts what somebody has shown, and what became of it.
    fn count_verification(&self, kind: &str, verification: CodeVerification) {
        self.metrics.count_verification(kind, verification);
    }

    /// Whether anybody's factors can change: `factors.voters` names nodes.
    pub fn is_writable(&self) -> bool {
        self.tickets.has_voters()
    }

    /// What a person has registered; an empty record for somebody without factors.
    ///
    /// # Errors
    /// [`MfaReadError`]: the person may have factors, so do not let them in without.
    pub fn load_record(&self, user: &UserName) -> Result<MfaRecord, MfaReadError> {
        let (record, _) = self.read(&record_id(user))?;
        Ok(record.unwrap_or_else(|| MfaRecord::new(user)))
    }

    /// Whether a person needs more than the password to change their factors. So it is if nothing can be said about them.
    pub fn is_protected(&self, user: &UserName) -> bool {
        self.load_record(user)
            .map_or(true, |record| record.is_protected())
    }

    /// Changes a record in the name of `by`. `change` may run several times, and returns false to change nothing.
    /// Returns whether it has changed something.
    ///
    /// # Errors
    /// [`DocumentChangeError`]
    pub async fn update(
        &self,
        user: &UserName,
        author: &str,
        change: impl Fn(&mut MfaRecord) -> bool,
    ) -> Result<bool, DocumentChangeError> {
        let apply = |record: &mut MfaRecord| match change(record) {
            true => Ok(()),
            false => Err(()),
        };
        let changed = self.try_update(user, author, apply).await?;
        Ok(changed.is_ok())
    }

    /// The same for a change that can say why it changes nothing.
    ///
    /// # Errors
    /// [`DocumentChangeError`]
    pub async fn try_update<T, E>(
        &self,
        user: &UserName,
        author: &str,
        change: impl Fn(&mut MfaRecord) -> Result<T, E>,
    ) -> Result<Result<T, E>, DocumentChangeError> {
        let apply = |record: &mut MfaRecord| {
            let is_by_user = author == user.as_str();
            let is_free = record.user != *user && !record.is_in_use();
            record.is_self_enrolled &= !is_free;
            if is_by_user || is_free {
                // An operator may have spelt the name in another way, and sessions are found by it.
                user.clone_into(&mut record.user);
            }
            let count = |record: &MfaRecord| {
                Factor::BUILT_IN
                    .map(|factor| kinds::for_factor(factor).authenticators(record).len())
            };
            let before = count(record);
            let value = change(record)?;
            let after = count(record);
            record.is_self_enrolled |= is_by_user && after > before;
            Ok((value, before, after))
        };
        let empty = || MfaRecord::new(user);
        let result = self
            .update_document(record_id(user), author, empty, apply)
            .await?;
        Ok(result.map(|(value, before, after)| {
            for ((factor, before), after) in Factor::BUILT_IN.iter().zip(before).zip(after) {
                let count = after.saturating_sub(before);
                self.metrics.count_enrollments(factor.names().label, count);
            }
            value
        }))
    }

    /// Forgets the remembered browsers of somebody who has a new password: the old one may have been stolen.
    #[boxed]
    pub async fn revoke_trusted_browsers(&self, user: &UserName) {
        let revoke = |record: &mut MfaRecord| !std::mem::take(&mut record.browsers).is_empty();
        let has_none = |record: MfaRecord| record.browsers.is_empty();
        if !self.load_record(user).is_ok_and(has_none)
            && let Err(error) = self.update(user, SYSTEM_AUTHOR, revoke).await
        {
            tracing::warn!(%error, "remembered browsers could not be forgotten");
        }
    }
}
