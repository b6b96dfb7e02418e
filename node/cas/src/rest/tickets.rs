//! `POST /v1/tickets`: starts a session with credentials.

use axum::response::Response;
use castor_proto::ticket::TicketId;
use http::{HeaderValue, StatusCode, header};

use super::wants_page;
use crate::rest::rest_answer;
use crate::rest::rest_form;
use crate::rest::rest_person;
use crate::rest::rest_refused;
use crate::rest::rest_ticket_error;
use castor_cluster::tickets::SessionStart;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_web::form::Form;
use castor_web::paths::REST_TICKETS;

/// Answers `POST /v1/tickets`.
pub(crate) async fn post(mut request: HttpRequest) -> Response {
    let body = request.take_body();
    let context = request.context();
    let form = match rest_form(&context, body).await {
        Ok(form) => form,
        Err(refused) => return refused,
    };
    rest_sign_in(&context, &form).await
}

/// Escapes a URL for use between quotes. Slashes stay, because clients find the URL with a regular expression.
fn escaped(url: &str) -> String {
    url.replace('&', "&amp;")
        .replace('"', "&quot;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

async fn rest_sign_in(context: &RequestContext<'_>, form: &Form) -> Response {
    if form.has("token") {
        let says = "'token' is not supported: tickets are not handed out as JWT".to_owned();
        return rest_refused(context, (StatusCode::BAD_REQUEST, says));
    }
    let mut person = match rest_person(context, form).await {
        Ok(person) => person,
        Err(refused) => return refused,
    };
    context.let_off(&mut person.principal);
    // `rememberMe` is ignored, as in Apereo CAS, because a program can log in again.
    let start = SessionStart {
        principal: person.principal,
        handler: person.handler,
        remember_me: false,
        max_life: None,
        max_idle: None,
        client_address: context.client.client.address_text(),
        earlier: None,
    };
    match context.begin(start, None, None).await {
        Ok(begun) => rest_created(context, &begun.session.id),
        Err(error) => rest_ticket_error(context, error),
    }
}

fn rest_created(context: &RequestContext<'_>, id: &TicketId) -> Response {
    let place = format!("{}{REST_TICKETS}/{}", context.sso.prefix(), id.as_str());
    let location = own_url(context, &place);
    let mut response = if wants_page(context.headers) {
        let page = format!(
            "<!DOCTYPE html><html lang=\"en\"><head><title>201 Created</title></head><body>\
             <h1>TGT Created</h1><form action=\"{}\" method=\"POST\">Service:\
             <input type=\"text\" name=\"service\" value=\"\"><br>\
             <input type=\"submit\" value=\"Submit\"></form></body></html>",
            escaped(&location)
        );
        rest_answer(
            context,
            StatusCode::CREATED,
            "text/html;charset=UTF-8",
            page,
        )
    } else {
        let kind = "text/plain;charset=UTF-8";
        rest_answer(context, StatusCode::CREATED, kind, id.as_str().to_owned())
    };
    if let Ok(mut location) = HeaderValue::try_from(location) {
        location.set_sensitive(true);
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

/// The URL at which the client reaches one of Castor's paths.
fn own_url(context: &RequestContext<'_>, path: &str) -> String {
    let config = context.sso.config.load();
    if let Some(url) = config.http.public_url.as_ref().and_then(|url| url.url()) {
        return url.root() + path;
    }
    let host = context.headers.get(header::HOST);
    match host.and_then(|host| host.to_str().ok()) {
        Some(host) if context.client.https => format!("https://{host}{path}"),
        Some(host) => format!("http://{host}{path}"),
        None => path.to_owned(),
    }
}
