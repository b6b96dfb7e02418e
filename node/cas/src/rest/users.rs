//! `POST /v1/users`: checks credentials and returns the user, without a session.

use axum::response::Response;
use http::StatusCode;
use serde_json::{Map, Value, json};

use crate::rest::rest_answer;
use crate::rest::rest_form;
use crate::rest::rest_person;
use crate::validation::iso_8601;
use castor_sso::sign_in::request::HttpRequest;

/// Answers `POST /v1/users`.
pub(crate) async fn post(mut request: HttpRequest) -> Response {
    let body = request.take_body();
    let context = request.context();
    let form = match rest_form(&context, body).await {
        Ok(form) => form,
        Err(refused) => return refused,
    };
    let person = match rest_person(&context, &form).await {
        Ok(person) => person,
        Err(refused) => return refused,
    };
    let attributes: Map<String, Value> = person
        .principal
        .attributes
        .into_iter()
        .map(|(name, values)| (name, values.into()))
        .collect();
    let says = json!({
        "authentication": {
            "authenticationDate": iso_8601(context.sso.tickets.date_now()),
            "principal": { "id": person.principal.id, "attributes": attributes },
            "attributes": { "authenticationMethod": [person.handler] },
        },
        "service": null,
    });
    rest_answer(
        &context,
        StatusCode::OK,
        "application/json",
        says.to_string(),
    )
}
