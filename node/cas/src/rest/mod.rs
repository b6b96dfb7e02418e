//! The REST protocol below `/v1`, for programs that log in without a browser.
//!
//! | call | file |
//! |---|---|
//! | `POST /v1/tickets` | [`tickets`]: starts a session |
//! | `POST /v1/tickets/{id}` | [`ticket`]: grants a service ticket within it |
//! | `GET /v1/tickets/{id}` | [`ticket`]: tells whether it is alive |
//! | `DELETE /v1/tickets/{id}` | [`ticket`]: ends it |
//! | `POST /v1/users` | [`users`]: checks credentials without a session |
//!
//! Wherever there is a password, a code can stand beside it: `factor`.
//!
//! It is off unless `http.rest` is set, as in Apereo CAS, because every client that reaches it can try passwords. Its
//! URLs contain the id of the session, which proxies write to their logs.

mod factor;
pub(crate) mod ticket;
pub(crate) mod tickets;
pub(crate) mod users;

use axum::body::Body;
use axum::response::Response;
use castor_proto::ticket::Principal;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use serde_json::json;

use crate::rest::factor::rest_factor;
use castor_authn::Throttled;
use castor_cluster::tickets::TicketError;
use castor_sso::sign_in::credentials::CredentialResult;
use castor_sso::sign_in::request::{RequestContext, set_retry_after};
use castor_web::form::{self, Form};
use castor_web::headers;

/// A refusal: status and text.
type RestRefusal = (StatusCode, String);

const FORM: &str = "application/x-www-form-urlencoded";

/// A user with the right credentials.
struct Person {
    principal: Principal,
    handler: &'static str,
}

/// The form of a request; an error answer if REST is off or the body is not a form.
async fn rest_form(context: &RequestContext<'_>, body: Body) -> Result<Form, Response> {
    let config = context.sso.config.load();
    if !config.http.rest {
        return Err(context.error(castor_web::pages::ErrorKind::Missing));
    }
    let kind = context.headers.get(header::CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or(FORM);
    let kind = kind.split(';').next().unwrap_or_default().trim();
    if !kind.eq_ignore_ascii_case(FORM) {
        let says = format!("the body must be {FORM}");
        return Err(rest_refused(
            context,
            (StatusCode::UNSUPPORTED_MEDIA_TYPE, says),
        ));
    }
    let limit = config.http.max_body.0;
    let Some(body) = form::read_body(body, limit).await else {
        let says = format!("the body is larger than {limit} bytes");
        return Err(rest_refused(context, (StatusCode::PAYLOAD_TOO_LARGE, says)));
    };
    Form::parse(&body)
        .map_err(|error| rest_refused(context, (StatusCode::BAD_REQUEST, error.to_string())))
}

/// Checks the credentials in a form.
async fn rest_person(context: &RequestContext<'_>, form: &Form) -> Result<Person, Response> {
    let bad = |says: String| rest_refused(context, (StatusCode::BAD_REQUEST, says));
    let (username, password) = match (form.one("username"), form.one("password")) {
        (Ok(username), Ok(password)) => (username, password),
        (Err(error), _) | (_, Err(error)) => return Err(bad(error.to_string())),
    };
    let (username, password) = (username.unwrap_or_default(), password.unwrap_or_default());
    let at = form.one("service").ok().flatten();
    match context.judge_credentials(username, password, at).await {
        CredentialResult::Accepted {
            mut principal,
            handler,
            is_incomplete,
            ..
        } => {
            let whose = context.whose(&principal.id, handler).await;
            rest_factor(context, form, &mut principal, (whose, is_incomplete)).await?;
            Ok(Person { principal, handler })
        }
        CredentialResult::Rejected | CredentialResult::Account { .. } => Err(rest_failed(context)),
        CredentialResult::Missing => Err(bad("'username' and 'password' are both required".into())),
        CredentialResult::Throttled(Throttled { seconds, .. }) => {
            let says = format!("too many sign-ins have failed; try again in {seconds} s");
            let mut response = rest_refused(context, (StatusCode::LOCKED, says));
            set_retry_after(&mut response, seconds);
            Err(response)
        }
        CredentialResult::NotNow => Err(rest_busy(context)),
    }
}

/// The answer to wrong credentials, with the text that clients of Apereo CAS expect.
fn rest_failed(context: &RequestContext<'_>) -> Response {
    let says = json!({
        "authentication_exceptions": ["FailedLoginException: the credentials are not accepted"]
    });
    rest_answer(
        context,
        StatusCode::UNAUTHORIZED,
        "application/json",
        says.to_string(),
    )
}

fn rest_busy(context: &RequestContext<'_>) -> Response {
    rest_not_now(context, "this node cannot serve now; try again")
}

/// While attributes are missing, whoever has a second factor must show it.
fn rest_needs_code(context: &RequestContext<'_>) -> Response {
    rest_not_now(
        context,
        "not all attributes of the person can be read now, so a second factor is needed: send a code as 'gauthotp'",
    )
}

fn rest_not_now(context: &RequestContext<'_>, says: &str) -> Response {
    let refused = (StatusCode::SERVICE_UNAVAILABLE, says.to_owned());
    let mut response = rest_refused(context, refused);
    let seconds = HeaderValue::from_static("2");
    response.headers_mut().insert(header::RETRY_AFTER, seconds);
    response
}

fn rest_ticket_error(context: &RequestContext<'_>, error: TicketError) -> Response {
    tracing::warn!(%error, "no ticket");
    match error {
        TicketError::Full => rest_refused(
            context,
            (
                StatusCode::INSUFFICIENT_STORAGE,
                "the cluster holds as many tickets as it may".to_owned(),
            ),
        ),
        TicketError::TooMany => {
            let says = "the person has as many sessions as they may".to_owned();
            rest_refused(context, (StatusCode::FORBIDDEN, says))
        }
        TicketError::SessionEnded => rest_unknown(context),
        TicketError::NotNow | TicketError::TooLarge | TicketError::Field(_) => rest_busy(context),
    }
}

/// The session does not exist. The answer does not repeat the id, because it may be a credential.
fn rest_unknown(context: &RequestContext<'_>) -> Response {
    let says = "the ticket-granting ticket could not be found".to_owned();
    rest_refused(context, (StatusCode::NOT_FOUND, says))
}

fn rest_refused(context: &RequestContext<'_>, (status, says): RestRefusal) -> Response {
    rest_answer(context, status, "text/plain;charset=UTF-8", says)
}

fn rest_answer(
    context: &RequestContext<'_>,
    status: StatusCode,
    kind: &'static str,
    body: String,
) -> Response {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    let out = response.headers_mut();
    out.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    headers::of_any(out, context.client.https);
    response
}

/// Whether a client prefers HTML to plain text.
fn wants_page(headers: &HeaderMap) -> bool {
    let Some(accept) = headers.get(header::ACCEPT) else {
        return true;
    };
    let accept = accept.to_str().unwrap_or_default();
    accept.contains("*/*") || accept.contains("text/html")
}
