//! The reasons for which the gate denies a request.

use super::HookStop;
use crate::sign_in::credentials::audit_reason;
use crate::sign_in::request::ClientInfo;
use castor_audit::{RefusalDetails, RefusalReason};
use castor_authn::AuthnRejection;
use castor_cluster::tickets::{TicketError, TicketRejection};
use castor_services::factors::Factor;
use castor_user::UnknownCause;

/// Limits how much of the hook's text is quoted in the audit log.
const MAX_HOOK_TEXT_CHARS: usize = 200;

/// A denial by the gate. The message is meant for the audit log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// The service is disabled or expired, or does not allow this request.
    #[error("closed, or not open to such a request")]
    ServiceClosed,
    /// The service was disabled or deleted after the credential was issued.
    #[error("the service was disabled or deleted after it was issued")]
    GenerationEnded,
    /// The definition of the service does not allow this kind of credential.
    #[error("{0}")]
    NotPermitted(&'static str),
    /// The given access rule denies the user. Only operators may see the rule.
    #[error("access refused")]
    AccessRefused(String),
    /// An access rule needs values that the session lacks.
    #[error("the attribute {attribute} is unknown: {cause}")]
    UnknownAttribute {
        /// The name of the attribute.
        attribute: String,
        /// Why its values are missing.
        cause: UnknownCause,
    },
    /// The user needs one of these factors.
    #[error("needs a second factor")]
    FactorMissing(Vec<Factor>),
    /// The service does not accept this session without a new login.
    #[error("it requires fresh credentials")]
    LoginRequired,
    /// The credentials are not those of the session's user.
    #[error("the session belongs to another user")]
    OtherUser,
    /// The user name belongs to another account now.
    #[error("its user name has another owner now")]
    OtherOwner,
    /// The user's sessions were ended, or the password was changed, after the first factor.
    #[error("the user's sessions were ended, or the password was changed, during the login")]
    LoginRevoked,
    /// The password was changed outside Castor after the login.
    #[error("the password was changed outside Castor")]
    PasswordChanged,
    /// The account is disabled or gone.
    #[error("the account may not be used: {}", .0.as_str())]
    AccountEnded(AuthnRejection),
    /// The account or its attributes cannot be checked now.
    #[error("the account cannot be checked: a source does not answer")]
    SourceDown,
    /// The service ticket or code is not valid.
    #[error("the ticket or code: {}", .0.as_str())]
    Ticket(TicketRejection),
    /// The token has expired or was revoked.
    #[error("its grant has ended")]
    GrantEnded,
    /// The session or grant is unknown, but a journal may still have it.
    #[error("its session may be in a journal that has not been restored yet")]
    RestorePending,
    /// A refresh token was used again after its rotation.
    #[error("the refresh token was reused after rotation, so all tokens of its grant are revoked")]
    TokenReused,
    /// The user has revoked the consent.
    #[error("the user has revoked consent")]
    ConsentRevoked,
    /// The login hook has stopped the user.
    #[error(transparent)]
    Hook(#[from] HookStop),
    /// The session has ended, or the ticket operation failed.
    #[error(transparent)]
    Cluster(#[from] TicketError),
}

impl Denial {
    /// The session has ended.
    pub const SESSION_ENDED: Self = Self::Cluster(TicketError::SessionEnded);
    /// This node cannot decide; another one may.
    pub const UNDECIDED: Self = Self::Cluster(TicketError::Unavailable);

    /// Returns whether a retry may succeed. If so, the client must keep its credential.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::SourceDown
                | Self::RestorePending
                | Self::Hook(HookStop::Failed(_))
                | Self::Cluster(TicketError::Unavailable | TicketError::Full)
        )
    }

    /// Returns the reason that the help desk sees.
    pub fn reason(&self) -> RefusalReason {
        match self {
            Self::ServiceClosed => RefusalReason::Closed,
            Self::OtherOwner => RefusalReason::OtherOwner,
            Self::NotPermitted(_) => RefusalReason::GrantNotAllowed,
            Self::AccessRefused(_) | Self::OtherUser => RefusalReason::AccessRefused,
            Self::UnknownAttribute { .. } => RefusalReason::UnknownAttribute,
            Self::FactorMissing(_) | Self::Hook(HookStop::FactorRequired) => {
                RefusalReason::FactorRequired
            }
            Self::Hook(HookStop::Denied(_)) => RefusalReason::HookDenied,
            Self::Hook(HookStop::Interrupt(_)) => RefusalReason::HookInterrupt,
            Self::Hook(HookStop::Failed(_)) => RefusalReason::HookFailed,
            Self::LoginRequired => RefusalReason::NotFresh,
            Self::AccountEnded(rejection) => audit_reason(*rejection),
            Self::Ticket(_)
            | Self::GenerationEnded
            | Self::GrantEnded
            | Self::TokenReused
            | Self::ConsentRevoked => RefusalReason::WrongGrant,
            Self::LoginRevoked
            | Self::PasswordChanged
            | Self::Cluster(TicketError::SessionEnded) => RefusalReason::SessionEnded,
            Self::Cluster(TicketError::Full) => RefusalReason::Full,
            Self::Cluster(TicketError::SessionLimit) => RefusalReason::TooManySessions,
            Self::SourceDown | Self::RestorePending | Self::Cluster(TicketError::Unavailable) => {
                RefusalReason::Unavailable
            }
            Self::Cluster(TicketError::TooLarge | TicketError::Field(_)) => RefusalReason::TooLarge,
        }
    }

    /// Returns the access rule that denied the user.
    pub(super) fn rule(&self) -> Option<String> {
        match self {
            Self::AccessRefused(rule) if !rule.is_empty() => Some(rule.clone()),
            _ => None,
        }
    }

    /// Like [`Self::audit_details`], but marks an interrupt as pending if the client is a browser,
    /// which can continue after it.
    pub(super) fn audit_details_for(
        &self,
        client: &ClientInfo,
        service: Option<&str>,
    ) -> RefusalDetails {
        RefusalDetails {
            is_pending: client.api_protocol.is_none()
                && matches!(self, Self::Hook(HookStop::Interrupt(_))),
            ..self.audit_details(service)
        }
    }

    /// Returns the reason and any further details for the audit event.
    pub(super) fn audit_details(&self, service: Option<&str>) -> RefusalDetails {
        let details = RefusalDetails {
            rule: self.rule(),
            ..RefusalDetails::new(self.reason(), service)
        };
        match self {
            Self::Hook(HookStop::Denied(text)) => {
                details.with_detail(&text.chars().take(MAX_HOOK_TEXT_CHARS).collect::<String>())
            }
            Self::UnknownAttribute { .. }
            | Self::SourceDown
            | Self::Hook(_)
            | Self::LoginRevoked => details.with_detail(&self.to_string()),
            _ => details,
        }
    }
}
