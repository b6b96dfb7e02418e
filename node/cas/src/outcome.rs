//! The result of a validation, independent of its format.

use castor_cluster::tickets::Refusal;
use castor_ops::audit::Reason;

/// The error codes of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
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
    /// The URL for the proxy-granting ticket is malformed or did not accept it.
    InvalidProxyCallback,
    /// The server cannot decide now.
    InternalError,
}

impl Code {
    /// The code as sent.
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

/// What services learn about the authentication in addition to its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthenticationFacts {
    /// Whether the session is a remembered one.
    pub long_term: bool,
    /// Whether the user presented credentials for this very ticket.
    pub new_login: bool,
}

/// The content of a successful answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Success {
    /// The user name.
    pub user: String,
    /// Released attributes, in order.
    pub attributes: Vec<(String, Vec<String>)>,
    /// Facts about the authentication, if the definition releases them.
    pub facts: Option<AuthenticationFacts>,
    /// When the credentials were accepted, in UTC as ISO 8601 with milliseconds. SAML answers always have it.
    pub authenticated_at: String,
    /// The identifier under which a proxy-granting ticket was delivered.
    pub pgt_iou: Option<String>,
    /// The proxies in the chain, newest first.
    pub proxies: Vec<String>,
}

/// A refusal. The text is never blank, because some clients decide by it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The error code.
    pub code: Code,
    /// The text for users.
    pub text: String,
    /// A more detailed reason, for the audit record only, because clients must not learn which things exist.
    pub why: Option<String>,
    /// The reason for the support desk.
    pub class: Reason,
}

impl Failure {
    fn because(self, why: impl Into<String>) -> Self {
        Self {
            why: Some(why.into()),
            ..self
        }
    }

    /// The reason for the audit record.
    pub fn reason(&self) -> &str {
        self.why.as_deref().unwrap_or(&self.text)
    }
}

/// The result of a validation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The ticket is valid.
    Success(Box<Success>),
    /// The ticket is refused.
    Failure(Failure),
}

impl Outcome {
    fn failure(code: Code, class: Reason, text: impl Into<String>) -> Self {
        Self::Failure(Failure {
            code,
            text: text.into(),
            why: None,
            class,
        })
    }

    /// Adds a reason for the audit record.
    #[must_use]
    pub fn because(self, why: impl Into<String>) -> Self {
        match self {
            Self::Success(_) => self,
            Self::Failure(failure) => Self::Failure(failure.because(why)),
        }
    }

    /// Parameters are missing.
    pub fn missing_parameters() -> Self {
        let text = "'service' and 'ticket' parameters are both required";
        Self::failure(Code::InvalidRequest, Reason::MalformedRequest, text)
    }

    /// A SAML validation without a service.
    pub fn missing_target() -> Self {
        let text = "The parameter 'TARGET' is required";
        Self::failure(Code::InvalidRequest, Reason::MalformedRequest, text)
    }

    /// Parameters that cannot be parsed.
    pub fn bad_request(says: impl std::fmt::Display) -> Self {
        let text = format!("The request is malformed: {says}");
        Self::failure(Code::InvalidRequest, Reason::MalformedRequest, text)
    }

    /// The ticket is not valid. The text repeats the beginning of what was sent, so that administrators can find it in
    /// logs.
    pub fn not_recognized(ticket: &str) -> Self {
        let shown: String = ticket.chars().take(64).collect();
        let text = format!("Ticket '{shown}' not recognized");
        Self::failure(Code::InvalidTicket, Reason::UnknownTicket, text)
            .because("invalid ticket format")
    }

    /// Why the ticket is refused, in the terms of the protocol.
    pub fn refused(ticket: &str, refusal: Refusal) -> Self {
        let class = match refusal {
            Refusal::Unknown => Reason::UnknownTicket,
            Refusal::Forgotten => Reason::ForgottenTicket,
            Refusal::Used => Reason::UsedTicket,
            Refusal::Expired => Reason::ExpiredTicket,
            Refusal::SessionEnded => Reason::SessionEnded,
        };
        // The text must not show whether a guessed id ever existed.
        let refused = Self::not_recognized(ticket).because(refusal.as_str());
        refused.classed(class)
    }

    fn classed(self, class: Reason) -> Self {
        match self {
            Self::Success(_) => self,
            Self::Failure(failure) => Self::Failure(Failure { class, ..failure }),
        }
    }

    /// A ticket of a kind that this endpoint does not validate.
    pub fn wrong_kind(ticket: &str) -> Self {
        let shown: String = ticket.chars().take(64).collect();
        let text = format!(
            "Ticket '{shown}' cannot be validated here; a proxy ticket is at /proxyValidate"
        );
        Self::failure(Code::InvalidTicket, Reason::WrongKind, text)
            .because("this endpoint does not validate this ticket type")
    }

    /// The service requires fresh credentials.
    pub fn not_from_new_login(ticket: &str) -> Self {
        let shown: String = ticket.chars().take(64).collect();
        let text = format!("Ticket '{shown}' was not issued on presentation of credentials");
        Self::failure(Code::InvalidTicket, Reason::NotFresh, text)
            .because("`renew` requires a ticket from a new login")
    }

    /// The ticket was issued for another service, and is used up.
    pub fn other_service() -> Self {
        let text = "The ticket was issued for another service than the one supplied";
        Self::failure(Code::InvalidService, Reason::OtherApplication, text)
    }

    /// The service is not registered, or the user may not use it.
    pub fn unauthorized(class: Reason) -> Self {
        let text = "The service is not authorized to use CAS";
        Self::failure(Code::UnauthorizedService, class, text)
    }

    /// The URL for the proxy-granting ticket did not accept it. The service ticket is used up.
    pub fn invalid_proxy_callback() -> Self {
        Self::failure(
            Code::InvalidProxyCallback,
            Reason::CallbackFailed,
            "The proxy callback URL could not be reached over verified TLS, or did not accept",
        )
    }

    /// The URL for the proxy-granting ticket is ambiguous. The service ticket is used up.
    pub fn malformed_proxy_callback() -> Self {
        Self::failure(
            Code::InvalidProxyCallback,
            Reason::CallbackRefused,
            "The proxy callback URL is malformed, or has `.` or `..` in its path",
        )
    }

    /// No decision is possible now.
    pub fn undecided() -> Self {
        Self::failure(
            Code::InternalError,
            Reason::NotNow,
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
    Failure(Failure),
}

impl ProxyOutcome {
    fn failure(code: Code, class: Reason, text: impl Into<String>) -> Self {
        Self::Failure(Failure {
            code,
            text: text.into(),
            why: None,
            class,
        })
    }

    /// Adds a reason for the audit record.
    #[must_use]
    pub fn because(self, why: impl Into<String>) -> Self {
        match self {
            Self::Success(_) => self,
            Self::Failure(failure) => Self::Failure(failure.because(why)),
        }
    }

    /// Parameters are missing.
    pub fn missing_parameters() -> Self {
        let text = "'pgt' and 'targetService' parameters are both required";
        Self::failure(Code::InvalidRequest, Reason::MalformedRequest, text)
    }

    /// Parameters that cannot be parsed.
    pub fn bad_request(says: impl std::fmt::Display) -> Self {
        let text = format!("The request is malformed: {says}");
        Self::failure(Code::InvalidRequest, Reason::MalformedRequest, text)
    }

    /// The proxy-granting ticket is unknown. The text does not repeat what was sent, because it may be a credential.
    pub fn not_recognized() -> Self {
        Self::failure(
            Code::InvalidTicket,
            Reason::UnknownProxy,
            "The proxy-granting ticket is not recognized",
        )
    }

    /// The service may not use proxy tickets.
    pub fn may_not_proxy() -> Self {
        Self::failure(
            Code::UnauthorizedServiceProxy,
            Reason::MayNotProxy,
            "The application is not authorized to proxy",
        )
    }

    /// The target is not registered, or the user may not use it.
    pub fn unauthorized(class: Reason) -> Self {
        Self::failure(
            Code::UnauthorizedService,
            class,
            "The target service is not authorized to use CAS",
        )
    }

    /// No decision is possible now.
    pub fn undecided() -> Self {
        Self::failure(
            Code::InternalError,
            Reason::NotNow,
            "No proxy ticket can be issued at the moment; try again",
        )
    }
}
