//! `POST /v1/tickets`: starts a session with credentials.

use axum::body::Body;
use axum::response::Response;
use castor_proto::ticket::TicketId;
use http::{HeaderValue, StatusCode, header};

use super::{RestError, TEXT, accepts_html, log_in, read_form, respond};
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_web::paths::REST_TICKETS;

/// Handles `POST /v1/tickets`.
pub(crate) async fn post(mut request: HttpRequest) -> Response {
    let body = request.take_body();
    let context = request.context();
    match create_session(&context, body).await {
        Ok(id) => respond_created(&context, &id),
        Err(error) => error.into_response(&context),
    }
}

/// Escapes a URL for use between quotes. Slashes stay, because clients find the URL with a regular expression.
fn escape_attribute(url: &str) -> String {
    url.replace('&', "&amp;")
        .replace('"', "&quot;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

async fn create_session(context: &RequestContext<'_>, body: Body) -> Result<TicketId, RestError> {
    let form = read_form(context, body).await?;
    if form.has("token") {
        return Err(RestError::Jwt);
    }
    Ok(log_in(context, &form)
        .await?
        .create_session(context)
        .await?)
}

fn respond_created(context: &RequestContext<'_>, id: &TicketId) -> Response {
    let path = format!("{}{REST_TICKETS}/{}", context.sso.prefix(), id.as_str());
    let location = absolute_url(context, &path);
    let mut response = if accepts_html(context.headers) {
        let page = format!(
            "<!DOCTYPE html><html lang=\"en\"><head><title>201 Created</title></head><body>\
             <h1>TGT Created</h1><form action=\"{}\" method=\"POST\">Service:\
             <input type=\"text\" name=\"service\" value=\"\"><br>\
             <input type=\"submit\" value=\"Submit\"></form></body></html>",
            escape_attribute(&location)
        );
        respond(
            context,
            StatusCode::CREATED,
            "text/html;charset=UTF-8",
            page,
        )
    } else {
        respond(context, StatusCode::CREATED, TEXT, id.as_str().to_owned())
    };
    if let Ok(mut location) = HeaderValue::try_from(location) {
        location.set_sensitive(true);
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

/// Returns the URL at which the client reaches one of Castor's paths.
fn absolute_url(context: &RequestContext<'_>, path: &str) -> String {
    let config = context.sso.config.load();
    if let Some(url) = config.http.public_url.as_ref().and_then(|url| url.url()) {
        return url.raw_origin() + path;
    }
    let host = context.headers.get(header::HOST);
    match host.and_then(|host| host.to_str().ok()) {
        Some(host) if context.client.https => format!("https://{host}{path}"),
        Some(host) => format!("http://{host}{path}"),
        None => path.to_owned(),
    }
}
