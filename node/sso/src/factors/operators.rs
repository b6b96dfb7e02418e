//! Administrative operations on MFA records: listing, reset, and import from another server.

use castor_factors::SecretText;
use castor_factors::recovery::RecoveryCode;
use serde::Deserialize;

use super::kinds::{ImportAuthenticatorError, code::ImportedTotp, key::ImportedSecurityKey};
use super::record::{ENROLLMENT_CODE_LIFETIME_MS, EnrollmentCode, PendingMfaApproval};
use super::{MfaManager, MfaReadError, MfaRecord, record_id};
use castor_cluster::documents::{DocumentChange, DocumentChangeError, Precondition, SECOND_FACTOR};
use castor_proto::time::WallMs;
use castor_user::{UserKey, UserName};
use castor_util::boxed;

/// The result of a request to reset a user's factors.
#[derive(Debug)]
pub enum MfaResetOutcome {
    /// The factors were removed.
    Done {
        /// The plaintext enrollment code, which is displayed only once.
        code: SecretText,
        /// The expiry of the code.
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
    /// Nothing was reset, because the record changed after the operator viewed it.
    Conflict,
}

/// The factors of one user, exported from another server.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportedFactors {
    /// The user name as it will appear in sessions.
    pub user: UserName,
    /// The TOTP authenticators.
    pub apps: Vec<ImportedTotp>,
    /// The security keys.
    #[serde(default)]
    pub keys: Vec<ImportedSecurityKey>,
}

/// The users that an import skipped.
#[derive(Debug, Default)]
pub struct SkippedImports {
    /// The names of users who have or had a record in this cluster.
    pub existing: Vec<String>,
    /// A message with the user name and the reason for each invalid entry.
    pub invalid: Vec<String>,
}

impl SkippedImports {
    /// Returns the number of skipped users.
    pub fn count(&self) -> usize {
        self.existing.len() + self.invalid.len()
    }
}

/// An invalid authenticator among a user's imported factors.
#[derive(Debug, thiserror::Error)]
enum ImportRecordError {
    #[error("an app of {0}: {1}")]
    Totp(UserName, ImportAuthenticatorError),
    #[error("a security key of {0}: {1}")]
    SecurityKey(UserName, ImportAuthenticatorError),
}

impl MfaManager {
    /// Returns the records in use, sorted by name, and the number of unreadable ones. Decrypts
    /// every record, so call it on a blocking thread.
    ///
    /// # Errors
    /// Fails if this node has not caught up with its peers.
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

    /// Removes a user's factors and trusted browsers, and issues an enrollment code. MFA
    /// requirements still apply. The caller has to end the user's sessions.
    ///
    /// With `needs_approval`, the reset happens only when a second operator requests it. If
    /// `expected` is given, it must match the [fingerprint](MfaRecord::fingerprint) of the record.
    ///
    /// # Errors
    /// Fails if the write is rejected.
    #[boxed]
    pub async fn reset(
        &self,
        user: &UserName,
        operator: &str,
        needs_approval: bool,
        expected: Option<&str>,
    ) -> Result<MfaResetOutcome, DocumentChangeError> {
        let now = self.tickets.wall_now();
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

    /// Imports the factors of users who have no record, and returns the users that were skipped.
    /// Even an empty record prevents the import, so that removed factors do not reappear.
    ///
    /// The caller has to [check the RP id](super::kinds::key::check_rp_id) of security keys.
    ///
    /// # Errors
    /// Fails if the write is rejected. Nothing is imported in that case.
    #[boxed]
    pub async fn import(
        &self,
        users: Vec<ImportedFactors>,
        operator: &str,
        dry_run: bool,
    ) -> Result<SkippedImports, DocumentChangeError> {
        let (mut changes, mut skipped) = (Vec::new(), SkippedImports::default());
        self.require_voters()?;
        let mut missing_ids: Vec<_> = users
            .iter()
            .map(|imported| record_id(&imported.user))
            .collect();
        missing_ids.retain(|id| self.documents.versions().read().latest(id).is_none());
        self.documents.read_from_quorum(missing_ids).await?;
        self.documents.require_intact_majority()?;

        for imported in users {
            let (_, stamp) = self.read::<MfaRecord>(&record_id(&imported.user))?;
            if stamp.is_some() {
                skipped.existing.push(imported.user.into());
                continue;
            }
            let record = match self.build_imported_record(&imported) {
                Ok(record) => record,
                Err(error) => {
                    skipped.invalid.push(error.to_string());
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

    fn build_imported_record(
        &self,
        imported: &ImportedFactors,
    ) -> Result<MfaRecord, ImportRecordError> {
        let mut record = MfaRecord::new(&imported.user);
        for totp in &imported.apps {
            let result = totp.import_into(self, &mut record);
            result.map_err(|error| ImportRecordError::Totp(imported.user.clone(), error))?;
        }
        for key in &imported.keys {
            let result = key.import_into(self, &mut record);
            result.map_err(|error| ImportRecordError::SecurityKey(imported.user.clone(), error))?;
        }
        Ok(record)
    }
}
