//! The REST protocol below `/v1`, for API clients that log in without a browser.
//!
//! | request | module |
//! |---|---|
//! | `POST /v1/tickets` | [`tickets`]: creates a session |
//! | `POST /v1/tickets/{id}` | [`ticket`]: issues a service ticket |
//! | `GET /v1/tickets/{id}` | [`ticket`]: checks that the session is valid |
//! | `DELETE /v1/tickets/{id}` | [`ticket`]: ends the session |
//! | `POST /v1/users` | [`users`]: checks credentials without a session |
//!
//! Any request with a password can include a TOTP code in the field `gauthotp`.
//!
//! As in Apereo CAS, the protocol is disabled unless `http.rest` is set, because every client that
//! reaches it can try passwords. Its URLs also contain the session id, which proxies write to their
//! logs.

mod error;
pub(crate) mod ticket;
pub(crate) mod tickets;
pub(crate) mod users;

use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, HeaderValue, StatusCode, header};

use castor_sso::gate::{self, ApiCredentials, ApiLogin};
use castor_sso::sign_in::request::RequestContext;
use castor_web::form::{self, Form};
use castor_web::headers;
use error::RestError;

const FORM: &str = "application/x-www-form-urlencoded";
const TEXT: &str = "text/plain;charset=UTF-8";
const JSON: &str = "application/json";

/// Checks that the REST protocol is enabled, and parses the form.
async fn read_form(context: &RequestContext<'_>, body: Body) -> Result<Form, RestError> {
    let config = context.sso.config.load();
    if !config.http.rest {
        return Err(RestError::Disabled);
    }
    let media_type = context.headers.get(header::CONTENT_TYPE);
    let media_type = media_type
        .and_then(|media_type| media_type.to_str().ok())
        .unwrap_or(FORM);
    let media_type = media_type.split(';').next().unwrap_or_default().trim();
    if !media_type.eq_ignore_ascii_case(FORM) {
        return Err(RestError::MediaType);
    }
    let limit = config.http.max_body.0;
    let body = form::read_body(body, limit)
        .await
        .ok_or(RestError::TooLarge(limit))?;
    Ok(Form::parse(&body)?)
}

/// Checks the credentials in a form.
async fn log_in(context: &RequestContext<'_>, form: &Form) -> Result<ApiLogin, RestError> {
    let credentials = ApiCredentials {
        username: form.single("username")?.unwrap_or_default(),
        password: form.single("password")?.unwrap_or_default(),
        code: form
            .single("gauthotp")?
            .map(str::trim)
            .filter(|code| !code.is_empty()),
        service: form.single("service").ok().flatten(),
    };
    gate::authenticate_api_client(context, credentials)
        .await
        .map_err(RestError::Login)
}

fn respond(
    context: &RequestContext<'_>,
    status: StatusCode,
    media_type: &'static str,
    body: String,
) -> Response {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    let response_headers = response.headers_mut();
    response_headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    headers::add_private_headers(response_headers, context.client.https);
    response
}

fn accepts_html(headers: &HeaderMap) -> bool {
    let Some(accept) = headers.get(header::ACCEPT) else {
        return true;
    };
    let accept = accept.to_str().unwrap_or_default();
    accept.contains("*/*") || accept.contains("text/html")
}
