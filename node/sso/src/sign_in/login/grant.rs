//! Issues a ticket for the service, and sends the browser there.

use axum::response::Response;
use castor_proto::ticket::TicketId;

use super::LoginRequest;
use super::interrupt::InterruptProgress;
use crate::sign_in::credentials::account_state;
use crate::sign_in::gate::{
    Denial, ServiceTicketRequest, check_identifier, issue_service_ticket, take_first_ticket,
};
use crate::sign_in::request::{RequestContext, set_cookie};
use crate::sign_in::target::{LoginTarget, NoTicketReason};
use castor_cluster::tickets::{Session, TicketError};
use castor_web::pages::{ErrorPageKind, LoginFailure};

impl RequestContext<'_> {
    /// Issues a ticket from an existing session. If the session has just ended, the user has to log
    /// in again, or with `gateway` returns without a ticket.
    pub(super) async fn grant_from_session(
        &self,
        request: &LoginRequest,
        target: &LoginTarget,
        session: &Session,
    ) -> Response {
        let from_new_login = self.is_new_login(session, target);
        self.grant_ticket(request, target, session, from_new_login, None)
            .await
    }

    /// Issues a ticket and redirects to the service. `progress` is set after an interrupt of the
    /// login hook.
    pub(super) async fn grant_ticket(
        &self,
        request: &LoginRequest,
        target: &LoginTarget,
        session: &Session,
        from_new_login: bool,
        progress: Option<&InterruptProgress>,
    ) -> Response {
        let ticket_request = ServiceTicketRequest {
            to: target.destination(),
            session,
            from_new_login,
            resumed: progress.map(|progress| &progress.resumed),
        };
        let result = match check_identifier(self, target, &session.tgt.principal.name).await {
            Ok(()) => issue_service_ticket(self, ticket_request).await,
            Err(denial) => Err(denial),
        };
        let (mut response, cookie) = match result {
            Ok(ticket) => (
                target.responder.send_ticket(self, &ticket),
                self.clear_new_login_cookie(),
            ),
            Err(Denial::Cluster(TicketError::SessionEnded)) => (
                self.continue_without_session(request).await,
                self.sso.cookies().remove(),
            ),
            Err(Denial::Cluster(error)) => return self.render_ticket_error(error),
            Err(Denial::Hook(stop)) => {
                return self
                    .handle_ticket_hook_stop(request, &stop, ticket_request, progress)
                    .await;
            }
            Err(_) if request.gateway => {
                return target
                    .responder
                    .send_without_ticket(self, NoTicketReason::AccessDenied);
            }
            Err(denial) => return self.render_denial(request, &denial),
        };
        set_cookie(&mut response, cookie);
        response
    }

    /// Redirects to the service after a login. `first_ticket` was created together with the
    /// session.
    pub(super) async fn grant_after_login(
        &self,
        request: &LoginRequest,
        target: &LoginTarget,
        ticket_request: ServiceTicketRequest<'_>,
        first_ticket: Option<Result<TicketId, TicketError>>,
    ) -> Response {
        if let Err(denial) =
            check_identifier(self, target, &ticket_request.session.tgt.principal.name).await
        {
            return self.render_denial(request, &denial);
        }
        let result = match first_ticket {
            Some(result) => {
                take_first_ticket(self, ticket_request.session, ticket_request.to, result)
            }
            None => issue_service_ticket(self, ticket_request).await,
        };
        match result {
            Ok(ticket) => target.responder.send_ticket(self, &ticket),
            Err(denial) => self.render_denial(request, &denial),
        }
    }

    pub(super) fn render_denial(&self, request: &LoginRequest, denial: &Denial) -> Response {
        let redirect_url = request
            .target
            .as_ref()
            .and_then(|target| target.service.access.unauthorized_redirect_url());
        match (denial, redirect_url) {
            (Denial::Cluster(error), _) => self.render_ticket_error(*error),
            (Denial::Hook(stop), _) => self.render_hook_error(stop),
            (Denial::SourceDown, _) => self.error(ErrorPageKind::Busy),
            (Denial::AccountEnded(rejection), _) => self.render_login_form(
                request,
                Some(LoginFailure::Account(account_state(*rejection))),
                "",
            ),
            (Denial::OtherOwner | Denial::LoginRevoked, _) => {
                self.render_login_form(request, Some(LoginFailure::Expired), "")
            }
            (Denial::UnknownAttribute { .. }, _) => self.error(ErrorPageKind::MissingAttribute),
            (_, Some(url)) => self.redirect(url),
            (_, None) => self.error(ErrorPageKind::AccessDenied),
        }
    }

    pub(super) fn render_ticket_error(&self, error: TicketError) -> Response {
        // Log reference: tickets/no-ticket | A limit is reached, or the node is temporarily unable to serve. The field `error` says which |
        // Check `tickets.max_sessions`. A few lines are normal when a node stops
        tracing::warn!(%error, "no ticket");
        self.error(match error {
            TicketError::Full => ErrorPageKind::Full,
            TicketError::SessionLimit => ErrorPageKind::SessionLimit,
            TicketError::Unavailable | TicketError::SessionEnded => ErrorPageKind::NotReady,
            TicketError::TooLarge | TicketError::Field(_) => ErrorPageKind::Internal,
        })
    }
}
