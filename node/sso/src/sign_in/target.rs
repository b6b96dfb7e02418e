//! The application that somebody signs in for, whatever protocol it speaks.
//!
//! A protocol finds the application that a request for the login page names, and takes the browser there after the
//! sign-in. What is between them, such as forms, sessions and tickets, is the same for all protocols.

use std::fmt::Debug;
use std::sync::Arc;

use axum::response::Response;
use castor_proto::ids::WallMs;
use castor_user::UserName;

use super::front_logout::LogoutHop;
use super::gate::{IssuedTicket, TicketDestination};
use super::request::RequestContext;
use crate::consents::ConsentRequest;
use castor_ops::audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_services::RegisteredService;
use castor_services::user_view::UserView;
use castor_web::flow::FlowState;
use castor_web::form::FormError;
use castor_web::pages::ServiceInfo;

/// A protocol by which applications send people to the login page.
pub trait ProtocolAdapter: Debug + Send + Sync {
    /// The application that the parameters of a login request name; `None` if they are those of another protocol.
    fn find_target(
        &self,
        context: &RequestContext<'_>,
        flow: &FlowState,
    ) -> Option<Result<LoginTarget, LoginRefusal>>;

    /// What people read as the name of an application of which they were told; `None` if it is unknown, or of another protocol.
    fn display_name(&self, _context: &RequestContext<'_>, _service: &str) -> Option<String> {
        None
    }

    /// Writes the message of an errand after a logout. `is_partial` says whether some applications or nodes do not know
    /// of the logout. `None` if it is an errand of another protocol, or cannot be done now.
    fn logout_hop(
        &self,
        _context: &RequestContext<'_>,
        _task: &str,
        _is_partial: bool,
    ) -> Option<LogoutHop> {
        None
    }
}

/// Takes a browser from the login page to an application.
pub trait ServiceResponder: Debug + Send + Sync {
    /// Goes to the application with the ticket that was granted for it.
    fn send_ticket(&self, context: &RequestContext<'_>, ticket: &IssuedTicket<'_>) -> Response;

    /// Goes back to the application without a ticket.
    fn send_without_ticket(&self, context: &RequestContext<'_>, reason: NoTicketReason)
    -> Response;

    /// The other spelling of the user's name, if the service would get an identifier that was stored for that spelling.
    fn find_conflicting_name(
        &self,
        _context: &RequestContext<'_>,
        _user: &UserName,
    ) -> Option<String> {
        None
    }

    /// What the application learns about somebody who typed the password at this time; `None` if nobody has to allow it, or to
    /// be told.
    fn consent_request(
        &self,
        _context: &RequestContext<'_>,
        _user: UserView<'_>,
        _authenticated_at: WallMs,
    ) -> Option<ConsentRequest> {
        None
    }

    /// What people read about the application beside what it learns, and the address that gets it; `None` if the definition says it.
    fn recipient(&self, _context: &RequestContext<'_>) -> Option<(ServiceInfo, &str)> {
        None
    }

    /// The same request for the login page, now that the person has typed the password for it; `None` if it has not changed.
    fn flow_after_password(&self, _context: &RequestContext<'_>) -> Option<FlowState> {
        None
    }

    /// If the service wants the user to choose an account: the same request for a login with another one.
    fn flow_for_other_account(&self, _context: &RequestContext<'_>) -> Option<FlowState> {
        None
    }

    /// The name that the person probably types.
    fn login_hint(&self) -> Option<&str> {
        None
    }
}

/// Why the browser goes back to an application without a ticket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoTicketReason {
    /// The application asked that no page is shown, but one would be necessary.
    InteractionRequired,
    /// The same, and the page would ask what the application may learn.
    ConsentRequired,
    /// The person does not allow what the application would learn.
    Declined,
    /// The person may not use the application.
    AccessDenied,
}

/// An application that a person wants to use.
#[derive(Debug, Clone)]
pub struct LoginTarget {
    /// What the application calls itself, such as its service URL. Tickets are issued for it.
    pub address: String,
    /// Its definition.
    pub service: Arc<RegisteredService>,
    /// Whether the application requires fresh credentials, whatever the rest of the request says.
    pub renew: bool,
    /// The way there.
    pub responder: Arc<dyn ServiceResponder>,
}

/// Why a login request is refused.
#[derive(Debug)]
pub enum LoginRefusal {
    /// The request is malformed; the text says how.
    Malformed(String),
    /// The application is not registered, or is closed now.
    ServiceNotAllowed,
    /// The request does not come from the application that it names.
    Untrusted,
    /// The application is closed now, and its definition names another URL for its users.
    Redirect(String),
    /// Castor could not answer the application after the sign-in.
    NotConfigured,
    /// The server that knows the service does not answer. The user should try again.
    Unavailable,
}

impl From<FormError> for LoginRefusal {
    fn from(error: FormError) -> Self {
        Self::Malformed(error.to_string())
    }
}

impl LoginTarget {
    pub fn destination(&self) -> TicketDestination<'_> {
        TicketDestination {
            address: &self.address,
            service: &self.service,
        }
    }
}

impl RequestContext<'_> {
    /// What people read as the name of an application of which they were told.
    pub fn notice_display_name(&self, service: &str) -> Option<String> {
        let mut protocols = self.sso.protocols.iter();
        protocols.find_map(|protocol| protocol.display_name(self, service))
    }

    /// Checks that a service may be used at all with this request.
    ///
    /// # Errors
    /// It may not. That is recorded.
    pub fn check_open(
        &self,
        address: &str,
        service: &RegisteredService,
    ) -> Result<(), LoginRefusal> {
        if service.allows_request(&self.access_request()) {
            return Ok(());
        }
        let details = RefusalDetails::new(RefusalReason::Closed, Some(address));
        self.audit_refusal(
            AuditAction::ServiceAccessEnforcementTriggered,
            None,
            format!("closed: {address}"),
            details,
        );
        let redirect_url = service.access.unauthorized_redirect_url();
        Err(redirect_url.map_or(LoginRefusal::ServiceNotAllowed, |url| {
            LoginRefusal::Redirect(url.to_owned())
        }))
    }

    /// Records that no definition covers an application.
    pub fn refuse_unregistered(&self, address: &str) -> LoginRefusal {
        self.audit_refusal(
            AuditAction::ServiceAccessEnforcementTriggered,
            None,
            format!("not registered: {address}"),
            RefusalDetails::new(RefusalReason::NotRegistered, Some(address)),
        );
        LoginRefusal::ServiceNotAllowed
    }
}
