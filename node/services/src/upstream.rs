//! Which upstream IdPs a service accepts.

use super::RegisteredService;
use castor_user::{LoginMethod, User};

/// What Apereo CAS calls the handler of such a sign-in. Sessions of people without an account have it.
pub const UPSTREAM_HANDLER: &str = castor_config::upstream::UPSTREAM_HANDLER;

/// The `delegatedAuthenticationPolicy` of a definition.
#[derive(Debug, Clone, Default)]
pub struct UpstreamPolicy {
    /// Names of providers, in upper or lower case; `None` for all.
    pub allowed: Option<Vec<String>>,
    /// A password does not count.
    pub exclusive: bool,
}

impl UpstreamPolicy {
    /// Whether people may come from this provider, or with `None` by their password.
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
    /// Whether people may come from this provider, or with `None` by their password.
    pub fn allows_login_method(&self, provider: Option<&str>) -> bool {
        let has_handler = provider.is_none() || self.handlers.allows(UPSTREAM_HANDLER);
        has_handler && self.access.allows_login_method(provider)
    }

    /// Whether it takes the way in which somebody has signed in. After a provider, the session has the handler of the account,
    /// which ends it when the person leaves; rules see [`UPSTREAM_HANDLER`].
    pub(crate) fn accepts_login(&self, principal: &User, handler: &str) -> bool {
        let provider = principal.login.provider();
        self.accepts_method_of(principal) && (provider.is_some() || self.handlers.allows(handler))
    }

    /// The same without the handler, which another sign-in would not change.
    pub(crate) fn accepts_method_of(&self, principal: &User) -> bool {
        match &principal.login.method {
            LoginMethod::Upstream(login) => self.allows_login_method(Some(&login.provider)),
            LoginMethod::Passkey { .. } if self.handlers.requires_password => false,
            LoginMethod::Passkey { .. } | LoginMethod::Password => self.allows_login_method(None),
        }
    }
}
