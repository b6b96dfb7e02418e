//! `grant_type=client_credentials`: a client gets an access token for itself.
//!
//! The token is sealed, like those for users, but no session is behind it. It lives no longer than a session could, because the
//! nodes remember for that long that it was revoked.

use castor_oidc::token::Error;
use castor_proto::ticket::TicketKey;
use serde::{Deserialize, Serialize};

use crate::Oidc;
use crate::bearer::describe_client_token;
use crate::sealed::{GrantName, Sealed, seal};
use crate::token::{IssuedTokens, access_token_life, select_audiences};
use castor_cluster::tickets::Grant;
use castor_ops::audit::Action;
use castor_sso::gate::{self, ActiveClient, TokenOrigin};
use castor_sso::sign_in::OTHER_GRANTS;
use castor_sso::sign_in::request::RequestContext;

/// Tells other services which client calls them.
#[derive(Serialize, Deserialize)]
pub(crate) struct ClientToken {
    /// Names the token when it is revoked. It has no session.
    pub(crate) grant: GrantName,
    pub(crate) client: String,
    pub(crate) scopes: Vec<String>,
    /// Its audiences; empty for the client alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) audiences: Vec<String>,
    /// Its start and its end, in ticket time.
    pub(crate) since: u64,
    pub(crate) until: u64,
    /// `None` in a token of release 0.1.
    #[serde(default)]
    pub(crate) origin: Option<TokenOrigin>,
}

impl Sealed for ClientToken {
    const PREFIX: &str = "AT-C-";
}

/// Gives a client a token for itself.
pub(crate) fn issue_client_token(
    oidc: &Oidc,
    context: &RequestContext<'_>,
    client: &ActiveClient,
    scopes: &[String],
    resources: &[String],
) -> Result<IssuedTokens, Error> {
    let authorized =
        gate::authorize_client(context, client, scopes).map_err(|_| Error::UnauthorizedClient)?;
    let replica = &context.sso.replica;
    // An older node knows no such token.
    if !replica.is_read_by_all(OTHER_GRANTS) {
        return Err(Error::TemporarilyUnavailable);
    }
    let life = access_token_life(context, client).min(replica.policy().session.life_ms);
    let (since, key) = (replica.now(), TicketKey(context.sso.rng.bytes()));
    let token = ClientToken {
        grant: Grant { session: key, key }.into(),
        client: client.id().to_owned(),
        scopes: authorized.scopes,
        audiences: select_audiences(context, client, &[], resources)?,
        since,
        until: since + life,
        origin: Some(authorized.origin),
    };
    let sealed = seal(context, &token).ok_or(Error::TemporarilyUnavailable)?;
    let claims = || {
        Some(describe_client_token(
            context,
            client,
            &sealed,
            &token,
            &token.scopes,
        ))
    };
    let access = oidc.to_jwt(context, client, &sealed, claims)?;
    context.audit(
        Action::TokensCreated,
        None,
        format!("a token for {} itself", client.id()),
    );
    Ok(IssuedTokens {
        access,
        expires_in: life / 1000,
        refresh: None,
        id: None,
        scopes: token.scopes,
    })
}
