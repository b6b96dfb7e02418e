//! What operators do with the factors of other people: look at them, remove them, and bring them along from another server.

use castor_factors::SecretText;
use castor_factors::recovery::RecoveryCode;
use serde::Deserialize;

use super::kinds::{code::ImportedTotp, key::ImportedSecurityKey};
use super::record::{ENROLLMENT_CODE_LIFETIME_MS, EnrollmentCode, PendingMfaApproval};
use super::{MfaManager, MfaReadError, MfaRecord, record_id};
use castor_cluster::documents::{DocumentChange, DocumentChangeError, Precondition, SECOND_FACTOR};
use castor_user::{UserKey, UserName};
use castor_util::boxed;

/// What became of a reset.
#[derive(Debug)]
pub enum MfaResetOutcome {
    /// The factors are gone.
    Done {
        /// What the person types instead of a code. It is shown once.
        code: SecretText,
        /// Until when it is good, in milliseconds since 1970.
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
    /// Nothing has happened: the record is not the one that the operator has seen.
    Conflict,
}

/// Somebody whose second factors another server knew.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportedFactors {
    /// The name, as sessions will have it.
    pub user: UserName,
    /// Their apps.
    pub apps: Vec<ImportedTotp>,
    /// Their security keys.
    #[serde(default)]
    pub keys: Vec<ImportedSecurityKey>,
}

/// Who was not imported.
#[derive(Debug, Default)]
pub struct SkippedImports {
    /// The names of those who have, or had, a record here.
    pub existing: Vec<String>,
    /// What cannot be taken, with the name of the person and the reason.
    pub invalid: Vec<String>,
}

impl SkippedImports {
    /// The number of people.
    pub fn count(&self) -> usize {
        self.existing.len() + self.invalid.len()
    }
}

impl MfaManager {
    /// What everybody has registered, by name, and the number of records that cannot be opened. Opens every record, so call
    /// it on a blocking thread.
    ///
    /// # Errors
    /// [`MfaReadError::NotReady`]
    pub fn list_records(&self) -> Result<(Vec<MfaRecord>, usize), MfaReadError> {
        if !self.documents.is_caught_up() {
            return Err(MfaReadError::NotReady);
        }
        let versions: Vec<_> = {
            let stored = self.documents.versions().read();
            stored.by_kind(SECOND_FACTOR).cloned().collect()
        };
        let (mut records, mut unreadable) = (Vec::new(), 0);
        for version in versions {
            match self.documents.plaintext(&version) {
                Ok(None) => {}
                Ok(Some(text)) => match serde_json::from_str::<MfaRecord>(&text) {
                    Ok(record) => records.push(record),
                    Err(_) => unreadable += 1,
                },
                Err(_) => unreadable += 1,
            }
        }
        records.retain(|record| {
            record.is_protected() || record.is_locked_out() || record.pending_reset.is_some()
        });
        records.sort_by(|a, b| a.user.cmp(&b.user));
        Ok((records, unreadable))
    }

    /// Removes all factors and remembered browsers of a person, and makes a pass for the next factor. No demand ends: who needs
    /// a factor has to set one up. With `needs_two` the second operator who asks for it does it. `seen` is the
    /// [mark](MfaRecord::fingerprint) of the record that the operator has seen, if it has to be that one.
    ///
    /// The caller ends the sessions.
    ///
    /// # Errors
    /// [`DocumentChangeError`]
    #[boxed]
    pub async fn reset(
        &self,
        user: &UserName,
        operator: &str,
        (needs_approval, expected): (bool, Option<&str>),
    ) -> Result<MfaResetOutcome, DocumentChangeError> {
        let now = self.tickets.date_now();
        let code = RecoveryCode::new(&self.rng.bytes());
        let enrollment_code = EnrollmentCode {
            hash: code.hash(&self.recovery_key(user)),
            until: now + ENROLLMENT_CODE_LIFETIME_MS,
        };
        let reset = |record: &mut MfaRecord| {
            if expected.is_some_and(|expected| expected != record.fingerprint()) {
                return Ok(MfaResetOutcome::Conflict);
            }
            let requester = record
                .active_reset_request(now)
                .map(|request| request.requested_by.clone());
            let other_requester = requester
                .clone()
                .filter(|requester| UserKey::new(requester) != UserKey::new(operator));
            if needs_approval && other_requester.is_none() {
                let requested_by = requester.unwrap_or_else(|| operator.to_owned());
                record.pending_reset = Some(PendingMfaApproval {
                    requested_by: requested_by.clone(),
                    since: now,
                });
                return Ok(MfaResetOutcome::AwaitingApproval { requested_by });
            }
            record.reset(enrollment_code.clone());
            Ok::<_, std::convert::Infallible>(MfaResetOutcome::Done {
                code: code.text(),
                until: enrollment_code.until,
                user: record.user.clone(),
                requested_by: other_requester,
            })
        };
        let Ok(outcome) = self.try_update(user, operator, reset).await?;
        if let MfaResetOutcome::Done { user, .. } = &outcome {
            self.throttle.reset_code_failures(user.as_str()).await;
            self.reset_failures(&MfaRecord::new(user)).await;
        }
        Ok(outcome)
    }

    /// Registers the factors of people who have no record here yet; not even an empty one, because nothing that somebody removed
    /// may come back. Returns those who are left out: they do not keep the others from their factors. With `trial` it changes
    /// nothing.
    ///
    /// The caller makes sure that keys [work here](super::kinds::key::check_rp_id).
    ///
    /// # Errors
    /// [`DocumentChangeError`]: nobody's factors are registered.
    #[boxed]
    pub async fn import(
        &self,
        users: Vec<ImportedFactors>,
        operator: &str,
        dry_run: bool,
    ) -> Result<SkippedImports, DocumentChangeError> {
        let (mut changes, mut skipped) = (Vec::new(), SkippedImports::default());
        self.require_voters()?;
        let mut unknown: Vec<_> = users
            .iter()
            .map(|imported| record_id(&imported.user))
            .collect();
        unknown.retain(|id| self.documents.versions().read().latest(id).is_none());
        self.documents.read_from_quorum(unknown).await?;
        for imported in users {
            let (_, stamp) = self.read::<MfaRecord>(&record_id(&imported.user))?;
            if stamp.is_some() {
                skipped.existing.push(imported.user.into());
                continue;
            }
            let record = match self.build_imported_record(&imported) {
                Ok(record) => record,
                Err(message) => {
                    skipped.invalid.push(message);
                    continue;
                }
            };
            let text = serde_json::to_string(&record);
            changes.push(DocumentChange {
                id: record_id(&imported.user),
                content: Some(
                    text.map_err(|error| DocumentChangeError::Rejected(error.to_string()))?,
                ),
                precondition: Precondition::Absent,
            });
        }
        if !dry_run && !changes.is_empty() {
            let saved = self.documents.commit(changes, operator).await?;
            self.documents.confirm_write(&saved.stored_on).await?;
        }
        Ok(skipped)
    }

    /// The record of somebody who comes from another server, or what is wrong.
    fn build_imported_record(&self, imported: &ImportedFactors) -> Result<MfaRecord, String> {
        let describe =
            |kind: &str, reason: String| format!("{kind} of {}: {reason}", imported.user);
        let mut record = MfaRecord::new(&imported.user);
        for totp in &imported.apps {
            let result = totp.import_into(self, &mut record);
            result.map_err(|reason| describe("an app", reason))?;
        }
        for key in &imported.keys {
            let result = key.import_into(self, &mut record);
            result.map_err(|reason| describe("a security key", reason))?;
        }
        Ok(record)
    }
}
