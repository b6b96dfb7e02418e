//! `/v1/tickets/{id}`: grants a service ticket within a session, tells whether the session is alive, and ends it.

use axum::body::Body;
use axum::extract::Path;
use axum::response::Response;
use castor_proto::fields::Fields;
use castor_proto::ticket::{TicketId, TicketKind};
use http::StatusCode;

use crate::sign_in::logout::Way;
use crate::sign_in::request::{HttpRequest, RequestContext, log_ticket};
use crate::sign_in::service_ticket::{Destination, NotGranted, Wish};
use castor_cluster::tickets::{Found, Session};
use castor_ops::audit::{Action, Reason, Why};
use castor_services::access::Access;
use castor_services::factors::Factor;
use castor_services::service_url::ServiceUrl;
use castor_web::cookies::Presented;
use castor_web::form::Form;

const TEXT: &str = "text/plain;charset=UTF-8";

/// Answers `POST /v1/tickets/{id}`.
pub async fn post(Path(id): Path<String>, mut request: HttpRequest) -> Response {
    let body = request.take_body();
    let context = request.context();
    let form = match context.rest_form(body).await {
        Ok(form) => form,
        Err(refused) => return refused,
    };
    match context.rest_session(&id).await {
        Ok((_, session)) => context.rest_service_ticket(&session, &form).await,
        Err(refused) => refused,
    }
}

/// Answers `GET /v1/tickets/{id}`. Works only for sessions, because the id of a service ticket does not entitle an
/// application to look at it.
pub async fn get(Path(id): Path<String>, request: HttpRequest) -> Response {
    let context = request.context();
    if let Err(refused) = context.rest_form(Body::empty()).await {
        return refused;
    }
    match context.rest_session(&id).await {
        Ok((id, _)) => context.rest_answer(StatusCode::OK, TEXT, id.as_str().to_owned()),
        Err(refused) => refused,
    }
}

/// Answers `DELETE /v1/tickets/{id}` and ends the session like signing out. Applications that only a browser can tell
/// get no logout request. The answer is the same if the session has already ended.
pub async fn delete(Path(id): Path<String>, request: HttpRequest) -> Response {
    let context = request.context();
    if let Err(refused) = context.rest_form(Body::empty()).await {
        return refused;
    }
    let Some(id) = session_id(&id) else {
        return context.rest_unknown();
    };
    log_ticket(&id.masked());
    let presented = Presented::Session {
        id: id.clone(),
        stale_key: false,
        fields: Fields::default(),
    };
    match context.end(&presented, Way::Program, None).await {
        Ok(_) => context.rest_answer(StatusCode::OK, TEXT, id.as_str().to_owned()),
        Err(error) => context.rest_ticket_error(error),
    }
}

fn session_id(text: &str) -> Option<TicketId> {
    let id = TicketId::parse(text).ok()?;
    (id.kind() == Some(TicketKind::Tgt)).then_some(id)
}

impl RequestContext<'_> {
    async fn rest_session(&self, id: &str) -> Result<(TicketId, Session), Response> {
        let id = session_id(id).ok_or_else(|| self.rest_unknown())?;
        log_ticket(&id.masked());
        match self.sso.tickets.session(&id).await.settle(self.retry()) {
            Found::Live(session) => Ok((id, *session)),
            Found::Gone | Found::Unplaced => Err(self.rest_unknown()),
            Found::Undecided => Err(self.rest_busy()),
        }
    }

    async fn rest_service_ticket(&self, session: &Session, form: &Form) -> Response {
        let bad = |says: String| self.rest_refused((StatusCode::BAD_REQUEST, says));
        let service = match form.one("service") {
            Ok(Some(service)) => service,
            Ok(None) => return bad("'service' is required".to_owned()),
            Err(error) => return bad(error.to_string()),
        };
        let url = match ServiceUrl::parse(service) {
            Ok(url) => url,
            Err(error) => return bad(error.to_string()),
        };
        let found = self.sso.registered(&url);
        let (why, reason) = match &found {
            Some(_) => ("closed", Reason::Closed),
            None => ("not registered", Reason::NotRegistered),
        };
        let Some(registered) = found.filter(|registered| registered.is_open(&self.asking())) else {
            let what = format!("{why}: {service}");
            let action = Action::ServiceAccessEnforcementTriggered;
            let (who, why) = (&session.tgt.principal.id, Why::new(reason, Some(service)));
            self.audit_refusal(action, Some(who), what, why);
            return self.rest_forbidden("the service is not authorized to use CAS");
        };
        let renewed = form.has("username") || form.has("password");
        if renewed {
            match self.rest_person(form).await {
                Ok(person) if person.principal.id == session.tgt.principal.id => {}
                Ok(_) => return self.rest_forbidden("the session is another person's"),
                Err(refused) => return refused,
            }
        } else if form.says_yes("renew") || !self.is_enough(session, &registered) {
            return bad("this ticket needs 'username' and 'password'".to_owned());
        }
        let wish = Wish {
            to: Destination {
                address: url.as_str(),
                registered: &registered,
            },
            session,
            from_new_login: renewed,
        };
        match self.grant(&wish).await {
            Ok(ticket) => self.rest_answer(StatusCode::OK, TEXT, ticket.as_str().to_owned()),
            Err(NotGranted::Access) => self.rest_forbidden(self.why_not_admitted(&wish)),
            Err(NotGranted::Ticket(error)) => self.rest_ticket_error(error),
        }
    }

    /// Why the person gets no ticket, for whoever runs the program.
    fn why_not_admitted(&self, Wish { to, session, .. }: &Wish<'_>) -> &'static str {
        let principal = self.seen_from_here(&session.tgt.principal);
        if self.access(to.registered, &principal, &session.tgt.handler) != Access::Factor {
            return "the service is not for this person";
        }
        let lacking = self.lacking(Some(to.registered), &principal);
        match lacking.contains(&Factor::Code) {
            true => {
                "the service needs a second factor: start a session with 'username', 'password' and a code as 'gauthotp'"
            }
            false if lacking == [Factor::Duo] => {
                "the service needs Duo as second factor, which only a browser can use"
            }
            false => {
                "the service needs a security key as second factor, which only a browser can use"
            }
        }
    }

    fn rest_forbidden(&self, says: &str) -> Response {
        self.rest_refused((StatusCode::FORBIDDEN, says.to_owned()))
    }
}
