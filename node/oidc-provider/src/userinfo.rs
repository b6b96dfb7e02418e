//! The userinfo endpoint, `/oidc/oidcProfile`.

use axum::Extension;
use axum::response::Response;
use castor_oidc::claims::Userinfo;
use http::{HeaderValue, StatusCode, header};
use serde_json::{Value, json};

use crate::OidcServer;
use crate::bearer::{BearerError, TokenSubject};
use crate::claims::{auth_time, release_claims};
use crate::client::{json_response, read_form};
use castor_sso::sign_in::request::{HttpRequest, RequestContext};

enum UserinfoError {
    Token(BearerError),
    /// The token comes from the client credentials grant.
    NoUser,
}

/// Handles `GET /oidc/oidcProfile`.
pub(crate) async fn get(Extension(oidc): Extension<OidcServer>, request: HttpRequest) -> Response {
    let context = request.context();
    handle_userinfo(&oidc, &context, read_bearer_token(&context)).await
}

/// Handles `POST /oidc/oidcProfile`. The token may be in the form.
pub(crate) async fn post(
    Extension(oidc): Extension<OidcServer>,
    mut request: HttpRequest,
) -> Response {
    let form = read_form(&mut request).await;
    let context = request.context();
    let form_token = form
        .as_ref()
        .and_then(|form| form.single("access_token").ok()?);
    handle_userinfo(&oidc, &context, read_bearer_token(&context).or(form_token)).await
}

fn read_bearer_token<'r>(context: &RequestContext<'r>) -> Option<&'r str> {
    let header = context.headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = header.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

async fn handle_userinfo(
    oidc: &OidcServer,
    context: &RequestContext<'_>,
    token: Option<&str>,
) -> Response {
    let (status, body, challenge) = match find_claims(oidc, context, token).await {
        Ok(claims) => (StatusCode::OK, claims, None),
        Err(UserinfoError::Token(BearerError::Invalid)) => (
            StatusCode::UNAUTHORIZED,
            json!({ "error": "invalid_token", "error_description": "the access token is unknown, expired or revoked" }),
            Some("Bearer error=\"invalid_token\""),
        ),
        Err(UserinfoError::Token(BearerError::Unavailable)) => (
            StatusCode::SERVICE_UNAVAILABLE,
            json!({ "error": "temporarily_unavailable" }),
            None,
        ),
        // Not `invalid_token`: the token is valid, and a new one of the same kind would not help.
        Err(UserinfoError::NoUser) => (
            StatusCode::FORBIDDEN,
            json!({ "error": "insufficient_scope", "error_description": "the access token belongs to a client, not to a user" }),
            Some("Bearer error=\"insufficient_scope\", scope=\"openid\""),
        ),
    };
    let mut response = json_response(context, status, &body);
    if let Some(challenge) = challenge {
        response.headers_mut().insert(
            header::WWW_AUTHENTICATE,
            HeaderValue::from_static(challenge),
        );
    }
    response
}

async fn find_claims(
    oidc: &OidcServer,
    context: &RequestContext<'_>,
    token: Option<&str>,
) -> Result<Value, UserinfoError> {
    let bearer = oidc
        .authorize_bearer(context, token.unwrap_or_default())
        .await
        .map_err(UserinfoError::Token)?;
    let TokenSubject::User(token, grant) = bearer.subject else {
        return Err(UserinfoError::NoUser);
    };
    let user = grant.authorized.user();
    let released = release_claims(context, user, &grant.scopes, &token.claims);
    let (released, settings) = released
        .zip(user.service().oidc.as_ref())
        .ok_or(UserinfoError::Token(BearerError::Invalid))?;
    let userinfo = Userinfo {
        subject: &released.subject,
        client_id: &token.client,
        service: &user.service().name,
        auth_time: auth_time(context, &grant.authorized),
        user_claims: &released.claims,
    };
    Ok(userinfo.claims(settings.userinfo_format).into())
}
