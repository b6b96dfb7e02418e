//! `grant_type=client_credentials`: an application gets an access token for itself.
//!
//! The token is sealed, like those for people, but no session is behind it. It lives no longer than a session could, because the
//! nodes remember for that long that it was revoked.

use castor_oidc::token::Error;
use castor_proto::ticket::TicketKey;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::client::Client;
use super::sealed::{GrantName, Sealed};
use super::token::{Granted, OPENID, millis};
use crate::sign_in::OTHER_GRANTS;
use crate::sign_in::request::RequestContext;
use castor_cluster::tickets::Grant;
use castor_ops::audit::{Action, Reason, Why};
use castor_services::oidc::Grant as GrantType;

/// Tells other services which application asks them.
#[derive(Serialize, Deserialize)]
pub(super) struct OwnToken {
    /// Names the token when it is revoked. It has no session.
    pub(super) grant: GrantName,
    pub(super) client: String,
    scopes: Vec<String>,
    /// Its begin and its end, in ticket time.
    since: u64,
    until: u64,
}

impl Sealed for OwnToken {
    const PREFIX: &str = "AT-C-";
}

impl RequestContext<'_> {
    /// Gives an application a token for itself.
    pub(super) fn for_itself(&self, client: &Client, scopes: &[String]) -> Result<Granted, Error> {
        let (terms, tickets) = (&client.terms, &self.sso.tickets);
        if !terms.grants.contains(&GrantType::ClientCredentials) {
            let says = "supportedGrantTypes of its definition does not name client_credentials, or it has no secret";
            return Err(self.grant_not_allowed(client, says));
        }
        if !client.registered.is_open(&self.asking()) {
            return Err(self.grant_not_allowed(client, "its definition is closed"));
        }
        // An older node knows no such token.
        if !tickets.is_read_by_all(OTHER_GRANTS) {
            return Err(Error::TemporarilyUnavailable);
        }
        let asked = match scopes.is_empty() {
            true => &terms.scopes,
            false => scopes,
        };
        // Nobody has signed in.
        let granted = terms.allowed(asked).into_iter();
        let granted = granted.filter(|scope| *scope != OPENID);
        let scopes: Vec<String> = granted.map(str::to_owned).collect();
        let usual = self.sso.config.load().oidc.access_token_life.as_millis();
        let life = terms.lives.access.map_or(usual, millis);
        let life = life.min(tickets.policy().session.life_ms);
        let since = tickets.now();
        let key = TicketKey(self.sso.rng.bytes());
        let token = OwnToken {
            grant: Grant { session: key, key }.into(),
            client: terms.client_id.clone(),
            scopes: scopes.clone(),
            since,
            until: since + life,
        };
        let access = self.seal(&token).ok_or(Error::TemporarilyUnavailable)?;
        let what = format!("a token for {} itself", terms.client_id);
        self.audit(Action::TokensCreated, None, what);
        Ok(Granted {
            access,
            expires_in: life / 1000,
            refresh: None,
            id: None,
            scopes,
        })
    }

    /// Records that an application may not get tokens in this way.
    pub(super) fn grant_not_allowed(&self, client: &Client, says: &str) -> Error {
        let id = &client.terms.client_id;
        let why = Why::new(Reason::GrantNotAllowed, Some(id)).saying(says);
        self.audit_refusal(Action::TokensNotCreated, None, format!("{id}: {says}"), why);
        Error::UnauthorizedClient
    }

    /// What other services learn about a token that an application has for itself; `None` if it is not good now.
    pub(super) fn introspect_own(&self, text: &str) -> Option<Value> {
        let tickets = &self.sso.tickets;
        let token = self.open::<OwnToken>(text)?;
        let registered = self.sso.services.client(&token.client)?;
        let terms = registered.oidc.as_ref()?;
        let is_good = token.until > tickets.now()
            && terms.grants.contains(&GrantType::ClientCredentials)
            && registered.is_open(&self.asking())
            && !tickets.has_ended(token.grant.grant()?.key);
        is_good.then(|| {
            json!({
                "active": true,
                "sub": token.client,
                "client_id": token.client,
                "scope": token.scopes.join(" "),
                "token_type": "Bearer",
                "iat": tickets.date(token.since) / 1000,
                "exp": tickets.date(token.until) / 1000,
            })
        })
    }
}
