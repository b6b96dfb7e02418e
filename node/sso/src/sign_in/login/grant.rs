//! Grants a ticket for the application and sends the browser there.

use axum::response::Response;
use castor_proto::ticket::TicketId;

use super::LoginRequest;
use crate::sign_in::request::{RequestContext, set_cookie};
use crate::sign_in::service_ticket::{NotGranted, ServiceTicketRequest};
use crate::sign_in::target::{Granted, NoTicket, Target};
use castor_cluster::tickets::{Session, TicketError};
use castor_web::pages::ErrorKind;

fn wish<'a>(
    target: &'a Target,
    session: &'a Session,
    from_new_login: bool,
) -> ServiceTicketRequest<'a> {
    ServiceTicketRequest {
        to: target.destination(),
        session,
        from_new_login,
    }
}

impl RequestContext<'_> {
    /// Goes on to the application with an existing session. If the session ends meanwhile, the user has to sign in
    /// again; with `gateway` the browser goes on without a ticket.
    pub(super) async fn grant_by_session(
        &self,
        asked: &LoginRequest,
        target: &Target,
        session: &Session,
    ) -> Response {
        let is_new = self.is_new_login(session, target);
        match self.grant(&wish(target, session, is_new)).await {
            Ok(ticket) => {
                let mut response = self.send(target, session, &ticket);
                set_cookie(&mut response, self.forget_new_login());
                response
            }
            Err(NotGranted::Access) if asked.gateway => {
                target.onward.send_back(self, NoTicket::Access)
            }
            Err(NotGranted::Access) => self.no_access(target),
            Err(NotGranted::Ticket(TicketError::SessionEnded)) => {
                let mut response = self.without_session(asked).await;
                set_cookie(&mut response, self.sso.cookies().remove());
                response
            }
            Err(NotGranted::Ticket(error)) => self.ticket_error(error),
        }
    }

    /// Goes on to the application after a sign-in, with the ticket that was created together with the session, if there
    /// is one. `from_new_login` says whether the password was typed for it.
    pub(super) async fn grant_by_login(
        &self,
        target: &Target,
        session: &Session,
        (ticket, from_new_login): (Option<Result<TicketId, NotGranted>>, bool),
    ) -> Response {
        let granted = match ticket {
            Some(granted) => granted,
            None => self.grant(&wish(target, session, from_new_login)).await,
        };
        match granted {
            Ok(ticket) => self.send(target, session, &ticket),
            Err(NotGranted::Access) => self.no_access(target),
            Err(NotGranted::Ticket(error)) => self.ticket_error(error),
        }
    }

    fn no_access(&self, target: &Target) -> Response {
        match target.registered.access.unauthorized_redirect_url() {
            Some(url) => self.redirect(url),
            None => self.error(ErrorKind::Access),
        }
    }

    pub(super) fn ticket_error(&self, error: TicketError) -> Response {
        tracing::warn!(%error, "no ticket");
        self.error(match error {
            TicketError::Full => ErrorKind::Full,
            TicketError::TooMany => ErrorKind::Sessions,
            TicketError::NotNow | TicketError::SessionEnded => ErrorKind::Unready,
            TicketError::TooLarge | TicketError::Field(_) => ErrorKind::Failed,
        })
    }

    fn send(&self, target: &Target, session: &Session, ticket: &TicketId) -> Response {
        let granted = Granted {
            target,
            session,
            ticket,
        };
        target.onward.send(self, &granted)
    }
}
