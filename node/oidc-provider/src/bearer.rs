//! Opens an access token, for userinfo and introspection.

use crate::client_credentials::ClientToken;
use crate::sealed::{AccessToken, unseal};
use castor_ops::audit::{Action, Why};
use castor_sso::gate::{
    self, ActiveClient, AuthorizedClient, AuthorizedGrant, Denial, PresentedToken,
};
use castor_sso::sign_in::request::RequestContext;

/// An access token that is valid now.
pub(crate) enum Bearer {
    /// That of a user.
    User(AccessToken, Box<AuthorizedGrant>),
    /// That of a client itself.
    Client(ClientToken, AuthorizedClient),
}

/// Why an access token opens nothing.
pub(crate) enum BearerError {
    /// It is unknown, or has ended.
    Invalid,
    /// It cannot be checked now.
    Unavailable,
}

impl From<Denial> for BearerError {
    fn from(denial: Denial) -> Self {
        if denial.is_temporary() {
            Self::Unavailable
        } else {
            Self::Invalid
        }
    }
}

pub(crate) async fn authorize_bearer(
    context: &RequestContext<'_>,
    text: &str,
) -> Result<Bearer, BearerError> {
    if let Some(token) = unseal::<ClientToken>(context, text) {
        let grant = token.grant.grant().ok_or(BearerError::Invalid)?;
        let presented = PresentedToken {
            grant,
            origin: token.origin,
            scopes: &token.scopes,
            expires_at: Some(token.until),
        };
        let authorized = gate::authorize_client_token(
            context,
            &find_owner(context, &token.client)?,
            presented,
            token.since,
        )?;
        return Ok(Bearer::Client(token, authorized));
    }
    let token = unseal::<AccessToken>(context, text).ok_or(BearerError::Invalid)?;
    let grant = token.grant.grant().ok_or(BearerError::Invalid)?;
    let presented = PresentedToken {
        grant,
        origin: token.origin,
        scopes: &token.scopes,
        expires_at: Some(token.until),
    };
    let authorized =
        gate::authorize_access_token(context, &find_owner(context, &token.client)?, presented)
            .await?;
    Ok(Bearer::User(token, Box::new(authorized)))
}

/// The client to which a token was issued. A refusal is recorded.
fn find_owner(context: &RequestContext<'_>, id: &str) -> Result<ActiveClient, Denial> {
    let service = context
        .sso
        .services
        .client(id)
        .ok_or(Denial::GenerationEnded);
    service
        .and_then(|service| ActiveClient::new(context, service))
        .inspect_err(|denial| {
            context.audit_refusal(
                Action::TokenRefused,
                None,
                format!("{id}: {denial}"),
                Why::new(denial.reason(), Some(id)),
            );
        })
}
