//! Extractors for requests that select what to end, delete or change.
//!
//! A filter that is ignored widens the selection. These extractors therefore respond with 400 to a
//! parameter in the wrong part of the request. The type that they wrap must deny unknown fields, and
//! hold its filters as [`Selector`](castor_api::selector::Selector).

use std::fmt::Display;

use axum::body::to_bytes;
use axum::extract::{FromRequest, Query, Request};
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use serde::de::DeserializeOwned;

use super::api::error_response;

/// A selection in the body, which the extractor `E` parses. The request must have no query.
pub(crate) struct BodySelection<E>(pub(crate) E);

/// A selection in the query. The request must have no body.
pub(crate) struct QuerySelection<T>(pub(crate) T);

impl<E, S> FromRequest<S> for BodySelection<E>
where
    E: FromRequest<S, Rejection: Display>,
    S: Send + Sync,
{
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        if request.uri().query().is_some_and(|query| !query.is_empty()) {
            return Err(refuse("send the parameters in the body, not in the URL"));
        }

        E::from_request(request, state)
            .await
            .map(Self)
            .map_err(|rejection| {
                let message = rejection.to_string();
                match rejection.into_response().status() {
                    StatusCode::UNPROCESSABLE_ENTITY => refuse(message),
                    status => error_response(status, message),
                }
            })
    }
}

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequest<S> for QuerySelection<T> {
    type Rejection = Response;

    async fn from_request(request: Request, _: &S) -> Result<Self, Response> {
        let (head, body) = request.into_parts();
        if to_bytes(body, 0).await.is_err() {
            return Err(refuse("send the parameters in the URL, not in the body"));
        }

        let Query(query) =
            Query::try_from_uri(&head.uri).map_err(|error| refuse(error.body_text()))?;
        Ok(Self(query))
    }
}

fn refuse(message: impl Into<String>) -> Response {
    error_response(StatusCode::BAD_REQUEST, message)
}
