//! Tells people by mail what a request has done to their second factors.

use http::header;

use super::request::RequestContext;
use crate::factors::{Record, Shown};
use crate::mail::{Notice, Origin, What};
use castor_user::UserName;

/// Most letters of what a browser says about itself that are looked at.
const AGENT_MAX: usize = 500;

/// Attributes, each with its values.
type Attributes = [(String, Vec<String>)];

impl RequestContext<'_> {
    /// Tells a person with these attributes, and does not wait. `event` is the same when the request is sent again.
    pub fn tell(&self, (person, attributes): (&UserName, &Attributes), what: What, event: &str) {
        if let Some(factors) = &self.sso.factors {
            factors.tell(self.mail_notice(person, attributes, what), event);
        }
    }

    /// The same after a code was judged, if the person has to know of it: a recovery code was used, or somebody guesses.
    pub(super) fn tell_of_code(
        &self,
        (record, attributes): (&Record, &Attributes),
        (typed, shown): (&str, Shown),
        event: &str,
    ) {
        let Some(factors) = &self.sso.factors else {
            return;
        };
        let person = &record.person;
        match shown {
            Shown::Right => {
                let key = factors.recovery_key(record.hashed_for());
                if record.recovery_code(typed, &key).is_some() {
                    let left = record.recovery.len().saturating_sub(1);
                    self.tell((person, attributes), What::Recovered { left }, event);
                }
            }
            Shown::Wrong | Shown::ClockOff(_) => {
                factors.tell_of_guesses(self.mail_notice(person, attributes, What::Guessed));
            }
            Shown::Pass
            | Shown::DayPass { .. }
            | Shown::Throttled(_)
            | Shown::Off
            | Shown::NotNow => {}
        }
    }

    fn mail_notice(&self, person: &UserName, attributes: &Attributes, what: What) -> Notice {
        let agent = self.headers.get(header::USER_AGENT);
        let agent = agent.and_then(|agent| agent.to_str().ok());
        Notice {
            what,
            person: person.to_owned(),
            attributes: attributes.to_vec(),
            origin: Some(Origin {
                address: self.client.client.address,
                agent: agent.unwrap_or_default().chars().take(AGENT_MAX).collect(),
                languages: self.languages().tags(),
                request: self.client.request_id.clone(),
            }),
        }
    }
}
