//! Which upstream IdPs a service accepts.

use super::RegisteredService;
use castor_user::{LoginMethod, User};

/// What Apereo CAS calls the handler of such a sign-in. Sessions of people without an account have it.
pub const HANDLER: &str = castor_config::upstream::HANDLER;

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
            (Some(name), Some(all)) => all.iter().any(|one| one.eq_ignore_ascii_case(name)),
        }
    }
}

impl RegisteredService {
    /// Whether people may come from this provider, or with `None` by their password.
    pub fn takes_way(&self, provider: Option<&str>) -> bool {
        let has_handler = provider.is_none() || self.handlers.admit(HANDLER);
        has_handler && self.access.takes_way(provider)
    }

    /// Whether it takes the way in which somebody has signed in. After a provider, the session has the handler of the account,
    /// which ends it when the person leaves; rules see [`HANDLER`].
    pub(crate) fn takes_sign_in(&self, principal: &User, handler: &str) -> bool {
        let provider = principal.login.provider();
        self.takes_way_of(principal) && (provider.is_some() || self.handlers.admit(handler))
    }

    /// The same without the handler, which another sign-in would not change.
    pub(crate) fn takes_way_of(&self, principal: &User) -> bool {
        match &principal.login.method {
            LoginMethod::Upstream(login) => self.takes_way(Some(&login.provider)),
            LoginMethod::Passkey { .. } if self.handlers.wants_password => false,
            LoginMethod::Passkey { .. } | LoginMethod::Password => self.takes_way(None),
        }
    }
}
