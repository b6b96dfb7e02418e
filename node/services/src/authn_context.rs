//! Authentication contexts: how SAML 2 service providers say in which way people must sign in, and learn how somebody did.

use std::sync::Arc;

use super::RegisteredService;
use super::factor_policy::{FactorPolicy, is_satisfied};
use super::factors::Factor;
use castor_user::User;

/// A password, and nothing in its place.
const PASSWORD: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:Password";
/// A password over HTTPS. Every sign-in has this, also one with a passkey: many applications ask for it out of habit.
pub const PASSWORD_PROTECTED: &str =
    "urn:oasis:names:tc:SAML:2.0:ac:classes:PasswordProtectedTransport";
/// A password and a second factor.
pub const MULTI_FACTOR: &str = "https://refeds.org/profile/mfa";

/// A way of signing in.
#[derive(Debug, PartialEq, Eq)]
pub struct AuthnContext {
    /// The URI that stands in messages, as `AuthnContextClassRef`.
    pub class: &'static str,
    /// Stronger ways have a higher number.
    pub strength: u8,
    /// One of these must have been shown. None is needed where it is empty.
    pub factors: &'static [Factor],
}

/// All that can be true of a sign-in, the preferred name of each strength first.
pub const AUTHN_CONTEXTS: [AuthnContext; 9] = [
    phishing_resistant("https://refeds.org/profile/mfa/phr"),
    // The same in OpenID Connect.
    phishing_resistant("phr"),
    AuthnContext {
        class: MULTI_FACTOR,
        strength: 3,
        factors: &Factor::ALL,
    },
    AuthnContext {
        class: "http://schemas.microsoft.com/claims/multipleauthn",
        strength: 3,
        factors: &Factor::ALL,
    },
    AuthnContext {
        class: "urn:oasis:names:tc:SAML:2.0:ac:classes:TimeSyncToken",
        strength: 3,
        factors: &[Factor::Totp],
    },
    with_password(PASSWORD_PROTECTED, 2),
    with_password("https://refeds.org/profile/sfa", 2),
    with_password(PASSWORD, 1),
    with_password("urn:oasis:names:tc:SAML:2.0:ac:classes:unspecified", 0),
];

const fn phishing_resistant(class: &'static str) -> AuthnContext {
    AuthnContext {
        class,
        strength: 4,
        factors: &[Factor::SecurityKey],
    }
}

const fn with_password(class: &'static str, strength: u8) -> AuthnContext {
    AuthnContext {
        class,
        strength,
        factors: &[],
    }
}

impl AuthnContext {
    /// The context with this URI; `None` if no sign-in satisfies it.
    pub fn find(class: &str) -> Option<&'static Self> {
        AUTHN_CONTEXTS.iter().find(|context| context.class == class)
    }

    /// Whether a password is not enough.
    pub fn requires_mfa(&self) -> bool {
        !self.factors.is_empty()
    }

    /// Whether a passkey does not do.
    pub fn requires_password(&self) -> bool {
        self.class == PASSWORD
    }

    /// Whether somebody signed in like this. A browser that is remembered is no second factor.
    pub fn is_satisfied_by(&self, principal: &User) -> bool {
        if self.requires_password() {
            return !principal.login.is_passkey();
        }
        let policy = FactorPolicy {
            ignore_trusted_browser: true,
            ..FactorPolicy::default()
        };
        is_satisfied(principal, self.factors, &policy)
    }
}

/// The definition of an application that accepts only these ways of signing in, if they rule out a passkey.
pub fn without_passkeys(
    service: &RegisteredService,
    accepted: &[&AuthnContext],
) -> Option<Arc<RegisteredService>> {
    let allows_passkey = |context: &&AuthnContext| {
        !context.requires_password()
            && (!context.requires_mfa() || context.factors.contains(&Factor::SecurityKey))
    };
    let requires_password = accepted.iter().any(|context| context.requires_password());
    let excludes_passkeys = requires_password && !accepted.iter().any(allows_passkey);
    let mut restricted = excludes_passkeys.then(|| service.clone())?;
    restricted.handlers.requires_password = true;
    Some(Arc::new(restricted))
}
