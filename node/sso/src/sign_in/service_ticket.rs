//! Grants a service ticket within a session, for browsers, forms and REST clients.

use castor_proto::ticket::{Principal, St, TicketId};

use super::request::{RequestContext, log_ticket};
use castor_cluster::tickets::{Look, Session, TicketError};
use castor_ops::audit::{Action, Reason, Why};
use castor_services::RegisteredService;
use castor_services::access::Access;

/// Why no ticket was granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotGranted {
    /// The person may not use the application.
    Access,
    /// The ticket could not be created.
    Ticket(TicketError),
}

/// The application that gets a ticket, and what it calls itself.
#[derive(Clone, Copy)]
pub struct Destination<'a> {
    pub address: &'a str,
    pub registered: &'a RegisteredService,
}

impl Destination<'_> {
    /// The content of a ticket for this application.
    pub fn service(&self, from_new_login: bool) -> St {
        St {
            service: self.address.to_owned(),
            registered_service: self.registered.id,
            from_new_login,
        }
    }
}

/// A request for a ticket: the session and the application.
pub struct ServiceTicketRequest<'a> {
    pub to: Destination<'a>,
    pub session: &'a Session,
    /// The person presented credentials for this very ticket.
    pub from_new_login: bool,
}

impl RequestContext<'_> {
    /// Grants a service ticket, and records the result.
    pub async fn grant(&self, wish: &ServiceTicketRequest<'_>) -> Result<TicketId, NotGranted> {
        let ServiceTicketRequest { to, session, .. } = *wish;
        let who = session.tgt.principal.id.as_str();
        let principal = self.principal_for_request(&session.tgt.principal);
        let admitted = self.admit(to, &principal, &session.tgt.handler);
        admitted.map_err(|_| NotGranted::Access)?;
        let look = Look::BeforeUse;
        if self.end_too_many(session, look).await {
            self.not_granted(to, who, "one session too many", Reason::TooManySessions);
            return Err(NotGranted::Ticket(TicketError::SessionEnded));
        }
        let service = to.service(wish.from_new_login);
        let life = to.registered.lifetimes.service_ticket;
        let tickets = &self.sso.tickets;
        let issued = tickets.service_ticket(session, service, life).await;
        self.granted(to, who, issued)
    }

    /// Refuses a person who may not use an application, and records it.
    pub fn admit(
        &self,
        to: Destination<'_>,
        principal: &Principal,
        handler: &str,
    ) -> Result<(), Access> {
        match self.access(to.registered, principal, handler) {
            Access::Granted => Ok(()),
            access => {
                self.not_granted(to, &principal.id, access.as_str(), reason_for(access));
                Err(access)
            }
        }
    }

    /// Whether this user may use an application with this request.
    pub fn access(
        &self,
        registered: &RegisteredService,
        principal: &Principal,
        handler: &str,
    ) -> Access {
        match registered.access(principal, handler, &self.access_request()) {
            Access::Granted if !self.missing_factors(Some(registered), principal).is_empty() => {
                Access::Factor
            }
            access => access,
        }
    }

    /// Records the ticket, or why there is none.
    pub fn granted(
        &self,
        to: Destination<'_>,
        who: &str,
        issued: Result<TicketId, TicketError>,
    ) -> Result<TicketId, NotGranted> {
        let ticket = issued.map_err(|error| {
            self.not_granted(to, who, &error.to_string(), reason_of(error));
            NotGranted::Ticket(error)
        })?;
        let shown = ticket.masked();
        log_ticket(&shown);
        let what = format!("{shown} for {}", to.address);
        self.audit(Action::ServiceTicketCreated, Some(who), what);
        Ok(ticket)
    }

    fn not_granted(&self, to: Destination<'_>, who: &str, text: &str, reason: Reason) {
        let url = to.address;
        let (what, why) = (format!("{text}: {url}"), Why::new(reason, Some(url)));
        self.audit_refusal(Action::ServiceTicketNotCreated, Some(who), what, why);
    }
}

/// Why there is no ticket, for the support desk.
pub(crate) fn reason_of(error: TicketError) -> Reason {
    match error {
        TicketError::SessionEnded => Reason::SessionEnded,
        TicketError::Full => Reason::Full,
        TicketError::TooMany => Reason::TooManySessions,
        TicketError::NotNow => Reason::NotNow,
        TicketError::TooLarge | TicketError::Field(_) => Reason::TooLarge,
    }
}

/// Why the application cannot be used, for the support desk.
pub fn reason_for(access: Access) -> Reason {
    match access {
        Access::Closed => Reason::Closed,
        Access::Factor => Reason::FactorWanted,
        Access::Granted | Access::Refused => Reason::AccessRefused,
    }
}
