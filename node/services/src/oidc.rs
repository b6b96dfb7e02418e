//! What a definition says about an application that uses OpenID Connect or OAuth 2, and what such an application learns.
//!
//! Most fields have the name and the meaning that they have in Apereo CAS; [`definition`](super::definition) reads them.
//! Where the application hears of logouts stands in [`RegisteredService`], as for all protocols.

use std::borrow::Cow;
use std::sync::Arc;

use castor_oidc::claims::{Claims, Names, Shape};
use castor_oidc::jwk::Jwk;
use castor_oidc::{Secret, redirect_uri};
use castor_signing::KeyKind;
use castor_url::Url;
use castor_util::words::hexadecimal;

use super::definition::{KeyPlace, RegisteredService};
use super::release::{Choice, PersistentId};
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
const USER_NAME: &str = "preferred_username";

/// The terms under which an application gets tokens.
#[derive(Clone, Debug)]
pub struct OidcTerms {
    /// By which name the application introduces itself.
    pub client_id: String,
    /// How it proves that it is this application.
    pub proof: ClientProof,
    /// Whether it may use OpenID Connect, and not only OAuth 2.
    pub has_openid: bool,
    /// Where answers may go; ask [`RegisteredService::takes_redirect_uri`].
    pub redirect_uris: RedirectUris,
    /// The scopes that it may ask for; empty for all but [`OFFLINE_ACCESS`].
    pub scopes: Vec<String>,
    /// The ways in which it may get tokens.
    pub grants: Vec<Grant>,
    /// Whether each use of a refresh token gives another one.
    pub renews_refresh_tokens: bool,
    /// How long its codes and tokens live.
    pub lives: TokenLives,
    /// Where userinfo has the claims.
    pub userinfo: Shape,
    /// The kind of key that signs its `id_token`.
    pub signing: KeyKind,
    /// By which name it knows people.
    pub subject: Subject,
    /// Whether people are asked before it learns anything about them.
    pub asks_consent: bool,
    /// Others that may accept its tokens.
    pub audiences: Vec<String>,
    /// Whether its access tokens are JWTs.
    pub has_jwt_access_tokens: bool,
    /// The issuer in its tokens, in place of that of the cluster.
    pub issuer: Option<String>,
    /// The file that has the keys of [`ClientProof::Keys`].
    pub(crate) key_file: Option<KeyPlace>,
}

/// How an application proves who it is.
#[derive(Clone, Debug)]
pub enum ClientProof {
    /// By one of these secrets, in the header or in the body. There are two during a rotation.
    Secret(Vec<Secret>),
    /// By a token that one of these keys has signed (`private_key_jwt`).
    Keys(Vec<Jwk>),
    /// Not at all. It must use PKCE, and gets another refresh token each time.
    Public,
}

/// A way to get tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grant {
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
pub struct TokenLives {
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
    Covered(Vec<String>),
}

/// The name by which an application knows a person.
#[derive(Clone, Debug)]
pub enum Subject {
    /// The user name that the definition makes.
    Public,
    /// A hash of the stable id of the account. It outlasts a change of name, and no other user ever gets it.
    Stable,
    /// A pseudonym, the same for all applications of a sector.
    Pairwise {
        /// May be empty.
        sector: String,
        /// Makes it.
        id: PersistentId,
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
pub struct PersonClaims {
    /// `sub`
    pub subject: String,
    /// The user name that the definition makes; `None` if the client gets a pseudonym.
    pub username: Option<String>,
    /// All other claims about the person.
    pub claims: Claims,
}

/// The attributes behind the claims, and the scopes of this installation.
pub fn names(settings: &castor_config::Oidc) -> Names {
    let (claims, scopes) = (settings.claims.iter(), settings.scopes.iter());
    let attributes = claims.filter_map(|one| Some((one.name.clone(), one.values.first()?.clone())));
    Names {
        attributes: attributes.collect(),
        is_email_verified: settings.email_verified,
        scopes: scopes
            .map(|one| (one.name.clone(), one.values.clone()))
            .collect(),
    }
}

impl OidcTerms {
    /// Whether the client may have this scope.
    pub fn permits(&self, scope: &str) -> bool {
        let is_named = self.scopes.iter().any(|named| named == scope);
        match scope {
            OPENID => true,
            OFFLINE_ACCESS => is_named && self.grants.contains(&Grant::RefreshToken),
            _ => is_named || self.scopes.is_empty(),
        }
    }

    /// Those of the requested scopes that the client may have.
    pub fn permitted(&self, requested: &[String]) -> Vec<String> {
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
        let mut all = self.audiences.clone();
        all.retain(|one| granted.is_empty() || granted.contains(one));
        if requested.is_empty() || self.audiences.is_empty() {
            return Some(all);
        }
        requested
            .iter()
            .all(|one| all.contains(one))
            .then(|| requested.to_vec())
    }

    /// Whether each scope brings its claims. Otherwise only `attributeReleasePolicy` decides, as in Apereo CAS.
    fn has_scopes(&self) -> bool {
        self.has_openid && self.scopes.iter().any(|scope| scope != OPENID)
    }
}

impl RegisteredService {
    /// The file that has the keys of the client; the code that reads files must pass them to [`Self::set_client_keys`].
    pub fn wants_client_keys(&self) -> Option<&KeyPlace> {
        self.oidc.as_ref()?.key_file.as_ref()
    }

    /// Sets the keys by which the client proves who it is.
    pub fn set_client_keys(&mut self, keys: Vec<Jwk>) {
        if let Some(terms) = &mut self.oidc {
            Arc::make_mut(terms).proof = ClientProof::Keys(keys);
        }
    }

    /// Whether an answer for the application may go to this address.
    ///
    /// *Security*: a pattern may cover more hosts than its author thought of, such as `app.edu.evil.org`. So the host must
    /// stand in the pattern.
    pub fn takes_redirect_uri(&self, uri: &str) -> bool {
        match self.oidc.as_ref().map(|terms| &terms.redirect_uris) {
            None => false,
            Some(RedirectUris::Exact(all)) => {
                all.iter().any(|one| redirect_uri::is_registered(one, uri))
            }
            Some(RedirectUris::Covered(domains)) => {
                redirect_uri::check(uri).is_ok()
                    && self.covers(uri) == Ok(true)
                    && (self.names_host(uri) || domains.iter().any(|one| is_within(uri, one)))
            }
        }
    }

    /// What the application learns about a person with these scopes; `None` if the definition cannot make a name for the
    /// person. Treat that as a refusal.
    pub fn tell(&self, person: &User, scopes: &[String], names: &Names) -> Option<PersonClaims> {
        let terms = self.oidc.as_ref()?;
        let released = self.release(person, &terms.client_id)?;
        let scopes: Vec<&str> = scopes
            .iter()
            .map(String::as_str)
            .filter(|scope| terms.permits(scope))
            .collect();
        let select = |user: &User, released: &Attributes| {
            if !terms.has_openid {
                names.select(names_of(released), released)
            } else if !scopes.contains(&OPENID) {
                Claims::new()
            } else if terms.has_scopes() {
                self.claims(user, &scopes, names, true)
            } else {
                let mut claims = names.select(names_of(released), released);
                claims.extend(self.claims(user, &scopes, names, false));
                claims
            }
        };
        let mut claims = select(person, &released.attributes);
        let mut is_own_email = true;
        if let Cow::Owned(account) = account_part(person) {
            let own = self
                .release(&account, &terms.client_id)
                .map(|own| select(&account, &own.attributes))
                .unwrap_or_default();
            is_own_email = own.get("email") == claims.get("email");
            restrict_to_account(&mut claims, &own);
        }
        let username =
            (!matches!(terms.subject, Subject::Pairwise { .. })).then(|| released.user.clone());
        // Some applications take it for the account.
        if let Some(name) = username.as_ref().filter(|_| scopes.contains(&PROFILE)) {
            claims
                .entry(USER_NAME)
                .or_insert_with(|| name.as_str().into());
        }
        if let Some(address) = claims
            .get("email")
            .and_then(Value::as_str)
            .filter(|_| terms.has_openid && is_own_email)
            && !is_from_upstream(person, address)
        {
            claims
                .entry(EMAIL_VERIFIED)
                .or_insert(names.is_email_verified.into());
        }
        let subject = match &terms.subject {
            Subject::Public => released.user,
            Subject::Stable => stable_subject(person)?,
            Subject::Pairwise { sector, id } => id.of(person, sector),
        };
        Some(PersonClaims {
            subject,
            username,
            claims,
        })
    }

    /// The claims that scopes bring. The definition may have its own for some; `with_usual` adds those of all others.
    fn claims(&self, person: &User, scopes: &[&str], names: &Names, with_usual: bool) -> Claims {
        let policies = self.release.policies.iter();
        let own = policies.filter_map(|policy| match &policy.choice {
            Choice::Scope(own) => Some(own),
            _ => None,
        });
        let mut claims = Claims::new();
        let mut usual = scopes.to_vec();
        for one in own {
            let scope = one.scope.as_deref();
            if scope.is_none_or(|scope| scopes.contains(&scope)) {
                claims.extend(one.select(person, names));
                usual.retain(|other| Some(*other) != scope);
            }
        }
        for scope in usual.into_iter().filter(|_| with_usual) {
            claims.extend(names.select(names.of_scope(scope), &person.releasable_attributes()));
        }
        claims
    }
}

/// `None` if the id is unknown: the name in its place would be another account at the client.
fn stable_subject(user: &User) -> Option<String> {
    const DIGITS: usize = 32;
    let hash = |text: &str| {
        hexadecimal(digest(&SHA256, text.as_bytes()).as_ref())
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
fn account_part(user: &User) -> Cow<'_, User> {
    let own = user.without(AttributeOrigin::Hook);
    if user.login.upstream().is_some_and(|login| login.has_account) {
        Cow::Owned(own.without(AttributeOrigin::Idp).into_owned())
    } else {
        own
    }
}

/// Clients link accounts by user name and by verified addresses. Those claims must follow from the account's `own` claims.
fn restrict_to_account(claims: &mut Claims, own: &Claims) {
    match own.get(USER_NAME) {
        Some(name) => claims.insert(USER_NAME.to_owned(), name.clone()),
        None => claims.remove(USER_NAME),
    };
    for (value, flag) in [
        ("email", EMAIL_VERIFIED),
        ("phone_number", "phone_number_verified"),
    ] {
        if claims.get(value) == own.get(value) {
            match own.get(flag) {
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
    let mut sent = user
        .attributes
        .iter()
        .filter(|(name, _)| user.attributes.origin(name) == AttributeOrigin::Idp);
    sent.any(|(_, values)| values.iter().any(|one| one == value))
}

fn names_of(attributes: &Attributes) -> impl Iterator<Item = &str> {
    attributes.iter().map(|(name, _)| name.as_str())
}

impl ScopeClaims {
    fn select(&self, person: &User, names: &Names) -> Claims {
        let mut names = names.clone();
        names.attributes.extend(self.attributes.iter().cloned());
        let claims = match &self.scope {
            Some(scope) if self.claims.is_empty() => names.of_scope(scope),
            _ => self.claims.iter().map(String::as_str).collect(),
        };
        names.select(claims, &person.releasable_attributes())
    }
}

/// Whether a plain address is at a host of this domain; see [`RedirectUris::Covered`].
fn is_within(uri: &str, domain: &str) -> bool {
    if let Some(own) = domain.strip_suffix(':') {
        return uri
            .split_once(':')
            .is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case(own));
    }
    let host = Url::parse(uri)
        .map_or("", |url| url.host())
        .to_ascii_lowercase();
    let below = host.strip_suffix(&domain.to_ascii_lowercase());
    below.is_some_and(|below| below.is_empty() || below.ends_with('.'))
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
    fn a_stable_subject_follows_the_id_and_not_the_name() {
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
