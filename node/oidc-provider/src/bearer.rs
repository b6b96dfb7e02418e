//! Validates access tokens and builds the claims that APIs see.
//!
//! A JWT access token carries the sealed token in a claim, so userinfo, introspection and
//! revocation treat both formats alike.

use castor_oidc::Secret;
use castor_oidc::claims::{AccessTokenClaims, Claims};
use castor_oidc::jws::{JwtKind, sign, verify};
use castor_oidc::token::{OAuthTokenError, at_hash};

use crate::OidcServer;
use crate::claims::{auth_time, release_claims};
use crate::client_credentials::ClientToken;
use crate::issuer::OidcIssuer;
use crate::keys::{find_signing_key, public_jwks};
use crate::sealed::{AccessToken, unseal};
use castor_audit::{AuditAction, RefusalDetails};
use castor_proto::time::TicketTime;
use castor_sso::gate::{
    self, ActiveClient, AuthorizedClient, AuthorizedGrant, Denial, PresentedToken,
};
use castor_sso::sign_in::request::RequestContext;
use castor_util::clock;

const SEALED_TOKEN_CLAIM: &str = "sealed_token";
/// See RFC 9068, 2.2.3.1. Each has a size limit, because the JWT must fit into an HTTP header.
const AUTHORIZATION_CLAIMS: [&str; 3] = ["groups", "roles", "entitlements"];
const MAX_AUTHORIZATION_CLAIM_BYTES: usize = 3 << 10;
/// Lists the claims that were too long, so that an API can distinguish them from empty ones.
const OMITTED_CLAIMS: &str = "omitted_claims";

/// An access token that is currently valid.
pub(crate) struct VerifiedBearer {
    pub(crate) client: ActiveClient,
    pub(crate) sealed: Secret,
    pub(crate) subject: TokenSubject,
}

/// The user or client that an access token represents.
pub(crate) enum TokenSubject {
    User(AccessToken, Box<AuthorizedGrant>),
    Client(ClientToken, AuthorizedClient),
}

/// Why an access token is not accepted.
pub(crate) enum BearerError {
    /// The token is unknown or no longer valid.
    Invalid,
    /// The token cannot be checked at the moment.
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

impl OidcServer {
    /// Returns the sealed token, wrapped in a JWT if the service definition requests that.
    pub(crate) fn format_access_token(
        &self,
        context: &RequestContext<'_>,
        client: &ActiveClient,
        sealed: &Secret,
        claims: impl FnOnce() -> Option<Claims>,
    ) -> Result<Secret, OAuthTokenError> {
        let (settings, keys) = (client.settings(), self.keys.load());
        // A node of an older release could not unwrap the JWT.
        let use_jwt = settings.has_jwt_access_tokens
            && context.sso.replica.all_support_format(gate::GATE_FEATURE);
        let Some(key) = find_signing_key(&keys, settings.signing_key_kind).filter(|_| use_jwt)
        else {
            return Ok(sealed.clone());
        };
        let mut claims = claims().ok_or(OAuthTokenError::InvalidGrant)?;
        let is_too_long = |name: &&str| {
            claims
                .get(*name)
                .is_some_and(|values| values.to_string().len() > MAX_AUTHORIZATION_CLAIM_BYTES)
        };
        let omitted: Vec<&str> = AUTHORIZATION_CLAIMS
            .into_iter()
            .filter(is_too_long)
            .collect();
        if !omitted.is_empty() {
            claims.retain(|name, _| !omitted.contains(&name.as_str()));
            claims.insert(OMITTED_CLAIMS.to_owned(), omitted.into());
        }
        claims.insert(SEALED_TOKEN_CLAIM.to_owned(), sealed.to_string().into());
        let jwt = sign(JwtKind::AccessToken, &claims, &key.kid, &key.private);
        Ok(jwt
            .map_err(|_| OAuthTokenError::TemporarilyUnavailable)?
            .as_str()
            .into())
    }

    /// Extracts the sealed token from one of our JWTs. Any other input is returned unchanged.
    pub(crate) fn unwrap_jwt(&self, token: &str) -> Secret {
        let claims = token
            .starts_with("ey")
            .then(|| verify(token, JwtKind::AccessToken, &public_jwks(&self.keys.load())).ok())
            .flatten();
        claims
            .as_ref()
            .and_then(|claims| claims.string(SEALED_TOKEN_CLAIM).ok()?)
            .unwrap_or(token)
            .into()
    }

    pub(crate) async fn authorize_bearer(
        &self,
        context: &RequestContext<'_>,
        bearer: &str,
    ) -> Result<VerifiedBearer, BearerError> {
        let sealed = self.unwrap_jwt(bearer);
        if let Some(token) = unseal::<ClientToken>(context, &sealed) {
            let (grant, client) = (
                token.grant.decode().ok_or(BearerError::Invalid)?,
                find_token_client(context, &token.client)?,
            );
            let presented = PresentedToken {
                grant,
                origin: token.origin,
                scopes: &token.scopes,
                expires_at: Some(token.expires_at),
            };
            let authorized =
                gate::authorize_client_token(context, &client, presented, token.issued_at)?;
            return Ok(VerifiedBearer {
                client,
                sealed,
                subject: TokenSubject::Client(token, authorized),
            });
        }
        let token = unseal::<AccessToken>(context, &sealed).ok_or(BearerError::Invalid)?;
        let (grant, client) = (
            token.grant.decode().ok_or(BearerError::Invalid)?,
            find_token_client(context, &token.client)?,
        );
        let presented = PresentedToken {
            grant,
            origin: token.origin,
            scopes: &token.scopes,
            expires_at: Some(token.expires_at),
        };
        let authorized = gate::authorize_access_token(context, &client, presented).await?;
        Ok(VerifiedBearer {
            client,
            sealed,
            subject: TokenSubject::User(token, Box::new(authorized)),
        })
    }
}

/// Returns the claims of a user's access token, or `None` if the user has no subject identifier for
/// the client.
pub(crate) fn user_token_claims(
    context: &RequestContext<'_>,
    client: &ActiveClient,
    sealed: &str,
    token: &AccessToken,
    grant: &AuthorizedGrant,
) -> Option<Claims> {
    let scopes: Vec<String> = token
        .scopes
        .iter()
        .filter(|scope| grant.scopes.contains(scope))
        .cloned()
        .collect();
    let released = release_claims(context, grant.authorized.user(), &scopes, &[])?;
    let mut claims = common_claims(
        context,
        client,
        sealed,
        &CommonTokenFields {
            subject: &released.subject,
            audiences: &token.audiences,
            scopes: &scopes,
            issued_at: token.issued_at,
            expires_at: token.expires_at,
        },
    );
    claims.extend(
        released
            .username
            .map(|name| ("username".to_owned(), name.into())),
    );
    claims.extend(
        auth_time(context, &grant.authorized)
            .map(|time| ("auth_time".to_owned(), time.as_second().into())),
    );
    claims.extend(
        released
            .claims
            .into_iter()
            .filter(|(name, _)| AUTHORIZATION_CLAIMS.contains(&name.as_str())),
    );
    Some(claims)
}

/// Returns the claims of a token from the client credentials grant.
pub(crate) fn client_token_claims(
    context: &RequestContext<'_>,
    client: &ActiveClient,
    sealed: &str,
    token: &ClientToken,
    scopes: &[String],
) -> Claims {
    common_claims(
        context,
        client,
        sealed,
        &CommonTokenFields {
            subject: client.id(),
            audiences: &token.audiences,
            scopes,
            issued_at: Some(token.issued_at),
            expires_at: token.expires_at,
        },
    )
}

/// The fields that user tokens and client tokens share.
struct CommonTokenFields<'a> {
    subject: &'a str,
    audiences: &'a [String],
    scopes: &'a [String],
    issued_at: Option<TicketTime>,
    expires_at: TicketTime,
}

fn common_claims(
    context: &RequestContext<'_>,
    client: &ActiveClient,
    sealed: &str,
    token: &CommonTokenFields<'_>,
) -> Claims {
    let to_timestamp = |time| clock::timestamp(context.sso.replica.to_wall_time(time));
    let issuer = client
        .settings()
        .issuer
        .clone()
        .or_else(|| Some(OidcIssuer::from_config(&context.sso.config.load())?.identifier));
    let mut audiences = token.audiences.to_vec();
    audiences.retain(|audience| client.settings().audiences.contains(audience));
    let claims = AccessTokenClaims {
        issuer: &issuer.unwrap_or_default(),
        subject: token.subject,
        client_id: client.id(),
        audiences: &audiences,
        scopes: token.scopes,
        issued_at: token.issued_at.map(to_timestamp),
        expires_at: to_timestamp(token.expires_at),
        jti: &at_hash(sealed),
    };
    claims.claims()
}

/// Finds the client to which a token was issued, and audits a failure.
fn find_token_client(context: &RequestContext<'_>, id: &str) -> Result<ActiveClient, Denial> {
    let service = context
        .sso
        .services
        .client(id)
        .ok_or(Denial::GenerationEnded);
    service
        .and_then(|service| ActiveClient::new(context, service))
        .inspect_err(|denial| {
            context.audit_refusal(
                AuditAction::TokenRefused,
                None,
                format!("{id}: {denial}"),
                RefusalDetails::new(denial.reason(), Some(id)),
            );
        })
}
