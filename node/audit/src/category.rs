//! Classifies audit actions, for the in-memory buffers and the console's filters.

use super::AuditAction;

/// A class of events that has its own buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventCategory {
    /// Refused requests and other failures.
    Failure,
    /// Logins, logouts, and changes by users and operators.
    Activity,
    /// Tickets, tokens, assertions and bookkeeping, which outnumber all other events.
    Routine,
}

impl EventCategory {
    /// Every category.
    pub const ALL: [Self; 3] = [Self::Failure, Self::Activity, Self::Routine];
}

impl AuditAction {
    /// Finds an action by its name in the audit log.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .map(|(action, _)| *action)
            .find(|action| action.name() == name)
    }

    /// Returns the category of the action.
    pub fn category(self) -> EventCategory {
        match self {
            Self::AuthenticationFailed
            | Self::ThrottledLoginAttempt
            | Self::PasswordExpired
            | Self::PasswordMustChange
            | Self::AccountExpired
            | Self::AccountDisabled
            | Self::AccountLocked
            | Self::AccountOutsideHours
            | Self::AccountWrongLocation
            | Self::PasswordNotChanged
            | Self::PasswordResetRefused
            | Self::ChangePasswordFailed
            | Self::ChangePasswordUnconfirmed
            | Self::PasswordMailFailed
            | Self::SecondFactorFailed
            | Self::MfaMailFailed
            | Self::TicketGrantingTicketNotCreated
            | Self::ServiceTicketNotCreated
            | Self::ServiceTicketValidateFailed
            | Self::ProxyGrantingTicketNotCreated
            | Self::ProxyTicketNotCreated
            | Self::ServiceAccessEnforcementTriggered
            | Self::SamlResponseFailed
            | Self::SamlRequestFailed
            | Self::SamlErrorReported
            | Self::TokensNotCreated
            | Self::TokenRefused
            | Self::ConsentDeclined
            | Self::SessionsPending
            | Self::SessionsLost
            | Self::LogoutFailed => EventCategory::Failure,
            Self::ServiceTicketCreated
            | Self::ServiceTicketValidated
            | Self::ProxyGrantingTicketCreated
            | Self::ProxyTicketCreated
            | Self::SamlResponseCreated
            | Self::TokensCreated => EventCategory::Routine,
            _ if self.is_bookkeeping() => EventCategory::Routine,
            _ => EventCategory::Activity,
        }
    }

    /// Returns whether the event is a step of a password change or reset.
    pub fn is_password_change(self) -> bool {
        matches!(
            self,
            Self::PasswordChanged
                | Self::PasswordNotChanged
                | Self::PasswordResetRequested
                | Self::PasswordResetRefused
                | Self::ChangePasswordSuccess
                | Self::ChangePasswordFailed
                | Self::ChangePasswordUnconfirmed
                | Self::PasswordMailSent
                | Self::PasswordMailFailed
        )
    }

    /// Returns whether the event only announces a login, or records that an operator has read
    /// something.
    pub fn is_bookkeeping(self) -> bool {
        matches!(
            self,
            Self::AuthenticationEventTriggered
                | Self::ConsentsListed
                | Self::SessionsListed
                | Self::TicketsListed
                | Self::AuditListed
                | Self::AttributesShown
                | Self::SecondFactorsListed
                | Self::ThrottlesListed
        )
    }
}
