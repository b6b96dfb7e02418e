//! The answers of a handler and of the chain.

use super::attributes::IncompleteSource;
use super::{ExpiryWarning, PasswordVersion, PasswordViolation};
use castor_user::{Account, AccountId};

/// Why a handler refuses a credential. For the audit record only: the user gets one text for most reasons.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthnRejection {
    /// The user exists, but the password is wrong.
    WrongPassword,
    /// No handler knows the user.
    UnknownUser,
    /// The account is disabled.
    Disabled,
    /// The password has expired.
    PasswordExpired,
    /// The password must be changed first.
    MustChange,
    /// The account has expired.
    AccountExpired,
    /// Too many wrong passwords at the directory.
    Locked,
    /// The user may not sign in at this time of day.
    OutsideHours,
    /// The user may not sign in from this machine.
    InvalidWorkstation,
    /// Several entries match the name.
    Ambiguous,
    /// The entry has no password.
    NoPassword,
    /// The stored hash is malformed, unsupported, too weak or too costly.
    UnreadableHash,
    /// The directory does not let the user in, for another reason.
    NotAllowed,
}

impl AuthnRejection {
    /// The word for metrics and audit record.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::WrongPassword => "wrong_password",
            Self::UnknownUser => "unknown_user",
            Self::Disabled => "disabled",
            Self::PasswordExpired => "password_expired",
            Self::MustChange => "must_change_password",
            Self::AccountExpired => "account_ended",
            Self::Locked => "locked",
            Self::OutsideHours => "outside_hours",
            Self::InvalidWorkstation => "not_from_here",
            Self::Ambiguous => "ambiguous",
            Self::NoPassword => "no_password",
            Self::UnreadableHash => "unreadable_hash",
            Self::NotAllowed => "not_allowed",
        }
    }
}

/// The answer of one handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HandlerOutcome {
    /// The credential is right.
    Accepted(Account, AccountDetails),
    /// The credential is refused; after [`AuthnRejection::UnknownUser`] the next handler is asked.
    Rejected(AuthnRejection),
    /// The password is right but the user cannot sign in, and may learn why.
    Restricted(AuthnRejection),
    /// Too many sign-ins are waiting.
    Busy,
    /// The source of the handler cannot decide, and why, for operators.
    Unavailable(String),
}

/// What else a handler says about a user who may sign in.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AccountDetails {
    /// What tells the user from others with this name.
    pub account_id: AccountId,
    /// The name as the source has stored it, unless the source itself excludes names with the same normalized form.
    pub stored_name: Option<String>,
    /// Changes with the password; `None` if the source does not show that.
    pub password_version: Option<PasswordVersion>,
    /// When this node read the hash, if each node has its own copy. Copies can differ in their salts.
    pub password_loaded_at: Option<tokio::time::Instant>,
    /// A notice about the password.
    pub expiry_warning: Option<ExpiryWarning>,
    /// Whether the password must be changed. Only an admission says so: a sign-in with that password is refused.
    pub must_change: bool,
    /// Why a login with the password would be refused. Only an admission reports it, and it decides nothing.
    pub password_problem: Option<AuthnRejection>,
}

impl HandlerOutcome {
    pub(crate) fn metric_label(&self) -> &'static str {
        match self {
            Self::Accepted(..) => "accepted",
            Self::Rejected(rejection) | Self::Restricted(rejection) => rejection.as_str(),
            Self::Busy => "busy",
            Self::Unavailable(_) => "unavailable",
        }
    }
}

/// The answer of the chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthnOutcome {
    /// The credential is right.
    Accepted {
        /// The user.
        principal: Account,
        /// The name of the handler that accepted it.
        handler: &'static str,
        /// A notice about the user's password.
        expiry_warning: Option<ExpiryWarning>,
        /// The sources of attributes that did not answer in full.
        incomplete_sources: Vec<IncompleteSource>,
        /// The stable id of the account.
        account_id: AccountId,
        /// Changes with the password; `None` if the source does not show that.
        password_version: Option<PasswordVersion>,
    },
    /// No handler accepts the credential.
    Rejected(AuthnRejection),
    /// The password is right but the user cannot sign in, and may learn why.
    Restricted {
        /// The reason.
        rejection: AuthnRejection,
        /// Whether the user can help themselves with [`crate::AuthenticatorChain::change_password`].
        can_change: bool,
    },
    /// No decision is possible now, and why, for operators; the same credential may be accepted later.
    Unavailable(String),
}

/// The result of a change of password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PasswordChangeOutcome {
    /// The new password is in force.
    Changed,
    /// The old one is wrong, or the account cannot be used.
    Rejected,
    /// The rules of the source do not allow the new password.
    PolicyViolation(PasswordViolation),
    /// Passwords cannot be changed here.
    Unsupported,
    /// The source does not answer.
    Unavailable,
}
