//! `POST /v1/users`: checks credentials and returns the user, without a session.

use axum::body::Body;
use axum::response::Response;
use http::StatusCode;
use serde_json::{Map, Value, json};

use super::{JSON, RestError, log_in, read_form, respond};
use crate::validation::iso_8601;
use castor_sso::gate::ApiLoginError;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};

/// Handles `POST /v1/users`.
pub(crate) async fn post(mut request: HttpRequest) -> Response {
    let body = request.take_body();
    let context = request.context();
    describe_user(&context, body)
        .await
        .unwrap_or_else(|error| error.into_response(&context))
}

async fn describe_user(context: &RequestContext<'_>, body: Body) -> Result<Response, RestError> {
    let login = log_in(context, &read_form(context, body).await?).await?;
    // The response must not reveal that the password was correct.
    let user = login
        .into_profile(context)
        .map_err(|_| RestError::Login(ApiLoginError::Rejected))?;
    let attributes: Map<String, Value> = user
        .attributes
        .into_iter()
        .map(|(name, values)| (name, values.into()))
        .collect();
    let body = json!({
        "authentication": {
            "authenticationDate": iso_8601(context.sso.replica.wall_now()),
            "principal": { "id": user.name, "attributes": attributes },
            "attributes": { "authenticationMethod": [user.handler] },
        },
        "service": null,
    });
    Ok(respond(context, StatusCode::OK, JSON, body.to_string()))
}
