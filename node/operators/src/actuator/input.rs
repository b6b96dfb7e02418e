//! Extractors for query strings, forms and JSON bodies. Their rejections explain how to correct the
//! request.

use axum::extract::rejection::{FormRejection, JsonRejection};
use axum::extract::{Form, FromRequest, FromRequestParts, Query, Request};
use axum::response::Response;
use axum::{Json, RequestExt as _};
use http::request::Parts;
use http::{StatusCode, header};
use serde::de::DeserializeOwned;

use crate::admin::{MAX_SESSION_LIMIT, error_response};

/// The page size if the request has no `count`.
const DEFAULT_COUNT: usize = 100;

/// A parsed query string.
pub(super) struct ParsedQuery<T>(pub(super) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for ParsedQuery<T> {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        let parsed = Query::try_from_uri(&parts.uri);
        parsed
            .map(|Query(query)| Self(query))
            .map_err(|error| bad_request(error.body_text()))
    }
}

/// A body that is parsed as JSON or as a form, depending on its content type.
pub(super) struct JsonOrForm<T>(pub(super) T);

impl<T, S> FromRequest<S> for JsonOrForm<T>
where
    T: DeserializeOwned + 'static,
    S: Send + Sync,
{
    type Rejection = Response;

    async fn from_request(request: Request, _: &S) -> Result<Self, Response> {
        let content_type = request.headers().get(header::CONTENT_TYPE);
        let is_json = content_type.is_some_and(|content_type| {
            let content_type =
                String::from_utf8_lossy(content_type.as_bytes()).to_ascii_lowercase();
            content_type.contains("json")
        });
        if is_json {
            let parsed: Result<Json<T>, JsonRejection> = request.extract().await;
            parsed
                .map(|Json(value)| Self(value))
                .map_err(|error| body_rejection(error.status(), error.body_text()))
        } else {
            let parsed: Result<Form<T>, FormRejection> = request.extract().await;
            parsed
                .map(|Form(value)| Self(value))
                .map_err(|error| body_rejection(error.status(), error.body_text()))
        }
    }
}

fn body_rejection(status: StatusCode, message: String) -> Response {
    if status == StatusCode::PAYLOAD_TOO_LARGE {
        error_response(status, message)
    } else {
        bad_request(format!(
            "{message}; send a form, or JSON with its Content-Type"
        ))
    }
}

pub(super) fn bad_request(message: impl Into<String>) -> Response {
    error_response(StatusCode::BAD_REQUEST, message)
}

pub(super) fn non_empty(text: Option<&String>) -> Option<&str> {
    text.map(String::as_str).filter(|text| !text.is_empty())
}

/// The rows of one page of results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PageRange {
    pub(super) from: usize,
    pub(super) count: usize,
}

impl PageRange {
    /// Parses `from` and `count`. `default` applies if `count` is missing.
    pub(super) fn parse_with_default(
        from: Option<&String>,
        count: Option<&String>,
        default: usize,
    ) -> Result<Self, Box<Response>> {
        let number = |name: &str, text: Option<&String>, default: usize| match non_empty(text) {
            None => Ok(default),
            Some(text) => text.parse::<usize>().map_err(|_| {
                let message = format!("{name} must be a number from 0 to {MAX_SESSION_LIMIT}");
                Box::new(bad_request(message))
            }),
        };
        let from = number("from", from, 0)?;
        let count = number(
            "count",
            count,
            default.min(MAX_SESSION_LIMIT - from.min(MAX_SESSION_LIMIT)),
        )?;
        match from.checked_add(count) {
            Some(sum) if count > 0 && sum <= MAX_SESSION_LIMIT => Ok(Self { from, count }),
            _ => {
                let message = format!(
                    "count must be 1 or more, and from and count together at most {MAX_SESSION_LIMIT}"
                );
                Err(Box::new(bad_request(message)))
            }
        }
    }

    /// Parses `from` and `count`, with the default page size.
    pub(super) fn parse(
        from: Option<&String>,
        count: Option<&String>,
    ) -> Result<Self, Box<Response>> {
        Self::parse_with_default(from, count, DEFAULT_COUNT)
    }

    /// Returns the index after the last row.
    pub(super) fn end(self) -> usize {
        self.from + self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_range_is_bounded() {
        let range = |from: &str, count: &str| {
            PageRange::parse(Some(&from.to_owned()), Some(&count.to_owned()))
                .map(|range| (range.from, range.count))
                .map_err(|response| response.status().as_u16())
        };
        assert_eq!(range("", ""), Ok((0, DEFAULT_COUNT)));
        assert_eq!(range("5", "7"), Ok((5, 7)));
        assert_eq!(range("9990", ""), Ok((9990, 10)));
        for (from, count) in [
            ("", "0"),
            ("10000", ""),
            ("10000", "1"),
            ("", "10001"),
            ("-1", ""),
            ("x", ""),
            ("18446744073709551615", "18446744073709551615"),
        ] {
            assert_eq!(range(from, count), Err(400), "{from} {count}");
        }
    }
}
