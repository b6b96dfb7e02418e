//! Reads the parameters of a client's request for tokens, introspection or revocation.
//!
//! OAuth requires them in the body, because proxies write URLs to their logs. Apereo CAS also reads
//! the query, so a definition can allow that for its client.

use std::sync::Arc;

use axum::response::{IntoResponse as _, Response};
use castor_oidc::client_authentication::{ClientCredential, UnverifiedClient, parse_credentials};
use castor_oidc::token::OAuthTokenError;
use http::{Method, StatusCode, header};

use crate::client::read_form;
use crate::token::error_response;
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_services::oidc::{ClientAuthMethod, OidcClientSettings};
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_web::form::Form;

/// The parameters that these endpoints read. The rest of a query is ignored.
const OAUTH_PARAMETERS: [&str; 14] = [
    "client_assertion",
    "client_assertion_type",
    "client_id",
    "client_secret",
    "code",
    "code_verifier",
    "device_code",
    "grant_type",
    "redirect_uri",
    "refresh_token",
    "resource",
    "response_type",
    "scope",
    "token",
];

/// Returns the parameters in the body, and those in the query if the client may send them there.
///
/// The query of any other client is ignored if the body is sufficient. `has_required` tells whether
/// a form has what the endpoint needs besides the client's credentials.
///
/// # Errors
///
/// Returns the response for a request that depends on a query that is not allowed.
pub(crate) async fn read_parameters(
    request: &mut HttpRequest,
    has_required: fn(&Form) -> bool,
) -> Result<Form, Box<Response>> {
    let body = read_form(request).await.unwrap_or_default();
    let query = request.query().unwrap_or_default();
    let additional: Vec<(&str, &str)> = query
        .iter()
        .filter(|(name, _)| OAUTH_PARAMETERS.contains(name))
        .filter(|pair| !body.iter().any(|other| other == *pair))
        .collect();

    match (&request.head.method, additional.is_empty()) {
        (&Method::POST, true) => return Ok(body),
        (&Method::POST | &Method::GET, false) => {}
        _ => {
            let allowed = [(header::ALLOW, "POST,OPTIONS")];
            let response = (StatusCode::METHOD_NOT_ALLOWED, allowed).into_response();
            return Err(Box::new(response));
        }
    }

    let context = request.context();
    let merged = Form::from_pairs(&body.iter().chain(additional).collect::<Vec<_>>());
    let client = read_credentials(&context, &merged).map(|auth| find_settings(&context, &auth));
    let error = match client {
        Ok(Some(client)) if client.allows_query_parameters == Some(true) => return Ok(merged),
        _ if has_credentials(&context, &body) && has_required(&body) => return Ok(body),
        Ok(client) => {
            let id = client.as_ref().map(|client| client.client_id.as_str());
            audit_query_refusal(&context, AuditAction::TokensNotCreated, id, None);
            OAuthTokenError::QueryNotAllowed
        }
        Err(error) => error,
    };
    Err(Box::new(error_response(&context, &error)))
}

/// Extracts the client's id and credential from the `Authorization` header and the form.
pub(crate) fn read_credentials(
    context: &RequestContext<'_>,
    form: &Form,
) -> Result<UnverifiedClient, OAuthTokenError> {
    let header = context.headers.get(header::AUTHORIZATION);
    let header = header.map(|value| value.to_str()).transpose();
    let header = header.map_err(|_| OAuthTokenError::InvalidClient)?;
    Ok(parse_credentials(header, form.iter())?)
}

/// Audits a request that was refused because of its query. `client` is the id of a registered
/// client, so that the event contains no text from the query.
pub(crate) fn audit_query_refusal(
    context: &RequestContext<'_>,
    action: AuditAction,
    client: Option<&str>,
    user: Option<&str>,
) {
    let cause = match client {
        Some(_) => "it sent parameters in the query, which its definition does not allow",
        None => "it sent parameters in the query, and no definition has its client id",
    };
    let message = format!("{}: {cause}", client.unwrap_or("a client"));
    let details = RefusalDetails::new(RefusalReason::QueryNotAllowed, client).with_detail(cause);
    context.audit_refusal(action, user, message, details);
}

/// Returns whether the header and the form name a client, with a credential if it needs one.
fn has_credentials(context: &RequestContext<'_>, form: &Form) -> bool {
    read_credentials(context, form).is_ok_and(|auth| {
        !matches!(auth.credential, ClientCredential::None)
            || find_settings(context, &auth)
                .is_some_and(|client| matches!(client.auth_method, ClientAuthMethod::Public))
    })
}

fn find_settings(
    context: &RequestContext<'_>,
    auth: &UnverifiedClient,
) -> Option<Arc<OidcClientSettings>> {
    let mut ids = auth.client_ids.iter();
    ids.find_map(|id| context.sso.services.client(id))?
        .oidc
        .clone()
}
