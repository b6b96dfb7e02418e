//! The client credentials grant, with which a client gets an access token for itself.
//!
//! The token is sealed like a user's token, but has no session. Its lifetime is capped at that of a
//! session, because nodes remember a revocation only for that long.

use castor_oidc::token::OAuthTokenError;
use castor_proto::ticket::TicketKey;
use castor_proto::time::TicketTime;
use serde::{Deserialize, Serialize};

use crate::OidcServer;
use crate::bearer::client_token_claims;
use crate::sealed::{EncodedGrant, SealedToken, seal};
use crate::token::{IssuedTokens, access_token_lifetime_ms, select_audiences};
use castor_audit::AuditAction;
use castor_cluster::tickets::GrantId;
use castor_sso::gate::{self, ActiveClient, TokenOrigin};
use castor_sso::sign_in::OAUTH_GRANTS_FEATURE;
use castor_sso::sign_in::request::RequestContext;

/// An access token that identifies a client to other services.
#[derive(Serialize, Deserialize)]
pub(crate) struct ClientToken {
    /// Identifies the token for revocation.
    pub(crate) grant: EncodedGrant,
    pub(crate) client: String,
    pub(crate) scopes: Vec<String>,
    /// If empty, the only audience is the client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) audiences: Vec<String>,
    /// This and `expires_at` are in ticket time.
    #[serde(rename = "since")]
    pub(crate) issued_at: TicketTime,
    #[serde(rename = "until")]
    pub(crate) expires_at: TicketTime,
    /// `None` in a token of release 0.1.
    #[serde(default)]
    pub(crate) origin: Option<TokenOrigin>,
}

impl SealedToken for ClientToken {
    const PREFIX: &str = "AT-C-";
}

pub(crate) fn issue_client_token(
    oidc: &OidcServer,
    context: &RequestContext<'_>,
    client: &ActiveClient,
    scopes: &[String],
    resources: &[String],
) -> Result<IssuedTokens, OAuthTokenError> {
    let authorized = gate::authorize_client(context, client, scopes)
        .map_err(|_| OAuthTokenError::UnauthorizedClient)?;
    let replica = &context.sso.replica;
    // A node of an older release would not recognize the token.
    if !replica.all_support_format(OAUTH_GRANTS_FEATURE) {
        return Err(OAuthTokenError::TemporarilyUnavailable);
    }
    let lifetime_ms =
        access_token_lifetime_ms(context, client).min(replica.policy().session.max_ms);
    let (issued_at, key) = (replica.now(), TicketKey(context.sso.rng.bytes()));
    let token = ClientToken {
        grant: GrantId { session: key, key }.into(),
        client: client.id().to_owned(),
        scopes: authorized.scopes,
        audiences: select_audiences(context, client, &[], resources)?,
        issued_at,
        expires_at: issued_at + lifetime_ms,
        origin: Some(authorized.origin),
    };
    let sealed = seal(context, &token).ok_or(OAuthTokenError::TemporarilyUnavailable)?;
    let claims = || {
        Some(client_token_claims(
            context,
            client,
            &sealed,
            &token,
            &token.scopes,
        ))
    };
    let access_token = oidc.format_access_token(context, client, &sealed, claims)?;
    context.audit(
        AuditAction::TokensCreated,
        None,
        format!("a token for {} itself", client.id()),
    );
    Ok(IssuedTokens {
        access_token,
        expires_in: lifetime_ms / 1000,
        refresh_token: None,
        id_token: None,
        scopes: token.scopes,
    })
}
