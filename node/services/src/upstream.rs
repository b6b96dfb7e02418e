//! Decides which external IdPs and login methods a service accepts.

use super::RegisteredService;
use castor_user::{LoginMethod, User};

/// Apereo CAS's handler name for delegated logins. It is stored in the sessions of users without a
/// local account.
pub const UPSTREAM_HANDLER: &str = castor_config::upstream::UPSTREAM_HANDLER;

/// The `delegatedAuthenticationPolicy` of a definition.
#[derive(Debug, Clone, Default)]
pub struct UpstreamPolicy {
    /// The allowed IdPs, compared case-insensitively. `None` allows all.
    pub allowed: Option<Vec<String>>,
    /// Whether password logins are refused.
    pub exclusive: bool,
}

impl UpstreamPolicy {
    /// Returns whether users may log in at this IdP, or with a password if `provider` is `None`.
    pub fn allows(&self, provider: Option<&str>) -> bool {
        match (provider, &self.allowed) {
            (None, _) => !self.exclusive,
            (Some(_), None) => true,
            (Some(name), Some(allowed)) => {
                allowed.iter().any(|other| other.eq_ignore_ascii_case(name))
            }
        }
    }
}

impl RegisteredService {
    /// Returns whether users may log in at this IdP, or with a password if `provider` is `None`.
    pub fn allows_login_method(&self, provider: Option<&str>) -> bool {
        let has_handler = provider.is_none() || self.handlers.allows(UPSTREAM_HANDLER);
        has_handler && self.access.allows_login_method(provider)
    }

    /// Returns whether the service accepts a user's login method and handler. After a delegated
    /// login, the session stores the account's handler, so that deprovisioning can end it, but
    /// rules see [`UPSTREAM_HANDLER`].
    pub(crate) fn accepts_login(&self, principal: &User, handler: &str) -> bool {
        let provider = principal.login.provider();
        self.accepts_method_of(principal) && (provider.is_some() || self.handlers.allows(handler))
    }

    /// Checks only the login method. Unlike the handler, it can change with a new login.
    pub(crate) fn accepts_method_of(&self, principal: &User) -> bool {
        match &principal.login.method {
            LoginMethod::Upstream(login) => self.allows_login_method(Some(&login.provider)),
            LoginMethod::Passkey { .. } if self.handlers.requires_password => false,
            LoginMethod::Passkey { .. } | LoginMethod::Password => self.allows_login_method(None),
        }
    }
}
