//! `/oidc/oidcProfile`: tells a client about the user whose access token it shows.

use axum::Extension;
use axum::response::Response;
use castor_oidc::claims::Userinfo;
use http::{HeaderValue, StatusCode, header};
use serde_json::{Value, json};

use crate::Oidc;
use crate::bearer::{BearerError, Holder};
use crate::claims::{auth_time, release_claims};
use crate::client::{json_response, read_form};
use castor_sso::sign_in::request::{HttpRequest, RequestContext};

/// Why userinfo tells nothing.
enum UserinfoError {
    Token(BearerError),
    /// The token is that of a client itself.
    NoUser,
}

/// Answers `GET /oidc/oidcProfile`.
pub(crate) async fn get(Extension(oidc): Extension<Oidc>, received: HttpRequest) -> Response {
    let context = received.context();
    answer_userinfo(&oidc, &context, read_bearer_token(&context)).await
}

/// Answers `POST /oidc/oidcProfile`. The token may be in the form.
pub(crate) async fn post(Extension(oidc): Extension<Oidc>, mut received: HttpRequest) -> Response {
    let form = read_form(&mut received).await;
    let context = received.context();
    let posted = form
        .as_ref()
        .and_then(|form| form.one("access_token").ok()?);
    answer_userinfo(&oidc, &context, read_bearer_token(&context).or(posted)).await
}

/// The token in the header.
fn read_bearer_token<'r>(context: &RequestContext<'r>) -> Option<&'r str> {
    let header = context.headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = header.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

async fn answer_userinfo(
    oidc: &Oidc,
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
        // The token is valid, so another one of this kind would not help.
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
    oidc: &Oidc,
    context: &RequestContext<'_>,
    token: Option<&str>,
) -> Result<Value, UserinfoError> {
    let bearer = oidc
        .authorize_bearer(context, token.unwrap_or_default())
        .await
        .map_err(UserinfoError::Token)?;
    let Holder::User(token, grant) = bearer.holder else {
        return Err(UserinfoError::NoUser);
    };
    let user = grant.authorized.user();
    let released = release_claims(context, user, &grant.scopes, &token.claims);
    let (released, terms) = released
        .zip(user.service().oidc.as_ref())
        .ok_or(UserinfoError::Token(BearerError::Invalid))?;
    let userinfo = Userinfo {
        subject: &released.subject,
        client_id: &token.client,
        service: &user.service().name,
        auth_time: auth_time(context, &grant.authorized),
        person: &released.claims,
    };
    Ok(userinfo.claims(terms.userinfo).into())
}
