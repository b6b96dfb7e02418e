//! `/oidc/introspect` tells an application whether a token is good, `/oidc/revoke` ends one.

use axum::Extension;
use axum::response::Response;
use castor_oidc::token::Error;
use http::StatusCode;
use serde_json::{Value, json};

use super::Oidc;
use super::client::posted;
use super::client_credentials::OwnToken;
use super::sealed::{AccessToken, RefreshToken};
use super::userinfo::TokenRefusal;
use crate::sign_in::request::{HttpRequest, RequestContext};
use castor_services::oidc::ClientProof;
use castor_web::form::Form;

/// Answers `POST /oidc/introspect`.
pub(crate) async fn post(_: Extension<Oidc>, mut received: HttpRequest) -> Response {
    let form = posted(&mut received).await.unwrap_or_default();
    let context = received.context();
    match context.introspect(&form).await {
        Ok(told) => context.json(StatusCode::OK, &told),
        Err(error) => context.refuse_client(&error),
    }
}

/// Answers `POST /oidc/revoke`. Every token of the grant ends (RFC 7009). An unknown one is no error.
pub(crate) async fn revoke(_: Extension<Oidc>, mut received: HttpRequest) -> Response {
    let form = posted(&mut received).await.unwrap_or_default();
    let context = received.context();
    match context.revoke(&form).await {
        Ok(()) => context.json(StatusCode::OK, &Value::Null),
        Err(error) => context.refuse_client(&error),
    }
}

impl RequestContext<'_> {
    async fn introspect(&self, form: &Form) -> Result<Value, Error> {
        let client = self.client(form).await?;
        if matches!(client.terms.proof, ClientProof::Public) {
            return Err(Error::Client);
        }
        let unknown = json!({ "active": false });
        let Ok(Some(token)) = form.one("token") else {
            return Ok(unknown);
        };
        if let Some(told) = self.introspect_own(token) {
            return Ok(told);
        }
        let live = match self.live_token(token).await {
            Ok(live) => live,
            Err(TokenRefusal::Token) => return Ok(unknown),
            Err(TokenRefusal::NotNow) => return Err(Error::TemporarilyUnavailable),
        };
        let (token, registered) = (live.token, live.registered);
        let principal = &live.session.tgt.principal;
        let Some(told) = registered.tell(principal, &token.scopes, &self.names()) else {
            return Ok(unknown);
        };
        Ok(json!({
            "active": true,
            "sub": told.subject,
            "client_id": token.client,
            "scope": token.scopes.join(" "),
            "token_type": "Bearer",
            "exp": self.sso.tickets.date(token.until) / 1000,
        }))
    }

    async fn revoke(&self, form: &Form) -> Result<(), Error> {
        let client = self.client(form).await?;
        let Ok(Some(token)) = form.one("token") else {
            return Ok(());
        };
        let access = self.open::<AccessToken>(token);
        let access = access.map(|token| (token.client, token.grant));
        let refresh = || self.open::<RefreshToken>(token);
        let own = || self.open::<OwnToken>(token);
        let found = access
            .or_else(|| refresh().map(|token| (token.client, token.grant)))
            .or_else(|| own().map(|token| (token.client, token.grant)));
        let own = found.filter(|(owner, _)| *owner == client.terms.client_id);
        let Some(grant) = own.and_then(|(_, grant)| grant.grant()) else {
            return Ok(());
        };
        let ended = self.sso.tickets.end_grant(grant).await;
        ended.map_err(|_| Error::TemporarilyUnavailable)
    }
}
