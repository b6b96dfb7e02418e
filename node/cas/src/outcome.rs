//! The result of a validation, independent of its format.

use castor_audit::RefusalReason;
use castor_cluster::tickets::TicketRejection;
use castor_services::credentials::LoginCredentials;

/// When the user logged in.
pub(crate) const AUTHENTICATION_DATE: &str = "authenticationDate";
/// Whether the session is a remember-me session.
pub(crate) const LONG_TERM: &str = "longTermAuthenticationRequestTokenUsed";
/// Whether the user presented credentials for the ticket.
pub(crate) const NEW_LOGIN: &str = "isFromNewLogin";
const CREDENTIAL_TYPE: &str = "credentialType";
const CREDENTIAL_ATTRIBUTES: [&str; 3] = [
    CREDENTIAL_TYPE,
    "authenticationMethod",
    "successfulAuthenticationHandlers",
];

/// The error codes of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CasErrorCode {
    /// A parameter is missing, repeated or unreadable.
    InvalidRequest,
    /// The ticket is unknown, expired, used, of another kind, or not from a new login.
    InvalidTicket,
    /// The ticket was issued for another service.
    InvalidService,
    /// The service is not registered, or the user may not use it.
    UnauthorizedService,
    /// The service may not use proxy tickets.
    UnauthorizedServiceProxy,
    /// The proxy callback URL is malformed, or the callback did not accept the proxy-granting
    /// ticket.
    InvalidProxyCallback,
    /// The server cannot decide now.
    InternalError,
}

impl CasErrorCode {
    /// Returns the code as it appears in responses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::InvalidRequest => "INVALID_REQUEST",
            Self::InvalidTicket => "INVALID_TICKET",
            Self::InvalidService => "INVALID_SERVICE",
            Self::UnauthorizedService => "UNAUTHORIZED_SERVICE",
            Self::UnauthorizedServiceProxy => "UNAUTHORIZED_SERVICE_PROXY",
            Self::InvalidProxyCallback => "INVALID_PROXY_CALLBACK",
            Self::InternalError => "INTERNAL_ERROR",
        }
    }
}

/// The details of an authentication that are released in addition to its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthenticationFacts {
    /// Whether this is a remember-me session.
    pub long_term: bool,
    /// Whether the user presented credentials for this ticket.
    pub new_login: bool,
    /// The credentials with which the user logged in.
    pub credentials: LoginCredentials,
}

impl AuthenticationFacts {
    /// Returns the attributes that describe the credentials, each with one value for each factor.
    pub fn credential_attributes(
        &self,
    ) -> impl Iterator<Item = (&'static str, impl Iterator<Item = &str>)> {
        CREDENTIAL_ATTRIBUTES.into_iter().map(move |name| {
            let values = self.credentials.iter().map(move |credential| match name {
                CREDENTIAL_TYPE => credential.class,
                _ => &*credential.handler,
            });
            (name, values)
        })
    }
}

/// The content of a successful response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidationSuccess {
    /// The user name.
    pub user: String,
    /// Released attributes, in order.
    pub attributes: Vec<(String, Vec<String>)>,
    /// Facts about the authentication, if the definition releases them.
    pub facts: Option<AuthenticationFacts>,
    /// When the credentials were accepted, in UTC as ISO 8601 with milliseconds. SAML responses
    /// always include it.
    pub authenticated_at: String,
    /// The identifier under which a proxy-granting ticket was delivered.
    pub pgt_iou: Option<String>,
    /// The proxies in the chain, newest first.
    pub proxies: Vec<String>,
}

impl ValidationSuccess {
    /// Returns the released attributes, without those that could pass for one of the `facts`.
    pub(crate) fn user_attributes(&self) -> impl Iterator<Item = &(String, Vec<String>)> {
        let is_fact = |name: &str| {
            let mut facts = [AUTHENTICATION_DATE, LONG_TERM, NEW_LOGIN]
                .iter()
                .chain(&CREDENTIAL_ATTRIBUTES);
            facts.any(|fact| fact.eq_ignore_ascii_case(name))
        };
        let attributes = self.attributes.iter();
        attributes.filter(move |(name, _)| self.facts.is_none() || !is_fact(name))
    }
}

/// A failure response. The text is never blank, because some clients use it to detect a failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CasFailure {
    /// The error code.
    pub code: CasErrorCode,
    /// The text for users.
    pub text: String,
    /// A more specific cause. It goes only to the audit log, so that clients cannot probe for
    /// tickets or services.
    pub detail: Option<String>,
    /// The reason that the help desk sees.
    pub reason: RefusalReason,
}

impl CasFailure {
    fn with_detail(self, detail: impl Into<String>) -> Self {
        Self {
            detail: Some(detail.into()),
            ..self
        }
    }

    /// Returns the text for the audit log.
    pub fn audit_text(&self) -> &str {
        self.detail.as_deref().unwrap_or(&self.text)
    }
}

/// The result of a validation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ValidationOutcome {
    /// The ticket is valid.
    Success(Box<ValidationSuccess>),
    /// The ticket is refused.
    Failure(CasFailure),
}

impl ValidationOutcome {
    fn failure(code: CasErrorCode, reason: RefusalReason, text: impl Into<String>) -> Self {
        Self::Failure(CasFailure {
            code,
            text: text.into(),
            detail: None,
            reason,
        })
    }

    /// Adds a detail for the audit log.
    #[must_use]
    pub fn with_detail(self, detail: impl Into<String>) -> Self {
        match self {
            Self::Success(_) => self,
            Self::Failure(failure) => Self::Failure(failure.with_detail(detail)),
        }
    }

    /// Reports that required parameters are missing.
    pub fn missing_parameters() -> Self {
        let text = "'service' and 'ticket' parameters are both required";
        Self::failure(
            CasErrorCode::InvalidRequest,
            RefusalReason::MalformedRequest,
            text,
        )
    }

    /// Reports that a SAML validation names no service.
    pub fn missing_target() -> Self {
        let text = "The parameter 'TARGET' is required";
        Self::failure(
            CasErrorCode::InvalidRequest,
            RefusalReason::MalformedRequest,
            text,
        )
    }

    /// Reports that the parameters cannot be parsed.
    pub fn bad_request(error: impl std::fmt::Display) -> Self {
        let text = format!("The request is malformed: {error}");
        Self::failure(
            CasErrorCode::InvalidRequest,
            RefusalReason::MalformedRequest,
            text,
        )
    }

    /// Reports an invalid ticket. The text quotes its beginning, so that administrators can find it
    /// in logs.
    pub fn not_recognized(ticket: &str) -> Self {
        let excerpt: String = ticket.chars().take(64).collect();
        let text = format!("Ticket '{excerpt}' not recognized");
        Self::failure(
            CasErrorCode::InvalidTicket,
            RefusalReason::UnknownTicket,
            text,
        )
        .with_detail("invalid ticket format")
    }

    /// Converts a refusal by the ticket registry.
    pub fn refused(ticket: &str, rejection: TicketRejection) -> Self {
        let reason = match rejection {
            TicketRejection::Unknown => RefusalReason::UnknownTicket,
            TicketRejection::Forgotten => RefusalReason::ForgottenTicket,
            TicketRejection::AlreadyUsed => RefusalReason::UsedTicket,
            TicketRejection::Expired => RefusalReason::ExpiredTicket,
            TicketRejection::SessionEnded => RefusalReason::SessionEnded,
        };
        // The text must not show whether a guessed id ever existed.
        let outcome = Self::not_recognized(ticket).with_detail(rejection.as_str());
        outcome.with_reason(reason)
    }

    fn with_reason(self, reason: RefusalReason) -> Self {
        match self {
            Self::Success(_) => self,
            Self::Failure(failure) => Self::Failure(CasFailure { reason, ..failure }),
        }
    }

    /// Reports a kind of ticket that this endpoint does not validate.
    pub fn wrong_kind(ticket: &str) -> Self {
        let excerpt: String = ticket.chars().take(64).collect();
        let text = format!(
            "Ticket '{excerpt}' cannot be validated here; a proxy ticket is at /proxyValidate"
        );
        Self::failure(CasErrorCode::InvalidTicket, RefusalReason::WrongKind, text)
            .with_detail("this endpoint does not validate this ticket type")
    }

    /// Reports that `renew` was requested, but the ticket is not from a new login.
    pub fn not_from_new_login(ticket: &str) -> Self {
        let excerpt: String = ticket.chars().take(64).collect();
        let text = format!("Ticket '{excerpt}' was not issued on presentation of credentials");
        Self::failure(CasErrorCode::InvalidTicket, RefusalReason::NotFresh, text)
            .with_detail("`renew` requires a ticket from a new login")
    }

    /// Reports that the ticket was issued for another service. It is consumed nonetheless.
    pub fn service_mismatch() -> Self {
        let text = "The ticket was issued for another service than the one supplied";
        Self::failure(
            CasErrorCode::InvalidService,
            RefusalReason::ServiceMismatch,
            text,
        )
    }

    /// The service is not registered, or the user may not use it.
    pub fn unauthorized(reason: RefusalReason) -> Self {
        let text = "The service is not authorized to use CAS";
        Self::failure(CasErrorCode::UnauthorizedService, reason, text)
    }

    /// Reports that the proxy callback did not accept the proxy-granting ticket. The service ticket
    /// is consumed nonetheless.
    pub fn invalid_proxy_callback() -> Self {
        Self::failure(
            CasErrorCode::InvalidProxyCallback,
            RefusalReason::CallbackFailed,
            "The proxy callback URL could not be reached over verified TLS, or did not accept",
        )
    }

    /// Reports a malformed proxy callback URL. The service ticket is consumed nonetheless.
    pub fn malformed_proxy_callback() -> Self {
        Self::failure(
            CasErrorCode::InvalidProxyCallback,
            RefusalReason::CallbackRefused,
            "The proxy callback URL is malformed, or has `.` or `..` in its path",
        )
    }

    /// Reports a temporary failure, after which the client can retry.
    pub fn undecided() -> Self {
        Self::failure(
            CasErrorCode::InternalError,
            RefusalReason::Unavailable,
            "The ticket cannot be validated at the moment; try again",
        )
    }
}

/// The result of a request for a proxy ticket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProxyOutcome {
    /// The proxy ticket.
    Success(String),
    /// The request is refused.
    Failure(CasFailure),
}

impl ProxyOutcome {
    fn failure(code: CasErrorCode, reason: RefusalReason, text: impl Into<String>) -> Self {
        Self::Failure(CasFailure {
            code,
            text: text.into(),
            detail: None,
            reason,
        })
    }

    /// Adds a detail for the audit log.
    #[must_use]
    pub fn with_detail(self, detail: impl Into<String>) -> Self {
        match self {
            Self::Success(_) => self,
            Self::Failure(failure) => Self::Failure(failure.with_detail(detail)),
        }
    }

    /// Reports that required parameters are missing.
    pub fn missing_parameters() -> Self {
        let text = "'pgt' and 'targetService' parameters are both required";
        Self::failure(
            CasErrorCode::InvalidRequest,
            RefusalReason::MalformedRequest,
            text,
        )
    }

    /// Reports that the parameters cannot be parsed.
    pub fn bad_request(error: impl std::fmt::Display) -> Self {
        let text = format!("The request is malformed: {error}");
        Self::failure(
            CasErrorCode::InvalidRequest,
            RefusalReason::MalformedRequest,
            text,
        )
    }

    /// Reports an unknown proxy-granting ticket. The text does not repeat what was sent, because it
    /// may be a credential.
    pub fn not_recognized() -> Self {
        Self::failure(
            CasErrorCode::InvalidTicket,
            RefusalReason::UnknownProxy,
            "The proxy-granting ticket is not recognized",
        )
    }

    /// The service may not use proxy tickets.
    pub fn may_not_proxy() -> Self {
        Self::failure(
            CasErrorCode::UnauthorizedServiceProxy,
            RefusalReason::MayNotProxy,
            "The application is not authorized to proxy",
        )
    }

    /// Reports that the target is not registered, or that the user may not use it.
    pub fn unauthorized(reason: RefusalReason) -> Self {
        Self::failure(
            CasErrorCode::UnauthorizedService,
            reason,
            "The target service is not authorized to use CAS",
        )
    }

    /// Reports a temporary failure, after which the client can retry.
    pub fn undecided() -> Self {
        Self::failure(
            CasErrorCode::InternalError,
            RefusalReason::Unavailable,
            "No proxy ticket can be issued at the moment; try again",
        )
    }
}
