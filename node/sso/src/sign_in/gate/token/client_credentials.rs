//! Tokens that a client gets for itself, without a user (RFC 6749, 4.4).

use castor_audit::AuditAction;
use castor_proto::time::TicketTime;
use castor_services::oidc::{AllowedGrant as GrantType, OPENID};

use super::{ActiveClient, PresentedToken, TokenOrigin, TokenUse};
use crate::sign_in::gate::Denial;
use crate::sign_in::request::RequestContext;

/// Proof that a client may receive a token for itself now.
#[non_exhaustive]
pub struct AuthorizedClient {
    /// The origin, which must be sealed into the token.
    pub origin: TokenOrigin,
    /// The granted scopes.
    pub scopes: Vec<String>,
}

/// Authorizes a `client_credentials` grant.
///
/// # Errors
/// Returns the denial, which has already been audited.
pub fn authorize_client(
    context: &RequestContext<'_>,
    client: &ActiveClient,
    requested: &[String],
) -> Result<AuthorizedClient, Denial> {
    let origin = TokenOrigin {
        service: client.service().id,
        issued_at: context.sso.tickets.now(),
        date: None,
        is_session_outdated: false,
    };
    let requested = if requested.is_empty() {
        &client.settings().scopes
    } else {
        requested
    };
    TokenUse::new(context, client).audit(
        AuditAction::TokensNotCreated,
        check_client(context, client, origin, requested),
    )
}

/// Authorizes the use of a client credentials token.
///
/// # Errors
/// Returns the denial, which has already been audited.
pub fn authorize_client_token(
    context: &RequestContext<'_>,
    client: &ActiveClient,
    token: PresentedToken<'_>,
    issued_at: TicketTime,
) -> Result<AuthorizedClient, Denial> {
    let origin = token.origin.unwrap_or(TokenOrigin {
        service: client.service().id,
        issued_at,
        date: None,
        is_session_outdated: false,
    });
    let result = if token.expires_at.is_none() || token.has_ended(context) {
        Err(Denial::GrantEnded)
    } else {
        client
            .check_generation(context, origin)
            .and_then(|()| check_client(context, client, origin, token.scopes))
    };
    TokenUse::new(context, client).audit(AuditAction::TokenRefused, result)
}

fn check_client(
    context: &RequestContext<'_>,
    client: &ActiveClient,
    origin: TokenOrigin,
    scopes: &[String],
) -> Result<AuthorizedClient, Denial> {
    client.check_grant_type(context, GrantType::ClientCredentials)?;
    let mut scopes = client.settings().permitted_scopes(scopes);
    // No user has logged in.
    scopes.retain(|scope| scope != OPENID);
    client.service().last_use.record(context.client.arrived_at);
    Ok(AuthorizedClient { origin, scopes })
}
