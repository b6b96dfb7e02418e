//! Handles user names that differ only in case. They map to one record, which belongs to the user
//! who enrolled first.
//!
//! The other user cannot simply get an empty record. Both names may be spellings of one account,
//! whose password alone would then be enough to enroll a factor.

use castor_authn::AuthenticatorChain;
use castor_authn::conflicts::CaseVariantOwner;
use castor_cluster::documents::DocumentChangeError;
use castor_config::upstream::UPSTREAM_HANDLER;
use castor_user::{TypedName, UserName};

use super::{MfaManager, MfaReadError, MfaRecord, RecordOwnership, SYSTEM_AUTHOR};

impl MfaRecord {
    /// Returns whether the record is in use under a different spelling of `user`.
    pub fn may_have_name_conflict(&self, user: &UserName) -> bool {
        self.user != *user && self.is_in_use()
    }

    /// Returns whether the record protects an account or has trusted browsers.
    pub fn is_in_use(&self) -> bool {
        self.is_protected() || !self.browsers.is_empty()
    }
}

impl MfaManager {
    /// Returns whether the record may be bound to the account id of `user`. A Duo login does not
    /// prove ownership.
    pub(crate) async fn may_bind(&self, chain: &AuthenticatorChain, user: &UserName) -> bool {
        let Ok(record) = self.load_record(user) else {
            return false;
        };
        !record.may_have_name_conflict(user)
            || resolve_name_conflict(chain, &record, user, "").await == RecordOwnership::Own
    }

    /// Records that a user with exactly the record's name has used one of its factors. This is
    /// needed for records that were imported or written before release 0.3, whose spelling of the
    /// name may not come from an authentication source.
    pub(crate) async fn confirm_name(&self, user: &UserName) -> Result<(), DocumentChangeError> {
        let confirm = |record: &mut MfaRecord| {
            record.user == *user
                && !record.factors().is_empty()
                && !std::mem::replace(&mut record.is_self_enrolled, true)
        };
        if self
            .load_record(user)
            .is_ok_and(|mut record| confirm(&mut record))
        {
            self.update(user, SYSTEM_AUTHOR, confirm).await?;
        }
        Ok(())
    }

    /// Returns the name under which an operator prepares a new record.
    pub fn new_record_name(name: &TypedName) -> UserName {
        UserName::from_stored(name.as_str())
    }

    /// Looks up a record by the name that an operator entered. If there is none, returns an empty
    /// record under that name, because operators can prepare the enrollment of a user whom no
    /// source can look up.
    ///
    /// # Errors
    /// Fails if the record is unreadable.
    pub fn find(&self, name: &TypedName) -> Result<MfaRecord, MfaReadError> {
        self.load_record(&Self::new_record_name(name))
    }
}

/// Decides whether a record with a different spelling of the name belongs to `user`, who
/// authenticated at `source`.
pub(super) async fn resolve_name_conflict(
    chain: &AuthenticatorChain,
    record: &MfaRecord,
    user: &UserName,
    source: &str,
) -> RecordOwnership {
    match chain
        .find_case_variant_owner(record.user.as_str(), user)
        .await
    {
        CaseVariantOwner::SameAccount => return RecordOwnership::Own,
        CaseVariantOwner::Unavailable => return RecordOwnership::Unknown,
        // The other name came from a source that cannot be searched.
        CaseVariantOwner::NotFound
            if record.is_self_enrolled
                && (chain.has_unsearchable_source() || source == UPSTREAM_HANDLER) => {}
        // The account was renamed, or an operator has typed the name.
        CaseVariantOwner::NotFound => return RecordOwnership::Own,
        CaseVariantOwner::OtherAccount => {}
    }
    // Log reference: logins/namesake | Two user names differ only in case | Rename one of the users; see
    // [Name conflicts](../operating/passwords.md#name-conflicts)
    tracing::warn!(
        source,
        "a user cannot use MFA, because the second factors under that name belong to another account"
    );
    RecordOwnership::OtherUser
}
