//! What a definition says about Duo.

use std::borrow::Cow;

use castor_config::DuoConfig;
use castor_config::types::DuoFailureMode;
use castor_user::{FactorProof, User};

/// What happens while Duo does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DuoOutageMode {
    /// Nobody gets in.
    Closed,
    /// The password is enough.
    Open,
    /// The same, and the application is told that Duo was shown.
    Phantom,
    /// People are sent to Duo without a health check.
    Unchecked,
}

/// The part of a `multifactorPolicy` that concerns Duo.
#[derive(Clone, Debug, Default)]
pub struct DuoPolicy {
    /// The ids by which the definition names Duo.
    pub ids: Vec<String>,
    /// `None` leaves it to the configuration.
    pub failure_mode: Option<DuoOutageMode>,
}

impl DuoPolicy {
    /// Whether the definition accepts Duo under this id. Apereo CAS can have several applications at Duo, with other policies.
    pub fn accepts(&self, id: &str) -> bool {
        self.ids.is_empty() || self.ids.iter().any(|accepted| accepted == id)
    }

    /// Whether Duo is set up under an id that the definition accepts.
    pub fn is_configured(&self, duo: &DuoConfig) -> bool {
        duo.is_enabled() && (self.accepts(DuoConfig::ID) || self.accepts(&duo.id))
    }

    /// The failure mode in force.
    pub fn effective_failure_mode(&self, duo: &DuoConfig) -> DuoOutageMode {
        self.failure_mode.unwrap_or(match duo.failure_mode {
            DuoFailureMode::Closed => DuoOutageMode::Closed,
            DuoFailureMode::Open => DuoOutageMode::Open,
        })
    }

    /// The person as the application of this definition is told of them.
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
