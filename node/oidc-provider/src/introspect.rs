//! `/oidc/introspect` tells a client whether a token is good, `/oidc/revoke` ends one.

use axum::Extension;
use axum::response::Response;
use castor_oidc::token::Error;
use http::StatusCode;
use serde_json::{Value, json};

use crate::Oidc;
use crate::bearer::{Bearer, BearerError, Holder, describe_client_token, describe_user_token};
use crate::client::authenticate_client;
use crate::client::json_response;
use crate::client::read_form;
use crate::client_credentials::ClientToken;
use crate::sealed::unseal;
use crate::sealed::{AccessToken, RefreshToken};
use crate::token::refuse_client;
use castor_services::oidc::ClientProof;
use castor_sso::gate;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_web::form::Form;

/// Answers `POST /oidc/introspect`.
pub(crate) async fn post(Extension(oidc): Extension<Oidc>, mut received: HttpRequest) -> Response {
    let form = read_form(&mut received).await.unwrap_or_default();
    let context = received.context();
    match introspect(&oidc, &context, &form).await {
        Ok(told) => json_response(&context, StatusCode::OK, &told),
        Err(error) => refuse_client(&context, &error),
    }
}

/// Answers `POST /oidc/revoke`. Every token of the grant ends (RFC 7009). An unknown one is no error.
pub(crate) async fn revoke(
    Extension(oidc): Extension<Oidc>,
    mut received: HttpRequest,
) -> Response {
    let form = read_form(&mut received).await.unwrap_or_default();
    let context = received.context();
    match revoke_token(&oidc, &context, &form).await {
        Ok(()) => json_response(&context, StatusCode::OK, &Value::Null),
        Err(error) => refuse_client(&context, &error),
    }
}

async fn introspect(
    oidc: &Oidc,
    context: &RequestContext<'_>,
    form: &Form,
) -> Result<Value, Error> {
    let client = authenticate_client(context, form).await?;
    if matches!(client.terms().proof, ClientProof::Public) {
        return Err(Error::Client);
    }
    let unknown = json!({ "active": false });
    let Ok(Some(token)) = form.one("token") else {
        return Ok(unknown);
    };
    let Bearer {
        client,
        sealed,
        holder,
    } = match oidc.authorize_bearer(context, token).await {
        Ok(bearer) => bearer,
        Err(BearerError::Invalid) => return Ok(unknown),
        Err(BearerError::Unavailable) => return Err(Error::TemporarilyUnavailable),
    };
    let claims = match &holder {
        Holder::Client(token, authorized) => Some(describe_client_token(
            context,
            &client,
            &sealed,
            token,
            &authorized.scopes,
        )),
        Holder::User(token, grant) => describe_user_token(context, &client, &sealed, token, grant),
    };
    Ok(claims.map_or(unknown, |mut claims| {
        claims.insert("active".to_owned(), true.into());
        claims.insert("token_type".to_owned(), "Bearer".into());
        claims.into()
    }))
}

async fn revoke_token(oidc: &Oidc, context: &RequestContext<'_>, form: &Form) -> Result<(), Error> {
    let client = authenticate_client(context, form).await?;
    let Ok(Some(token)) = form.one("token") else {
        return Ok(());
    };
    let token = &*oidc.unwrap_jwt(token);
    let access = unseal::<AccessToken>(context, token);
    let access = access.map(|token| (token.client, token.grant));
    let refresh = || unseal::<RefreshToken>(context, token);
    let own = || unseal::<ClientToken>(context, token);
    let found = access
        .or_else(|| refresh().map(|token| (token.client, token.grant)))
        .or_else(|| own().map(|token| (token.client, token.grant)));
    let own = found.filter(|(owner, _)| *owner == client.id());
    let Some(grant) = own.and_then(|(_, grant)| grant.grant()) else {
        return Ok(());
    };
    let ended = gate::revoke(context, &client, grant).await;
    ended.map_err(|_| Error::TemporarilyUnavailable)
}
