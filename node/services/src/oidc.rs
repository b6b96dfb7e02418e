//! What a definition says about an application that uses OpenID Connect or OAuth 2, and what such an application learns.
//!
//! Most fields have the name and the meaning that they have in Apereo CAS; [`definition`](super::definition) reads them.
//! Where the application hears of logouts stands in [`RegisteredService`], as for all protocols.

use std::borrow::Cow;
use std::sync::Arc;

use castor_oidc::claims::{ClaimMapping, Claims, UserinfoFormat};
use castor_oidc::jwk::Jwk;
use castor_oidc::{Secret, redirect_uri};
use castor_signing::KeyKind;
use castor_url::Url;
use castor_util::formatting::to_hex;

use super::definition::{PublicKeyLocation, RegisteredService};
use super::release::{AttributeSelection, PersistentIdGenerator};
use aws_lc_rs::digest::{SHA256, digest};
use castor_user::attributes::Attributes;
use castor_user::{AccountId, AttributeOrigin, User};
use serde_json::Value;

/// The scope that makes a request one of OpenID Connect.
pub const OPENID: &str = "openid";
/// The scope for tokens that outlast the SSO session.
pub const OFFLINE_ACCESS: &str = "offline_access";
/// The claim that says whether the mail address is the user's own.
pub const EMAIL_VERIFIED: &str = "email_verified";
/// The scope with names.
const PROFILE: &str = "profile";
/// The claim with the user name.
const PREFERRED_USERNAME: &str = "preferred_username";

/// The terms under which an application gets tokens.
#[derive(Clone, Debug)]
pub struct OidcClientSettings {
    /// By which name the application introduces itself.
    pub client_id: String,
    /// How it proves that it is this application.
    pub auth_method: ClientAuthMethod,
    /// Whether it may use OpenID Connect, and not only OAuth 2.
    pub allows_openid: bool,
    /// Where answers may go; ask [`RegisteredService::allows_redirect_uri`].
    pub redirect_uris: RedirectUris,
    /// The scopes that it may ask for; empty for all but [`OFFLINE_ACCESS`].
    pub scopes: Vec<String>,
    /// The ways in which it may get tokens.
    pub grants: Vec<AllowedGrant>,
    /// Whether each use of a refresh token gives another one.
    pub rotates_refresh_tokens: bool,
    /// How long its codes and tokens live.
    pub token_lifetimes: TokenLifetimes,
    /// Where userinfo has the claims.
    pub userinfo_format: UserinfoFormat,
    /// The kind of key that signs its `id_token`.
    pub signing_key_kind: KeyKind,
    /// By which name it knows people.
    pub subject: SubjectType,
    /// Whether people are asked before it learns anything about them.
    pub requires_consent: bool,
    /// Others that may accept its tokens.
    pub audiences: Vec<String>,
    /// Whether its access tokens are JWTs.
    pub has_jwt_access_tokens: bool,
    /// The issuer in its tokens, in place of that of the cluster.
    pub issuer: Option<String>,
    /// The file that has the keys of [`ClientAuthMethod::PrivateKeyJwt`].
    pub(crate) key_file: Option<PublicKeyLocation>,
}

/// How an application proves who it is.
#[derive(Clone, Debug)]
pub enum ClientAuthMethod {
    /// By one of these secrets, in the header or in the body. There are two during a rotation.
    Secret(Vec<Secret>),
    /// By a token that one of these keys has signed (`private_key_jwt`).
    PrivateKeyJwt(Vec<Jwk>),
    /// Not at all. It must use PKCE, and gets another refresh token each time.
    Public,
}

/// A way to get tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllowedGrant {
    /// With the code that the browser brings.
    AuthorizationCode,
    /// With a refresh token. Without this one it gets none.
    RefreshToken,
    /// For itself, without a person.
    ClientCredentials,
    /// For a device on which nobody can sign in.
    DeviceCode,
}

/// Lifetimes in seconds, at least 1; `None` where those of the cluster apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TokenLifetimes {
    /// Of codes.
    pub code: Option<u32>,
    /// Of access tokens.
    pub access: Option<u32>,
    /// Of refresh tokens.
    pub refresh: Option<u32>,
    /// Of the codes that devices show.
    pub device: Option<u32>,
    /// Of every `id_token`.
    pub id: Option<u32>,
}

/// Where answers may go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RedirectUris {
    /// To these addresses only.
    Exact(Vec<String>),
    /// To what `serviceId` covers at a host that it names, or at one of these domains that it contains. One that ends in a
    /// colon is a scheme of the application's own.
    Pattern(Vec<String>),
}

/// The name by which an application knows a person.
#[derive(Clone, Debug)]
pub enum SubjectType {
    /// The user name that the definition makes.
    Public,
    /// A hash of the stable id of the account. It outlasts a change of name, and no other user ever gets it.
    Stable,
    /// A pseudonym, the same for all applications of a sector.
    Pairwise {
        /// May be empty.
        sector: String,
        /// Makes it.
        id: PersistentIdGenerator,
    },
}

/// The claims that come with a scope.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScopeClaims {
    /// `None` if they come with every request.
    pub scope: Option<String>,
    /// Empty for all claims of a standard scope.
    pub claims: Vec<String>,
    /// The attributes of claims that have another name.
    pub attributes: Vec<(String, String)>,
}

/// What an application learns about a person.
#[derive(Clone, Debug, PartialEq)]
pub struct UserClaims {
    /// `sub`
    pub subject: String,
    /// The user name that the definition makes; `None` if the client gets a pseudonym.
    pub username: Option<String>,
    /// All other claims about the person.
    pub claims: Claims,
}

/// The attributes behind the claims, and the scopes of this installation.
pub fn claim_mapping(settings: &castor_config::OidcConfig) -> ClaimMapping {
    let (claims, scopes) = (settings.claims.iter(), settings.scopes.iter());
    let attributes =
        claims.filter_map(|entry| Some((entry.name.clone(), entry.values.first()?.clone())));
    ClaimMapping {
        attributes: attributes.collect(),
        is_email_verified: settings.email_verified,
        scopes: scopes
            .map(|entry| (entry.name.clone(), entry.values.clone()))
            .collect(),
    }
}

impl OidcClientSettings {
    /// Whether the client may have this scope.
    pub fn permits(&self, scope: &str) -> bool {
        let is_listed = self.scopes.iter().any(|listed| listed == scope);
        match scope {
            OPENID => true,
            OFFLINE_ACCESS => is_listed && self.grants.contains(&AllowedGrant::RefreshToken),
            _ => is_listed || self.scopes.is_empty(),
        }
    }

    /// Those of the requested scopes that the client may have.
    pub fn permitted_scopes(&self, requested: &[String]) -> Vec<String> {
        requested
            .iter()
            .filter(|scope| self.permits(scope))
            .cloned()
            .collect()
    }

    /// The audiences of an access token: the `requested` resources, or else those that were `granted`, or else all. `None` if
    /// the client asks for more. A definition without audiences ignores resources.
    pub fn select_audiences(
        &self,
        granted: &[String],
        requested: &[String],
    ) -> Option<Vec<String>> {
        let mut allowed = self.audiences.clone();
        allowed.retain(|audience| granted.is_empty() || granted.contains(audience));
        if requested.is_empty() || self.audiences.is_empty() {
            return Some(allowed);
        }
        requested
            .iter()
            .all(|audience| allowed.contains(audience))
            .then(|| requested.to_vec())
    }

    /// Whether each scope brings its claims. Otherwise only `attributeReleasePolicy` decides, as in Apereo CAS.
    fn releases_by_scope(&self) -> bool {
        self.allows_openid && self.scopes.iter().any(|scope| scope != OPENID)
    }
}

impl RegisteredService {
    /// The file that has the keys of the client; the code that reads files must pass them to [`Self::set_client_keys`].
    pub fn jwks_location(&self) -> Option<&PublicKeyLocation> {
        self.oidc.as_ref()?.key_file.as_ref()
    }

    /// Sets the keys by which the client proves who it is.
    pub fn set_client_keys(&mut self, keys: Vec<Jwk>) {
        if let Some(client) = &mut self.oidc {
            Arc::make_mut(client).auth_method = ClientAuthMethod::PrivateKeyJwt(keys);
        }
    }

    /// Whether an answer for the application may go to this address.
    ///
    /// *Security*: a pattern may cover more hosts than its author thought of, such as `app.edu.evil.org`. So the host must
    /// stand in the pattern.
    pub fn allows_redirect_uri(&self, uri: &str) -> bool {
        match self.oidc.as_ref().map(|client| &client.redirect_uris) {
            None => false,
            Some(RedirectUris::Exact(uris)) => uris
                .iter()
                .any(|allowed| redirect_uri::matches_registered(allowed, uri)),
            Some(RedirectUris::Pattern(domains)) => {
                redirect_uri::validate(uri).is_ok()
                    && self.matches(uri) == Ok(true)
                    && (self.pins_host(uri)
                        || domains.iter().any(|allowed| is_in_domain(uri, allowed)))
            }
        }
    }

    /// What the application learns about a person with these scopes; `None` if the definition cannot make a name for the
    /// person. Treat that as a refusal.
    pub fn release_claims(
        &self,
        user: &User,
        scopes: &[String],
        mapping: &ClaimMapping,
    ) -> Option<UserClaims> {
        let client = self.oidc.as_ref()?;
        let released = self.release(user, &client.client_id)?;
        let scopes: Vec<&str> = scopes
            .iter()
            .map(String::as_str)
            .filter(|scope| client.permits(scope))
            .collect();
        let select = |user: &User, released: &Attributes| {
            if !client.allows_openid {
                mapping.build_claims(attribute_names(released), released)
            } else if !scopes.contains(&OPENID) {
                Claims::new()
            } else if client.releases_by_scope() {
                self.claims_for_scopes(user, &scopes, mapping, true)
            } else {
                let mut claims = mapping.build_claims(attribute_names(released), released);
                claims.extend(self.claims_for_scopes(user, &scopes, mapping, false));
                claims
            }
        };
        let mut claims = select(user, &released.attributes);
        let mut is_account_email = true;
        if let Cow::Owned(account) = account_attributes_only(user) {
            let trusted = self
                .release(&account, &client.client_id)
                .map(|trusted| select(&account, &trusted.attributes))
                .unwrap_or_default();
            is_account_email = trusted.get("email") == claims.get("email");
            restrict_to_account(&mut claims, &trusted);
        }
        let username = (!matches!(client.subject, SubjectType::Pairwise { .. }))
            .then(|| released.user.clone());
        // Some applications take it for the account.
        if let Some(name) = username.as_ref().filter(|_| scopes.contains(&PROFILE)) {
            claims
                .entry(PREFERRED_USERNAME)
                .or_insert_with(|| name.as_str().into());
        }
        if let Some(address) = claims
            .get("email")
            .and_then(Value::as_str)
            .filter(|_| client.allows_openid && is_account_email)
            && !is_from_upstream(user, address)
        {
            claims
                .entry(EMAIL_VERIFIED)
                .or_insert(mapping.is_email_verified.into());
        }
        let subject = match &client.subject {
            SubjectType::Public => released.user,
            SubjectType::Stable => stable_subject(user)?,
            SubjectType::Pairwise { sector, id } => id.generate(user, sector),
        };
        Some(UserClaims {
            subject,
            username,
            claims,
        })
    }

    /// The claims that scopes bring. The definition may have its own for some; `with_usual` adds those of all others.
    fn claims_for_scopes(
        &self,
        user: &User,
        scopes: &[&str],
        mapping: &ClaimMapping,
        with_defaults: bool,
    ) -> Claims {
        let policies = self.release.policies.iter();
        let custom = policies.filter_map(|policy| match &policy.selection {
            AttributeSelection::Scope(custom) => Some(custom),
            _ => None,
        });
        let mut claims = Claims::new();
        let mut remaining = scopes.to_vec();
        for policy in custom {
            let scope = policy.scope.as_deref();
            if scope.is_none_or(|scope| scopes.contains(&scope)) {
                claims.extend(policy.select(user, mapping));
                remaining.retain(|other| Some(*other) != scope);
            }
        }
        for scope in remaining.into_iter().filter(|_| with_defaults) {
            claims.extend(
                mapping.build_claims(mapping.scope_claims(scope), &user.releasable_attributes()),
            );
        }
        claims
    }
}

/// `None` if the id is unknown: the name in its place would be another account at the client.
fn stable_subject(user: &User) -> Option<String> {
    const DIGITS: usize = 32;
    let hash = |text: &str| {
        to_hex(digest(&SHA256, text.as_bytes()).as_ref())
            .chars()
            .take(DIGITS)
            .collect()
    };
    let name = user.name.as_str();
    match &user.login.account_id {
        AccountId::Known(id) => Some(hash(id)),
        AccountId::Unknown => None,
        // A user name must not pass for the hash of another user's id.
        AccountId::NotSupported
            if name.len() == DIGITS && name.bytes().all(|b| b.is_ascii_hexdigit()) =>
        {
            Some(hash(name))
        }
        AccountId::NotSupported => Some(name.to_owned()),
    }
}

/// What the source of the account has asserted. For a user without a local account, that source is the IdP.
fn account_attributes_only(user: &User) -> Cow<'_, User> {
    let without_hook = user.without_origin(AttributeOrigin::Hook);
    if user.login.upstream().is_some_and(|login| login.has_account) {
        Cow::Owned(
            without_hook
                .without_origin(AttributeOrigin::Idp)
                .into_owned(),
        )
    } else {
        without_hook
    }
}

/// Clients link accounts by user name and by verified addresses. Those claims must follow from the account's `own` claims.
fn restrict_to_account(claims: &mut Claims, trusted: &Claims) {
    match trusted.get(PREFERRED_USERNAME) {
        Some(name) => claims.insert(PREFERRED_USERNAME.to_owned(), name.clone()),
        None => claims.remove(PREFERRED_USERNAME),
    };
    for (value, flag) in [
        ("email", EMAIL_VERIFIED),
        ("phone_number", "phone_number_verified"),
    ] {
        if claims.get(value) == trusted.get(value) {
            match trusted.get(flag) {
                Some(is_verified) => claims.insert(flag.to_owned(), is_verified.clone()),
                None => claims.remove(flag),
            };
        } else if claims.get(flag) != Some(&Value::Bool(false)) {
            claims.remove(flag);
        }
    }
}

/// Whether an IdP has sent this value. Castor does not know then whether it is verified.
fn is_from_upstream(user: &User, value: &str) -> bool {
    let mut from_idp = user
        .attributes
        .iter()
        .filter(|(name, _)| user.attributes.origin(name) == AttributeOrigin::Idp);
    from_idp.any(|(_, values)| values.iter().any(|other| other == value))
}

fn attribute_names(attributes: &Attributes) -> impl Iterator<Item = &str> {
    attributes.iter().map(|(name, _)| name.as_str())
}

impl ScopeClaims {
    fn select(&self, user: &User, mapping: &ClaimMapping) -> Claims {
        let mut mapping = mapping.clone();
        mapping.attributes.extend(self.attributes.iter().cloned());
        let claims = match &self.scope {
            Some(scope) if self.claims.is_empty() => mapping.scope_claims(scope),
            _ => self.claims.iter().map(String::as_str).collect(),
        };
        mapping.build_claims(claims, &user.releasable_attributes())
    }
}

/// Whether a plain address is at a host of this domain; see [`RedirectUris::Pattern`].
fn is_in_domain(uri: &str, domain: &str) -> bool {
    if let Some(app_scheme) = domain.strip_suffix(':') {
        return uri
            .split_once(':')
            .is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case(app_scheme));
    }
    let host = Url::parse(uri)
        .map_or("", |url| url.host())
        .to_ascii_lowercase();
    let subdomain = host.strip_suffix(&domain.to_ascii_lowercase());
    subdomain.is_some_and(|subdomain| subdomain.is_empty() || subdomain.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subject(name: &str, id: Option<&str>) -> Option<String> {
        let mut user = crate::testing::stored_user(name, Vec::new());
        user.login.account_id = match id {
            Some("") => AccountId::NotSupported,
            Some(id) => AccountId::Known(id.to_owned()),
            None => AccountId::Unknown,
        };
        stable_subject(&user)
    }

    #[test]
    fn stable_subject_depends_on_account_id_not_name() {
        let first = subject("kim", Some("file:1")).unwrap();
        // Clients have stored it, so it must never change.
        assert_eq!(first, "98ca502505246cd9f24ff3d21b2a7286");
        assert_eq!(subject("kim2", Some("file:1")).unwrap(), first);
        assert_ne!(subject("kim", Some("file:2")).unwrap(), first);
        assert_ne!(subject(&first, Some("")).unwrap(), first);
        assert_eq!(subject("kim", Some("")).unwrap(), "kim");
        assert_eq!(subject("kim", None), None);
    }
}
