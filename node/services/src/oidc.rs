//! The settings of an OIDC or OAuth 2 client, and the claims released to it.
//!
//! Most settings have the same meaning as in Apereo CAS, and are parsed in
//! [`definition`](super::definition). Logout settings are in [`RegisteredService`], as for all
//! protocols.

use std::borrow::Cow;
use std::sync::Arc;

use castor_config::types::PreferredUsername;
use castor_oidc::claims::{ClaimMapping, Claims, PREFERRED_USERNAME, UserinfoFormat};
use castor_oidc::jwk::Jwk;
use castor_oidc::{Secret, redirect_uri};
use castor_signing::KeyKind;
use castor_url::Url;
use castor_util::formatting::to_hex;

use super::definition::{PublicKeyLocation, RegisteredService};
use super::release::{
    AttributeSelection, PersistentIdGenerator, ReleasedAttributes, UsernameSource,
};
use aws_lc_rs::digest::{SHA256, digest};
use castor_user::attributes::{self, Attributes};
use castor_user::{AccountId, AttributeOrigin, User};
use serde_json::Value;

/// The scope that marks an OpenID Connect request.
pub const OPENID: &str = "openid";
/// The scope for tokens that outlast the SSO session.
pub const OFFLINE_ACCESS: &str = "offline_access";
/// The claim that states whether the email address is verified.
pub const EMAIL_VERIFIED: &str = "email_verified";
pub(crate) const PROFILE: &str = "profile";

/// The registration of an OIDC or OAuth 2 client.
#[derive(Clone, Debug)]
pub struct OidcClientSettings {
    /// The client id.
    pub client_id: String,
    /// How the client authenticates.
    pub auth_method: ClientAuthMethod,
    /// Whether the client may use OpenID Connect in addition to OAuth 2.
    pub allows_openid: bool,
    /// The registered redirect URIs. Check a URI with [`RegisteredService::allows_redirect_uri`].
    pub redirect_uris: RedirectUris,
    /// The permitted scopes. If empty, all except [`OFFLINE_ACCESS`] are permitted.
    pub scopes: Vec<String>,
    /// The permitted grant types.
    pub grants: Vec<AllowedGrant>,
    /// Whether the definition lists no grant types.
    pub(crate) has_default_grants: bool,
    /// Whether each use of a refresh token issues a new one.
    pub rotates_refresh_tokens: bool,
    /// Lifetimes that override the defaults.
    pub token_lifetimes: TokenLifetimes,
    /// The layout of the userinfo response.
    pub userinfo_format: UserinfoFormat,
    /// The kind of key that signs ID tokens.
    pub signing_key_kind: KeyKind,
    /// How the `sub` claim is produced.
    pub subject: SubjectType,
    /// Whether users must consent before claims are released.
    pub requires_consent: bool,
    /// The resource servers that may accept the client's tokens.
    pub audiences: Vec<String>,
    /// Whether its access tokens are JWTs.
    pub has_jwt_access_tokens: bool,
    /// Overrides the cluster's issuer in this client's tokens.
    pub issuer: Option<String>,
    /// Whether the client may send its parameters and access token in the query. `None` if the
    /// definition does not say, which does not allow it.
    pub allows_query_parameters: Option<bool>,
    /// The JWKS file for [`ClientAuthMethod::PrivateKeyJwt`].
    pub(crate) key_file: Option<PublicKeyLocation>,
}

/// How a client authenticates.
#[derive(Clone, Debug)]
pub enum ClientAuthMethod {
    /// With one of these secrets, in the header or the body. There are two during a rotation.
    Secret(Vec<Secret>),
    /// With a JWT signed by one of these keys.
    PrivateKeyJwt(Vec<Jwk>),
    /// The client does not authenticate. It must use PKCE, and its refresh tokens are rotated.
    Public,
}

/// An OAuth grant type that a client may be allowed to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllowedGrant {
    /// The authorization code grant.
    AuthorizationCode,
    /// The refresh token grant. Without it, the client receives no refresh tokens.
    RefreshToken,
    /// The client credentials grant, which involves no user.
    ClientCredentials,
    /// The device authorization grant.
    DeviceCode,
}

/// A client's token lifetimes in seconds, each at least 1. `None` means that the cluster's setting
/// applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TokenLifetimes {
    /// The lifetime of authorization codes.
    pub code: Option<u32>,
    /// The lifetime of access tokens.
    pub access: Option<u32>,
    /// The lifetime of refresh tokens.
    pub refresh: Option<u32>,
    /// The lifetime of device codes.
    pub device: Option<u32>,
    /// The lifetime of ID tokens.
    pub id: Option<u32>,
}

/// The redirect URIs that a client may use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RedirectUris {
    /// Exactly these URIs.
    Exact(Vec<String>),
    /// URIs that match `serviceId`, if the pattern pins their host or the host is in one of these
    /// domains. An entry that ends in a colon is a private-use scheme.
    Pattern(Vec<String>),
}

/// How the `sub` claim is produced.
#[derive(Clone, Debug)]
pub enum SubjectType {
    /// The user name that the definition produces.
    Public,
    /// A hash of the account's stable id. It survives a rename, and is never reassigned.
    Stable,
    /// A pseudonym that is shared by all clients of a sector.
    Pairwise {
        /// The sector identifier, which may be empty.
        sector: String,
        /// The pseudonym generator.
        id: PersistentIdGenerator,
    },
}

/// The claims that a scope releases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScopeClaims {
    /// The scope, or `None` to release the claims with every request.
    pub scope: Option<String>,
    /// The claim names. If empty, the scope's standard claims are released.
    pub claims: Vec<String>,
    /// Maps claim names to attribute names, where they differ.
    pub attributes: Vec<(String, String)>,
}

/// The claims about a user that a client receives.
#[derive(Clone, Debug, PartialEq)]
pub struct UserClaims {
    /// The `sub` claim.
    pub subject: String,
    /// The released user name, or `None` if the client gets a pseudonym.
    pub username: Option<String>,
    /// All other claims.
    pub claims: Claims,
}

/// Builds the claim and scope mappings from the configuration.
pub fn claim_mapping(settings: &castor_config::OidcConfig) -> ClaimMapping {
    let (claims, scopes) = (settings.claims.iter(), settings.scopes.iter());
    let attributes =
        claims.filter_map(|entry| Some((entry.name.clone(), entry.values.first()?.clone())));
    ClaimMapping {
        attributes: attributes.collect(),
        is_email_verified: settings.email_verified,
        prefers_user_name: settings.preferred_username == PreferredUsername::UserName,
        scopes: scopes
            .map(|entry| (entry.name.clone(), entry.values.clone()))
            .collect(),
    }
}

impl OidcClientSettings {
    /// Returns the valid client secrets, oldest first.
    pub fn secrets(&self) -> &[Secret] {
        match &self.auth_method {
            ClientAuthMethod::Secret(secrets) => secrets,
            ClientAuthMethod::PrivateKeyJwt(_) | ClientAuthMethod::Public => &[],
        }
    }

    /// Returns whether the client may be granted this scope.
    pub fn permits(&self, scope: &str) -> bool {
        let is_listed = self.scopes.iter().any(|listed| listed == scope);
        match scope {
            OPENID => true,
            OFFLINE_ACCESS => is_listed && self.grants.contains(&AllowedGrant::RefreshToken),
            _ => is_listed || self.scopes.is_empty(),
        }
    }

    /// Returns the requested scopes that the client may be granted.
    pub fn permitted_scopes(&self, requested: &[String]) -> Vec<String> {
        requested
            .iter()
            .filter(|scope| self.permits(scope))
            .cloned()
            .collect()
    }

    /// Selects the audiences of an access token: the `requested` resources, or else the `granted`
    /// ones, or else all. Returns `None` if the client requests more than it may. Resources are
    /// ignored if the definition has no audiences.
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

    /// Returns whether scopes release their claims. Otherwise only `attributeReleasePolicy`
    /// applies, as in Apereo CAS.
    pub(crate) fn releases_by_scope(&self) -> bool {
        self.allows_openid && self.scopes.iter().any(|scope| scope != OPENID)
    }

    /// Returns whether `preferred_username` falls back to the user name for these scopes.
    fn receives_user_name_claim(&self, scopes: &[&str], mapping: &ClaimMapping) -> bool {
        let has_profile = scopes.contains(&PROFILE);
        let is_default_claim =
            mapping.prefers_user_name && self.allows_openid && scopes.contains(&OPENID);

        match self.subject {
            SubjectType::Public => has_profile || is_default_claim,
            // The subject is a hash, so the name would be additional information.
            SubjectType::Stable => has_profile,
            SubjectType::Pairwise { .. } => is_default_claim,
        }
    }
}

impl RegisteredService {
    /// Returns the location of the client's JWKS file. The caller must load it and pass the keys to
    /// [`Self::set_client_keys`].
    pub fn jwks_location(&self) -> Option<&PublicKeyLocation> {
        self.oidc.as_ref()?.key_file.as_ref()
    }

    /// Sets the keys that verify the client's assertions.
    pub fn set_client_keys(&mut self, keys: Vec<Jwk>) {
        if let Some(client) = &mut self.oidc {
            Arc::make_mut(client).auth_method = ClientAuthMethod::PrivateKeyJwt(keys);
        }
    }

    /// Returns whether an authorization response may be sent to `uri`.
    ///
    /// *Security*: a pattern may match unintended hosts, such as `app.edu.evil.org`, so the host or
    /// its domain must appear literally in the pattern.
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

    /// Returns the claims that the client receives for these scopes. Returns `None` if no subject
    /// can be produced, in which case the caller must deny access.
    pub fn release_claims(
        &self,
        user: &User,
        scopes: &[String],
        mapping: &ClaimMapping,
    ) -> Option<UserClaims> {
        let client = self.oidc.as_ref()?;
        let scopes: Vec<&str> = scopes
            .iter()
            .map(String::as_str)
            .filter(|scope| client.permits(scope))
            .collect();
        let (name, mut claims) = self.select_claims(client, user, &scopes, mapping)?;

        let mut is_account_email = true;
        if let Cow::Owned(account) = account_attributes_only(user) {
            let (_, trusted) = self
                .select_claims(client, &account, &scopes, mapping)
                .unwrap_or_default();
            is_account_email = trusted.get("email") == claims.get("email");
            restrict_to_account(&mut claims, &trusted);
        }

        if client.receives_user_name_claim(&scopes, mapping) {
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

        let (subject, username) = match &client.subject {
            SubjectType::Public => (name.clone(), Some(name)),
            SubjectType::Stable => (stable_subject(user)?, Some(name)),
            SubjectType::Pairwise { .. } => (name, None),
        };
        Some(UserClaims {
            subject,
            username,
            claims,
        })
    }

    /// Returns whether this is a client that knows users by a pairwise or anonymous identifier.
    pub(crate) fn is_pseudonymous_client(&self) -> bool {
        self.oidc.as_ref().is_some_and(|client| {
            matches!(client.subject, SubjectType::Pairwise { .. })
                || matches!(self.username.source, UsernameSource::Anonymous(_))
        })
    }

    /// Returns whether the definition has a `claimMappings` entry for this claim.
    pub(crate) fn maps_claim(&self, claim: &str) -> bool {
        let mut mappings = self.scope_policies().flat_map(|policy| &policy.attributes);
        mappings.any(|(name, _)| name == claim)
    }

    /// Returns the release policies that belong to scopes.
    pub(crate) fn scope_policies(&self) -> impl Iterator<Item = &ScopeClaims> {
        let policies = self.release.policies.iter();
        policies.filter_map(|policy| match &policy.selection {
            AttributeSelection::Scope(claims) => Some(claims),
            _ => None,
        })
    }

    /// Returns the user's name at the client, and the claims that come from attributes.
    fn select_claims(
        &self,
        client: &OidcClientSettings,
        user: &User,
        scopes: &[&str],
        mapping: &ClaimMapping,
    ) -> Option<(String, Claims)> {
        let released = self.release_to_client(client, user)?;
        let by_policy =
            || mapping.build_claims(attribute_names(&released.attributes), &released.attributes);
        let mut claims = if !client.allows_openid {
            by_policy()
        } else if !scopes.contains(&OPENID) {
            Claims::new()
        } else if client.releases_by_scope() {
            self.claims_for_scopes(user, scopes, mapping, true)
        } else {
            let mut claims = by_policy();
            claims.extend(self.claims_for_scopes(user, scopes, mapping, false));
            claims
        };

        // *Security*: only the definition itself may tell the client who is behind a pseudonym.
        if let Some(claim) = claims.get_mut(PREFERRED_USERNAME)
            && self.is_pseudonymous_client()
            && !self.maps_claim(PREFERRED_USERNAME)
            && attributes::get(&released.attributes, PREFERRED_USERNAME).is_none()
        {
            *claim = released.user.as_str().into();
        }
        Some((released.user, claims))
    }

    /// Applies the release policy. For a client with pairwise subjects, the pseudonym replaces the
    /// user name, also in a policy's `principalIdAttribute`.
    fn release_to_client(
        &self,
        client: &OidcClientSettings,
        user: &User,
    ) -> Option<ReleasedAttributes> {
        let mut released = self.release(user, &client.client_id)?;
        let SubjectType::Pairwise { sector, id } = &client.subject else {
            return Some(released);
        };

        let pseudonym = id.generate(user, sector);
        let policies = self.release.policies.iter();
        for name in policies.filter_map(|policy| policy.principal_id_attribute.as_ref()) {
            if attributes::get(&released.attributes, name)
                .is_some_and(|values| values.contains(&released.user))
            {
                attributes::set(
                    &mut released.attributes,
                    name.clone(),
                    vec![pseudonym.clone()],
                );
            }
        }
        released.user = pseudonym;
        Some(released)
    }

    /// Collects claims from the definition's scope policies. `with_defaults` adds the default
    /// claims of the scopes without such a policy.
    fn claims_for_scopes(
        &self,
        user: &User,
        scopes: &[&str],
        mapping: &ClaimMapping,
        with_defaults: bool,
    ) -> Claims {
        let mut claims = Claims::new();
        let mut remaining = scopes.to_vec();
        for policy in self.scope_policies() {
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

/// Derives the `sub` claim from the account id. Returns `None` if the id is unknown, because
/// falling back to the name would select a different account at the client.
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
        // A user name must not collide with the hash of another user's id.
        AccountId::NotSupported
            if name.len() == DIGITS && name.bytes().all(|b| b.is_ascii_hexdigit()) =>
        {
            Some(hash(name))
        }
        AccountId::NotSupported => Some(name.to_owned()),
    }
}

/// Keeps only the attributes from the account's own source. For a user without a local account,
/// that source is the IdP.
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

/// Takes the user name and the verification flags from `trusted`, the account's own claims, because
/// clients link accounts by them.
fn restrict_to_account(claims: &mut Claims, trusted: &Claims) {
    match trusted.get(PREFERRED_USERNAME) {
        Some(name) => claims.insert(PREFERRED_USERNAME.to_owned(), name.clone()),
        None => claims.remove(PREFERRED_USERNAME),
    };
    for (claim, flag) in [
        ("email", EMAIL_VERIFIED),
        ("phone_number", "phone_number_verified"),
    ] {
        if claims.get(claim) == trusted.get(claim) {
            match trusted.get(flag) {
                Some(is_verified) => claims.insert(flag.to_owned(), is_verified.clone()),
                None => claims.remove(flag),
            };
        } else if claims.get(flag) != Some(&Value::Bool(false)) {
            claims.remove(flag);
        }
    }
}

/// Returns whether an external IdP sent this value, in which case Castor cannot vouch for it.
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

/// Returns whether a URI's host is `domain` or a subdomain of it. See [`RedirectUris::Pattern`].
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
        // Clients store the subject, so this value must never change.
        assert_eq!(first, "98ca502505246cd9f24ff3d21b2a7286");
        assert_eq!(subject("kim2", Some("file:1")).unwrap(), first);
        assert_ne!(subject("kim", Some("file:2")).unwrap(), first);
        assert_ne!(subject(&first, Some("")).unwrap(), first);
        assert_eq!(subject("kim", Some("")).unwrap(), "kim");
        assert_eq!(subject("kim", None), None);
    }
}
