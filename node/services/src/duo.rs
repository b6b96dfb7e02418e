//! The Duo settings of a service.

use std::borrow::Cow;

use castor_config::DuoConfig;
use castor_config::types::DuoFailureMode;
use castor_user::{FactorProof, User};

/// What happens while Duo is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DuoOutageMode {
    /// Logins fail.
    Closed,
    /// The password is enough.
    Open,
    /// The password is enough, and the service is informed that Duo succeeded.
    Phantom,
    /// Users are sent to Duo without a health check.
    Unchecked,
}

/// The part of a `multifactorPolicy` that concerns Duo.
#[derive(Clone, Debug, Default)]
pub struct DuoPolicy {
    /// The Duo provider ids that the definition lists.
    pub ids: Vec<String>,
    /// Overrides the configured failure mode.
    pub failure_mode: Option<DuoOutageMode>,
}

impl DuoPolicy {
    /// Returns whether the definition accepts this provider id. Apereo CAS can have several Duo
    /// integrations with different policies.
    pub fn accepts(&self, id: &str) -> bool {
        self.ids.is_empty() || self.ids.iter().any(|accepted| accepted == id)
    }

    /// Returns whether Duo is configured under an id that the definition accepts.
    pub fn is_configured(&self, duo: &DuoConfig) -> bool {
        duo.is_enabled() && (self.accepts(DuoConfig::ID) || self.accepts(&duo.id))
    }

    /// Returns the definition's failure mode, or else the configured one.
    pub fn effective_failure_mode(&self, duo: &DuoConfig) -> DuoOutageMode {
        self.failure_mode.unwrap_or(match duo.failure_mode {
            DuoFailureMode::Closed => DuoOutageMode::Closed,
            DuoFailureMode::Open => DuoOutageMode::Open,
        })
    }

    /// In phantom mode, reports Duo as presented if it was waived for this service.
    pub(super) fn apply_phantom_mode<'p>(&self, service_id: i64, user: &'p User) -> Cow<'p, User> {
        let mut user = Cow::Borrowed(user);
        if self.failure_mode == Some(DuoOutageMode::Phantom)
            && user.login.has_duo_waiver(service_id)
        {
            let id = self.ids.first().map_or(DuoConfig::ID, String::as_str);
            user.to_mut().login.set_factor(id, FactorProof::Presented);
        }
        user
    }
}
