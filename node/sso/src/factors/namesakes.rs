//! Users whose names differ only in case have the same record. It belongs to the one who enrolled first.
//!
//! The other user cannot simply get an empty record. Both names may be spellings of one account, whose password alone would then
//! be enough to enroll a factor.

use castor_authn::Chain;
use castor_authn::conflicts::Namesake;
use castor_cluster::documents::ChangeRefusal;
use castor_config::upstream::HANDLER;
use castor_user::{TypedName, UserName};

use super::{CASTOR, Factors, Record, Unreadable, Whose};

impl Record {
    /// Whether the record protects a name that is not exactly that of `user`.
    pub fn may_be_of_namesake(&self, user: &UserName) -> bool {
        self.person != *user && self.is_in_use()
    }

    /// Whether the record has anything to protect.
    pub fn is_in_use(&self) -> bool {
        self.is_guarded() || !self.browsers.is_empty()
    }
}

impl Factors {
    /// Whether a user with an account id may become the owner of the record. A login with Duo proves nothing about it.
    pub(crate) async fn may_bind(&self, chain: &Chain, user: &UserName) -> bool {
        let Ok(record) = self.of(user) else {
            return false;
        };
        !record.may_be_of_namesake(user)
            || check_namesake(chain, &record, user, "").await == Whose::Own
    }

    /// Records that a user with exactly the record's name has used one of its factors. Imported records and those of releases
    /// before 0.3 do not show whether a source has returned their name.
    pub(crate) async fn confirm_name(&self, user: &UserName) -> Result<(), ChangeRefusal> {
        let confirm = |record: &mut Record| {
            record.person == *user
                && !record.factors().is_empty()
                && !std::mem::replace(&mut record.is_self_enrolled, true)
        };
        if self.of(user).is_ok_and(|mut record| confirm(&mut record)) {
            self.change(user, CASTOR, confirm).await?;
        }
        Ok(())
    }

    /// The name under which an operator prepares a new record.
    pub fn name_new_record(typed: &TypedName) -> UserName {
        UserName::from_stored(typed.as_str())
    }

    /// The record that an operator means. If there is none, it is an empty one under the typed name, because an operator can
    /// prepare the enrollment of a user whom no source can look up.
    ///
    /// # Errors
    /// [`Unreadable`]
    pub fn find(&self, typed: &TypedName) -> Result<Record, Unreadable> {
        self.of(&Self::name_new_record(typed))
    }
}

/// Decides whether a record with another spelling of the name is that of `user`, who has logged in at `source`.
pub(super) async fn check_namesake(
    chain: &Chain,
    record: &Record,
    user: &UserName,
    source: &str,
) -> Whose {
    match chain.find_namesake(record.person.as_str(), user).await {
        Namesake::SameAccount => return Whose::Own,
        Namesake::Unavailable => return Whose::NotNow,
        // A source that cannot be searched has once returned the other name.
        Namesake::NotFound
            if record.is_self_enrolled && (chain.is_blind() || source == HANDLER) => {}
        // The account was renamed, or an operator has typed the name.
        Namesake::NotFound => return Whose::Own,
        Namesake::OtherAccount => {}
    }
    // Log reference: logins/namesake | Two user names differ only in case | Rename one of the users; see
    // [Name conflicts](../operating/passwords.md#name-conflicts)
    tracing::warn!(
        source,
        "a user cannot use MFA, because the second factors under that name belong to another account"
    );
    Whose::Others
}
