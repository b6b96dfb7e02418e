//! What a definition says about Duo.

use std::borrow::Cow;

use castor_config::FactorsDuo;
use castor_config::types::DuoFailureMode;
use castor_user::{FactorProof, User};

/// What happens while Duo does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureMode {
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
    pub failure_mode: Option<FailureMode>,
}

impl DuoPolicy {
    /// Whether the definition accepts Duo under this id. Apereo CAS can have several applications at Duo, with other policies.
    pub fn accepts(&self, id: &str) -> bool {
        self.ids.is_empty() || self.ids.iter().any(|one| one == id)
    }

    /// Whether Duo is set up under an id that the definition accepts.
    pub fn is_served_by(&self, duo: &FactorsDuo) -> bool {
        duo.is_set_up() && (self.accepts(FactorsDuo::ID) || self.accepts(&duo.id))
    }

    /// The failure mode in force.
    pub fn on_failure(&self, duo: &FactorsDuo) -> FailureMode {
        self.failure_mode.unwrap_or(match duo.failure_mode {
            DuoFailureMode::Closed => FailureMode::Closed,
            DuoFailureMode::Open => FailureMode::Open,
        })
    }

    /// The person as the application of this definition is told of them.
    pub(super) fn shown_to<'p>(&self, definition: i64, person: &'p User) -> Cow<'p, User> {
        let mut person = Cow::Borrowed(person);
        if self.failure_mode == Some(FailureMode::Phantom)
            && person.login.has_duo_waiver(definition)
        {
            let id = self.ids.first().map_or(FactorsDuo::ID, String::as_str);
            person.to_mut().login.set_factor(id, FactorProof::Presented);
        }
        person
    }
}
