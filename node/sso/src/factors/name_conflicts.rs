//! Users whose names differ only in case have the same record. It belongs to the one who enrolled first.
//!
//! The other user cannot simply get an empty record. Both names may be spellings of one account, whose password alone would then
//! be enough to enroll a factor.

use castor_authn::AuthenticatorChain;
use castor_authn::conflicts::CaseVariantOwner;
use castor_cluster::documents::DocumentChangeError;
use castor_config::upstream::UPSTREAM_HANDLER;
use castor_user::{TypedName, UserName};

use super::{MfaManager, MfaReadError, MfaRecord, RecordOwnership, SYSTEM_AUTHOR};

impl MfaRecord {
    /// Whether the record protects a name that is not exactly that of `user`.
    pub fn may_have_name_conflict(&self, user: &UserName) -> bool {
        self.user != *user && self.is_in_use()
    }

    /// Whether the record has anything to protect.
    pub fn is_in_use(&self) -> bool {
        self.is_protected() || !self.browsers.is_empty()
    }
}

impl MfaManager {
    /// Whether a user with an account id may become the owner of the record. A login with Duo proves nothing about it.
    pub(crate) async fn may_bind(&self, chain: &AuthenticatorChain, user: &UserName) -> bool {
        let Ok(record) = self.load_record(user) else {
            return false;
        };
        !record.may_have_name_conflict(user)
            || resolve_name_conflict(chain, &record, user, "").await == RecordOwnership::Own
    }

    /// Records that a user with exactly the record's name has used one of its factors. Imported records and those of releases
    /// before 0.3 do not show whether a source has returned their name.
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

    /// The name under which an operator prepares a new record.
    pub fn new_record_name(name: &TypedName) -> UserName {
        UserName::from_stored(name.as_str())
    }

    /// The record that an operator means. If there is none, it is an empty one under the typed name, because an operator can
    /// prepare the enrollment of a user whom no source can look up.
    ///
    /// # Errors
    /// [`MfaReadError`]
    pub fn find(&self, name: &TypedName) -> Result<MfaRecord, MfaReadError> {
        self.load_record(&Self::new_record_name(name))
    }
}

/// Decides whether a record with another spelling of the name is that of `user`, who has logged in at `source`.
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
        // A source that cannot be searched has once returned the other name.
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
