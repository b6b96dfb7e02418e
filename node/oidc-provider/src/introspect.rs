//! `/oidc/introspect` tells a client whether a token is good, `/oidc/revoke` ends one.

use axum::Extension;
use axum::response::Response;
use castor_oidc::token::Error;
use http::StatusCode;
use serde_json::{Value, json};

use crate::Oidc;
use crate::client::authenticate_client;
use crate::client::json_response;
use crate::client::read_form;
use crate::client_credentials::ClientToken;
use crate::client_credentials::introspect_own;
use crate::person::claim_names;
use crate::sealed::unseal;
use crate::sealed::{AccessToken, RefreshToken};
use crate::token::refuse_client;
use crate::userinfo::TokenRefusal;
use crate::userinfo::live_token;
use castor_services::oidc::ClientProof;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_web::form::Form;

/// Answers `POST /oidc/introspect`.
pub(crate) async fn post(_: Extension<Oidc>, mut received: HttpRequest) -> Response {
    let form = read_form(&mut received).await.unwrap_or_default();
    let context = received.context();
    match introspect(&context, &form).await {
        Ok(told) => json_response(&context, StatusCode::OK, &told),
        Err(error) => refuse_client(&context, &error),
    }
}

/// Answers `POST /oidc/revoke`. Every token of the grant ends (RFC 7009). An unknown one is no error.
pub(crate) async fn revoke(_: Extension<Oidc>, mut received: HttpRequest) -> Response {
    let form = read_form(&mut received).await.unwrap_or_default();
    let context = received.context();
    match revoke_token(&context, &form).await {
        Ok(()) => json_response(&context, StatusCode::OK, &Value::Null),
        Err(error) => refuse_client(&context, &error),
    }
}

async fn introspect(context: &RequestContext<'_>, form: &Form) -> Result<Value, Error> {
    let client = authenticate_client(context, form).await?;
    if matches!(client.terms.proof, ClientProof::Public) {
        return Err(Error::Client);
    }
    let unknown = json!({ "active": false });
    let Ok(Some(token)) = form.one("token") else {
        return Ok(unknown);
    };
    if let Some(told) = introspect_own(context, token) {
        return Ok(told);
    }
    let live = match live_token(context, token).await {
        Ok(live) => live,
        Err(TokenRefusal::Token) => return Ok(unknown),
        Err(TokenRefusal::NotNow) => return Err(Error::TemporarilyUnavailable),
    };
    let (token, registered) = (live.token, live.registered);
    let principal = &live.session.tgt.principal;
    let Some(told) = registered.tell(principal, &token.scopes, &claim_names(context)) else {
        return Ok(unknown);
    };
    Ok(json!({
        "active": true,
        "sub": told.subject,
        "client_id": token.client,
        "scope": token.scopes.join(" "),
        "token_type": "Bearer",
        "exp": context.sso.tickets.date(token.until) / 1000,
    }))
}

async fn revoke_token(context: &RequestContext<'_>, form: &Form) -> Result<(), Error> {
    let client = authenticate_client(context, form).await?;
    let Ok(Some(token)) = form.one("token") else {
        return Ok(());
    };
    let access = unseal::<AccessToken>(context, token);
    let access = access.map(|token| (token.client, token.grant));
    let refresh = || unseal::<RefreshToken>(context, token);
    let own = || unseal::<ClientToken>(context, token);
    let found = access
        .or_else(|| refresh().map(|token| (token.client, token.grant)))
        .or_else(|| own().map(|token| (token.client, token.grant)));
    let own = found.filter(|(owner, _)| *owner == client.terms.client_id);
    let Some(grant) = own.and_then(|(_, grant)| grant.grant()) else {
        return Ok(());
    };
    let ended = context.sso.tickets.end_grant(grant).await;
    ended.map_err(|_| Error::TemporarilyUnavailable)
}
