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
use crate::parameters::audit_query_refusal;
use castor_audit::AuditAction;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};

const TOKEN_PARAMETER: &str = "access_token";
const QUERY_NOT_ALLOWED: &str = "an access token in the query is not accepted from this client: \
    send it in the Authorization header, or set allowQueryParameters in its service definition";

enum UserinfoError {
    Token(BearerError),
    /// The token comes from the client credentials grant.
    NoUser,
    /// The token is in the query, and its client may not send it there.
    QueryNotAllowed,
}

/// The access token of a request.
#[derive(Clone, Copy)]
struct RequestToken<'a> {
    text: &'a str,
    is_in_query: bool,
}

/// Handles `/oidc/oidcProfile`. The token is in the header, the body or the query, in that order.
pub(crate) async fn handle(
    Extension(oidc): Extension<OidcServer>,
    mut request: HttpRequest,
) -> Response {
    let body = read_form(&mut request).await.unwrap_or_default();
    let query = request.query().unwrap_or_default();
    let context = request.context();

    let standard = read_bearer_token(&context).or(body.single(TOKEN_PARAMETER).unwrap_or_default());
    let in_query = query.single(TOKEN_PARAMETER).unwrap_or_default();
    let token = RequestToken {
        text: standard.or(in_query).unwrap_or_default(),
        is_in_query: standard.is_none(),
    };
    handle_userinfo(&oidc, &context, token).await
}

fn read_bearer_token<'r>(context: &RequestContext<'r>) -> Option<&'r str> {
    let header = context.headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = header.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

async fn handle_userinfo(
    oidc: &OidcServer,
    context: &RequestContext<'_>,
    token: RequestToken<'_>,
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
        Err(UserinfoError::QueryNotAllowed) => (
            StatusCode::UNAUTHORIZED,
            json!({ "error": "invalid_token", "error_description": QUERY_NOT_ALLOWED }),
            Some("Bearer error=\"invalid_token\""),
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
    token: RequestToken<'_>,
) -> Result<Value, UserinfoError> {
    let bearer = oidc
        .authorize_bearer(context, token.text)
        .await
        .map_err(UserinfoError::Token)?;
    if token.is_in_query && bearer.client.settings().allows_query_parameters != Some(true) {
        let user = match &bearer.subject {
            TokenSubject::User(_, grant) => Some(grant.authorized.user().name().as_str()),
            TokenSubject::Client(..) => None,
        };
        let client = Some(bearer.client.id());
        audit_query_refusal(context, AuditAction::TokenRefused, client, user);
        return Err(UserinfoError::QueryNotAllowed);
    }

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
