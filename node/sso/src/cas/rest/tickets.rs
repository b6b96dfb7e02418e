//! `POST /v1/tickets`: starts a session with credentials.

use axum::response::Response;
use castor_proto::ticket::TicketId;
use http::{HeaderValue, StatusCode, header};

use super::wants_page;
use crate::sign_in::request::{HttpRequest, RequestContext};
use castor_cluster::tickets::SessionStart;
use castor_web::form::Form;
use castor_web::paths::REST_TICKETS;

/// Answers `POST /v1/tickets`.
pub async fn post(mut request: HttpRequest) -> Response {
    let body = request.take_body();
    let context = request.context();
    let form = match context.rest_form(body).await {
        Ok(form) => form,
        Err(refused) => return refused,
    };
    context.rest_sign_in(&form).await
}

/// Escapes a URL for use between quotes. Slashes stay, because clients find the URL with a regular expression.
fn escaped(url: &str) -> String {
    url.replace('&', "&amp;")
        .replace('"', "&quot;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

impl RequestContext<'_> {
    async fn rest_sign_in(&self, form: &Form) -> Response {
        if form.has("token") {
            let says = "'token' is not supported: tickets are not handed out as JWT".to_owned();
            return self.rest_refused((StatusCode::BAD_REQUEST, says));
        }
        let mut person = match self.rest_person(form).await {
            Ok(person) => person,
            Err(refused) => return refused,
        };
        self.let_off(&mut person.principal);
        // `rememberMe` is ignored, as in Apereo CAS, because a program can sign in again.
        let start = SessionStart {
            principal: person.principal,
            handler: person.handler,
            remember_me: false,
            max_life: None,
            max_idle: None,
            client_address: self.client.client.address_text(),
            earlier: None,
        };
        match self.begin(start, None, None).await {
            Ok(begun) => self.rest_created(&begun.session.id),
            Err(error) => self.rest_ticket_error(error),
        }
    }

    fn rest_created(&self, id: &TicketId) -> Response {
        let place = format!("{}{REST_TICKETS}/{}", self.sso.prefix(), id.as_str());
        let location = self.own_url(&place);
        let mut response = if wants_page(self.headers) {
            let page = format!(
                "<!DOCTYPE html><html lang=\"en\"><head><title>201 Created</title></head><body>\
                 <h1>TGT Created</h1><form action=\"{}\" method=\"POST\">Service:\
                 <input type=\"text\" name=\"service\" value=\"\"><br>\
                 <input type=\"submit\" value=\"Submit\"></form></body></html>",
                escaped(&location)
            );
            self.rest_answer(StatusCode::CREATED, "text/html;charset=UTF-8", page)
        } else {
            let kind = "text/plain;charset=UTF-8";
            self.rest_answer(StatusCode::CREATED, kind, id.as_str().to_owned())
        };
        if let Ok(mut location) = HeaderValue::try_from(location) {
            location.set_sensitive(true);
            response.headers_mut().insert(header::LOCATION, location);
        }
        response
    }

    /// The URL at which the client reaches one of Castor's paths.
    fn own_url(&self, path: &str) -> String {
        let config = self.sso.config.load();
        if let Some(url) = config.http.public_url.as_ref().and_then(|url| url.url()) {
            return url.root() + path;
        }
        let host = self.headers.get(header::HOST);
        match host.and_then(|host| host.to_str().ok()) {
            Some(host) if self.client.https => format!("https://{host}{path}"),
            Some(host) => format!("http://{host}{path}"),
            None => path.to_owned(),
        }
    }
}
