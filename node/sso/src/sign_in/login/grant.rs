//! Issues a ticket for the service, and sends the browser there.

use axum::response::Response;
use castor_proto::ticket::TicketId;

use super::LoginRequest;
use super::interrupt::Progress;
use crate::sign_in::credentials::state_of;
use crate::sign_in::gate::{
    Denial, ServiceTicketRequest, check_identifier, issue_service_ticket, take_first_ticket,
};
use crate::sign_in::request::{RequestContext, set_cookie};
use crate::sign_in::target::{NoTicket, Target};
use castor_cluster::tickets::{Session, TicketError};
use castor_web::pages::{ErrorKind, Failure};

impl RequestContext<'_> {
    /// Goes on to the service with an existing session. If the session ends meanwhile, the user has to log in again; with
    /// `gateway` the browser goes on without a ticket.
    pub(super) async fn grant_by_session(
        &self,
        asked: &LoginRequest,
        target: &Target,
        session: &Session,
    ) -> Response {
        let from_new_login = self.is_new_login(session, target);
        self.grant(asked, target, session, from_new_login, None)
            .await
    }

    /// The same, also after an interrupt of the login hook.
    pub(super) async fn grant(
        &self,
        asked: &LoginRequest,
        target: &Target,
        session: &Session,
        from_new_login: bool,
        progress: Option<&Progress>,
    ) -> Response {
        let request = ServiceTicketRequest {
            to: target.destination(),
            session,
            from_new_login,
            resumed: progress.map(|progress| &progress.resumed),
        };
        let issued = match check_identifier(self, target, &session.tgt.principal.name).await {
            Ok(()) => issue_service_ticket(self, request).await,
            Err(denial) => Err(denial),
        };
        let (mut response, cookie) = match issued {
            Ok(ticket) => (target.onward.send(self, &ticket), self.forget_new_login()),
            Err(Denial::Cluster(TicketError::SessionEnded)) => (
                self.without_session(asked).await,
                self.sso.cookies().remove(),
            ),
            Err(Denial::Cluster(error)) => return self.ticket_error(error),
            Err(Denial::Hook(stop)) => {
                return self.stop_ticket(asked, &stop, request, progress).await;
            }
            Err(_) if asked.gateway => return target.onward.send_back(self, NoTicket::Access),
            Err(denial) => return self.deny(asked, &denial),
        };
        set_cookie(&mut response, cookie);
        response
    }

    /// Goes on to the service after a login. `first` is the ticket that was created together with the session.
    pub(super) async fn grant_by_login(
        &self,
        asked: &LoginRequest,
        target: &Target,
        request: ServiceTicketRequest<'_>,
        first: Option<Result<TicketId, TicketError>>,
    ) -> Response {
        if let Err(denial) =
            check_identifier(self, target, &request.session.tgt.principal.name).await
        {
            return self.deny(asked, &denial);
        }
        let issued = match first {
            Some(issued) => take_first_ticket(self, request.session, request.to, issued),
            None => issue_service_ticket(self, request).await,
        };
        match issued {
            Ok(ticket) => target.onward.send(self, &ticket),
            Err(denial) => self.deny(asked, &denial),
        }
    }

    /// The page for a denial of the gate.
    pub(super) fn deny(&self, asked: &LoginRequest, denial: &Denial) -> Response {
        let instead = asked
            .target
            .as_ref()
            .and_then(|target| target.registered.access.unauthorized_redirect_url());
        match (denial, instead) {
            (Denial::Cluster(error), _) => self.ticket_error(*error),
            (Denial::Hook(stop), _) => self.refuse_by_hook(stop),
            (Denial::SourceDown, _) => self.error(ErrorKind::Busy),
            (Denial::AccountEnded(rejection), _) => {
                self.form(asked, Some(Failure::Account(state_of(*rejection))), "")
            }
            (Denial::OtherOwner | Denial::LoginRevoked, _) => {
                self.form(asked, Some(Failure::Expired), "")
            }
            (Denial::UnknownAttribute { .. }, _) => self.error(ErrorKind::Attributes),
            (_, Some(url)) => self.redirect(url),
            (_, None) => self.error(ErrorKind::Access),
        }
    }

    pub(super) fn ticket_error(&self, error: TicketError) -> Response {
        // Log reference: tickets/no-ticket | A limit is reached, or the node is temporarily unable to serve. The field `error` says which |
        // Check `tickets.max_sessions`. A few lines are normal when a node stops
        tracing::warn!(%error, "no ticket");
        self.error(match error {
            TicketError::Full => ErrorKind::Full,
            TicketError::TooMany => ErrorKind::Sessions,
            TicketError::NotNow | TicketError::SessionEnded => ErrorKind::Unready,
            TicketError::TooLarge | TicketError::Field(_) => ErrorKind::Failed,
        })
    }
}
