//! Token introspection at `/oidc/introspect`, and revocation at `/oidc/revoke`.

use axum::Extension;
use axum::response::Response;
use castor_oidc::token::OAuthTokenError;
use http::StatusCode;
use serde_json::{Value, json};

use crate::OidcServer;
use crate::bearer::{
    BearerError, TokenSubject, VerifiedBearer, client_token_claims, user_token_claims,
};
use crate::client::authenticate_client;
use crate::client::json_response;
use crate::client_credentials::ClientToken;
use crate::parameters::read_parameters;
use crate::sealed::unseal;
use crate::sealed::{AccessToken, RefreshToken};
use crate::token::error_response;
use castor_services::oidc::ClientAuthMethod;
use castor_sso::gate;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_web::form::Form;

/// Handles `/oidc/introspect`.
pub(crate) async fn handle(
    Extension(oidc): Extension<OidcServer>,
    mut request: HttpRequest,
) -> Response {
    let form = match read_parameters(&mut request, has_token).await {
        Ok(form) => form,
        Err(response) => return *response,
    };
    let context = request.context();
    match introspect(&oidc, &context, &form).await {
        Ok(body) => json_response(&context, StatusCode::OK, &body),
        Err(error) => error_response(&context, &error),
    }
}

/// Handles `POST /oidc/revoke` (RFC 7009). Revokes all tokens of the grant. An unknown token is not
/// an error.
pub(crate) async fn revoke(
    Extension(oidc): Extension<OidcServer>,
    mut request: HttpRequest,
) -> Response {
    let form = match read_parameters(&mut request, has_token).await {
        Ok(form) => form,
        Err(response) => return *response,
    };
    let context = request.context();
    match revoke_token(&oidc, &context, &form).await {
        Ok(()) => json_response(&context, StatusCode::OK, &Value::Null),
        Err(error) => error_response(&context, &error),
    }
}

fn has_token(form: &Form) -> bool {
    form.has("token")
}

async fn introspect(
    oidc: &OidcServer,
    context: &RequestContext<'_>,
    form: &Form,
) -> Result<Value, OAuthTokenError> {
    let client = authenticate_client(context, form).await?;
    if matches!(client.settings().auth_method, ClientAuthMethod::Public) {
        return Err(OAuthTokenError::InvalidClient);
    }
    let inactive = json!({ "active": false });
    let Ok(Some(token)) = form.single("token") else {
        return Ok(inactive);
    };
    let VerifiedBearer {
        client,
        sealed,
        subject,
    } = match oidc.authorize_bearer(context, token).await {
        Ok(bearer) => bearer,
        Err(BearerError::Invalid) => return Ok(inactive),
        Err(BearerError::Unavailable) => return Err(OAuthTokenError::TemporarilyUnavailable),
    };
    let claims = match &subject {
        TokenSubject::Client(token, authorized) => Some(client_token_claims(
            context,
            &client,
            &sealed,
            token,
            &authorized.scopes,
        )),
        TokenSubject::User(token, grant) => {
            user_token_claims(context, &client, &sealed, token, grant)
        }
    };
    Ok(claims.map_or(inactive, |mut claims| {
        claims.insert("active".to_owned(), true.into());
        claims.insert("token_type".to_owned(), "Bearer".into());
        claims.into()
    }))
}

async fn revoke_token(
    oidc: &OidcServer,
    context: &RequestContext<'_>,
    form: &Form,
) -> Result<(), OAuthTokenError> {
    let client = authenticate_client(context, form).await?;
    let Ok(Some(token)) = form.single("token") else {
        return Ok(());
    };
    let token = &*oidc.unwrap_jwt(token);
    let access = unseal::<AccessToken>(context, token);
    let access = access.map(|token| (token.client, token.grant, token.scopes));
    let refresh = || unseal::<RefreshToken>(context, token);
    let client_token = || unseal::<ClientToken>(context, token);
    let content = access
        .or_else(|| refresh().map(|token| (token.client, token.grant, token.scopes)))
        .or_else(|| client_token().map(|token| (token.client, token.grant, token.scopes)));

    let own = content.filter(|(owner, ..)| *owner == client.id());
    let Some((grant, scopes)) = own.and_then(|(_, grant, scopes)| Some((grant.decode()?, scopes)))
    else {
        return Ok(());
    };
    let result = gate::revoke(context, &client, grant, &scopes).await;
    result.map_err(|_| OAuthTokenError::TemporarilyUnavailable)
}
