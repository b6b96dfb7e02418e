//! What a definition says about Duo, and which applications have let a session in while Duo did not answer.
//!
//! Such an *excuse* is no factor. It names one definition, and no other one looks at it.

use std::borrow::Cow;

use castor_proto::ids::WallMs;
use castor_proto::ticket::Principal;

use super::attributes;
use super::factors::{CONTEXT, Factor, note, values};
use castor_config::FactorsDuo;
use castor_config::types::DuoFailureMode;

/// The attribute with the excuses of a session, each as `DEFINITION MOMENT`. No application gets it.
pub const EXCUSED: &str = FactorsDuo::EXCUSED;
/// Most excuses of one session.
const EXCUSES_MAX: usize = 32;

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
    pub(super) fn shown_to<'p>(
        &self,
        definition: i64,
        person: &'p Principal,
    ) -> Cow<'p, Principal> {
        let mut person = Cow::Borrowed(person);
        if self.failure_mode == Some(FailureMode::Phantom) && is_excused(&person, definition) {
            let id = self.ids.first().map_or(FactorsDuo::ID, String::as_str);
            note(person.to_mut(), id, false);
        }
        person
    }
}

/// Notes that Duo has allowed a sign-in. Definitions and applications know it by either id.
pub fn note_shown(person: &mut Principal, duo: &FactorsDuo) {
    note(person, Factor::Duo.id(), false);
    if duo.id != FactorsDuo::ID {
        let both = vec![duo.id.clone(), FactorsDuo::ID.to_owned()];
        attributes::set(&mut person.attributes, CONTEXT.to_owned(), both);
    }
}

/// Notes that a definition lets somebody in now, because Duo does not answer.
pub fn excuse(person: &mut Principal, definition: i64, now: WallMs) {
    let others = excuses(person).filter(|(id, _)| *id != definition);
    let all = std::iter::once((definition, now)).chain(others);
    let all = all.take(EXCUSES_MAX).collect();
    // *Security*: a new session begins, in which an earlier factor would count as if it were shown now.
    castor_config::Factors::forget(&mut person.attributes);
    write(person, all);
}

/// Whether a definition has done so.
pub fn is_excused(person: &Principal, definition: i64) -> bool {
    excuses(person).any(|(id, _)| id == definition)
}

/// The person without excuses from before a moment.
pub fn excused_since(mut person: Cow<'_, Principal>, since: WallMs) -> Cow<'_, Principal> {
    if excuses(&person).any(|(_, at)| at < since) {
        let young = excuses(&person).filter(|(_, at)| *at >= since).collect();
        write(person.to_mut(), young);
    }
    person
}

fn excuses(person: &Principal) -> impl Iterator<Item = (i64, WallMs)> {
    values(person, EXCUSED).iter().filter_map(|value| {
        let (definition, moment) = value.split_once(' ')?;
        Some((definition.parse().ok()?, moment.parse().ok()?))
    })
}

fn write(person: &mut Principal, excuses: Vec<(i64, WallMs)>) {
    let all = excuses.into_iter().map(|(id, at)| format!("{id} {at}"));
    attributes::set(&mut person.attributes, EXCUSED.to_owned(), all.collect());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::factors::{is_shown, marks, without_marks};

    #[test]
    fn an_excuse_is_no_factor_and_grows_old() {
        let mut jane = Principal {
            id: "jane".to_owned(),
            attributes: Vec::new(),
        };
        excuse(&mut jane, 1, 10);
        excuse(&mut jane, 2, 20);
        assert!(is_excused(&jane, 1) && is_excused(&jane, 2) && !is_excused(&jane, 3));
        assert!(!is_shown(&jane) && marks(&jane.attributes).next().is_none());
        assert_eq!(without_marks(jane.attributes.clone()), []);
        let later = excused_since(Cow::Borrowed(&jane), 15);
        assert!(!is_excused(&later, 1) && is_excused(&later, 2));
    }
}
