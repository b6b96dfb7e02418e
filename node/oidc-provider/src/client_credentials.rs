//! `grant_type=client_credentials`: a client gets an access token for itself.
//!
//! The token is sealed, like those for users, but no session is behind it. It lives no longer than a session could, because the
//! nodes remember for that long that it was revoked.

use castor_oidc::token::Error;
use castor_proto::ticket::TicketKey;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::Client;
use crate::sealed::seal;
use crate::sealed::unseal;
use crate::sealed::{GrantName, Sealed};
use crate::token::{IssuedTokens, OPENID, millis};
use castor_cluster::tickets::Grant;
use castor_ops::audit::{Action, Reason, Why};
use castor_services::oidc::Grant as GrantType;
use castor_sso::sign_in::OTHER_GRANTS;
use castor_sso::sign_in::request::RequestContext;

/// Tells other services which client asks them.
#[derive(Serialize, Deserialize)]
pub(crate) struct ClientToken {
    /// Names the token when it is revoked. It has no session.
    pub(crate) grant: GrantName,
    pub(crate) client: String,
    scopes: Vec<String>,
    /// Its begin and its end, in ticket time.
    since: u64,
    until: u64,
}

impl Sealed for ClientToken {
    const PREFIX: &str = "AT-C-";
}

/// Gives a client a token for itself.
pub(crate) fn issue_client_token(
    context: &RequestContext<'_>,
    client: &Client,
    scopes: &[String],
) -> Result<IssuedTokens, Error> {
    let (terms, tickets) = (&client.terms, &context.sso.tickets);
    if !terms.grants.contains(&GrantType::ClientCredentials) {
        let says = "supportedGrantTypes of its definition does not name client_credentials, or it has no secret";
        return Err(grant_not_allowed(context, client, says));
    }
    if !client.registered.is_open(&context.access_request()) {
        return Err(grant_not_allowed(
            context,
            client,
            "its definition is closed",
        ));
    }
    // An older node knows no such token.
    if !tickets.is_read_by_all(OTHER_GRANTS) {
        return Err(Error::TemporarilyUnavailable);
    }
    let asked = match scopes.is_empty() {
        true => &terms.scopes,
        false => scopes,
    };
    // Nobody has logged in.
    let granted = terms.allowed(asked).into_iter();
    let granted = granted.filter(|scope| *scope != OPENID);
    let scopes: Vec<String> = granted.map(str::to_owned).collect();
    let usual = context.sso.config.load().oidc.access_token_life.as_millis();
    let life = terms.lives.access.map_or(usual, millis);
    let life = life.min(tickets.policy().session.life_ms);
    let since = tickets.now();
    let key = TicketKey(context.sso.rng.bytes());
    let token = ClientToken {
        grant: Grant { session: key, key }.into(),
        client: terms.client_id.clone(),
        scopes: scopes.clone(),
        since,
        until: since + life,
    };
    let access = seal(context, &token).ok_or(Error::TemporarilyUnavailable)?;
    let what = format!("a token for {} itself", terms.client_id);
    context.audit(Action::TokensCreated, None, what);
    Ok(IssuedTokens {
        access,
        expires_in: life / 1000,
        refresh: None,
        id: None,
        scopes,
    })
}

/// Records that a client may not get tokens in this way.
pub(crate) fn grant_not_allowed(
    context: &RequestContext<'_>,
    client: &Client,
    says: &str,
) -> Error {
    let id = &client.terms.client_id;
    let why = Why::new(Reason::GrantNotAllowed, Some(id)).saying(says);
    context.audit_refusal(Action::TokensNotCreated, None, format!("{id}: {says}"), why);
    Error::UnauthorizedClient
}

/// What other services learn about a token that a client has for itself; `None` if it is not good now.
pub(crate) fn introspect_own(context: &RequestContext<'_>, text: &str) -> Option<Value> {
    let tickets = &context.sso.tickets;
    let token = unseal::<ClientToken>(context, text)?;
    let registered = context.sso.services.client(&token.client)?;
    let terms = registered.oidc.as_ref()?;
    let is_good = token.until > tickets.now()
        && terms.grants.contains(&GrantType::ClientCredentials)
        && registered.is_open(&context.access_request())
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
