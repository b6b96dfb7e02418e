//! What tokens and userinfo say: about a sign-in, and about a person.

mod mapping;

#[cfg(test)]
mod tests;

use jiff::Timestamp;
use serde_json::{Map, Value, json};

pub use mapping::{ClaimMapping, STANDARD_SCOPES};

use crate::token::at_hash;

/// Claims by their names.
pub type Claims = Map<String, Value>;

/// Claims that only the provider may make. An attribute of this name says nothing about a sign-in.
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

/// An `id_token`: who signed in, when and how.
#[derive(Clone)]
pub struct IdToken<'a> {
    /// The provider.
    pub issuer: &'a str,
    /// The person, by a name that never changes.
    pub subject: &'a str,
    /// The application.
    pub client_id: &'a str,
    /// Others that may accept the token.
    pub audiences: &'a [String],
    /// Now.
    pub issued_at: Timestamp,
    /// When the token ends. The session may go on.
    pub expires_at: Timestamp,
    /// When the person last proved who it is.
    pub auth_time: Option<Timestamp>,
    /// From the request. `None` in tokens that follow a refresh token.
    pub nonce: Option<&'a str>,
    /// How strongly the person has signed in.
    pub acr: Option<&'a str>,
    /// With what, such as `pwd` and `otp` (RFC 8176).
    pub amr: &'a [&'a str],
    /// Names the session, also in the logout token. It must not be a credential.
    pub sid: &'a str,
    /// The access token beside this one.
    pub access_token: Option<&'a str>,
    /// A random text.
    pub jti: &'a str,
    /// What the application learns about the person.
    pub user_claims: &'a Claims,
}

impl IdToken<'_> {
    /// The claims, ready to sign.
    #[must_use]
    pub fn claims(&self) -> Claims {
        let mut claims = without_reserved(self.user_claims);
        let mut add = |name: &str, value: Value| claims.insert(name.to_owned(), value);
        add("iss", self.issuer.into());
        add("sub", self.subject.into());
        // One text, because some clients cannot read a list.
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

/// What an access token says to an API: as a JWT (RFC 9068), or in the response of introspection (RFC 7662).
#[derive(Clone)]
pub struct AccessTokenClaims<'a> {
    /// The provider.
    pub issuer: &'a str,
    /// The user, or the client itself.
    pub subject: &'a str,
    /// The client.
    pub client_id: &'a str,
    /// The APIs that may accept it. Without any, that is the client.
    pub audiences: &'a [String],
    /// What was granted.
    pub scopes: &'a [String],
    /// When it was issued, if that is known.
    pub issued_at: Option<Timestamp>,
    /// When it ends.
    pub expires_at: Timestamp,
    /// Names it. It must not be a credential.
    pub jti: &'a str,
}

impl AccessTokenClaims<'_> {
    /// The claims.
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

/// A logout token: a session has ended, or all sessions of a person.
#[derive(Clone)]
pub struct LogoutToken<'a> {
    /// The provider.
    pub issuer: &'a str,
    /// The application.
    pub client_id: &'a str,
    /// Now.
    pub issued_at: Timestamp,
    /// Two minutes later is usual.
    pub expires_at: Timestamp,
    /// A random text.
    pub jti: &'a str,
    /// The `sid` of the session; `None` for all sessions of the person.
    pub sid: Option<&'a str>,
    /// The person, as in the `id_token`. Without a session it must be there.
    pub subject: Option<&'a str>,
}

impl LogoutToken<'_> {
    /// The claims, ready to sign. There is never a `nonce`, so that nobody can use the token as an `id_token`.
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

/// Where userinfo has the claims about a person.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UserinfoFormat {
    /// At the top, as the standard says.
    Flat,
    /// In `attributes`, as Apereo CAS has them by default.
    Nested,
    /// In both places, for applications that come from Apereo CAS, and for all others.
    #[default]
    Both,
}

/// The answer of userinfo.
#[derive(Clone)]
pub struct Userinfo<'a> {
    /// The `sub` of the `id_token`.
    pub subject: &'a str,
    /// The application.
    pub client_id: &'a str,
    /// Its address.
    pub service: &'a str,
    /// When the person last proved who it is.
    pub auth_time: Option<Timestamp>,
    /// What the application learns about the person.
    pub user_claims: &'a Claims,
}

impl Userinfo<'_> {
    /// The answer in one of the shapes. Beside `sub`, all of them have what Apereo CAS says about the sign-in.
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
