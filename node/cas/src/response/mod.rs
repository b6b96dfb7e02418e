//! The formats of the results: XML and JSON (CAS 2 and 3), plain text (CAS 1) and SOAP (SAML 1.1).
//!
//! Refusals also have status 200, because clients treat any other status as a broken server. Only "cannot decide now"
//! is 503, so that a load balancer asks another node.

pub mod json;
pub mod plain;
pub mod saml1;
pub mod xml;

use axum::body::Body;
use axum::response::Response;
use http::{HeaderValue, StatusCode, header};

use json::Single;

use super::outcome::{Code, Failure, Outcome, ProxyOutcome};
use castor_sso::sign_in::request::HttpRequest;
use castor_web::form::{self, Form, FormError};
use castor_web::headers;

/// A format of the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// CAS 2 and 3, the default.
    Xml,
    /// CAS 3 with `format=JSON`, and how to write attributes with a single value.
    Json(Single),
    /// CAS 1.
    Plain,
}

impl Format {
    /// Follows the parameter `format`; every value except JSON means XML.
    pub fn of_parameter(value: Option<&str>, single: Single) -> Self {
        match value {
            Some(value) if value.eq_ignore_ascii_case("json") => Self::Json(single),
            _ => Self::Xml,
        }
    }

    fn media_type(self) -> HeaderValue {
        match self {
            Self::Xml => const { HeaderValue::from_static("application/xml;charset=UTF-8") },
            Self::Json(_) => const { HeaderValue::from_static("application/json") },
            Self::Plain => const { HeaderValue::from_static("text/plain;charset=UTF-8") },
        }
    }
}

/// The HTTP answer with the result of a validation.
pub fn respond(outcome: &Outcome, format: Format, https: bool) -> Response {
    let body = match format {
        Format::Xml => xml::write(outcome),
        Format::Json(single) => json::write(outcome, single),
        Format::Plain => plain::write(outcome),
    };
    let failure = match outcome {
        Outcome::Success(_) => None,
        Outcome::Failure(failure) => Some(failure),
    };
    answer(body, failure, format, https)
}

/// The HTTP answer with the result of a request for a proxy ticket, as XML or JSON.
pub fn respond_proxy(outcome: &ProxyOutcome, format: Format, https: bool) -> Response {
    let body = match format {
        Format::Xml | Format::Plain => xml::write_proxy(outcome),
        Format::Json(_) => json::write_proxy(outcome),
    };
    let failure = match outcome {
        ProxyOutcome::Success(_) => None,
        ProxyOutcome::Failure(failure) => Some(failure),
    };
    answer(body, failure, format, https)
}

fn answer(body: String, failure: Option<&Failure>, format: Format, https: bool) -> Response {
    let mut response = Response::new(Body::from(body));
    if failure.is_some_and(|failure| failure.code == Code::InternalError) {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    let headers = response.headers_mut();
    headers::of_any(headers, https);
    headers.insert(header::CONTENT_TYPE, format.media_type());
    response
}

/// The format that the query asks for, even if the rest of the query is malformed.
pub(crate) fn select_format(request: &HttpRequest, query: &Result<Form, FormError>) -> Format {
    let single = Single::of(request.context().sso.config.load().validation.json_lists);
    match query {
        Ok(form) => Format::of_parameter(form.one("format").ok().flatten(), single),
        Err(_) => {
            Format::of_parameter(form::only(request.raw_query(), "format").as_deref(), single)
        }
    }
}

#[cfg(test)]
mod tests;
