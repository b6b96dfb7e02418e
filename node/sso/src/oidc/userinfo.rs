//! `/oidc/oidcProfile`: tells an application about the person whose access token it shows.

use std::sync::Arc;

use axum::Extension;
use axum::response::Response;
use castor_oidc::claims::Userinfo;
use http::{HeaderValue, StatusCode, header};
use serde_json::{Value, json};

use super::Oidc;
use super::client::posted;
use super::sealed::AccessToken;
use crate::sign_in::request::{HttpRequest, RequestContext};
use castor_cluster::tickets::{Holder, Session};
use castor_config::clock;
use castor_services::RegisteredService;
use castor_services::access::Access;

/// What is behind an access token.
pub(super) struct LiveToken {
    pub(super) token: AccessToken,
    pub(super) session: Session,
    pub(super) registered: Arc<RegisteredService>,
}

/// Why nothing is told.
pub(super) enum TokenRefusal {
    /// The token is unknown, too old, or ended with its session.
    Token,
    /// Another node may be able to answer.
    NotNow,
}

/// Answers `GET /oidc/oidcProfile`.
pub(crate) async fn get(_: Extension<Oidc>, received: HttpRequest) -> Response {
    let context = received.context();
    context.userinfo(context.bearer()).await
}

/// Answers `POST /oidc/oidcProfile`. The token may be in the form.
pub(crate) async fn post(_: Extension<Oidc>, mut received: HttpRequest) -> Response {
    let form = posted(&mut received).await;
    let context = received.context();
    let posted = form
        .as_ref()
        .and_then(|form| form.one("access_token").ok()?);
    context.userinfo(context.bearer().or(posted)).await
}

impl RequestContext<'_> {
    /// The token in the header.
    fn bearer(&self) -> Option<&str> {
        let header = self.headers.get(header::AUTHORIZATION)?.to_str().ok()?;
        let (scheme, token) = header.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
    }

    async fn userinfo(&self, token: Option<&str>) -> Response {
        if token.is_some_and(|token| self.introspect_own(token).is_some()) {
            return self.no_person();
        }
        let live = match token {
            Some(token) => self.live_token(token).await,
            None => Err(TokenRefusal::Token),
        };
        match live {
            Ok(live) => match self.userinfo_claims(&live) {
                Some(told) => self.json(StatusCode::OK, &told),
                None => self.wrong_token(),
            },
            Err(TokenRefusal::Token) => self.wrong_token(),
            Err(TokenRefusal::NotNow) => {
                let says = json!({ "error": "temporarily_unavailable" });
                self.json(StatusCode::SERVICE_UNAVAILABLE, &says)
            }
        }
    }

    /// What is behind an access token that is good now: its application is still open, and still for this person.
    pub(super) async fn live_token(&self, token: &str) -> Result<LiveToken, TokenRefusal> {
        let token = self.open::<AccessToken>(token).ok_or(TokenRefusal::Token)?;
        if token.until <= self.sso.tickets.now() {
            return Err(TokenRefusal::Token);
        }
        let grant = token.grant.grant().ok_or(TokenRefusal::Token)?;
        let session = match self.holder_now(grant).await {
            Holder::Live(session) => *session,
            Holder::Gone => return Err(TokenRefusal::Token),
            Holder::Undecided => return Err(TokenRefusal::NotNow),
        };
        let registered = self.sso.services.client(&token.client);
        let registered = registered.ok_or(TokenRefusal::Token)?;
        let tgt = &session.tgt;
        if self.access(&registered, &tgt.principal, &tgt.handler) != Access::Granted {
            return Err(TokenRefusal::Token);
        }
        Ok(LiveToken {
            token,
            session,
            registered,
        })
    }

    fn userinfo_claims(&self, live: &LiveToken) -> Option<Value> {
        let LiveToken {
            token,
            session,
            registered,
        } = live;
        let terms = registered.oidc.as_ref()?;
        let principal = &session.tgt.principal;
        let told = self.told_with(registered, principal, (&token.scopes, &token.claims))?;
        let auth_time = self.sso.tickets.date(session.tgt.authenticated_at);
        let userinfo = Userinfo {
            subject: &told.subject,
            client_id: &token.client,
            service: &registered.name,
            auth_time: clock::timestamp(auth_time),
            person: &told.claims,
        };
        Some(userinfo.claims(terms.userinfo).into())
    }

    fn wrong_token(&self) -> Response {
        let says = json!({ "error": "invalid_token", "error_description": "the access token is unknown, too old or ended" });
        let bearer = "Bearer error=\"invalid_token\"";
        self.no_userinfo(StatusCode::UNAUTHORIZED, &says, bearer)
    }

    /// The token is good, so another one of this kind would not help.
    fn no_person(&self) -> Response {
        let says = json!({ "error": "insufficient_scope", "error_description": "the access token is that of an application, not of a person" });
        let bearer = "Bearer error=\"insufficient_scope\", scope=\"openid\"";
        self.no_userinfo(StatusCode::FORBIDDEN, &says, bearer)
    }

    fn no_userinfo(&self, status: StatusCode, says: &Value, bearer: &'static str) -> Response {
        let mut response = self.json(status, says);
        let bearer = HeaderValue::from_static(bearer);
        response
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, bearer);
        response
    }
}
