//! Access tokens: what they say to an API, and whether they are valid now.
//!
//! A JWT access token carries the sealed one in a claim, so userinfo, introspection and revocation treat both alike.

use castor_oidc::Secret;
use castor_oidc::claims::{AccessClaims, Claims};
use castor_oidc::jws::{Kind, sign, verify};
use castor_oidc::token::{Error, at_hash};

use crate::Oidc;
use crate::claims::{auth_time, release_claims};
use crate::client_credentials::ClientToken;
use crate::issuer::Issuer;
use crate::keys::{published, signing};
use crate::sealed::{AccessToken, unseal};
use castor_ops::audit::{Action, Why};
use castor_sso::gate::{
    self, ActiveClient, AuthorizedClient, AuthorizedGrant, Denial, PresentedToken,
};
use castor_sso::sign_in::request::RequestContext;
use castor_util::clock;

/// The claim of a JWT with the sealed token.
const SEALED: &str = "sealed_token";
/// The claims for authorization (RFC 9068, 2.2.3.1), and the most bytes of each in a JWT, which must fit into a header.
const MEMBERSHIPS: [&str; 3] = ["groups", "roles", "entitlements"];
const MEMBERSHIPS_MAX: usize = 3 << 10;
/// The claim that names those that were too long, so that an API can tell them from empty ones.
const OMITTED: &str = "omitted_claims";

/// An access token that is valid now.
pub(crate) struct Bearer {
    pub(crate) client: ActiveClient,
    pub(crate) sealed: Secret,
    pub(crate) holder: Holder,
}

/// For whom an access token stands.
pub(crate) enum Holder {
    User(AccessToken, Box<AuthorizedGrant>),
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

impl Oidc {
    /// The access token that a client gets: the sealed one, or a JWT around it if the definition asks for that.
    pub(crate) fn to_jwt(
        &self,
        context: &RequestContext<'_>,
        client: &ActiveClient,
        sealed: &Secret,
        claims: impl FnOnce() -> Option<Claims>,
    ) -> Result<Secret, Error> {
        let (terms, keys) = (client.terms(), self.keys.load());
        // An older node cannot open a JWT.
        let is_wanted =
            terms.has_jwt_access_tokens && context.sso.replica.is_read_by_all(gate::KNOWN_AS);
        let Some(key) = signing(&keys, terms.signing).filter(|_| is_wanted) else {
            return Ok(sealed.clone());
        };
        let mut claims = claims().ok_or(Error::Grant)?;
        let is_long = |name: &&str| {
            claims
                .get(*name)
                .is_some_and(|values| values.to_string().len() > MEMBERSHIPS_MAX)
        };
        let omitted: Vec<&str> = MEMBERSHIPS.into_iter().filter(is_long).collect();
        if !omitted.is_empty() {
            claims.retain(|name, _| !omitted.contains(&name.as_str()));
            claims.insert(OMITTED.to_owned(), omitted.into());
        }
        claims.insert(SEALED.to_owned(), sealed.to_string().into());
        let signed = sign(Kind::AccessToken, &claims, &key.kid, &key.private);
        Ok(signed
            .map_err(|_| Error::TemporarilyUnavailable)?
            .as_str()
            .into())
    }

    /// The sealed token in a JWT of ours. Any other text is returned as it is.
    pub(crate) fn unwrap_jwt(&self, text: &str) -> Secret {
        let claims = text
            .starts_with("ey")
            .then(|| verify(text, Kind::AccessToken, &published(&self.keys.load())).ok())
            .flatten();
        claims
            .as_ref()
            .and_then(|claims| claims.text(SEALED).ok()?)
            .unwrap_or(text)
            .into()
    }

    pub(crate) async fn authorize_bearer(
        &self,
        context: &RequestContext<'_>,
        text: &str,
    ) -> Result<Bearer, BearerError> {
        let sealed = self.unwrap_jwt(text);
        if let Some(token) = unseal::<ClientToken>(context, &sealed) {
            let (grant, client) = (
                token.grant.grant().ok_or(BearerError::Invalid)?,
                find_owner(context, &token.client)?,
            );
            let presented = PresentedToken {
                grant,
                origin: token.origin,
                scopes: &token.scopes,
                expires_at: Some(token.until),
            };
            let authorized =
                gate::authorize_client_token(context, &client, presented, token.since)?;
            return Ok(Bearer {
                client,
                sealed,
                holder: Holder::Client(token, authorized),
            });
        }
        let token = unseal::<AccessToken>(context, &sealed).ok_or(BearerError::Invalid)?;
        let (grant, client) = (
            token.grant.grant().ok_or(BearerError::Invalid)?,
            find_owner(context, &token.client)?,
        );
        let presented = PresentedToken {
            grant,
            origin: token.origin,
            scopes: &token.scopes,
            expires_at: Some(token.until),
        };
        let authorized = gate::authorize_access_token(context, &client, presented).await?;
        Ok(Bearer {
            client,
            sealed,
            holder: Holder::User(token, Box::new(authorized)),
        })
    }
}

/// What an API may know about the token of a user; `None` if the user has no name at the client.
pub(crate) fn describe_user_token(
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
    let mut claims = describe(
        context,
        client,
        sealed,
        &Terms {
            subject: &released.subject,
            audiences: &token.audiences,
            scopes: &scopes,
            since: token.since,
            until: token.until,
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
            .filter(|(name, _)| MEMBERSHIPS.contains(&name.as_str())),
    );
    Some(claims)
}

/// The same for the token of a client itself.
pub(crate) fn describe_client_token(
    context: &RequestContext<'_>,
    client: &ActiveClient,
    sealed: &str,
    token: &ClientToken,
    scopes: &[String],
) -> Claims {
    describe(
        context,
        client,
        sealed,
        &Terms {
            subject: client.id(),
            audiences: &token.audiences,
            scopes,
            since: Some(token.since),
            until: token.until,
        },
    )
}

/// What both kinds of token have.
struct Terms<'a> {
    subject: &'a str,
    audiences: &'a [String],
    scopes: &'a [String],
    since: Option<u64>,
    until: u64,
}

fn describe(
    context: &RequestContext<'_>,
    client: &ActiveClient,
    sealed: &str,
    token: &Terms<'_>,
) -> Claims {
    let date = |time| clock::timestamp(context.sso.replica.date(time));
    let issuer = client
        .terms()
        .issuer
        .clone()
        .or_else(|| Some(Issuer::of(&context.sso.config.load())?.name));
    let mut audiences = token.audiences.to_vec();
    audiences.retain(|one| client.terms().audiences.contains(one));
    let claims = AccessClaims {
        issuer: &issuer.unwrap_or_default(),
        subject: token.subject,
        client_id: client.id(),
        audiences: &audiences,
        scopes: token.scopes,
        issued: token.since.map(date),
        expires: date(token.until),
        jti: &at_hash(sealed),
    };
    claims.claims()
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
