//! The response formats: XML and JSON (CAS 2 and 3), plain text (CAS 1) and SOAP (SAML 1.1).
//!
//! Failures also have status 200, because clients treat any other status as a broken server. Only
//! `INTERNAL_ERROR`, as when the cluster cannot decide, has status 503, so that a load balancer
//! tries another node.

pub mod json;
pub mod plain;
pub mod saml1;
pub mod xml;

use axum::body::Body;
use axum::response::Response;
use http::{HeaderValue, StatusCode, header};

use json::SingleValueStyle;

use super::outcome::{CasErrorCode, CasFailure, ProxyOutcome, ValidationOutcome};
use castor_sso::sign_in::request::HttpRequest;
use castor_web::form::{self, Form, FormError};
use castor_web::headers;

/// The format of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseFormat {
    /// CAS 2 and 3, the default.
    Xml,
    /// CAS 3 with `format=JSON`, and how to write attributes with a single value.
    Json(SingleValueStyle),
    /// CAS 1.
    Plain,
}

impl ResponseFormat {
    /// Interprets the parameter `format`. Any value other than JSON selects XML.
    pub fn from_parameter(value: Option<&str>, style: SingleValueStyle) -> Self {
        match value {
            Some(value) if value.eq_ignore_ascii_case("json") => Self::Json(style),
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

/// Builds the HTTP response to a validation.
pub fn respond(outcome: &ValidationOutcome, format: ResponseFormat, https: bool) -> Response {
    let body = match format {
        ResponseFormat::Xml => xml::write(outcome),
        ResponseFormat::Json(style) => json::write(outcome, style),
        ResponseFormat::Plain => plain::write(outcome),
    };
    let failure = match outcome {
        ValidationOutcome::Success(_) => None,
        ValidationOutcome::Failure(failure) => Some(failure),
    };
    build_response(body, failure, format, https)
}

/// Builds the HTTP response to a request for a proxy ticket, as XML or JSON.
pub fn respond_proxy(outcome: &ProxyOutcome, format: ResponseFormat, https: bool) -> Response {
    let body = match format {
        ResponseFormat::Xml | ResponseFormat::Plain => xml::write_proxy(outcome),
        ResponseFormat::Json(_) => json::write_proxy(outcome),
    };
    let failure = match outcome {
        ProxyOutcome::Success(_) => None,
        ProxyOutcome::Failure(failure) => Some(failure),
    };
    build_response(body, failure, format, https)
}

fn build_response(
    body: String,
    failure: Option<&CasFailure>,
    format: ResponseFormat,
    https: bool,
) -> Response {
    let mut response = Response::new(Body::from(body));
    if failure.is_some_and(|failure| failure.code == CasErrorCode::InternalError) {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    let headers = response.headers_mut();
    headers::add_private_headers(headers, https);
    headers.insert(header::CONTENT_TYPE, format.media_type());
    response
}

/// Returns the requested format, even if the rest of the query is malformed.
pub(crate) fn select_format(
    request: &HttpRequest,
    query: &Result<Form, FormError>,
) -> ResponseFormat {
    let style =
        SingleValueStyle::from_setting(request.context().sso.config.load().validation.json_lists);
    match query {
        Ok(form) => ResponseFormat::from_parameter(form.single("format").ok().flatten(), style),
        Err(_) => ResponseFormat::from_parameter(
            form::find_single(request.raw_query(), "format").as_deref(),
            style,
        ),
    }
}

#[cfg(test)]
mod tests;
