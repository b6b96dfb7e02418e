//! The claims of ID tokens, access tokens, logout tokens and userinfo responses.

mod mapping;

#[cfg(test)]
mod tests;

use jiff::Timestamp;
use serde_json::{Map, Value, json};

pub use mapping::{ClaimMapping, PREFERRED_USERNAME, STANDARD_SCOPES};

use crate::token::at_hash;

/// Claim values by name.
pub type Claims = Map<String, Value>;

/// Claims that only the provider may set. User attributes with these names are dropped.
const RESERVED_CLAIMS: [&str; 17] = [
    "iss",
    "sub",
    "aud",
    "azp",
    "exp",
    "iat",
    "nbf",
    "jti",
    "auth_time",
    "nonce",
    "acr",
    "amr",
    "sid",
    "at_hash",
    "c_hash",
    "events",
    "cnf",
];

fn without_reserved(user_claims: &Claims) -> Claims {
    let claims = user_claims.iter();
    let allowed = claims.filter(|(name, _)| !RESERVED_CLAIMS.contains(&name.as_str()));
    allowed
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// The content of an ID token: who logged in, when and how.
#[derive(Clone)]
pub struct IdToken<'a> {
    /// The provider's issuer identifier.
    pub issuer: &'a str,
    /// A stable identifier of the user.
    pub subject: &'a str,
    /// The client that receives the token.
    pub client_id: &'a str,
    /// Additional audiences.
    pub audiences: &'a [String],
    /// The time of issue.
    pub issued_at: Timestamp,
    /// When the token expires. The session may last longer.
    pub expires_at: Timestamp,
    /// When the user last authenticated.
    pub auth_time: Option<Timestamp>,
    /// The nonce of the authorization request. `None` after a refresh.
    pub nonce: Option<&'a str>,
    /// The authentication level of the login.
    pub acr: Option<&'a str>,
    /// The authentication methods, such as `pwd` and `otp` (RFC 8176).
    pub amr: &'a [&'a str],
    /// Identifies the session, here and in the logout token. It must not be a credential.
    pub sid: &'a str,
    /// The access token that is issued with this token, for `at_hash`.
    pub access_token: Option<&'a str>,
    /// A random token id.
    pub jti: &'a str,
    /// The claims about the user that are released to the client.
    pub user_claims: &'a Claims,
}

impl IdToken<'_> {
    /// Returns the claims to sign.
    #[must_use]
    pub fn claims(&self) -> Claims {
        let mut claims = without_reserved(self.user_claims);
        let mut add = |name: &str, value: Value| claims.insert(name.to_owned(), value);
        add("iss", self.issuer.into());
        add("sub", self.subject.into());
        // A single audience is a string, because some clients cannot parse an array.
        if self.audiences.is_empty() {
            add("aud", self.client_id.into());
        } else {
            let others = self.audiences.iter().map(String::as_str);
            add(
                "aud",
                std::iter::once(self.client_id).chain(others).collect(),
            );
            add("azp", self.client_id.into());
        }
        // Not a standard claim of ID tokens, but clients of Apereo CAS may read it.
        add("client_id", self.client_id.into());
        add("exp", self.expires_at.as_second().into());
        add("iat", self.issued_at.as_second().into());
        if let Some(time) = self.auth_time {
            add("auth_time", time.as_second().into());
        }
        add("jti", self.jti.into());
        add("sid", self.sid.into());
        if !self.amr.is_empty() {
            add("amr", self.amr.into());
        }
        let at_hash = self.access_token.map(at_hash);
        for (name, value) in [
            ("nonce", self.nonce),
            ("acr", self.acr),
            ("at_hash", at_hash.as_deref()),
        ] {
            if let Some(value) = value {
                add(name, value.into());
            }
        }
        claims
    }
}

/// The claims of an access token, for a JWT (RFC 9068) or an introspection response (RFC 7662).
#[derive(Clone)]
pub struct AccessTokenClaims<'a> {
    /// The provider's issuer identifier.
    pub issuer: &'a str,
    /// The user, or the client itself.
    pub subject: &'a str,
    /// The client to which the token was issued.
    pub client_id: &'a str,
    /// The APIs that may accept the token. If empty, the audience is the client.
    pub audiences: &'a [String],
    /// The granted scopes.
    pub scopes: &'a [String],
    /// The time of issue, if known.
    pub issued_at: Option<Timestamp>,
    /// When the token expires.
    pub expires_at: Timestamp,
    /// The token id. It must not be a credential.
    pub jti: &'a str,
}

impl AccessTokenClaims<'_> {
    /// Returns the claims as a JSON object.
    #[must_use]
    pub fn claims(&self) -> Claims {
        let audience: Value = match self.audiences {
            [] => self.client_id.into(),
            [audience] => audience.as_str().into(),
            audiences => audiences.into(),
        };
        let required = [
            ("iss", self.issuer.into()),
            ("sub", self.subject.into()),
            ("aud", audience),
            ("client_id", self.client_id.into()),
            ("scope", self.scopes.join(" ").into()),
            ("exp", self.expires_at.as_second().into()),
            ("jti", self.jti.into()),
        ];
        let iat = self.issued_at.map(|time| ("iat", time.as_second().into()));
        required
            .into_iter()
            .chain(iat)
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }
}

/// The content of a logout token, which reports the end of one or all sessions of a user.
#[derive(Clone)]
pub struct LogoutToken<'a> {
    /// The provider's issuer identifier.
    pub issuer: &'a str,
    /// The client that receives the token.
    pub client_id: &'a str,
    /// The time of issue.
    pub issued_at: Timestamp,
    /// Usually two minutes after the time of issue.
    pub expires_at: Timestamp,
    /// A random token id.
    pub jti: &'a str,
    /// The session that ended, or `None` for all sessions of the user.
    pub sid: Option<&'a str>,
    /// The `sub` of the ID token. Required if there is no `sid`.
    pub subject: Option<&'a str>,
}

impl LogoutToken<'_> {
    /// Returns the claims to sign. There is never a `nonce`, so that the token cannot be used as an
    /// ID token.
    #[must_use]
    pub fn claims(&self) -> Claims {
        let mut claims = Claims::new();
        let mut add = |name: &str, value: Value| claims.insert(name.to_owned(), value);
        add("iss", self.issuer.into());
        add("aud", self.client_id.into());
        add("iat", self.issued_at.as_second().into());
        add("exp", self.expires_at.as_second().into());
        add("jti", self.jti.into());
        let event = "http://schemas.openid.net/event/backchannel-logout";
        add("events", json!({ event: {} }));
        for (name, value) in [("sid", self.sid), ("sub", self.subject)] {
            if let Some(value) = value {
                add(name, value.into());
            }
        }
        claims
    }
}

/// Where a userinfo response puts the claims about the user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UserinfoFormat {
    /// At the top level, as the standard specifies.
    Flat,
    /// Under `attributes`, which is the default of Apereo CAS.
    Nested,
    /// In both places, which suits standard clients and those written for Apereo CAS.
    #[default]
    Both,
}

/// The content of a userinfo response.
#[derive(Clone)]
pub struct Userinfo<'a> {
    /// The `sub` of the `id_token`.
    pub subject: &'a str,
    /// The requesting client.
    pub client_id: &'a str,
    /// The value of `service`, which names the client's service.
    pub service: &'a str,
    /// When the user last authenticated.
    pub auth_time: Option<Timestamp>,
    /// The claims about the user that are released to the client.
    pub user_claims: &'a Claims,
}

impl Userinfo<'_> {
    /// Returns the response body. Besides `sub`, every format includes the login details that
    /// Apereo CAS sends.
    #[must_use]
    pub fn claims(&self, format: UserinfoFormat) -> Claims {
        let user_claims = without_reserved(self.user_claims);
        let (mut claims, nested) = match format {
            UserinfoFormat::Flat => (user_claims, None),
            UserinfoFormat::Nested => (Claims::new(), Some(user_claims)),
            UserinfoFormat::Both => (user_claims.clone(), Some(user_claims)),
        };
        let mut add = |name: &str, value: Value| claims.insert(name.to_owned(), value);
        add("sub", self.subject.into());
        add("id", self.subject.into());
        add("client_id", self.client_id.into());
        add("service", self.service.into());
        if let Some(time) = self.auth_time {
            add("auth_time", time.as_second().into());
        }
        if let Some(user_claims) = nested {
            add("attributes", user_claims.into());
        }
        claims
    }
}
