//! `/oidc/oidcProfile`: tells a client about the user whose access token it shows.

use std::sync::Arc;

use axum::Extension;
use axum::response::Response;
use castor_oidc::claims::Userinfo;
use http::{HeaderValue, StatusCode, header};
use serde_json::{Value, json};

use crate::Oidc;
use crate::client::json_response;
use crate::client::read_form;
use crate::client_credentials::introspect_own;
use crate::offline::holder_now;
use crate::sealed::AccessToken;
use crate::sealed::unseal;
use crate::single_claims::told_with;
use castor_cluster::tickets::{Holder, Session};
use castor_config::clock;
use castor_services::RegisteredService;
use castor_services::access::Access;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};

/// What is behind an access token.
pub(crate) struct LiveToken {
    pub(crate) token: AccessToken,
    pub(crate) session: Session,
    pub(crate) registered: Arc<RegisteredService>,
}

/// Why nothing is told.
pub(crate) enum TokenRefusal {
    /// The token is unknown, too old, or ended with its session.
    Token,
    /// Another node may be able to answer.
    NotNow,
}

/// Answers `GET /oidc/oidcProfile`.
pub(crate) async fn get(_: Extension<Oidc>, received: HttpRequest) -> Response {
    let context = received.context();
    answer_userinfo(&context, read_bearer_token(&context)).await
}

/// Answers `POST /oidc/oidcProfile`. The token may be in the form.
pub(crate) async fn post(_: Extension<Oidc>, mut received: HttpRequest) -> Response {
    let form = read_form(&mut received).await;
    let context = received.context();
    let posted = form
        .as_ref()
        .and_then(|form| form.one("access_token").ok()?);
    answer_userinfo(&context, read_bearer_token(&context).or(posted)).await
}

/// The token in the header.
fn read_bearer_token<'r>(context: &RequestContext<'r>) -> Option<&'r str> {
    let header = context.headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = header.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

async fn answer_userinfo(context: &RequestContext<'_>, token: Option<&str>) -> Response {
    if token.is_some_and(|token| introspect_own(context, token).is_some()) {
        return no_person(context);
    }
    let live = match token {
        Some(token) => live_token(context, token).await,
        None => Err(TokenRefusal::Token),
    };
    match live {
        Ok(live) => match userinfo_claims(context, &live) {
            Some(told) => json_response(context, StatusCode::OK, &told),
            None => wrong_token(context),
        },
        Err(TokenRefusal::Token) => wrong_token(context),
        Err(TokenRefusal::NotNow) => {
            let says = json!({ "error": "temporarily_unavailable" });
            json_response(context, StatusCode::SERVICE_UNAVAILABLE, &says)
        }
    }
}

/// What is behind an access token that is good now: its client is still open, and still for this user.
pub(crate) async fn live_token(
    context: &RequestContext<'_>,
    token: &str,
) -> Result<LiveToken, TokenRefusal> {
    let token = unseal::<AccessToken>(context, token).ok_or(TokenRefusal::Token)?;
    if token.until <= context.sso.tickets.now() {
        return Err(TokenRefusal::Token);
    }
    let grant = token.grant.grant().ok_or(TokenRefusal::Token)?;
    let session = match holder_now(context, grant).await {
        Holder::Live(session) => *session,
        Holder::Gone => return Err(TokenRefusal::Token),
        Holder::Undecided => return Err(TokenRefusal::NotNow),
    };
    let registered = context.sso.services.client(&token.client);
    let registered = registered.ok_or(TokenRefusal::Token)?;
    let tgt = &session.tgt;
    if context.access(&registered, &tgt.principal, &tgt.handler) != Access::Granted {
        return Err(TokenRefusal::Token);
    }
    Ok(LiveToken {
        token,
        session,
        registered,
    })
}

fn userinfo_claims(context: &RequestContext<'_>, live: &LiveToken) -> Option<Value> {
    let LiveToken {
        token,
        session,
        registered,
    } = live;
    let terms = registered.oidc.as_ref()?;
    let principal = &session.tgt.principal;
    let told = told_with(
        context,
        registered,
        principal,
        (&token.scopes, &token.claims),
    )?;
    let auth_time = context.sso.tickets.date(session.tgt.authenticated_at);
    let userinfo = Userinfo {
        subject: &told.subject,
        client_id: &token.client,
        service: &registered.name,
        auth_time: clock::timestamp(auth_time),
        person: &told.claims,
    };
    Some(userinfo.claims(terms.userinfo).into())
}

fn wrong_token(context: &RequestContext<'_>) -> Response {
    let says = json!({ "error": "invalid_token", "error_description": "the access token is unknown, too old or ended" });
    let bearer = "Bearer error=\"invalid_token\"";
    no_userinfo(context, StatusCode::UNAUTHORIZED, &says, bearer)
}

/// The token is good, so another one of this kind would not help.
fn no_person(context: &RequestContext<'_>) -> Response {
    let says = json!({ "error": "insufficient_scope", "error_description": "the access token is that of an application, not of a person" });
    let bearer = "Bearer error=\"insufficient_scope\", scope=\"openid\"";
    no_userinfo(context, StatusCode::FORBIDDEN, &says, bearer)
}

fn no_userinfo(
    context: &RequestContext<'_>,
    status: StatusCode,
    says: &Value,
    bearer: &'static str,
) -> Response {
    let mut response = json_response(context, status, says);
    let bearer = HeaderValue::from_static(bearer);
    response
        .headers_mut()
        .insert(header::WWW_AUTHENTICATE, bearer);
    response
}
