//! Authentication context classes. An SP uses them to request a login method, and the IdP to report
//! the method used.

use std::sync::Arc;

use super::RegisteredService;
use super::factor_policy::{FactorPolicy, is_satisfied};
use super::factors::Factor;
use castor_user::User;

/// A password. A passkey does not satisfy this class.
const PASSWORD: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:Password";
/// A password over HTTPS. Every login satisfies this class, even one with a passkey, because many
/// SPs request it by default.
pub const PASSWORD_PROTECTED: &str =
    "urn:oasis:names:tc:SAML:2.0:ac:classes:PasswordProtectedTransport";
/// A password and a second factor.
pub const MULTI_FACTOR: &str = "https://refeds.org/profile/mfa";

/// An authentication context class and its requirements.
#[derive(Debug, PartialEq, Eq)]
pub struct AuthnContext {
    /// The URI used as `AuthnContextClassRef`.
    pub class: &'static str,
    /// A higher number means a stronger login method.
    pub strength: u8,
    /// The user must have presented one of these factors, unless the list is empty.
    pub factors: &'static [Factor],
}

/// All supported classes. Among those of equal strength, the preferred one comes first.
pub const AUTHN_CONTEXTS: [AuthnContext; 9] = [
    phishing_resistant("https://refeds.org/profile/mfa/phr"),
    // The OIDC name of the same class.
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
    password_based(PASSWORD_PROTECTED, 2),
    password_based("https://refeds.org/profile/sfa", 2),
    password_based(PASSWORD, 1),
    password_based("urn:oasis:names:tc:SAML:2.0:ac:classes:unspecified", 0),
];

const fn phishing_resistant(class: &'static str) -> AuthnContext {
    AuthnContext {
        class,
        strength: 4,
        factors: &[Factor::SecurityKey],
    }
}

const fn password_based(class: &'static str, strength: u8) -> AuthnContext {
    AuthnContext {
        class,
        strength,
        factors: &[],
    }
}

impl AuthnContext {
    /// Finds a supported class by its URI.
    pub fn find(class: &str) -> Option<&'static Self> {
        AUTHN_CONTEXTS.iter().find(|context| context.class == class)
    }

    /// Returns whether a second factor is required.
    pub fn requires_mfa(&self) -> bool {
        !self.factors.is_empty()
    }

    /// Returns whether a password is required, so that a passkey is not accepted.
    pub fn requires_password(&self) -> bool {
        self.class == PASSWORD
    }

    /// Returns whether a user's login satisfies this class. A trusted browser is not a second
    /// factor here.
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

/// Returns a copy of the service that requires a password, if the `accepted` classes rule out
/// passkeys.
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
